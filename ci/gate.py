"""The script behind `make gate`, which runs the checks for a merge and prints each area's time and budget.

The gate has three stages: lint, `make test`, and the tests that are marked for the gate. A stage runs only if the
stages before it have passed. Exceeding a budget does not fail the gate, because time depends on the machine.
"""

import hashlib
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final, NamedTuple
from xml.etree import ElementTree

import typer

from ci.areas import BUDGETS, area_of

LINT: Final = "lint"
TEST_STAGES: Final = ("test", "test-gate")
"""The Makefile's targets that run tests. Each writes a JUnit file with its own name."""


class TimedTest(NamedTuple):
    """A test that has run. `minutes` is its share of the stage's elapsed time."""

    name: str
    area: str
    minutes: float


def main(
    reports: Annotated[Path, typer.Option(help="The directory for JUnit files and the list of tests.")],
    area: Annotated[str, typer.Option(help="Run only the tests of this area, and no lint.")] = "",
) -> None:
    """Run the stages of the gate. Exits with 1 as soon as one has failed."""
    if area and area not in BUDGETS.areas:
        raise typer.BadParameter(f"there is no area {area!r}; use one of {', '.join(BUDGETS.areas)}")
    reports.mkdir(parents=True, exist_ok=True)
    for stage in TEST_STAGES:
        (reports / f"{stage}.xml").unlink(missing_ok=True)
    tests, lint_minutes, failed = list[TimedTest](), 0.0, ""
    for stage in TEST_STAGES if area else (LINT, *TEST_STAGES):
        began_s = time.monotonic()
        options = (f"REPORTS={reports}", f"AREA={area}", "TEST_OPTIONS=--no-skips")
        code = subprocess.run(["make", "--no-print-directory", stage, *options], check=False).returncode
        minutes = (time.monotonic() - began_s) / 60
        if stage == LINT:
            lint_minutes = minutes
        elif (junit := reports / f"{stage}.xml").exists():
            tests += timed_tests(junit, minutes)
        if code:
            failed = stage
            break
    listed = "".join(f"{test.name}\n" for test in sorted(tests)).encode()
    (reports / "tests.txt").write_bytes(listed)
    print("", *table(tests, lint_minutes), "", sep="\n")
    print(
        f"{reports / 'tests.txt'} lists the tests; its SHA-256 begins with {hashlib.sha256(listed).hexdigest()[:12]}."
    )
    subject = f"The area {area}" if area else "The gate"
    print(f"{subject} FAILED in `make {failed}`, and stopped there." if failed else f"{subject} passed.")
    raise typer.Exit(1 if failed else 0)


def timed_tests(junit: Path, minutes: float) -> list[TimedTest]:
    """Read a stage's tests from its JUnit file, and divide its elapsed `minutes` in proportion to their durations.

    Tests run in several processes, so their own durations add up to more than the stage took.
    """
    cases = [case.attrib for case in ElementTree.parse(junit).iter("testcase") if "name" in case.attrib]
    total_s = sum(float(case["time"]) for case in cases) or 1.0
    return [
        TimedTest(
            f"{case['classname']}::{case['name']}",
            area_of(case["classname"].replace(".", "/")),
            minutes * float(case["time"]) / total_s,
        )
        for case in cases
    ]


def table(tests: Sequence[TimedTest], lint_minutes: float) -> Iterator[str]:
    """Yield the lines of a table with the number of tests, the minutes and the budget of each area that has run."""
    by_area = defaultdict[str, list[float]](list)
    for test in tests:
        by_area[test.area].append(test.minutes)
    rows = [(LINT, 0, lint_minutes, BUDGETS.lint_minutes)] if lint_minutes else []
    for name, area in BUDGETS.areas.items():
        if own := by_area[name]:
            rows.append((name, len(own), sum(own), area.budget_minutes))
    total = ("total", len(tests), sum(minutes for _, _, minutes, _ in rows), sum(budget for *_, budget in rows))
    yield f"{'area':12}{'tests':>7}{'minutes':>9}{'budget':>8}"
    for name, count, minutes, budget in (*rows, total):
        remark = "  over budget" if round(minutes, 1) > budget else ""
        yield f"{name:12}{count or '':>7}{minutes:9.1f}{budget:8.1f}{remark}"


if __name__ == "__main__":
    typer.run(main)
