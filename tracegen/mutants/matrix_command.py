"""`tracegen matrix`: which scenario catches which mutant, and which scenario catches none of its own."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import typer
from rich.table import Table

from checker.progress import Progress
from checker.terminal import Terminal, echo, echo_json
from tracegen.checking import ACCEPTED, REFUSED, UNCHECKED
from tracegen.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.mutants.auto.attempts import run, scenario_attempts
from tracegen.mutants.auto.command import each_of, made_in
from tracegen.mutants.auto.trying import Trials
from tracegen.mutants.matrix import Matrix, Worth

KEPT: Final = Path("runs", "mutants", "auto")
"""Shared with `tracegen mutants --auto`, which measures the same runs."""


def matrix_command(
    kept: Annotated[Path, typer.Option(help="Where the results are kept, to go on from there.")] = KEPT,
    jobs: Annotated[int, typer.Option(min=1, max=256, help="Processes.")] = os.cpu_count() or 1,
    as_json: Annotated[bool, typer.Option("--json", help="Print the table as JSON and nothing else.")] = False,
) -> None:
    """Find for each scenario a mutant that it catches and no cheaper scenario does.

    Each scenario is simulated with its own seed, except those made for one mutant; cheap is what takes little processor
    time. Only a few likely mutants are tried, so a scenario without one is not proved useless. This takes over an hour
    on two cores. Stop it at any time, and call it again to go on; delete KEPT when the server or harness has changed.

    \b
    Example: tracegen matrix --jobs 8
    """
    try:
        with Progress("matrix") as progress:
            matrix = _fill(kept, jobs, progress)
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(UNCHECKED) from None
    if as_json:
        echo_json(matrix)
    else:
        _print(matrix)
    raise typer.Exit(ACCEPTED if all(worth.catches for worth in matrix) else REFUSED)


def _fill(kept: Path, jobs: int, progress: Progress) -> list[Worth]:
    attempts, generated = scenario_attempts(), made_in(())
    trials = Trials(generated, kept, run)
    each_of("scenarios with the honest server", trials.measure, attempts, jobs, progress)
    honest = [trials.honest[attempt] for attempt in attempts]
    written = {name: catalogue.find(name) for name in catalogue.names()}
    matrix = Matrix(honest, written, generated, run, kept / "matrix.ndjson")
    each_of("scenarios with their own mutants", matrix.nominate, matrix.scenarios, jobs, progress)
    each_of("scenarios with those of dearer ones", matrix.contest, matrix.scenarios, jobs, progress)
    return [matrix.worth(scenario) for scenario in matrix.scenarios]


def _print(matrix: Sequence[Worth]) -> None:
    console = Terminal(stderr=False, markup=False)
    table = Table(box=None, pad_edge=False)
    table.add_column("scenario")
    table.add_column("seconds", justify="right")
    table.add_column("catches, and nothing cheaper does")
    for worth in matrix:
        otherwise = f"- (the honest server fails it: {worth.accusation})" if worth.accusation else "-"
        table.add_row(worth.scenario, f"{worth.cpu_s:.1f}", ", ".join(worth.catches) or otherwise)
    console.print(table)
    useful = sum(bool(worth.catches) for worth in matrix)
    console.print(f"{useful} of {len(matrix)} scenarios catch a mutant of their own")
