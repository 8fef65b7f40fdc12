"""`tracegen crash`: starts the real storage code on what a crash may leave on its disk."""

import asyncio
from typing import TYPE_CHECKING, Annotated, Final

import typer

from checker.progress import Progress
from checker.terminal import echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.search.seeds import parse_seeds

if TYPE_CHECKING:
    from tracegen.systems.amberio.targets.crash.rot.run import Outcome as RotOutcome
    from tracegen.systems.amberio.targets.crash.run import Outcome

SHOWN_MAX: Final = 5


def crash_command(
    seeds: Annotated[
        str | None, typer.Option(help="Which workloads: 7, or 1..50.", show_default="1..3; 1..20 with --mutant")
    ] = None,
    mutant: Annotated[
        str | None,
        typer.Option(help="Break the server with this mutant first; then something must be found."),
    ] = None,
    engine: Annotated[
        str | None, typer.Option(help="Only this storage engine, or log-tier.", show_default="each that is durable")
    ] = None,
    rot: Annotated[
        bool, typer.Option("--rot", help="Damage pages of a large database, and an archive, instead; needs no FUSE.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Record what the storage code does to its disk, and start it on what a crash may leave of that.

    Each seed is a short workload on a new disk for each engine, and one on a disk whose data is migrated first. Every
    write, sync, rename and removal is seen, SQLite's too; it needs FUSE. What was answered must be there after each
    crash, and nothing may be half written.

    \b
    Example: tracegen crash --seeds 1..20
             tracegen crash --mutant rename-before-fsync
             tracegen crash --rot
    """
    try:
        if mutant is not None:
            catalogue.changes_of([mutant])
        chosen = parse_seeds(seeds or ("1..20" if mutant else "1..3"))
        outcome = _test_rot(chosen, mutant, engine) if rot else asyncio.run(_test(chosen, mutant, engine))
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    is_found = any(tested.faults for tested in outcome)
    if as_json:
        echo_json(outcome)
    else:
        echo("\n".join(line for tested in outcome for line in _lines(tested)))
    raise typer.Exit(0 if is_found == (mutant is not None) else 1)


def _test_rot(seeds: tuple[int, ...], mutant: str | None, engine: str | None) -> "list[RotOutcome]":
    from tracegen.systems.amberio.targets.crash.rot.run import try_seed

    if engine not in (None, "sqlite"):
        raise HarnessError(f"--engine is {engine!r}, but --rot damages the pages of sqlite; leave --engine out")
    outcome = []
    with Progress("rot") as progress:
        for seed in seeds:
            progress.notify(f"seed {seed}")
            outcome.append(try_seed(seed, mutant, is_first_enough=mutant is not None))
            if mutant is not None and outcome[-1].faults:
                break
    return outcome


async def _test(seeds: tuple[int, ...], mutant: str | None, only: str | None) -> "list[Outcome]":
    from impl.storage.engines import ENGINES
    from tracegen.systems.amberio.sim.simulation import quiet_logs
    from tracegen.systems.amberio.targets.crash.run import LOG_TIER, kind_of, try_seed

    durable = [*(name for name, kind in ENGINES.items() if kind.is_durable), LOG_TIER]
    if only is not None and only not in durable:
        raise HarnessError(f"--engine is {only!r}; use one that is durable: {', '.join(durable)}")
    workloads = [(engine, False) for engine in durable] + [("sqlite", True)]
    quiet_logs()
    outcome = []
    with Progress("crash") as progress:
        for seed in seeds:
            for engine, is_migration in (each for each in workloads if only in (None, each[0])):
                progress.notify(f"seed {seed}, {kind_of(engine, is_migration)}")
                outcome.append(await try_seed(seed, is_migration, mutant, mutant is not None, engine))
                if mutant is not None and outcome[-1].faults:
                    return outcome
    return outcome


def _lines(tested: "Outcome | RotOutcome") -> list[str]:
    verdict = f"{len(tested.faults)} FAULTS" if tested.faults else "as promised"
    lines = [f"{tested}: {verdict}", *(f"  {fault}" for fault in tested.faults[:SHOWN_MAX])]
    if len(tested.faults) > SHOWN_MAX:
        lines.append(f"  and {len(tested.faults) - SHOWN_MAX} more: --json has them all")
    return lines
