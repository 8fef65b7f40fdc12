"""`tracegen shrink`: turns a failing run into a small scenario that fails in the same way."""

import pkgutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from checker.report.summary import summary_line
from checker.run.provenance.choice import require_this_release
from checker.support.progress import Progress
from checker.support.terminal import echo
from tracegen.cli.options import Options, SystemName, Trusted, parse_options
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import System
from tracegen.runner.report import read_report
from tracegen.search.replay import require_trusted, system_of
from tracegen.search.shrink import rerunning
from tracegen.systems.loading import DEFAULT, load


def shrink_command(
    run: Annotated[Path, typer.Argument(help="The directory of a run in which something is wrong.")],
    out: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Write the small scenario to this file.", show_default="RUN/shrunk.toml"),
    ] = None,
    system: SystemName = None,
    options: Options = None,
    finding: Annotated[
        str,
        typer.Option(
            metavar="TEXT", help="With --system, keep the finding that has this text.", show_default="the first"
        ),
    ] = "",
    seconds: Annotated[
        float | None,
        typer.Option(
            "--seconds",
            min=1,
            max=24 * 3600,
            metavar="SECONDS",
            help="Look for a smaller scenario for this long. The original and the result run at least once.",
            show_default=f"{rerunning.BUDGET_S:g}; simulated, the plug-in's choice",
        ),
    ] = None,
    tries: Annotated[
        int,
        typer.Option(
            min=1, max=1000, metavar="N", help="With --system, run each schedule of faults at most this many times."
        ),
    ] = rerunning.TRIES,
    check: Annotated[
        bool, typer.Option(help="Run a simulated result once more, and explain its failure in full.")
    ] = True,
    trusted: Trusted = None,
) -> None:
    """Reduce a failing run to a small scenario that still fails.

    For a run of a plug-in, repeat its --system and --set. It is run again with ever fewer and shorter faults, as long
    as it shows the same finding at least half as often. New runs then measure how often the result fails.

    Without --system, a run of Amberio is repeated on simulated nodes, with ever fewer operations, faults, nodes and
    keys. A run of real processes can be shrunk in this way if it also fails in the simulator.

    Example: tracegen shrink runs/toy-1 --system toy --set reads=cached
             tracegen shrink runs/sim/cluster-17
    """
    run_paths = RunPaths(run)
    require_trusted(run_paths, trusted or ())
    file = out or run_paths.shrunk
    if file.is_dir() or not file.parent.is_dir():
        raise HarnessError(f"--out is {file}; name a file in a directory that exists")
    if (system or DEFAULT) == DEFAULT:
        require_this_release(run)
    report = read_report(run_paths)
    if report.backend != "sim" and (system or options or report.system not in ("", DEFAULT)):
        new_system = partial(system_of, run_paths, system, parse_options(options, trusted))
        _rerun(run_paths, new_system, tries, seconds or rerunning.BUDGET_S, file, finding)
        return
    if finding:
        raise HarnessError("--finding is for runs of real nodes with --system; leave it out")
    plugin = load(system or DEFAULT)
    if plugin.shrinker is None:
        raise HarnessError(f"{plugin.name} cannot shrink simulated runs; name the run's own plug-in with --system")
    raise typer.Exit(pkgutil.resolve_name(plugin.shrinker)(run_paths, file, seconds, check))


def _rerun(
    run_paths: RunPaths, new_system: Callable[[], System], tries: int, budget_s: float, file: Path, finding: str
) -> None:
    """Shrink the run on real nodes, and print the result. Raises HarnessError."""
    with Progress("shrinking") as progress:
        rerun = rerunning.shrink_by_rerunning(run_paths, new_system, tries, budget_s, progress.notify, finding)
    rerun.write(file)
    reduction = rerun.reduction
    lines = [rerun.summary(), summary_line("finding", str(rerun.identity))]
    for fault in reduction.scenario.faults:
        start = f"at the first {fault.when} after" if fault.is_at_event else "at"
        lines.append(
            summary_line("fault", f"{fault.nemesis} {fault.target} {start} {fault.at_s:g} s for {fault.for_s:g} s")
        )
    if any(fault.follows_up for fault in reduction.scenario.faults):
        lines.append(summary_line("note", "a fault at an event may end the faults before it early"))
    ending = (
        "" if reduction.is_complete else "; the time ran out, so more --seconds or fewer --tries may shrink it further"
    )
    lines += [summary_line("search", f"{reduction.runs} runs{ending}"), summary_line("repeat", rerun.command(file))]
    if rerun.example is not None:
        lines.append(summary_line("report", str(rerun.example.html)))
    echo("\n".join(lines))
    if not reduction.rate.failures:
        raise HarnessError("the result did not fail again when it was measured; raise --tries")
