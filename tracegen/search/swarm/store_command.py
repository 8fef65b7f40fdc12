"""`tracegen store`: simulates the store of one node against a model (backend/sim/store)."""

import gc
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from checker.terminal import echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.mutants.process import call_with
from tracegen.search.seeds import parse_seeds

if TYPE_CHECKING:
    from tracegen.systems.amberio.targets.store.run import Outcome


def store_command(
    seeds: Annotated[str, typer.Option(help="Which runs: 7, or 1..1000.")] = "1..50",
    mutant: Annotated[
        str | None, typer.Option(help="Break the server with this mutant first; then something must be found.")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the outcomes as JSON and nothing else.")] = False,
) -> None:
    """Simulate the store of one node under faults, and hold each of its answers against a model.

    In a cluster, other replicas cover for most of its mistakes. Each seed draws an engine and up to three disks, which
    fill up, fail, rot, lose power and are replaced. The first run with a finding ends the command.

    \b
    Example: tracegen store --seeds 1..500
             tracegen store --mutant cache-filled-before-commit
    """
    mutants = [] if mutant is None else [mutant]
    try:
        catalogue.changes_of(mutants)
        outcomes: list[Outcome] = call_with(mutants, try_seeds, parse_seeds(seeds))
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    last = outcomes[-1]
    if as_json:
        echo_json(outcomes)
    else:
        counts = sum((Counter(each.counts) for each in outcomes), Counter[str]())
        echo(f"{len(outcomes):,} runs: {', '.join(f'{count:,} {name}' for name, count in counts.most_common())}")
        echo("\n".join(f"seed {last.seed}: {finding}" for finding in last.found) or "as promised")
    raise typer.Exit(0 if bool(last.found) == bool(mutants) else 1)


def try_seeds(seeds: Sequence[int]) -> "list[Outcome]":
    """The outcome of each seed, up to the first with a finding."""
    from tracegen.systems.amberio.targets.store.run import simulate  # imports the server

    outcomes = []
    for seed in seeds:
        outcomes.append(simulate(seed))
        if outcomes[-1].found:
            break
        gc.collect(0)  # nothing was collected during the run, so all of its objects are young
    return outcomes
