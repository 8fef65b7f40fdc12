"""`tracegen search`, `run` and `shrink` on a plug-in with real processes, real workers and real TLC."""

import json
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner, Result

from checker.verdict import read_verdict
from tracegen.cli.ci_job import run_job
from tracegen.cli.main import app

pytestmark = pytest.mark.gate

SHORT = ("--system=flawed", "--seconds=0", "--fault-seconds=0.1")
SEARCH = ("search", *SHORT, "--seed=1", "--jobs=1")
TRACED = "--set=manifest=manifest.toml"
KNOWN = '[[finding]]\naction = "Recover"\nconjunct = "good"\nreason = "issue 7"\n'


@pytest.fixture(autouse=True)
def beside_the_plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(Path(__file__).with_name("flawed"), tmp_path / "flawed")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))


def tracegen(*arguments: str) -> Result:
    return CliRunner().invoke(app, arguments, catch_exceptions=False)


def report() -> Any:
    return json.loads(Path("runs/search-flawed-1/search.json").read_text())


def until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.05)


def test_runs_are_grouped_by_finding_and_the_saved_scenario_gates_until_the_finding_is_known() -> None:
    Path("flawed/bug").write_text("bad-recovery")
    result = tracegen(*SEARCH, TRACED, "--faults=kill_all", "--max-runs=2", "--tests=flawed/scenarios")
    assert result.exit_code == 1 and "REFUSED: 1 new finding in 2 of 2 runs" in result.stdout, result.output
    assert [each["identity"] for each in report()["findings"]] == [{"action": "Recover", "conjunct": "good"}]
    assert report()["coverage"] == {"Recover": {"all": 0}, "Serve": {"all": 2}}
    assert "further actions, which were not counted" in result.stdout
    Path("known.toml").write_text(KNOWN)
    result = tracegen(*SEARCH, "--max-runs=0", "--known=known.toml")
    assert result.exit_code == 0, result.output
    assert "NO NEW FINDING: 1 run ended; 1 known finding matched, and left 1 of 3 events unchecked" in result.stdout


@pytest.mark.deep
def test_a_correct_system_is_accepted_in_ci_with_what_was_never_reached() -> None:
    command = " ".join(("tracegen", *SEARCH, TRACED, "--faults=pause", "--max-runs=2"))
    assert run_job(command, Path("runs")) == 0
    assert "never reached: Recover, Compact" in Path("runs/summary.md").read_text()
    assert {each.name for each in Path("runs/search-flawed-1").iterdir()} == {"search.json", "junit.xml"}


@pytest.mark.deep
def test_required_actions_count_over_a_search_whose_kept_runs_can_be_checked_again_and_audited() -> None:
    manifest = Path("flawed/manifest.toml")
    manifest.write_text(f'required_actions = ["Recover", "Serve"]\n{manifest.read_text()}')
    Path("flawed/scenarios").mkdir()
    Path("flawed/scenarios/kill.toml").write_text(
        'name = "kill"\ndescription = "-"\nduration_s = 0\nrotation = { faults = ["kill"], for_s = 0.1 }\n'
    )
    result = tracegen(*SEARCH, TRACED, "--faults=pause", "--max-runs=1", "--keep", "--require-action=Compact")
    assert (result.exit_code, report()["results"]) == (2, {"accepted": 2}), result.output
    assert re.findall(r"required\s+action\s+([\w.]+)", result.stdout) == ["Compact"]
    search = Path(report()["directory"])
    assert [(search / name / "disks").exists() for name in report()["kept"]] == [False, False]
    again = tracegen("replay", "--check-only", str(search / "flawed-1"), "--system=flawed", TRACED)
    assert again.exit_code == 0, again.output
    assert run_job(f"checker audit {search} --manifest {manifest}", Path("audit")) == 1
    assert "Compact" in Path("audit/junit.xml").read_text()


@pytest.mark.deep
def test_the_fixture_fails_for_a_finding_that_is_not_the_known_one(search_system: Callable[..., object]) -> None:
    Path("known.toml").write_text(KNOWN)
    options = {"bug": "bad-service", "manifest": "manifest.toml"}
    with pytest.raises(pytest.fail.Exception, match=r"(?s)finding +Serve: good.*no run matched .* Recover: good"):
        search_system("flawed", 1, known="known.toml", options=options, faults=["kill"], seconds=0, fault_seconds=0.1)


