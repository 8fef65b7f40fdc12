"""`tracegen search` shares its time among the targets, and turns each failure into a test of that bug."""

import json
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest
from typer.testing import CliRunner

from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.search import regression
from tracegen.amberio.search.aiming import index
from tracegen.amberio.search.exploration import MeasuredRun
from tracegen.amberio.search.regression import failure_of
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import TARGETS
from tracegen.backends.child import ChildDied
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.search import engine
from tracegen.search.workers import Workers

pytestmark = pytest.mark.gate


class FakeRuns:
    """Replaces the simulator and the clock. A run of `model` takes ten seconds, and any other run takes one."""

    def __init__(self) -> None:
        self.cases: list[Case] = []
        self.unavailable = self.crashing = ""

    def monotonic(self) -> float:
        return sum(10 if case.target == "model" else 1 for case in self.cases)

    def results(self, jobs: Iterable[Any]) -> Iterator[tuple[str, MeasuredRun | HarnessError]]:
        return ((job.name, self._result(job.function.args[0])) for job in jobs)

    def _result(self, case: Case) -> MeasuredRun | HarnessError:
        self.cases.append(case)
        if case.target == self.unavailable:
            return HarnessError("no FUSE")
        if case.target == self.crashing:
            return ChildDied("a worker process died with exit code 3")
        return MeasuredRun(msgspec.structs.replace(RunResult.of([]), cpu_s=10 if case.target == "model" else 1))


@pytest.fixture(autouse=True)
def empty_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index, "user_cache", lambda: tmp_path / "cache")


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> FakeRuns:
    monkeypatch.setattr(engine, "time", runs := FakeRuns())
    monkeypatch.setattr(Workers, "results", runs.results)
    return runs


def search(directory: Path, *options: str) -> tuple[int, Any]:
    """Run the command, and return its exit code and its JSON."""
    arguments = ["search", "--json", "--jobs=1", f"--tests={directory}", f"--runs={directory}", *options]
    result = CliRunner().invoke(app, arguments, catch_exceptions=False)
    return result.exit_code, json.loads(result.stdout)


def test_each_search_has_a_new_first_seed(fake: FakeRuns, tmp_path: Path) -> None:
    code, report = search(tmp_path, "--minutes=1")
    assert (code, report["findings"]) == (0, [])
    assert search(tmp_path, "--minutes=1")[1]["first_seed"] != report["first_seed"]


def test_every_script_runs_before_any_is_repeated(fake: FakeRuns, tmp_path: Path) -> None:
    scripts = sorted(TARGETS["incidents"].scenarios())
    search(tmp_path, f"--max-runs={len(scripts)}", "--target=incidents")
    assert sorted(str(case.scenario) for case in fake.cases) == scripts


def test_the_first_seed_determines_the_runs_of_an_undirected_search(fake: FakeRuns, tmp_path: Path) -> None:
    for _ in range(2):
        search(tmp_path, "--seed=1", "--max-runs=20")
    assert fake.cases[:20] == fake.cases[20:]


@pytest.mark.parametrize("target", ["cluster:faults", "cluster:lookups", "cluster:erasure", "cluster:cache"])
def test_the_written_test_has_the_drawn_scenario(target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def run_case(case: Case, *_: object) -> RunResult:
        repeated.append(case.scenario)
        return RunResult.of([])

    repeated = list[Any]()
    monkeypatch.setattr(regression, "run_case", run_case)
    for seed in range(10):
        failure_of(regression.write_test(Case(seed, target), RunResult.of(["a finding"]), tmp_path).read_text())
        drawn = TARGETS[target].drawn_scenario(seed)
        assert drawn and replace(repeated[-1], description=drawn.description, path=drawn.path) == drawn


def test_a_target_that_cannot_run_is_reported_while_the_others_go_on(fake: FakeRuns, tmp_path: Path) -> None:
    fake.unavailable = "crash"
    code, report = search(tmp_path, "--minutes=1", "--seed=1", "--target=crash", "--target=store")
    assert (code, *report["errors"], report["details"]["store"]["runs"]) == (2, "crash could not be run: no FUSE", 59)


def test_a_run_that_ends_its_process_is_a_failure(fake: FakeRuns, tmp_path: Path) -> None:
    fake.crashing = "store"
    code, report = search(tmp_path, "--fail-fast", "--seed=5", "--target=store")
    assert code == 1
    assert "replay_seed('store', 5)" in Path(report["findings"][0]["test"]).read_text()


@pytest.mark.deep  # how far a failure shrinks depends on the speed of the machine
@pytest.mark.parametrize(
    ("target", "mutant", "steps"),
    [
        ("cluster:faults", "range-off-by-one", "operations = ["),
        ("model", "range-off-by-one", "Step("),
        ("model-cluster", "promise-lower", "Step("),
        ("cluster:cache", "condition-is-not-passed-on", "[workload]"),
        ("volumes", "record-before-extents", "[workload]"),
        ("store", "cold-step-on-old", "replay_seed("),
    ],
)
def test_a_failure_becomes_a_test_that_fails_only_with_the_bug(
    target: str, mutant: str, steps: str, tmp_path: Path
) -> None:
    _, report = search(
        tmp_path, f"--target={target}", f"--mutant={mutant}", "--seed=1", "--max-runs=100", "--fail-fast"
    )
    source = Path(report["findings"][0]["test"]).read_text()
    assert steps in source
    assert call_with([mutant], failure_of, source) and not failure_of(source)


@pytest.mark.deep  # the result depends on the commit, and not only on the tree
def test_an_aimed_search_with_an_empty_cache_blames_the_change(tmp_path: Path) -> None:
    limits = "--seed=1", "--max-runs=100", "--fail-fast", "--no-shrink"
    code, report = search(tmp_path, "--since=HEAD", "--mutant=range-off-by-one", "--target=narrow", *limits)
    assert (code, report["findings"][0]["cause"]) == (1, "the change caused this: the same run passes on HEAD")
