"""The four interfaces to the outside world: Clock, Random, Disk, Network. All non-determinism enters through them.

Nothing below `impl/server` gets time, randomness, files or connections from the system in another way, so the simulator
can replace each. SQLite is the one exception: it has its own interface, APSW's VFS.
"""

import asyncio
import contextlib
import errno
import os
import random
import secrets
import shutil
import ssl
import time
from collections.abc import Callable, Sequence
from itertools import chain, takewhile
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from impl.base import transport
from impl.base.file_writes import write_all

DIRECTORIES_MAX: Final = 8192
"""The maximum number of directories that are remembered as already synced. This allows a few for each slot."""
LOCKED_DIRECTORIES: Final[set[Path]] = set()
"""The data directories that this process has locked.

If one of them disappears, a write must fail instead of creating it again, possibly on another file system.
"""


_synced: Final = set[Path]()
"""The directories whose names this process has made durable."""


class Clock(Protocol):
    """The source of time for a node, which the simulator can replace."""

    def now_ms(self) -> int:
        """Return the wall-clock time in milliseconds since 1970. It may jump, so never order or time events by it."""

    def monotonic_s(self) -> float:
        """Return the seconds since an arbitrary moment, by a clock that never goes backwards."""

    async def sleep(self, seconds: float) -> None: ...


class Random(Protocol):
    """The source of randomness for a node, which the simulator can replace."""

    def uniform(self) -> float:
        """Return a random number in [0, 1), suitable for jitter but not for secrets."""

    def token(self) -> str:
        """Return a unique random value of 128 bits, as 32 hexadecimal digits."""


class Disk(Protocol):
    """The file system of a node, which the simulator can replace. Most files are written once, as a whole.

    All methods block, so call them from threads, never from the event loop. An I/O failure raises OSError.
    """

    @property
    def vfs(self) -> str | None:
        """The name of the APSW VFS through which SQLite reaches this disk, or None for SQLite's default."""

    @property
    def log_pages_max(self) -> int | None:
        """The number of pages at which SQLite's write-ahead log is checkpointed, or None for Amberio's default."""

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        """Write the concatenated chunks to a file, atomically and durably. Missing directories are created.

        A power cut during the call leaves either the whole file or none of it. The directory is synced too, as by
        `keep_names`. Raises OSError.
        """
        ...

    def write(self, file: Path, content: bytes) -> None:
        """Write a file without syncing it, creating missing directories. Raises OSError.

        A kill, a power cut or an error may leave any part of the content.
        """
        ...

    def keep_names(self, directory: Path) -> None:
        """Sync a directory, if it exists, so that its current entries survive a power cut. Raises OSError.

        This is needed for files that a killed process left behind, but not for files that this process wrote durably.
        """
        ...

    def read(self, file: Path, span: range | None = None) -> bytes:
        """Return a file's content, or only the byte range `span`, cut off at the end of the file. Raises OSError."""
        ...

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        """Return several byte ranges of a file, each cut off at the end of the file. Raises OSError."""
        ...

    def size_bytes(self, file: Path) -> int | None:
        """Return the size of a file, or None if it does not exist."""

    def move(self, file: Path, to: Path) -> None:
        """Rename a file or directory, without a sync. Raises FileNotFoundError if it is missing, or another OSError."""
        ...

    def names(self, directory: Path) -> list[str]:
        """Return the sorted names of a directory's entries, or an empty list if the directory does not exist."""
        ...

    def names_below(self, directory: Path) -> list[str]:
        """Return the sorted relative paths of all files below a directory, at any depth.

        The list is empty if there is no such directory. Raises OSError.
        """
        ...

    def is_directory(self, directory: Path) -> bool: ...
    def remove_all(self, path: Path) -> None:
        """Delete a file or a whole directory, if it exists. A power cut may bring it back. Raises OSError."""
        ...

    def remove_if_empty(self, directory: Path) -> bool:
        """Delete a directory if it is empty, and return whether it is now absent.

        A power cut may bring the directory back. Raises OSError.
        """
        ...

    def remove(self, file: Path) -> None:
        """Delete the file; a power cut may bring it back. Raises FileNotFoundError, OSError."""
        ...

    def open_to_append(self, file: Path) -> BinaryIO:
        """Open a file for unbuffered appending. Writes survive a kill, but not a power cut. Raises OSError."""
        ...


class Network(Protocol):
    """The means by which a node connects to other nodes, which the simulator can replace."""

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None:
        """Open a connection, and attach the protocol that `factory` returns. Raises OSError if connecting fails."""


