"""The job that executes lifecycle rules. Spec: `Select` and `Expire` in Retention.tla.

A bucket is assigned to the first live node of its register's slot, and that node lists it page by page. The listing
only suggests keys. Before each step, the rules and the head are read and checked again, and the step is conditional on
the generation that was checked. It is therefore harmless if two nodes work on one bucket, or if a page is processed
twice.
"""

import asyncio
from collections import Counter, deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from os.path import commonprefix
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError
from impl.base.model import SYSTEM_START, Attributes, Head, Stored, attribute, with_attribute
from impl.node.interface import Listing, Written
from impl.node.versions.reading import version_of, versions_of
from impl.origin.definition.interface import TieredNode
from impl.protocol.operations import NO_CONDITION, Condition
from impl.protocol.retention import Clearance, lock_of, may_remove
from impl.protocol.tiering import EVICT_AFTER
from impl.protocol.versions import has_only_grown
from impl.services.buckets.service import Buckets
from impl.services.objects.events import LIFECYCLE
from impl.services.objects.uploads import UploadRegisters, start_of
from impl.services.objects.versions import delete_current, metadata_bytes
from impl.services.registers import is_ours, walk
from impl.services.rules.bucket import START, Bucket
from impl.services.rules.lifecycle import STORAGE_CLASS, DueAction, Place, Schedule
from impl.services.rules.replication import STATUS

WORK_MAX: Final = 2000
"""The number of rule evaluations, a few milliseconds of work, after which the job yields to other tasks."""
BATCHES_MAX: Final = 1000
"""The maximum number of batches of lifecycle steps for one key in one pass."""
FIRST_PASS_S: Final = 300.0
"""The longest wait for the first lifecycle pass, so that a node that often restarts still makes one."""
CURSORS: Final = SYSTEM_START + "l/"
"""The prefix of registers that record the progress of the pass over a bucket, so that any node can resume it."""

log = structlog.get_logger(__name__)


def can_transition(node: TieredNode, bucket: Bucket) -> bool:
    """Return whether lifecycle transitions are possible in a bucket.

    A transition requires an exclusive origin that may hold the only copy of a body.
    """
    if (origin := bucket.origin) is not None:
        return not (origin.is_shared or origin.is_detaching)
    return node.cold_tier is not None and node.cold_tier.evicts


