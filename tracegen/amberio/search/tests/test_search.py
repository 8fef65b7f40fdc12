"""`tracegen search` shares its time among the targets, and turns each failure into a test of that bug."""

import json
import random
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tracegen.amberio.search.guidance import Guide
from typer.testing import CliRunner

from tracegen.amberio.model.state import State
from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search import regression
from tracegen.amberio.search.regression import fails
from tracegen.amberio.targets import plans
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.model import generator_of, setup_of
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
        self.unavailable = self.crashing = self.fruitful = ""

    def monotonic(self) -> float:
        return sum(10 if case.target == "model" else 1 for case in self.cases)

    def results(self, jobs: Iterable[Any]) -> Iterator[tuple[str, RunResult | HarnessError]]:
        return ((job.name, self._result(*job.function.args)) for job in jobs)

    def _result(self, case: Case) -> RunResult | HarnessError:
        self.cases.append(case)
        if case.target == self.unavailable:
            return HarnessError("no FUSE")
        if case.target == self.crashing:
            return ChildDied("a worker process died with exit code 3")
        reached = frozenset({("Ship", case.name)} if case.target == self.fruitful else ())
        return msgspec.structs.replace(RunResult.of([]), cpu_s=10 if case.target == "model" else 1, reached=reached)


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


def test_each_search_tries_all_targets_from_a_new_first_seed(fake: FakeRuns, tmp_path: Path) -> None:
    code, report = search(tmp_path, "--minutes=30")
    assert (code, report["findings"]) == (0, [])
    assert {case.target for case in fake.cases if case.seed == report["first_seed"]} == TARGETS.keys()
    assert search(tmp_path, "--minutes=1")[1]["first_seed"] != report["first_seed"]


def test_every_script_runs_before_any_is_repeated(fake: FakeRuns, tmp_path: Path) -> None:
    scripts = sorted(TARGETS["incidents"].scenarios())
    search(tmp_path, f"--max-runs={len(scripts)}", "--target=incidents")
    assert sorted(str(case.scenario) for case in fake.cases) == scripts


def test_new_coverage_earns_time_and_variations_but_others_keep_their_floor(fake: FakeRuns, tmp_path: Path) -> None:
    fake.fruitful = "cluster:faults"
    search(tmp_path, "--cpu-minutes=1", "--seed=1", "--target=cluster:faults", "--target=cluster:erasure")
    assert Counter(case.target for case in fake.cases) == {"cluster:faults": 39, "cluster:erasure": 21}
    assert {case.target for case in fake.cases if case.scenario} == {"cluster:faults"}


def test_a_fork_keeps_the_first_steps_of_a_sequence() -> None:
    def steps(case: Case) -> list[str]:
        state = State(frozenset(setup_of(case).features), ("n1",))
        return [repr(step) for each in generator_of(case).seeded_sequence(lambda: state) for step in each]

    plan = plans.forked(random.Random(1), parent := Case(1, "model", "tags"), seed=2)
    before, after, kept = steps(parent), steps(Case(2, "model", plan=plan)), plan.forks[0][0]
    assert before[:kept] == after[:kept] and before != after


@pytest.mark.parametrize(
    "target",
    [
        "cluster:faults",
        "cluster:lookups",
        "cluster:erasure",
        "cluster:cache",
        "cluster:glitches",
        "cluster:corners",
        "model",
    ],
)
def test_the_written_test_repeats_a_varied_case(target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def essence(case: Case) -> object:
        if isinstance(case.scenario, AmberioScenario):
            return case.seed, replace(case.scenario, description="", path=Path())
        return case

    def run_case(case: Case, *_: object) -> RunResult:
        repeated.append(case)
        return RunResult.of([])

    guide, repeated = Guide(1), list[Case]()
    monkeypatch.setattr(regression, "run_case", run_case)
    for _ in range(40):
        case = guide.next_case(target)
        guide.report(case, msgspec.structs.replace(RunResult.of([]), reached=frozenset({("Ship", case.name)})))
        fails(regression.write_test(case, RunResult.of(["a finding"]), tmp_path).read_text())
        assert essence(repeated[-1]) == essence(case)
    assert any(case.scenario or case.plan for case in repeated)


def test_a_target_that_cannot_run_is_reported_while_the_others_go_on(fake: FakeRuns, tmp_path: Path) -> None:
    fake.unavailable = "crash"
    code, report = search(tmp_path, "--minutes=1", "--target=crash", "--target=store")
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
    assert (call_with([mutant], fails, source), fails(source)) == (True, False)
