"""Clusters whose membership changes: drawn by the swarm, simulated or real, and replayed by TLC."""

import asyncio
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest

from checker.tests.access import refusals_of
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.generator import extensions
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.system import execute_on
from tracegen.amberio.targets.case import Case
from tracegen.amberio.tests.images import need_engine
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify
from tracegen.runner.scenario_file import to_toml


def test_the_swarm_draws_every_kind_of_change_and_clusters_of_sixteen() -> None:
    drawn = [*map(extensions.membership, range(1_000_000, 1_000_100)), *map(extensions.brief, range(20))]
    for each in drawn:
        assert replace(scenarios.parse(tomllib.loads(to_toml(each)), each.path), path=each.path) == each
        assert all(fault.ends_s < each.duration_s for fault in each.faults)
    words = {word.strip(";") for each in drawn for word in each.cluster.changes.split()}
    assert words >= {"add", "remove", "replace", "dead", "weight", "factor", "pause", "n16"}


@pytest.mark.deep
@pytest.mark.parametrize("backend", ["process", pytest.param("docker", marks=pytest.mark.containers)])
def test_real_nodes_are_replaced_beside_partitions(backend: str, tmp_path: Path) -> None:
    if backend == "docker":
        need_engine()
    run_paths = RunPaths(tmp_path / "run")
    usual = scenarios.find("members-cut-in-a-move")
    busier = replace(usual, workload=replace(usual.workload, clients_per_node=3))  # enough evidence on a slow machine
    report = asyncio.run(execute_on(backend, busier, 1, run_paths))
    assert report.problems == []
    assert any(b'"event":"Copy"' in file.read_bytes() for file in run_paths.traces.glob("n4.*"))
    verdict = asyncio.run(verify(run_paths, "--jvms=1"))
    assert verdict.status == "accepted", (verdict.reasons, verdict.anomalies)


@pytest.mark.deep
@pytest.mark.parametrize("mutants", [(), ("move-quorum-of-the-target",), ("move-copies-without-promises",)])
def test_tlc_checks_moves(mutants: tuple[str, ...], tmp_path: Path) -> None:
    status = "refused" if mutants else "accepted"
    outcome = run_case(Case(1, scenario="members-swapped"), tmp_path, mutants)
    verdict = outcome.verdict
    assert (verdict.status, bool(refusals_of(verdict))) == (status, bool(mutants)), (verdict.reasons, verdict.anomalies)


@pytest.mark.deep
def test_tlc_replays_many_epochs_with_forgotten_deletions(tmp_path: Path) -> None:
    """The time for this is exponential in the number of epochs if a guard of `Enter` has several witnesses."""
    outcome = run_case(Case(1, scenario="members-rolling"), tmp_path)
    verdict = outcome.verdict
    assert verdict.status == "accepted", (verdict.reasons, verdict.anomalies)