def test_a_search_of_a_system_that_does_not_start_gives_up_with_the_reason() -> None:
    Path("flawed/server.py").write_text("raise SystemExit('no licence')")
    result = tracegen(*SEARCH, "--max-runs=20")
    assert (result.exit_code, report()["results"]) == (2, {"unchecked": 3})
    assert "no licence" in result.stdout and result.stdout.endswith("no run could be checked\n")


@pytest.mark.parametrize(
    "number",
    [signal.SIGINT, *(pytest.param(each, marks=pytest.mark.deep) for each in (signal.SIGTERM, signal.SIGKILL))],
)
def test_an_interrupted_search_keeps_its_findings_and_leaves_no_process(number: signal.Signals) -> None:
    Path("flawed/scenarios").mkdir()
    Path("flawed/scenarios/old.toml").write_text(
        'name = "old"\ndescription = "-"\nduration_s = 0\noptions = { bug = "exits", ready_s = "0.5" }\n'
        'rotation = { faults = ["kill"], for_s = 0.1 }\n'
    )
    command = [sys.executable, "-m", "tracegen", *SEARCH, "--seconds=3000", "--faults=none"]
    pids = Path("runs/search-flawed-1/flawed-1/disks/n1/pids")
    with subprocess.Popen(command, preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)) as search:
        try:
            until(pids.with_name("k").exists)
            node = Path("/proc", pids.read_text().strip())
            worker = Path("/proc", (node / "stat").read_text().split()[3])
        finally:
            search.send_signal(number)
    if number == signal.SIGKILL:
        until(lambda: not (worker / "cwd").exists())
    else:
        assert (search.returncode, report()["unfinished"], pids.exists()) == (1, "the search was interrupted", False)
    assert not node.exists() and not (worker / "cwd").exists()
    assert Path(report()["findings"][0]["test"]).is_file()


@pytest.mark.deep
@pytest.mark.parametrize(
    ("bug", "symptom"),
    [("no-writes", "no write was acknowledged"), ("no-reads", "no read succeeded"), ("exits", "the journal is torn")],
)
def test_a_system_that_does_not_serve_again_is_refused(bug: str, symptom: str) -> None:
    result = tracegen("run", *SHORT, "--faults=kill", f"--set=bug={bug}", "--set=ready_s=0.7", "--out=r")
    (anomaly,) = read_verdict(Path("r/verdict.json")).anomalies
    assert (result.exit_code, anomaly.name) == (1, "not-recovered") and symptom in anomaly.explanation


def test_a_node_that_fails_only_its_final_reads_is_refused() -> None:
    plugin = Path("flawed/system.py")
    plugin.write_text(plugin.read_text().replace('insist("read", session.key("k"))', 'insist("read", "lost")'))
    result = tracegen("run", *SHORT, "--faults=kill", "--set=ready_s=1")
    assert result.exit_code == 1 and "findings   not-recovered: a node served no read" in result.stdout, result.output


@pytest.mark.deep
def test_a_late_recovery_is_only_a_note() -> None:
    result = tracegen("run", *SHORT, "--faults=kill", "--set=bug=exits-once")
    assert result.exit_code == 0 and "n1 recovered late" in result.stdout, result.output


def test_a_system_that_has_never_served_gets_no_verdict() -> None:
    result = tracegen("run", *SHORT, "--set=bug=never-serves", "--set=ready_s=0.2", "--out=r")
    assert result.exit_code == 2, result.output
    again = tracegen("shrink", "r", "--system=flawed", "--set=bug=never-serves", "--set=ready_s=0.2")
    assert "could not be checked" in again.stderr


@pytest.mark.deep
def test_a_failure_to_recover_from_kill_all_is_shrunk_without_repeating_the_drawn_options() -> None:
    options = ("--set=bug=no-writes", "--set=ready_s=0.7")
    assert tracegen("run", *SHORT, *options, "--set=size=small", "--faults=pause,kill_all", "--out=r").exit_code == 1
    result = tracegen("shrink", "r", "--system=flawed", *options, "--tries=1")
    assert result.exit_code == 0 and "2 faults shrank to 1" in result.stdout, result.output
    assert 'size = "small"' in Path("r/shrunk.toml").read_text()


@pytest.mark.deep
def test_another_refusal_is_not_taken_for_the_same_finding() -> None:
    Path("flawed/bug").write_text("bad-recovery")
    assert tracegen("run", *SHORT, TRACED, "--faults=kill", "--out=r").exit_code == 1
    Path("flawed/bug").write_text("bad-service")
    result = tracegen("shrink", "r", "--system=flawed", TRACED, "--tries=1")
    assert result.exit_code == 2 and "had `Recover: good` (the last was refused: Serve: good)" in result.stderr
