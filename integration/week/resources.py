"""Whether a node's memory, descriptors and disk use level off.

The rule: cut the samples of a steady phase into thirds. The first is for warming up. The median of the last may exceed
that of the second by the resource's allowance at most. Medians ignore the peaks of garbage that is collected in cycles,
and the allowance is fixed, so a longer phase finds a slower leak: three allowances in the time of the phase.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

MIB = 2**20
SAMPLES_MIN = 30
LONG_PHASE_S = 1800


@dataclass(frozen=True)
class Resource:
    """`query` gives its use by each node, in the unit of `allowance`."""

    name: str
    query: str
    allowance: float

    def levels_off(self, samples: Sequence[float]) -> bool:
        """Does the rule hold for these equally spaced samples? With too few, it does not."""
        if len(samples) < SAMPLES_MIN:
            return False
        _, second, last = thirds(samples)
        return last - second <= self.allowance


def resources(phase_s: float) -> tuple[Resource, ...]:
    """What is measured in a phase of this length.

    A node keeps up to 32 MiB of freed buffers, and returns them every few minutes. Only a long phase averages that out.
    """
    return (
        Resource("memory, MiB", f"process_resident_memory_bytes / {MIB}", 8 if phase_s >= LONG_PHASE_S else 32),
        Resource("descriptors", "process_open_fds", 5),
        Resource("disks, MiB", f"sum by (node) (amberio_disk_size_bytes - amberio_disk_free_bytes) / {MIB}", 8),
    )


def thirds(samples: Sequence[float]) -> list[float]:
    """The median of each third of at least three samples."""
    return [median(samples[len(samples) * part // 3 : len(samples) * (part + 1) // 3]) for part in range(3)]
