"""High-water marks, which distinguish a disk from an old copy of it.

A disk's *high-water mark* is a number that rises with what is written there, at most once in a short while
(impl/cluster/marks.py). The other nodes record the highest mark that they have seen of each disk. A disk that comes
back with a lower one is an old copy, restored from a backup or a snapshot: it has forgotten what it promised and
accepted since.

The mark rises in the transaction of a commit, and is reported before any vote that rests on that commit. So a crash
never makes a disk look old, and the vote's receiver knows the mark. On an empty disk it begins above those of all
earlier lives (disk_generations.py). A disk is named by its node and its number there: `n2/1`.
"""

from collections.abc import Mapping
from typing import Final

from impl.storage.engine import Batch, DiskState

OWN: Final = "mark"
OF_OTHERS: Final = "mark/"


def known_marks(state: DiskState) -> dict[str, int]:
    """The last known marks of other nodes' disks."""
    return {key.removeprefix(OF_OTHERS): mark for key, mark in state.numbers.items() if key.startswith(OF_OTHERS)}


def forget_marks(state: DiskState, own: int) -> dict[str, int | None]:
    """The counters that set this disk's mark, and forget those of other nodes."""
    return {OWN: own} | {f"{OF_OTHERS}{disk}": None for disk in known_marks(state)}


def keep_marks(state: DiskState, own: int, known: Mapping[str, int]) -> Batch:
    """Raise this disk's mark to `own`, and record those of other nodes."""
    others = {f"{OF_OTHERS}{disk}": mark for disk, mark in known.items()}
    return Batch(numbers=others | ({OWN: own} if own > state.number(OWN) else {}))
