"""Thread-safe access to a node's open data directories and the disk table on them (impl/protocol/disks.py).

A new table is first written under a temporary name on every disk, and then renamed on each. A full disk therefore makes
a change fail before it has taken effect on any disk.
"""

import errno
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from impl.base.environment import Disk
from impl.base.errors import AmberioError, DiskFailed, DiskFull, NotReady
from impl.base.signals import Signal
from impl.protocol.disks import DiskTable, is_complete, may_continue, successor
from impl.storage.layout import DISK_TABLE, DISKS_LOST, MIRRORS
from impl.storage.multidisk.discovery import Label
from impl.storage.reserve import Reserve

NEXT_TABLE: Final = f"{DISK_TABLE}.next"
NO_SPACE: Final = (errno.ENOSPC, errno.EDQUOT)
_NOT_OF_THE_DISK: Final = (*NO_SPACE, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
RESERVE_FOR_TABLE: Final = 3 / 4
"""The fraction of a full disk's reserved space that may be used to write the disk table.

The fraction exceeds the half that is released for deletes, because another program may have taken that half.
"""
Edit = Callable[[DiskTable], DiskTable]

log = structlog.get_logger(__name__)


@dataclass(eq=False)
class DataDirectory:
    """The open data directory of one of a node's disks.

    Attributes:
        number: The disk's number within the node.
        failure: The reason why the disk is out of service, or "" if it is in service.
        sequence: The sequence number of the disk table on this disk, or 0 if it has none.
        unlock: Releases the directory's lock, or is None if no lock is held.
    """

    number: int
    path: Path
    disk: Disk
    reserve: Reserve
    failure: str = ""
    sequence: int = 0
    unlock: Callable[[], None] | None = None

    def of_database(self, number: int) -> Path:
        """Return the directory in which this disk keeps, or would keep, its copy of disk `number`'s database."""
        return self.path if number == self.number else self.path / MIRRORS / str(number)

    def check(self) -> None:
        """Raise OSError if the disk was removed or unmounted, as shown by the absence of its disk table.

        Call this method before writing, because a write to an empty mount point would go to another file system.
        """
        if self.sequence and self.disk.size_bytes(self.path / DISK_TABLE) is None:
            raise OSError(errno.ENOENT, "it was removed or unmounted")

    def release(self) -> None:
        """Release the lock on the directory, if it is held."""
        unlock, self.unlock = self.unlock, None
        if unlock is not None:
            unlock()


class Directories:
    """The data directories of a node, and the disk table that is replicated on all of them.

    Attributes:
        table: The current disk table.
        by_number: The directory of each disk in the table. Like the table, it is replaced and never modified.
        changed: A signal that is emitted, in any thread, when a disk has failed or a database has lost a copy.
        written: A signal that is emitted with a disk's number and a table, in the thread that has just made the table
            durable on that disk.
    """

    def __init__(self, table: DiskTable, directories: Iterable[DataDirectory]) -> None:
        self.changed: Signal[[]] = Signal()
        self.written: Signal[[int, DiskTable]] = Signal()
        self.of_slots: list[Path] = []
        """The data directory of each slot's disk, indexed by slot. The list is updated in place."""
        self.are_missing_lost = False
        """Whether the operator has declared that the missing disks will not be used without the others."""
        self._writing = threading.Lock()
        self._lending = threading.RLock()
        self._least_sequence = 1
        self.adopt(table, directories)

    def adopt(self, table: DiskTable, directories: Iterable[DataDirectory]) -> None:
        """Switch to a disk table and the directories of its disks, in memory only."""
        by_number = {each.number: each for each in directories if each.number in table.numbers}
        self.of_slots[:] = (by_number[number].path for number in table.slots)
        self.by_number: Mapping[int, DataDirectory] = by_number
        self.table = table

    @property
    def serving(self) -> dict[int, DataDirectory]:
        """The directories that are in service, by number."""
        return {number: each for number, each in self.by_number.items() if not each.failure}

    @property
    def is_whole(self) -> bool:
        """Whether all disks are in service."""
        return not any(each.failure for each in self.by_number.values())

    @property
    def is_current(self) -> bool:
        """Whether every disk in service has the current table, and the table excludes exactly the failed disks."""
        table, serving = self.table, self.serving
        is_written = all(each.sequence == table.sequence >= self._least_sequence for each in serving.values())
        return is_written and is_complete(table, set(table.numbers).difference(serving))

    def fail(self, directory: DataDirectory, reason: str) -> None:
        """Take a disk out of service."""
        if not directory.failure:
            directory.failure = reason
            log.critical("a disk is out of service", disk=directory.number, path=str(directory.path), reason=reason)
            self.changed.emit()

    def fail_on(self, directory: DataDirectory, error: OSError) -> None:
        """Take a disk out of service because of an I/O error.

        If the error only reports a lack of space, file descriptors or memory, it is raised again instead.
        """
        if error.errno in _NOT_OF_THE_DISK:
            raise error
        self.fail(directory, error.strerror or str(error))

    def probe(self) -> None:
        """Take every disk that has been removed or unmounted out of service. The call blocks."""
        for directory in self.serving.values():
            try:
                directory.check()
            except OSError as error:
                self.fail_on(directory, error)

    @contextmanager
    def lent(self, directories: Collection[DataDirectory]) -> Iterator[None]:
        """Return a context in which writes may use the reserved space of the given disks."""
        with self._lending, ExitStack() as reserves:
            for directory in directories:
                try:
                    reserves.enter_context(directory.reserve.lent())
                except OSError as error:
                    self.fail_on(directory, error)
            yield

    def complete(self) -> None:
        """Finish, at startup, a write of the disk table that a crash interrupted (spec: OpenDisks of Handover.tla).

        A disk that was joining has no label yet, and is distinguished from an empty mount point by the temporary file
        with its table. The errors are those of `change`.
        """
        table = self.table
        lagging = [
            each
            for each in self.serving.values()
            if 0 < each.sequence < table.sequence and not table.disk(each.number).excluded_at
        ]
        if lagging:
            with self.lent(lagging):
                self._install(table, self._prepare(table, lagging, None), None)
        if joining := [each for each in self.serving.values() if not each.sequence and _has_prepared(each, table)]:
            self._install(table, joining, None)

    def supersede(self) -> None:
        """Rewrite the disk table with a higher sequence number than any missing or excluded disk can have.

        Call this method at startup (spec: OpenDisks of Handover.tla, Start of Mirror.tla). Nothing is written if all
        disks are in service and have the current table. The errors are those of `change`.
        """
        if not (self.is_whole and self.is_current):
            self._least_sequence = self.table.sequence + 2
            self.change()

    def change(self, edit: Edit = lambda table: table, *, first: int = 0, joining: DataDirectory | None = None) -> None:
        """Durably replace the disk table with `edit(table)` on all disks in service. The call blocks.

        Even after an error, `table` is the new table if any disk in service has it.

        Args:
            edit: Returns the new table. It must be idempotent, because it may be applied to its own result.
            first: The number of a disk that must have the new table before any other disk gets it, or 0 for none.
            joining: The directory of a disk that `edit` adds or replaces.

        Raises:
            DiskFull: A disk has no space for the table, even in its reserve.
            DiskFailed: The write failed on the disk `first` or on all disks, or too few disks are in service.
            NotReady: The process is out of memory or file descriptors.
        """
        try:
            self._change(edit, first, joining)
        except DiskFull:
            with self.lent(self.serving.values()):
                self._change(edit, first, joining)

    def release(self) -> None:
        """Release the locks on all directories."""
        for directory in self.by_number.values():
            directory.release()

    def _change(self, edit: Edit, first: int, joining: DataDirectory | None) -> None:
        with self._writing:
            edited = edit(self.table)
            directories = {**self.by_number, **({joining.number: joining} if joining else {})}
            try:
                if edited != self.table or not self.is_current:
                    self._write(edited, directories, self.serving.get(first))
            except DiskFailed:
                self._write_until_current()  # above what the first disk may have
                raise
            self._write_until_current()

    def _write_until_current(self) -> None:
        while not self.is_current:  # each further round needs another disk that has failed, or `supersede`
            self._write(self.table, self.by_number, None)

    def _write(self, edited: DiskTable, directories: Mapping[int, DataDirectory], first: DataDirectory | None) -> None:
        members = [each for number, each in directories.items() if number in edited.numbers]
        if not (self.are_missing_lost or may_continue(edited, [each.number for each in members if not each.failure])):
            raise DiskFailed(
                "more than half of the node's disks are out of service; mount them and restart the node, or, if they "
                f"are lost, restart it with the file {DISKS_LOST} (docs/operate/nodes-and-disks.md#add-or-drain-a-disk)"
            )
        table = successor(edited, [each.number for each in members if each.failure])
        # A disk that is back comes after the others: with a table that only it has, it would seem to have run apart.
        # One that joins is last: until the others name it, a start would not look for its table.
        order = sorted((each for each in members if not each.failure), key=lambda at: (at is not first, -at.sequence))
        prepared = self._prepare(table, order, first)
        self.table = replace(self.table, sequence=table.sequence)  # a disk may have this one, whatever follows
        self._install(table, prepared, first)
        self.adopt(table, members)

    def _prepare(
        self, table: DiskTable, order: list[DataDirectory], first: DataDirectory | None
    ) -> list[DataDirectory]:
        def write(directory: DataDirectory) -> None:
            directory.check()
            file, label = directory.path / NEXT_TABLE, [Label(directory.number, table).encoded()]
            try:
                directory.disk.write_durably(file, label)
            except OSError as error:
                if error.errno not in NO_SPACE:
                    raise
                with directory.reserve.lent(RESERVE_FOR_TABLE):
                    directory.disk.write_durably(file, label)

        try:
            return self._on_each(order, first, write, self.fail_on)
        except OSError as error:
            raise _as_error(error) from error

    def _install(self, table: DiskTable, order: list[DataDirectory], first: DataDirectory | None) -> None:
        def rename(directory: DataDirectory) -> None:
            directory.disk.move(directory.path / NEXT_TABLE, directory.path / DISK_TABLE)
            directory.disk.keep_names(directory.path)
            directory.sequence = table.sequence
            self.written.emit(directory.number, table)

        self._on_each(order, first, rename, lambda directory, error: self.fail(directory, str(error)))

    def _on_each(
        self,
        order: list[DataDirectory],
        first: DataDirectory | None,
        step: Callable[[DataDirectory], None],
        on_error: Callable[[DataDirectory, OSError], None],
    ) -> list[DataDirectory]:
        done = []
        for directory in order:
            try:
                step(directory)
                done.append(directory)
            except OSError as error:
                on_error(directory, error)
                if directory is first:
                    break
        if not done:
            raise DiskFailed("the disk table cannot be written, as a disk has failed; see `amberio disk list`")
        return done


def _has_prepared(directory: DataDirectory, table: DiskTable) -> bool:
    """Return whether exactly this table was written for a disk, and only remains to be renamed."""
    try:
        return directory.disk.read(directory.path / NEXT_TABLE) == Label(directory.number, table).encoded()
    except OSError:
        return False


def _as_error(error: OSError) -> AmberioError:
    kind = DiskFull if error.errno in NO_SPACE else NotReady
    return kind(f"the disk table cannot be written: {error.strerror}; free some space on each disk")
