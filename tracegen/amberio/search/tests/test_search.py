"""`tracegen search` shares its time among the targets, and turns each failure into a test of that bug."""

import json
import runpy
import signal
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from typer.testing import CliRunner

from checker.verdict.identity import Identity
from tracegen.amberio.model.patterns import ANY
from tracegen.amberio.model.steps import Moment, Step
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search import exploration, regression, repeating
from tracegen.amberio.search.aiming import index
from tracegen.amberio.search.exploration import MeasuredRun
from tracegen.amberio.search.profiles import Profile
from tracegen.amberio.search.repeating import Failure, run_pytest
from tracegen.amberio.sequences import run as sequences
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.workload import as_test
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import TARGETS
from tracegen.backends.child import ChildDied
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.search import engine
from tracegen.search.workers import Workers

pytestmark = pytest.mark.gate


def identities(*problems: str) -> frozenset[Identity]:
    return frozenset(RunResult.of(problems).verdict.findings)


DEATH = ChildDied("a worker process died with exit code 3")
CRASH = frozenset(repeating.crashed(DEATH).verdict.findings)


class FakeRuns:
    """Replaces the simulator and the clock. A run of `model` takes ten seconds, and any other run takes one."""

    def __init__(self) -> None:
        self.cases: list[Case] = []
        self.unavailable = self.crashing = ""
        self.problems: list[str] = []

    def monotonic(self) -> float:
        return sum(10 if case.target == "model" else 1 for case in self.cases)

    def results(self, jobs: Iterable[Any]) -> Iterator[tuple[str, Any]]:
        for job in jobs:
            is_run = job.function.func is exploration._run
            yield job.name, self._result(job.function.args[0]) if is_run else job.function(Path())

    def _result(self, case: Case) -> MeasuredRun | HarnessError:
        self.cases.append(case)
        if case.target == self.unavailable:
            return HarnessError("no FUSE")
        if case.target == self.crashing:
            return DEATH
        return MeasuredRun(
            msgspec.structs.replace(RunResult.of(self.problems), cpu_s=10 if case.target == "model" else 1)
        )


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


def run_source(source: str, directory: Path) -> None:
    (file := directory / "regression.py").write_text(source)
    (test,) = (value for name, value in runpy.run_path(str(file)).items() if name.startswith("test_"))
    test()


