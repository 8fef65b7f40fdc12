"""Discovery of a node's disks, from its configuration and from the disk tables on the disks that are found.

Each disk has a *label* with its number and a copy of the disk table. A disk is therefore recognised wherever it is
mounted, and the table, not the configuration, determines which disks a node has. A node without a table has never
served in cluster version 2, and uses the configured disks (impl/storage/disk_labels.py).
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
import xxhash

from impl.base.environment import Disk, RealDisk
from impl.base.errors import ConfigError
from impl.config.cluster import DiskSettings, NodeSettings
from impl.protocol.disks import DiskRecord, DiskTable, newest, was_used_apart
from impl.storage.engines import check_formats
from impl.storage.layout import DISK_TABLE

NO_MEMBER: Final = 0
"""The disk number in the label of a disk that holds no data, because it was drained or is about to be added."""


class Label(msgspec.Struct, frozen=True):
    """The content of a disk's file `disk-table`: the disk's own number, and its copy of the node's disk table."""

    number: int
    table: DiskTable

    def encoded(self) -> bytes:
        """Return the bytes of the file: a checksum line, followed by the label as JSON."""
        content = msgspec.json.encode(self) + b"\n"
        return _checksum_line(content) + content


class FoundDisks(msgspec.Struct, frozen=True):
    """The result of searching for a node's disks.

    Attributes:
        table: The newest disk table, or None if no disk has one.
        usable: The directory of each usable disk, by number. Configured disks come first, and draining disks last.
        labels: The labels of the usable disks, by number. If there is a table, a disk without a label is a replacement.
        missing: The reason why each other disk in the table cannot be used, by number.
        new: The configured disks that do not belong to the node yet.
    """

    table: DiskTable | None
    usable: Mapping[int, Path]
    labels: Mapping[int, Label] = {}
    missing: Mapping[int, str] = {}
    new: tuple[DiskSettings, ...] = ()


def read_label(directory: Path, disk: Disk) -> Label | None:
    """Return the label in a data directory, or None if it is missing or corrupt. Raises OSError if the read fails."""
    try:
        line, _, content = disk.read(directory / DISK_TABLE).partition(b"\n")
    except FileNotFoundError:
        return None
    return msgspec.json.decode(content, type=Label) if line + b"\n" == _checksum_line(content) else None


def with_disks_in_use(node: NodeSettings) -> NodeSettings:
    """Return a node's settings with the configured disks replaced by the usable disks of its disk table.

    The settings are unchanged if there is no table. Raises ConfigError in the same cases as `find_disks`, and if a
    database on any of the disks has an unknown format.
    """
    for disk in node.disks:  # before the labels are read, whose format is that of the databases
        check_formats(disk.path)
    found = find_disks(node, lambda _: RealDisk())
    if found.table is None:
        return node
    for path in set(found.usable.values()).difference(disk.path.absolute() for disk in node.disks):
        check_formats(path)
    disks = tuple(DiskSettings(path, found.table.disk(number).weight) for number, path in found.usable.items())
    return msgspec.structs.replace(node, disks=disks)


