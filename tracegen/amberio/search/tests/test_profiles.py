"""The runs of clusters that a search draws are short, have the traits asked for, and can be written down."""

import tomllib

import pytest

from tracegen.amberio.scenarios.generator.short import OPERATIONS, WRITTEN_COST, operations_in
from tracegen.amberio.scenarios.scenario import AmberioScenario, parse
from tracegen.amberio.search.profiles import WRITTEN, Profile, traits_of
from tracegen.amberio.targets.table import PROFILES, with_profile
from tracegen.cli.search import FRESH_SEEDS
from tracegen.runner.scenario_file import to_toml

pytestmark = pytest.mark.gate


@pytest.mark.deep
@pytest.mark.parametrize("profile", PROFILES)
def test_a_run_of_a_cluster_is_a_valid_scenario_file_with_few_operations(profile: str) -> None:
    for case in map(Profile(with_profile(profile)).case, (*range(10), *FRESH_SEEDS[-10:])):
        assert isinstance(scenario := case.scenario, AmberioScenario)
        assert parse(tomllib.loads(to_toml(scenario)), scenario.path) == scenario
        assert scenario.is_scripted or operations_in(scenario) <= WRITTEN_COST * max(OPERATIONS.values()) + 1


@pytest.mark.parametrize(
    "profile",
    [
        Profile("cluster:faults", ("finalize", "api=native")),
        Profile("cluster:cache", ("origin_cut",)),
        Profile(WRITTEN, ("kill-one",)),
    ],
)
def test_a_run_of_a_cluster_usually_has_the_traits_of_its_profile(profile: Profile) -> None:
    assert sum(set(profile.traits) <= set(traits_of(profile.case(seed))) for seed in range(10)) >= 8
