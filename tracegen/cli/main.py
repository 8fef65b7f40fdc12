"""The commands of `tracegen`: break a cluster on purpose, and write down what happened, for `checker` to judge."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer
from rich.console import Console
from rich.table import Table

from checker.operations import read_history
from checker.progress import Progress
from checker.terminal import Terminal, echo, echo_json
from tracegen.backends.choice import check_backend, execute_on
from tracegen.backends.docker.command import clean_command
from tracegen.cli.exit_codes import EXIT_CODES
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.core.scenario import Scenario
from tracegen.core.schedule import plan
from tracegen.faults.inject import Injection
from tracegen.mutants import catalogue, trials
from tracegen.mutants.auto.command import try_all
from tracegen.mutants.auto.everywhere import try_everywhere
from tracegen.mutants.option import Broken
from tracegen.mutants.trials import Trial
from tracegen.runner import summary
from tracegen.runner.checking import ACCEPTED, REFUSED, UNCHECKED, Checked, verify
from tracegen.runner.report import RunReport
from tracegen.search.guide.command import coverage_command
from tracegen.search.seeds import parse_seeds, read_seeds
from tracegen.search.shrink.command import shrink_command
from tracegen.search.soak.command import rejudge_command, replay_command, soak_command
from tracegen.search.swarm.command import sim_command
from tracegen.search.swarm.hunt_command import hunt_mutants
from tracegen.search.swarm.incidents_command import incidents_command
from tracegen.search.swarm.log_tier_command import log_tier_command
from tracegen.search.swarm.store_command import store_command
from tracegen.search.swarm.volumes_command import volumes_command
from tracegen.systems.amberio.targets.behaviours import behaviours_command
from tracegen.systems.amberio.targets.crash.command import crash_command
from tracegen.systems.block.command import block_command
from tracegen.systems.command import new_system_command, system_command
from tracegen.systems.s3.command import s3_command

RUNS: Final = Path("runs")

app = typer.Typer(no_args_is_help=True, add_completion=False, rich_markup_mode=None, help=__doc__)

Seed = Annotated[int | None, typer.Option(min=0, help="Instead of the scenario's own.", show_default="the scenario's")]
Backend = Annotated[
    str,
    typer.Option(help="Where nodes run: process (on this machine), docker (containers), sim (virtual time)."),
]
Keep = Annotated[bool, typer.Option("--keep", help="Keep the nodes' disks in the run directory.")]
Runs = Annotated[Path, typer.Option("--runs", help="Where run directories are made.")]


@app.callback()
def _commands(context: typer.Context) -> None:
    context.with_resource(Progress(context.invoked_subcommand or ""))


@app.command(epilog=str(EXIT_CODES["run"]))
def run(
    scenario: Annotated[str, typer.Argument(help="A scenario's name (see `tracegen list`), or its file.")],
    backend: Backend = "process",
    seed: Seed = None,
    out: Annotated[Path | None, typer.Option(help="The run directory.", show_default="runs/SCENARIO-SEED")] = None,
    keep: Keep = False,
    mutant: Broken = None,
) -> None:
    """Run one scenario and write its run directory.

    \b
    Example: tracegen run kill-one --seed 7 --out runs/kill-7
             checker verify runs/kill-7
    """
    with _no_stack_trace():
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


@app.command("list", epilog=str(EXIT_CODES["list"]))
def list_scenarios() -> None:
    """List the scenarios that come with the harness.

    Example: tracegen list
    """
    with _no_stack_trace():
        found = [scenarios.find(name) for name in scenarios.names()]
    width = max(len(scenario.name) for scenario in found)
    for group, members in groupby(found, key=lambda scenario: scenario.group):
        echo(f"{group}")
        for scenario in members:
            echo(f"  {scenario.name:{width}}  {scenario.says}")
    echo("\ntracegen describe NAME says more; tracegen run NAME runs it")


@app.command(epilog=str(EXIT_CODES["describe"]))
def describe(
    name: Annotated[str, typer.Argument(help="A scenario's name, or its file.")],
    seed: Seed = None,
) -> None:
    """Show what a scenario does, and its faults for a given seed.

    Example: tracegen describe kill-one --seed 7
    """
    with _no_stack_trace():
        scenario = scenarios.find(name)
        used_seed = scenario.seed if seed is None else seed
        _print(_description(scenario, used_seed))


@app.command(epilog=str(EXIT_CODES["demo"]))
def demo(
    backend: Backend = "process",
    seed: Seed = None,
    runs: Runs = RUNS,
    keep: Keep = False,
) -> None:
    """Break a three-node cluster that writes through to S3 (moto), and have TLC judge what happened.

    Example: tracegen demo
    """
    with _no_stack_trace():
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


@app.command(epilog=str(EXIT_CODES["mutants"]))
def mutants(
    seeds: Annotated[
        str | None,
        typer.Option(
            help="Seeds of the honest runs: 7, or 1..50.", show_default="1..8, none with --only; 1..200 with sim"
        ),
    ] = None,
    only: Annotated[list[str] | None, typer.Option("--only", help="Only this mutant (repeatable).")] = None,
    patch: Annotated[
        list[Path] | None,
        typer.Option("--patch", help="Only the mutant in this file (TOML or a diff), or those in this directory."),
    ] = None,
    together: Annotated[
        bool, typer.Option("--together", help="With sim: mutants share runs; faster for many, but may miss some.")
    ] = False,
    everywhere: Annotated[
        bool, typer.Option("--everywhere", help="With sim: together, and in all scenarios, incidents and crash tests.")
    ] = False,
    ranked: Annotated[
        Path | None, typer.Option(help="With sim: also count the runs needed with the seeds of `tracegen sim --rank`.")
    ] = None,
    auto: Annotated[
        bool, typer.Option("--auto", help="Generate mutants from the server's source; simulate until each is caught.")
    ] = False,
    sample: Annotated[int | None, typer.Option(min=1, help="With --auto: how many, drawn by --seed.")] = None,
    seed: Annotated[int, typer.Option(min=0, help="With --sample: which ones.")] = 1,
    module: Annotated[
        list[str] | None,
        typer.Option(help="With --auto: a directory or file, such as impl/protocol (repeatable).", show_default="four"),
    ] = None,
    lists: Annotated[bool, typer.Option("--list", help="List the mutants and what each breaks; run none.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
    backend: Backend = "process",
    runs: Runs = RUNS / "mutants",
    jobs: Annotated[int, typer.Option(min=1, max=256, help="Processes; with --backend sim.")] = os.cpu_count() or 1,
) -> None:
    """Measure the harness: each deliberate bug of the server must be caught, and the honest server never accused.

    Each mutant runs in a scenario of its own, or in `faults-in-turn` (with a few seeds, until it is caught). Then the
    honest server runs once per seed, cycling through the same scenarios.

    With --backend sim there are more mutants, and none has a scenario of its own: each seed draws one, and mutants and
    the honest server get the same seeds (1..200 by default).

    With --auto they are made by small changes of the server's code, and those that no check sees are listed. Results
    are kept in RUNS/auto, and a second call goes on from there; delete it when the server or the harness has changed.

    \b
    Example: tracegen mutants --seeds 1..50
             tracegen mutants --backend sim --seeds 1..200
             tracegen mutants --backend sim --patch my.diff
             tracegen mutants --auto --module impl/protocol --sample 50
    """
    with _no_stack_trace():
        if lists:
            return _print(_mutants_known())
        if auto:
            raise typer.Exit(try_all(module or (), sample, seed, jobs, runs / "auto", as_json))
        check_backend(backend)
        chosen = [*(only or ()), *(str(file) for each in patch or () for file in catalogue.files_at(each))]
        if backend == "sim":
            drawn, best = parse_seeds(seeds or "1..200"), read_seeds(ranked) if ranked else ()
            if everywhere:
                raise typer.Exit(try_everywhere(chosen or catalogue.names(), drawn, jobs, as_json))
            raise typer.Exit(hunt_mutants(chosen, drawn, jobs, runs, as_json, together=together, ranked=best))
        if ranked or everywhere:
            raise HarnessError(f"{'--ranked' if ranked else '--everywhere'} is for the simulator; add --backend sim")
        for name in chosen:
            catalogue.changes_of([name])
        honest = parse_seeds(seeds or ("" if chosen else "1..8"))
        outcome = asyncio.run(_measure(backend, chosen or list(trials.on_real_nodes()), honest, runs, as_json))
        if as_json:
            echo_json(outcome)
        raise typer.Exit(_mutants_exit_code(outcome))


for name, command in (
    ("behaviours", behaviours_command),
    ("block", block_command),
    ("volumes", volumes_command),
    ("log-tier", log_tier_command),
    ("store", store_command),
    ("incidents", incidents_command),
    ("clean", clean_command),
    ("crash", crash_command),
    ("rejudge", rejudge_command),
    ("replay", replay_command),
    ("shrink", shrink_command),
    ("sim", sim_command),
    ("coverage", coverage_command),
    ("soak", soak_command),
    ("s3", s3_command),
    ("system", system_command),
    ("new-system", new_system_command),
):
    app.command(name, epilog=str(EXIT_CODES[name]))(command)


# -- implementation of the commands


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


async def _measure(backend: str, names: list[str], seeds: tuple[int, ...], runs: Path, quiet: bool) -> list[Trial]:
    console = Terminal(stderr=quiet, markup=False)
    outcome = []
    with Progress() as progress:
        for name in names:
            progress.label = f"mutant {name}"
            outcome.append(await trials.hunt(name, backend, runs, progress.notify))
            console.print(_trial_line(outcome[-1]))
        if seeds:
            progress.label = "honest"
            async for trial in trials.honest(seeds, backend, runs, progress.notify):
                outcome.append(trial)
                progress.label = f"honest, {len(outcome) - len(names)} runs so far"
                if not trial.is_well:
                    console.print(_trial_line(trial))
    _print_table(console, outcome)
    return outcome


# -- output and exit codes


def _print(lines: list[str]) -> None:
    echo("\n".join(lines))


def _description(scenario: Scenario, seed: int) -> list[str]:
    shape, load = scenario.cluster, scenario.workload
    pace = f"{load.rate_per_s:g} operations a second" if load.loop == "open" else f"{load.think_ms:g} ms between two"
    total = sum(load.mix.values())
    mix = ", ".join(f"{kind} {100 * weight / total:.0f}%" for kind, weight in load.mix.items() if weight)
    lines = [
        f"{scenario.name} ({scenario.group}): {scenario.says}",
        f"  cluster   {shape.nodes} nodes, {shape.factor} replicas, {shape.min_write_replicas} acknowledge a write",
        f"  load      {scenario.duration_s:g} s, {load.clients_per_node} clients at each node, {pace}",
        f"  mix       {mix}",
        f"  keys      {load.keys}; {load.hot_keys} of them get {load.hot_share:.0%} of the operations",
    ]
    archive = scenario.archive
    if archive.is_there:
        rules = "".join(f"; {rule.prefix}...: {rule.mode}" for rule in archive.rules)
        evicts = f"; nodes keep about {archive.evict_above_bytes:,} bytes" if archive.evict_above_bytes else ""
        lines.append(f"  archive   {archive.kind}, {archive.mode}{rules}{evicts}")
    for fault in plan(scenario, seed):
        hit = ", ".join(fault.nodes) or "the coordinator of the hottest key"
        when = ", in the middle of a write" if fault.spec.when == "mid_write" else ""
        lines.append(f"  {fault.start_s:5.1f} s   {fault.spec.nemesis} {hit} for {fault.spec.for_s:g} s{when}")
    lines.append(f"  (times are those of seed {seed}; the file is {scenario.path.name})")
    return lines


def _mutants_known() -> list[str]:
    names, on_real_nodes = catalogue.names(), trials.on_real_nodes()
    width = max(map(len, names))
    lines = [f"{name:{width}}  {catalogue.find(name).breaks}" for name in names]
    return [*lines, f"{len(names)} mutants, {len(on_real_nodes)} of them with a scenario for real nodes"]


def _trial_line(trial: Trial) -> str:
    name = trial.mutant or f"honest, {trial.scenario}"
    if trial.is_well:
        outcome = f"caught by the {trial.caught_by}" if trial.mutant else "accepted"
    elif trial.result == "unchecked":
        outcome = f"NO VERDICT: {trial.why}"
    else:
        outcome = f"ESCAPED with {trials.SEEDS_TRIED} seeds" if trial.mutant else f"ACCUSED by the {trial.caught_by}"
    return f"{name}, seed {trial.seed}: {outcome} ({trial.events:,} events, {trial.seconds:.1f} s) {trial.run}"


def _print_table(console: Console, outcome: list[Trial]) -> None:
    broken = [trial for trial in outcome if trial.mutant]
    unbroken = [trial for trial in outcome if not trial.mutant]
    table = Table(box=None, pad_edge=False)
    for title in ("mutant", "caught by"):
        table.add_column(title)
    for title in ("at event", "of events", "seed", "seconds"):
        table.add_column(title, justify="right")
    for trial in broken:
        caught = trial.caught_by if trial.is_well else {"accepted": "ESCAPED"}.get(trial.result, "NO VERDICT")
        first = str(trial.first_refused) if trial.first_refused else ""
        table.add_row(trial.mutant, caught, first, f"{trial.events:,}", str(trial.seed), f"{trial.seconds:.1f}")
    console.print(table)
    console.print(f"{sum(trial.is_well for trial in broken)} of {len(broken)} mutants caught")
    console.print("(at event: how far into its object's trace the first refusal is; of events: of the whole run)")
    if unbroken:
        accepted = sum(trial.is_well for trial in unbroken)
        events = sum(trial.events for trial in unbroken)
        console.print(f"honest server: {accepted} of {len(unbroken)} runs accepted, {events:,} events")


def _mutants_exit_code(outcome: list[Trial]) -> int:
    if any(not trial.is_well and trial.result != "unchecked" for trial in outcome):
        return REFUSED
    return ACCEPTED if all(trial.is_well for trial in outcome) else UNCHECKED


def _exit_code(report: RunReport) -> int:
    if not report.adequate:
        return UNCHECKED
    return REFUSED if report.problems else ACCEPTED


# -- arguments


@contextmanager
def _no_stack_trace() -> Iterator[None]:
    """Report a user's mistake as one line, without a stack trace."""
    try:
        yield
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(UNCHECKED) from None


def _run_paths(out: Path) -> RunPaths:
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise HarnessError(f"--out {out}: there is something already; name a directory that does not exist")
    return RunPaths(out)


def _injections(run_paths: RunPaths) -> list[Injection]:
    return [msgspec.json.decode(line, type=Injection) for line in run_paths.faults.read_bytes().splitlines()]
