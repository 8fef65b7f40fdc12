"""The free space of a simulated disk, and the part of it that the node reserves: see `impl.storage.reserve.Space`."""

from typing import Final

from tracegen.backends.sim.vfs import SimDisk

TOTAL_BYTES: Final = 4 * 1024 * 1024
"""Makes the reserve small enough for a run's deletes to use it up."""
UNLIMITED_BYTES: Final = 1 << 40


class SimSpace:
    """It outlives the node's incarnations, as its disk does."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._reserved_bytes = 0
        self._most_bytes = 0

    @property
    def is_short(self) -> bool:
        """Is less reserved than once was?"""
        return self._reserved_bytes < self._most_bytes

    def total_bytes(self) -> int:
        return TOTAL_BYTES

    def free_bytes(self) -> int:
        return UNLIMITED_BYTES if self._disk.free_bytes is None else self._disk.free_bytes

    def grow(self, size_bytes: int) -> bool:
        if size_bytes - self._reserved_bytes > self.free_bytes():
            return False
        self._resize(max(size_bytes, self._reserved_bytes))
        return True

    def shrink(self, size_bytes: int) -> None:
        self._resize(min(size_bytes, self._reserved_bytes))

    def _resize(self, size_bytes: int) -> None:
        if self._disk.free_bytes is not None:
            self._disk.free_bytes -= size_bytes - self._reserved_bytes
        self._reserved_bytes, self._most_bytes = size_bytes, max(size_bytes, self._most_bytes)
