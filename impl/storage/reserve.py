"""Disk space reserved for deletes and for the node's next start, and which disks are full.

Before a node can read anything it must write a little: SQLite's log, and a record of the start. A full disk has no
space for that, nor for the tombstones of deletes. So a placeholder file reserves some space: it is removed for a start,
cut to half for a delete, and restored afterwards as soon as there is space.
"""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Iterator, Mapping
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
"""On a very small disk, the reserve is at most this share of it."""
LEAST_BYTES: Final = 64 * 1024
FULL_SHARE: Final = 1 / 4
"""A disk with less free space than this share of its reserve counts as full: hardly any write fits."""
PLENTY_BYTES: Final = 128 * 1024 * 1024
"""With more free space than this, no disk fills up before the next check."""

log = structlog.get_logger(__name__)


class Space(Protocol):
    """The file system of a data directory, and the placeholder on it. All methods block."""

    def total_bytes(self) -> int: ...
    def free_bytes(self) -> int: ...

    def grow(self, size_bytes: int) -> bool:
        """Make the placeholder at least this large; False if there is no space for that."""

    def shrink(self, size_bytes: int) -> None:
        """Make the placeholder at most this large."""


class RealSpace:
    """See `Space`."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / RESERVE

    def total_bytes(self) -> int:
        return shutil.disk_usage(self._file.parent).total

    def free_bytes(self) -> int:
        return shutil.disk_usage(self._file.parent).free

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
    """The space that is kept for the deletes of one database; see `Reserve`."""

    @property
    def log_bytes_max(self) -> int | None: ...
    def lent(self) -> AbstractContextManager[None]: ...


class Reserve:
    """The reserve of one data directory. All methods block."""

    def __init__(self, directory: Path, space_at: Callable[[Path], Space] = RealSpace) -> None:
        self.directory = directory
        self._space = space_at(directory)
        self._is_whole = False
        self._was_lent = False
        self.total_bytes = self.free_bytes = 0
        """As `is_full` last measured them, so that a scrape never waits for a disk."""
        self.log_bytes_max: int | None = None
        """The most that SQLite's log may grow to while space is short; None while there is plenty.

        Copying it back may need as much space again, and a delete has only what is lent.
        """
        self._lock = threading.RLock()

    @property
    def _wanted_bytes(self) -> int:
        return min(RESERVE_BYTES_MAX, int(self._space.total_bytes() * RESERVE_SHARE))

    def use(self) -> None:
        """Free the reserve for a start, if there is too little space."""
        if self._space.free_bytes() < self._wanted_bytes:
            self._space.shrink(0)

    @contextmanager
    def lent(self, share: float = 1 / 2) -> Iterator[None]:
        """Free a share of the reserve for the duration; the rest is for the next start.

        No parts are stored meanwhile.
        """
        with self._lock:
            self._is_whole, self._was_lent = False, True
            self._space.shrink(int(self._wanted_bytes * (1 - share)))
            try:
                yield
            finally:
                self.keep()

    def has_space_for_parts(self) -> bool:
        """Is the reserve complete again after it was lent? Otherwise parts would use up the space that deletes need."""
        if self._was_lent:
            self.keep()
        return not self._was_lent

    def keep(self) -> None:
        """Reserve as much space as there is, up to what a start may need."""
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
        """Is there no space left for writes? First restores the reserve, if there is space again."""
        self.keep()
        free_bytes, wanted_bytes = self._space.free_bytes(), self._wanted_bytes
        self.total_bytes, self.free_bytes = self._space.total_bytes(), free_bytes
        self.log_bytes_max = wanted_bytes // 4 if free_bytes < PLENTY_BYTES else None
        return not self._is_whole or free_bytes < FULL_SHARE * wanted_bytes


class FreeSpace(Collector):
    """Which disks of a node are full, by their numbers."""

    def __init__(self, reserves: Mapping[int, Reserve]) -> None:
        self.full: frozenset[int] = frozenset()
        self.follow(reserves)

    def follow(self, reserves: Mapping[int, Reserve]) -> None:
        """Measure these disks from now on."""
        self._reserves = dict(sorted(reserves.items()))

    def has_space_for_parts(self, directory: Path) -> bool:
        """May parts be stored on the disk with this data directory? See `Reserve`."""
        return all(
            reserve.has_space_for_parts() for reserve in self._reserves.values() if reserve.directory == directory
        )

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
        """The metric families, for Prometheus."""
        yield metrics.DISK_FULL.by({(str(disk),): float(disk in self.full) for disk in self._reserves})
        measured = {(str(disk),): reserve for disk, reserve in self._reserves.items() if reserve.total_bytes}
        yield metrics.DISK_SIZE_BYTES.by({disk: reserve.total_bytes for disk, reserve in measured.items()})
        yield metrics.DISK_FREE_BYTES.by({disk: reserve.free_bytes for disk, reserve in measured.items()})
