"""A run names the manifest that judges it; the checker has none of its own."""

from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.run_file import manifest_of


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run").mkdir()
    return tmp_path / "run"


def test_a_manifest_in_the_run_is_preferred_to_one_in_the_working_directory(run: Path) -> None:
    (run / "run.json").write_text('{"manifest": "lock.toml"}')
    for folder in (Path(), run):
        (folder / "lock.toml").touch()
        assert manifest_of(run) == folder / "lock.toml"


def test_a_shipped_manifest_is_used_only_if_the_run_names_it(run: Path) -> None:
    with pytest.raises(CannotCheck, match="no manifest"):
        manifest_of(run)
    (run / "run.json").write_text('{"manifest": "spec/register.toml"}')
    assert manifest_of(run).is_file()


def test_a_missing_manifest_is_not_replaced_by_another(run: Path) -> None:
    Path("spec").mkdir()
    Path("spec/other.toml").touch()
    (run / "run.json").write_text('{"manifest": "lock.toml"}')
    with pytest.raises(CannotCheck, match=r"lock\.toml does not exist"):
        manifest_of(run)
