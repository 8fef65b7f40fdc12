"""The part of `tracegen shrink` that reduces a run of Amberio in the simulator."""

import asyncio
from pathlib import Path
from typing import Final

from checker.report import as_text
from checker.support.progress import Progress
from checker.support.terminal import echo
from checker.verdict import ACCEPTED, RUN
from tracegen.amberio.search.shrink.shrinking import BUDGET_S, Shrunk, shrink, write
from tracegen.amberio.system import execute_on
from tracegen.amberio.targets.case import findings
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify

AGAIN: Final = "shrunk"


def shrink_simulated(run_paths: RunPaths, file: Path, budget_s: float | None, confirms: bool) -> int:
    """Shrink a run on simulated nodes, print the result, and return the exit code. See `System.shrinker`."""
    with Progress("shrinking") as progress:
        shrunk = shrink(run_paths, budget_s or BUDGET_S, progress.notify)
    write(shrunk, file)
    echo("\n".join(_summary(shrunk, file)))
    return _confirm(shrunk, RunPaths(run_paths.root / AGAIN)) if confirms else 0


def _summary(shrunk: Shrunk, file: Path) -> list[str]:
    """Return lines that say how far a run was shrunk, what happens in the result, and why it fails.

    `file` is the path to which the small scenario was written.
    """
    small = shrunk.scenario
    return [
        f"{shrunk.operations_before:,} operations and {shrunk.faults_before} faults shrank to {len(small.operations)} "
        f"and {len(small.faults)}, on {small.cluster.nodes} nodes ({shrunk.runs} runs, {shrunk.seconds:.1f} s): {file}",
        "",
        *shrunk.timeline,
        *findings(shrunk.verdict),
    ]


def _confirm(shrunk: Shrunk, run_paths: RunPaths) -> int:
    """Simulate the small scenario once more, print its verdict, and return the command's exit code.

    The code is 1 if the checker accepts a run whose trace or history was refused during shrinking, and otherwise 0.
    """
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
