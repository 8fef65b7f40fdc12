"""`tracegen sim`: runs many seeds of a target, and checks every run."""

import shutil
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final

import typer
from msgspec.structs import replace
from rich.console import Console

from checker.report import as_junit
from checker.support.progress import Progress
from checker.support.terminal import Terminal, echo, echo_json
from tracegen.amberio.cli.shrink import summary_of
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.search.coverage import features, ranked
from tracegen.amberio.search.seeds import SeedSearch
from tracegen.amberio.search.shrink.shrinking import shrunk_to_file
from tracegen.amberio.search.tally import SearchTally, failure_lines
from tracegen.amberio.targets.case import Case, RunResult, TargetScenario
from tracegen.amberio.targets.table import (
    DEFAULT_PROFILE,
    PROFILES,
    TARGETS,
    SimTarget,
    cases_of,
    find_target,
    with_profile,
)
from tracegen.cli.options import CORES, RUNS, AsJson, Jobs, Mutants, Runs, Seeds, parse_seeds
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

KEPT_MAX: Final = 50
"""The maximum number of failing runs that are printed and kept; further ones are only counted."""
SHRUNK_MAX: Final = 3
"""The maximum number of failing runs that are shrunk at once; `tracegen shrink` can shrink any other."""


def sim_command(
    scenarios: Annotated[
        list[str] | None,
        typer.Argument(metavar="SCENARIO", help="The scenarios of the target to run, instead of its usual runs."),
    ] = None,
    target: Annotated[
        str, typer.Option(metavar="NAME", help="Simulate this target. --list describes the targets.")
    ] = "cluster",
    profile: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Draw the scenarios of the target cluster with this profile.",
            show_default=DEFAULT_PROFILE,
        ),
    ] = None,
    lists: Annotated[
        bool, typer.Option("--list", help="Describe the targets and profiles, or a target's scenarios.")
    ] = False,
    seeds: Seeds = None,
    mutant: Mutants = None,
    jobs: Jobs = None,
    cluster: Annotated[
        str | None, typer.Option(metavar="ADDRESS", help="Run on the Dask cluster of this scheduler.")
    ] = None,
    runs: Runs = RUNS / "sim",
    keep_all: Annotated[bool, typer.Option("--keep-all", help="Also keep adequate runs that pass.")] = False,
    rank: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the seeds that cover most of the spec to this file.")
    ] = None,
    shrink: Annotated[bool, typer.Option(help="Reduce the first failing runs to small scenarios or tests.")] = True,
    junit: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the verdict to this file, as JUnit XML.")
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Simulate a cluster, or a part of one, with many seeds.

    The same seed gives the same run. Every run is checked at once, and kept if it fails. If the target has traces, TLC
    replays them; `checker verify` on a kept run explains a refusal in full.

    For --cluster, start `dask scheduler`, and `dask worker ADDRESS` on each machine, all with the same Amberio. Kept
    runs are sent here.

    Example: tracegen sim --seeds 1..2000
             tracegen sim --profile erasure --seeds 1..50
             tracegen sim --target store --mutant cold-step-on-old
             tracegen sim --target incidents body-is-lost --seeds 1..100
             tracegen sim --seeds 1..100000 --cluster tcp://10.0.0.5:8786
    """
    if profile is not None:
        if target != "cluster":
            raise HarnessError(f"--profile is for the target cluster, and --target is {target!r}; omit one of them")
        target = with_profile(profile)
    if lists:
        return echo(_listing(target))
    cases = cases_of(target, scenarios or (), parse_seeds(seeds))
    catalogue.changes_of(mutant or ())
    if cluster is not None and jobs is not None:
        raise HarnessError("--jobs is for the processes of this machine, --cluster for those of others; give one")
    if rank and (mutant or not find_target(target).generator):
        raise HarnessError("--rank is for generated clusters and the unmutated server; omit --mutant")
    for file in filter(None, (rank, junit)):
        _require_writable(file)
    search = SeedSearch(runs, tuple(mutant or ()), min(jobs or CORES, len(cases)), cluster, keep_all)
    results = search.results(cases)
    console, tally = Terminal(stderr=as_json, markup=False), SearchTally()
    with Progress(target, f"0 of {len(cases)} runs") as progress:
        _follow(_ranking(results, rank) if rank else results, len(cases), tally, console, progress)
    if shrink and find_target(target).generator:
        _shrink_first(tally, console)
    elif shrink and tally.failing:
        _print_test(next(case for case in cases if case.name == tally.failing[0].case), search.mutants, console)
    if as_json:
        echo_json(tally.as_dict())
    else:
        _print_summary(tally, console)
    verdict = tally.verdict(is_mutated=bool(mutant))
    if junit:
        junit.write_bytes(as_junit(verdict))
    raise typer.Exit(verdict.exit_code)


def _listing(target: str) -> str:
    """Return a description of the target's fixed scenarios, or of all targets and profiles if it has none."""
    if scenarios := find_target(target).scenarios():
        return _rows(scenarios)
    cluster = SimTarget("a whole cluster under load and faults, which a profile draws")
    others = {name: each for name, each in TARGETS.items() if not each.generator}
    return f"Targets:\n{_rows({'cluster': cluster} | others)}\n\nProfiles of the target cluster:\n{_rows(PROFILES)}"


