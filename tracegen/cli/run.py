"""`tracegen run` and `tracegen demo`."""

import asyncio
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from checker.operations import read_history
from checker.progress import Progress
from checker.terminal import echo
from tracegen.backends.choice import check_backend, execute_on
from tracegen.cli.options import (
    RUNS,
    Backend,
    Keep,
    Mutants,
    Runs,
    Seed,
)
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.core.scenario import Scenario
from tracegen.faults.inject import Injection
from tracegen.mutants import catalogue
from tracegen.runner import summary
from tracegen.runner.checking import ACCEPTED, REFUSED, UNCHECKED, Checked, verify
from tracegen.runner.report import RunReport


def run_command(
    scenario: Annotated[str, typer.Argument(help="A scenario's name (see `tracegen scenarios`), or its file.")],
    backend: Backend = "process",
    seed: Seed = None,
    out: Annotated[Path | None, typer.Option(help="The run directory.", show_default="runs/SCENARIO-SEED")] = None,
    keep: Keep = False,
    mutant: Mutants = None,
) -> None:
    """Run one scenario and write its run directory.

    \b
    Example: tracegen run kill-one --seed 7 --out runs/kill-7
             checker verify runs/kill-7
    """
    catalogue.changes_of(mutant or ())
    found = scenarios.find(scenario)
    check_backend(backend, found)
    used_seed = found.seed if seed is None else seed
    run_paths = _run_paths(out) if out else new_run(RUNS, f"{found.name}-{used_seed}")
    report = asyncio.run(_run(backend, found, used_seed, run_paths, keep, mutant or []))
    _print(
        summary.of_run(report, _injections(run_paths), read_history(run_paths.root).operations)
        + summary.of_time(report, None, run_paths)
    )
    raise typer.Exit(_exit_code(report))


def demo_command(
    backend: Backend = "process",
    seed: Seed = None,
    runs: Runs = RUNS,
    keep: Keep = False,
) -> None:
    """Break a three-node cluster, and have TLC check the run.

    Example: tracegen demo
    """
    scenario = scenarios.find("demo")
    check_backend(backend, scenario)
    used_seed = scenario.seed if seed is None else seed
    run_paths = new_run(runs, f"demo-{used_seed}")
    report, checked = asyncio.run(_demo(backend, scenario, used_seed, run_paths, keep))
    _print(
        summary.of_run(report, _injections(run_paths), read_history(run_paths.root).operations)
        + summary.of_check(checked)
        + summary.of_time(report, checked, run_paths)
    )
    raise typer.Exit(checked.exit_code)


async def _run(
    backend: str, scenario: Scenario, seed: int, run_paths: RunPaths, keep: bool, mutants: list[str]
) -> RunReport:
    with Progress(scenario.name) as progress:
        return await execute_on(backend, scenario, seed, run_paths, mutants=mutants, keep=keep, notify=progress.notify)


async def _demo(
    backend: str, scenario: Scenario, seed: int, run_paths: RunPaths, keep: bool
) -> tuple[RunReport, Checked]:
    report = await _run(backend, scenario, seed, run_paths, keep, [])
    with Progress("demo", "TLC replays the trace through the spec"):
        return report, await verify(run_paths)


def _print(lines: list[str]) -> None:
    echo("\n".join(lines))


def _exit_code(report: RunReport) -> int:
    if not report.adequate:
        return UNCHECKED
    return REFUSED if report.problems else ACCEPTED


def _run_paths(out: Path) -> RunPaths:
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise HarnessError(f"--out {out}: there is something already; name a directory that does not exist")
    return RunPaths(out)


def _injections(run_paths: RunPaths) -> list[Injection]:
    return [msgspec.json.decode(line, type=Injection) for line in run_paths.faults.read_bytes().splitlines()]