def find_disks(node: NodeSettings, disk_at: Callable[[Path], Disk]) -> FoundDisks:
    """Locate a node's disks by reading the labels in its configured directories and the directories that those name.

    Nothing is written. `disk_at` returns the file system interface for a directory.

    Raises:
        ConfigError: A configured disk belongs to another node, a disk appears twice or has diverged from the others, or
            no disk is usable.
    """
    search = _Search(node.node_id, disk_at)
    configured = {disk.path.absolute(): disk for disk in node.disks}
    for path in configured:
        if owner := search.visit(path):
            raise ConfigError(f"{path}: holds the data of node {owner}, not of {node.node_id}; check disks[].path")
    table = search.follow_tables()
    if table is None:
        return FoundDisks(None, {number: disk.path for number, disk in enumerate(node.disks, 1)})
    members = search.members(table)
    labels = {number: search.labels[path] for number, path in members.items()}
    known = {*table.retired_paths, *(disk.path for disk in table.disks)}
    unknown = {path: disk for path, disk in configured.items() if str(path) not in known}
    new = [disk for path, disk in unknown.items() if search.is_blank(path)]
    missing = {}
    for record in (disk for disk in table.disks if disk.number not in members):
        path = Path(record.path)
        if search.is_blank(path) and disk_at(path).is_directory(path):
            members[record.number] = path
        elif new and path not in configured:
            new.remove(chosen := next((disk for disk in new if disk.weight == record.weight), new[0]))
            members[record.number] = chosen.path.absolute()
        else:
            missing[record.number] = search.why_missing(path)
    if not members:
        reasons = "; ".join(f"{table.disk(number).path}: {reason}" for number, reason in missing.items())
        raise ConfigError(f"no disk of {node.node_id} can be used: {reasons}; mount one")
    new += (disk for path, disk in unknown.items() if search.has_failed(path))  # to be refused, with the reason
    order = sorted(members, key=lambda number: (table.disk(number).is_draining, members[number] not in configured))
    return FoundDisks(table, {number: members[number] for number in order}, labels, missing, tuple(new))


class _Search:
    """The state of a search for disks: the directories visited so far, with their labels or errors."""

    def __init__(self, node_id: str, disk_at: Callable[[Path], Disk]) -> None:
        self._node_id = node_id
        self._disk_at = disk_at
        self._visited: set[Path] = set()
        self._errors: dict[Path, str] = {}
        self.labels: dict[Path, Label] = {}

    def visit(self, path: Path) -> str | None:
        """Read and record a directory's label. Return the owner's id if the disk belongs to another node, else None."""
        self._visited.add(path)
        try:
            label = read_label(path, self._disk_at(path))
        except OSError as error:
            self._errors[path] = f"cannot be read: {error.strerror}"
            return None
        if label is not None and label.table.node_id != self._node_id:
            self._errors[path] = f"holds the data of node {label.table.node_id}"
            return label.table.node_id
        if label is not None:
            self.labels[path] = label
        return None

    def follow_tables(self) -> DiskTable | None:
        """Visit the recorded paths of all disks not found yet, and return the newest disk table, if any."""
        while (table := newest(label.table for label in self.labels.values())) is not None:
            unfound = (Path(disk.path) for disk in table.disks if not self._paths_of(disk))
            if not (paths := [path for path in unfound if path not in self._visited]):
                break
            for path in paths:
                self.visit(path)
        return table

    def members(self, table: DiskTable) -> dict[int, Path]:
        """Return the directories of the table's disks that were found, by number and in the order of the search.

        Raises:
            ConfigError: A disk appears twice, or has diverged from the others.
        """
        found: dict[Path, int] = {}
        for record in table.disks:
            paths = self._paths_of(record)
            if len(paths) > 1:
                raise ConfigError(f"{paths[1]}: is the same disk as {paths[0]}, or a copy of it; remove one")
            if paths and was_used_apart(table, record.number, self.labels[paths[0]].table):
                raise ConfigError(
                    f"{paths[0]}: was used without the other disks, and they without it, so their data differs; "
                    "remove either this disk or the others (docs/operate/nodes-and-disks.md#add-or-drain-a-disk)"
                )
            found |= {path: record.number for path in paths}
        return {found[path]: path for path in self.labels if path in found}

    def is_blank(self, path: Path) -> bool:
        return path not in self._errors and (path not in self.labels or self.labels[path].number == NO_MEMBER)

    def has_failed(self, path: Path) -> bool:
        return path in self._errors

    def why_missing(self, path: Path) -> str:
        if path in self.labels and not self.is_blank(path):
            return "holds another disk, or one that was replaced and is out of date"
        return self._errors.get(path, "does not exist")

    def _paths_of(self, record: DiskRecord) -> Sequence[Path]:
        return [
            path
            for path, label in self.labels.items()
            if label.number == record.number and label.table.disk(label.number).generation == record.generation
        ]


def _checksum_line(content: bytes) -> bytes:
    return xxhash.xxh3_64_hexdigest(content).encode() + b"\n"
