"""Ordinary seeds draw every feature and every operator action often enough for a short search. No server runs here."""

from collections import Counter

import pytest

from tracegen.amberio.model.oracle import Oracle, predict
from tracegen.amberio.model.state import State
from tracegen.amberio.sequences.features import FEATURES, Setup
from tracegen.amberio.sequences.generator import Generator
from tracegen.amberio.sequences.goals import OPERATOR_ACTIONS

SHARE_MIN = 0.04
ACTION_SEEDS_MIN = 3


def operations_of(setup: Setup) -> set[str]:
    """Return the operations that a seed draws if the server does what the model predicts first."""
    shape, drawn = setup.shape, set()
    oracle = Oracle(State(frozenset(setup.features), shape.founders, founders=shape.founders, factor=shape.factor))
    for steps in Generator(setup).seeded_sequence(lambda: oracle.states[0]):
        for step in steps:
            drawn.add(step.operation)
            if step.api != "fault" and (after := predict(oracle.states[0], step).state):
                oracle.states = [after]
                oracle.run_jobs(step)
    return drawn


def test_every_feature_is_drawn_by_one_seed_in_25() -> None:
    seeds = range(600)
    counts = Counter(name for seed in seeds for name in Setup.draw(seed, 3).features)
    assert {name: counts[name] for name in FEATURES if counts[name] < SHARE_MIN * len(seeds)} == {}


@pytest.mark.gate
def test_every_operator_action_is_drawn_by_three_seeds_in_100() -> None:
    seeds = range(100)
    counts = Counter(name for seed in seeds for name in operations_of(Setup.draw(seed, 3)))
    assert {name: counts[name] for name in OPERATOR_ACTIONS if counts[name] < ACTION_SEEDS_MIN} == {}
