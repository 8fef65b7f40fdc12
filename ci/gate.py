"""The script behind `make gate`, which runs the checks for a merge and prints each area's time and budget.

The gate has four stages: lint, `make test`, the README's commands as an ordinary user, and the tests that are marked
for the gate. A stage runs only if the stages before it have passed. Exceeding a budget does not fail the gate,
because time depends on the machine.
"""

import hashlib
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final, NamedTuple
from xml.etree import ElementTree

import typer

from ci.areas import BUDGETS, area_of

STAGES: Final = ("lint", "test", "test-newcomer", "test-gate")
"""The Makefile's targets that the gate runs, in order."""
NEWCOMER_SHARD: Final = "1/6"
"""The part of `make test` that the gate repeats as an ordinary user. All of it is repeated every night."""
TEST_STAGES: Final = ("test", "test-gate")
"""The stages whose tests are divided into areas. Each writes a JUnit file with its own name."""


class TimedTest(NamedTuple):
    """A test that has run. `minutes` is its share of the stage's elapsed time."""

    name: str
    area: str
    minutes: float


def main(
    reports: Annotated[Path, typer.Option(help="The directory for JUnit files and the list of tests.")],
    area: Annotated[str, typer.Option(help="Run only the tests of this area.")] = "",
) -> None:
    """Run the stages of the gate. Exits with 1 as soon as one has failed."""
    if area and area not in BUDGETS.areas:
        raise typer.BadParameter(f"there is no area {area!r}; use one of {', '.join(BUDGETS.areas)}")
    reports.mkdir(parents=True, exist_ok=True)
    for stage in TEST_STAGES:
        (reports / f"{stage}.xml").unlink(missing_ok=True)
    tests, stage_minutes, failed = list[TimedTest](), dict[str, float](), ""
    for stage in TEST_STAGES if area else STAGES:
        began_s = time.monotonic()
        options = (f"REPORTS={reports}", f"AREA={area}", "TEST_OPTIONS=--no-skips", f"OPTIONS=--shard={NEWCOMER_SHARD}")
        code = subprocess.run(["make", "--no-print-directory", stage, *options], check=False).returncode
        minutes = (time.monotonic() - began_s) / 60
        if stage not in TEST_STAGES:
            stage_minutes[stage] = minutes
        elif (junit := reports / f"{stage}.xml").exists():
            tests += timed_tests(junit, minutes)
        if code:
            failed = stage
            break
    listed = "".join(f"{test.name}\n" for test in sorted(tests)).encode()
    (reports / "tests.txt").write_bytes(listed)
    print("", *table(tests, stage_minutes), "", sep="\n")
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


def table(tests: Sequence[TimedTest], stage_minutes: Mapping[str, float]) -> Iterator[str]:
    """Yield the lines of a table with the number of tests, the minutes and the budget of each area that has run.

    `stage_minutes` has the duration of each stage that is not divided into areas.
    """
    by_area = defaultdict[str, list[float]](list)
    for test in tests:
        by_area[test.area].append(test.minutes)
    rows = [(stage, 0, minutes, BUDGETS.stage_minutes[stage]) for stage, minutes in stage_minutes.items()]
    for name, area in BUDGETS.areas.items():
        if own := by_area[name]:
            rows.append((name, len(own), sum(own), area.budget_minutes))
    total = ("total", len(tests), sum(minutes for _, _, minutes, _ in rows), sum(budget for *_, budget in rows))
    yield f"{'area':14}{'tests':>7}{'minutes':>9}{'budget':>8}"
    for name, count, minutes, budget in (*rows, total):
        remark = "  over budget" if round(minutes, 1) > budget else ""
        yield f"{name:14}{count or '':>7}{minutes:9.1f}{budget:8.1f}{remark}"


if __name__ == "__main__":
    typer.run(main)
