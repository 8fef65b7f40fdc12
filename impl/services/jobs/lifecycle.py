"""Executes lifecycle rules. Spec: Select and Expire of Retention.tla.

A bucket is assigned to the first live node of its register's slot, which lists it page by page. A list only suggests
keys: before each step, rules and head are read and checked again, and the step is conditional on the generation that
was checked. So it does no harm if two nodes work on one bucket, or if a page is done twice.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from os.path import commonprefix
from typing import Final

import structlog
from prometheus_client import Metric

from impl import metrics
from impl.background import BackgroundTask, Job
from impl.errors import AmberioError
from impl.model import SYSTEM_START, Attributes, Head, Stored, attribute, with_attribute
from impl.node.interface import Listing, Written
from impl.protocol.change import NO_CONDITION, Condition
from impl.protocol.retention import Clearance, lock_of, may_remove
from impl.protocol.tiering import EVICT_AFTER
from impl.services.buckets.service import Buckets
from impl.services.objects.events import LIFECYCLE
from impl.services.objects.uploads import UploadRegisters, start_of
from impl.services.objects.versions import VERSIONS_MAX, delete_current, metadata_bytes
from impl.services.registers import is_ours, walk
from impl.services.rules.bucket import START, Bucket
from impl.services.rules.lifecycle import STORAGE_CLASS, Schedule, Step
from impl.services.rules.replication import STATUS

WORK_MAX: Final = 2000
"""After evaluating this many rules, which takes milliseconds, other tasks get their turn."""
FIRST_PASS_S: Final = 300.0
"""The longest wait for the first lifecycle pass, so that a node that often restarts still makes one."""
CURSORS: Final = SYSTEM_START + "l/"
"""The prefix of registers that record the progress of the pass over a bucket, so that any node can resume it."""

log = structlog.get_logger(__name__)


class Lifecycle(Job):
    """The lifecycle worker of one node. `taken` counts its steps by action, `errors` those that must be repeated."""

    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets
        self._node = buckets.node
        self._day_ms = buckets.writers.settings.lifecycle_day_ms
        self.taken: Counter[tuple[str]] = Counter()
        self.errors = 0
        self._work = 0
        self.tasks = (BackgroundTask("lifecycle", self.run_pass, self._wait, waits_first=True),)

    def collect(self) -> Iterator[Metric]:
        yield metrics.LIFECYCLE_STEPS.by(self.taken)
        yield metrics.LIFECYCLE_ERRORS.of(self.errors)

    async def run_pass(self) -> None:
        """Make one pass over the buckets that are assigned to this node. Raises NoQuorum."""
        if self._node.cold_tier is not None:
            self._node.cold_tier.evict_transitioned()
        async for path, _ in walk(self._node, START):
            try:
                if is_ours(self._node, path):
                    await self._pass(await self._buckets.require(path.removeprefix(START)))
            except AmberioError as error:
                self._failed(path, error)

    def schedule(self, bucket: Bucket) -> Schedule:
        """The meaning of a bucket's rules."""
        return Schedule(bucket.documents.lifecycle.rule if bucket.documents.lifecycle else (), self._day_ms)

    async def page(self, bucket: Bucket, after: str | None) -> Listing:
        """The next paths that the rules may apply to, with all their versions."""
        prefix = commonprefix([rule.conditions.prefix or "" for rule in self.schedule(bucket).rules])  # noqa: RUF071
        return await self._node.list(
            f"{bucket.name}/{prefix}", self._node.advanced.job_page_rows, after, False, with_older=True
        )

    async def due(self, bucket: Bucket, path: str, head: Head, now_ms: int) -> AsyncGenerator[tuple[Step, str], None]:
        """The steps that are due for a path, each with what blocks it; "" if nothing does."""
        schedule = self.schedule(bucket)
        for version, step in zip(head.versions, schedule.due(path.partition("/")[2], head, now_ms), strict=True):
            await self._pace(schedule, attributes := version.attributes)
            if step is None:
                continue
            if step.action == "delete_noncurrent" and not may_remove(lock_of(attributes), Clearance(now_ms)):
                yield step, "object lock"
            elif bucket.documents.replication and attribute(attributes, STATUS) in ("PENDING", "FAILED"):
                yield step, "not replicated"
            else:
                yield step, "no archive" if step.action == "transition" and self._node.cold_tier is None else ""

    async def overdue_uploads(self, bucket: Bucket, now_ms: int) -> AsyncIterator[tuple[str, str, Step]]:
        """The uploads to abort, each as its register's path, its key and the step."""
        async for path, upload in walk(self._node, start_of(bucket)):
            key = bytes.fromhex(path.split("/")[-2]).decode()
            step = self.schedule(bucket).abort(key, upload.updated_at_ms)
            await self._pace(self.schedule(bucket), ())
            if step is not None and step.due_ms <= now_ms:
                yield path, key, step

    @property
    def now_ms(self) -> int:
        """The time that counts: one clock that is ahead must not empty a bucket."""
        return self._node.quorum_time().earliest_ms

    async def _wait(self) -> None:
        every_s = self._buckets.writers.settings.lifecycle_every_s
        await self._buckets.clock.sleep(every_s if self.tasks[0].passes else min(every_s, FIRST_PASS_S))

    async def _pass(self, bucket: Bucket) -> None:
        rules = [rule for rule in self.schedule(bucket).rules if rule.status == "Enabled"]
        if any(rule.abort_incomplete_multipart_upload for rule in rules):
            await self._abort_uploads(bucket)
        if any(rule.expiration or rule.noncurrent_version_expiration or rule.transition for rule in rules):
            await self._pass_over_objects(bucket)

    async def _abort_uploads(self, bucket: Bucket) -> None:
        async for path, _, step in self.overdue_uploads(bucket, self.now_ms):
            if self.schedule(await self._buckets.require(bucket.name)) != self.schedule(bucket):
                return
            await UploadRegisters(self._node).abort(path)
            self.taken[step.action,] += 1

    async def _pass_over_objects(self, bucket: Bucket) -> None:
        cursor = CURSORS + bucket.name
        saved = await self._node.head(cursor)
        after = saved.body.decode() if saved and saved.body else None
        while is_ours(self._node, START + bucket.name):
            page = await self.page(bucket, after)
            suggested = iter([path for path, head in page.items if await self._next_step(bucket, path, head)])
            await asyncio.gather(*(self._work_on(suggested) for _ in range(self._node.advanced.lifecycle_concurrency)))
            if page.next_after is None:
                if after is not None:
                    await self._node.delete(cursor, condition=NO_CONDITION, write_id=None)
                return
            after = page.next_after
            stored = Stored(after.encode(), (), len(after.encode()), "cursor")
            await self._node.write(cursor, stored, condition=NO_CONDITION, write_id=None, content_type="")

    async def _work_on(self, paths: Iterator[str]) -> None:
        for path in paths:
            try:
                await self._take_steps(path)
            except AmberioError as error:
                self._failed(path, error)

    async def _take_steps(self, path: str) -> None:
        for _ in range(VERSIONS_MAX):
            head = await self._node.head(path)
            bucket = await self._buckets.require(path.partition("/")[0])  # after the head: never an earlier bucket
            if head is None or (step := await self._next_step(bucket, path, head)) is None:
                return
            if (await self._take(step, bucket, path, head)).outcome != "applied":
                return
            self.taken[step.action,] += 1
            log.info("lifecycle", action=step.action, path=path, version=step.version, rule=step.rule)

    async def _next_step(self, bucket: Bucket, path: str, head: Head) -> Step | None:
        async with aclosing(self.due(bucket, path, head, self.now_ms)) as steps:
            async for step, obstacle in steps:
                if not obstacle:
                    return step
        return None

    async def _pace(self, schedule: Schedule, attributes: Attributes) -> None:
        """Count the work for one version or upload. Decoding 32 bytes of tags costs about as much as a rule."""
        self._work += sum(1 + len(rule.transition) for rule in schedule.rules) + metadata_bytes(attributes) // 32
        if self._work >= WORK_MAX:
            self._work = 0
            await asyncio.sleep(0)

    async def _take(self, step: Step, bucket: Bucket, path: str, head: Head) -> Written:
        node = self._buckets.writers.into(bucket, LIFECYCLE)
        unchanged = Condition("generation_is", generation=head.generation)
        if step.action == "expire":
            return await delete_current(node, bucket, path, condition=unchanged, write_id=None)
        if step.action != "transition":
            return await node.delete(path, condition=unchanged, write_id=None, version=step.version)
        assert self._node.cold_tier is not None
        await self._node.cold_tier.archive(path)  # from now on the archive follows the path, whatever its mode
        cold = with_attribute(head.attributes, EVICT_AFTER, attribute(head.attributes, EVICT_AFTER) or "0")
        cold = with_attribute(cold, STORAGE_CLASS, step.storage_class)
        return await node.amend(path, condition=unchanged, write_id=None, version=step.version, attributes=cold)

    def _failed(self, path: str, error: AmberioError) -> None:
        self.errors += 1
        log.warning("lifecycle is deferred to the next pass", path=path, reason=str(error))
