"""`tracegen mutants --backend sim`: how soon each mutant is found, and whether the honest server is accused."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from rich.table import Table

from checker.terminal import Terminal, echo_json
from tracegen.checking import ACCEPTED, REFUSED, UNCHECKED
from tracegen.mutants import catalogue
from tracegen.progress import Progress

if TYPE_CHECKING:
    from tracegen.swarm.hunt import Hunt

SOON_SEEDS: Final = 20
"""Half of the mutants should be found within this many seeds."""
HONEST: Final = "honest"


def hunt_mutants(
    only: Sequence[str], seeds: Sequence[int], jobs: int, runs: Path, as_json: bool, *, together: bool = False
) -> int:
    """Hunt these mutants, or all and then the honest server. Returns the exit code. Raises HarnessError."""
    # imported here, as it loads the server's code, which users of real processes do not need
    from tracegen.swarm.hunt import hunt_all, hunt_together, shipped
    from tracegen.swarm.pool import try_seeds

    console = Terminal(stderr=as_json, markup=False)
    names = tuple(only or catalogue.seen_by("trace", "history", "run"))
    for name in names:
        catalogue.changes_of([name])
    hunts: list[Hunt] = []
    with Progress("mutants") as progress:
        for done in hunt_together(names, seeds, runs, shipped()) if together else hunt_all(names, seeds, runs, jobs):
            hunts.append(done)
            progress.notify(f"{len(hunts)} of {len(names)}, {done.mutant} last")
            if done.seed is None:
                console.print(f"{done.mutant} ESCAPED {done.tried} runs: nobody missed that {done.breaks}")
        progress.label = HONEST
        accused = []
        honest = () if only else seeds
        for tried, outcome in enumerate(try_seeds(honest, (), runs / HONEST, jobs), start=1):
            progress.notify(f"{tried} of {len(seeds)} seeds, nothing found")
            if outcome.found:
                accused.append(outcome)
                console.print(f"{HONEST}, seed {outcome.seed}: {outcome.found[0]}; kept in {outcome.kept}")
    hunts.sort(key=lambda each: names.index(each.mutant))
    crashes = [f"{each.mutant}, {crash}" for each in hunts for crash in each.crashes]
    crashes += [f"{HONEST}, seed {outcome.seed}: {outcome.found[0]}" for outcome in accused if outcome.is_crash]
    if as_json:
        result = {"mutants": hunts, "honest": {"seeds": len(honest), "accused": accused}}
        echo_json(result)
    console.print(_table(hunts))
    found = [each for each in hunts if each.seed is not None]
    soon = sum(each.tried <= SOON_SEEDS for each in found)
    by_scenarios = sum(bool(each.scenario) for each in found)
    console.print(
        f"{len(found)} of {len(hunts)} mutants found within {len(seeds)} seeds, {soon} within {SOON_SEEDS}; "
        f"{by_scenarios} of these by a scenario that comes with the harness"
    )
    console.print("(event: which of its object's trace is refused first; events: of all runs until then)")
    if honest:
        console.print(f"honest server: {len(honest) - len(accused)} of {len(honest)} seeds without a finding")
    for crash in crashes:
        console.print(f"the harness itself crashed: {crash}")
    void = sorted({run for each in hunts for run in each.void})
    for run in void:
        console.print(f"{run} fails without any mutant, so it was not counted; see {runs / HONEST}")
    if void or len(found) < len(hunts) or any(not outcome.is_crash for outcome in accused):
        return REFUSED
    return UNCHECKED if crashes else ACCEPTED


def _table(hunts: Sequence["Hunt"]) -> Table:
    table = Table(box=None, pad_edge=False)
    for title in ("mutant", "found by"):
        table.add_column(title)
    for title in ("event", "events", "runs", "seconds"):
        table.add_column(title, justify="right")
    table.add_column("scenario")
    for each in hunts:
        by = ", ".join(each.by) if each.seed is not None else "NOBODY"
        at = str(each.first_refused or "")
        table.add_row(each.mutant, by, at, f"{each.events:,}", str(each.tried), f"{each.seconds:.1f}", each.scenario)
    return table
