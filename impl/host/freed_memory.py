"""Returns memory to the system after a peak: glibc keeps most of what is freed, spread over its arenas."""

import asyncio
import ctypes
import resource
from pathlib import Path
from typing import Final

from impl.background import BackgroundTask, Job
from impl.environment import Clock

EVERY_S: Final = 5.0
EVERY_MOST_S: Final = 60.0
PEAK_BYTES: Final = 64 * 1024 * 1024
"""How far above its minimum memory use must be before trimming. Trimming takes milliseconds, so it backs off if futile.
"""
_PAGE_BYTES: Final = resource.getpagesize()


def resident_bytes() -> int:
    """Resident memory of this process."""
    try:
        return int(Path("/proc/self/statm").read_text().split()[1]) * _PAGE_BYTES
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


class FreedMemory(Job):
    """Gives memory back after peaks, if the C library has malloc_trim."""

    def __init__(self, clock: Clock) -> None:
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
