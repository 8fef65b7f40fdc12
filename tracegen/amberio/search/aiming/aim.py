"""The choice of profiles that execute a change. This module does no I/O.

The changed functions get equal shares of the CPU time. For each run, the aim draws a statement of such a function,
and then an earlier run that has executed that statement. The new profile keeps only the few traits of the earlier run
that go together with the statement, so that the seed draws other partners for them. The aim learns from its own runs
too, and so finds its way to a statement that no run has executed before.
"""

import random
import re
from collections.abc import Iterator, Sequence, Set
from math import sqrt
from typing import Final

from tracegen.amberio.search.aiming.change import ChangedFunction
from tracegen.amberio.search.aiming.index import CoverageIndex, IndexedRun, RunSet
from tracegen.amberio.search.aiming.statements import Statement
from tracegen.amberio.search.profiles import FREQUENCIES, NARROW_TARGETS, Profile
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES

CHANGED_SHARE: Final = 0.6
"""The probability of aiming at a changed statement, rather than at any statement of its function."""
MENTIONED_SHARE: Final = 0.6
"""The probability that a narrow sequence also gets a feature or an operation that the function's code mentions."""
UNDIRECTED_SHARE: Final = 0.1
"""The share of the runs that ignore the index, which may be stale, or may know only one of the ways to a statement."""
UNKNOWN_SHARE: Final = 0.5
"""The same share for a function that no run has executed. The other runs aim at the rest of its file."""
CORRELATION_MIN: Final = 0.1
TRAITS_MAX: Final = 4
STEM_LETTERS: Final = 6


class Aim:
    """The chooser of the profiles of a search that aims at changed functions, of which there must be at least one.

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
        self._aimed_at: dict[int, int] = {}

    def profile(self, seed: int) -> Profile:
        """Return the profile for the run with this seed."""
        rng = random.Random(f"{seed}/aim")
        at = self._aimed_at[seed] = min(range(len(self._cpu_s)), key=lambda at: (self._cpu_s[at], rng.random()))
        function = self._functions[at]
        runs = self._executing_one_of(rng, function.changed) if rng.random() < CHANGED_SHARE else 0
        runs = runs or self._executing_one_of(rng, function.statements)
        is_undirected = rng.random() < (UNDIRECTED_SHARE if runs else UNKNOWN_SHARE)
        runs = runs or self._executing_one_of(rng, function.neighbours)
        target, traits = self._like_one_of(rng, runs) if runs and not is_undirected else next(self._undirected)
        if target in NARROW_TARGETS and (names := mentioned(function)) and rng.random() < MENTIONED_SHARE:
            traits = [*traits, rng.choice(names)]
        return Profile(target, traits)

    def learn(self, seed: int, run: IndexedRun, executed: Set[int]) -> None:
        """Take note of the run that was made of a seed's profile, and of the statements that it has executed."""
        self._cpu_s[self._aimed_at.pop(seed)] += run.cpu_s
        self._index.add(run, self._relevant & executed)

    def _executing_one_of(self, rng: random.Random, statements: Sequence[Statement]) -> RunSet:
        """Draw a statement, preferring those that few runs execute, and return the runs that have executed it."""
        allowed = sum(self._index.of_target[target] for target in set(self._targets))
        choices = sorted({self._index.executing.get(each.id, 0) & allowed for each in statements} - {0})
        return rng.choices(choices, [1 / sqrt(each.bit_count()) for each in choices])[0] if choices else 0

    def _like_one_of(self, rng: random.Random, runs: RunSet) -> Profile:
        """Draw a run about as often as an undirected search would, and return a profile with its relevant traits."""
        index = self._index
        shares = {
            name: (runs & own).bit_count() / own.bit_count() for name in self._targets if (own := index.of_target[name])
        }
        (target,) = rng.choices(list(shares), [FREQUENCIES.get(name, 1) * share for name, share in shares.items()])
        peers = index.of_target[target]
        traits = rng.choice(index.members(runs & peers)).traits
        if len(traits) == 1:  # a script
            return Profile(target, traits)
        scores = {name: _correlation(runs & peers, index.with_trait[name] & peers, peers) for name in traits}
        best = sorted(scores, key=lambda name: -scores[name] * rng.uniform(0.5, 1))[: rng.randint(2, TRAITS_MAX)]
        return Profile(target, [name for name in best if scores[name] >= CORRELATION_MIN])


def relevant_statements(functions: Sequence[ChangedFunction]) -> set[int]:
    """Return the ids of all statements at which a search for these functions may aim."""
    return {each.id for function in functions for each in function.neighbours}


def mentioned(function: ChangedFunction) -> list[str]:
    """Return the features with a word that occurs in a function, and the operations that are named like it."""
    place = _stems(f"{function.file} {function.name}")
    code = place | _stems(" ".join(re.findall(r"'(\w+)'", " ".join(each.text for each in function.statements))))
    features = [name for name, each in FEATURES.items() if each.touches and _stems(name.split("_")[-1]) <= code]
    return features + [name for name in DRAWS if _stems(name.partition(":")[2]) <= place]


def _stems(text: str) -> set[str]:
    words = re.findall("[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text)
    return {re.sub("(ies|y|s)$", "", word.lower())[:STEM_LETTERS] for word in words}


def _correlation(one: RunSet, other: RunSet, everything: RunSet) -> float:
    """Return the phi coefficient, from -1 to 1, of being in two sets of runs. It is 0 if either is empty or full."""
    ones, others, both, total = (each.bit_count() for each in (one, other, one & other, everything))
    return (total * both - ones * others) / (sqrt(ones * others * (total - ones) * (total - others)) or 1)
