"""`tracegen mutants`: measures how soon each deliberate bug is caught, and checks the unmutated server."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final, get_args

import typer
from rich.console import Console
from rich.table import Table

from checker.support.progress import Progress
from checker.support.terminal import Terminal, echo, echo_json
from checker.verdict import ACCEPTED, REFUSED, UNCHECKED
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.mutants.catalogue import Mutant
from tracegen.amberio.mutants.operators import GeneratedMutant, generate
from tracegen.amberio.search.generated import GeneratedResult, MutantStatus, sample_of, search_generated
from tracegen.amberio.search.mutants import (
    MutantRecord,
    MutantSearch,
    on_real_nodes,
    real_baselines,
    real_cases,
    simulated_cases,
    survey,
)
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import cases_of, find_target
from tracegen.cli.options import CORES, RUNS, AsJson, Backend, Jobs, Runs, Seeds, parse_seeds, read_seeds
from tracegen.core.errors import HarnessError
from tracegen.runner.backends import check_backend

SOON_RUNS: Final = 20
"""The number of runs within which half of the mutants should be caught."""
REAL_BASELINE_SEEDS: Final = range(1, 9)
_SIM: Final = "With --backend sim"
_AUTO: Final = "Generated mutants"


def mutants_command(
    only: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="MUTANT", help="The mutants (deliberate bugs) to try: names, TOML files, diffs or directories."
        ),
    ] = None,
    lists: Annotated[bool, typer.Option("--list", help="List the mutants and what each breaks.")] = False,
    backend: Backend = "process",
    seeds: Seeds = None,
    jobs: Jobs = None,
    runs: Runs = RUNS / "mutants",
    as_json: AsJson = False,
    target: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Try mutants only in this target of `tracegen sim --list`, or in cluster:PROFILE.",
            rich_help_panel=_SIM,
        ),
    ] = None,
    blind: Annotated[
        bool, typer.Option("--blind", help="Ignore the scenarios that mutants name.", rich_help_panel=_SIM)
    ] = False,
    together: Annotated[
        bool,
        typer.Option(
            "--together",
            help="Let mutants share runs. This is faster, but may miss some mutants.",
            rich_help_panel=_SIM,
        ),
    ] = False,
    everywhere: Annotated[
        bool,
        typer.Option(
            "--everywhere", help="Try the mutants in all targets and scenarios, sharing runs.", rich_help_panel=_SIM
        ),
    ] = False,
    ranked: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Compare with the seeds that `tracegen sim --rank` wrote to this file.",
            rich_help_panel=_SIM,
        ),
    ] = None,
    auto: Annotated[
        bool, typer.Option("--auto", help="Generate mutants from the server's source code.", rich_help_panel=_AUTO)
    ] = False,
    module: Annotated[
        list[str] | None,
        typer.Option(metavar="PATH", help="Generate mutants of this directory or file.", rich_help_panel=_AUTO),
    ] = None,
    sample: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="Try only this many of the generated mutants.", rich_help_panel=_AUTO),
    ] = None,
    seed: Annotated[
        int,
        typer.Option(min=0, metavar="N", help="Draw the mutants of --sample with this seed.", rich_help_panel=_AUTO),
    ] = 1,
) -> None:
    """Check that deliberate bugs of the server are caught.

    A mutant is the server with one deliberate bug. Each mutant runs in the scenarios that its `caught_in` names, until
    a check catches it. On real nodes, the default scenario is faults-in-turn. Unless you name mutants, the unmutated
    server then runs once for each seed, and must pass.

    --auto resumes from the results in the folder `auto` of --runs. Delete that folder when the server or the harness
    has changed.

    Example: tracegen mutants --seeds 1..50
             tracegen mutants --backend sim --target volumes
             tracegen mutants --backend sim my.diff
             tracegen mutants --auto --module impl/protocol --sample 50
    """
    if target:
        find_target(target)
    if lists:
        return _list(catalogue.names(target))
    if auto:
        raise typer.Exit(_generated(module or (), sample, seed, jobs or CORES, runs / "auto", as_json))
    check_backend(backend)
    if backend != "sim" and (target or blind or together or everywhere or ranked):
        raise HarnessError("these options are for the simulator; add --backend sim")
    chosen, best = parse_seeds(seeds), read_seeds(ranked) if ranked else ()
    mutants = _select(only or (), backend, target)
    if backend != "sim":
        plan = {name: real_cases(mutant, backend) for name, mutant in mutants.items()}
        baselines = real_baselines(chosen or (() if only else REAL_BASELINE_SEEDS), backend)
    elif everywhere:
        plan, baselines = dict.fromkeys(mutants, cases_of("cluster", (), chosen) + survey()), []
    else:
        plan = {
            name: _own_cases(mutant, target, chosen, is_blind=blind or bool(ranked)) for name, mutant in mutants.items()
        }
        baselines = [] if only else cases_of(target or "cluster", (), chosen)
    with Progress("mutants") as progress:
        jobs = jobs or (CORES if backend == "sim" else 1)
        search, again = (MutantSearch(mutants, each, jobs, progress.notify) for each in (runs, runs / "ranked"))
        _execute(search, plan, together or everywhere)
        _execute(again, dict.fromkeys(mutants, tuple(map(Case, best))), together)
        search.measure(baselines)
    records = {name: search.records[name] for name in mutants}
    with_ranked = again.records if best else {}
    if as_json:
        echo_json({"mutants": records, "ranked": with_ranked, "baselines": search.baselines})
    console = Terminal(stderr=as_json, markup=False)
    console.print(_table(records, with_ranked))
    raise typer.Exit(_conclude(records, [*search.baselines.values()], console, must_be_adequate=backend != "sim"))


def _list(names: Sequence[str]) -> None:
    width = max(map(len, names), default=0)
    for name in names:
        echo(f"{name:{width}}  {catalogue.find(name).breaks}")
    echo(f"{len(names)} mutants, {len({*names} & {*on_real_nodes()})} of them with a scenario for real nodes")


def _select(only: Sequence[str], backend: str, target: str | None) -> dict[str, Mutant]:
    """Return the mutants in `only` by name or, if it is empty, all mutants for this backend and target.

    A mutant that does not apply to the source raises its error here, before any run begins.
    """
    names = [str(file) for each in only for file in catalogue.files_at(Path(each))]
    mutants = {
        name: catalogue.find(name)
        for name in names or (catalogue.names(target) if backend == "sim" else on_real_nodes())
    }
    for name in mutants:
        catalogue.changes_of([name])
    return mutants


def _own_cases(mutant: Mutant, target: str | None, seeds: Sequence[int], *, is_blind: bool) -> list[Case]:
    targets = {target: mutant.targets.get(target, "")} if target else mutant.targets
    return [case for each, own in targets.items() for case in simulated_cases(each, "" if is_blind else own, seeds)]


def _execute(search: MutantSearch, plan: Mapping[str, Sequence[Case]], together: bool) -> None:
    if not together:
        return search.alone(plan)
    by_case = defaultdict[Case, list[str]](list)
    for name, cases in plan.items():
        for case in cases:
            by_case[case].append(name)
    search.together(by_case)


def _table(records: Mapping[str, MutantRecord], ranked: Mapping[str, MutantRecord]) -> Table:
    table = Table("mutant", "caught by", "in", box=None, pad_edge=False)
    for title in ("event", "events", "runs", *(("ranked",) if ranked else ()), "CPU s"):
        table.add_column(title, justify="right")
    for name, record in records.items():
        caught, compared = record.caught, [record, ranked[name]] if ranked else [record]
        how = (
            (", ".join(caught.by), caught.case, str(caught.verdict.first_refused or ""))
            if caught
            else ("NOTHING", "", "")
        )
        runs = (f"{'' if each.caught else '> '}{len(each.cases)}" for each in compared)
        table.add_row(name, *how, f"{record.events:,}", *runs, f"{record.cpu_s:.1f}")
    return table


def _conclude(
    records: Mapping[str, MutantRecord], baselines: Sequence[RunResult], console: Console, *, must_be_adequate: bool
) -> int:
    """Print the totals and all failures. Returns the exit code."""
    failures, errors = list[str](), list[str]()
    for name, record in records.items():
        errors += (f"{name}: the harness crashed in {crash}" for crash in record.crashes)
        if not record.caught and record.adequate:
            failures.append(f"{name} ESCAPED {len(record.cases)} runs; it breaks: {catalogue.find(name).breaks}")
        elif not record.caught:
            errors.append(f"{name}: NO VERDICT: none of its runs was adequate")
    for each in baselines:
        if each.found and not each.is_crash:
            failures.append(f"{each.case} FAILS WITHOUT A MUTANT: {each.headline} {each.kept}")
        elif each.is_crash or (must_be_adequate and not each.is_adequate):
            errors.append(f"{each.case}: NO VERDICT: {each.headline or '; '.join(each.verdict.reasons)}")
    needed = [len(record.cases) for record in records.values() if record.caught]
    console.print("(event: the first that is refused in its object's trace; events: of all runs until then)")
    console.print(
        f"{len(needed)} of {len(records)} mutants caught, {sum(n <= SOON_RUNS for n in needed)} within {SOON_RUNS} runs"
    )
    console.print(f"unmutated server: {sum(not each.found for each in baselines)} of {len(baselines)} runs pass")
    for line in (*failures, *errors):
        console.print(line)
    return REFUSED if failures else UNCHECKED if errors else ACCEPTED


def _generated(modules: Sequence[str], sample: int | None, seed: int, jobs: int, runs: Path, as_json: bool) -> int:
    """Generate mutants, try all or a sample, and list those that survive. Returns the exit code."""
    console, mutants = Terminal(stderr=as_json, markup=False), generate(modules)
    with Progress("auto") as progress:
        chosen, probed = sample_of(mutants, sample, seed), [*generate(()), *mutants]
        results, failed = search_generated(chosen, probed, survey(), runs, jobs, progress.notify)
    for baseline in failed:
        console.print(f"{baseline.case} is left out, as it fails without a mutant: {baseline.headline}")
    survivors = [one for one in results if one.status in ("survived", "not reached")]
    for one in survivors:
        console.print(f"{_described(one.mutant)}: {one.status}; {one.file}")
    console.print(_by_package(mutants, results))
    if as_json:
        echo_json(results)
    return REFUSED if survivors else ACCEPTED


def _described(mutant: GeneratedMutant) -> str:
    return f"{mutant.file}:{mutant.line}, within {mutant.within}: {mutant.what}"


def _by_package(mutants: Sequence[GeneratedMutant], results: Sequence[GeneratedResult]) -> Table:
    def package(mutant: GeneratedMutant) -> str:
        return "/".join(Path(mutant.file).parts[:2])

    table, statuses = Table("package", box=None, pad_edge=False), get_args(MutantStatus)
    for title in ("generated", "tried", *statuses):
        table.add_column(title, justify="right")
    for name, count in sorted(Counter(map(package, mutants)).items()):
        counts = Counter(one.status for one in results if package(one.mutant) == name)
        table.add_row(name, f"{count:,}", str(counts.total()), *(str(counts[each]) for each in statuses))
    return table
