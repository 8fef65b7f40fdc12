"""Opens the databases of a node as its disk table lists them, without those on disks that are missing or fail."""

from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress
from functools import reduce
from pathlib import Path

import structlog

from impl.base.environment import Disk
from impl.base.errors import AmberioError, ConfigError, InternalError
from impl.config.cluster import NodeSettings
from impl.protocol.disks import DiskRecord, DiskTable, may_start, with_replacement
from impl.storage.disks import DataDisk, DiskSet, StoreOptions
from impl.storage.engine import UnsupportedFormat
from impl.storage.layout import DISKS_LOST
from impl.storage.multidisk.databases import Databases
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.discovery import NO_MEMBER, FoundDisks, read_label
from impl.storage.multidisk.mirror import Mirror
from impl.storage.multidisk.views import AbsentEngine
from impl.storage.reserve import Reserve, Space

log = structlog.get_logger(__name__)


def directories_of(
    node: NodeSettings, found: FoundDisks, disk_at: Callable[[Path], Disk], space_at: Callable[[Path], Space]
) -> Directories:
    """Build the set of a node's data directories from the disks that were found, with missing ones as failed.

    If no disk table was found, the disk numbers are provisional until the databases are open.
    """
    records = (DiskRecord(at, str(disk.path), disk.weight, (at,)) for at, disk in enumerate(node.disks, 1))
    table = found.table or DiskTable(node.node_id, tuple(records), ())
    paths = {**found.usable, **{number: Path(table.disk(number).path) for number in found.missing}}
    each = {at: DataDirectory(at, path, disk_at(path), Reserve(path, space_at)) for at, path in paths.items()}
    directories = Directories(table, each.values())
    weights = {disk.path.absolute(): disk.weight for disk in node.disks}
    for number, label in found.labels.items():
        # after two crashes, a disk may have another table with the same number, which it must not keep (spec: Start)
        is_rival = label.table.sequence == table.sequence and label.table != table
        each[number].sequence, weight = label.table.sequence - is_rival, table.disk(number).weight
        if weights.get(paths[number], weight) != weight:
            log.warning("a disk keeps the weight that it began with", path=str(paths[number]), weight=weight)
    for number, reason in found.missing.items():
        directories.fail(each[number], reason)
    return directories


def table_of(node_id: str, disks: DiskSet) -> DiskTable:
    """Return the first disk table of a node, derived from its open databases. The table is not written."""
    listed = {entry.disk: entry for entry in disks.numbers.listed}
    records = tuple(
        DiskRecord(
            disk.number,
            str(disk.directory.absolute()),
            listed[disk.number].weight,
            (disk.number,),
            listed[disk.number].disk_generation + (disk.number in disks.numbers.fresh),
        )
        for disk in disks.all
    )
    return DiskTable(node_id, records, tuple(disk.number for disk in disks.by_slot), is_settled=len(records) == 1)


def may_do_without(directories: Directories, directory: DataDirectory) -> bool:
    """Return whether the node could start without this disk.

    That takes another disk in service, and a written disk table, because only a table says which slots are missing.
    """
    return directories.table.sequence > 0 and any(each is not directory for each in directories.serving.values())


def open_by_table(
    directories: Directories,
    databases: Databases,
    options: StoreOptions,
    open_alone: Callable[[DataDirectory], DataDisk],
    undo: ExitStack,
) -> list[DataDisk]:
    """Open the database of each disk in the disk table, and return the databases in the table's order.

    A database that cannot be opened is represented by a failed `DataDisk`.

    Args:
        open_alone: A function that opens a database which has no mirror on another disk.
        undo: The stack to which the closing of each database is added.

    Raises:
        ConfigError: Too few disks can be used, a directory holds foreign data, or a database has an unsupported format.
        DiskFull: There is no space to update the table or a database.
    """
    directories.complete()
    _admit_empty(directories, databases, options)
    disks, errors = [], []
    for record in directories.table.disks:
        own = directories.by_number[record.number]
        try:
            disk = _open(record, directories, databases, options, open_alone)
        except UnsupportedFormat:
            raise
        except (ConfigError, InternalError) as error:
            errors.append(error)
            disk = None
            if record.copies == (record.number,):
                directories.fail(own, str(error))
        reason = own.failure or "no disk with a copy of its database can be used"
        disks.append(disk or DataDisk(AbsentEngine(own.path / databases.kind.place, reason), options))
        undo.callback(disks[-1].abandon)
    if all(disk.is_failed for disk in disks):
        reasons = "; ".join(f"{each.path}: {each.failure}" for each in directories.by_number.values() if each.failure)
        raise errors[0] if errors else ConfigError(f"no disk of {options.node_id} can be used: {reasons}")
    return disks


