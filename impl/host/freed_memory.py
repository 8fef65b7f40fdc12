"""Has glibc reuse the buffers of bodies, and returns memory to the system after a peak, as glibc keeps most of it."""

import asyncio
import ctypes
import resource
from pathlib import Path
from typing import Final

from impl.base.background import BackgroundTask, Job
from impl.base.environment import Clock

EVERY_S: Final = 5.0
EVERY_MOST_S: Final = 60.0
PEAK_BYTES: Final = 64 * 1024 * 1024
"""How far above its minimum memory use must be before trimming. Trimming takes milliseconds, so it backs off if futile.
"""
REUSED_BYTES_MAX: Final = 32 * 1024 * 1024
"""The free memory at the end of the heap that is kept for the next buffers; a buffer of half this size gets its own."""
_PAGE_BYTES: Final = resource.getpagesize()
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8  # malloc.h


def resident_bytes() -> int:
    """Resident memory of this process."""
    try:
        return int(Path("/proc/self/statm").read_text().split()[1]) * _PAGE_BYTES
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def reuse_freed_memory() -> None:
    """Keep freed buffers in one heap for all threads, if the C library has mallopt. Call it before threads start.

    By default, glibc returns a body's buffers to the system, and each page of the next body costs a fault. It also has
    a heap for each thread, which keeps its own peak; with the GIL, threads seldom allocate at the same time anyway.
    """
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_MMAP_THRESHOLD, REUSED_BYTES_MAX // 2)
        mallopt(_M_TRIM_THRESHOLD, REUSED_BYTES_MAX)


class FreedMemory(Job):
    """Has freed memory reused, and gives it back after peaks, if the C library has malloc_trim."""

    def __init__(self, clock: Clock) -> None:
        reuse_freed_memory()
        self.tasks = (BackgroundTask("freed memory", self.trim, lambda: clock.sleep(self._wait_s), waits_first=True),)
        self._trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
        self._least_bytes = resident_bytes()
        self._wait_s = EVERY_S

    async def trim(self) -> None:
        """Trim if memory use is far above its minimum."""
        before_bytes = resident_bytes()
        self._least_bytes = min(self._least_bytes, before_bytes)
        if self._trim is None or before_bytes < self._least_bytes + PEAK_BYTES:
            self._wait_s = EVERY_S
            return
        await asyncio.to_thread(self._trim, 0)
        is_in_vain = before_bytes - resident_bytes() < PEAK_BYTES // 4
        self._wait_s = min(2 * self._wait_s, EVERY_MOST_S) if is_in_vain else EVERY_S
