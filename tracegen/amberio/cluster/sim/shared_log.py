"""The simulated external log of the log tier, which stands in for etcd, and each node's unreliable link to it."""

import asyncio
import contextvars
import random
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final, TypeVar

from impl.base.errors import OutcomeUnknown
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.log.file import FileLog, LogContents
from impl.components.logtier.log.interface import AppendRequest, FetchedEntries, LogWatermarks
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles
from tracegen.backends.sim.loop import OWNER, Owner, SimLoop

SEGMENT_BYTES: Final = 5000
FETCH_BYTES_MAX: Final = 3000
LATE_S_MAX: Final = 3.0
"""The longest time that a request whose response is lost may take to reach the log."""

T = TypeVar("T")


class SharedLog:
    """A simulated ordered log that belongs to no node, behind a network with injectable faults.

    Attributes:
        cut_off: The nodes that cannot reach the log.
        loss: The probability that a request's response is lost.
        on_append: A function that is called with the sequence number and the payload of each appended entry.
        on_trim: A function that is called with the log's watermarks after a node has trimmed it.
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
        """Start a task that is independent of the calling node, so that it survives that node's death.

        The task belongs to `owner` if one is given, and otherwise to no node.
        """
        context = contextvars.Context()
        context.run(OWNER.set, owner)
        task = self._loop.create_task(work, context=context)
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return task

    async def marks(self) -> LogWatermarks:
        return (await self.outside(self.log.fetch(0, 0))).marks

    def cut_power(self) -> int:
        """Cut the log's power, restart it from the surviving files, and return its last sequence number.

        Calls in progress on the old log fail as if its disk were full. None is half done, because the log's thread does
        one thing at a time.
        """
        old, self._files = self._files, self._files.after_power_cut(self._rng)
        self.log, old.is_full = FileLog(self._files, SimClock(self._loop), SEGMENT_BYTES), True
        return LogContents(self._files, SEGMENT_BYTES).marks.last

    async def ask(self, node: str, call: Callable[[FileLog], Awaitable[T]]) -> T:
        """Execute a call on the log for a node, across the unreliable network, and return its result.

        Raises:
            LogUnavailable: The node is cut off, and the call is not executed.
            OutcomeUnknown: The response is lost. The call is still executed, perhaps after this error and even after
                the node has died.
        """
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
    """A node's client of the `SharedLog`. Implements `impl.components.logtier.log.interface.OrderedLog`."""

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
