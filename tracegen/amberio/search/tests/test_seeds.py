"""`tracegen sim`: its findings, the runs that it keeps, its output and its exit codes."""

import json
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from tracegen.amberio.cluster.checking import HARNESS
from tracegen.amberio.search.seeds import SeedSearch, run_case
from tracegen.amberio.targets import simulator
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import cases_of
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError

WAIT_S = 30.0


def invoke(*arguments: str) -> tuple[int, str, str]:
    result = CliRunner().invoke(app, ["sim", *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result.exit_code, result.stdout, result.stderr


def test_unmutated_seeds_have_no_finding_and_leave_nothing_behind(tmp_path: Path, is_small: bool) -> None:
    last = 2 if is_small else 6
    code, text, _ = invoke("--seeds", f"1..{last}", "--jobs", "1", "--runs", str(tmp_path / "sim"))
    assert code == 0, text
    assert f"runs        {last} in" in text and "failures    0" in text
    assert f"TLC         {last} runs checked" in text
    assert not (tmp_path / "sim").exists()


@pytest.mark.deep
def test_catching_a_mutant_exits_with_0_and_keeps_the_failing_runs(tmp_path: Path) -> None:
    keep = tmp_path / "sim"
    arguments = ("--seeds", "1..4", "--jobs", "1", "--mutant", "quorum-of-one", "--runs", str(keep))
    code, text, _ = invoke(*arguments)
    assert code == 0, text
    kept = sorted(keep.iterdir())
    assert kept and re.search(f"FAILS .trace[a-z, ]*.; kept in {re.escape(str(kept[0]))}", text)
    assert {"run.json", "scenario.toml", "history.ndjson", "traces"} <= {file.name for file in kept[0].iterdir()}


FAILS = RunResult.of(["n1 does not answer"])
CRASHES = RunResult.of(["ZeroDivisionError"], by=HARNESS)


@pytest.mark.parametrize(
    ("outcomes", "unmutated", "with_mutant"),
    [
        ((), 0, 1),
        ((FAILS,), 1, 0),
        ((CRASHES,), 2, 2),
        ((FAILS, CRASHES), 1, 2),
    ],
)
def test_the_exit_code_shows_whether_a_seed_failed_or_could_not_be_run(
    outcomes: tuple[RunResult, ...], unmutated: int, with_mutant: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SeedSearch, "results", lambda *_: [RunResult.of([]), *outcomes])
    arguments = ("--seeds", "1..3", "--runs", str(tmp_path))
    assert invoke(*arguments)[0] == unmutated
    assert invoke(*arguments, "--mutant", "quorum-of-one")[0] == with_mutant


def test_a_cluster_that_cannot_be_run_is_a_finding(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A timeout in simulated time cannot be caused by a busy machine, so it counts against the server."""

    def stuck(*_: object, **__: object) -> None:
        raise HarnessError("clients still wait 60 s after the load's end")

    monkeypatch.setattr(simulator, "simulate", stuck)
    code, text, _ = invoke("--seeds", "1", "--jobs", "1", "--runs", str(tmp_path))
    assert code == 1
    assert "cluster-1 FAILS (run)" in text and "clients still wait" in text


@pytest.mark.deep
def test_two_processes_give_the_same_results_as_one(tmp_path: Path) -> None:
    def facts(jobs: int) -> list[tuple[int, dict[str, int], dict[str, int]]]:
        outcomes = SeedSearch(tmp_path / str(jobs), jobs=jobs).results(cases_of("cluster", (), range(1, 9)))
        return sorted((one.seed, one.counts, one.injected) for one in outcomes)

    assert facts(2) == facts(1)


@pytest.mark.deep
def test_keep_all_keeps_passing_runs(tmp_path: Path) -> None:
    kept = [
        one for one in SeedSearch(tmp_path, keep_all=True).results(cases_of("cluster", (), range(1, 3))) if one.kept
    ]
    assert 1 <= len(kept) <= 2
    assert all(one.is_adequate and (Path(one.kept) / "run.json").exists() for one in kept)


def test_a_harness_crash_is_reported_and_the_swarm_continues(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise ZeroDivisionError("a bug of ours")

    monkeypatch.setattr(simulator, "simulate", fail)
    outcome = run_case(Case(1), tmp_path)
    assert outcome.is_crash and "a bug of ours" in outcome.found[0]
    code, text, _ = invoke("--seeds", "1..2", "--jobs", "1", "--runs", str(tmp_path))
    assert code == 2
    assert "cluster-2 FAILS (harness)" in text


def test_json_is_all_that_is_printed_on_standard_output(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    outcome = replace(RunResult.of([], {"operations": 200}), injected={"kill": 2}, effective={"kill": 1})
    monkeypatch.setattr(SeedSearch, "results", lambda *_: [outcome])
    code, text, _ = invoke("--seeds", "3", "--json", "--runs", str(tmp_path))
    assert code == 0
    report = json.loads(text)
    assert (report["runs"], report["counts"]["operations"], report["faults"]) == (
        1,
        200,
        {"kill": {"injected": 2, "effective": 1}},
    )
    assert "Evict" in report["reached"]["never"], "a swarm that never evicted says so"


@pytest.mark.deep
def test_the_processes_of_a_swarm_end_with_it_however_it_ends(tmp_path: Path) -> None:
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
        assert sim.stderr is not None and any(b"a minute" in line for line in sim.stderr)  # its workers run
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
