"""The choice of runs that test a change. This module does no I/O.

The changed functions get equal shares of the CPU time. For each run, the aim draws a point of coverage (`probes.py`) at
or near a function's change, preferring the points that this search has covered least. It then draws an earlier run that
has both covered that point and arrived at the change, and either repeats or varies that run. A variation keeps only the
few traits that go together with the point, so that its seed draws other partners for them. The aim learns from its own
runs too, and so works without earlier searches.
"""

import random
import re
from collections.abc import Iterator, Sequence, Set
from functools import reduce
from math import sqrt
from operator import or_
from typing import Final

from tracegen.amberio.search.aiming.change import ChangedFunction
from tracegen.amberio.search.aiming.index import CoverageIndex, IndexedRun, RunSet, members
from tracegen.amberio.search.aiming.statements import names_in, statement_of
from tracegen.amberio.search.profiles import NARROW_TARGETS, Profile
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES

NEARNESS: Final = (5, 2, 2, 1)
"""How often the point is in the change, in its function, in a related statement, and in its file."""
REPEATED_SHARE: Final = 0.7
"""The probability of repeating a run of an earlier search, if a suitable one is left, rather than varying a run."""
MENTIONED_SHARE: Final = 0.6
"""The probability that a narrow sequence also gets a feature or an operation that the function's code mentions."""
UNDIRECTED_SHARE: Final = 0.15
"""The share of the new runs that ignore the index, which may be stale, or may know only one of the ways to a change."""
UNKNOWN_SHARE: Final = 0.5
"""The same share for a function that no run has executed. The other runs aim at its callers and its file."""
SIGNIFICANCE_MIN: Final = 1.5
"""The number of standard deviations by which a trait must go together with a point to be kept."""
TRAITS_KEPT: Final = (2, 3, 4, 6)
STEM_LETTERS: Final = 6


