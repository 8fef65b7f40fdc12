"""Moves the registers of slots between two databases of a node. Spec: spec/handover/Handover.tla.

The rows are copied while the source serves them, and the target hides them. Then comes the *flip*: writes to both disks
are paused for a moment, the rows that have changed meanwhile are copied again, and a new disk table names the target.
Only then does the target serve the slots, and the source delete its rows. After a crash, the table says which disk's
rows count, and the other rows are deleted. The node's state as an acceptor never changes, so the trace of a path shows
none of this (see trace.py).
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.base.errors import AmberioError, DiskFull, NotReady
from impl.base.model import Register
from impl.node.context import NodeContext
from impl.node.disks.trace import HandoverTrace
from impl.protocol.acceptor import raised_floors
from impl.protocol.disks import Handover, handed_over
from impl.storage.disks import DataDisk, listed_in
from impl.storage.engine import BACKFILLED, PROMISED, STAMPED, Batch, CorruptRow, CorruptRows, DiskState, Put, View
from impl.storage.register_cache import content_bytes

ROUNDS_MAX: Final = 8
"""The maximum number of extra rounds that copy changed rows before writes are paused for a hand-over."""
Spend = Callable[[int], Awaitable[None]]
"""A rate limiter that takes the number of bytes just moved, and waits until the rate allows more."""


class RowMover:
    """Moves the register rows of slots from one disk of this node to another, while the node serves them.

    Only one hand-over may run at a time. The methods raise AmberioError if a disk fails or is full.
    """

    def __init__(self, context: NodeContext, spend: Spend) -> None:
        self._page_rows = context.settings.advanced.job_page_rows
        self._context = context
        self._store = context.store
        self._directories = context.directories
        self._slot_of = context.store.options.slot_of
        self._spend = spend
        self._slots: set[int] = set()
        self._changed: dict[str, None] = {}
        self._corrupt: list[str] = []
        self._flipping: asyncio.Task[None] | None = None
        self._trace = HandoverTrace(context)
        context.store.registers.follow(self._on_step)

    async def move(self, handover: Handover) -> None:
        """Copy the rows of some slots to the target disk, and make that disk their owner in the disk table.

        The source keeps its rows, hidden, until `purge` deletes them.

        Raises:
            NotReady: A row is corrupt, so its slot has stayed on the source while the others have moved. This error is
                also raised if rows from an earlier attempt cannot be purged yet.
        """
        source, target = (self._store.disks.by_number[number] for number in handover[:2])
        await self.purge(target)  # rows from an earlier attempt may have been deleted at the source since
        await self._store.records.share(listed_in(self._directories.table))
        await asyncio.to_thread(self._directories.change, lambda table: replace(table, has_foreign_rows=True))
        for disk in (source, target):
            disk.own_slots = self._store.disks.slots_of(disk)
            await disk.query(lambda _: None)  # queries that began before would see all rows
        self._slots, self._changed, self._corrupt = set(handover.slots), {}, []
        self._trace.copying(handover)
        try:
            await self._copy_all(source, target)
            # a flip that is cancelled might still reach the disks, while the source went on serving
            self._flipping = asyncio.create_task(self._flip(source, target))
            await asyncio.shield(self._flipping)
        finally:
            if self._flipping is None or self._flipping.done():
                self._slots = set()
        if self._corrupt:
            raise NotReady(f"the row of {self._corrupt[0]!r} is corrupt; unless it is recovered, write or delete it")
        target.own_slots = None  # all that was copied is its own now

    async def purge(self, disk: DataDisk) -> None:
        """Delete a disk's rows of the slots that other disks own, and compact its database.

        Raises NotReady while any disk is out of service, because that disk may have a later disk table.
        """
        if (own := disk.own_slots) is None:
            return
        if not self._directories.is_current or any(each.is_failed for each in self._store.disks.all):
            raise NotReady("rows of other disks are kept while one is out of service, which may have a later table")
        self._trace.purging(disk, own)
        after: str | None = ""
        while after is not None:
            paths, after = await self._paths(disk, after, with_foreign=True)
            await self._delete(disk, [path for path in paths if self._slot_of(path) not in own])
        disk.own_slots = None
        while await disk.between_commits(partial(_compact, disk)):
            pass

    async def close(self) -> None:
        """Wait until any change of the slots' owner that is in progress has finished."""
        if self._flipping is not None:
            await asyncio.gather(self._flipping, return_exceptions=True)

    def _on_step(self, path: str, before: Register, after: Register) -> None:
        if self._slots and self._slot_of(path) in self._slots:
            self._changed[path] = None

    async def _copy_all(self, source: DataDisk, target: DataDisk) -> None:
        after: str | None = ""
        while after is not None:
            paths, after = await self._paths(source, after, with_foreign=False)
            await self._spend(await self._copy(source, target, paths))
        for _ in range(ROUNDS_MAX):
            if len(self._changed) > self._page_rows:
                await self._copy_changed(source, target)

    async def _flip(self, source: DataDisk, target: DataDisk) -> None:
        async with self._store.registers.paused((source, target)):
            await self._copy_changed(source, target)
            if slots := frozenset(self._slots):
                async with self._trace.flipping(source, target, slots):
                    await self._change_owner(source, target, slots)

    async def _change_owner(self, source: DataDisk, target: DataDisk, slots: frozenset[int]) -> None:
        directories, registers = self._directories, self._store.registers
        self._context.tracer.flush()  # the events of the source's last steps, should that be lost
        await target.commit(partial(_taking_over, source.state, slots))
        for disk in (source, target):  # a copy of either from before now must count as rolled back
            await self._store.watermarks.raise_now(disk)
        edit = partial(handed_over, handover=Handover(source.number, target.number, slots))
        try:
            await asyncio.to_thread(directories.change, edit, first=source.number)
        except AmberioError as error:
            if not directories.is_current:  # a start might find either table
                for disk in (source, target):
                    disk.fail(f"it is unknown which disk has some slots: {error}")
            raise
        finally:
            if directories.table.slots[min(slots)] == target.number:
                await registers.hand_over(source, target, slots)

    async def _copy_changed(self, source: DataDisk, target: DataDisk) -> None:
        paths, self._changed = list(self._changed), {}
        for first in range(0, len(paths), self._page_rows):
            await self._copy(source, target, paths[first : first + self._page_rows])

    async def _copy(self, source: DataDisk, target: DataDisk, paths: Sequence[str]) -> int:
        """Make the target equal to the source for the paths in moving slots, and return the bytes copied."""
        if not (paths := [path for path in paths if self._slot_of(path) in self._slots]):
            return 0
        found, corrupt = await source.query(partial(_read_intact, paths))
        source.report_corrupt(corrupt)
        self._corrupt += (row.path for row in corrupt)
        self._slots -= {self._slot_of(row.path) for row in corrupt}
        puts = [Put(path, self._slot_of(path), register) for path, register in found.items()]
        batch = Batch(puts=puts, gone=[path for path in paths if path not in found])
        await target.commit(lambda _: batch, may_use_reserve=False)
        return sum(len(put.path) + (content_bytes(put.register.head) if put.register.head else 0) for put in puts)

    async def _paths(self, disk: DataDisk, after: str, *, with_foreign: bool) -> tuple[list[str], str | None]:
        """Return the next page of a disk's paths, and the path after which to continue, which is None at the end."""
        limit = self._page_rows
        rows = await disk.run(
            lambda: disk.in_reader(lambda view: view.page(after, limit, with_bodies=False), with_foreign=with_foreign)
        )
        if wrong := [row for row in rows if isinstance(row, CorruptRow) and not row.is_path_right]:
            disk.report_corrupt(wrong)
            raise NotReady(f"disk {disk.number} has failed")
        return [row.path for row in rows], rows[-1].path if len(rows) == limit else None

    async def _delete(self, disk: DataDisk, paths: Sequence[str]) -> None:
        """Delete the rows of these paths, in ever smaller commits if the disk is too full for a large one."""
        try:
            if paths:
                await disk.commit(lambda _: Batch(gone=paths))
        except DiskFull:
            if len(paths) == 1:
                raise
            await self._delete(disk, paths[: len(paths) // 2])
            await self._delete(disk, paths[len(paths) // 2 :])


def _read_intact(paths: Sequence[str], view: View) -> tuple[dict[str, Register], list[CorruptRow]]:
    try:
        return view.read_all(paths), []
    except CorruptRows as error:
        if len(paths) == 1:
            return {}, list(error.rows)
    each = [_read_intact([path], view) for path in paths]
    return {path: register for found, _ in each for path, register in found.items()}, [r for _, of in each for r in of]


def _taking_over(source: DiskState, slots: frozenset[int], state: DiskState) -> Batch:
    """Return the batch that merges the source's floors of these slots, and its counters, into the target's."""
    floors = raised_floors(state.floors, ((slot, floor) for slot, floor in source.floors.items() if slot in slots))
    numbers = {
        PROMISED: max(source.number(PROMISED), state.number(PROMISED)),
        STAMPED: max(source.number(STAMPED), state.number(STAMPED)),
        BACKFILLED: min(source.number(BACKFILLED), state.number(BACKFILLED)),
    }
    return Batch(floors=floors, numbers=numbers)


def _compact(disk: DataDisk) -> bool:
    assert disk.reserve is not None, "a node's disks have one"
    with disk.reserve.lent():
        return disk.engine.compact()
