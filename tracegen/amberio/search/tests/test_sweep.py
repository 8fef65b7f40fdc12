"""`tracegen sim`: its findings, the runs that it keeps, its output and its exit codes."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from checker.verdict import Verdict, run_check
from tracegen.amberio.cluster.checking import HARNESS
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.search.sweep import Sweep
from tracegen.amberio.targets import simulator
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.backends.child import ChildDied
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.search.workers import Job, Workers

WAIT_S = 30.0


def invoke(*arguments: str) -> tuple[int, str, str]:
    result = CliRunner().invoke(app, ["sim", *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result.exit_code, result.stdout, result.stderr


Script = Callable[..., None]
PASSES = RunResult.of([])
FAILS = RunResult.of(["n1 does not answer"])
CRASHES = RunResult.of(["ZeroDivisionError"], by=HARNESS)
INADEQUATE = RunResult(verdict=Verdict(checks=[run_check((), ["no fault took effect"])]))


@pytest.fixture
def script(monkeypatch: pytest.MonkeyPatch) -> Script:
    """Return a function that sets the results of the next sweep's runs. A failing one leaves a directory."""

    def set_results(*scripted: RunResult | HarnessError) -> None:
        def results(self: Workers, jobs: Iterable[Job[RunResult]]) -> Iterator[tuple[str, RunResult | HarnessError]]:
            for job, result in zip(jobs, scripted, strict=False):
                if isinstance(result, RunResult) and result.found:
                    (self.runs / job.name).mkdir(exist_ok=True)
                    yield job.name, replace(result, kept=str(self.runs / job.name))
                else:
                    yield job.name, result

        monkeypatch.setattr(Workers, "results", results)
        monkeypatch.setattr(Sweep, "write_test", lambda _, run, *__: run / "test.py")

    return set_results


@pytest.mark.deep
def test_unmutated_seeds_have_no_finding_and_leave_only_the_reports(tmp_path: Path) -> None:
    code, text, _ = invoke("--seeds", "1..2", "--jobs", "1", "--runs", str(tmp_path), "--json")
    report = json.loads(text)
    assert code == 0 and sum(report["results"].values()) == 2, text
    assert report["coverage"]["Accept"] and report["details"]["counted"]["operations"]
    assert {file.name for file in tmp_path.iterdir()} == {"search.json", "junit.xml"}


@pytest.mark.deep
def test_a_caught_mutant_exits_with_0_and_leaves_its_run_and_a_shrunk_test(tmp_path: Path) -> None:
    code, text, _ = invoke("--seeds", "1..2", "--mutant", "quorum-of-one", "--runs", str(tmp_path), "--json")
    finding = json.loads(text)["findings"][0]
    assert code == 0 and finding["test"].endswith("_shrunk.py") and Path(finding["test"]).exists(), text
    kept = {file.name for file in (tmp_path / finding["kept"][0]).iterdir()}
    assert {"run.json", "scenario.toml", "history.ndjson", "traces"} <= kept


@pytest.mark.parametrize(
    ("results", "unmutated", "with_mutant"),
    [
        ((PASSES, PASSES), 0, 1),
        ((PASSES, INADEQUATE), 0, 1),
        ((INADEQUATE, INADEQUATE), 2, 2),
        ((PASSES, FAILS), 1, 0),
        ((PASSES, ChildDied("the worker has died")), 2, 2),
        ((PASSES, CRASHES), 2, 2),
        ((FAILS, CRASHES), 1, 2),
        ((PASSES, HarnessError("FUSE is missing")), 2, 2),
    ],
)
def test_the_exit_code_shows_whether_a_seed_failed_or_could_not_be_run(
    results: tuple[RunResult | HarnessError, ...], unmutated: int, with_mutant: int, tmp_path: Path, script: Script
) -> None:
    script(*results)
    arguments = ("--seeds", "1..2", "--runs", str(tmp_path), "--no-shrink")
    assert invoke(*arguments)[0] == unmutated
    assert invoke(*arguments, "--mutant", "quorum-of-one")[0] == with_mutant


def test_every_failing_seed_is_named_and_the_first_three_of_a_finding_are_kept(tmp_path: Path, script: Script) -> None:
    script(PASSES, *5 * [FAILS])
    report = json.loads(invoke("--seeds", "1..6", "--runs", str(tmp_path), "--no-shrink", "--json")[1])
    assert report["refused"] == [f"cluster-{seed}" for seed in range(2, 7)]
    assert [each["shrink_command"] for each in report["findings"]] == [f"tracegen shrink {tmp_path}/cluster-2"]
    assert sorted(each.name for each in tmp_path.glob("cluster-*")) == report["refused"][:3]


