"""`tracegen search`: tries fresh seeds of all targets for some minutes, and writes a test for each failure."""

import secrets
import tempfile
from collections.abc import Mapping
from math import inf
from pathlib import Path
from typing import Annotated, Final

import typer
from rich.table import Table

from checker.progress import Progress
from checker.terminal import Terminal, echo_json
from checker.verdict import ACCEPTED, REFUSED, UNCHECKED
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.search.budget import TargetTotals
from tracegen.amberio.search.exploration import Exploration, Limits
from tracegen.amberio.search.tally import failure_lines
from tracegen.amberio.targets.table import TARGETS, find_target
from tracegen.cli.options import CORES, RUNS, AsJson, Jobs, Mutants, Runs
from tracegen.core.errors import HarnessError

FRESH_SEEDS: Final = range(10_000_000, 900_000_000)
"""The range from which a search draws its first seed.

Tests use no seed in this range, and `tracegen sim --seeds` accepts all of them.
"""


def search_command(
    minutes: Annotated[
        float, typer.Option(min=0.01, max=7 * 24 * 60, metavar="N", help="Start no new run after this many minutes.")
    ] = 10,
    cpu_minutes: Annotated[
        float | None,
        typer.Option(min=0.01, metavar="N", help="Start no new run once the runs have used this many minutes of CPU."),
    ] = None,
    max_runs: Annotated[int | None, typer.Option(min=1, metavar="N", help="Stop after this many runs.")] = None,
    fail_fast: Annotated[bool, typer.Option("--fail-fast", help="Stop after the first failure.")] = False,
    shrink: Annotated[bool, typer.Option(help="Reduce each failure to a small test.")] = True,
    seed: Annotated[
        int | None,
        typer.Option(
            min=0, max=FRESH_SEEDS.stop, metavar="N", help="Begin with this seed.", show_default="a random one"
        ),
    ] = None,
    target: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Search only this target of `tracegen sim --list`.", show_default="all"),
    ] = None,
    tests: Annotated[
        Path, typer.Option(metavar="DIR", help="Write the test for each failure into this directory.")
    ] = RUNS / "search",
    runs: Runs = RUNS / "search",
    mutant: Mutants = None,
    jobs: Jobs = None,
    as_json: AsJson = False,
) -> None:
    """Try fresh seeds, and write a test for each failure.

    Runs that cover something new are varied, and their targets get more of the time. Each failure is shrunk, and
    written as a small pytest module that fails until the bug is fixed. Shrinking the last failure can take a few
    minutes beyond --minutes.

    Example: tracegen search --minutes 30
             tracegen search --cpu-minutes 5 --fail-fast --no-shrink --mutant my.diff
    """
    for name in target or ():
        find_target(name)
    catalogue.changes_of(mutant or ())
    for directory in (tests, runs):
        _require_writable(directory)
    first_seed = secrets.choice(FRESH_SEEDS) if seed is None else seed
    console = Terminal(stderr=as_json, markup=False)
    console.print(f"The first seed is {first_seed}.")
    search, written = Exploration(target or list(TARGETS), first_seed, runs, tests, mutant or (), shrinks=shrink), []
    limits = Limits(60 * minutes, 60 * (cpu_minutes or inf), max_runs or inf, 1 if fail_fast else inf)
    with Progress("search") as progress:
        for count, run in enumerate(search.results(limits, jobs or CORES), start=1):
            if run.test:
                written.append(str(run.test))
                test = f"    The test is {run.test}{run.note and f'; {run.note}'}"
                console.print("\n".join([*failure_lines(run.result), test]), soft_wrap=True)
            progress.notify(f"{count} runs, {len(written)} failures")
    errors = [f"{name} could not be run: {totals.error}" for name, totals in search.totals.items() if totals.error]
    console.print(_table(search.totals))
    total = sum(totals.runs for totals in search.totals.values())
    cpu_s = sum(totals.cpu_s for totals in search.totals.values())
    summary = f"{len(written)} of {total} runs failed, in {cpu_s:.0f} CPU-seconds. The first seed was {first_seed}."
    console.print("\n".join([*errors, summary]))
    if as_json:
        echo_json({"first_seed": first_seed, "targets": search.totals, "tests": written})
    raise typer.Exit(REFUSED if written else UNCHECKED if errors or not total else ACCEPTED)


def _require_writable(directory: Path) -> None:
    try:
        directory.mkdir(parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=directory).close()
    except OSError as error:
        raise HarnessError(f"{directory} cannot be written: {error.strerror}; name another directory") from None


def _table(totals: Mapping[str, TargetTotals]) -> Table:
    table = Table("target", box=None, pad_edge=False)
    for title in ("runs", "failures", "CPU-seconds", "new coverage"):
        table.add_column(title, justify="right")
    for name, own in totals.items():
        table.add_row(name, str(own.runs), str(own.failures), f"{own.cpu_s:.0f}", f"{own.coverage:.0f}")
    return table