@pytest.mark.deep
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
def test_the_written_test_has_the_scenario_of_the_run_in_the_same_order(
    target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_case(case: Case, *_: object) -> RunResult:
        assert isinstance(case.scenario, AmberioScenario)
        simulated.append((case.seed, case.scenario, list(case.scenario.workload.mix)))
        return RunResult.of([])

    simulated = list[object]()
    for module in (exploration, regression):
        monkeypatch.setattr(module, "run_case", run_case)
    monkeypatch.setattr(signal, "alarm", lambda _: 0)
    for case in map(Profile(target).case, range(5)):
        exploration._run(case, None, tmp_path)
        (source,) = regression.whole_tests(case, RunResult.of(["a finding"]))
        run_source(source, tmp_path)
        assert simulated.pop() == simulated.pop()


def test_a_step_with_a_time_that_the_model_does_not_know_can_be_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replayed = list[Step]()
    monkeypatch.setattr(sequences, "replay", lambda _, *steps: replayed.extend(steps))
    run_source(as_test(Setup(1), [Step(1, "alice", "s3:GetObject", IfModifiedSince=Moment(0, ANY))]), tmp_path)
    assert [step.parameters for step in replayed] == [{"IfModifiedSince": Moment(0, ANY)}]


TOY = """import os, sys
from checker.verdict import Anomaly
from tracegen.amberio.cluster.checking import FailedRun
from tracegen.amberio.mutants.process import mutants_here

def test_toy():
    {}
"""


@pytest.mark.parametrize(
    ("body", "findings"),
    [
        ("assert 'impl' not in sys.modules", identities()),
        ("raise FailedRun('', [Anomaly('problem', *mutants_here())])", identities("range-off-by-one")),
        pytest.param("gone", identities("NameError: name 'gone' is not defined"), marks=pytest.mark.deep),
        pytest.param("os._exit(3)", CRASH, marks=pytest.mark.deep),
    ],
)
def test_pytest_runs_in_a_new_process_with_the_mutants(body: str, findings: set[Identity], tmp_path: Path) -> None:
    (file := tmp_path / "test_toy.py").write_text(TOY.format(body))
    assert run_pytest(file, ["range-off-by-one"]).findings == findings


@pytest.mark.parametrize(
    ("shown", "expected"),
    [
        ({"steps": "a b", "seed": "a b", "small": "a b"}, ["small", "small"]),
        ({"steps": "a b", "seed": "a b", "small": "a"}, ["small", "steps"]),
        ({"steps": "a b", "seed": "a b", "small": "c"}, ["steps", "steps"]),
        ({"steps": "", "seed": "a b", "small": ""}, ["seed", "seed"]),
        ({"steps": "b", "seed": "c", "small": ""}, ["", "steps"]),
        ({"steps": "", "seed": "", "small": "a b"}, ["", ""]),
    ],
)
def test_only_a_test_that_shows_its_finding_is_written(
    shown: dict[str, str], expected: list[str], fake: FakeRuns, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def toy_pytest(file: Path, _: object) -> Failure:
        return Failure(file, identities(*shown[file.read_text()].split()), "")

    fake.problems = ["a", "b"]
    monkeypatch.setattr(repeating, "run_pytest", toy_pytest)
    monkeypatch.setattr(signal, "alarm", lambda _: 0)
    monkeypatch.setattr("tracegen.amberio.search.simulated.whole_tests", lambda *_: iter(["steps", "seed"]))
    monkeypatch.setattr("tracegen.amberio.search.simulated.shrunk_tests", lambda *_: iter(["small"]))
    (earlier := tmp_path / "test_store_5.py").write_text("of an earlier search")
    code, report = search(tmp_path, "--max-runs=1", "--seed=5", "--target=store")
    tests = [each["test"] for each in report["findings"]]
    assert (code, [test and Path(test).read_text() for test in tests]) == (1, expected)
    assert ["does not recur" in each["no_test"] for each in report["findings"]] == [not test for test in tests]
    assert set(tmp_path.glob("*.py")) == {earlier, *map(Path, filter(None, tests))}
    assert earlier.read_text() == "of an earlier search"


def test_an_interruption_keeps_the_finding_but_no_untried_test(
    fake: FakeRuns, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake.problems = ["a"]
    monkeypatch.setattr(repeating, "run_pytest", lambda *_: signal.raise_signal(signal.SIGINT))
    code, report = search(tmp_path, "--max-runs=1", "--target=store")
    assert (code, report["findings"][0]["test"], list(tmp_path.glob("*.py"))) == (1, "", [])


def test_a_target_that_cannot_run_is_reported_while_the_others_go_on(fake: FakeRuns, tmp_path: Path) -> None:
    fake.unavailable = "crash"
    code, report = search(tmp_path, "--minutes=1", "--seed=1", "--target=crash", "--target=store")
    assert (code, *report["errors"], report["details"]["store"]["runs"]) == (2, "crash could not be run: no FUSE", 59)


def test_a_run_that_ends_its_process_is_a_failure(
    fake: FakeRuns, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repeating, "run_pytest", lambda file, _: Failure(file, CRASH, ""))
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
        ("model-cluster", "range-off-by-one", "Step("),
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
    file = Path(report["findings"][0]["test"])
    assert steps in file.read_text()
    assert run_pytest(file, [mutant]).findings and run_pytest(file, []).message == "the test passes"


@pytest.mark.deep  # the result depends on the commit, and not only on the tree
def test_an_aimed_search_with_an_empty_cache_blames_the_change(tmp_path: Path) -> None:
    limits = "--seed=1", "--max-runs=100", "--fail-fast", "--no-shrink"
    code, report = search(tmp_path, "--since=HEAD", "--mutant=range-off-by-one", "--target=narrow", *limits)
    assert (code, report["findings"][0]["cause"]) == (1, "the change caused this: the same run passes on HEAD")
