"""Shrinking: the result of a failing run is small, fails in the same way, and only because of the bug."""

import math
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.systems.amberio.operations import ObjectOperation, read_operations
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import (
    NO_ORIGIN,
    AmberioScenario,
    ClusterShape,
    LoadShape,
    ModeRule,
    OriginShape,
    SizeRange,
)
from tracegen.amberio.search.shrink.passes import plainer_origin
from tracegen.amberio.search.shrink.recorded import recorded
from tracegen.amberio.search.shrink.shrinking import shrink, write
from tracegen.amberio.targets.simulator import simulate
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.deep

MIX = {"put": 40.0, "get": 30.0, "delete": 8.0, "put_replay": 15.0, "put_if_match": 8.0, "get_range": 4.0, "list": 2.0}
SCENARIO = AmberioScenario(
    name="stirred",
    description="A bit of everything.",
    group="",
    duration_s=1.5,
    seed=1,
    cluster=ClusterShape(5, 3, 2),
    workload=LoadShape(
        clients_per_node=2,
        think_ms=15.0,
        keys=6,
        hot_keys=2,
        roam=0.5,
        mix=MIX,
        sizes=(SizeRange(9, 0, 900), SizeRange(1, 66_000, 70_000)),
    ),
    faults=(
        FaultSpec("kill", 0.3, 0.2, target="next", times=3, every_s=0.4, jitter_s=0.05),
        FaultSpec("delay", 0.2, 0.9, target="all", delay_ms=3.0),
    ),
    path=Path("stirred.toml"),
)
OPERATIONS_MAX = 12
FAULTS_MAX = 2

Failing = Callable[[str], RunPaths]


@pytest.fixture
def failing(tmp_path: Path) -> Failing:
    """Return a function that simulates a mutant with successive seeds, and returns the first failing run."""

    def make(mutant: str) -> RunPaths:
        for seed in range(1, 20):
            run_paths = RunPaths(tmp_path / f"{mutant}-{seed}")
            simulate(SCENARIO, seed, run_paths, mutants=(mutant,))
            if check_run(run_paths)[0].anomalies:
                return run_paths
        raise AssertionError(f"{mutant} shows with no seed")

    return make


@pytest.mark.parametrize("mutant", ["ignore-write-id", "promise-forgets-accepted", "forget-promise-on-restart"])
def test_a_mutant_shrinks_to_a_file_that_fails_again_in_the_same_way(
    mutant: str, failing: Failing, tmp_path: Path
) -> None:
    run_paths = failing(mutant)
    ways = set(check_run(run_paths)[0].findings)
    shrunk = shrink(run_paths, budget_s=math.inf)  # with a limit, the result would depend on the machine's speed
    assert len(shrunk.scenario.operations) <= OPERATIONS_MAX
    assert len(shrunk.scenario.faults) <= FAULTS_MAX
    file = tmp_path / "small.toml"
    write(shrunk, file)
    small = scenarios.load(file)
    assert replace(small, path=Path()) == replace(shrunk.scenario, path=Path())
    for number in (1, 2):
        again = RunPaths(tmp_path / f"again-{number}")
        simulate(small, small.seed, again, mutants=(mutant,))
        verdict, _ = check_run(again)
        assert verdict.anomalies[0] == shrunk.verdict.anomalies[0]
        assert ways.intersection(verdict.findings)
    unmutated = RunPaths(tmp_path / "unmutated")
    simulate(small, small.seed, unmutated)
    assert check_run(unmutated)[0].anomalies == []


def asked(run_paths: RunPaths) -> list[tuple[object, ...]]:
    history = read_operations(run_paths.history)
    mine = [each for each in history if not each.client.startswith("final-")]
    return sorted(
        (each.client, each.op, each.kind, each.path, each.condition, each.span or (), _written_bytes(each))
        for each in mine
        if each.kind == "put" or each.condition == "none"
    )


def _written_bytes(operation: ObjectOperation) -> int:
    """Return the size of a put's body, or 0 for other operations, whose size is not part of the request."""
    return operation.size_bytes or 0 if operation.kind == "put" else 0


def test_a_replay_of_a_recorded_run_sends_the_same_requests(tmp_path: Path) -> None:
    first, second = RunPaths(tmp_path / "first"), RunPaths(tmp_path / "second")
    simulate(replace(SCENARIO, faults=()), 7, first)
    listed = recorded(first)
    simulate(listed, 7, second)
    assert len(asked(first)) > 100
    known = set(asked(first))
    assert sum(each in known for each in asked(second)) > 0.9 * len(known)
    again = {(each.client, each.op) for each in recorded(second).operations}
    assert {(each.client, each.op) for each in listed.operations} <= again


def test_shrinking_removes_an_irrelevant_origin_and_simplifies_a_relevant_one() -> None:
    rules = (ModeRule("stirred/k", "none"),)
    origin = OriginShape("s3", "write_back", rules, 9, 9, settings={"a": 1})
    scenario = replace(SCENARIO, origin=origin, faults=())
    assert plainer_origin(scenario, lambda candidate: candidate).origin == NO_ORIGIN

    def evicts(candidate: AmberioScenario) -> AmberioScenario | None:
        return candidate if candidate.origin.evict_above_bytes else None

    assert plainer_origin(scenario, evicts).origin == OriginShape("s3", "write_back", evict_above_bytes=9)
    away = replace(scenario, faults=(FaultSpec("origin_down", 0.1, 0.2),))
    assert plainer_origin(away, lambda candidate: candidate).origin == OriginShape("s3", "write_back")


def test_a_run_with_nothing_wrong_cannot_be_shrunk(tmp_path: Path) -> None:
    run_paths = RunPaths(tmp_path / "well")
    simulate(replace(SCENARIO, faults=(), duration_s=1.0), 1, run_paths)
    with pytest.raises(HarnessError, match="nothing is wrong with this run"):
        shrink(run_paths)


def test_a_directory_that_is_not_a_run_is_reported(tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["shrink", str(tmp_path)])
    assert result.exit_code == 2
    assert "is not the directory of a run" in result.output


def test_the_command_prints_the_timeline_and_tlc_refuses_the_run_too(failing: Failing) -> None:
    run_paths = failing("generation-skips")
    result = CliRunner().invoke(app, ["shrink", str(run_paths.root)])
    assert result.exit_code == 0, result.output
    assert "asks" in result.output
    assert "REFUSED" in result.output
    text = (run_paths.root / "shrunk.toml").read_text()
    assert text.startswith("# Shrunk from stirred-")
    assert "--mutant generation-skips" in text
