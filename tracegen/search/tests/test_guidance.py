"""A guided swarm: what counts as reached, that a correct server can survive all variations, and that guidance pays."""

import json
import random
import tomllib
from collections import Counter
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from checker.trace import manifest
from tracegen.cli.main import app
from tracegen.core.run_paths import RunPaths
from tracegen.runner.scenario_file import to_toml
from tracegen.search import coverage
from tracegen.search.guidance import FRESH_FIRST, Guide, guided_results
from tracegen.search.seeds import SeedSearch
from tracegen.systems.amberio import scenario as scenarios
from tracegen.systems.amberio.checking import check_run
from tracegen.systems.amberio.generator.base import OF_LINKS, are_independent, draw
from tracegen.systems.amberio.generator.variations import VARIATIONS, Variation
from tracegen.systems.amberio.reached import Reached, reached_by_run, reached_in
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.amberio.simulator import simulate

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


def test_a_tuple_says_action_branch_and_whose_ballots_were_there_before() -> None:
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


def test_a_run_with_an_origin_forgets_what_is_deleted_there_for_good(tmp_path: Path) -> None:
    run_paths = RunPaths(tmp_path / "run")
    simulate(scenarios.find("origin-tombstones"), 1, run_paths)
    assert coverage.branches_of(reached_by_run(run_paths.root)) >= coverage.WITH_AN_ORIGIN


def test_what_only_one_scenario_reaches_is_listed_beside_it(tmp_path: Path) -> None:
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


def test_the_branches_are_those_of_the_manifest_and_what_is_unreachable_is_among_them() -> None:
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
    assert set(coverage.UNREACHABLE) <= known


# -- variations


def assert_can_be_outlived(scenario: AmberioScenario) -> None:
    """The scenario can be written and read as a file, and no two faults conflict."""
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
def test_a_variation_of_what_is_drawn_can_be_outlived_as_well(way: Variation, seed: int, other: int) -> None:
    rng = random.Random(seed)
    scenario = draw(seed)
    for _ in range(3):
        scenario = way(rng, scenario, draw(other))
        assert_can_be_outlived(scenario)


# -- steering


def drawn(seed: int) -> AmberioScenario:
    return replace(draw(seed), name=f"drawn-{seed}")


def test_what_reaches_something_rare_is_varied_more_than_what_all_runs_reach() -> None:
    guide = Guide(drawn)
    common = frozenset({("Prepare", "first")})
    rare = common | {("Claim", "read")}
    for seed in range(1, 200):
        scenario = guide.next(seed)
        guide.report(seed, scenario, rare if seed == 5 or "drawn-5" in scenario.description else common)
    proposed = [guide.next(seed).description for seed in range(200, 300)]
    assert sum("drawn-5" in description or "swarm" in description for description in proposed) > sum(
        "drawn-1." in description for description in proposed
    )
    assert guide.reached == rare


def test_the_same_responses_make_the_same_scenarios() -> None:
    def followed(guide: Guide) -> list[AmberioScenario]:
        made = []
        for seed in range(1, 40):
            made.append(guide.next(seed))
            guide.report(seed, made[-1], {("Prepare", str(seed % 7))})
        return made

    assert followed(Guide(draw)) == followed(Guide(draw))


def test_it_begins_with_what_the_seeds_draw() -> None:
    guide = Guide(draw)
    for seed in range(1, FRESH_FIRST):
        scenario = guide.next(seed)
        assert scenario == draw(seed)
        guide.report(seed, scenario, {("Prepare", str(seed))})


def test_a_guided_swarm_is_the_same_on_one_process_and_on_two(tmp_path: Path) -> None:
    seeds = range(1, 21)
    alone, together = (
        [
            (outcome.seed, outcome.found, outcome.counts)
            for outcome in guided_results(SeedSearch(tmp_path, jobs=jobs), seeds)
        ]
        for jobs in (1, 2)
    )
    assert alone == together
    assert [seed for seed, _, _ in alone] == list(seeds)
    assert not any(found for _, found, _ in alone)


def world(scenario: AmberioScenario) -> frozenset[tuple[str, ...]]:
    """Takes the place of runs: rare features are reached only by scenarios that already had them in part."""
    counts = Counter(fault.nemesis for fault in scenario.faults)
    found: set[tuple[str, ...]] = {
        ("fault", name, str(count)) for name, most in counts.items() for count in range(1, most + 1)
    }
    found |= {("keys", str(keys)) for keys in range(1, scenario.workload.keys + 1)}
    found |= {("quorum", str(scenario.cluster.factor), str(scenario.cluster.min_write_replicas))}
    return frozenset(found)


def test_guidance_reaches_more_with_the_same_seeds() -> None:
    guide = Guide(draw)
    drawn_only: set[tuple[str, ...]] = set()
    for seed in range(1, 301):
        scenario = guide.next(seed)
        guide.report(seed, scenario, world(scenario))
        drawn_only |= world(draw(seed))
    assert len(guide.reached) > 1.1 * len(drawn_only)
