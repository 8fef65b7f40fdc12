"""The disk space that is reserved for deletes and for the node's next start, and the detection of full disks.

Before a node can read anything, it must write SQLite's log and a record of the start. A full disk has no space for
those, nor for the tombstones of deletes. A placeholder file therefore reserves some space. The file is removed for a
start, is cut in half for a delete, and is restored as soon as there is space again.
"""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics

RESERVE: Final = "reserve"
RESERVE_BYTES_MAX: Final = 4 * 1024 * 1024
RESERVE_SHARE: Final = 1 / 8
"""The largest fraction of a disk that the reserve may occupy, which matters only on very small disks."""
LEAST_BYTES: Final = 64 * 1024
FULL_SHARE: Final = 1 / 4
"""The free space, as a fraction of the reserve's size, below which a disk counts as full."""
PLENTY_BYTES: Final = 128 * 1024 * 1024
"""The free space above which a disk is assumed not to fill up before the next check."""

log = structlog.get_logger(__name__)


class Space(Protocol):
    """The interface for measuring a file system, and reserving space on it with a placeholder. All methods block."""

    def total_bytes(self) -> int: ...
    def free_bytes(self) -> int: ...

    def file_system(self) -> Hashable:
        """Return a value that is equal for all of a node's directories on the same file system."""

    def grow(self, size_bytes: int) -> bool:
        """Enlarge the placeholder to at least `size_bytes`, and return whether there was enough space."""

    def shrink(self, size_bytes: int) -> None:
        """Reduce the placeholder to at most `size_bytes`, releasing the rest of its space."""


class RealSpace:
    """The `Space` of a real directory, whose placeholder is a preallocated file named `reserve`."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / RESERVE

    def total_bytes(self) -> int:
        return shutil.disk_usage(self._file.parent).total

    def free_bytes(self) -> int:
        return shutil.disk_usage(self._file.parent).free

    def file_system(self) -> int:
        return self._file.parent.stat().st_dev

    def grow(self, size_bytes: int) -> bool:
        try:
            descriptor = os.open(self._file, os.O_RDWR | os.O_CREAT, 0o600)
            try:
                os.posix_fallocate(descriptor, 0, size_bytes)
            finally:
                os.close(descriptor)
        except OSError:
            return False
        return True

    def shrink(self, size_bytes: int) -> None:
        if not size_bytes:
            self._file.unlink(missing_ok=True)
        elif self._file.exists() and self._file.stat().st_size > size_bytes:
            os.truncate(self._file, size_bytes)


class Lender(Protocol):
    """The interface through which a database borrows reserved space for deletes on a full disk. See `Reserve`."""

    @property
    def log_bytes_max(self) -> int | None:
        """The size limit of the database's log while space is short, otherwise None."""

    def lent(self) -> AbstractContextManager[None]:
        """Return a context in which part of the reserved space is available for writes."""


