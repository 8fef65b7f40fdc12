"""Orders seeds by what their runs of the honest server reached, so that the first few cover the most. Pure.

This is the "additional" strategy of Rothermel et al., Prioritizing Test Cases for Regression Testing, 2001, with
diminishing returns: reaching something once seldom shows its bug, so each repetition still counts, but less. A large
swarm at night can so choose the few seeds that gate merges by day.
"""

import heapq
from collections import Counter
from collections.abc import Iterable, Mapping
from math import fsum
from typing import Final

from tracegen.systems.amberio.watch.reached import Reached

RANKED_MAX: Final = 200
REPETITION: Final = 0.5
"""Each time that something is reached again, it is worth this share of the last time."""


def features(reached: Iterable[Reached], faults: Iterable[str]) -> frozenset[Reached]:
    """The states of the spec that a run reached, and each of its actions with each kind of fault in that run."""
    states = frozenset(reached)
    return states | {("fault", fault, state[0]) for fault in faults for state in states}


def ranked(runs: Mapping[int, frozenset[Reached]]) -> list[int]:
    """The best seeds, best first, given the `features` of each.

    All actions weigh about the same, however many classes of states they have; otherwise, Propose would decide alone.
    """
    everything = frozenset[Reached]().union(*runs.values())
    classes = Counter(map(_kind, everything))
    worth = {feature: 1 / classes[_kind(feature)] for feature in everything}

    def entry(seed: int) -> tuple[float, int]:
        return -fsum(worth[feature] for feature in runs[seed]), seed

    best: list[int] = []
    left = sorted(map(entry, runs))
    while left and len(best) < RANKED_MAX:
        now = entry(left[0][1])
        if now != left[0]:  # worth only falls, so the others need not be brought up to date
            heapq.heapreplace(left, now)
            continue
        best.append(heapq.heappop(left)[1])
        for feature in runs[best[-1]]:
            worth[feature] *= REPETITION
    return best


def _kind(feature: Reached) -> str:
    return feature[1] if feature[0] == "fault" else feature[0]
