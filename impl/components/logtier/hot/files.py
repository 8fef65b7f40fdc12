"""The file interface of the log tier, and its implementation on a real directory.

The simulator and the crash-point enumerator substitute their own implementations.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Protocol

from impl.base.environment import make_directory_durably

OPEN_FILES_MAX: Final = 64


class Corrupt(Exception):
    """Stored bytes differ from those that were written, in a way that a crash cannot explain."""


class LogFiles(Protocol):
    """The interface to the files of one directory, which are read and written in place.

    A change is durable only after it is synced: a file's content by `sync`, and its creation or removal by
    `sync_names`. All methods block, and raise OSError if the disk fails.
    """

    def names(self) -> list[str]:
        """Return the names of all files in the directory, sorted."""
        ...

    def size_bytes(self, name: str) -> int: ...
    def read(self, name: str, offset: int, size_bytes: int) -> bytes:
        """Read `size_bytes` from `offset`.

        The result is shorter at the file's end, and empty if the file is missing.
        """
        ...

    def write(self, name: str, offset: int, content: bytes) -> None:
        """Write `content` at `offset`, creating the file if it is missing. The write is not durable until `sync`."""
        ...

    def truncate(self, name: str, size_bytes: int) -> None: ...
    def sync(self, name: str) -> None:
        """Make the content of one file durable."""

    def sync_names(self) -> None:
        """Make all earlier creations and removals of files durable, by syncing the directory."""

    def remove(self, name: str) -> None: ...
    def close(self) -> None:
        """Close all file descriptors. The object stays usable, because later calls open the files again."""
        ...


class RealFiles:
    """The implementation of `LogFiles` on a directory of the local file system.

    If `is_data_only` is true, `sync` uses fdatasync instead of fsync where the system has it.
    """

    def __init__(self, directory: Path, is_data_only: bool = True) -> None:
        self._directory = directory
        self._sync = getattr(os, "fdatasync", os.fsync) if is_data_only else os.fsync
        self._open: dict[str, int] = {}

    def names(self) -> list[str]:
        make_directory_durably(self._directory)
        return sorted(file.name for file in self._directory.iterdir())

    def size_bytes(self, name: str) -> int:
        return os.fstat(self._descriptor(name)).st_size

    def read(self, name: str, offset: int, size_bytes: int) -> bytes:
        try:
            return os.pread(self._descriptor(name), size_bytes, offset)
        except FileNotFoundError:
            return b""

    def write(self, name: str, offset: int, content: bytes) -> None:
        descriptor, view, done = self._descriptor(name, os.O_CREAT), memoryview(content), 0
        while done < len(view):
            done += os.pwrite(descriptor, view[done:], offset + done)

    def truncate(self, name: str, size_bytes: int) -> None:
        os.ftruncate(self._descriptor(name), size_bytes)

    def sync(self, name: str) -> None:
        self._sync(self._descriptor(name))

    def sync_names(self) -> None:
        descriptor = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def remove(self, name: str) -> None:
        if name in self._open:
            os.close(self._open.pop(name))
        (self._directory / name).unlink()

    def close(self) -> None:
        while self._open:
            os.close(self._open.popitem()[1])

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold an exclusive lock on the directory. Raises BlockingIOError if another process holds the lock."""
        make_directory_durably(self._directory)
        with (self._directory / "lock").open("ab") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield

    def _descriptor(self, name: str, flags: int = 0) -> int:
        descriptor = self._open.pop(name, None)
        if descriptor is None:
            if len(self._open) >= OPEN_FILES_MAX:
                os.close(self._open.pop(next(iter(self._open))))
            descriptor = os.open(self._directory / name, os.O_RDWR | flags, 0o600)
        self._open[name] = descriptor  # last, as the most recently used
        return descriptor
