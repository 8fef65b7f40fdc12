"""Keeps a node's hot tier in step with the log.

The hot tier is a cache that happens to be durable. Whatever goes wrong with it, be it rot, a full disk, or a log that
was trimmed while the node was away, it is erased and begins again after what the archive has (spec: LoseDisk and
Rehydrate).
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

import msgspec
import structlog

from impl.environment import Clock
from impl.errors import LogGap, LogUnavailable, NotReady, OutcomeUnknown
from impl.logtier.cold.reader import Cold
from impl.logtier.log.interface import Fetched, Log, Marks
from impl.logtier.meter import Meter
from impl.logtier.trace import Trace
from impl.storage.log.engine import Engine, Row, State, erase
from impl.storage.log.files import Corrupt, Files
from impl.storage.log.pager import Layout

FETCH_BYTES: Final = 4 * 1024 * 1024
T = TypeVar("T")
log = structlog.get_logger(__name__)


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """The payload of a log entry: a key's new value, decided by a writer that had read up to `read_at`."""

    key: str
    read_at: int
    value: bytes


_decoder: Final = msgspec.msgpack.Decoder(Entry)


class Hot:
    """The engine on its thread. `state` and `engine` are as of the last call; the latter is for metrics only."""

    def __init__(self, files: Files, layout: Layout, clock: Clock, meter: Meter, trace: Trace) -> None:
        self.state = State(0, 0, 0, 0, 0)
        self.engine: Engine | None = None
        self._files = files
        self._layout = layout
        self._clock = clock
        self._meter = meter
        self._trace = trace
        self._thread = ThreadPoolExecutor(1, "hot tier")
        self._must_erase = False

    async def run(self, call: Callable[[Engine], T]) -> T:
        """Call a function of the engine, which is recovered first if need be. Raises NotReady if the disk fails."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._on_thread, call)

    async def begin_at(self, seq: int, token: int) -> None:
        """Erase the engine, and continue after this entry."""

        def begin(engine: Engine) -> None:
            if engine.state.applied:
                self._give_up(f"it ends at {engine.state.applied}, and the log begins after that")
                engine = self._open()
            self._trace.emit("Rehydrate", seq=seq)
            engine.begin_at(seq, token)

        await self.run(begin)

    async def close(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._thread, self._files.close)
        self._thread.shutdown(wait=False)

    def _on_thread(self, call: Callable[[Engine], T]) -> T:
        try:
            return call(self.engine or self._open())
        except (Corrupt, OSError) as error:
            self._give_up(str(error))
            raise NotReady(f"the hot tier is being rebuilt: {error}") from None
        finally:
            self.state = self.engine.state if self.engine else State(0, 0, 0, 0, 0)

    def _give_up(self, reason: str) -> None:
        if not self._must_erase:
            log.warning("the hot tier is rebuilt", reason=reason)
            self._meter.rebuilds += 1
        self.engine, self._must_erase = None, True

    def _open(self) -> Engine:
        began_s = self._clock.monotonic_s()
        if self._must_erase:
            erase(self._files)
        self.engine = engine = Engine(self._files, self._layout)
        self._must_erase = False
        self._meter.recovery_s = self._clock.monotonic_s() - began_s
        self._trace.emit("Recover", applied=engine.state.applied, purged=engine.state.purged)
        return engine


class Applier:
    """Fetches entries and applies them. Its methods raise NotReady, of which LogUnavailable and LogGap are kinds.

    `marks` are the log's when it last answered. At `fresh_s`, nothing above `caught_up` was acknowledged.
    """

    def __init__(self, ordered: Log, hot: Hot, cold: Cold, clock: Clock, meter: Meter, trace: Trace) -> None:
        self.marks = Marks()
        self.caught_up = 0
        self.fresh_s = float("-inf")
        self._log = ordered
        self._hot = hot
        self._cold = cold
        self._clock = clock
        self._meter = meter
        self._trace = trace
        self._turn = asyncio.Lock()
        self._begun = self._done = 0

    async def catch_up(self) -> None:
        """Apply all that was acknowledged before this call. Concurrent calls share their requests to the log."""
        begun = self._begun
        async with self._turn:
            if self._done <= begun:
                await self._round()

    async def reach(self, seq: int) -> None:
        """Apply the log up to this entry, or to its end if that comes first."""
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

    async def _step(self) -> Marks:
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
            raise LogGap(f"the log ends at {marks.last}, but the archive at {hwm}")
        elif fetched.entries:
            await self._hot.run(lambda engine: self._apply(engine, state.applied, fetched))
        return marks

    async def _rehydrate(self, trimmed: int) -> None:
        manifest = self._cold.manifest if self._cold.manifest.hwm >= trimmed else (await self._cold.refresh())[0]
        if manifest.hwm < trimmed:
            raise LogGap(f"the log was trimmed up to {trimmed}, but the archive ends at {manifest.hwm}")
        await self._hot.begin_at(manifest.hwm, manifest.token)

    def _apply(self, engine: Engine, after: int, fetched: Fetched) -> None:
        if engine.state.applied < after:
            return  # it was erased meanwhile
        began_s, rows = self._clock.monotonic_s(), []
        for seq, (token, payload) in enumerate(fetched.entries, after + 1):
            entry = _decoder.decode(payload)
            rows.append(Row(entry.key, seq, token, entry.value))
            if self._trace.is_on and seq > engine.state.applied:
                self._trace.emit("Append", seq=seq, key=entry.key, read_at=entry.read_at)
                self._trace.emit("Apply", seq=seq)
        engine.apply(rows)
        self._meter.wal_write.add(self._clock.monotonic_s() - began_s)
        if engine.is_checkpoint_due:
            began_s = self._clock.monotonic_s()
            engine.pager.checkpoint()
            self._meter.checkpoint.add(self._clock.monotonic_s() - began_s)
            self._trace.emit("Checkpoint")
