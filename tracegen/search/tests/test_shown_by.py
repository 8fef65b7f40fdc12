"""Some mutants matter only in a scenario of their own kind, and it shows them. The gate draws from each area."""

from pathlib import Path
from typing import Final

import pytest

from tracegen.core import scenario as scenarios
from tracegen.mutants import catalogue
from tracegen.search.swarm.trial import try_seed

SHOWN_BY: Final = {name: scenario for name in catalogue.names() if (scenario := catalogue.find(name).scenario)}
SEEDS: Final = range(1, 17)
"""A kill between two steps depends on chance."""
STRIPE_SEEDS: Final = range(1, 9)
"""Mutants of stripes must show sooner, and in a run that gets to its end."""


def area(mutant: str) -> str:
    """The package that a mutant changes first, such as impl/node/cache."""
    return "/".join(Path(catalogue.find(mutant).files[0]).parent.parts[:3])


@pytest.mark.parametrize("mutant", [pytest.param(name, marks=pytest.mark.sampled(1, area(name))) for name in SHOWN_BY])
def test_a_mutant_is_found_where_it_matters(mutant: str, tmp_path: Path) -> None:
    scenario = scenarios.find(SHOWN_BY[mutant])
    is_of_stripes = mutant.startswith("stripe-")
    seeds = dict.fromkeys((scenario.seed, *(STRIPE_SEEDS if is_of_stripes else SEEDS)))
    for seed in seeds:
        outcome = try_seed(seed, (mutant,), tmp_path, scenario=scenario)
        assert not outcome.is_crash, outcome.found
        if outcome.found and (outcome.operations or not is_of_stripes):
            print(f"seed {seed} of {scenario.name} shows {mutant}")
            return
    pytest.fail(f"{len(seeds)} seeds do not show {mutant}")
