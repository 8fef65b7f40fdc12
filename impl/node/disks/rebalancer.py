"""Makes a node's disks match its disk table: copies databases, moves slots and files, and detaches drained disks.

The table is the only durable state of this work, and each step may be repeated. After a crash, the rebalancer therefore
continues from what it finds on the disks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import structlog
from msgspec.structs import replace
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError, NotReady
from impl.host.birth_stamp import BIRTH_STAMP
from impl.node.context import NodeContext
from impl.node.disks.bodies import FileMover
from impl.node.disks.handover import RowMover
from impl.node.maintenance.stripe_repairer import RepairPacer
from impl.protocol.disks import DiskRecord, DiskTable, Handover, copies_for, handovers, wanted_copies, without_disk
from impl.storage.disks import DataDisk, listed_in
from impl.storage.layout import AUDIT, CORRUPT, DISK_TABLE, HOT, LOCK, MIRRORS, OF_THE_NODE, SLOTS
from impl.storage.multidisk.directories import NEXT_TABLE, DataDirectory, Edit
from impl.storage.multidisk.mirror import Mirror
from impl.storage.reserve import RESERVE

PROBE_EVERY_S: Final = 1.0
"""The interval between checks that each disk is still present."""
SOON_S: Final = 0.05
RETRY_MOST_S: Final = 30.0
_OURS: Final = (SLOTS, MIRRORS, CORRUPT, AUDIT, HOT, *OF_THE_NODE, RESERVE, NEXT_TABLE, DISK_TABLE, BIRTH_STAMP, LOCK)
Relocate = Callable[[Path, Sequence[Path]], Awaitable[None]]
"""A callback that moves files which a node keeps only on its first disk, such as the audit log.

