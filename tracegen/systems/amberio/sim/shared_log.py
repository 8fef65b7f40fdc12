"""A log that belongs to no node, as one in etcd does, and the unreliable link from each node to it."""

import asyncio
import contextvars
import random
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final, TypeVar

from impl.base.errors import OutcomeUnknown
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.log.file import FileLog, LogContents
from impl.components.logtier.log.interface import AppendRequest, FetchedEntries, LogWatermarks
from tracegen.backends.sim.loop import OWNER, Owner, SimLoop
from tracegen.systems.amberio.sim.environment import SimClock
from tracegen.systems.amberio.sim.memory_files import MemoryFiles

SEGMENT_BYTES: Final = 5000
FETCH_BYTES_MAX: Final = 3000
LATE_S_MAX: Final = 3.0
"""How long a request whose response is lost may be on its way."""

T = TypeVar("T")


class SharedLog:
    """Nodes in `cut_off` cannot reach it, and the share `loss` of responses is lost.

    `on_append` gets each entry with its sequence number, and `on_trim` the watermarks after each trim.
    """

    def __init__(self, loop: SimLoop, rng: random.Random, latency_s: float = 0.05) -> None:
        self.cut_off: set[str] = set()
        self.loss = 0.0
        self.on_append: Callable[[int, bytes], None] = lambda seq, payload: None
        self.on_trim: Callable[[LogWatermarks], None] = lambda marks: None
        self._loop = loop
        self._rng = rng
        self._latency_s = latency_s
        self._files = MemoryFiles()
        self.log = FileLog(self._files, SimClock(loop), SEGMENT_BYTES)

    def outside(self, work: Coroutine[Any, Any, T], owner: Owner | None = None) -> "asyncio.Task[T]":
        """Run this outside any node's context, or in another node's."""
        context = contextvars.Context()
        context.run(OWNER.set, owner)
        task = self._loop.create_task(work, context=context)
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return task

    async def marks(self) -> LogWatermarks:
        return (await self.outside(self.log.fetch(0, 0))).marks

    def cut_power(self) -> int:
        """Restart the log from what is left of its files, and return the number of its last entry.

        Calls that are in progress find no space in the old files, as its thread does one thing at a time.
        """
        old, self._files = self._files, self._files.after_power_cut(self._rng)
        self.log, old.is_full = FileLog(self._files, SimClock(self._loop), SEGMENT_BYTES), True
        return LogContents(self._files, SEGMENT_BYTES).marks.last

    async def ask(self, node: str, call: Callable[[FileLog], Awaitable[T]]) -> T:
        """A request outlives its sender, and may arrive after that has given up."""
        rng = self._rng

        async def travel() -> T:
            await asyncio.sleep(rng.uniform(0, LATE_S_MAX) if is_lost else self._latency_s * rng.random() ** 4)
            return await call(self.log)

        if node in self.cut_off:
            await asyncio.sleep(0.1)
            raise LogUnavailable("the log cannot be reached")
        is_lost = rng.random() < self.loss
        arrived = self.outside(travel())
        if is_lost:
            await asyncio.sleep(rng.random())
            raise OutcomeUnknown("the log did not answer")
        response = await asyncio.shield(arrived)
        await asyncio.sleep(self._latency_s * rng.random() ** 4)
        return response


class SimLogClient:
    """The log as one node reaches it; see `impl.components.logtier.log.interface.OrderedLog`."""

    def __init__(self, shared: SharedLog, node: str) -> None:
        self._shared = shared
        self._node = node

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        async def call(log: FileLog) -> list[int]:
            seqs = await log.append(proposals, bytes_max)
            for seq, proposal in zip(seqs, proposals, strict=True):
                self._shared.on_append(seq, proposal.payload)
            return seqs

        return await self._ask(call)

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        return await self._ask(lambda log: log.fetch(after, min(bytes_max, FETCH_BYTES_MAX)))

    async def wait(self, after: int, timeout_s: float) -> None:
        await self._ask(lambda log: log.wait(after, timeout_s))

    async def elect(self, candidate: str, lease_s: float) -> int:
        return await self._ask(lambda log: log.elect(candidate, lease_s))

    async def release(self, seq: int) -> LogWatermarks:
        return await self._ask(lambda log: log.release(seq))

    async def trim(self, seq: int) -> LogWatermarks:
        marks = await self._ask(lambda log: log.trim(seq))
        self._shared.on_trim(await self._shared.marks())
        return marks

    async def missing_files(self) -> list[str]:
        return []

    async def seed(self, seq: int, token: int, term: int) -> bool:
        return await self._ask(lambda log: log.seed(seq, token, term))

    async def close(self) -> None:
        return None

    async def _ask(self, call: Callable[[FileLog], Awaitable[T]]) -> T:
        return await self._shared.ask(self._node, call)
