"""`tracegen volumes`: simulates block volumes under the swarm's faults."""

import gc
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from checker.terminal import echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.mutants import catalogue
from tracegen.search.seeds import parse_seeds
from tracegen.search.swarm.subsystems import try_seeds

if TYPE_CHECKING:
    from tracegen.systems.amberio.targets.volumes import Outcome

MUTANTS: Final = {name: name for name in catalogue.names("volumes")}
"""They have a folder of their own, as no other command's workload could catch them."""


def volumes_command(
    seeds: Annotated[str, typer.Option(help="Which runs: 7, or 1..1000.")] = "1..100",
    mutant: Annotated[
        str | None, typer.Option(help=f"Break the server, and stop at the first finding: {', '.join(MUTANTS)}.")
    ] = None,
    keep: Annotated[bool, typer.Option("--keep", help="Keep all runs, and not only those with findings.")] = False,
    runs: Annotated[Path, typer.Option(help="Where run directories are made.")] = Path("runs"),
    as_json: Annotated[bool, typer.Option("--json", help="Print the outcomes as JSON and nothing else.")] = False,
) -> None:
    """Simulate a block volume on a cluster under faults, and judge what its clients saw.

    \b
    Example: tracegen volumes --seeds 7 --keep
             checker verify runs/volumes-7
    """
    mutants = [] if mutant is None else [MUTANTS.get(mutant, mutant)]
    try:
        catalogue.changes_of(mutants)
        outcomes = list(try_seeds("volumes", simulate, parse_seeds(seeds), mutants, runs, keep))
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    failed = [each for each in outcomes if each.found]
    if as_json:
        echo_json(outcomes)
    else:
        faults = Counter(fault for each in outcomes for fault in each.faults)
        for each in failed:
            echo(f"seed {each.seed}: {each.found[0]}")
        echo(
            f"{len(outcomes):,} runs, {len(failed)} with findings: {sum(each.answered for each in outcomes):,} "
            f"requests answered, {sum(each.attachments for each in outcomes):,} attachments, "
            f"{faults.total():,} faults of {len(faults)} kinds took effect"
        )
    raise typer.Exit(0 if bool(failed) == bool(mutants) else 1)


def simulate(seed: int, run_paths: RunPaths) -> "Outcome":
    """One run, in a process whose garbage is collected only between runs."""
    from tracegen.systems.amberio.targets.volumes import simulate_volume

    gc.collect()
    if not gc.isenabled():
        gc.freeze()  # the modules, which would otherwise be searched before every run
    return simulate_volume(seed, run_paths)