def test_a_seed_that_passes_now_leaves_the_failing_run_of_an_earlier_sweep(tmp_path: Path, script: Script) -> None:
    for result in (FAILS, PASSES):
        script(result)
        invoke("--seeds", "1", "--runs", str(tmp_path), "--no-shrink")
    assert (tmp_path / "cluster-1").exists()


def test_a_run_without_a_directory_is_not_reported_as_kept(tmp_path: Path, script: Script) -> None:
    script(PASSES)
    assert json.loads(invoke("--seeds", "1", "--runs", str(tmp_path), "--keep-all", "--json")[1])["kept"] == []


def test_a_sweep_that_gives_up_counts_the_seeds_left_and_ranks_none(tmp_path: Path, script: Script) -> None:
    script(*9 * [CRASHES])
    (ranking := tmp_path / "best.txt").write_text("7\n")
    code, text, _ = invoke("--seeds", "1..9", "--runs", str(tmp_path), "--rank", str(ranking))
    assert (code, ranking.read_text()) == (2, "7\n") and "6 runs not made" in text


def test_a_mutant_stays_caught_if_the_shrinking_is_interrupted(
    tmp_path: Path, script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    script(FAILS)
    monkeypatch.setattr(Sweep, "shrinking", lambda *_: signal.raise_signal(signal.SIGINT))
    assert invoke("--seeds", "1", "--runs", str(tmp_path), "--mutant", "quorum-of-one")[0] == 0


def test_two_scenarios_that_would_share_a_directory_are_refused() -> None:
    with pytest.raises(HarnessError, match="two scenarios would be kept as cluster-quiet-1"):
        Sweep([Case(1, scenario="a/quiet.toml"), Case(1, scenario="b/quiet.toml")])


@pytest.mark.parametrize(("error", "by"), [(HarnessError, "run"), (ZeroDivisionError, HARNESS)])
def test_an_error_in_a_simulation_is_a_result_of_its_case(
    error: type[Exception], by: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A timeout in simulated time cannot be caused by a busy machine, so it counts against the server."""

    def fail(*_: object, **__: object) -> None:
        raise error("clients still wait")

    monkeypatch.setattr(simulator, "simulate", fail)
    result = run_case(Case(1), tmp_path)
    assert result.by == (by,) and "clients still wait" in result.found[0]


@pytest.mark.deep
def test_two_processes_count_and_keep_the_same_runs_as_one(tmp_path: Path) -> None:
    def facts(jobs: str) -> tuple[object, ...]:
        arguments = ("--seeds", "1..4", "--jobs", jobs, "--keep-all", "--json", "--runs", str(tmp_path / jobs))
        report = json.loads(invoke(*arguments)[1])
        kept = sorted(file.parent.name for file in (tmp_path / jobs).glob("*/run.json"))
        assert kept == sorted(report["kept"]) and len(kept) == report["results"]["accepted"]
        return kept, report["details"], report["coverage"]

    assert facts("2") == facts("1")


@pytest.mark.deep
def test_the_processes_of_a_sweep_end_with_it_however_it_ends(tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-m",
        "tracegen",
        "sim",
        "--seeds",
        "1..9999",
        "--target",
        "store",
        "--jobs",
        "2",
        "--runs",
        str(tmp_path),
    ]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, start_new_session=True) as sim:
        assert sim.stderr is not None and any(b"new finding" in line for line in sim.stderr)  # its workers run
        sim.kill()
    end_s = time.monotonic() + WAIT_S
    while of_session(sim.pid):
        assert time.monotonic() < end_s, of_session(sim.pid)
        time.sleep(0.1)


def of_session(leader: int) -> list[str]:
    """Return the pids of a session's processes, except zombies."""
    listed = subprocess.run(["ps", "-e", "-o", "sess=,stat=,pid="], capture_output=True, text=True, check=True)
    lines = (line.split() for line in listed.stdout.splitlines())
    return [pid for session, state, pid in lines if int(session) == leader and not state.startswith("Z")]


def test_an_empty_list_of_seeds_is_an_error(tmp_path: Path) -> None:
    code, _, text = invoke("--seeds", "", "--runs", str(tmp_path))
    assert code == 2 and "--seeds is ''" in text
