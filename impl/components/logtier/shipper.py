"""The work of the elected node: shipping the log to the origin, trimming the log, and compacting the origin."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack
from typing import Final

from msgspec.structs import replace

from impl.base.errors import AmberioError, NotAtOrigin
from impl.components.logtier import heads
from impl.components.logtier.cold import compaction
from impl.components.logtier.cold.manifest import LogManifest, SortedRun
from impl.components.logtier.cold.runs import size_of
from impl.components.logtier.cold.writer import ColdWriter
from impl.components.logtier.errors import LogGap
from impl.components.logtier.hot.engine import HotEngine, LogRow
from impl.components.logtier.tier import LogTier
from impl.protocol.retention import QuorumTime

TRIMS_WAITING_MAX: Final = 4096


class LogShipper:
    """Copies the log to the origin and compacts it there, while this node holds the lease to do so.

    Three background tasks repeatedly call `elect`, `ship` and `compact`. The last two do nothing without the lease.
    """

    def __init__(self, tier: LogTier, node_id: str, time: Callable[[], QuorumTime]) -> None:
        """Create a shipper. `time` gives the cluster's quorum time, so that one wrong clock cannot expire history."""
        self.writer: ColdWriter | None = None
        self._time = time
        self._tier = tier
        self._around = tier.around
        self._settings = tier.settings
        self._owner = f"{node_id}.{tier.around.random.token()[:8]}"
        self._shipped_s = float("-inf")
        self._to_trim: deque[tuple[float, int]] = deque(maxlen=TRIMS_WAITING_MAX)
        self._collected: tuple[int, int] | None = None

    async def elect(self) -> None:
        """Try to take or renew the lease to ship the log (`Elect` in LogTiering.tla).

        A node that cannot apply the log, or keeps failing to ship it, lets the lease lapse.
        """
        around, meter = self._around, self._tier.meter
        if self.writer is not None and around.clock.monotonic_s() - meter.failing_since_s > self._settings.lease_s:
            meter.failing_since_s = float("inf")
            await around.clock.sleep(2 * self._settings.lease_s)
        await self._tier.now()
        term = await around.log.elect(self._owner, self._settings.lease_s)
        if not term:
            self.writer = None
        elif self.writer is None or self.writer.term != term:
            around.trace.emit("Elect", term=term)
            self.writer = ColdWriter(self._tier.cold, term, self._owner, around.sizes.block_bytes, around.trace)

    async def ship(self) -> None:
        """Upload the entries up to the low-water mark to the origin, and trim the log behind them.

        Entries are uploaded once they fill a segment or have waited long enough. Without the lease, nothing is done.
        """
        if (writer := self.writer) is None:
            return
        meter = self._tier.meter
        try:
            while await self._ship_some(writer):
                await self._trim()
            await self._trim()
        except AmberioError:
            meter.shipping_errors += 1
            meter.failing_since_s = min(meter.failing_since_s, self._around.clock.monotonic_s())
            raise
        meter.failing_since_s = float("inf")

    async def compact(self) -> None:
        """Merge and expire runs at the origin until no compaction is due, and delete the runs that were replaced."""
        while (writer := self.writer) is not None:
            manifest = await writer.fenced()
            before_ms = self._time().earliest_ms - int(1000 * self._settings.retention_s)
            if runs := compaction.to_expire(manifest, before_ms):
                await self._expire(writer, runs)
            elif runs := compaction.to_merge(manifest, self._settings.fanout, self._around.sizes.run_bytes_max):
                await self._replace(writer, runs, runs[0].level + 1, self._tier.cold.merged(runs), lambda row: True)
            progress = (writer.term, self._tier.meter.compactions + self._tier.meter.shipping_errors)
            if progress != self._collected:
                await self._check_manifest()
                await writer.collect()
                self._collected = progress
            if not runs:
                return

    async def _check_manifest(self) -> None:
        """Raise LogGap if the manifest was lost or rolled back, since the runs that it omits are then still needed."""
        tier, manifest = self._tier, self._tier.cold.manifest
        if manifest.hwm < (shipped := max(tier.applier.marks.trimmed, tier.hot.state.purged)):
            raise LogGap(f"the manifest ends at {manifest.hwm}, before {shipped}; no run is deleted meanwhile")
        try:
            await tier.cold.load_indexes(manifest.runs)
        except NotAtOrigin as error:
            raise LogGap(f"the manifest names a run that is missing ({error}); no run is deleted meanwhile") from None

    async def _ship_some(self, writer: ColdWriter) -> bool:
        tier, now_s = self._tier, self._around.clock.monotonic_s()
        hwm, applied = (await writer.fenced()).hwm, tier.hot.state.applied
        if applied <= hwm:
            return False
        waiting_bytes = await tier.hot.run(lambda engine: engine.bytes_above(hwm))
        is_due = now_s - self._shipped_s >= self._settings.ship_every_s
        if not is_due and waiting_bytes < min(self._settings.segment_bytes, self._settings.bytes_max // 4):
            return False
        applied = await tier.now()  # which also proves that the log still has the history that is here
        if self._settings.releases:
            self._around.trace.emit("Release", seq=applied, by_operator=False)
        marks = await self._around.log.release(applied if self._settings.releases else 0)
        segments = await tier.hot.run(lambda engine: self._seal(engine, hwm, min(marks.lwm, engine.state.applied)))
        if segments:
            await self._upload(writer, segments)
        self._shipped_s = now_s
        return bool(segments)

    def _seal(self, engine: HotEngine, hwm: int, last: int) -> list[list[LogRow]]:
        """Split the entries above `hwm` into the segments to upload next.

        The segments end no later than `last`, so that none crosses the low-water mark.
        """
        segments: list[list[LogRow]] = []
        free_bytes = 0
        for row in engine.entries(hwm, last) if engine.state.purged <= hwm else ():  # else there is a newer term
            if free_bytes <= 0:
                if len(segments) == self._settings.ship_concurrency:
                    break
                segments.append([])
                free_bytes = self._settings.segment_bytes
            segments[-1].append(row)
            free_bytes -= size_of(row)
        return segments

    async def _upload(self, writer: ColdWriter, segments: Sequence[list[LogRow]]) -> None:
        """Upload segments concurrently, and commit those before the first failure, so that the origin has no gap."""

        async def in_order(rows: list[LogRow]) -> AsyncIterator[list[LogRow]]:
            yield sorted(rows, key=lambda row: row.key)

        with ExitStack() as plans:
            now_ms = self._time().latest_ms
            planned = [plans.enter_context(writer.planning(0, rows[0].seq, rows[-1].seq, now_ms)) for rows in segments]
            uploads = (writer.upload(run, in_order(rows)) for run, rows in zip(planned, segments, strict=True))
            results = await asyncio.gather(*uploads, return_exceptions=True)
            failure = next((each for each in results if isinstance(each, BaseException)), None)
            prefix = results if failure is None else results[: results.index(failure)]
            runs = [each for each in prefix if isinstance(each, SortedRun)]
            if runs:
                token = segments[len(runs) - 1][-1].token
                await writer.commit(lambda manifest: _extended(manifest, runs, token))
                self._tier.meter.shipped_segments += len(runs)
        if failure is not None:
            raise failure

    async def _trim(self) -> None:
        """Delete the log entries that were shipped at least `trim_after_s` ago, or sooner if the log is half full.

        The delay lets a restarting node catch up without losing its hot tier.
        """
        hwm, marks, now_s = self._tier.cold.manifest.hwm, self._tier.applier.marks, self._around.clock.monotonic_s()
        if hwm > (self._to_trim[-1][1] if self._to_trim else marks.trimmed):
            self._to_trim.append((now_s + self._settings.trim_after_s, hwm))
        is_short = marks.size_bytes > self._settings.bytes_max // 2
        seq = max((seq for due_s, seq in self._to_trim if is_short or due_s <= now_s), default=0)
        if seq > marks.trimmed:
            await self._tier.cold.refresh()  # raises LogGap if the origin has lost its manifest since the shipment
            self._around.trace.emit("Trim", seq=seq)
            self._tier.applier.marks = await self._around.log.trim(seq)
        while self._to_trim and self._to_trim[0][1] <= seq:
            self._to_trim.popleft()

    async def _expire(self, writer: ColdWriter, runs: Sequence[SortedRun]) -> None:
        """Merge the oldest runs into a new base run, dropping tombstones and the parts that no readable head names."""
        tier, floor = self._tier, runs[-1].last
        at = await tier.now()
        manifest = await writer.fenced()
        named: set[str] = set()
        for start, end in heads.RANGES:
            async for row in compaction.newest(tier.cold.merged(runs, start, end), floor):
                named.update(heads.parts_named(row))
            async for row in tier.cold.merged(manifest.runs[len(runs) :], start, end):
                named.update(heads.parts_named(row))

        def named_above(engine: HotEngine) -> set[str]:
            if engine.state.purged > manifest.hwm or engine.state.applied < at:
                raise LogGap("the hot tier has changed during an expiry, which is tried again")
            return {key for row in engine.entries(manifest.hwm, at) for key in heads.parts_named(row)}

        named |= await tier.hot.run(named_above)
        rows = compaction.newest(tier.cold.merged(runs), floor)
        await self._replace(writer, runs, compaction.BASE_LEVEL, rows, lambda row: heads.is_live(row, named))

    async def _replace(
        self,
        writer: ColdWriter,
        runs: Sequence[SortedRun],
        level: int,
        rows: AsyncIterator[LogRow],
        keeps: Callable[[LogRow], bool],
    ) -> None:
        floor = runs[-1].last if level == compaction.BASE_LEVEL else 0
        with writer.planning(level, runs[0].first, runs[-1].last, max(run.sealed_ms for run in runs)) as planned:
            merged = await writer.upload(planned, compaction.batched(rows, keeps))
            merged = replace(merged, skipped=sum(run.skipped for run in runs))
            await writer.commit(lambda manifest: manifest.replacing(runs, merged, floor))
        self._tier.meter.compactions += 1


def _extended(manifest: LogManifest, runs: Sequence[SortedRun], token: int) -> LogManifest:
    if runs[0].first != manifest.hwm + 1:
        raise LogGap(f"{runs[0].name} does not continue the origin, which ends at {manifest.hwm}")
    return replace(manifest, runs=(*manifest.runs, *runs), token=token)
