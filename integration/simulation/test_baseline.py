"""Simulations of every kind find nothing wrong with the unmutated server, and reach everything in the spec.

These fixed seeds run every night. The gate has a smaller corpus (test_corpus.py), and `make search` tries new seeds.
"""

from pathlib import Path
from typing import Final

import pytest

from tracegen.amberio.mutants import catalogue
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.coverage import describe, never_reached
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

pytestmark = pytest.mark.deep

SEEDS: Final = range(1, 201)
SEEDS_OF: Final = {
    "cluster": range(201, 401),
    "cluster:membership": range(1_000_000, 1_000_040),
    "cluster:brief-membership": range(3_000_000, 3_000_040),
    "cluster:erasure": range(2_000_000, 2_000_040),
    "cluster:glitches": range(4_000_201, 4_000_401),
    "cluster:rolling": range(1, 41),
    "cluster:lookups": range(1, 11),
    "cluster:cache": range(111, 171),
    "model": range(3, 31),
    "model-cluster": range(1, 7),
    **dict.fromkeys(("store", "volumes", "log-tier"), range(1, 21)),
}
ALWAYS_ADEQUATE: Final = {name for name in scenarios.names() if name.startswith(("glitches-", "stripes-"))}
OF_MUTANTS: Final = {catalogue.find(name).targets["cluster"] for name in catalogue.names("cluster")} - {""}


@pytest.mark.parametrize(("target", "seed"), [(target, seed) for target, seeds in SEEDS_OF.items() for seed in seeds])
def test_a_seed_has_no_finding(target: str, seed: int, tmp_path: Path) -> None:
    assert run_case(Case(seed, target), tmp_path).found == (), (
        f"to repeat it: tracegen sim --target {target} --seeds {seed}"
    )


@pytest.mark.parametrize("name", sorted({*OF_MUTANTS, *ALWAYS_ADEQUATE, "members-at-random", "members-dead-for-good"}))
def test_a_scenario_has_no_finding(name: str, tmp_path: Path) -> None:
    scenario = scenarios.find(name)
    outcomes = {seed: run_case(Case(seed, scenario=scenario), tmp_path) for seed in {1, scenario.seed}}
    assert {seed: outcome.found for seed, outcome in outcomes.items() if outcome.found} == {}
    assert outcomes[1].is_adequate or name not in ALWAYS_ADEQUATE


def test_every_seed_passes_and_all_of_the_spec_is_reached(tmp_path: Path) -> None:
    outcomes = [run_case(Case(seed), tmp_path) for seed in SEEDS]
    assert {outcome.seed: outcome.found for outcome in outcomes if outcome.found} == {}
    lookups = run_case(Case(1, scenario=scenarios.find("import-beside-writes")), tmp_path)  # drawn origins are empty
    reached = {each for one in (*outcomes, lookups) for each in one.reached}
    assert [describe(branch) for branch in never_reached(reached)] == []
