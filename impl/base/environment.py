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
from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import chain, islice, takewhile
from pathlib import Path
from typing import BinaryIO, Final, Protocol

DIRECTORIES_MAX: Final = 8192
"""The most directories that are remembered as durable: some for each slot."""
WRITE_CHUNKS_MAX: Final = 1024
"""The most buffers that one system call takes (IOV_MAX)."""
LOCKED_DIRECTORIES: Final[set[Path]] = set()
"""The data directories of this process. If one is gone, a write must not create it again, on another file system."""


class Clock(Protocol):
    """Time. `now_ms` is the wall clock, which may jump; nothing is ordered or timed by it."""

    def now_ms(self) -> int: ...
    def monotonic_s(self) -> float: ...
    async def sleep(self, seconds: float) -> None: ...


class Random(Protocol):
    """Randomness: `uniform` in [0, 1) for jitter, `token` for a unique value of 128 bits in hex."""

    def uniform(self) -> float: ...
    def token(self) -> str: ...


class Disk(Protocol):
    """Files that are written once, as a whole. All calls block, so call them from threads, never from the event loop.

    `vfs` names the APSW VFS through which SQLite reaches this disk; None is SQLite's default. `log_pages_max` is the
    number of pages after which SQLite's log is copied back; None is our default.
    """

    @property
    def vfs(self) -> str | None: ...
    @property
    def log_pages_max(self) -> int | None: ...

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        """Create the file and its directory, so that a power cut leaves all of it or nothing; raises OSError.

        This includes `keep_names` for that directory.
        """
        ...

    def write(self, file: Path, content: bytes) -> None:
        """The same without a sync: a kill, a power cut or an error may leave any part of it."""
        ...

    def keep_names(self, directory: Path) -> None:
        """Make the current entries of the directory durable, if it exists; raises OSError.

        Files that this process wrote durably need no such call: it is for those of a process that was killed.
        """
        ...

    def read(self, file: Path, span: range | None = None) -> bytes:
        """The content of a file, or what it has of these bytes; raises OSError."""
        ...

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        """The same for each of several spans."""
        ...

    def size_bytes(self, file: Path) -> int | None: ...
    def move(self, file: Path, to: Path) -> None:
        """Rename a file or a directory; raises FileNotFoundError, OSError."""
        ...

    def names(self, directory: Path) -> list[str]:
        """The names of the files in a directory, sorted; none if it does not exist."""
        ...

    def names_below(self, directory: Path) -> list[str]:
        """The relative paths of all files at any depth, sorted; none if it is not a directory. Raises OSError."""
        ...

    def is_directory(self, directory: Path) -> bool: ...
    def remove_all(self, path: Path) -> None:
        """Delete a file or a whole directory, if it exists. A power cut may bring it back. Raises OSError."""
        ...

    def remove_if_empty(self, directory: Path) -> bool:
        """Delete an empty directory; True if it is gone. A power cut may bring it back. Raises OSError."""
        ...

    def remove(self, file: Path) -> None:
        """Delete the file; a power cut may bring it back. Raises FileNotFoundError, OSError."""
        ...

    def open_to_append(self, file: Path) -> BinaryIO:
        """Open a file whose writes survive the process at once, though not a power cut; raises OSError."""
        ...


class Network(Protocol):
    """Connections to other nodes."""

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None: ...


class RealClock:
    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def monotonic_s(self) -> float:
        return time.monotonic()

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
                _write_all(descriptor, chunks)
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
    """TCP, or TLS with the context that `tls` returns at that time."""

    def __init__(self, tls: Callable[[], ssl.SSLContext | None] = lambda: None) -> None:
        self._tls = tls

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None:
        await asyncio.get_running_loop().create_connection(factory, host, port, ssl=self._tls())


def _write_all(descriptor: int, chunks: Sequence[bytes]) -> None:
    left = deque(memoryview(chunk) for chunk in chunks if chunk)
    while left:
        written_bytes = os.writev(descriptor, list(islice(left, WRITE_CHUNKS_MAX)))
        while left and written_bytes >= len(left[0]):
            written_bytes -= len(left.popleft())
        if written_bytes:
            left[0] = left[0][written_bytes:]


def make_directory_durably(directory: Path) -> None:
    """Create the directory if it is missing, and fsync its parents, without which a power cut may remove it.

    Even an existing one is synced: another process may have created it, and not synced it yet, or been killed before.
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


@lru_cache(maxsize=DIRECTORIES_MAX)
def _keep_names(directory: Path) -> None:
    """Once per process, sync a directory's parents, up to its mount point or the first that we cannot write to."""
    ours = []
    while not os.path.ismount(directory) and os.access(directory.parent, os.W_OK):
        ours.append(directory)
        directory = directory.parent
    for each in reversed(ours):
        _keep_name(each)


@lru_cache(maxsize=DIRECTORIES_MAX)
def _keep_name(directory: Path) -> None:
    """Once per process, sync the parent of this directory."""
    _sync_directory(directory.parent)


def forget_directories() -> None:
    """A directory is gone: one that is made in its place must be synced again."""
    _keep_names.cache_clear()
    _keep_name.cache_clear()


def _sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
