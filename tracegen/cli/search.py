"""`tracegen search`: makes many different runs of a system, and groups those that fail by their findings."""

import secrets
from contextlib import nullcontext
from math import inf
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from checker.cli.options import KnownFile
from checker.support.progress import Progress
from checker.support.terminal import echo, echo_json
from checker.verdict.known import read_known
from checker.verdict.scope import counted
from tracegen.cli.options import (
    FILES_HELP,
    OVERLAP_HELP,
    RUNS,
    AsJson,
    Mutants,
    Options,
    Runs,
    SystemBackend,
    SystemName,
    parse_faults,
    parse_options,
)
from tracegen.core.scenario import DURATION_S_MAX, OVERLAP_MAX
from tracegen.search.drawing import OVERLAP, RUN_S
from tracegen.search.engine import Limits, Search
from tracegen.search.metrics import SearchMetrics
from tracegen.search.report import SearchReport
from tracegen.search.strategy import Outcome, SearchSpace
from tracegen.systems.loading import DEFAULT

FRESH_SEEDS: Final = range(10_000_000, 900_000_000)
"""The range from which a search draws its first seed. Tests use no seed in this range."""
MINUTES: Final = 10.0
_END, _DRAW = "When to stop", "What each run draws from"


def _option(panel: str | None, metavar: str, text: str, default: str | bool = False, **limits: Any) -> Any:
    return typer.Option(metavar=metavar, help=text, show_default=default, rich_help_panel=panel, **limits)


Minutes = Annotated[
    float | None,
    _option(
        _END, "N", "Start no new run after this many minutes.", f"{MINUTES:g}, if no other limit is given", min=0.01
    ),
]
CpuMinutes = Annotated[
    float | None, _option(_END, "N", "Start no new run once the runs have used this many minutes of CPU.", min=0.01)
]
MaxRuns = Annotated[int | None, _option(_END, "N", "Draw this many runs, after the saved scenarios.", min=0)]
FailFast = Annotated[
    bool, typer.Option("--fail-fast", help="Start no new run after the first new finding.", rich_help_panel=_END)
]
FirstSeed = Annotated[
    int | None,
    _option(
        _DRAW,
        "N",
        "Begin with this seed. Each further run takes the next.",
        "a random one",
        min=0,
        max=FRESH_SEEDS.stop,
    ),
]
Targets = Annotated[
    list[str] | None,
    _option(_DRAW, "NAME", "Search only this workload of the plug-in, or this target of `tracegen sim`.", "all"),
]
Since = Annotated[
    str, _option(_DRAW, "REVISION", "Aim at the functions of Amberio's server that have changed since this revision.")
]
Faults = Annotated[
    str | None, _option(_DRAW, "FAULT,...", "Draw from these faults.", "those that the plug-in declares")
]
Overlap = Annotated[int | None, _option(_DRAW, "N", OVERLAP_HELP, str(OVERLAP), min=1, max=OVERLAP_MAX)]
Files = Annotated[str | None, _option(_DRAW, "GLOB", FILES_HELP, "the plug-in's data_files")]
Seconds = Annotated[
    float | None,
    _option(
        _DRAW, "N", "Keep up each run's load for at least this many seconds.", f"{RUN_S:g}", min=0, max=DURATION_S_MAX
    ),
]
FaultSeconds = Annotated[
    float | None,
    _option(
        _DRAW, "N", "Hold faults for about this long. Exceed the system's election timeout.", "2", min=0.1, max=600
    ),
]
Shrink = Annotated[
    bool | None,
    typer.Option(help="Shrink the test of each new finding after the search.", show_default="only in the simulator"),
]
Tests = Annotated[
    Path | None, _option(None, "DIR", "Write the test for each new finding into this directory.", "the search's own")
]
RequiredActions = Annotated[
    list[str] | None,
    typer.Option("--require-action", metavar="NAME", help="Give no verdict unless some run has taken this action."),
]
Keep = Annotated[bool, typer.Option("--keep", help="Keep the runs that pass, without the nodes' data.")]
Jobs = Annotated[
    int | None,
    _option(None, "N", "Make this many runs at a time.", "two for each core; for Amberio, one", min=1, max=256),
]
DaskAddress = Annotated[str | None, _option(None, "ADDRESS", "Make the runs on the Dask cluster of this scheduler.")]
Metrics = Annotated[str, _option(None, "HOST:PORT", "Serve metrics for Prometheus at this address.")]


