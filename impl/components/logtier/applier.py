"""Keeps a node's hot tier, its local copy of recent log entries, in step with the log.

The hot tier is a cache, although it is on disk. After corruption, a full disk, or a log that was trimmed while the node
was down, the hot tier is erased and rebuilt. If the log has been trimmed, the hot tier continues after the origin's
last entry (`LoseDisk` and `Rehydrate` in LogTiering.tla).
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Final, TypeVar

import msgspec
import structlog

from impl.base import metrics
from impl.base.environment import Clock
from impl.base.errors import NotReady, OutcomeUnknown
from impl.base.metrics import Distribution
from impl.components.logtier import heads
from impl.components.logtier.claim import OriginClaim
from impl.components.logtier.cold.reader import ColdTier
from impl.components.logtier.errors import LogGap, LogUnavailable
from impl.components.logtier.hot.engine import HotEngine, HotState, LogRow, erase
from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.pager import PageLayout
from impl.components.logtier.log.interface import FetchedEntries, LogWatermarks, OrderedLog
from impl.tracing.tracer import SharedTrace


@dataclass
class LogMeter:
    """The counters and timings of one node's log tier, from which its metrics are reported.

    Attributes:
        failing_since_s: The monotonic time at which shipping began to fail, or infinity if it is not failing.
        drilled_s: The Unix time of the last restore drill that found no problem.
    """

    appends: Counter[str] = field(default_factory=Counter)
    hot_reads: int = 0
    cold_reads: int = 0
    rehydrated_bytes: int = 0
    rebuilds: int = 0
    shipped_segments: int = 0
    shipping_errors: int = 0
    failing_since_s: float = float("inf")
    compactions: int = 0
    drill_problems: int = 0
    drilled_s: float = 0.0
    recovery_s: float = 0.0
    wal_write: Distribution = field(default_factory=metrics.LOG_WAL_WRITE_SECONDS.series)
    checkpoint: Distribution = field(default_factory=metrics.LOG_CHECKPOINT_SECONDS.series)

    def drilled(self, problems: int, now_s: float) -> None:
        self.drill_problems = problems
        if not problems:
            self.drilled_s = now_s


FETCH_BYTES: Final = 4 * 1024 * 1024
T = TypeVar("T")
log = structlog.get_logger(__name__)


class LogEntry(msgspec.Struct, frozen=True, array_like=True):
    """The payload of a log entry: a key's new value, and the sequence number at which its writer read the key."""

    key: str
    read_at: int
    value: bytes


_decoder: Final = msgspec.msgpack.Decoder(LogEntry)


class HotTier:
    """The asynchronous interface to a node's `HotEngine` (its local store of log entries), run on its own thread.

    The attributes `state` and `engine` are updated after each call. Use `engine` directly only for metrics.
    """

    def __init__(self, files: LogFiles, layout: PageLayout, clock: Clock, meter: LogMeter, trace: SharedTrace) -> None:
        self.state = HotState(0, 0, 0, 0, 0)
        self.engine: HotEngine | None = None
        self._files = files
        self._layout = layout
        self._clock = clock
        self._meter = meter
        self._trace = trace
        self._thread = ThreadPoolExecutor(1, "hot tier")
        self._must_erase = False
        self._is_closed = False

    async def run(self, call: Callable[[HotEngine], T]) -> T:
        """Run `call(engine)` on the engine's thread and return its result, first recovering the engine if needed.

        Raises:
            NotReady: The disk failed or its data is corrupt. The next call starts with an erased engine. A closed hot
                tier raises this error, too.
        """
        if self._is_closed:
            raise NotReady("this node is stopping")
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._on_thread, call)

    async def begin_at(self, seq: int, token: int) -> None:
        """Erase the hot tier, and make it continue after the log entry with this sequence number and token."""

        def begin(engine: HotEngine) -> None:
            if engine.state.applied:
                self._give_up(f"it ends at {engine.state.applied}, and the log begins after that")
                engine = self._open()
            self._trace.emit("Rehydrate", seq=seq)
            engine.begin_at(seq, token)

        await self.run(begin)

    async def close(self) -> None:
        self._is_closed = True
        await asyncio.get_running_loop().run_in_executor(self._thread, self._files.close)
        self._thread.shutdown(wait=False)

    def _on_thread(self, call: Callable[[HotEngine], T]) -> T:
        try:
            return call(self.engine or self._open())
        except (Corrupt, OSError) as error:
            self._give_up(str(error))
            raise NotReady(f"the hot tier is being rebuilt: {error}") from None
        finally:
            self.state = self.engine.state if self.engine else HotState(0, 0, 0, 0, 0)

    def _give_up(self, reason: str) -> None:
        if not self._must_erase:
            log.warning("the hot tier is rebuilt", reason=reason)
            self._meter.rebuilds += 1
        self.engine, self._must_erase = None, True

    def _open(self) -> HotEngine:
        began_s = self._clock.monotonic_s()
        if self._must_erase:
            erase(self._files)
        self.engine = engine = HotEngine(self._files, self._layout)
        self._must_erase = False
        self._meter.recovery_s = self._clock.monotonic_s() - began_s
        self._trace.emit("Recover", applied=engine.state.applied, purged=engine.state.purged)
        return engine