The arguments are the directory of the first disk, and the directories of the other disks in service.
"""

log = structlog.get_logger(__name__)


class Rebalancing(msgspec.Struct, frozen=True):
    """The progress of moving data between the disks of a node.

    `step` describes the current activity, `slots` is the number of slots that have yet to move, and `moved_bytes` is
    the amount moved so far. `obstacles` has the error of each step that cannot be done now, and will be tried again.
    """

    step: str
    slots: int
    moved_bytes: int
    obstacles: list[str]


class Rebalancer(Job):
    """The background job that moves a node's data between its disks until they match the disk table.

    Callers must hold the lock `changing` while they add a disk to the table, or change the state of a disk.
    """

    def __init__(self, context: NodeContext, relocations: Sequence[Relocate]) -> None:
        self._context = context
        self._store = context.store
        self._directories = context.directories
        self._clock = context.clock
        self._pace = RepairPacer(context.clock, context.settings.bodies.repair_bytes_per_s)
        self._rows = RowMover(context, self._spend)
        self._files = FileMover(context, self._spend)
        self.changing = asyncio.Lock()
        self._relocations = relocations
        """The callbacks that move files kept only on the first disk. They run when the disks in service change."""
        self._relocated: list[DataDirectory] = []
        self._log_disk = context.first_directory if context.settings.external_log else None
        self._due = asyncio.Event()
        self._step = "starting"
        self._is_detaching = False
        self._moved_bytes = 0
        self._obstacles: list[str] = []  # of the last pass
        self._found: list[str] = []  # of this one
        self._retry_s = SOON_S
        self._probing = BackgroundTask(
            "probing disks", self._probe, every(self._clock, PROBE_EVERY_S), waits_first=True
        )
        self.tasks = (
            BackgroundTask("rebalancing disks", self.run_pass, self._until_due, waits_first=True),
            self._probing,
        )
        loop = asyncio.get_running_loop()
        self._follow_soon = partial(loop.call_soon_threadsafe, self.follow_disks)
        self._directories.changed.subscribe(self._follow_soon)
        self._store.disks.disk_failed.subscribe(self._on_database_failed)
        context.epochs.follow(lambda _: self._due.set())

    @property
    def is_enabled(self) -> bool:
        """True if this node may write a disk table, which needs durable storage."""
        return self._context.databases.kind.is_durable

    async def prepare(self) -> None:
        """Write the disk table, and mirror small databases such as those of a new node, before the node serves.

        Raises DiskFull if the node must rewrite its table in order to start, and lacks the space.
        """
        self.follow_disks()
        if self._directories.table.copies > 1 or self._directories.table.has_foreign_rows:
            await asyncio.to_thread(self._directories.supersede)
        if self.is_enabled and await self._attempt("writing the disk table", self._record):
            await self._attempt("copying databases", partial(self._mirror_all, only_small=True))

    def start(self) -> None:
        self.tasks[0].start()

    async def close(self) -> None:
        self._directories.changed.unsubscribe(self._follow_soon)
        await super().close()
        await self._rows.close()

    def follow_disks(self) -> None:
        """Update the node's components and schedule a pass, after a disk has joined, left or failed."""
        by_number = self._directories.by_number
        for disk in self._store.disks.all:
            if not isinstance(disk.engine, Mirror) and disk.number in by_number and by_number[disk.number].failure:
                disk.fail(by_number[disk.number].failure)
        serving = self._directories.serving.values() or by_number.values()
        self._context.free_space.follow({each.number: each.reserve for each in serving})
        self._context.record.disks = {each.path: each.disk for each in serving}
        self._due.set()

    def disks(self) -> Iterator[tuple[DiskRecord, str]]:
        """Yield the record of each disk with the reason why it is out of service, or with "" if it is in service."""
        directories, databases = self._directories.by_number, self._store.disks.by_number
        for disk in self._updated(self._directories.table).disks:
            reasons = (each[disk.number].failure for each in (directories, databases) if disk.number in each)
            yield disk, next(filter(None, reasons), "")

    def slots_out(self) -> list[int]:
        """Return this node's slots that are on a failed disk, or are being recovered from other nodes."""
        disks = self._store.disks
        return [slot for slot in self._context.topology.slots if slot in disks.behind or not disks.is_serving(slot)]

    def progress(self) -> Rebalancing | None:
        """Return the progress of rebalancing, or None if no work is pending."""
        if not self._is_pending:
            return None
        slots = sum(len(handover.slots) for handover in handovers(self._directories.table))
        return Rebalancing(self._step, slots, self._moved_bytes, self._obstacles)

    def problems(self) -> Iterator[str]:
        """Yield a message for operators about each condition that blocks rebalancing or puts data at risk."""
        table = self._directories.table
        yield from (f"the disks cannot be rebalanced: {obstacle}" for obstacle in self._obstacles)
        if table.copies > 1 and len(table.disks) > 1 and self._is_pending:
            yield "its data is being spread over its disks"

    def collect(self) -> Iterator[Metric]:
        table, disks = self._directories.table, self._context.disk_health()
        yield metrics.DISK_UP.by({(str(number),): float(is_up) for number, is_up in disks.items()})
        yield metrics.DISK_SLOTS.by({(str(number),): table.slots.count(number) for number in disks})

    async def run_pass(self) -> None:
        """Try each step of rebalancing once. A failed step is recorded as an obstacle, and raises no error.

        The remaining steps still run, unless the disk table could not be written.
        """
        self._due.clear()
        self._found = []
        await self._attempt("moving the audit log and the cache", self._relocate)
        if self.is_enabled and await self._attempt("writing the disk table", self._record):
            await self._attempt("copying databases", self._mirror_all)
            for handover in handovers(self._directories.table):
                if not self._due.is_set():
                    await self._attempt("moving slots", partial(self._move, handover))
            await self._attempt("moving files", self._settle)
            await self._attempt("deleting the rows of slots that have moved", self._purge)
            await self._attempt("detaching", self._detach_drained)
        self._obstacles = list(dict.fromkeys(self._found))
        if not self._is_pending:
            self._moved_bytes = 0

    @property
    def _is_pending(self) -> bool:
        table = self._directories.table
        if not self.is_enabled:
            return False
        if self._is_detaching or not self._directories.is_current or table != self._updated(table):
            return True
        if table.has_foreign_rows or not table.is_settled or len(table.weights) < len(table.disks) or handovers(table):
            return True
        return any(self._lacks_copies(disk) for disk in self._store.disks.serving)

    async def _until_due(self) -> None:
        self._retry_s = min(2 * self._retry_s, RETRY_MOST_S) if self._obstacles else SOON_S
        with suppress(TimeoutError):
            async with asyncio.timeout(self._retry_s if self._is_pending or self._obstacles else None):
                await self._due.wait()

    async def _attempt(self, step: str, work: Callable[[], Awaitable[None]]) -> bool:
        self._step = step
        try:
            await work()
        except (AmberioError, OSError) as error:
            if (obstacle := f"{step}: {error}") not in (*self._obstacles, *self._found):
                log.warning("the disks cannot be rebalanced", step=step, reason=str(error))
            self._found.append(obstacle)
            return False
        return True

    async def _spend(self, size_bytes: int) -> None:
        self._moved_bytes += size_bytes
        await self._pace.spend(size_bytes)

    async def _change(self, edit: Edit) -> None:
        if not self._directories.is_current or edit(self._directories.table) != self._directories.table:
            await asyncio.to_thread(self._directories.change, edit)

    async def _probe(self) -> None:
        with suppress(OSError):  # out of descriptors or memory, which says nothing about a disk
            await asyncio.to_thread(self._directories.probe)

    def _on_database_failed(self, disk: DataDisk) -> None:
        directory = self._directories.by_number.get(disk.number)
        if directory is not None and not isinstance(disk.engine, Mirror):
            self._directories.fail(directory, disk.failure)

    # -- the table, and what is on the first disk

    async def _record(self) -> None:
        await self._change(self._updated)

    def _updated(self, table: DiskTable) -> DiskTable:
        """Return the table updated with the number of copies that the node needs, and its disks' current paths."""
        now, by_number = self._context.epochs.current, self._directories.by_number
        copies = copies_for(now.placement.factor, self._context.settings.bodies.codes.values())
        if copies > table.copies or (copies < table.copies and now.is_stable):
            table = replace(table, copies=copies, is_settled=False)
        for disk in table.disks:
            if disk.number in by_number and disk.path != (path := str(by_number[disk.number].path.absolute())):
                table = table.with_changed(disk.number, path=path)
        return table

    async def _relocate(self) -> None:
        if len(self._directories.by_number) > 1:
            self._probing.start()
        first, serving = self._context.first_directory, list(self._directories.serving.values())
        if [first, *serving] != self._relocated:
            for relocate in self._relocations:
                await relocate(first.path, [each.path for each in serving if each is not first])
            self._relocated = [first, *serving]

    # -- copies of databases

    def _wanted(self, disk: DataDisk) -> list[DataDirectory]:
        serving = self._directories.serving
        return [serving[at] for at in wanted_copies(self._directories.table, disk.number, serving) if at in serving]

    def _lacks_copies(self, disk: DataDisk) -> bool:
        if not (wanted := self._wanted(disk)) or disk.number not in self._directories.table.numbers:
            return False
        if isinstance(disk.engine, Mirror):
            recorded = self._directories.table.disk(disk.number).copies
            return wanted != list(disk.engine.copies) or recorded != tuple(each.number for each in wanted)
        return [each.number for each in wanted] != [disk.number]

    async def _mirror_all(self, *, only_small: bool = False) -> None:
        limit = self._context.settings.advanced.job_page_rows
        for disk in filter(self._lacks_copies, self._store.disks.serving):
            if not only_small or len(await disk.query(lambda view: view.page("", limit, with_bodies=False))) < limit:
                await self._attempt(f"copying the database of disk {disk.number}", partial(self._mirror, disk))
        if not self._directories.table.is_settled:
            await asyncio.to_thread(self._remove_stray_copies)

    async def _mirror(self, disk: DataDisk) -> None:
        own, slot_of = self._directories.by_number[disk.number], self._store.options.slot_of
        if not isinstance(disk.engine, Mirror):
            await disk.wrap_engine(lambda at: Mirror(disk.number, at.place, {own: at}, self._directories, slot_of))
        mirror, wanted = disk.engine, self._wanted(disk)
        assert isinstance(mirror, Mirror)
        disk.reserve = mirror
        await disk.between_commits(mirror.record)  # a copy that is made again must have left the table
        for directory in (each for each in wanted if each not in mirror.copies):
            engine = await asyncio.to_thread(self._context.databases.create, directory, disk.number)
            try:
                await disk.between_commits(partial(mirror.begin_copy, directory, engine))
                after: str | None = ""
                while after is not None:
                    copy = partial(mirror.copy_page, after, self._context.settings.advanced.verify_page_rows)
                    after, size_bytes = await disk.between_commits(copy)
                    await self._spend(size_bytes)
            except AmberioError:
                await disk.in_writer(mirror.cancel_copy)
                raise
        if wanted:
            await disk.between_commits(partial(mirror.keep_only, wanted))
        await asyncio.to_thread(self._remove_stray_copies)

    def _remove_stray_copies(self) -> None:
        table, databases = self._directories.table, self._context.databases
        for directory in self._directories.serving.values() if self._directories.is_current else ():
            for number in databases.mirrored_in(directory):
                if number not in table.numbers or directory.number not in table.disk(number).copies:
                    databases.remove(directory, number)

    # -- slots and files

    async def _move(self, handover: Handover) -> None:
        disks = self._store.disks
        for number in handover[:2]:
            disk = disks.by_number.get(number)
            if disk is None or disk.is_failed:
                raise NotReady(f"disk {number} is out of service; replace it")
            if not disks.behind.isdisjoint(disks.slots_of(disk)):
                raise NotReady(f"disk {number} is being recovered from other nodes")
        if self._lacks_copies(disks.by_number[handover.target]):
            raise NotReady(f"the database of disk {handover.target} lacks copies")
        if not self._context.marks.is_confirmed:
            raise NotReady("too few other nodes have confirmed that no disk was rolled back")
        await self._rows.move(handover)
        await self._files.sweep(handover.slots, self._due.is_set)
        if not self._directories.table.disk(handover.source).is_draining:
            await self._rows.purge(disks.by_number[handover.source])

    async def _settle(self) -> None:
        before = self._directories.table
        if not before.is_settled and (len(before.disks) == 1 or await self._files.sweep(None, self._due.is_set)):
            await self._change(lambda table: replace(table, is_settled=True) if table is before else table)

    async def _purge(self) -> None:
        table = self._directories.table
        if table.has_foreign_rows:
            disks = [disk for disk in self._store.disks.all if disk.number in dict(table.weights)]
            for disk in disks:
                await self._rows.purge(disk)
            if all(disk.own_slots is None for disk in self._store.disks.all):
                await self._change(lambda table: replace(table, has_foreign_rows=False))

    # -- drained disks

    async def _detach_drained(self) -> None:
        for number in [disk.number for disk in self._directories.table.disks if disk.is_draining]:
            async with self.changing:
                if await self._is_empty(number):
                    self._is_detaching = True
                    try:
                        await self._detach(self._directories.by_number[number])
                    finally:
                        self._is_detaching = False

    async def _is_empty(self, number: int) -> bool:
        table, directory = self._directories.table, self._directories.by_number[number]
        has_copies = any(number in disk.copies for disk in table.disks if disk.number != number)
        if not table.disk(number).is_draining or number in table.slots or has_copies:
            return False
        if directory is self._log_disk:
            raise NotReady(f"the log tier keeps its files on disk {number}; run `amberio nodes restart` to finish")
        if directory.failure and not table.disk(number).is_given_up:
            raise NotReady(
                f"disk {number} has failed, and may have files; bring it back, or drain it again to give it up"
            )
        is_in_use = directory in self._relocated[:1] or not self._relocated
        return bool(directory.failure) or not (is_in_use or await self._files.has_files(directory))

    async def _detach(self, directory: DataDirectory) -> None:
        disk, edit = self._store.disks.by_number[directory.number], partial(without_disk, number=directory.number)
        await self._store.records.share(listed_in(edit(self._directories.table)))
        self._context.tracer.flush()
        try:
            await self._change(edit)
        finally:
            if directory.number not in self._directories.table.numbers:
                self._store.detach(disk)
                self.follow_disks()
                try:
                    await self._clock.sleep(SOON_S)
                finally:
                    await self._store.close_disk(disk)
                    directory.release()
        if not directory.failure:
            await asyncio.to_thread(self._empty, directory)
        await asyncio.to_thread(self._remove_stray_copies)
        log.info("a disk is drained, and may be removed", disk=directory.number, path=str(directory.path))

    def _empty(self, directory: DataDirectory) -> None:
        self._context.databases.remove(directory, directory.number)
        for name in _OURS:
            directory.disk.remove_all(directory.path / name)
        directory.disk.keep_names(directory.path)
