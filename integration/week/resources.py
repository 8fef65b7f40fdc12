"""A check for leaks: a node's use of memory, file descriptors and disk space must level off under steady load.

The samples of a steady phase are cut into thirds, of which the first is for warming up. The median of the last third
may exceed that of the second by at most the resource's allowance. Medians ignore the peaks between cycles of garbage
collection. The check finds a leak of more than three allowances over the whole phase, so a longer phase finds a slower
leak.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

MIB = 2**20
SAMPLES_MIN = 30
LONG_PHASE_S = 1800


@dataclass(frozen=True)
class Resource:
    """A resource that is checked for leaks, such as memory.

    `query` is the PromQL query for each node's use of it, and `allowance` is the permitted growth in the same unit.
    """

    name: str
    query: str
    allowance: float

    def levels_off(self, samples: Sequence[float]) -> bool:
        """Return whether the median grows by at most `allowance` from the middle third of the samples to the last.

        The samples must be equally spaced in time. With fewer than `SAMPLES_MIN` samples, the result is false.
        """
        if len(samples) < SAMPLES_MIN:
            return False
        _, second, last = thirds(samples)
        return last - second <= self.allowance


def resources(phase_s: float) -> tuple[Resource, ...]:
    """Return the resources to check for leaks, with the growth that is allowed in a steady phase of `phase_s`.

    A short phase allows more growth of memory. A node keeps up to 32 MiB of freed buffers and releases them every few
    minutes, which only a long phase averages out.
    """
    return (
        Resource("memory, MiB", f"process_resident_memory_bytes / {MIB}", 8 if phase_s >= LONG_PHASE_S else 32),
        Resource("descriptors", "process_open_fds", 5),
        Resource("disks, MiB", f"sum by (node) (amberio_disk_size_bytes - amberio_disk_free_bytes) / {MIB}", 8),
    )


def thirds(samples: Sequence[float]) -> list[float]:
    """Return the medians of the first, second and last third of the samples. There must be at least three samples."""
    return [median(samples[len(samples) * part // 3 : len(samples) * (part + 1) // 3]) for part in range(3)]