class Applier:
    """Fetches entries from the ordered log, and applies them to the node's hot tier.

    The methods raise NotReady or its subclasses LogUnavailable and LogGap.

    Attributes:
        marks: The watermarks in the log's latest response.
        caught_up: The log's last sequence number in the latest completed round of fetching.
        fresh_s: The monotonic time at which that round began. No entry above `caught_up` was acknowledged by then.
    """

    def __init__(
        self,
        ordered: OrderedLog,
        hot: HotTier,
        cold: ColdTier,
        clock: Clock,
        meter: LogMeter,
        trace: SharedTrace,
        claim: OriginClaim | None,
    ) -> None:
        self.marks = LogWatermarks()
        self.caught_up = 0
        self.fresh_s = float("-inf")
        self._log = ordered
        self._hot = hot
        self._cold = cold
        self._claim = claim
        self._clock = clock
        self._meter = meter
        self._trace = trace
        self._turn = asyncio.Lock()
        self._begun = self._done = 0

    async def catch_up(self) -> None:
        """Apply every log entry that was acknowledged before this call. Concurrent calls share their fetches."""
        begun = self._begun
        async with self._turn:
            if self._done <= begun:
                await self._round()

    async def reach(self, seq: int) -> None:
        """Apply the log at least up to the sequence number `seq`, or to its end if that comes first."""
        if self._hot.state.applied < seq:
            async with self._turn:
                if self._hot.state.applied < seq:
                    await self._round()

    async def _round(self) -> None:
        self._begun += 1
        began_s = self._clock.monotonic_s()
        if self._hot.engine is None:
            await self._hot.run(lambda engine: None)
        if not (self._hot.state.applied or self._done):
            await self._cold.refresh()  # an empty log may be one that was lost, whose numbers must not be used again
        last = (await self._step()).last
        while self._hot.state.applied < last:
            await self._step()
        self._done, self.caught_up, self.fresh_s = self._begun, last, began_s

    async def _step(self) -> LogWatermarks:
        state, hwm = self._hot.state, self._cold.manifest.hwm
        try:
            fetched = await self._log.fetch(state.applied, FETCH_BYTES)
        except OutcomeUnknown as error:
            raise LogUnavailable(str(error)) from None
        self.marks = marks = fetched.marks
        if state.applied < marks.trimmed:
            await self._rehydrate(marks.trimmed)
        elif state.applied > marks.last or fetched.previous != state.token:
            raise LogGap(f"the log has lost entry {state.applied}, which this node has applied")
        elif marks.last < hwm:
            raise LogGap(f"the log ends at {marks.last}, but the origin at {hwm}")
        elif fetched.entries:
            await self._hot.run(lambda engine: self._apply(engine, state.applied, fetched))
        elif not marks.last and self._claim is not None:
            await self._claim.require()
        return marks

    async def _rehydrate(self, trimmed: int) -> None:
        manifest = self._cold.manifest if self._cold.manifest.hwm >= trimmed else (await self._cold.refresh())[0]
        if manifest.hwm < trimmed:
            raise LogGap(f"the log was trimmed up to {trimmed}, but the origin ends at {manifest.hwm}")
        await self._hot.begin_at(manifest.hwm, manifest.token)

    def _apply(self, engine: HotEngine, after: int, fetched: FetchedEntries) -> None:
        if engine.state.applied < after:
            return  # it was erased meanwhile
        began_s, rows = self._clock.monotonic_s(), []
        for seq, (token, payload) in enumerate(fetched.entries, after + 1):
            entry = _decoder.decode(payload)
            rows.append(LogRow(entry.key, seq, token, entry.value))
            if self._trace.is_on and seq > engine.state.applied:
                self._trace.emit("Append", seq=seq, read_at=entry.read_at, **heads.traced(rows[-1]))
                self._trace.emit("Apply", seq=seq)
        engine.apply(rows)
        self._meter.wal_write.add(self._clock.monotonic_s() - began_s)
        if engine.is_checkpoint_due:
            began_s = self._clock.monotonic_s()
            engine.pager.checkpoint()
            self._meter.checkpoint.add(self._clock.monotonic_s() - began_s)
            self._trace.emit("Checkpoint")
