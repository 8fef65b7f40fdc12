"""Backup of a stopped node's disks to one ZIP file, and restoration from that file.

The format is ZIP because it has an index, and a checksum of each file. See docs/operate/recovery.md#back-up.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO, Final
from zipfile import BadZipFile, ZipFile

from impl.base.environment import RealDisk
from impl.base.errors import ConfigError
from impl.config.cluster import NodeSettings
from impl.storage.engines import ENGINES
from impl.storage.layout import CACHE_START, LOCK, STRIPING, DirectoryLock
from impl.storage.multidisk.discovery import find_disks, with_disks_in_use

STAGING: Final = "restoring"
_PLACES: Final = frozenset(kind.place for kind in ENGINES.values() if kind.is_durable)
_NO_DATA: Final = frozenset({LOCK, STAGING, "lost+found"})

OnFile = Callable[[int], None]
"""A progress callback that receives the size in bytes of each file that was copied."""


@contextmanager
def new_file(file: Path) -> Iterator[BinaryIO]:
    """Open a new file for writing, and give it its name only once it is complete and synced.

    If the `with` block raises an error, no file is left behind.

    Raises:
        ConfigError: The file already exists.
        OSError: The file cannot be written.
    """
    if file.exists():
        raise ConfigError(f"{file} already exists; give another name")
    temporary = file.with_name(f"{file.name}.{os.getpid()}.tmp")
    try:
        with temporary.open("xb") as opened:
            yield opened
            opened.flush()
            os.fsync(opened.fileno())
        temporary.rename(file)
        RealDisk().keep_names(file.absolute().parent)
    finally:
        temporary.unlink(missing_ok=True)


def with_all_disks(node: NodeSettings) -> NodeSettings:
    """Return the node's settings with the disks that it currently uses, which may differ from the configured ones.

    Raises:
        ConfigError: A disk is missing, so a backup would be incomplete.
    """
    found = find_disks(node, lambda _: RealDisk())
    for number, reason in found.missing.items():
        raise ConfigError(
            f"disk {number} of {node.node_id}: {reason}; mount or replace it, or the backup would lack data"
        )
    return with_disks_in_use(node)


def back_up(node: NodeSettings, file: Path, on_file: OnFile) -> None:
    """Write the data on all disks of a stopped node, except the cache, to a new ZIP file.

    Raises:
        ConfigError: The node is running, a disk has no data, or `file` exists or is inside a data directory.
        OSError: A file cannot be read or written.
    """
    for disk in node.disks:
        if not any((disk.path / place).exists() for place in _PLACES):
            raise ConfigError(f"{disk.path} has no data; run this on the machine of {node.node_id}")
        if file.resolve().is_relative_to(disk.path.resolve()):
            raise ConfigError(f"{file} is within {disk.path}; write the backup elsewhere")
    with _locked(node), new_file(file) as opened, ZipFile(opened, "w", strict_timestamps=False) as backup:
        backup.comment = _label(node)
        for number, disk in enumerate(node.disks):
            for each in (each for top in _content(disk.path) for each in (top, *top.rglob("*")) if each.is_file()):
                backup.write(each, f"{number}/{each.relative_to(disk.path)}")
                on_file(each.stat().st_size)


def has_stripes(node: NodeSettings) -> bool:
    """Return whether the node has ever used erasure coding.

    If it has, all nodes must be backed up at the same point in time.
    """
    # The marker is written in the background, so a node that stopped early may have shards without it.
    return any((disk.path / STRIPING).exists() or any(disk.path.glob("slots/*/shards/*")) for disk in node.disks)


def restore(node: NodeSettings, file: Path, on_file: OnFile) -> None:
    """Restore a backup onto the empty disks of a stopped node.

    Nothing is put in place unless the whole backup is intact. Each disk's database is put in place last, so that the
    node regards a partly restored disk as empty.

    Raises:
        ConfigError: The node is running, a disk is not empty, the backup is damaged, or it was made for another node or
            another number of disks.
        OSError: A file cannot be read or written.
    """
    with _locked(node), ExitStack() as undo:
        for disk in node.disks:
            if _content(disk.path):
                raise ConfigError(f"{disk.path} is not empty; move its content aside first")
            shutil.rmtree(disk.path / STAGING, ignore_errors=True)
            undo.callback(shutil.rmtree, disk.path / STAGING, ignore_errors=True)
        _unpack(node, file, on_file)
        os.sync()
        for number, disk in enumerate(node.disks):
            for each in sorted((disk.path / STAGING / str(number)).iterdir(), key=lambda each: each.name in _PLACES):
                each.rename(disk.path / each.name)
                RealDisk().keep_names(disk.path)


def _unpack(node: NodeSettings, file: Path, on_file: OnFile) -> None:
    staging = {str(number): disk.path / STAGING for number, disk in enumerate(node.disks)}
    try:
        with ZipFile(file) as backup:
            if backup.comment != _label(node):
                label = backup.comment[:100].decode(errors="backslashreplace")
                raise ConfigError(
                    f"{file} is labelled {label!r}, not {_label(node).decode()!r}; check --node and its disks"
                )
            for member in backup.infolist():
                backup.extract(member, staging[member.filename.partition("/")[0]])
                on_file(member.file_size)
    except (BadZipFile, KeyError, EOFError) as error:
        raise ConfigError(f"{file} is damaged, or is not a node backup: {error}; nothing was restored") from None


def _content(directory: Path) -> list[Path]:
    return [each for each in directory.iterdir() if each.name not in _NO_DATA and not each.name.startswith(CACHE_START)]


def _label(node: NodeSettings) -> bytes:
    return f"Amberio backup: node {node.node_id}, disks {len(node.disks)}".encode()


@contextmanager
def _locked(node: NodeSettings) -> Iterator[None]:
    with ExitStack() as locks:
        for disk in node.disks:
            locks.callback(DirectoryLock(disk.path).release)
        yield