class Reserve:
    """The space that a data directory holds back so that deletes and startup work on a full disk.

    All methods block.
    """

    def __init__(self, directory: Path, space_at: Callable[[Path], Space] = RealSpace) -> None:
        self.directory = directory
        self._space = space_at(directory)
        self._is_whole = False
        self._was_lent = False
        self.file_system: Hashable = None
        self.total_bytes = self.free_bytes = 0
        """The disk's size and free space as last measured by `is_full`, so that a scrape never waits for the disk."""
        self.log_bytes_max: int | None = None
        """The size limit of SQLite's log while space is short, otherwise None.

        A checkpoint may need as much space again as the log, and a delete has only the lent part of the reserve.
        """
        self._lock = threading.RLock()

    @property
    def _wanted_bytes(self) -> int:
        return min(RESERVE_BYTES_MAX, int(self._space.total_bytes() * RESERVE_SHARE))

    def use(self) -> None:
        """Release the whole reserve for the node's startup, if the disk has less free space than the reserve's size."""
        if self._space.free_bytes() < self._wanted_bytes:
            self._space.shrink(0)

    @contextmanager
    def lent(self, share: float = 1 / 2) -> Iterator[None]:
        """Return a context that releases the fraction `share` of the reserve, and tries to restore it on exit.

        The remainder is kept for the next start. No parts are stored until the reserve is complete again.
        """
        with self._lock:
            self._is_whole, self._was_lent = False, True
            self._space.shrink(int(self._wanted_bytes * (1 - share)))
            try:
                yield
            finally:
                self.keep()

    def has_space_for_parts(self) -> bool:
        """Return whether parts may be stored, which is false while lent space cannot be restored to the reserve.

        Parts would otherwise use up the space that deletes need.
        """
        if self._was_lent:
            self.keep()
        return not self._was_lent

    def keep(self) -> None:
        """Grow the reserve towards its full size, as far as the free space allows."""
        with self._lock:
            self._keep()
            self._was_lent = self._was_lent and not self._is_whole

    def _keep(self) -> None:
        wanted_bytes = more_bytes = self._wanted_bytes
        kept_bytes = 0
        while not self._is_whole and more_bytes >= LEAST_BYTES:
            if self._space.grow(kept_bytes + more_bytes):
                kept_bytes += more_bytes
                self._is_whole = kept_bytes == wanted_bytes
            else:
                more_bytes //= 2

    def is_full(self) -> bool:
        """Return whether the disk is too full for ordinary writes, after trying to restore the reserve.

        The call also updates `file_system`, `total_bytes`, `free_bytes` and `log_bytes_max`.
        """
        self.keep()
        free_bytes, wanted_bytes = self._space.free_bytes(), self._wanted_bytes
        self.file_system = self._space.file_system()
        self.total_bytes, self.free_bytes = self._space.total_bytes(), free_bytes
        self.log_bytes_max = wanted_bytes // 4 if free_bytes < PLENTY_BYTES else None
        return not self._is_whole or free_bytes < FULL_SHARE * wanted_bytes


class FreeSpace(Collector):
    """A monitor of the free space on a node's disks. `full` holds the numbers of the disks last measured as full."""

    def __init__(self, reserves: Mapping[int, Reserve]) -> None:
        self.full: frozenset[int] = frozenset()
        self.follow(reserves)

    def follow(self, reserves: Mapping[int, Reserve]) -> None:
        """Replace the set of monitored disks. `reserves` maps each disk's number to its reserve."""
        self._reserves = dict(sorted(reserves.items()))

    def has_space_for_parts(self, directory: Path) -> bool:
        """Return whether parts may be stored in a data directory without taking the space reserved for deletes."""
        return all(
            reserve.has_space_for_parts() for reserve in self._reserves.values() if reserve.directory == directory
        )

    def free_bytes(self) -> int:
        """Return the free space of all disks as last measured. A file system with several disks counts once."""
        return sum({reserve.file_system: reserve.free_bytes for reserve in self._reserves.values()}.values())

    async def measure(self) -> None:
        """Check which disks are full now, and log changes."""
        full = await asyncio.to_thread(self._full_disks)
        if full != self.full:
            change = "disks are full: they are read-only" if full else "disks have space again"
            log.warning(change, disks=sorted(full or self.full))
        self.full = full

    def _full_disks(self) -> frozenset[int]:
        full = set()
        for disk, reserve in self._reserves.items():
            with suppress(OSError):  # its directory is gone: the store reports a failed disk
                if reserve.is_full():
                    full.add(disk)
        return frozenset(full)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics for each disk: whether it is full, its size and its free space."""
        yield metrics.DISK_FULL.by({(str(disk),): float(disk in self.full) for disk in self._reserves})
        measured = {(str(disk),): reserve for disk, reserve in self._reserves.items() if reserve.total_bytes}
        yield metrics.DISK_SIZE_BYTES.by({disk: reserve.total_bytes for disk, reserve in measured.items()})
        yield metrics.DISK_FREE_BYTES.by({disk: reserve.free_bytes for disk, reserve in measured.items()})
