"""The store of one disk as a whole: its start and its close, its totals, and its repair.

What happens in between is in `registers.py` (single registers) and `queries.py` (pages).
`opened.py` has the identity of the disk.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from impl.errors import AmberioError, NotReady, RegisterLost
from impl.model import Register, slot_of
from impl.protocol import events
from impl.protocol.acceptor import Step
from impl.storage import disk_generations
from impl.storage.digests import counted
from impl.storage.engine import Batch, CorruptPages, DiskState, Engine, as_error, unless_corrupt
from impl.storage.floors import raised_floors
from impl.storage.registers import Acceptors
from impl.storage.reserve import Reserve
from impl.storage.steps import encode_event, into
from impl.storage.workers import Counter, Reader, Writer
from impl.trace import Tracer

REWRITE_CONCURRENCY: Final = 1024
"""How many registers of corrupt pages are looked at together: far fewer than may wait for the disk."""


class RegisterStore(Acceptors):
    """Implements `interface.Store`, which documents it, for one disk: perhaps the node's only one."""

    def __init__(
        self,
        engine: Engine,
        cache_bytes: int,
        *,
        is_tiered: Callable[[str], bool] = lambda _: False,
        slot_of: Callable[[str], int] = slot_of,
    ) -> None:
        """Take over an open engine; raises Damaged, InternalError.

        `is_tiered` returns whether a path goes to the archive; `slot_of` must be the one that callers of `apply` use.
        """
        super().__init__(engine, cache_bytes, is_tiered=is_tiered, slot_of=slot_of)
        self._is_tiered = is_tiered
        self.reserve: Reserve | None = None
        """The space that the disk reserves for deletes; set it before `start`."""
        self._counter = Counter()
        self._counting_anew: asyncio.Task[None] | None = None

    def start(self, loop: asyncio.AbstractEventLoop, tracer: Tracer) -> None:
        self._tracer = tracer
        self._loop = loop
        self.backlog.load(*unless_corrupt(self.engine.waiting, self._mend))
        self._floors = dict(self._state.floors)
        unless_corrupt(self._count, self._mend)
        self._writer = Writer(self.engine, self._state, self._is_tiered, self.reserve, self._mend)
        self._reader = Reader(self.engine)
        self._commits.start(loop, self._writer, self._before_commit)

    def _count(self) -> None:
        """Compute the digests of what is accepted, while nothing is being committed."""
        self.digests.clear()
        if self.engine.has_snapshots:
            self._counter.start(self._loop, self.engine, self.digests.load, self._not_counted)
        else:
            self.digests.load(counted(self.engine.accepted()))

    def _not_counted(self, cause: BaseException) -> None:
        if isinstance(cause, CorruptPages):
            self.mended().add_done_callback(self._perhaps_mended)
        else:
            self._stop_if_unknowable(as_error(cause))

    def _perhaps_mended(self, mending: asyncio.Future[None]) -> None:
        if not mending.cancelled() and (cause := mending.exception()) is not None:
            self._failed(cause)

    def _mend(self) -> None:
        """Runs in the writer's thread; see `_rebuild`."""
        lost, no_longer_waiting = self._rebuild()
        self._loop.call_soon_threadsafe(self._after_mending, lost, no_longer_waiting)

    def _after_mending(self, lost: Sequence[str], no_longer_waiting: tuple[int, int, int]) -> None:
        self.backlog.lose(*no_longer_waiting)
        self._counting_anew = self._loop.create_task(self._count_anew(lost, self._counting_anew))

    async def _count_anew(self, lost: Sequence[str], earlier: asyncio.Task[None] | None) -> None:
        if earlier is not None:
            await earlier
        for first in range(0, len(lost), REWRITE_CONCURRENCY):
            await asyncio.gather(*map(self._write_again, lost[first : first + REWRITE_CONCURRENCY]))
        while self._commits.jobs:
            await self._commits.idle()
        self._count()

    async def caught_up(self, floors: Mapping[int, Register], back: events.Back) -> None:
        while self._commits.jobs:
            await self._commits.idle()  # what was decided without these floors comes first
        numbered: list[tuple[int, bytes]] = []

        def change(state: DiskState) -> Batch:
            numbered[:] = [(self._writer.last_event + 1, encode_event(back))] if self._tracer.enabled else []
            return disk_generations.catch_up(state, floors, numbered)

        self._tracer.flush()
        await self._ask_writer(change)
        for number, encoded in numbered:
            self._tracer.emit_durable(encoded, number, self.disk)
        self._publish_floors(floors)
        self.behind -= floors.keys()

    async def raise_floors(self, floors: Mapping[int, Register]) -> None:
        if floors:
            await self._ask_writer(lambda state: Batch(floors=raised_floors(state.floors, floors.items())))
            self._publish_floors(floors)
            await self.await_steps()

    async def await_steps(self) -> None:
        # a step that is not taken waits behind those of its path
        for path in (*self._cold, *self._in_flight):
            while path in self._cold or path in self._in_flight:
                with suppress(RegisterLost):  # the steps ahead have failed, except one that recovers the register
                    await self.apply(path, self._slot_of(path), lambda register: Step(register, False, None))
                    break

    def _publish_floors(self, floors: Mapping[int, Register]) -> None:
        self._floors |= raised_floors(self._floors, floors.items())
        self._cache.drop(lambda path: self._slot_of(path) in floors)  # what has no row is found anew, with the floor

    def prune_events(self, number: int, disk: int = 1) -> None:
        self._commits.prune = number

    def abandon(self) -> None:
        self._commits.stop()
        super().abandon()

    async def close(self) -> None:
        if self._counting_anew is not None:
            self._counting_anew.cancel()
        await self._counter.close()
        while self._cold or self._commits.jobs:  # a step that waits for a cold read is queued only when that arrives
            await self._commits.idle()
            if self._cold:
                arrived: asyncio.Future[Register | AmberioError] = self._loop.create_future()
                next(iter(self._cold.values())).append(into(arrived))
                await arrived
        # a closed engine would fail a late step, and that would count as a failure of the disk
        self._refusal = self._broken or NotReady("the node is stopping; ask another node")
        self._commits.stop()
        await self._writer.close(self._loop)
        await self._reader.close(self._loop)
        if self._broken is None:
            self.engine.close()
        else:
            self.abandon()  # to copy the log back now would trust a disk that has failed
