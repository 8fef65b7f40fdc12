"""The metrics of multipart uploads.

Active uploads cannot be counted from requests, because an upload may begin at one node and end at another, or outlive a
process. Instead, each node counts the uploads in its local replica that are assigned to it. This needs no messages, but
misses uploads that the node has yet to receive by healing.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.base.model import UPLOADS_START
from impl.node.interface import ObjectNode, ReplicaOperations
from impl.services.registers import is_ours

COUNT_EVERY_S: Final = 5.0
WAIT_FACTOR: Final = 100
"""The minimum ratio of the pause between counts to the duration of the last count."""


class UploadMeter:
    """The histograms of the part sizes and the durations of completed multipart uploads that one node has served."""

    def __init__(self) -> None:
        self.part_sizes = metrics.UPLOAD_PART_BYTES.series()
        self.durations = metrics.UPLOAD_SECONDS.series()


class UploadMetrics(Job):
    """The job that periodically counts active multipart uploads, and exports all metrics of uploads."""

    def __init__(self, node: ObjectNode, replica: ReplicaOperations, meter: UploadMeter, clock: Clock) -> None:
        self.tasks = (BackgroundTask("counting uploads", self._run_pass, self._wait, waits_first=True),)
        self._node = node
        self._replica = replica
        self._meter = meter
        self._clock = clock
        self._active = 0
        self._oldest_s = 0.0
        self._took_s = 0.0

    def collect(self) -> Iterator[Metric]:
        """Yield the number of active uploads, the age of the oldest, and the histograms of sizes and durations."""
        yield metrics.UPLOADS_ACTIVE.of(self._active)
        yield metrics.UPLOADS_OLDEST_SECONDS.of(self._oldest_s)
        yield metrics.UPLOAD_PART_BYTES.by({(): self._meter.part_sizes})
        yield metrics.UPLOAD_SECONDS.by({(): self._meter.durations})

    async def _run_pass(self) -> None:
        with suppress(AmberioError):  # a disk has failed, which is reported elsewhere; the last count stays
            await self._count()

    async def _count(self) -> None:
        began_s, now_ms = self._clock.monotonic_s(), self._clock.now_ms()
        active = oldest_ms = 0
        async for path, head in self._replica.live_heads(UPLOADS_START):
            if is_ours(self._node, path):
                active, oldest_ms = active + 1, max(oldest_ms, now_ms - head.updated_at_ms)
        self._active, self._oldest_s, self._took_s = active, oldest_ms / 1000, self._clock.monotonic_s() - began_s

    async def _wait(self) -> None:
        await self._clock.sleep(max(COUNT_EVERY_S, WAIT_FACTOR * self._took_s))
