"""The job that drains outboxes: each target gets a key's changes at least once, and in order. Spec: Outbox.tla.

An outbox is assigned to the first live node of its slot. If two nodes both take an outbox, the only effect is that a
change is delivered twice. Each target has its own task, so that a target that hangs delays no other.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, TargetUnavailable
from impl.services.buckets.service import Buckets
from impl.services.jobs.delivery import DeliveryClient, message
from impl.services.jobs.replicator import RemoteOf, Replicator
from impl.services.objects import events
from impl.services.outbox import ABANDON_MS, START, Delivery, OutboxEntry, Waiting, delivered, next_for
from impl.services.registers import is_ours
from impl.services.stores import require_not_hidden

WAIT_FACTOR: Final = 10
"""The ratio of the pause between scans of the outboxes to the duration of the last scan, up to `WAIT_S_MAX`."""
WAIT_S_MAX: Final = 30.0
UNKNOWN: Final = "unknown targets"

log = structlog.get_logger(__name__)


class _Lane:
    """The work queue of one delivery task: the paths for its next pass, by (target name, bucket name)."""

    def __init__(self) -> None:
        self.paths: dict[tuple[str, str], list[str]] = {}
        self.has_work = asyncio.Event()
        self.passes = 0

    async def wait(self) -> None:
        await self.has_work.wait()
        self.has_work.clear()


class Dispatcher(Job):
    """The job that delivers the pending notifications and replicas of the objects that are assigned to this node."""

    def __init__(self, buckets: Buckets, delivery_client: DeliveryClient, remote_of: RemoteOf) -> None:
        self._buckets = buckets
        self._writers = buckets.writers
        self._node = buckets.node
        self._outboxes = buckets.writers.outboxes
        self._replicator = Replicator(buckets.node, self._outboxes, buckets.encryption, remote_of)
        self._delivery_client = delivery_client
        self._clock = buckets.clock
        self._targets = {target.name: target for target in self._writers.settings.targets}
        self._lanes = {name: _Lane() for name in (*self._targets, UNKNOWN)}
        self._scan_s = 0.0
        self._backlog: dict[str, Waiting] = {}
        self._outcomes: Counter[tuple[str, str]] = Counter()
        self.tasks = tuple(self._tasks())

    def _tasks(self) -> Iterator[BackgroundTask]:
        """Yield the scanning task and a delivery task for each lane, or nothing if no targets are configured."""
        if self._targets:
            yield BackgroundTask("outboxes", self._scan, self._wait, waits_first=True)
            for name, lane in self._lanes.items():
                yield BackgroundTask(f"delivery to {name}", partial(self._pass, lane), lane.wait, waits_first=True)

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics of deliveries, the backlog and the replicated bytes, for each target."""
        now_ms = self._clock.now_ms()
        backlog = (dict.fromkeys(self._targets, Waiting(0, now_ms)) | self._backlog).items()
        yield metrics.DELIVERIES.by(self._outcomes)
        yield metrics.UNDELIVERED.by({(name,): waiting.changes for name, waiting in backlog})
        yield metrics.UNDELIVERED_OLDEST_SECONDS.by({(name,): (now_ms - of.since_ms) / 1000 for name, of in backlog})
        yield metrics.REPLICATED_BYTES.by(self._replicator.sent_bytes)

    async def _wait(self) -> None:
        earned_s = min(WAIT_FACTOR * self._scan_s, WAIT_S_MAX)
        await self._clock.sleep(max(self._writers.settings.deliver_every_s, earned_s))

    async def _scan(self) -> None:
        """Measure the cluster's backlog, and queue the paths that are assigned to this node for delivery."""
        began_s = self._clock.monotonic_s()
        by_bucket: Counter[str] = Counter()
        backlog: dict[str, Waiting] = {}
        ours: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        async for path, target, waiting in self._outboxes.waiting():
            bucket = path.partition("/")[0]
            by_bucket[bucket] += waiting.changes
            total = backlog.get(target, Waiting(0, waiting.since_ms))
            backlog[target] = Waiting(total.changes + waiting.changes, min(total.since_ms, waiting.since_ms))
            if is_ours(self._node, START + path):
                ours[target, bucket].append(path)
        limit = self._writers.settings.backlog_max
        self._writers.congested = {bucket for bucket, changes in by_bucket.items() if changes >= limit}
        self._backlog, self._scan_s = backlog, self._clock.monotonic_s() - began_s
        for (target, bucket), paths in ours.items():
            lane = self._lanes.get(target, self._lanes[UNKNOWN])
            lane.paths[target, bucket] = paths
            lane.has_work.set()

    async def _pass(self, lane: _Lane) -> None:
        work, lane.paths = lane.paths, {}
        lane.passes += 1
        for (target, bucket), paths in work.items():
            first = (
                lane.passes * self._node.advanced.delivery_concurrency % len(paths)
            )  # or keys that always fail would starve those after them
            queue = iter(paths[first:] + paths[:first])
            errors = await asyncio.gather(
                *(self._until_failure(target, queue) for _ in range(self._node.advanced.delivery_concurrency))
            )
            if reason := next(filter(None, errors), None):
                log.warning("not delivered yet", target=target, bucket=bucket, reason=reason)

    async def _until_failure(self, target: str, paths: Iterator[str]) -> str | None:
        try:
            for path in paths:
                await self._empty(path, target)
        except AmberioError as error:
            self._outcomes[target, "retried"] += 1
            return str(error)
        return None

    async def _empty(self, path: str, target: str) -> None:
        entries = await self._outboxes.update(path)
        overdue_ms = self._node.quorum_time().earliest_ms - ABANDON_MS
        for entry in [entry for entry in entries if entry.applied is None and entry.time_ms < overdue_ms]:
            entries = await self._outboxes.abandon(path, entry)
        for _ in range(self._node.advanced.delivery_batch):
            if (found := next_for(entries, target)) is None:
                return
            entry, delivery = found
            outcome = await self._deliver(path, entry, delivery)
            entries = await self._outboxes.update(path, partial(delivered, entry=entry, delivery=delivery))
            self._outcomes[target, outcome] += 1

    async def _deliver(self, path: str, entry: OutboxEntry, delivery: Delivery) -> str:
        """Deliver one change to one target, and return "delivered", "refused" or "dropped".

        Raises:
            AmberioError: The delivery failed and must be retried.
        """
        target, destination = self._targets.get(delivery.target), delivery.destination
        if not await self._is_wanted(path, entry, delivery):
            if destination is not None:
                await self._replicator.record(path, entry, "FAILED")
                if target is not None and target.serves(entry.owner, replicas=True):
                    await self._replicator.discard(target, destination, path, entry)
            return "dropped"
        if target is None or not target.serves(entry.owner, replicas=destination is not None):
            raise TargetUnavailable(f"s3.rules.targets has no {delivery.target} for the account {entry.owner!r}")
        if destination is not None:
            return "delivered" if await self._replicator.replicate(target, destination, path, entry) else "refused"
        await self._delivery_client.notify(target, message(path, entry, delivery, self._buckets.region))
        return "delivered"

    async def _is_wanted(self, path: str, entry: OutboxEntry, delivery: Delivery) -> bool:
        """Return whether a pending delivery should still be made.

        An owner can discard a backlog by removing the bucket's rules. The last events of a deleted bucket are still
        sent.
        """
        name = path.partition("/")[0]
        if (bucket := await self._buckets.find(name)) is None:
            await require_not_hidden(self._node, name)
            return delivery.target in self._targets
        if bucket.creation_id != entry.creation_id and bucket.owner != entry.owner:
            return False  # or it would pass for a change of the next owner's bucket, and count towards its backlog
        return events.is_still_wanted(bucket.documents, delivery)
