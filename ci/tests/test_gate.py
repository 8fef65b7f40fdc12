"""The gate stops at its first failed stage, and accounts for the time of every test."""

from pathlib import Path

import pytest
import typer

from ci import gate
from ci.areas import BUDGETS, area_of

ROOT = Path(__file__).resolve().parents[2]
JUNIT = """<testsuite>
<testcase classname="spec.tests.test_a" name="test_one" time="30"/>
<testcase classname="impl.components.volumes.block.tests.test_b" name="test_two" time="0.5"/>
<testcase classname="integration.block.test_c" name="test_three" time="0.5"/>
</testsuite>"""


@pytest.mark.parametrize(
    ("failing", "area", "stages"),
    [
        ("", "", ["lint", "test", "test-newcomer", "test-gate"]),
        ("", "spec", ["test", "spec", "test-gate", "spec"]),
        ("lint", "", ["lint"]),
        ("test", "", ["lint", "test"]),
        ("test-gate", "", ["lint", "test", "test-newcomer", "test-gate"]),
    ],
)
def test_a_stage_runs_only_if_the_stages_before_it_have_passed(
    failing: str, area: str, stages: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "Makefile").write_text(
        f"lint test test-newcomer test-gate:\n\techo $@ $(AREA) >> ran; test $@ != '{failing}'\n"
    )
    monkeypatch.chdir(tmp_path)
    with pytest.raises(typer.Exit) as ended:
        gate.main(tmp_path / "reports", area)
    assert (ended.value.exit_code, (tmp_path / "ran").read_text().split()) == (1 if failing else 0, stages)


def test_the_table_divides_the_elapsed_time_among_the_areas(tmp_path: Path) -> None:
    (junit := tmp_path / "test.xml").write_text(JUNIT)
    rows = {line.split()[0]: line.split()[1:] for line in gate.table(gate.timed_tests(junit, 15.5), {"lint": 1})}
    assert rows["components"] == ["2", "0.5", f"{BUDGETS.areas['components'].budget_minutes:.1f}"]
    assert rows["spec"] == ["1", "15.0", f"{BUDGETS.areas['spec'].budget_minutes:.1f}", "over", "budget"]
    assert rows["total"][:2] == ["3", "16.5"]


def test_every_test_has_an_area_and_every_listed_folder_exists(pytestconfig: pytest.Config) -> None:
    files = (file for folder in pytestconfig.getini("testpaths") for file in (ROOT / folder).rglob("test_*.py"))
    assert [file for file in files if not area_of(str(file.relative_to(ROOT)))] == []
    assert [path for area in BUDGETS.areas.values() for path in area.paths if not (ROOT / path).is_dir()] == []


def test_the_budgets_fit_into_the_total() -> None:
    of_areas = sum(area.budget_minutes for area in BUDGETS.areas.values())
    assert sum(BUDGETS.stage_minutes.values()) + of_areas <= BUDGETS.total_minutes
