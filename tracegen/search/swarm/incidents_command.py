"""`tracegen incidents`: damage beyond what a cluster can bear, and the operator's ways out (backend/sim/incidents)."""

import gc
from collections.abc import Sequence
from typing import Annotated

import msgspec
import typer

from checker.progress import Progress
from checker.terminal import echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.mutants.process import call_with
from tracegen.search.seeds import parse_seeds


class Outcome(msgspec.Struct, frozen=True):
    """An incident, its promise, how many seeds were run, and the findings of the last."""

    incident: str
    promise: str
    runs: int = 0
    found: tuple[str, ...] = ()

    def __str__(self) -> str:
        result = ": BROKEN" if self.found else f": held in {self.runs} runs" if self.runs else ""
        return "\n  ".join((self.incident + result, self.promise, *self.found))


def incidents_command(
    names: Annotated[list[str] | None, typer.Argument(help="The incidents to run; all by default.")] = None,
    seeds: Annotated[
        str | None, typer.Option(help="Which runs of each: 7, or 1..100. By default, the first two to six.")
    ] = None,
    mutant: Annotated[
        str | None, typer.Option(help="Break the server with this mutant (name or file); then something must be found.")
    ] = None,
    lists: Annotated[bool, typer.Option("--list", help="List the incidents and their promises; run none.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print the outcomes as JSON and nothing else.")] = False,
) -> None:
    """Check what the manual promises when data is lost for good, or an operator has to step in.

    Each incident is a script for a simulated cluster: the only copy rots, a lost body stops a move, all nodes are
    restored from backups, the archive spoils an object. There are no traces, so TLC does not judge these runs.

    \b
    Example: tracegen incidents --list
             tracegen incidents body-is-lost --seeds 1..100
             tracegen incidents body-is-lost --mutant tracegen/mutants/incidents/body-is-lost.toml
    """
    mutants, outcomes = [] if mutant is None else [mutant], list[Outcome]()
    try:
        catalogue.changes_of(mutants)
        usual = usual_seeds()
        if unknown := [name for name in names or () if name not in usual]:
            raise HarnessError(f"no incident is called {unknown[0]!r}; there are: {', '.join(usual)}")
        for name in names or usual:
            outcomes.append(_run(name, () if lists else parse_seeds(seeds) if seeds else usual[name], mutants))
            if not as_json:
                echo(str(outcomes[-1]))
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    broken = sum(bool(outcome.found) for outcome in outcomes)
    if as_json:
        echo_json(outcomes)
    elif mutants:
        echo(f"{broken} of {len(outcomes)} incidents caught the mutant")
    elif not lists:
        echo(f"{len(outcomes) - broken} of {len(outcomes)} promises held")
    raise typer.Exit(0 if bool(broken) == bool(mutants) else 1)


def usual_seeds() -> dict[str, range]:
    """All incidents, each with the seeds that it gets by default."""
    from tracegen.systems.amberio.targets.incidents.run import INCIDENTS  # imports the server

    return {name: incident.seeds for name, incident in INCIDENTS.items()}


def try_seed(name: str, seed: int) -> list[str]:
    """The findings of one run."""
    from tracegen.systems.amberio.targets.incidents.run import simulate  # imports the server

    found = simulate(name, seed)
    gc.collect(0)  # nothing was collected during the run, so all of its objects are young
    return found


def _run(name: str, seeds: Sequence[int], mutants: Sequence[str]) -> Outcome:
    """Up to the first seed with a finding."""
    from tracegen.systems.amberio.targets.incidents.run import INCIDENTS  # imports the server

    promise = INCIDENTS[name].script.__doc__ or ""
    with Progress(name) as progress:
        for runs, seed in enumerate(seeds, start=1):
            progress.notify(f"seed {seed}")
            if found := call_with(mutants, try_seed, name, seed):
                return Outcome(name, promise, runs, tuple(f"seed {seed}: {line}" for line in found))
    return Outcome(name, promise, len(seeds))