class Aim:
    """The chooser of the runs of a search that aims at changed functions, of which there must be at least one.

    Args:
        index: The coverage of earlier searches, which may be empty. `learn` adds to it.
        targets: The targets that the search may run.
        undirected: The profiles that a search without an aim would run.
    """

    def __init__(
        self,
        functions: Sequence[ChangedFunction],
        index: CoverageIndex,
        targets: Sequence[str],
        undirected: Iterator[Profile],
    ) -> None:
        self._functions, self._index, self._targets, self._undirected = functions, index, targets, undirected
        self._relevant = relevant_statements(functions)
        self._cpu_s = [0.0] * len(functions)
        self._aimed_at: dict[tuple[Profile, int], int] = {}
        self._tried: RunSet = 0

    def choose(self, seed: int) -> tuple[Profile, int]:
        """Return the profile and the seed of the next run. A new run gets `seed`, and a repeated run keeps its own."""
        rng = random.Random(f"{seed}/aim")
        at = min(range(len(self._cpu_s)), key=lambda at: (self._cpu_s[at], rng.random()))
        self._aimed_at[chosen := self._run_for(self._functions[at], rng, seed)] = at
        return chosen

    def learn(self, run: IndexedRun, covered: Set[int]) -> None:
        """Take note of a chosen run that has ended, and of the points that it has covered."""
        self._cpu_s[self._aimed_at[run.profile, run.seed]] += run.cpu_s
        self._tried |= 1 << len(self._index.runs)
        self._index.add(run, (point for point in covered if statement_of(point) in self._relevant))

    def _run_for(self, function: ChangedFunction, rng: random.Random, seed: int) -> tuple[Profile, int]:
        allowed = sum(self._index.of_target[target] for target in set(self._targets))
        change, whole, *_ = rings = _rings(function)
        at_change = self._covering(change, allowed)
        arrived = reduce(or_, at_change or self._covering(whole, allowed), 0)
        runs = self._covering_a_point(rng, [self._covering(ring, arrived or allowed) for ring in rings])
        if at_change and (left := runs & ~self._tried) and rng.random() < REPEATED_SHARE:
            self._tried |= 1 << (number := self._one_of(rng, left))
            return self._index.runs[number][:2]
        is_aimed = runs and rng.random() >= (UNDIRECTED_SHARE if arrived else UNKNOWN_SHARE)
        target, traits = self._like_one_of(rng, runs) if is_aimed else next(self._undirected)
        if target in NARROW_TARGETS and (names := mentioned(function)) and rng.random() < MENTIONED_SHARE:
            traits += (rng.choice(names),)
        return Profile(target, traits), seed

    def _covering(self, statements: Set[int], among: RunSet) -> list[RunSet]:
        """Return the different sets of runs that have covered a point of the statements with these ids."""
        found = {runs & among for point, runs in self._index.covering.items() if statement_of(point) in statements}
        return sorted(found - {0})

    def _covering_a_point(self, rng: random.Random, rings: Sequence[Sequence[RunSet]]) -> RunSet:
        """Draw a ring, and from it the runs of a point that this search has seldom covered."""
        if not any(rings):
            return 0
        (ring,) = rng.choices(rings, [weight * bool(ring) for weight, ring in zip(NEARNESS, rings, strict=True)])
        return rng.choices(ring, [(1 + (runs & self._tried).bit_count()) ** -1.5 for runs in ring])[0]

    def _one_of(self, rng: random.Random, runs: RunSet) -> int:
        """Draw the number of a run, preferring cheap runs."""
        numbers = members(runs)
        return rng.choices(numbers, [1 / (1 + self._index.runs[number].cpu_s) for number in numbers])[0]

    def _like_one_of(self, rng: random.Random, runs: RunSet) -> Profile:
        """Draw one of the runs, and return a profile with those of its traits that distinguish the runs from others."""
        (target, _), _, traits, _ = self._index.runs[self._one_of(rng, runs)]
        if len(traits) == 1:  # a script
            return Profile(target, traits)
        peers = self._index.of_target[target]
        scores = {name: _significance(runs & peers, self._index.with_trait[name] & peers, peers) for name in traits}
        best = sorted(scores, key=lambda name: -scores[name] * rng.uniform(0.5, 1))[: rng.choice(TRAITS_KEPT)]
        return Profile(target, tuple(name for name in best if scores[name] >= SIGNIFICANCE_MIN))


def relevant_statements(functions: Sequence[ChangedFunction]) -> set[int]:
    """Return the ids of all statements at which a search for these functions may aim."""
    return {each for function in functions for ring in _rings(function) for each in ring}


def mentioned(function: ChangedFunction) -> list[str]:
    """Return the features with a word that occurs in a function, and the operations that are named like it."""
    place = _stems(f"{function.file} {function.name}")
    code = place | _stems(" ".join(names_in([*function.statements, *function.replaced])))
    features = [name for name, each in FEATURES.items() if each.touches and _stems(name.split("_")[-1]) <= code]
    return features + [name for name in DRAWS if _stems(name.partition(":")[2]) <= place]


def _rings(function: ChangedFunction) -> list[set[int]]:
    """Return four sets of statement ids: those of the change, its function, the related statements, and its file."""
    rings = ([*function.changed, *function.replaced], function.statements, function.related, function.neighbours)
    return [{each.id for each in ring} for ring in rings]


def _stems(text: str) -> set[str]:
    words = re.findall("[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text)
    return {re.sub("(ies|y|s)$", "", word.lower())[:STEM_LETTERS] for word in words}


def _significance(one: RunSet, other: RunSet, everything: RunSet) -> float:
    """Return the z-score of the correlation between being in two sets of runs. It is 0 if either is empty or full."""
    ones, others, both, total = (each.bit_count() for each in (one, other, one & other, everything))
    return (total * both - ones * others) / (sqrt(ones * others * (total - ones) * (total - others) / total) or 1)
