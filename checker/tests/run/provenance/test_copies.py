"""A run records its specs. It is checked against other specs, or against its copies, only on request."""

import hashlib
import json
import os
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from checker.cli.main import app
from checker.errors import Incompatible
from checker.replay.driver import driver_of
from checker.run.provenance import copies
from checker.run.provenance.choice import WhichSpecs, chosen_specs
from checker.run.provenance.copies import COPIES_FILE, snapshot_of, unpacked, write_run_file
from checker.run.run_file import RUN_FORMAT, RunFile, recognised_manifest
from checker.support.resources import release, spec_file, specs
from checker.tests.conftest import LockRun
from checker.tests.run.provenance.old_runs import contents
from checker.trace import manifest as manifests
from checker.verdict import read_verdict

MODEL = """
from pathlib import Path
from checker.history import Check, Model

class Marks(Model):
    def check(self, operations):
        return []

    def check_run(self, run):
        Path("executed").touch()
        return [Check("history")]

MODEL = Marks()
"""


@pytest.fixture
def run(lock: LockRun, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a correct run of the lock that has recorded the specs in ./spec, among them a model in Python."""
    monkeypatch.chdir(tmp_path)
    lock.manifest.write_text('history = "marks.py"\n' + lock.manifest.read_text())
    Path("spec/marks.py").write_text(MODEL)
    lock.turns(1)
    write_run_file(lock.write(), {"manifest": "spec/lock.toml"}, lock.manifest)
    return Path("run")


def checker(command: str) -> Result:
    return CliRunner().invoke(app, command, catch_exceptions=False)


def append(file: str, text: str = "\n") -> None:
    Path(file).write_text(Path(file).read_text() + text)


def forbid_taking() -> None:
    """Change the lock's trace module so that it refuses the run."""
    module = Path("spec/LockTrace.tla")
    module.write_text(module.read_text().replace("Take_was_fence(e) = fence", "Take_was_fence(e) = fence + 100"))


def forge(run: Path, name: str, content: bytes) -> None:
    """Put a file into a run's copies, with a digest that fits."""
    with zipfile.ZipFile(run / COPIES_FILE) as archive:
        files = {each: archive.read(each) for each in archive.namelist()} | {name: content}
    with zipfile.ZipFile(run / COPIES_FILE, "w") as archive:
        for each, its_content in files.items():
            archive.writestr(each, its_content)
    described = json.loads((run / "run.json").read_bytes())
    described["specs"]["digests"][name] = hashlib.sha256(content).hexdigest()
    (run / "run.json").write_text(json.dumps(described))


def test_a_run_records_its_format_its_release_and_each_file_of_its_specs(run: Path) -> None:
    described, files = (
        json.loads((run / "run.json").read_bytes()),
        {path: path.read_bytes() for path in Path("spec").iterdir()},
    )
    assert (described["schema"], described["release"]) == (RUN_FORMAT, release())
    assert described["specs"]["digests"] == {
        path.name: hashlib.sha256(each).hexdigest() for path, each in files.items()
    }
    with zipfile.ZipFile(run / COPIES_FILE) as archive:
        assert {Path("spec", name): archive.read(name) for name in archive.namelist()} == files


def test_the_specs_are_read_and_packed_only_once_for_many_runs(
    run: Path, lock: LockRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = snapshot_of(lock.manifest).archive
    monkeypatch.setattr(manifests, "read", None)
    write_run_file(run, {}, lock.manifest)
    assert snapshot_of(lock.manifest).archive is archive


@pytest.mark.parametrize("name", ["lock.toml", "Lock.tla", "LockTrace.tla", "LockTrace.cfg", "marks.py"])
def test_a_run_whose_specs_have_changed_gets_no_verdict_and_is_left_unchanged(run: Path, name: str) -> None:
    (run / "verdict.json").write_text('{"checks": [{"name": "trace"}]}')
    append(f"spec/{name}")
    before, result = contents(Path()), checker("verify run")
    assert (result.exit_code, contents(Path())) == (2, before)
    assert f"differ in {name}." in result.output and "--specs recorded" in result.output


def test_a_module_that_the_manifest_does_not_use_may_change(run: Path) -> None:
    Path("spec/Other.tla").write_text("---- MODULE Other ----\n====")
    with chosen_specs(run) as chosen:
        assert (chosen.manifest, chosen.notes) == (Path("spec/lock.toml"), ())


def test_the_copies_are_not_used_without_a_request_even_if_there_are_no_other_specs(run: Path) -> None:
    Path("spec").rename("gone")
    result = checker("verify run")
    assert result.exit_code == 2 and "--specs recorded" in result.output
    assert not Path("executed").exists()


@pytest.mark.deep
def test_the_copies_check_a_run_that_the_current_specs_would_refuse(run: Path) -> None:
    forbid_taking()
    Path("spec/marks.py").write_text("raise SystemExit")
    assert checker("verify run --specs recorded").exit_code == 0
    assert Path("executed").exists()


@pytest.mark.deep
@pytest.mark.parametrize("option", ["--manifest spec/lock.toml", "--specs current"])
def test_an_edited_spec_checks_the_run_on_request_and_the_verdict_says_so(run: Path, option: str) -> None:
    forbid_taking()
    assert checker(f"verify run {option}").exit_code == 1
    assert any("differ in LockTrace.tla" in limit for limit in read_verdict(run / "verdict.json").limits)


def alter_digest(run: Path) -> None:
    digest = hashlib.sha256(MODEL.encode()).hexdigest()
    (run / "run.json").write_text((run / "run.json").read_text().replace(digest, "0" * 64))


def use_model_outside(run: Path) -> None:
    text = Path("spec/lock.toml").read_text().replace("marks.py", str(Path("spec/marks.py").absolute()))
    forge(run, "lock.toml", text.encode())


def use_library_outside(run: Path) -> None:
    forge(run, "lock.toml", b'libraries = ["../escaped"]\n' + Path("spec/lock.toml").read_bytes())


def replace_by_pipe(run: Path) -> None:
    (run / COPIES_FILE).unlink()
    os.mkfifo(run / COPIES_FILE)


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (alter_digest, "marks.py does not have the digest"),
        (lambda run: (run / COPIES_FILE).write_text("no archive"), "not a zip file"),
        (lambda run: zipfile.ZipFile(run / COPIES_FILE, "w").close(), "it lacks"),
        (lambda run: forge(run, "../escaped", b""), "outside the copies"),
        (lambda run: forge(run, str(Path("escaped").absolute()), b""), "outside the copies"),
        (use_model_outside, "outside the copies"),
        (use_library_outside, "outside the copies"),
        (replace_by_pipe, "not a regular file"),
    ],
)
def test_damaged_copies_are_not_used_and_write_nothing_outside(
    run: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damage: Callable[[Path], object], reason: str
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    damage(run)
    before, result = contents(Path()), checker("verify run --specs recorded")
    assert (result.exit_code, contents(Path())) == (2, before)
    assert reason in result.output


def test_copies_are_unpacked_only_up_to_a_limit(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copies, "COPIES_BYTES_MAX", 100)
    with pytest.raises(Incompatible, match="more than 100 bytes"), chosen_specs(run, which=WhichSpecs.RECORDED):
        pass


@pytest.mark.deep
@pytest.mark.parametrize("manifest", manifests.in_folder(specs()), ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_the_copies_of_an_installed_manifest_are_complete(manifest: Path, tmp_path: Path) -> None:
    write_run_file(tmp_path, {}, manifest)
    recorded = RunFile.read(tmp_path).specs
    assert recorded is not None
    with unpacked(tmp_path, recorded) as root:
        copied = manifests.read(root / recorded.manifest)
        assert driver_of(copied).checks.not_checked == driver_of(manifests.read(manifest)).checks.not_checked


def test_the_copies_of_a_logs_specs_can_replay_a_change_of_members(tmp_path: Path) -> None:
    (tmp_path / "traces").mkdir()
    (tmp_path / "traces/n1.1.ndjson").write_text('{"event":"Start","schema":3,"cluster_id":"c"}\n{"event":"Enter"}\n')
    write_run_file(tmp_path, {}, spec_file("spec/cache/manifest.toml"))
    with chosen_specs(tmp_path, which=WhichSpecs.RECORDED) as chosen:
        assert recognised_manifest(tmp_path, (), chosen.installed) == chosen.installed / "membership/manifest.toml"
        assert chosen.installed != specs()


@pytest.mark.deep
def test_record_adds_the_specs_to_a_users_run_only_once(run: Path) -> None:
    (run / "run.json").write_text('{"manifest": "spec/lock.toml", "mine": 1}')
    assert checker("verify run --record").exit_code == 0
    assert json.loads((run / "run.json").read_bytes())["mine"] == 1
    append("spec/Lock.tla")
    before = contents(run)
    assert (checker("verify run --record").exit_code, contents(run)) == (2, before)


@pytest.mark.parametrize("folder", ["run", "elsewhere"])
def test_a_verification_without_a_verdict_does_not_overwrite_a_saved_one(run: Path, folder: str) -> None:
    Path(folder).mkdir(exist_ok=True)
    saved = {Path(folder, "verdict.json"): '{"checks": [{"name": "trace"}]}', Path(folder, "report.html"): "accepted"}
    for file, text in saved.items():
        file.write_text(text)
    out = "" if folder == "run" else f"--out {folder}"
    assert checker(f"verify run --tlc-jar mistyped.jar {out}").exit_code == 2
    assert {file: file.read_text() for file in saved} == saved
    assert "mistyped.jar" in read_verdict(Path(folder, "rechecked/verdict.json")).reasons[0]


@pytest.mark.deep
def test_a_saved_verdict_that_cannot_be_read_is_kept(run: Path) -> None:
    (run / "verdict.json").write_text('{"schema": 1, "verdict": "of another layout"}')
    assert checker("verify run").exit_code == 0
    assert "another layout" in (run / "verdict.json").read_text()
