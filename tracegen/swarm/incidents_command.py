"""`tracegen incidents`: damage beyond what a cluster can bear, and the operator's ways out (backend/sim/incidents)."""

import gc
from collections.abc import Sequence
from typing import Annotated

import msgspec
import typer

from checker.terminal import echo, echo_json
from tracegen.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.mutants.process import call_with
from tracegen.seeds import parse_seeds


class Outcome(msgspec.Struct, frozen=True):
    """An incident, its promise, and the findings of the first seed that has any."""

    incident: str
    promise: str
    found: tuple[str, ...]


def incidents_command(
    names: Annotated[list[str] | None, typer.Argument(metavar="[INCIDENT...]", help="Which; all by default.")] = None,
    seeds: Annotated[str | None, typer.Option(help="Which runs of each: 7, or 1..100.", show_default="a few")] = None,
    mutant: Annotated[
        str | None, typer.Option(help="Break the server with this mutant first; then something must be found.")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the outcomes as JSON and nothing else.")] = False,
) -> None:
    """Check what the manual promises when data is lost for good, or an operator has to step in.

    Each incident is a script for a simulated cluster: the only copy rots, a lost body stops a move, all nodes are
    restored from backups, the archive spoils an object. There are no traces, so TLC does not judge these runs.

    \b
    Example: tracegen incidents
             tracegen incidents body-is-lost --seeds 1..100
    """
    mutants, outcomes = [] if mutant is None else [mutant], list[Outcome]()
    try:
        catalogue.changes_of(mutants)
        usual = usual_seeds()
        if unknown := [name for name in names or () if name not in usual]:
            raise HarnessError(f"no incident is called {unknown[0]!r}; there are: {', '.join(usual)}")
        for name in names or usual:
            chosen = parse_seeds(seeds) if seeds else usual[name]
            outcomes.append(outcome := call_with(mutants, try_incident, name, chosen))
            if not as_json:
                echo("\n  ".join((f"{name}: {'BROKEN' if outcome.found else 'held'}", outcome.promise, *outcome.found)))
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    broken = sum(bool(outcome.found) for outcome in outcomes)
    if as_json:
        echo_json(outcomes)
    else:
        echo(f"{len(outcomes) - broken} of {len(outcomes)} promises held")
    raise typer.Exit(0 if bool(broken) == bool(mutants) else 1)


def usual_seeds() -> dict[str, range]:
    """All incidents, each with the seeds that it gets by default."""
    from tracegen.backend.sim.incidents.run import INCIDENTS  # imports the server

    return {name: incident.seeds for name, incident in INCIDENTS.items()}


def try_incident(name: str, seeds: Sequence[int]) -> Outcome:
    """Run an incident with each seed, up to the first with a finding."""
    from tracegen.backend.sim.incidents.run import INCIDENTS, simulate  # imports the server

    found: tuple[str, ...] = ()
    for seed in seeds:
        if found := tuple(f"seed {seed}: {line}" for line in simulate(name, seed)):
            break
        gc.collect(0)  # nothing was collected during the run, so all of its objects are young
    return Outcome(name, INCIDENTS[name].script.__doc__ or "", found)
