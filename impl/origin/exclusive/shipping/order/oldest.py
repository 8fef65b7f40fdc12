"""Tracks the oldest write of some rank in a node's queue. Spec: Oldest of Order.tla.

The queue is sorted by stamps, but its index knows neither buckets nor ranks. It is therefore read from the front, only
as far as the answer needs, and each row only once. Later changes to the rows that have been read are followed in
memory. So a call costs the same at any length of the queue.
"""

import asyncio
from functools import partial
from typing import Final, NamedTuple

from sortedcontainers import SortedList

from impl.base.concurrency import each
from impl.base.errors import RegisterLost
from impl.base.model import NOTHING_AFTER, UNPROMISED, Rank, Register, bucket_of
from impl.node.context import NodeContext
from impl.protocol.order import oldest_stamp, position

PAGES_MAX: Final = 8
"""The number of pages of the queue that one call reads at most. The next call goes on from there."""


class Oldest(NamedTuple):
    """A stamp below which no write is queued, and the path that has it, or "" if the stamp is only a lower bound."""

    stamp: int
    path: str = ""
    is_quarantined: bool = False


class OldestWrite:
    """The oldest of a node's queued writes that are in one bucket and have at least some rank.

    A `bucket` of None stands for all paths. If `with_quarantined` is true, quarantined writes count too, unless an
    operator has dropped them. The owner must pass every change of a register in the bucket to `note`.
    """

    def __init__(self, context: NodeContext, bucket: str | None, rank: Rank, *, with_quarantined: bool) -> None:
        self._context = context
        self._store = context.store
        self._bucket = bucket
        self._rank = rank
        self._with_quarantined = with_quarantined
        self._quarantined_after: str | None = "" if with_quarantined else None
        self._read_to = NOTHING_AFTER
        self._by_path: dict[str, Oldest] = {}
        self._sorted = SortedList()
        self._reading = asyncio.Lock()

    @property
    def is_read(self) -> bool:
        """Whether a call of `find` is running."""
        return self._reading.locked()

    def note(self, path: str, register: Register) -> None:
        """Take the new state of a register into account."""
        if (before := self._by_path.pop(path, None)) is not None:
            self._sorted.remove(before)
        if (stamp := oldest_stamp(register, self._rank)) is None:
            return
        if register.quarantined is not None:
            counts = self._with_quarantined and not register.quarantined.is_dropped
        else:  # While a page is read, any row may move to a place that the query has passed.
            counts = self._reading.locked() or (position(register), path) <= self._read_to
        if counts:
            self._by_path[path] = oldest = Oldest(stamp, path, register.quarantined is not None)
            self._sorted.add(oldest)

    async def find(self) -> Oldest | None:
        """Return the oldest write or a lower bound on its stamp, or None if there is no such write.

        Raises InternalError if the node's database cannot be read, and RegisterLost if a queued row is corrupt.
        """
        async with self._reading:
            for _ in range(PAGES_MAX):
                if self._quarantined_after is not None:
                    await self._read_quarantined(self._quarantined_after)
                elif (first := await self._first()) and first.stamp <= self._read_to[0]:
                    return first
                elif not await self._read_queued():
                    return await self._first()
            return Oldest(0 if self._quarantined_after is not None else self._lower_bound())

    def _lower_bound(self) -> int:
        return max(0, min(self._read_to[0], self._sorted[0].stamp) if self._sorted else self._read_to[0])

    async def _first(self) -> Oldest | None:
        """Return the oldest write in memory after checking it, because a row can vanish with its slot or its disk."""
        while self._sorted:
            first: Oldest = self._sorted[0]
            await self._look_at(first.path)
            if self._sorted and self._sorted[0] == first:
                return first
        return None

    async def _read_quarantined(self, after: str) -> None:
        rows = self._context.settings.advanced.job_page_rows
        page = await self._store.queries.quarantined(after, rows) if self._store.registers.backlog.quarantined else []
        await self._look_at_all([path for path, _ in page])
        self._quarantined_after = page[-1][0] if len(page) == rows else None

    async def _read_queued(self) -> bool:
        """Read the next page of the queue, and return whether more may follow."""
        if not self._store.registers.backlog.registers:
            return False
        rows = self._context.settings.advanced.job_page_rows
        page = await self._store.queries.unshipped(self._read_to, rows)
        await self._look_at_all([row.path for row in page])
        if page:
            self._read_to = page[-1].stamp, page[-1].path
        return len(page) == rows

    async def _look_at_all(self, paths: list[str]) -> None:
        """Note the registers of a page, and those that its query may have missed because they were changing."""
        paths = list(dict.fromkeys((*paths, *self._store.registers.changing())))
        await each(self._look_at, [path for path in paths if self._bucket in (None, bucket_of(path))])

    async def _look_at(self, path: str) -> None:
        slot, group = self._context.topology.locate(path)
        if not self._context.is_replica(slot):
            return self.note(path, UNPROMISED)
        try:
            return await self._store.registers.inspect(path, partial(self.note, path))
        except RegisterLost:
            if len(group.nodes) > 1:
                raise
            return self.note(path, UNPROMISED)  # The only copy is gone, and will never be shipped.
