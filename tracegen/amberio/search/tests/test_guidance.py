"""Tests of coverage measurement, and that a correct server can survive every variation of a scenario."""

import json
import random
import tomllib
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from checker.trace import manifest
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.cluster.reached import Reached, reached_by_run, reached_in
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.generator.base import OF_LINKS, are_independent, draw
from tracegen.amberio.scenarios.generator.variations import VARIATIONS, Variation
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search import coverage
from tracegen.amberio.targets.simulator import simulate
from tracegen.cli.main import app
from tracegen.core.run_paths import RunPaths
from tracegen.runner.scenario_file import to_toml

pytestmark = pytest.mark.deep

SEEDS = st.integers(1, 5000)


# -- what is reached


def refused(**changed: object) -> Reached:
    fields: dict[str, object] = {
        "node": "n1",
        "incarnation": 1,
        "seq": 2,
        "path": "a",
        "cause": ("n2.1.2",),
        "step": "accept",
        "ballot": (3, "n2"),
        "was_promised": (4, "n3"),
        "was_accepted": (2, "n2"),
        "was_generation": 1,
    }
    (reached,) = reached_in([msgspec.defstruct("Refuse", fields)(**fields | changed)])
    return reached


def test_a_coverage_tuple_has_the_action_the_branch_and_the_owners_of_earlier_ballots() -> None:
    assert refused() == ("Refuse", "accept", "other", "own", "1")
    assert refused(step="prepare", was_accepted=None, was_generation=0) == (
        "Refuse",
        "prepare",
        "other",
        "none",
        "0",
    )
    assert refused(was_generation=7) == refused(was_generation=9)


def test_a_run_reaches_most_actions_and_the_others_are_listed(tmp_path: Path) -> None:
    run_paths = RunPaths(tmp_path / "run")
    simulate(draw(2), 2, run_paths)
    tuples = reached_by_run(run_paths.root)
    assert check_run(run_paths)[1] == tuples
    actions = {each[0] for each in tuples}
    assert {"Prepare", "Promise", "Propose", "Accept", "Acknowledge"} <= actions
    never = {coverage.describe(branch) for branch in coverage.never_reached(tuples)}
    branches = {coverage.describe(branch) for branch in coverage.branches_of(tuples)}
    assert not never & branches
    assert "Propose outcome=applied" in branches
    assert never == {coverage.describe(branch) for branch in coverage.never_reached(())} - branches


def test_the_origin_tombstones_scenario_reaches_the_origin_branches(tmp_path: Path) -> None:
    run_paths = RunPaths(tmp_path / "run")
    simulate(scenarios.find("origin-tombstones"), 1, run_paths)
    assert coverage.branches_of(reached_by_run(run_paths.root)) >= coverage.WITH_AN_ORIGIN


def test_the_coverage_report_lists_the_branches_unique_to_each_scenario(tmp_path: Path) -> None:
    def script(name: str, kind: str) -> str:
        file = tmp_path / f"{name}.toml"
        operations = f'[{{ client = "a", node = "n1", kind = "{kind}", key = "k" }}]'
        file.write_text(f'name = "{name}"\ndescription = "One writes."\nduration_s = 1.0\noperations = {operations}\n')
        return str(file)

    files = script("writes", "put"), script("may-write", "put_if_absent")
    result = CliRunner().invoke(app, ["scenarios", "--coverage", *files, "--json"])
    assert result.exit_code == 0, result.output
    report = json.loads(result.stdout)
    assert "Propose condition=absent" in report["scenarios"]["may-write"]["alone"]
    assert "Propose condition=absent" not in report["scenarios"]["writes"]["reached"]
    assert {"Evict", "Invalidate"} <= set(report["never"])


def test_all_branches_including_unreachable_ones_come_from_the_manifest() -> None:
    spec = manifest.read(manifest.find())
    everything = {*coverage.never_reached(()), *coverage.UNREACHABLE}
    assert {action for action, _ in everything} == set(spec.kinds)
    assert ("Refuse", "step=prepare") in everything
    known = {
        (name, f"{field}={value}")
        for name, kind in spec.kinds.items()
        for field in kind.branches
        for value in spec.domains[kind.fields[field]].values
    }
    assert set(coverage.UNREACHABLE) <= known | {(name, "") for name in spec.kinds}


# -- variations


def assert_can_be_outlived(scenario: AmberioScenario) -> None:
    """Assert that a scenario is a valid file, and that its faults fit the cluster and do not conflict."""
    parsed = scenarios.parse(tomllib.loads(to_toml(scenario)), scenario.path)
    assert parsed == scenario
    for at, one in enumerate(scenario.faults):
        assert all(are_independent(one, other) for other in scenario.faults[at + 1 :])
        assert scenario.cluster.nodes > 1 or one.nemesis not in OF_LINKS
        assert one.nemesis != "bit_rot" or scenario.cluster.factor >= 3
    assert scenario.cluster.min_write_replicas > scenario.cluster.factor // 2


@pytest.mark.parametrize("way", VARIATIONS, ids=lambda way: way.__name__)
@settings(max_examples=25, deadline=None)
@given(seed=SEEDS, other=SEEDS)
def test_a_variation_of_a_generated_scenario_is_still_survivable(way: Variation, seed: int, other: int) -> None:
    rng = random.Random(seed)
    scenario = draw(seed)
    for _ in range(3):
        scenario = way(rng, scenario, draw(other))
        assert_can_be_outlived(scenario)