def search_command(
    system: SystemName = None,
    options: Options = None,
    backend: SystemBackend = None,
    known: KnownFile = None,
    required_actions: RequiredActions = None,
    keep: Keep = False,
    shrink: Shrink = None,
    tests: Tests = None,
    runs: Runs = RUNS,
    mutant: Mutants = None,
    jobs: Jobs = None,
    cluster: DaskAddress = None,
    metrics: Metrics = "",
    as_json: AsJson = False,
    minutes: Minutes = None,
    cpu_minutes: CpuMinutes = None,
    max_runs: MaxRuns = None,
    fail_fast: FailFast = False,
    seed: FirstSeed = None,
    target: Targets = None,
    since: Since = "",
    faults: Faults = None,
    overlap: Overlap = None,
    files: Files = None,
    seconds: Seconds = None,
    fault_seconds: FaultSeconds = None,
) -> None:
    """Search a system for bugs, with many different runs.

    The scenarios in the plug-in's folder `scenarios` run first. Each further run draws a workload, a few kinds of
    fault, trace events at which to inject them, and values for the plug-in's variable options. The search groups the
    failing runs by finding, writes a scenario for each, and reports the actions of the spec that no run has reached.

    To gate merges, give --seed and --max-runs. --minutes is for nightly jobs. Ctrl-C keeps the findings so far.

    Without --system, Amberio is searched in its simulator, and each finding becomes a small pytest module. The
    search keeps that module only if pytest fails on it with the same finding.

    Example: tracegen search --system pysyncobj --minutes 10
             tracegen search --system mine --seed 1 --max-runs 20 --known mine/known.toml
             tracegen search --since main --cpu-minutes 5
    """
    space = SearchSpace(
        system=system or DEFAULT,
        seed=secrets.choice(FRESH_SEEDS) if seed is None else seed,
        options=parse_options(options, mutant),
        backend=backend,
        targets=target or (),
        faults=parse_faults(faults),
        overlap=overlap,
        files=files,
        seconds=seconds,
        fault_seconds=fault_seconds,
        known=read_known(known),
        since=since,
        required_actions=required_actions or (),
        keep=keep,
    )
    minutes = minutes or (MINUTES if cpu_minutes is None and max_runs is None else inf)
    limits = Limits(60 * minutes, 60 * (cpu_minutes or inf), max_runs, 1 if fail_fast else inf)
    search = Search.of_system(space, runs, tests, jobs, cluster)
    echo(f"The first seed is {space.seed}.", err=True)
    report = run_and_print(search, limits, shrink, as_json, metrics)
    raise typer.Exit(report.verdict().exit_code)


def run_and_print(
    search: Search, limits: Limits, shrinks: bool | None, as_json: bool, metrics_address: str = ""
) -> SearchReport:
    """Run a search with a line of progress on standard error, and then print its report as text or as JSON."""
    metrics, report = SearchMetrics(), search.report
    planned = None if limits.runs is None else report.saved + limits.runs
    with metrics.served(metrics_address) if metrics_address else nullcontext(), Progress("search") as progress:

        def observe(outcome: Outcome, seconds: float) -> None:
            metrics.count(outcome, seconds)
            runs = f"{report.runs:,} of {counted(planned, 'run')}" if planned else counted(report.runs, "run")
            progress.notify(f"{runs}, {counted(len(report.new_findings), 'new finding')}")

        search.run(limits, shrinks, lambda line: echo(line, err=True), observe)
    if as_json:
        echo_json(report)
    else:
        echo(report.as_text())
    return report
