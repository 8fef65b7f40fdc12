"""Writes the events of spec/handover/Handover.tla. spec/handover/manifest.toml maps them to its actions.

The slots of a hand-over move together, so they count as the spec's one slot. A hand-over is traced until the next one
begins, and at most up to the node's next start. A kill may lose any events after PauseSteps. The replay then infers
them from the tables that the next start finds.
"""

from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import xxhash

from impl.base.model import Register
from impl.node.context import NodeContext
from impl.protocol import disk_events as events
from impl.protocol.disks import DiskTable, Handover
from impl.storage.disks import DataDisk
from impl.storage.engine import Batch, CorruptRow, View
from impl.storage.multidisk.directories import DataDirectory

_LAST: Final = ("traced_handover/incarnation", "traced_handover/number", "traced_handover/slot")
"""The counters by which the next start finds the last hand-over that may have changed the table."""


class HandoverTrace:
    """Writes the trace events of hand-overs, in which slots move between two disks of this node.

    No event is written unless all paths are traced.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._store = context.store
        self._tracer = context.tracer
        self._number = 0
        self._slots: frozenset[int] = frozenset()
        self._serving: dict[int, DataDirectory] = {}
        self._is_flipped = self._has_step = False
        if self._tracer.is_complete:
            self._store.registers.follow(self._on_step)
            self._opened()

    def copying(self, handover: Handover) -> None:
        """Record that a hand-over has begun to copy rows.

        The hand-over is not traced if its source or target disk is out of service, so that only mirrors of that
        database are left.
        """
        self._number += 1
        self._slots, self._serving, self._is_flipped = frozenset(), self._context.directories.serving, False
        source, target, slots = handover
        if self._tracer.is_complete and {source, target} <= self._serving.keys():
            self._slots = slots
            self._emit(events.CopyRows(handover=self._id, source=source, target=target, disks=tuple(self._serving)))

    @asynccontextmanager
    async def flipping(self, source: DataDisk, target: DataDisk, slots: frozenset[int]) -> AsyncIterator[None]:
        """Return a context manager that traces the change of the disk table which gives `slots` to `target`.

        The caller must keep writes to both disks paused throughout. The spec has no flip that fails, and no disk that
        fails or joins while the node runs. In these cases, the hand-over has no further event before the next start.

        Raises AmberioError if a disk cannot be read or written.
        """
        directories, written = self._context.directories, dict[int, None]()

        def on_written(number: int, table: DiskTable) -> None:
            if table.slots[min(slots)] == target.number:
                written[number] = None

        self._slots &= slots
        directories.written.subscribe(on_written)
        try:
            if self._tracer.is_complete:
                await self._paused(source, target)
            yield
            self._is_flipped = bool(self._slots) and directories.serving == self._serving
        finally:
            directories.written.unsubscribe(on_written)
            if not self._is_flipped:
                self._slots = frozenset()
        for place, number in enumerate(tuple(written) if self._is_flipped else ()):
            self._emit((events.WriteTable if place else events.FlipOwner)(handover=self._id, on_disk=number))

    def purging(self, disk: DataDisk, kept: Collection[int]) -> None:
        """Record that a disk is about to delete the rows of all slots except those in `kept`."""
        if self._is_flipped and disk.number in self._serving and not self._slots.issubset(kept):
            failed = tuple(each.number for each in self._store.disks.all if each.is_failed)
            self._emit(events.PurgeRows(handover=self._id, on_disk=disk.number, failed=failed))

    @property
    def _id(self) -> str:
        return self._id_of(self._store.records.incarnation, self._number)

    def _id_of(self, incarnation: int, number: int) -> str:
        return f"hand-over {number} of {self._context.topology.node_id}.{incarnation}"

    def _emit(self, event: events.DiskEvent) -> None:
        self._has_step = isinstance(event, events.ServeStep)
        self._tracer.emit(event)

    def _on_step(self, path: str, before: Register, after: Register) -> None:
        if self._slots and not self._has_step and self._store.options.slot_of(path) in self._slots:
            self._emit(events.ServeStep(handover=self._id, on_disk=self._store.disks.of_path(path).number))

    async def _paused(self, source: DataDisk, target: DataDisk) -> None:
        """Trace the pause, and then record it on all disks. The slot is -1 for a hand-over without events."""
        if self._slots:
            reads = ((disk, partial(disk.in_reader, self._digest, with_foreign=True)) for disk in (source, target))
            digests = [await disk.run(read) for disk, read in reads]
            source_rows, target_rows = digests if all(digests) else ["", ""]
            self._emit(events.PauseSteps(handover=self._id, source_rows=source_rows, target_rows=target_rows))
            self._tracer.flush()
        last = (self._store.records.incarnation, self._number, min(self._slots, default=-1))
        for disk in self._store.disks.serving:
            await disk.commit(lambda _: Batch(numbers=dict(zip(_LAST, last, strict=True))))

    def _digest(self, view: View) -> str:
        """Return a digest of the rows in the slots, or "" if any row is corrupt. A ballot identifies its head."""
        digest, after = xxhash.xxh3_64(), ""
        while rows := view.page(after, self._context.settings.advanced.job_page_rows, with_bodies=False):
            for row in rows:
                if isinstance(row, CorruptRow):
                    return ""
                if row.slot in self._slots:
                    held = row.register
                    digest.update(repr((row.path, held.promised, held.accepted, held.archived)).encode())
            after = rows[-1].path
        return digest.hexdigest()

    def _opened(self) -> None:
        """Trace this start, if the previous process has paused a hand-over and no disk was lost or restored since."""
        disks, labels, table = self._store.disks, self._context.found_labels, self._context.found_table
        incarnation, number, slot = max(tuple(map(disk.state.number, _LAST)) for disk in disks.all)
        if table is None or not number or slot < 0 or incarnation + 1 != self._store.records.incarnation:
            return
        found = tuple((at, label.table.slots[slot]) for at, label in labels.items() if not table.disk(at).excluded_at)
        owner = disks.by_slot[slot].number
        self._emit(events.OpenDisks(handover=self._id_of(incarnation, number), found=found, owner=owner))