def _rows(listed: Mapping[str, SimTarget | TargetScenario]) -> str:
    return "\n".join(f"{name:{max(map(len, listed))}}  {each.summary}" for name, each in listed.items())


def _require_writable(file: Path) -> None:
    """Raise HarnessError if an output file cannot be written, so that a search does not fail after hours."""
    try:
        file.open("a").close()
    except OSError as error:
        raise HarnessError(f"{file} cannot be written: {error.strerror}") from None


def _follow(results: Iterator[RunResult], count: int, tally: SearchTally, console: Console, progress: Progress) -> None:
    """Count the results, and print failures as they come."""
    for result in results:
        if result.found and len(tally.failing) >= KEPT_MAX:
            shutil.rmtree(result.kept, ignore_errors=True)
            result = replace(result, kept="")
        elif result.found:
            console.print("\n".join(failure_lines(result)))
        tally.add(result)
        pace = f"{tally.runs_a_minute:,.0f} a minute, {(count - tally.runs) / tally.runs_a_minute:.0f} min left"
        progress.notify(f"{tally.runs} of {count} runs, {len(tally.failing)} failures, {pace}")


def _print_summary(tally: SearchTally, console: Console) -> None:
    if (faults := tally.table()).rows:
        console.print(faults)
    if tally.reached:
        console.print(tally.seldom())
    console.print("\n".join(tally.lines()))


def _ranking(results: Iterator[RunResult], file: Path) -> Iterator[RunResult]:
    """Yield each result, and then write the passing seeds that cover most of the spec to `file`."""
    runs = {}
    for result in results:
        if not result.found:
            runs[result.seed] = features(result.reached, result.effective)
        yield result
    file.write_text("".join(f"{seed}\n" for seed in ranked(runs)))


def _shrink_first(tally: SearchTally, console: Console) -> None:
    """Shrink the first failing runs. If one cannot be reproduced, print that and keep it as it is."""
    for result in [result for result in tally.failing if result.kept][:SHRUNK_MAX]:
        run_paths = RunPaths(Path(result.kept))
        with Progress(f"shrinking {result.case}") as progress:
            try:
                shrunk = shrunk_to_file(run_paths, notify=progress.notify)
            except HarnessError as error:
                console.print(f"{result.case} cannot be shrunk: {error}")
                continue
        console.print("\n".join(summary_of(shrunk, run_paths.shrunk)))


def _print_test(case: Case, mutants: Sequence[str], console: Console) -> None:
    with Progress(f"shrinking {case.name}"):
        test = call_with(mutants, find_target(case.target).shrunk_test, case)
    if test:
        console.print(f"{case.name} as a test:\n\n{test}", soft_wrap=True)
