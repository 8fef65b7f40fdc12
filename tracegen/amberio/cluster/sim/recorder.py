"""Records every call that changes a disk's storage, in order, including those of SQLite.

The recorder takes the place of `tracegen.backends.disk.backing_store` below the FUSE mount, and passes all calls on to
real files. Each file or directory gets a number at its creation, which identifies it whatever its names are.
"""

import errno
import os
from pathlib import Path
from typing import Final

import msgspec

from tracegen.backends.disk.backing_store import NOT_FOR_DISKS

MARK: Final = "user.amberio.mark"
FAIL_SYNC: Final = "user.amberio.fail-sync"
ROOT: Final = 0
"""The number of the mounted directory."""


class Create(msgspec.Struct, frozen=True, tag=True):
    """The creation of the entry `name` in the directory `parent`, for a new or hard-linked file or a new directory.

    `number` identifies the file or directory that the entry refers to.
    """

    number: int
    parent: int
    name: str
    is_directory: bool = False


class Rename(msgspec.Struct, frozen=True, tag=True):
    """The atomic rename of the file or directory `number`, from `old` in `old_parent` to `name` in `parent`."""

    number: int
    old_parent: int
    old: str
    parent: int
    name: str


class Remove(msgspec.Struct, frozen=True, tag=True):
    """The removal of the entry `name` from the directory with the number `parent`."""

    parent: int
    name: str


class Write(msgspec.Struct, frozen=True, tag=True):
    """A write of bytes at an offset of the file that `number` identifies."""

    number: int
    offset: int
    content: bytes


class Truncate(msgspec.Struct, frozen=True, tag=True):
    """A change of the size of the file that `number` identifies."""

    number: int
    size_bytes: int


class Sync(msgspec.Struct, frozen=True, tag=True):
    """An fsync or fdatasync of the file or directory `number`. If `has_failed` is true, the call returned EIO."""

    number: int
    has_failed: bool = False


class Acknowledgement(msgspec.Struct, frozen=True, tag=True):
    """A marker among the disk's operations that the workload has received `count` responses. It changes nothing."""

    count: int


Change = Create | Rename | Remove | Write | Truncate
DiskOperation = Change | Sync | Acknowledgement


class DiskRecorder:
    """Applies operations to the files below `root`, which must be empty at first, and records them."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.operations: list[DiskOperation] = []
        self._numbers = {root.stat().st_ino: ROOT}
        self._next = ROOT + 1
        self._syncs_left: int | None = None

    # -- files

    def write(self, handle: int, content: bytes, offset: int) -> int:
        written = os.pwrite(handle, content, offset)
        if (number := self._numbers.get(os.fstat(handle).st_ino)) is not None:
            self.operations.append(Write(number, offset, content[:written]))
        return written

    def truncate(self, handle: int, size_bytes: int) -> None:
        os.ftruncate(handle, size_bytes)
        if (number := self._numbers.get(os.fstat(handle).st_ino)) is not None:
            self.operations.append(Truncate(number, size_bytes))

    def sync(self, handle: int, path: Path) -> None:
        if (number := self._numbers.get(os.fstat(handle).st_ino)) is not None:
            self._sync(number)

    # -- names

    def made(self, path: Path) -> None:
        """Record that a file, a directory or a hard link was just created at `path`."""
        about = path.stat()
        if path.name.endswith(NOT_FOR_DISKS):
            self._numbers.pop(about.st_ino, None)  # the number belonged to a deleted file
            return
        if about.st_nlink == 1 or path.is_dir():  # otherwise it is a second name; inode numbers are reused
            self._numbers[about.st_ino] = self._next
            self._next += 1
        self.operations.append(Create(self._numbers[about.st_ino], self._at(path.parent), path.name, path.is_dir()))

    def rename(self, old: Path, new: Path) -> None:
        old.rename(new)
        if (number := self._numbers.get(new.stat().st_ino)) is not None:
            self.operations.append(Rename(number, self._at(old.parent), old.name, self._at(new.parent), new.name))

    def unlink(self, path: Path) -> None:
        number = self._numbers.get(path.stat().st_ino)
        path.unlink()
        if number is not None:
            self.operations.append(Remove(self._at(path.parent), path.name))

    def rmdir(self, path: Path) -> None:
        path.rmdir()
        self.operations.append(Remove(self._at(path.parent), path.name))

    def sync_directory(self, path: Path) -> None:
        self._sync(self._at(path))

    def _sync(self, number: int) -> None:
        has_failed = self._syncs_left == 0
        if self._syncs_left is not None:
            self._syncs_left = None if has_failed else self._syncs_left - 1
        self.operations.append(Sync(number, has_failed))
        if has_failed:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    # -- the workload

    def fail_sync(self, after: int) -> None:
        """Make one sync fail with EIO, once `after` more syncs have succeeded."""
        self._syncs_left = after

    def mark(self, count: int) -> None:
        """Record, in order with the disk's operations, that the workload has received `count` responses."""
        self.operations.append(Acknowledgement(count))

    def _at(self, path: Path) -> int:
        return self._numbers[path.stat().st_ino]
