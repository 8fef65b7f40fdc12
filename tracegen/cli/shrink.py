"""`tracegen shrink`: turns a failing run into a small scenario that fails in the same way."""

import asyncio
from pathlib import Path
from typing import Annotated, Final

import typer

from checker.progress import Progress
from checker.report import as_text
from checker.terminal import echo
from checker.verdict import ACCEPTED, RUN
from tracegen.cli.options import Trusted
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify
from tracegen.search.shrink.recorded import require_trusted
from tracegen.search.shrink.shrinking import BUDGET_S, Shrunk, shrink, write
from tracegen.systems.amberio.system import execute_on
from tracegen.systems.amberio.targets.case import findings

AGAIN: Final = "shrunk"


def shrink_command(
    run: Annotated[Path, typer.Argument(help="The directory of a run in which something is wrong.")],
    out: Annotated[
        Path | None, typer.Option(help="The scenario file to write.", show_default="RUN/shrunk.toml")
    ] = None,
    seconds: Annotated[float, typer.Option(min=1, max=3600, help="How long to look for something smaller.")] = BUDGET_S,
    check: Annotated[bool, typer.Option(help="Run what is left once more, and have TLC check it.")] = True,
    trusted: Trusted = None,
) -> None:
    """Reduce a failing run to a small scenario that still fails.

    The run is repeated on simulated nodes with ever fewer operations, faults, nodes and keys, as long as
    it fails in the same way. A run of real processes can be shrunk if it also fails in the simulator.

    \b
    Example: tracegen shrink runs/sim/cluster-17
    """
    run_paths = RunPaths(run)
    require_trusted(run_paths, trusted or ())
    with Progress("shrinking") as progress:
        shrunk = shrink(run_paths, seconds, progress.notify)
    file = out or run_paths.shrunk
    write(shrunk, file)
    echo("\n".join(summary_of(shrunk, file)))
    if check:
        raise typer.Exit(_confirm(shrunk, RunPaths(run / AGAIN)))


def summary_of(shrunk: Shrunk, file: Path) -> list[str]:
    """A summary of the result, in a few lines."""
    small = shrunk.scenario
    return [
        f"{shrunk.operations_before:,} operations and {shrunk.faults_before} faults shrank to {len(small.operations)} "
        f"and {len(small.faults)}, on {small.cluster.nodes} nodes ({shrunk.runs} runs, {shrunk.seconds:.1f} s): {file}",
        "",
        *shrunk.timeline,
        *findings(shrunk.verdict),
    ]


def _confirm(shrunk: Shrunk, run_paths: RunPaths) -> int:
    """Run the small scenario once more, for TLC. Returns the exit code."""
    if run_paths.root.exists():
        raise HarnessError(f"{run_paths.root}: already exists; remove it, or use --no-check")
    small = shrunk.scenario

    async def again() -> int:
        await execute_on("sim", small, small.seed, run_paths, mutants=shrunk.mutants)
        verdict = await verify(run_paths)
        echo(as_text(verdict))
        needs_tlc = any(check != RUN for check in shrunk.verdict.refused_by)
        return 1 if needs_tlc and verdict.exit_code == ACCEPTED else 0

    return asyncio.run(again())
