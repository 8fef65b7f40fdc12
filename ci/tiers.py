"""`python -m ci.tiers [TIER...]`: run the test suite tier by tier, and report how long each took and what was slow.

A test belongs to the tier that it is marked with, or to `quick` if it has no such mark. Quick tests that can be
small or large (`sized`, see conftest.py) are small there, and run again at their full size in `deep`.

Failed tests are run once more, alone, as an overloaded machine is not the server's fault. A test that passes then is
reported as unstable, to be fixed; one that fails again fails the suite.

The minutes of a tier are those of an ordinary machine. On a slower one, --stop-after ends the run before a CI system
does: tests that have not begun by then are skipped, and their tier is reported as cut short, not as passed.
"""

import math
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, Literal, NamedTuple

import typer

FAILED: Final = 1
"""pytest's exit code for failed tests; any other than this and 0 means that there is no result."""


class Tier(NamedTuple):
    """`minutes` is the time on two cores, rounded up; `jobs_max` is 1 if its tests would disturb each other."""

    name: str
    minutes: int
    jobs_max: int
    covers: str


QUICK: Final = Tier("quick", 8, 64, "every package, with real disks, sockets, clusters and TLC")
TIERS: Final = (
    QUICK,
    Tier("containers", 8, 1, "clusters in Docker containers, and each fault there"),
    Tier("clients", 6, 64, "S3 clients and engines that live on S3, on one node and on three with one killed"),
    Tier("deep", 24, 64, "what takes more than a few seconds, and a second look at what quicker tests cover"),
    Tier("simulations", 20, 64, "hundreds of simulated clusters, honest and broken"),
)

Result = Literal["passed", "cut short", "unstable", "FAILED"]


def marks(tier: Tier) -> str:
    """The pytest expression that selects the tests of a tier."""
    if tier.name == "deep":
        return "deep or sized"
    return tier.name if tier != QUICK else f"not ({' or '.join(other.name for other in TIERS if other != QUICK)})"


def fitting(tiers: Sequence[Tier], minutes: float) -> tuple[list[Tier], list[Tier]]:
    """The tiers that fit into this many minutes when run in this order, and those that do not."""
    taken: list[Tier] = []
    left: list[Tier] = []
    for tier in tiers:
        fits = sum(each.minutes for each in taken) + tier.minutes <= minutes
        (taken if fits else left).append(tier)
    return taken, left


def run(tier: Tier, jobs: int, reports: Path | None, deadline_s: float = math.inf) -> Result:
    """Run the tests of a tier that can begin before `deadline_s` (Unix time), and run failed ones once more."""
    command = [sys.executable, "-m", "pytest", "-m", marks(tier), "--durations=10", "--durations-min=1"]
    at_a_time = min(jobs, tier.jobs_max)
    spread = ["-n", str(at_a_time), "--dist", "loadfile", "--no-loadscope-reorder"] if at_a_time > 1 else []
    environment = {**os.environ, "TEST_SIZE": "small" if tier == QUICK else "full", "TEST_DEADLINE_S": "inf"}
    first = [*command, *spread, *_junit(reports, tier.name)]
    code = subprocess.run(first, env=environment | {"TEST_DEADLINE_S": str(deadline_s)}, check=False).returncode
    if code == 0:
        return "cut short" if time.time() > deadline_s else "passed"
    if code != FAILED:
        return "FAILED"
    print(f"\n{tier.name}: once more what failed, alone", flush=True)
    again = [*command, "--last-failed", "-rA", "--show-capture=no", *_junit(reports, f"{tier.name}-again")]
    return "FAILED" if subprocess.run(again, env=environment, check=False).returncode else "unstable"


def _junit(reports: Path | None, name: str) -> list[str]:
    return [f"--junitxml={reports / name}.xml"] if reports else []


def main(
    names: Annotated[list[str] | None, typer.Argument(metavar="[TIER...]", help="Which tiers; all by default.")] = None,
    jobs: Annotated[int, typer.Option(min=1, help="Test processes at a time.")] = os.cpu_count() or 1,
    minutes: Annotated[float | None, typer.Option(help="Leave out what takes longer than this together.")] = None,
    stop_after: Annotated[float, typer.Option(help="Begin no test after this many minutes.")] = math.inf,
    reports: Annotated[Path | None, typer.Option(help="A directory for JUnit files, one for each tier.")] = None,
) -> None:
    """Run the test suite tier by tier. Ends with 1 if a test failed."""
    of_name = {tier.name: tier for tier in TIERS}
    unknown = [name for name in names or () if name not in of_name]
    if unknown:
        print(f"tiers: there is no {', '.join(unknown)}; there are: {', '.join(of_name)}", file=sys.stderr)
        raise typer.Exit(2)
    asked = [of_name[name] for name in names or of_name]
    taken, left = fitting(asked, minutes) if minutes is not None else (asked, [])
    deadline_s = time.time() + 60 * stop_after
    lines: list[str] = []
    results: set[Result] = set()
    for tier in taken:
        print(f"\n{tier.name}: {tier.covers}; about {tier.minutes} minutes", flush=True)
        start_s = time.monotonic()
        result = run(tier, jobs, reports, deadline_s)
        results.add(result)
        lines.append(f"{tier.name}: {result} in {(time.monotonic() - start_s) / 60:.1f} minutes")
    lines += [f"{tier.name}: left out, as its {tier.minutes} minutes did not fit" for tier in left]
    print("\n" + "\n".join(lines))
    raise typer.Exit("FAILED" in results)


if __name__ == "__main__":
    typer.run(main)
