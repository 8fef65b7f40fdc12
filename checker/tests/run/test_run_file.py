"""A run names the manifest that checks it, unless its traces show that they belong to an installed one."""

import json
from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.run.run_file import manifest_of
from checker.support.resources import spec_file


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run").mkdir()
    return tmp_path / "run"


@pytest.mark.parametrize(
    "named", ["lock.toml", "run/lock.toml", "../beside.toml", "spec/../beside.toml", "{}/lock.toml"]
)
def test_a_run_cannot_bring_its_own_manifest(run: Path, named: str) -> None:
    Path("spec").mkdir()
    Path("beside.toml").touch()
    (run / "lock.toml").touch()
    (run / "run.json").write_text(json.dumps({"manifest": named.format(run)}))
    with pytest.raises(CannotCheck, match="--manifest"):
        manifest_of(run)


def test_a_run_cannot_replace_a_manifest_even_as_the_working_directory(
    run: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (run / "spec").mkdir()
    (run / "spec/own.toml").touch()
    monkeypatch.chdir(run)
    with pytest.raises(CannotCheck, match="--manifest"):
        manifest_of(Path())
    (run / "spec/register").mkdir()
    (run / "spec/register/manifest.toml").touch()
    (run / "run.json").write_text('{"manifest": "spec/register/manifest.toml"}')
    assert manifest_of(Path()).read_text()


def test_a_run_chooses_among_the_manifests_of_the_project(run: Path) -> None:
    Path("spec").mkdir()
    for path in (Path("spec/lock.toml"), Path("spec/queue.toml").absolute()):
        path.touch()
        (run / "run.json").write_text(json.dumps({"manifest": str(path)}))
        assert manifest_of(run).samefile(path)


def test_a_shipped_manifest_is_not_the_default_for_other_systems(run: Path) -> None:
    with pytest.raises(CannotCheck, match="no manifest"):
        manifest_of(run)
    (run / "run.json").write_text('{"manifest": "spec/register/manifest.toml"}')
    assert manifest_of(run).is_file()


def test_a_file_of_the_same_name_replaces_a_shipped_manifest_only_if_the_user_gives_it(run: Path) -> None:
    name = Path("spec/register/manifest.toml")
    assert manifest_of(run, name) == spec_file(name)
    name.parent.mkdir(parents=True)
    name.touch()
    (run / "run.json").write_text(json.dumps({"manifest": str(name)}))
    assert (manifest_of(run), manifest_of(run, name)) == (spec_file(name), name)


def test_a_missing_manifest_is_not_replaced_by_another(run: Path) -> None:
    Path("spec").mkdir()
    Path("spec/other.toml").touch()
    (run / "run.json").write_text('{"manifest": "lock.toml"}')
    with pytest.raises(CannotCheck, match=r"lock\.toml"):
        manifest_of(run)


@pytest.mark.parametrize(("event", "spec"), [("Stop", "register"), ("Enter", "membership")])
def test_traces_select_the_shipped_manifest_that_replays_their_events(run: Path, event: str, spec: str) -> None:
    Path("spec").mkdir()
    Path("spec/unrelated.toml").touch()
    (run / "n1.1.ndjson").write_text('{"event":"Start","schema":1,"nodes":["n1"]}\n')
    assert manifest_of(run) == Path("spec/unrelated.toml")
    (run / "n1.1.ndjson").write_text(f'{{"event":"Start","schema":3,"cluster_id":"c"}}\n{{"event":"{event}"}}\n')
    assert manifest_of(run) == spec_file(f"spec/{spec}/manifest.toml")
