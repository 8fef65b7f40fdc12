"""Runs of S3 clients are replayed through the spec: real processes and simulated ones, with a node killed.

The clients' answers about versions are checked too, so a server that breaks a promise about versions is refused.
"""

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from checker.systems.amberio.model import find_anomalies
from checker.trace.load import load
from integration.support.runs import history, verified
from integration.traces.recombination import MANIFEST, run_of_processes, run_of_simulator

pytestmark = pytest.mark.deep

SCENARIO = "s3-versions"


@pytest.fixture(scope="module", params=[run_of_processes, run_of_simulator], ids=["processes", "simulator"])
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    make: Callable[[Path, str], Path] = request.param
    return make(tmp_path_factory.mktemp("s3") / "run", SCENARIO)


def test_a_run_of_s3_clients_with_versions_is_a_behaviour_of_the_spec(run: Path) -> None:
    verdict = verified(run)
    assert (verdict.status, verdict.anomalies) == ("accepted", [])


@pytest.mark.parametrize("run", [run_of_simulator], indirect=True, ids=["simulator"])
def test_the_workload_covers_each_s3_operation_on_versions(run: Path) -> None:
    succeeded = [each for each in history(run) if each.outcome == "ok"]
    kinds = Counter(each.kind for each in succeeded)
    assert kinds.keys() >= {"put", "mark", "delete", "tag", "copy", "get", "list", "list_versions"}
    assert {each.parts for each in succeeded if each.kind == "put"} == {0, 1}
    assert {each.condition for each in succeeded} >= {"absent", "etag_is"}
    named = [each for each in succeeded if each.kind == "get" and each.of_version]
    statuses = {each.status for each in named}
    assert 200 in statuses and statuses & {404, 405}, "some are there, and some are deleted"
    assert all(each.version == each.generation for each in succeeded if each.versioned)


def test_the_traces_include_versions_delete_markers_and_amendments(run: Path) -> None:
    traces = load(run, MANIFEST)
    changes = map(traces.record, traces.of_kinds({"Claim", "Propose"}))
    applied = {(each["operation"], each["versioned"]) for each in changes if each["outcome"] == "applied"}
    assert applied >= {("put", True), ("mark", True), ("delete", False), ("amend", False)}


@pytest.mark.parametrize("mutant", ["version-not-kept", "newest-version-deleted", "version-ignored"])
def test_clients_see_that_a_server_breaks_a_promise_on_versions(mutant: str, tmp_path: Path) -> None:
    run = run_of_simulator(tmp_path / "run", SCENARIO, mutants=[mutant])
    assert {problem.name for problem in find_anomalies(run)} & {"version-kept", "version-gone", "one-content"}


def test_the_history_check_catches_a_bug_that_the_traces_do_not_show(tmp_path: Path) -> None:
    verdict = verified(run_of_simulator(tmp_path / "run", SCENARIO, mutants=["version-ignored"]))
    assert (verdict.check("trace").status, verdict.check("history").status) == ("accepted", "refused")