def _open(
    record: DiskRecord,
    directories: Directories,
    databases: Databases,
    options: StoreOptions,
    open_alone: Callable[[DataDirectory], DataDisk],
) -> DataDisk | None:
    own = directories.by_number[record.number]
    if record.copies != (record.number,):
        if copies := databases.open_copies(record, directories):
            mirror = Mirror(record.number, own.path / databases.kind.place, copies, directories, options.slot_of)
            return DataDisk(mirror, options, record.weight, mirror)
        listed = [directories.by_number[number] for number in (record.number, *record.copies)]
        if any(each.failure or databases.exists(each, record.number) for each in listed):
            return None
        directories.change(lambda table: table.with_changed(record.number, copies=(record.number,)))  # all are gone
    return None if own.failure else open_alone(own)


def _admit_empty(directories: Directories, databases: Databases, options: StoreOptions) -> None:
    """Let empty directories replace the disks in whose places they are, if what those held can be rebuilt.

    Otherwise they count as missing: they may be mount points whose disks will be back. Raises ConfigError if too few
    disks are left.
    """
    table = directories.table
    empty = [at for at in directories.serving.values() if not at.sequence and _is_empty(at, table, databases, options)]
    gone = {each.number for each in directories.by_number.values() if each.failure or each in empty}
    if empty and options.is_only_copy() and not _survives(table, gone):
        for directory in empty:
            directories.fail(directory, "is empty, and the other disks cannot restore what it held; mount the disk")
        empty = []
    _require_enough(directories)
    if empty:

        def replaced(edited: DiskTable, at: DataDirectory) -> DiskTable:
            return with_replacement(edited, at.number, str(at.path.absolute()), table.disk(at.number).generation + 1)

        directories.change(lambda before: reduce(replaced, empty, before))


def _require_enough(directories: Directories) -> None:
    """Raise ConfigError if the node may have run on the missing disks alone, unless they are declared lost.

    The declaration is a file, which is deleted so that it cannot cover a later loss.
    """
    serving = directories.serving
    for directory in serving.values() if directories.table.copies > 1 else ():
        with suppress(OSError):
            if directory.disk.size_bytes(directory.path / DISKS_LOST) is not None:
                directory.disk.remove_all(directory.path / DISKS_LOST)
                directory.disk.keep_names(directory.path)
                directories.are_missing_lost = True
    if serving and not (directories.are_missing_lost or may_start(directories.table, serving)):
        missing = "; ".join(f"{each.path}: {each.failure}" for each in directories.by_number.values() if each.failure)
        raise ConfigError(
            f"at least half of the disks are missing, and may have newer data ({missing}); mount them, or, if they are "
            f"lost for good, create the file {next(iter(serving.values())).path / DISKS_LOST}"
        )


def _survives(table: DiskTable, gone: Collection[int]) -> bool:
    return len(gone) < table.copies and all(set(disk.copies).difference(gone) for disk in table.disks)


def _is_empty(directory: DataDirectory, table: DiskTable, databases: Databases, options: StoreOptions) -> bool:
    """Return whether a directory without a label has no used database.

    Raises ConfigError if the directory cannot be read, or holds the data of a different disk.
    """
    number = directory.number
    try:
        if (label := read_label(directory.path, directory.disk)) is not None and label.number == NO_MEMBER:
            databases.remove(directory, number)
    except OSError as error:
        raise ConfigError(f"{directory.path}: cannot be used: {error.strerror}; check that the disk works") from None
    if not databases.exists(directory, number):
        return True
    try:
        disk = DataDisk(databases.open(directory, number), options)
    except AmberioError as error:
        raise ConfigError(f"{directory.path}: is not a disk of {table.node_id}, and not empty: {error}") from None
    disk.abandon()
    own = [
        (entry.node_id, entry.disk_generation) for entry in disk.label.listed if entry.disk == disk.label.disk == number
    ]
    if disk.label.is_used and own != [(table.node_id, table.disk(number).generation)]:
        raise ConfigError(
            f"{directory.path}: holds data, but is not disk {number} of {table.node_id}; check disks[].path"
        )
    return not disk.label.is_used
