"""`tracegen matrix`: which scenario catches which mutant, and which scenario catches none of its own."""

import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
from rich.table import Table

from checker.terminal import Terminal, echo, echo_json
from tracegen.checking import ACCEPTED, REFUSED, UNCHECKED
from tracegen.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.progress import Progress
from tracegen.scenario import Scenario

if TYPE_CHECKING:
    from tracegen.mutants.matrix import Matrix
    from tracegen.systems.amberio.watch.findings import By

KEPT: Final = Path("runs") / "matrix"


def matrix_command(
    minutes: Annotated[float, typer.Option(min=0, help="How long to try untested pairs; 0: only print.")] = 0.0,
    kept: Annotated[Path, typer.Option(help="Where the results are kept, to go on from there.")] = KEPT,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Show for each scenario the mutants that it catches and no cheaper scenario does.

    A scenario without one costs time and shows nothing new: it needs a mutant, or can go. All scenarios are simulated
    but those made for one mutant; cheap is what takes little processor time. Trying all takes hours: call it again to
    go on.

    \b
    Example: tracegen matrix --minutes 30
    """
    try:
        with Progress("matrix") as progress:
            matrix = _fill(minutes, kept, progress)
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(UNCHECKED) from None
    if as_json:
        echo_json(matrix)
    else:
        _print(matrix)
    raise typer.Exit(_exit_code(matrix))


def _fill(minutes: float, kept: Path, progress: Progress) -> "Matrix":
    # imported here, as it loads the server's code
    from tracegen.mutants.matrix import measured
    from tracegen.swarm.hunt import shipped
    from tracegen.swarm.trial import try_seed

    end_s = time.monotonic() + 60 * minutes
    mutants = catalogue.seen_by("trace", "history", "run")
    trials = measured(mutants, shipped(), kept, end_s, progress.notify)

    def attempt(mutant: str, scenario: Scenario) -> "tuple[By, ...]":
        with tempfile.TemporaryDirectory(prefix="matrix-") as room:
            outcome = try_seed(scenario.seed, (mutant,), Path(room), scenario=scenario)
        if outcome.is_crash:
            echo(f"the harness itself crashed: {mutant} in {scenario.name}: {outcome.found[0]}", err=True)
        expected = catalogue.find(mutant).caught_by
        return tuple(by for by in outcome.by if by in expected)

    trials.carry_out(attempt, end_s, progress.notify)
    return trials.matrix()


def _print(matrix: "Matrix") -> None:
    console = Terminal(stderr=False, markup=False)
    table = Table(box=None, pad_edge=False)
    table.add_column("scenario")
    table.add_column("seconds", justify="right")
    table.add_column("catches, and nothing cheaper does")
    for scenario in matrix.scenarios:
        table.add_row(scenario.scenario, f"{scenario.cpu_s:.1f}", ", ".join(scenario.catches) or "-")
    console.print(table)
    idle = sum(not scenario.catches for scenario in matrix.scenarios)
    console.print(f"{len(matrix.scenarios) - idle} of {len(matrix.scenarios)} scenarios catch a mutant of their own")
    for what, mutants in (("caught by none of them", matrix.escaped), ("not yet tried to the end", matrix.open)):
        if mutants:
            console.print(f"{len(mutants)} mutants {what}: {', '.join(mutants)}")


def _exit_code(matrix: "Matrix") -> int:
    if all(scenario.catches for scenario in matrix.scenarios):
        return ACCEPTED
    return UNCHECKED if matrix.open else REFUSED