class Lifecycle(Job):
    """The job that applies S3 lifecycle rules to the buckets that are assigned to this node.

    `taken` counts the executed steps by action. `errors` counts the failures that are left for the next pass.
    """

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
        """Execute the lifecycle steps that are due in the buckets assigned to this node.

        A failure in one bucket or key is logged, and retried in the next pass.

        Raises:
            NoQuorum: The buckets cannot be listed.
        """
        if self._node.cold_tier is not None:
            self._node.cold_tier.evict_transitioned()
        async for path, _ in walk(self._node, START):
            try:
                if is_ours(self._node, path):
                    await self._pass(await self._buckets.require(path.removeprefix(START)))
            except AmberioError as error:
                self._failed(path, error)

    def schedule(self, bucket: Bucket) -> Schedule:
        """Return the `Schedule` that computes when a bucket's lifecycle rules are due."""
        return Schedule(bucket.documents.lifecycle.rule if bucket.documents.lifecycle else (), self._day_ms)

    async def page(self, bucket: Bucket, after: str | None) -> Listing:
        """Return the next page, after the path `after`, of the paths to which the bucket's rules may apply."""
        prefix = commonprefix([rule.conditions.prefix or "" for rule in self.schedule(bucket).rules])  # noqa: RUF071
        return await self._node.list(
            f"{bucket.name}/{prefix}", self._node.advanced.job_page_rows, after, False, with_older=True
        )

    async def due(
        self, bucket: Bucket, path: str, head: Head, now_ms: int
    ) -> AsyncGenerator[tuple[DueAction, str], None]:
        """Yield (step, obstacle) for each lifecycle step that is due for a path, newest version first.

        The obstacle is "" if the step may be executed. Otherwise it is "object lock", "not replicated" or "no origin".
        """
        schedule, newer, superseded_ms = self.schedule(bucket), 0, 0
        async with aclosing(versions_of(self._node, path, head)) as versions:
            following = await anext(versions, None)
            while (version := following) is not None:
                following = await anext(versions, None)
                await self._pace(schedule, version.attributes)
                place = Place(newer, superseded_ms, is_oldest=following is None)
                if step := schedule.due(path.partition("/")[2], version, place, now_ms):
                    yield step, self._obstacle(bucket, step, version.attributes, now_ms)
                newer, superseded_ms = newer + 1, version.updated_at_ms

    async def overdue_uploads(self, bucket: Bucket, now_ms: int) -> AsyncIterator[tuple[str, str, DueAction]]:
        """Yield (path of the upload's register, object key, step) for each upload that is due to be aborted."""
        async for path, upload in walk(self._node, start_of(bucket)):
            key = bytes.fromhex(path.split("/")[-2]).decode()
            step = self.schedule(bucket).abort(key, upload.updated_at_ms)
            await self._pace(self.schedule(bucket), ())
            if step is not None and step.due_ms <= now_ms:
                yield path, key, step

    @property
    def now_ms(self) -> int:
        """The time by which rules become due: the latest time that a majority of the nodes' clocks have reached.

        The local clock is not used, because a single clock that runs ahead must not empty a bucket.
        """
        return self._node.quorum_time().earliest_ms

    async def _wait(self) -> None:
        every_s = self._buckets.writers.settings.lifecycle_every_s
        await self._buckets.clock.sleep(every_s if self.tasks[0].passes else min(every_s, FIRST_PASS_S))

    async def _pass(self, bucket: Bucket) -> None:
        rules = [rule for rule in self.schedule(bucket).rules if rule.status == "Enabled"]
        if any(rule.abort_incomplete_multipart_upload for rule in rules):
            await self._abort_uploads(bucket)
        if any(rule.expiration or rule.noncurrent_version_expiration or rule.has_transitions for rule in rules):
            await self._pass_over_objects(bucket)

    async def _abort_uploads(self, bucket: Bucket) -> None:
        async for path, _, step in self.overdue_uploads(bucket, self.now_ms):
            if self.schedule(await self._buckets.require(bucket.name)) != self.schedule(bucket):
                return
            await UploadRegisters(self._node).end(path)
            self.taken[step.action,] += 1

    async def _pass_over_objects(self, bucket: Bucket) -> None:
        cursor = CURSORS + bucket.name
        saved = await self._node.head(cursor)
        after = saved.body.decode() if saved and saved.body else None
        while is_ours(self._node, START + bucket.name):
            page = await self.page(bucket, after)
            suggested = iter([path for path, head in page.items if await self._has_step(bucket, path, head)])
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
        """Execute batches of lifecycle steps for a path until none is due.

        One step can make another due. For example, an expiration makes the current version noncurrent.
        """
        for _ in range(BATCHES_MAX):
            head = await self._node.head(path)
            bucket = await self._buckets.require(path.partition("/")[0])  # after the head: never an earlier bucket
            if head is None or not await self._take_oldest(bucket, path, head):
                return

    async def _take_oldest(self, planned: Bucket, path: str, checked: Head) -> bool:
        """Execute one batch of due steps, oldest version first.

        The result is False if no step was due, or if the path or the rules changed in the meantime.
        """
        steps = deque[DueAction](maxlen=self._node.advanced.list_page_paths)
        async for step, obstacle in self.due(planned, path, checked, self.now_ms):
            if not obstacle:
                steps.append(step)
        generation = checked.generation
        for step in reversed(steps):
            head, bucket = await self._node.head(path), await self._buckets.require(planned.name)
            if head is None or (bucket.creation_id, bucket.documents) != (planned.creation_id, planned.documents):
                return False
            # newer versions leave a step for a noncurrent one due, so a key that is written all the time gets its turn
            is_current = step.version == checked.version
            if not has_only_grown(head, generation) or (is_current and head.version != checked.version):
                return False
            if step.action == "transition" and is_current and await self._has_restored(path, head):
                return True  # The next batch finds the same step due, with the new head.
            if (written := await self._take(step, bucket, path, head)).outcome != "applied":
                return False
            generation = written.generation
            self.taken[step.action,] += 1
            log.info("lifecycle", action=step.action, path=path, version=step.version, rule=step.rule)
        return bool(steps)

    async def _has_restored(self, path: str, head: Head) -> bool:
        """Restore an imported object, so that its new storage class survives a recovery. Return whether it was done."""
        assert self._node.cold_tier is not None
        return head.is_only_at_origin and await self._node.cold_tier.restore_own_import(path)

    async def _has_step(self, bucket: Bucket, path: str, head: Head) -> bool:
        async with aclosing(self.due(bucket, path, head, self.now_ms)) as steps:
            async for _, obstacle in steps:
                if not obstacle:
                    return True
        return False

    def _obstacle(self, bucket: Bucket, step: DueAction, attributes: Attributes, now_ms: int) -> str:
        if step.action == "delete_noncurrent" and not may_remove(lock_of(attributes), Clearance(now_ms)):
            return "object lock"
        if bucket.documents.replication and attribute(attributes, STATUS) in ("PENDING", "FAILED"):
            return "not replicated"
        return "no origin" if step.action == "transition" and not can_transition(self._node, bucket) else ""

    async def _pace(self, schedule: Schedule, attributes: Attributes) -> None:
        """Count the work for one version or upload, and yield to other tasks when it reaches `WORK_MAX`.

        Decoding 32 bytes of tags costs about as much as evaluating one rule.
        """
        self._work += (
            sum(1 + len(rule.transition) + len(rule.noncurrent_version_transition) for rule in schedule.rules)
            + metadata_bytes(attributes) // 32
        )
        if self._work >= WORK_MAX:
            self._work = 0
            await asyncio.sleep(0)

    async def _take(self, step: DueAction, bucket: Bucket, path: str, head: Head) -> Written:
        node = self._buckets.writers.into(bucket, LIFECYCLE)
        unchanged = Condition("generation_is", generation=head.generation)
        if step.action == "expire":
            return await delete_current(node, bucket, path, condition=unchanged, write_id=None)
        if step.action != "transition":
            return await node.delete(path, condition=unchanged, write_id=None, version=step.version)
        assert self._node.cold_tier is not None
        await self._node.cold_tier.ship_now(path)  # from now on the origin follows the path, whatever its mode
        attributes = (await version_of(self._node, path, step.version) or head).attributes  # else the amend is refused
        cold = with_attribute(attributes, EVICT_AFTER, attribute(attributes, EVICT_AFTER) or "0")
        cold = with_attribute(cold, STORAGE_CLASS, step.storage_class)
        return await node.amend(path, condition=unchanged, write_id=None, version=step.version, attributes=cold)

    def _failed(self, path: str, error: AmberioError) -> None:
        self.errors += 1
        log.warning("lifecycle is deferred to the next pass", path=path, reason=str(error))
