"""Tests of the command line: help, listings, and usage errors, which print one line and exit with 2."""

from importlib.metadata import version
from pathlib import Path
from pkgutil import resolve_name

import pytest
from typer.testing import CliRunner

from tracegen.amberio.mutants import catalogue
from tracegen.amberio.scenarios.scenario import names
from tracegen.cli.main import GROUPS, app


def invoke(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, list(arguments))
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result.exit_code, result.output


def test_the_overview_has_each_summary_on_one_line_of_80_columns() -> None:
    text = CliRunner().invoke(app, ["-h"], env={"COLUMNS": "80"}).output
    for group, commands in GROUPS.items():
        assert group in text
        assert [name for name, each in commands.items() if resolve_name(each).__doc__.splitlines()[0] not in text] == []


def test_the_version_is_printed() -> None:
    assert invoke("--version") == (0, f"tracegen {version('amberio')}\n")


def test_list_names_every_scenario() -> None:
    code, text = invoke("scenarios")
    assert code == 0
    assert all(f"  {name} " in text for name in names())


def test_describe_shows_when_the_faults_of_a_seed_occur() -> None:
    code, text = invoke("scenarios", "demo", "--seed", "3")
    assert code == 0
    assert "kill n1 for 0.5 s, in the middle of a write" in text
    assert "seed 3" in text


def test_describe_shows_which_origin_is_behind_the_cluster() -> None:
    code, text = invoke("scenarios", "origin-throttling")
    assert code == 0
    assert "origin   s3, write_back; origin-throttling/k000...: write_through; origin-throttling/k001...: none" in text
    assert "origin_throttle n1, n2, n3 for 3 s" in text


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("run", "no-such"), "no scenario is called 'no-such'; there are: "),
        (("scenarios", "no-such"), "no scenario is called 'no-such'; there are: "),
        (("run", "quiet", "--backend", "podman"), "--backend is 'podman'"),
        (("run", "quiet", "--mutant", "no-such"), "no mutant is called 'no-such'; there are: " + catalogue.names()[0]),
        (("sim", "--target", "no-such"), "no target is called 'no-such'; there are: cluster, "),
        (("sim", "--target", "incidents", "flood"), "body-is-lost"),
        (("sim", "--target", "crash", "--mutant", "no-such"), "rename-before-fsync"),
        (("mutants", "no-such"), "no mutant is called 'no-such'"),
        (("mutants", "--seeds", "many"), "--seeds is 'many'; use a number such as 7, or a range such as 1..50"),
        (("mutants", "--seeds", "9..3"), "--seeds is '9..3'; use an ascending range"),
    ],
)
def test_a_mistake_is_answered_with_a_line_that_helps(arguments: tuple[str, ...], expected: str) -> None:
    code, text = invoke(*arguments)
    assert code == 2
    assert expected in text
    assert "Traceback" not in text


def test_a_run_directory_that_is_in_use_is_not_overwritten(tmp_path: Path) -> None:
    (tmp_path / "precious").write_text("keep me")
    code, text = invoke("run", "quiet", "--out", str(tmp_path))
    assert code == 2
    assert "already exists" in text
    assert (tmp_path / "precious").read_text() == "keep me"


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("--profile", "erasur"), "no profile is called 'erasur'"),
        (("--profile", "erasure", "--target", "store"), "--profile is for the target cluster"),
        (("--target", "erasure"), "use the target cluster:erasure"),
    ],
)
def test_a_misplaced_profile_is_explained(arguments: tuple[str, ...], expected: str) -> None:
    code, output = invoke("sim", *arguments)
    assert code == 2 and expected in output
