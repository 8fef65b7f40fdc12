"""A CI job runs in a checkout that may come from a stranger's pull request."""

from pathlib import Path

import pytest

from checker.errors import CannotCheck
from tracegen.cli.ci_job import SUMMARY, run_job


@pytest.fixture
def outside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "checkout").mkdir()
    monkeypatch.chdir(tmp_path / "checkout")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    (tmp_path / "outside").mkdir()
    return tmp_path / "outside"


def test_links_in_the_place_of_reports_are_replaced(outside: Path) -> None:
    Path("reports").mkdir()
    for name in (SUMMARY, "junit.xml"):
        Path("reports", name).symlink_to(outside / name)
    assert run_job("no command", Path("reports")) == 2
    assert list(outside.iterdir()) == []


@pytest.mark.parametrize("reports", ["link", "link/reports"])
def test_a_directory_of_reports_behind_a_link_is_refused(outside: Path, reports: str) -> None:
    Path("link").symlink_to(outside)
    with pytest.raises(CannotCheck, match="is a link"):
        run_job("no command", Path(reports))
    assert list(outside.iterdir()) == []
