"""The reports of a CI job, which runs in a checkout that may come from a stranger's pull request."""

import hashlib
from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.tla import tlc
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


@pytest.mark.usefixtures("outside")
@pytest.mark.parametrize("option", ["", "--tlc-jar mine.jar", "--tlc-jar=mine.jar"])
def test_the_summary_names_the_tlc_of_the_job(monkeypatch: pytest.MonkeyPatch, option: str) -> None:
    monkeypatch.setattr("tracegen.cli.ci_job._execute", lambda arguments: (2, "", "no such run"))
    monkeypatch.setattr(tlc, "_examined", lambda tool, where: tool)
    Path("mine.jar").write_bytes(b"mine")
    tool = tlc.locate(Path("mine.jar") if option else None)
    run_job(f"checker verify run {option}", Path("reports"))
    version, checksum = Path("reports", SUMMARY).read_text().splitlines()[-2:]
    assert f"{tool.release.version} ({tool.origin}, not locked)" in version
    assert checksum.endswith(hashlib.sha256(tool.jar.read_bytes()).hexdigest())


@pytest.mark.deep
@pytest.mark.usefixtures("outside")
def test_a_violated_model_fails_the_job_with_its_counterexample() -> None:
    Path("Bit.tla").write_text("---- MODULE Bit ----\nVARIABLE b\nInit == b = TRUE\nNext == b' = ~b\nOn == b\n====\n")
    Path("Bit.cfg").write_text("INIT Init\nNEXT Next\nINVARIANT On\n")
    assert run_job("checker model Bit.tla", Path("reports")) == 1
    assert "b = FALSE" in Path("reports/junit.xml").read_text()
    assert Path("reports/Bit.html").is_file()
