"""A run of another release is neither refused nor changed, and the checker says which release can check it."""

import json
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import Incompatible
from checker.run.provenance.choice import current_manifest
from checker.run.provenance.releases import other_release
from checker.run.run_file import RUN_FORMAT
from checker.support.resources import spec_file, specs
from checker.tests.conftest import LockRun
from checker.tests.run.provenance.old_runs import COMMITS, contents, unpack
from checker.trace.checkpoint import CHECKPOINT_FORMAT, ReplayCheckpoint
from checker.verdict import COMPATIBILITY, HISTORY, SCHEMA, TRACE, read_verdict

REGISTER = "spec/register/manifest.toml"
ALIKE = {"5e121704", "6a8c72c2"}
"""The commits whose simulated runs have the same fields."""


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return Path("run")


def without_verdict(command: str) -> str:
    """Run a command of the checker that must exit with 2 and change no file, and return its output."""
    before = contents(Path())
    result = CliRunner().invoke(app, command, catch_exceptions=False)
    assert (result.exit_code, contents(Path())) == (2, before), result.output
    return " ".join(result.output.split())


def change(file: Path, **fields: object) -> None:
    file.write_text(json.dumps(json.loads(file.read_bytes()) | fields))


def renumber_traces(run: Path, schema: int) -> None:
    for file in run.glob("traces/*.ndjson"):
        file.write_text(file.read_text().replace('"schema":1', f'"schema":{schema}', 1))


@pytest.mark.parametrize("commit", COMMITS)
def test_a_run_of_an_earlier_commit_is_left_unchanged_and_the_commit_is_named(run: Path, commit: str) -> None:
    output = without_verdict(f"verify {unpack(commit, run)}")
    assert "earlier release" in output
    assert {each for each in COMMITS if each in output} == (ALIKE if commit in ALIKE else {commit})


@pytest.mark.parametrize(("version", "commit"), [("0.1.0", "5e121704"), ("1.0.0", "6a8c72c2")])
def test_the_version_of_real_nodes_tells_two_commits_apart(run: Path, version: str, commit: str) -> None:
    change(unpack(commit, run) / "run.json", versions={"amberio": version})
    output = without_verdict("verify run")
    assert [each for each in COMMITS if each in output] == [commit]


@pytest.mark.parametrize("commit", COMMITS)
def test_the_trace_folder_of_an_earlier_server_gets_no_verdict(run: Path, commit: str) -> None:
    output = without_verdict(f"verify {unpack(commit, run)}/traces")
    assert "earlier release" in output and commit in output


@pytest.mark.parametrize(
    "command",
    [
        f"verify run --manifest {REGISTER}",
        "verify run --manifest spec/upgrade/manifest.toml",
        "verify run --specs current",
        "verify run --specs recorded",
        "verify run --record",
        "verify run --out run --tlc-jar mistyped.jar",
        "verify run --checkpoint new.json",
        "history run",
        "audit run",
        "explore run",
    ],
)
def test_no_command_checks_an_earlier_run_against_the_installed_specs(run: Path, command: str) -> None:
    unpack("66f85f9b", run)
    assert "66f85f9b" in without_verdict(command)


@pytest.mark.parametrize(("others", "fits"), [(2, True), (3, False)])
def test_the_installed_specs_fit_the_schema_2_unless_a_run_mixes_it_with_3(run: Path, others: int, fits: bool) -> None:
    renumber_traces(unpack("2ea47b6b", run), 2)
    earlier = (run / "traces/n3.1.ndjson").read_bytes()
    renumber_traces(unpack("2ea47b6b", run), others)
    (run / "traces/n3.1.ndjson").write_bytes(earlier)
    assert (other_release(run) == "") == fits


def test_a_single_earlier_trace_among_current_ones_prevents_a_verdict(run: Path) -> None:
    earlier = (unpack("2ea47b6b", run) / "traces/n3.1.ndjson").read_bytes()
    renumber_traces(run, 3)
    assert current_manifest(run) == spec_file(REGISTER)
    (run / "traces/n3.1.ndjson").write_bytes(earlier)
    output = without_verdict("verify run")
    assert "n3.1.ndjson has the trace schema 1" in output and "before and after an upgrade" in output


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"manifest": "spec/volume/manifest.toml", "seed": 7, "problems": []}, id="a log"),
        pytest.param({"manifest": REGISTER, "id": "cluster", "epoch_ms_at_zero_us": 1}, id="a piece"),
    ],
)
def test_an_earlier_run_without_a_first_event_is_recognised_by_its_run_file(
    run: Path, fields: dict[str, object]
) -> None:
    run.mkdir()
    (run / "run.json").write_text(json.dumps(fields))
    assert "earlier release" in without_verdict("verify run")


def test_a_run_file_as_in_the_manual_is_not_taken_for_an_earlier_one(run: Path) -> None:
    run.mkdir()
    (run / "run.json").write_text('{"manifest": "spec/logtiering/manifest.toml", "traces_only": true}')
    assert current_manifest(run) == spec_file("spec/logtiering/manifest.toml")


def test_the_reports_on_an_earlier_run_still_go_where_the_user_asks(run: Path) -> None:
    before = contents(unpack("66f85f9b", run))
    assert CliRunner().invoke(app, "verify run --out elsewhere").exit_code == 2
    assert [check.name for check in read_verdict(Path("elsewhere/verdict.json")).checks] == [COMPATIBILITY]
    assert contents(run) == before


@pytest.mark.deep
def test_other_specs_check_the_traces_of_an_earlier_run_but_todays_model_does_not_judge_its_history(run: Path) -> None:
    saved = (unpack("2ea47b6b", run) / "verdict.json").read_bytes()
    manifest = shutil.copytree(specs(), Path("then")) / "register/manifest.toml"
    manifest.write_text(manifest.read_text().replace('"schema"\nversion = 3', '"schema"\nversion = 1'))
    assert CliRunner().invoke(app, f"verify run --manifest {manifest}").exit_code == 2
    verdict = read_verdict(run / "rechecked/verdict.json")
    assert verdict.check(TRACE).observations and "earlier release" in verdict.check(HISTORY).reasons[0]
    assert (run / "verdict.json").read_bytes() == saved


@pytest.mark.parametrize("command", ["verify", "verify --specs recorded", "history", "audit", "explore"])
@pytest.mark.parametrize("newer", ["run.json", "verdict.json", "traces"])
def test_a_newer_format_is_reported_and_nothing_is_changed(run: Path, command: str, newer: str) -> None:
    renumber_traces(unpack("2ea47b6b", run), 4 if newer == "traces" else 3)
    if newer != "traces":
        change(run / newer, schema={"run.json": RUN_FORMAT, "verdict.json": SCHEMA}[newer] + 1, nodes=3, checks=3)
    assert "is from a later release" in without_verdict(f"{command} run")


def test_a_newer_checkpoint_is_reported(tmp_path: Path) -> None:
    (file := tmp_path / "resume.json").write_text(json.dumps({"version": CHECKPOINT_FORMAT + 1}))
    with pytest.raises(Incompatible, match="later release"):
        ReplayCheckpoint.read(file)


@pytest.mark.gate
def test_traces_of_another_version_than_a_users_manifest_leave_the_run_unchanged(run: Path, lock: LockRun) -> None:
    lock.turns(1)
    lock.write()
    lock.edit("a", lambda text: text.replace('"format": 3', '"format": 4'))
    assert "format is 4" in without_verdict(f"verify run --manifest {lock.manifest}")
