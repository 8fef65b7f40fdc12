"""`tracegen sim`: a search whose strategy is a sweep over the given seeds of one target."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer

from checker.report import as_junit
from checker.support.terminal import echo
from checker.verdict import Anomaly, Check, Verdict
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.search.coverage import ranked
from tracegen.amberio.search.sweep import Sweep
from tracegen.amberio.targets.case import TargetScenario
from tracegen.amberio.targets.table import (
    DEFAULT_PROFILE,
    PROFILES,
    TARGETS,
    SimTarget,
    cases_of,
    find_target,
    with_profile,
)
from tracegen.cli.options import RUNS, AsJson, Jobs, Mutants, Runs, Seeds, parse_seeds
from tracegen.cli.search import run_and_print
from tracegen.core.errors import HarnessError
from tracegen.search.engine import Limits, Search
from tracegen.search.report import SearchReport
from tracegen.search.strategy import SearchSpace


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
    shrink: Annotated[bool, typer.Option(help="Shrink the tests of the first findings.")] = True,
    junit: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the verdict to this file, as JUnit XML.")
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Simulate a cluster, or a part of one, with many seeds.

    The same seed gives the same run. Every run is checked at once; if the target has traces, TLC replays them. As in
    `tracegen search`, failing runs are grouped by finding, and each finding gets a pytest module. Its first three runs
    are kept, and `checker verify` on one of them explains a refusal in full.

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
    # A finding's test names its scenario, and must work in any directory.
    scenarios = [str(Path(each).resolve()) if each.endswith(".toml") else each for each in scenarios or ()]
    cases = cases_of(target, scenarios, parse_seeds(seeds))
    catalogue.changes_of(mutant or ())
    if cluster is not None and jobs is not None:
        raise HarnessError("--jobs is for the processes of this machine, --cluster for those of others; give one")
    if rank and (mutant or not find_target(target).generator):
        raise HarnessError("--rank is for generated clusters and the unmutated server; omit --mutant")
    for file in filter(None, (rank, junit)):
        _require_writable(file)
    sweep = Sweep(cases, mutant or (), keeps_all=keep_all, ranks=bool(rank))
    search = Search(sweep, SearchSpace("amberio", cases[0].seed, keep=keep_all), runs, jobs=jobs, cluster=cluster)
    report = run_and_print(search, Limits(runs=len(sweep.cases)), shrink, as_json)
    if rank and not sweep.cases_left:
        rank.write_text("".join(f"{seed}\n" for seed in ranked(sweep.covered)))
    verdict = _on_mutant(report, as_json) if mutant else report.verdict()
    if junit:
        junit.write_bytes(as_junit(verdict))
    raise typer.Exit(verdict.exit_code)


def _on_mutant(report: SearchReport, as_json: bool) -> Verdict:
    """Print whether the mutant was caught. The returned verdict is "accepted" only if some run caught it."""
    reasons = list(report.verdict().reasons)
    if reasons:
        return Verdict(run="sim", checks=[Check("mutant", reasons=reasons)])
    text = "the mutant was caught, as it should be" if report.refused else "no run has caught the mutant"
    echo(f"{text.capitalize()}.", err=as_json)
    return Verdict(run="sim", checks=[Check("mutant", [] if report.refused else [Anomaly("escaped", text)])])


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
