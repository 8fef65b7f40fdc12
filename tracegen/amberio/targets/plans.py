"""Plans the sequences of a search: variations of earlier ones, and new ones for the goals that no run has reached."""

import random
from collections.abc import Set
from contextlib import suppress
from functools import cache
from itertools import combinations, product
from typing import Final

from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES, Setup
from tracegen.amberio.sequences.generator import STEPS, Generator
from tracegen.amberio.sequences.goals import DENIED, OPERATOR_ACTIONS, SUCCEEDS
from tracegen.amberio.targets.case import Case, SequencePlan
from tracegen.amberio.targets.model import setup_of
from tracegen.core.errors import HarnessError

PAIRS: Final = 3
"""The number of uncovered pairs (of two features, or an operator action and a feature) that a plan tries to cover."""
CLUSTER_STEPS: Final = 130
"""The length of a focused sequence on a cluster.

The length is limited because, with few features, more steps are operator actions. Each of those costs about a
CPU-second on a cluster.
"""
OPERATIONS_MAX: Final = 80
"""The maximum number of uncovered outcomes of operations at which one sequence is directed."""
ALWAYS_KEPT: Final = (
    "small_limits",
    "large_bodies",
    "versioning",
    "faults",
    "triggers",
    "reads_after_writes",
    "rivals",
)
"""The features that a focused sequence keeps if its seed draws them, because they change what most others do."""

Pair = tuple[str, str]


def forked(rng: random.Random, parent: Case, seed: int) -> SequencePlan:
    """Return a plan that repeats a random number of the first steps of `parent`, and draws the rest from `seed`."""
    setup, kept = setup_of(parent), rng.randrange(1, STEPS // 2)
    plan = parent.plan or SequencePlan(setup.seed, setup.nodes, setup.features)
    return plan._replace(forks=(*(fork for fork in plan.forks if fork[0] < kept), (kept, seed)))


def focused(rng: random.Random, drawn: Case, reached: Set[tuple[str, ...]]) -> SequencePlan:
    """Return a plan with little more than the features of a few uncovered pairs, so that these often interact.

    Args:
        drawn: The case that supplies the seed, the number of nodes, and any features in `ALWAYS_KEPT`.
        reached: The coverage goals that earlier runs have reached.
    """
    setup = setup_of(drawn)
    kept = [name for name in setup.features if name in ALWAYS_KEPT]
    plan = _with_features(setup, [*_missing_pairs(rng, reached), *zip(kept)])
    return plan._replace(steps=CLUSTER_STEPS if setup.nodes > 1 else STEPS)


def directed(rng: random.Random, drawn: Case, reached: Set[tuple[str, ...]]) -> SequencePlan:
    """Return a plan whose steps are directed at outcomes of operations that no run has reached.

    Args:
        drawn: The case that supplies the seed, the number of nodes and the features. The plan adds the features of a
            few uncovered pairs.
        reached: The coverage goals that earlier runs have reached.
    """
    setup, pairs = setup_of(drawn), _missing_pairs(rng, reached)
    plan = _with_features(setup, [*pairs, *zip(setup.features)])
    operations = Generator(Setup(plan.seed, plan.nodes, plan.features)).operations
    missing = [(name, SUCCEEDS) for name in operations if not name.startswith("fault:")]
    missing += [(name, DENIED) for name in operations if name.startswith(("s3:", "iam:", "sts:", "admin:"))]
    missing = [goal for goal in missing if goal not in reached]
    errors = sorted((each[0], each[1]) for each in reached if each[0] in DRAWS and each[1][:3].isdecimal())
    goals = (*pairs, *rng.sample(missing, min(OPERATIONS_MAX, len(missing))))
    return plan._replace(goals=goals, known_errors=tuple(errors))


@cache
def _all_pairs() -> list[Pair]:
    return [*combinations(sorted(FEATURES), 2), *product(OPERATOR_ACTIONS, FEATURES)]


def _missing_pairs(rng: random.Random, reached: Set[tuple[str, ...]]) -> list[Pair]:
    return rng.choices([pair for pair in _all_pairs() if pair not in reached] or _all_pairs(), k=PAIRS)


def _with_features(setup: Setup, wanted: list[tuple[str, ...]]) -> SequencePlan:
    """Return a plan that enables each wanted group of features or actions, unless it conflicts with earlier groups."""
    features: tuple[str, ...] = ()
    for group in wanted:
        names = (DRAWS[name].feature if name in DRAWS else name for name in group)
        with suppress(HarnessError):
            features = Setup.named(setup.seed, setup.nodes, ",".join((*features, *names))).features
    return SequencePlan(setup.seed, setup.nodes, features)
