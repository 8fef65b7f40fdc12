"""Chooses the next case of a target from what the runs so far have covered.

As in fuzzing (M. Böhme et al., Coverage-based Greybox Fuzzing as Markov Chain, 2016), a case that has covered something
new is kept, and is varied for as long as few other runs cover the same. A run takes seconds and not microseconds, so
most cases are still new ones. The same seed and the same results give the same cases.
"""

import random
from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from math import fsum
from typing import Final

from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.scenarios.generator.base import draw
from tracegen.amberio.scenarios.generator.variations import OF_ANY_SCENARIO, VARIATIONS
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.coverage import features
from tracegen.amberio.search.mutants import written_scenarios
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import find_target

FRESH_FIRST: Final = 2
"""The number of initial cases of each target that are generated from their seeds, without any variation."""
VARIED_SHARE: Final = 0.35
"""The probability that a scenario after the first `FRESH_FIRST` is a variation of an earlier one."""
SEQUENCES: Final = {
    "model": {"drawn": 20, "directed": 30, "focused": 40, "forked": 10},
    "model-cluster": {"drawn": 10, "directed": 5, "focused": 75, "forked": 10},
}
"""The weight of each strategy for generating a sequence of the reference model (`targets/plans.py`), by target.

On a cluster, a sequence with many features costs half a minute, because everything is read back after each operator
action.
"""
KEPT_MAX: Final = 64
CHAIN_MAX: Final = 3
COMBINATION: Final = 0.05
"""The coverage score of a new pair, such as a fault with an action. It is low because there are thousands.

A new state of a spec, or a new outcome of an operation, scores 1.
"""
SCRIPT: Final = 4.0
"""The coverage score of a written scenario's first run, which checks guarantees that no other run checks."""


@dataclass
class CorpusEntry:
    """A case that covered something new, and is kept so that later cases can be derived from it.

    `coverage` is the result of `coverage_of`. `varied` is the number of cases derived from it so far.
    """

    case: Case
    coverage: dict[Reached, float]
    varied: int = 0


def coverage_of(case: Case, result: RunResult) -> dict[Reached, float]:
    """Return a mapping from each feature that a run covered to the score for being the first run to cover it.

    The features are states of the spec, pairs of a fault and an action, the target's goals, and the written scenario.
    """
    coverage = dict.fromkeys(features(result.reached, result.effective), COMBINATION)
    coverage |= dict.fromkeys(result.reached, 1.0)
    coverage |= {goal: COMBINATION if goal[1] in result.exercised else 1.0 for goal in result.goals}
    if case.scenario and isinstance(case.scenario, str):
        coverage["script", case.target, case.scenario] = SCRIPT
    return coverage


class Guide:
    """The chooser of a search's cases, which mixes new cases with variations of those that found rare coverage.

    Call `next_case`, run the case, and pass its result to `report`. Each target uses consecutive seeds, starting with
    `first_seed`.
    """

    def __init__(self, first_seed: int) -> None:
        self._first_seed = first_seed
        self._turns: Counter[str] = Counter()
        self._counts: Counter[Reached] = Counter()
        self._kept: defaultdict[str, list[CorpusEntry]] = defaultdict(list)
        self._scripts: dict[str, list[str]] = {}

    def next_case(self, name: str) -> Case:
        """Choose and return the next case to run for the named simulator target."""
        target, turn = find_target(name), self._turns[name]
        self._turns[name] += 1
        case = Case(self._first_seed + turn, name)
        rng = random.Random(f"{case.name}/guide")
        if scripts := self._scripts_of(name):
            return replace(case, scenario=scripts[turn % len(scripts)])
        if name in SEQUENCES:
            return self._sequence(rng, case)
        if turn < FRESH_FIRST or not self._kept[name]:
            return case
        return self._varied_scenario(rng, case) if target.generator and rng.random() < VARIED_SHARE else case

    def report(self, case: Case, result: RunResult) -> float:
        """Record a run's coverage, and return the score of the features that no earlier run had covered.

        A case with new coverage is kept as a basis for later variations, unless it failed.
        """
        coverage, kept = coverage_of(case, result), self._kept[case.target]
        gain = fsum(value for each, value in coverage.items() if each not in self._counts)
        self._counts.update(coverage.keys())
        if gain and not result.found:
            kept.append(CorpusEntry(case, coverage))
            if len(kept) > KEPT_MAX:
                kept.remove(min(kept, key=self._worth))
        return gain

    def _scripts_of(self, name: str) -> list[str]:
        """Return the names of a target's written scenarios, in a random but fixed order.

        The target `cluster` gets the built-in scenario files, because its generated seeds only repeat other targets.
        """
        if name not in self._scripts:
            scripts = sorted(written_scenarios() if name == "cluster" else find_target(name).scenarios())
            self._scripts[name] = random.Random(self._first_seed).sample(scripts, len(scripts))
        return self._scripts[name]

    def _sequence(self, rng: random.Random, case: Case) -> Case:
        from tracegen.amberio.targets import plans  # it imports the server; see `targets/table.py`

        weights = SEQUENCES[case.target]
        match rng.choices(list(weights), list(weights.values()))[0]:
            case "directed":
                return replace(case, plan=plans.directed(rng, case, self._counts.keys()))
            case "focused":
                return replace(case, plan=plans.focused(rng, case, self._counts.keys()))
            case "forked" if self._kept[case.target]:
                return replace(case, plan=plans.forked(rng, self._parent(rng, case.target), case.seed))
        return case

    def _varied_scenario(self, rng: random.Random, case: Case) -> Case:
        target, parent = find_target(case.target), self._parent(rng, case.target)
        scenario = parent.scenario or target.drawn_scenario(parent.seed)
        assert isinstance(scenario, AmberioScenario)
        for vary in rng.choices(
            VARIATIONS if target.generator is draw else OF_ANY_SCENARIO, k=rng.randint(1, CHAIN_MAX)
        ):
            scenario = vary(rng, scenario, draw(case.seed))
        return replace(case, scenario=replace(scenario, seed=case.seed))

    def _parent(self, rng: random.Random, name: str) -> Case:
        (entry,) = rng.choices(self._kept[name], [self._worth(each) for each in self._kept[name]])
        entry.varied += 1
        return entry.case

    def _worth(self, entry: CorpusEntry) -> float:
        """Return a weight that is high if few runs cover what this case did, and falls with each variation."""
        return fsum(value / self._counts[each] ** 2 for each, value in entry.coverage.items()) / (1 + entry.varied)
