"""`tracegen search` shares its time among the targets, and turns each failure into a test of that bug."""

import json
import os
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from tracegen.backends.child import call_in_child
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.mutants.process import call_with
from tracegen.search import exploration
from tracegen.search.exploration import Exploration
from tracegen.search.regression import fails
from tracegen.systems.amberio.targets.case import Case, RunResult
from tracegen.systems.amberio.targets.table import TARGETS


class FakeRuns:
    """Replaces the simulator and the clock. A run of `model` takes ten seconds, and any other run takes one."""

    def __init__(self) -> None:
        self.cases: list[Case] = []
        self.unavailable = self.crashing = ""

    def monotonic(self) -> float:
        return sum(10 if case.target == "model" else 1 for case in self.cases)

    def call_with(self, mutants: object, alarm: object, function: object, case: Case, *_: object) -> RunResult:
        self.cases.append(case)
        if case.target == self.unavailable:
            raise HarnessError("no FUSE")
        if case.target == self.crashing:
            call_in_child(os._exit, 3)
        return RunResult.of([])


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> FakeRuns:
    monkeypatch.setattr(exploration, "time", runs := FakeRuns())
    monkeypatch.setattr(exploration, "call_with", runs.call_with)
    return runs


def search(directory: Path, *options: str) -> tuple[int, Any]:
    """Run the command, and return its exit code and its JSON."""
    arguments = ["search", "--json", "--jobs=1", f"--tests={directory}", f"--runs={directory}", *options]
    result = CliRunner().invoke(app, arguments, catch_exceptions=False)
    return result.exit_code, json.loads(result.stdout)


def test_each_search_tries_all_targets_from_a_new_first_seed(fake: FakeRuns, tmp_path: Path) -> None:
    code, report = search(tmp_path, "--minutes=1")
    assert (code, report["tests"]) == (0, [])
    assert {case.target for case in fake.cases if case.seed == report["first_seed"]} == TARGETS.keys()
    assert search(tmp_path, "--minutes=1")[1]["first_seed"] != report["first_seed"]


def test_targets_get_equal_time_and_scripts_run_in_turn(fake: FakeRuns, tmp_path: Path) -> None:
    search(tmp_path, "--minutes=1", "--seed=5", "--target=model", "--target=incidents")
    assert [case.seed for case in fake.cases if case.target == "model"] == [5, 6, 7]
    assert len({case.scenario for case in fake.cases if case.target == "incidents"}) == 30


def test_a_target_that_cannot_run_is_reported_while_the_others_go_on(fake: FakeRuns, tmp_path: Path) -> None:
    fake.unavailable = "crash"
    code, report = search(tmp_path, "--minutes=1", "--target=crash", "--target=store")
    assert (code, report["targets"]["crash"]["error"], report["targets"]["store"]["runs"]) == (2, "no FUSE", 59)


def test_a_run_that_ends_its_process_is_a_failure(fake: FakeRuns, tmp_path: Path) -> None:
    fake.crashing = "store"
    code, report = search(tmp_path, "--minutes=0.01", "--seed=5", "--target=store")
    assert code == 1
    assert "replay_seed('store', 5)" in Path(*report["tests"]).read_text()


@pytest.mark.deep  # how far a failure shrinks depends on the speed of the machine
@pytest.mark.parametrize(
    ("target", "mutant", "steps"),
    [
        ("faults", "range-off-by-one", "operations = ["),
        ("model", "range-off-by-one", "Step("),
        ("model-cluster", "promise-lower", "Step("),
        ("cache", "condition-is-not-passed-on", "[workload]"),
        ("volumes", "record-before-extents", "[workload]"),
        ("store", "cold-step-on-old", "replay_seed("),
    ],
)
def test_a_failure_becomes_a_test_that_fails_only_with_the_bug(
    target: str, mutant: str, steps: str, tmp_path: Path
) -> None:
    runs = Exploration([target], 1, tmp_path, tmp_path, [mutant]).results(seconds=3600, jobs=1)
    source = next(run.test for run in islice(runs, 100) if run.test).read_text()
    assert steps in source
    assert (call_with([mutant], fails, source), fails(source)) == (True, False)
