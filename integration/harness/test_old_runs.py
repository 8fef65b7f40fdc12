"""The commands of the harness leave the runs of other releases alone, and a run of today records its specs."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.run.provenance.copies import snapshot_of
from checker.run.run_file import RUN_FORMAT, RunFile
from checker.support.resources import release, spec_file
from checker.tests.run.provenance.old_runs import COMMITS, contents, unpack
from checker.verdict import read_verdict
from integration.stability.commits import Commit
from tracegen.amberio import MANIFEST_NAME
from tracegen.cli.main import app


def tracegen(*arguments: object) -> tuple[int, str]:
    result = CliRunner().invoke(app, list(map(str, arguments)), catch_exceptions=False)
    return result.exit_code, " ".join(result.output.split())


@pytest.mark.gate
@pytest.mark.parametrize("command", ["replay --check-only", "shrink"])
@pytest.mark.parametrize("commit", COMMITS)
def test_an_earlier_run_is_neither_checked_nor_changed(commit: str, command: str, tmp_path: Path) -> None:
    before = contents(unpack(commit, tmp_path))
    code, output = tracegen(*command.split(), tmp_path)
    assert (code, contents(tmp_path)) == (2, before)
    assert "earlier release" in output and commit in output


@pytest.mark.gate
@pytest.mark.parametrize("command", ["replay", "replay --check-only", "shrink"])
def test_a_run_of_a_newer_format_is_reported_and_nothing_is_changed(command: str, tmp_path: Path) -> None:
    (unpack("2ea47b6b", tmp_path / "run") / "run.json").write_text(json.dumps({"schema": RUN_FORMAT + 1, "mutants": 1}))
    before = contents(tmp_path)
    code, output = tracegen(*command.split(), tmp_path / "run")
    assert (code, contents(tmp_path)) == (2, before)
    assert "later release" in output


@pytest.mark.gate
def test_a_new_run_records_its_specs_and_keeps_its_verdict_if_a_later_check_reaches_none(tmp_path: Path) -> None:
    scenario, run = unpack("2ea47b6b", tmp_path / "old") / "scenario.toml", tmp_path / "run"
    assert tracegen("run", scenario, "--backend=sim", "--out", run)[0] == 0
    recorded = RunFile.read(run)
    assert (recorded.release, recorded.specs) == (release(), snapshot_of(spec_file(MANIFEST_NAME)).record)
    (run / "traces/n1.1.ndjson").write_text("")
    assert tracegen("replay", "--check-only", run)[0] == 2
    assert read_verdict(run / "verdict.json").status == "accepted"


@pytest.mark.deep
@pytest.mark.parametrize("commit", COMMITS)
def test_a_run_that_a_commit_records_now_is_not_refused_and_that_commit_still_accepts_it(
    commit: str, tmp_path: Path
) -> None:
    def python(*arguments: str, tree: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
        command = [*tree, sys.executable, "-m", *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)

    tree, scenario = (
        ("env", f"PYTHONPATH={Commit(commit).tree()}"),
        unpack(commit, tmp_path / "fixture") / "scenario.toml",
    )
    ended = python("tracegen", "run", str(scenario), "--backend=sim", "--seed=2", "--out=run", tree=tree)
    assert ended.returncode == 0, ended
    before = contents(tmp_path / "run")
    for path in ("run", "run/traces"):
        ended = python("checker", "verify", path)
        assert (ended.returncode, contents(tmp_path / "run")) == (2, before)
        assert "earlier release" in ended.stdout and commit in ended.stdout
    assert (ended := python("checker", "verify", "run", tree=tree)).returncode == 0, ended
