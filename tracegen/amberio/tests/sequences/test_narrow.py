"""Narrow runs are narrow, have what they were asked for, and together have every feature and operation."""

from statistics import median

import pytest

from tracegen.amberio.sequences.features import FEATURES
from tracegen.amberio.sequences.narrow import (
    BACKGROUND,
    BASIC_OPERATIONS,
    FAULT_KINDS_MAX,
    NarrowGenerator,
    compatible,
    operations_of,
    touched_by,
)
from tracegen.amberio.sequences.run import run_sequence
from tracegen.core.errors import HarnessError


def test_a_seed_can_draw_every_feature() -> None:
    needed = {name for each in FEATURES.values() for name in each.needs}
    assert {name for name in FEATURES if not touched_by([name])} - needed - BACKGROUND.keys() == {"phases"}


def test_a_seed_can_draw_every_operation_without_a_feature() -> None:
    assert set(operations_of("")).difference(*BASIC_OPERATIONS.values()) == {"s3:PutObject"}


def test_a_run_has_few_operations_and_kinds_of_fault() -> None:
    drawn = [NarrowGenerator(seed, 3, ["faults"]) for seed in range(50)]
    assert median(len(each.operations) for each in drawn) <= 15
    assert max(sum(name.startswith("fault:") for name in each.traits) for each in drawn) == FAULT_KINDS_MAX


def test_a_run_has_its_focus_and_the_features_that_the_focus_needs_and_wants() -> None:
    for seed in range(20):
        traits = NarrowGenerator(seed, 1, ["s3:PutObjectLegalHold", "small_cache"]).traits
        assert {"s3:PutObjectLegalHold", "object_lock", "versioning", "small_cache", "origins"} <= set(traits)


@pytest.mark.deep
def test_a_run_prepares_its_focus_and_takes_it_again_and_again() -> None:
    generators = [NarrowGenerator(seed, 1, ["s3:PutObjectLegalHold"]) for seed in range(3)]
    observed = [each for generator in generators for each in run_sequence(generator.setup, generator).observed]
    assert sum(each.step.name == "PutObjectLegalHold" and not each.reply.error for each in observed) >= 6


@pytest.mark.parametrize("name", ["no_such_feature", "membership", "write_back"])
def test_an_impossible_focus_is_refused_from_a_user_and_dropped_from_a_cached_profile(name: str) -> None:
    with pytest.raises(HarnessError, match=name):
        NarrowGenerator(1, 1, ["write_through", name])
    assert compatible(["write_through", name], nodes=1) == ["write_through"]
