"""Tunes glibc's allocator to reuse the buffers of bodies, and to return free memory to the system after a peak."""

import asyncio
import ctypes
import gc
import resource
from pathlib import Path
from typing import Final

from impl.base.background import BackgroundTask, Job
from impl.base.environment import Clock

GROWTH_CHECK_S: Final = 1.0
EVERY_S: Final = 5.0
EVERY_MOST_S: Final = 60.0
PEAK_BYTES: Final = 64 * 1024 * 1024
"""How far resident memory may grow before the process collects garbage and returns free memory to the system.

Trimming takes milliseconds, so it is tried less often while it frees little.
"""
REUSED_BYTES_MAX: Final = 32 * 1024 * 1024
"""The free memory that is kept at the end of the heap for reuse. Buffers of half this size or more use mmap."""
_PAGE_BYTES: Final = resource.getpagesize()
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8  # malloc.h


def resident_bytes() -> int:
    """Return the resident memory of this process, or its peak on a system without /proc."""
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
    """A job that makes the allocator reuse freed memory, and releases it after peaks if malloc_trim is available."""

    def __init__(self, clock: Clock) -> None:
        reuse_freed_memory()
        self.tasks = (
            BackgroundTask("reference cycles", self.free_cycles, lambda: clock.sleep(GROWTH_CHECK_S), waits_first=True),
            BackgroundTask("freed memory", self.trim, lambda: clock.sleep(self._wait_s), waits_first=True),
        )
        self._trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
        self._least_bytes = self._least_since_collection_bytes = resident_bytes()
        self._wait_s = EVERY_S

    async def free_cycles(self) -> None:
        """Run Python's garbage collector if resident memory has grown by PEAK_BYTES since the last such collection.

        Python schedules collections by the number of objects, regardless of their size. Known cycles that hold a body
        are broken where they arise (`WithoutTracebacks`). This rule bounds all others, including those of libraries.
        """
        now_bytes = resident_bytes()
        self._least_since_collection_bytes = min(self._least_since_collection_bytes, now_bytes)
        if now_bytes >= self._least_since_collection_bytes + PEAK_BYTES:
            gc.collect()
            if self._trim is not None:  # Otherwise new garbage could fill the freed memory without any growth.
                await asyncio.to_thread(self._trim, 0)
            self._least_since_collection_bytes = resident_bytes()

    async def trim(self) -> None:
        """Return free heap memory to the system if resident memory is at least PEAK_BYTES above its lowest value."""
        before_bytes = resident_bytes()
        self._least_bytes = min(self._least_bytes, before_bytes)
        if self._trim is None or before_bytes < self._least_bytes + PEAK_BYTES:
            self._wait_s = EVERY_S
            return
        await asyncio.to_thread(self._trim, 0)
        is_in_vain = before_bytes - resident_bytes() < PEAK_BYTES // 4
        self._wait_s = min(2 * self._wait_s, EVERY_MOST_S) if is_in_vain else EVERY_S
