"""The open data directories of a node, and the disk table on them (impl/protocol/disks.py). Thread-safe.

A table is first written under another name on every disk, and then renamed on each. So a disk that is full refuses a
change before any disk has taken it.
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
from impl.protocol.disks import DiskTable, is_complete, successor
from impl.storage.layout import DISK_TABLE, MIRRORS
from impl.storage.multidisk.discovery import Label
from impl.storage.reserve import Reserve

NEXT_TABLE: Final = f"{DISK_TABLE}.next"
NO_SPACE: Final = (errno.ENOSPC, errno.EDQUOT)
_NOT_OF_THE_DISK: Final = (*NO_SPACE, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
RESERVE_FOR_TABLE: Final = 3 / 4
"""The share of a full disk's reserve that its table may use. Deletes get half, which another program may have taken."""
Edit = Callable[[DiskTable], DiskTable]

log = structlog.get_logger(__name__)


@dataclass(eq=False)
class DataDirectory:
    """The directory of one disk. `failure` says why it is out of service; `sequence` is that of its table, or 0."""

    number: int
    path: Path
    disk: Disk
    reserve: Reserve
    failure: str = ""
    sequence: int = 0
    unlock: Callable[[], None] | None = None

    def of_database(self, number: int) -> Path:
        """Where it has, or would have, its copy of a disk's database."""
        return self.path if number == self.number else self.path / MIRRORS / str(number)

    def check(self) -> None:
        """Raises OSError if the disk is gone. A write to its empty mount point would go to another file system."""
        if self.sequence and self.disk.size_bytes(self.path / DISK_TABLE) is None:
            raise OSError(errno.ENOENT, "it was removed or unmounted")

    def release(self) -> None:
        """Give up its lock."""
        unlock, self.unlock = self.unlock, None
        if unlock is not None:
            unlock()


class Directories:
    """`by_number` has a directory for each disk of `table`. Both are replaced as a whole, never changed.

    `changed` is emitted, in any thread, when a disk has failed or a database has lost a copy. `written` is emitted
    with the number of a disk and a table, in the thread that has just made the table durable there.
    """

    def __init__(self, table: DiskTable, directories: Iterable[DataDirectory]) -> None:
        self.changed: Signal[[]] = Signal()
        self.written: Signal[[int, DiskTable]] = Signal()
        self.of_slots: list[Path] = []
        """The directory of each slot's disk; it changes in place."""
        self._writing = threading.Lock()
        self._lending = threading.RLock()
        self._least_sequence = 1
        self.adopt(table, directories)

    def adopt(self, table: DiskTable, directories: Iterable[DataDirectory]) -> None:
        """Use this table and these directories from now on."""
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
        """Are all disks in service?"""
        return not any(each.failure for each in self.by_number.values())

    @property
    def is_current(self) -> bool:
        """Does every disk in service have the table, and does that exclude exactly the others?"""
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
        """Take a disk out of service after an error; raises that again if the disk is not at fault."""
        if error.errno in _NOT_OF_THE_DISK:
            raise error
        self.fail(directory, error.strerror or str(error))

    def probe(self) -> None:
        """Take the disks out of service that are gone. Blocks."""
        for directory in self.serving.values():
            try:
                directory.check()
            except OSError as error:
                self.fail_on(directory, error)

    @contextmanager
    def lent(self, directories: Collection[DataDirectory]) -> Iterator[None]:
        """A context in which the reserves of several disks may be used."""
        with self._lending, ExitStack() as reserves:
            for directory in directories:
                try:
                    reserves.enter_context(directory.reserve.lent())
                except OSError as error:
                    self.fail_on(directory, error)
            yield

    def complete(self) -> None:
        """At a start: give the table to the disks that a crash has kept it from (spec: Start). Raises as `change`.

        A disk that was joining has no label yet. Its prepared table distinguishes it from an empty mount point.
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
        """At a start: get above any table that a missing or excluded disk has (spec: Start). Raises as `change`."""
        if not (self.is_whole and self.is_current):
            self._least_sequence = self.table.sequence + 2
            self.change()

    def change(self, edit: Edit = lambda table: table, *, first: int = 0, joining: DataDirectory | None = None) -> None:
        """Durably replace the table by what `edit` makes of it. That may be applied again to its own result. Blocks.

        No disk gets the new table unless the one with the number `first` has it. `joining` is the directory of a disk
        that `edit` adds or replaces. Raises DiskFull, DiskFailed, NotReady; `table` is the new one if any disk in
        service has it.
        """
        try:
            self._change(edit, first, joining)
        except DiskFull:
            with self.lent(self.serving.values()):
                self._change(edit, first, joining)

    def release(self) -> None:
        """Give up the locks of all directories."""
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