class RealClock:
    monotonic_s = staticmethod(time.monotonic)

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class RealRandom:
    def uniform(self) -> float:
        return random.random()

    def token(self) -> str:
        return secrets.token_hex(16)


class RealDisk:
    vfs: str | None = None
    log_pages_max: int | None = None

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        make_directory_durably(file.parent)
        # a unique name, so that two concurrent writers of one part do not collide
        temporary = file.with_name(f"{file.name}.{secrets.token_hex(4)}.tmp")
        try:
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
            try:
                write_all(descriptor, chunks)
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
            temporary.replace(file)
        except OSError:
            with contextlib.suppress(OSError):
                temporary.unlink()
            raise
        _sync_directory(file.parent)

    def write(self, file: Path, content: bytes) -> None:
        _make_directory(file.parent)
        file.write_bytes(content)

    def keep_names(self, directory: Path) -> None:
        if directory.is_dir():
            make_directory_durably(directory)
            _sync_directory(directory)

    def read(self, file: Path, span: range | None = None) -> bytes:
        return file.read_bytes() if span is None else self.read_spans(file, (span,))[0]

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        descriptor = os.open(file, os.O_RDONLY)
        try:
            return [os.pread(descriptor, len(span), span.start) for span in spans]
        finally:
            os.close(descriptor)

    def size_bytes(self, file: Path) -> int | None:
        try:
            return file.stat().st_size
        except FileNotFoundError:
            return None

    def move(self, file: Path, to: Path) -> None:
        _make_directory(to.parent)
        file.replace(to)
        if to.is_dir():
            forget_directories()

    def names(self, directory: Path) -> list[str]:
        try:
            return sorted(file.name for file in directory.iterdir())
        except FileNotFoundError:
            return []

    def names_below(self, directory: Path) -> list[str]:
        def fail(error: OSError) -> None:
            if not isinstance(error, FileNotFoundError | NotADirectoryError):
                raise error

        start = len(f"{directory}/")
        return sorted(f"{at}/{name}"[start:] for at, _, names in os.walk(directory, onerror=fail) for name in names)

    def is_directory(self, directory: Path) -> bool:
        try:
            return directory.is_dir()
        except OSError:
            return False

    def remove_all(self, path: Path) -> None:
        if self.is_directory(path):
            shutil.rmtree(path)
            forget_directories()
        else:
            path.unlink(missing_ok=True)

    def remove_if_empty(self, directory: Path) -> bool:
        try:
            directory.rmdir()
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTEMPTY):
                raise
            return error.errno == errno.ENOENT
        forget_directories()
        return True

    def remove(self, file: Path) -> None:
        file.unlink()

    def open_to_append(self, file: Path) -> BinaryIO:
        return file.open("ab", buffering=0)


class RealNetwork:
    """The `Network` of a real machine. Each new connection calls `tls` for a context; None means plain TCP."""

    def __init__(self, tls: Callable[[], ssl.SSLContext | None] = lambda: None) -> None:
        self._tls = tls

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None:
        await transport.connect(factory(), host, port, self._tls())


def make_directory_durably(directory: Path) -> None:
    """Create a directory if it is missing, and sync its ancestors, so that it survives a power cut.

    The ancestors of an existing directory are synced too, because another process may have created it without doing so.
    """
    _make_directory(directory)
    _keep_names(directory)


def _make_directory(directory: Path) -> None:
    # not mkdir(parents=True), which calls itself for each of them: a key may have a thousand slashes
    missing = list(takewhile(lambda each: not each.is_dir(), chain((directory,), directory.parents)))
    if gone := LOCKED_DIRECTORIES.intersection(missing):
        raise OSError(errno.EIO, "it was removed or unmounted", str(min(gone)))
    for each in reversed(missing):
        each.mkdir(exist_ok=True)


def _keep_names(directory: Path) -> None:
    """Once per process, sync a directory's parents, up to its mount point or the first that we cannot write to."""
    ours = []
    while directory not in _synced and _is_named_by_parent(directory):
        ours.append(directory)
        directory = directory.parent
    if len(_synced) >= DIRECTORIES_MAX:
        forget_directories()
    _synced.add(directory)
    for each in reversed(ours):
        _sync_directory(each.parent)
        _synced.add(each)


def _is_named_by_parent(directory: Path) -> bool:
    parent = directory.parent
    return parent != directory and directory.lstat().st_dev == parent.stat().st_dev and os.access(parent, os.W_OK)


def forget_directories() -> None:
    """Forget which directories were synced. Call this after removing one, so that its replacement is synced too."""
    _synced.clear()


def _sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
