"""Chooses the next scenario: a newly drawn one, or a variation of one whose run reached something rare.

As in fuzzing (M. Böhme et al., Coverage-based Greybox Fuzzing as Markov Chain, 2016): a scenario is worth varying while
it reaches what few runs reach, and a variation is worth using while it finds something new. Deterministic: the same
seeds and results give the same scenarios.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from tracegen.search.seeds import SeedSearch
from tracegen.systems.amberio.generator.base import draw
from tracegen.systems.amberio.generator.variations import VARIATIONS, Variation
from tracegen.systems.amberio.reached import Reached
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.amberio.targets.case import Case, RunResult

Draw = Callable[[int], AmberioScenario]

FRESH_SHARE: Final = 0.15
FRESH_FIRST: Final = 8
KEPT_MAX: Final = 64
CHAIN_MAX: Final = 3
GENERATION: Final = 16


@dataclass
class CorpusEntry:
    """A scenario that reached something new, with everything that it reached and how often it has been varied."""

    scenario: AmberioScenario
    tuples: frozenset[Reached]
    varied: int = 0


class Guide:
    """Call `next` for a scenario, run it, and pass what it reached to `report`."""

    def __init__(self, draw: Draw, name: str = "guide") -> None:
        self._draw = draw
        self._rng = random.Random(f"{name}/guide")
        self._known: list[CorpusEntry] = []
        self._counts: Counter[Reached] = Counter()
        self._tries: Counter[Variation] = Counter()
        self._gains: Counter[Variation] = Counter()
        self._used: dict[int, tuple[Variation, ...]] = {}

    @property
    def reached(self) -> frozenset[Reached]:
        return frozenset(self._counts)

    def next(self, seed: int) -> AmberioScenario:
        """The scenario for the run with this seed."""
        if len(self._used) < FRESH_FIRST or not self._known or self._rng.random() < FRESH_SHARE:
            self._used[seed] = ()
            return self._draw(seed)
        known = self._rng.choices(self._known, [self._worth(each) for each in self._known])[0]
        known.varied += 1
        ways = tuple(
            self._rng.choices(VARIATIONS, [self._promise(way) for way in VARIATIONS])[0]
            for _ in range(self._rng.randint(1, CHAIN_MAX))
        )
        self._used[seed] = ways
        varied = known.scenario
        for way in ways:
            varied = way(self._rng, varied, self._draw(seed))
        return replace(
            varied, name=f"swarm-{seed}", description=f"Variation {seed} of {known.scenario.name}.", seed=seed
        )

    def report(self, seed: int, scenario: AmberioScenario, tuples: Iterable[Reached]) -> frozenset[Reached]:
        """Report what a run reached. Returns the part that is new."""
        found = frozenset(tuples)
        new = found - self._counts.keys()
        self._counts.update(found)
        for way in dict.fromkeys(self._used.get(seed, ())):
            self._tries[way] += 1
            self._gains[way] += bool(new)
        if new:
            self._known.append(CorpusEntry(scenario, found))
            if len(self._known) > KEPT_MAX:
                self._known.remove(min(self._known, key=self._worth))
        return new

    def _worth(self, known: CorpusEntry) -> float:
        """High for a scenario that reached rare tuples; decreases each time it is varied."""
        rarity = sum(1.0 / self._counts[each] ** 2 for each in known.tuples)
        return rarity / (1 + known.varied)

    def _promise(self, way: Variation) -> float:
        """The share of tries that found something new, with a bonus for variations that were seldom tried."""
        return (self._gains[way] + 1) / (self._tries[way] + 2)


def guided_results(search: SeedSearch, seeds: Sequence[int]) -> Iterator[RunResult]:
    """Run the guide's scenarios, and yield their results in the order of the seeds.

    A generation runs in parallel and is reported in that order, so the number of processes makes no difference.
    """
    guide = Guide(draw, f"{seeds[0]}")
    with search.workers() as run_cases:
        for at in range(0, len(seeds), GENERATION):
            generation = {seed: guide.next(seed) for seed in seeds[at : at + GENERATION]}
            cases = [Case(seed, scenario=scenario) for seed, scenario in generation.items()]
            results = {result.seed: result for result in run_cases(cases)}
            for seed, scenario in generation.items():
                guide.report(seed, scenario, results[seed].reached)
                yield results[seed]
