"""The log tier of a running node: its background tasks, its status and its metrics."""

from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask
from impl.base.errors import NotReady
from impl.components.logtier.hiding import HidingCheck
from impl.components.logtier.interface import LogStatus
from impl.components.logtier.objects import LogObjects
from impl.components.logtier.recovery import RestoreDrill, reseed
from impl.components.logtier.settings import LogSettings
from impl.components.logtier.shipper import LogShipper
from impl.components.logtier.store import LogStore
from impl.components.logtier.tier import WAIT_S, LogEnvironment, LogTier
from impl.node.interface import ObjectNode, ObjectWriter
from impl.protocol.retention import QuorumTime
from impl.services.external_log import BeforeWrite, ExternalLog, StartCheck

POLL_S: Final = 0.25
FOLLOW_INTERVAL_S: Final = 0.005
"""The pause between two fetches from the log, which lets entries accumulate into batches under load."""
RETRY_INTERVAL_S: Final = 1.0
SHIPPED_TIMEOUT_S: Final = 30.0
SAMPLES_MAX: Final = 4096

log = structlog.get_logger(__name__)


class LogService(ExternalLog):
    """The log tier of one node, with the background tasks that follow, ship, compact and check the log.

    Closing the service also closes the log. A server must call `check_against` before it starts the service.
    """

    def __init__(
        self,
        node_id: str,
        settings: LogSettings,
        around: LogEnvironment,
        object_bytes_max: int,
        time: Callable[[], QuorumTime],
    ) -> None:
        self.settings = settings
        self.tier = tier = LogTier(settings, around)
        self.objects = LogObjects(tier, object_bytes_max, time)
        self.start_check = StartCheck()
        self.drill = RestoreDrill(tier)
        self.shipper = shipper = LogShipper(tier, node_id, time)
        self.is_follower = node_id in settings.followers
        self._node_id = node_id
        self._lag_bytes = 0
        self._applied_at: deque[tuple[int, float]] = deque()
        often_s = min(POLL_S, settings.ship_every_s)
        self.tasks: tuple[BackgroundTask, ...] = (
            self._task("following", tier.follow, FOLLOW_INTERVAL_S),
            self._task("purging", tier.purge, min(1.0, settings.ship_every_s)),
            self._task("lag", self._measure_lag, 2 * often_s),
        )
        if not self.is_follower:
            self.tasks += (
                self._task("lease", shipper.elect, settings.lease_s / 3),
                self._task("shipping", shipper.ship, often_s),
                self._task("compaction", shipper.compact, 4 * often_s),
                self._task("drill", self._drill, settings.drill_every_s),
            )

    def check_against(self, registers: ObjectNode) -> None:
        """Make the service check at its start that `log.buckets` hides nothing, in the log or in `registers`."""
        self.start_check = HidingCheck(registers, self.objects)
        self.tasks += tuple(self.start_check.tasks)

    def store(self, registers: ObjectWriter, before_write: BeforeWrite) -> LogStore:
        return LogStore(self, registers, before_write)

    @property
    def shipped_seq(self) -> int:
        return self.tier.cold.manifest.hwm

    async def last_seq(self) -> int:
        return await self.tier.now()

    async def verify(self) -> list[str]:
        return (await self.drill.run(is_full=True)).problems

    async def resume(self, seeder: str) -> None:
        tier = self.tier
        if (await tier.cold.refresh())[0].term and not (await tier.around.log.fetch(0, 0)).marks.last:
            if seeder != self._node_id:
                raise NotReady(f"the log is empty, and {seeder} has yet to reseed it")
            await reseed(tier.around.log, tier.cold, seeder, tier.around.clock.now_ms())
        await tier.now()

    def trouble(self) -> str:
        """Return a short description of the log tier's problem for a health check, or "" if there is none."""
        tier = self.tier
        if tier.around.clock.monotonic_s() - tier.applier.fresh_s > 2 * (WAIT_S + tier.settings.timeout_s):
            return "the log cannot be followed"
        if tier.meter.drill_problems:
            return "the restore drill has failed"
        return "the log is full" if tier.applier.marks.size_bytes >= tier.settings.bytes_max else ""

    @property
    def lag_s(self) -> float:
        """The seconds since this node applied the oldest entry that is not yet at the origin, or 0 if there is none."""
        return self.tier.around.clock.monotonic_s() - self._applied_at[0][1] if self._applied_at else 0.0

    async def status(self) -> LogStatus:
        """Query the log and the origin, and return their watermarks together with this node's role and position."""
        tier = self.tier
        manifest, _ = await tier.cold.refresh()
        marks, state = (await tier.around.log.fetch(0, 0)).marks, tier.hot.state
        return LogStatus(
            node_id=self._node_id,
            role="follower" if self.is_follower else "member" if self.shipper.writer is None else "shipper",
            term=marks.term,
            last=marks.last,
            lwm=marks.lwm,
            hwm=manifest.hwm,
            trimmed=marks.trimmed,
            floor=manifest.floor,
            applied=state.applied,
            purged=state.purged,
            log_bytes=marks.size_bytes,
            hot_bytes=state.size_bytes,
            origin_bytes=sum(run.size_bytes for run in manifest.runs),
            runs=len(manifest.runs),
        )

    async def await_shipped(self) -> None:
        """Wait until the origin has all entries so far. Raises NotReady after SHIPPED_TIMEOUT_S."""
        last, clock = await self.tier.now(), self.tier.around.clock
        end_s = clock.monotonic_s() + SHIPPED_TIMEOUT_S
        while (hwm := (await self.tier.cold.refresh())[0].hwm) < last:
            if clock.monotonic_s() > end_s:
                raise NotReady(f"the origin has the log up to {hwm}, not yet to {last}; see `amberio log status`")
            await clock.sleep(POLL_S)

    async def close(self) -> None:
        await super().close()
        await self.tier.close()
        await self.tier.around.log.close()

    def collect(self) -> Iterator[Metric]:
        """Yield the metric families of the log tier."""
        tier, meter, state = self.tier, self.tier.meter, self.tier.hot.state
        yield metrics.LOG_LWM.of(tier.applier.marks.lwm)
        yield metrics.LOG_HWM.of(tier.cold.manifest.hwm)
        yield metrics.LOG_CURRENT_SEQ.of(state.applied)
        yield metrics.LOG_TERM.of(self.shipper.writer.term if self.shipper.writer else 0)
        yield metrics.LOG_APPENDS.by({(each,): meter.appends[each] for each in ("appended", "conflict", "full")})
        yield metrics.LOG_READS.by({("hot",): meter.hot_reads, ("origin",): meter.cold_reads})
        yield metrics.LOG_LAG_BYTES.of(self._lag_bytes)
        yield metrics.LOG_LAG_SECONDS.of(self.lag_s)
        yield metrics.LOG_SHIPPED_SEGMENTS.of(meter.shipped_segments)
        yield metrics.LOG_SHIPPING_ERRORS.of(meter.shipping_errors)
        yield metrics.LOG_COMPACTIONS.of(meter.compactions)
        yield metrics.LOG_REHYDRATED_BYTES.of(meter.rehydrated_bytes)
        yield metrics.LOG_REBUILDS.of(meter.rebuilds)
        yield metrics.LOG_DRILL_PROBLEMS.of(meter.drill_problems)
        yield metrics.LOG_DRILL_PASSED_SECONDS.of(meter.drilled_s)
        yield metrics.LOG_HOT_BYTES.of(state.size_bytes)
        yield metrics.LOG_RECOVERY_SECONDS.of(meter.recovery_s)
        yield metrics.LOG_WAL_WRITE_SECONDS.by({(): meter.wal_write})
        yield metrics.LOG_CHECKPOINT_SECONDS.by({(): meter.checkpoint})
        if (engine := tier.hot.engine) is not None:
            pool, wal = engine.pager.pool, engine.pager.wal
            yield metrics.LOG_POOL_HIT_RATE.of(pool.hits / max(pool.hits + pool.misses, 1))
            yield metrics.LOG_POOL_BYTES.of(pool.size_bytes)
            yield metrics.LOG_POOL_EVICTIONS.of(pool.evictions)
            yield metrics.LOG_WAL_SEGMENTS.of(wal.segments)
            yield metrics.LOG_WAL_BYTES.of(wal.end - wal.start)

    def _task(self, name: str, run_pass: Callable[[], Awaitable[None]], interval_s: float) -> BackgroundTask:
        async def wait() -> None:
            await self.tier.around.clock.sleep(max(interval_s, RETRY_INTERVAL_S) if task.is_due else interval_s)

        task = BackgroundTask(f"log {name}", run_pass, wait, waits_first=False)
        return task

    async def _measure_lag(self) -> None:
        hwm, applied, samples = self.tier.cold.manifest.hwm, self.tier.hot.state.applied, self._applied_at
        while samples and samples[0][0] <= hwm:
            samples.popleft()
        if applied > (samples[-1][0] if samples else hwm) and len(samples) < SAMPLES_MAX:
            samples.append((applied, self.tier.around.clock.monotonic_s()))
        self._lag_bytes = await self.tier.hot.run(lambda engine: engine.bytes_above(hwm)) if samples else 0

    async def _drill(self) -> None:
        if self.shipper.writer is not None and (problems := (await self.drill.run()).problems):
            log.error("the restore drill has failed", problems=problems[:10])
