"""`tracegen mutants --backend sim`: how soon each mutant is found, and whether the honest server is accused."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from rich.table import Table

from checker.progress import Progress
from checker.terminal import Terminal, echo_json
from tracegen.mutants import catalogue
from tracegen.runner.checking import ACCEPTED, REFUSED, UNCHECKED

if TYPE_CHECKING:
    from tracegen.search.swarm.hunt import Hunt

SOON_SEEDS: Final = 20
"""Half of the mutants should be found within this many seeds."""
HONEST: Final = "honest"


def hunt_mutants(
    only: Sequence[str],
    seeds: Sequence[int],
    jobs: int,
    runs: Path,
    as_json: bool,
    *,
    together: bool = False,
    ranked: Sequence[int] = (),
) -> int:
    """Hunt these mutants, or all and then the honest server. Returns the exit code. Raises HarnessError.

    With `ranked` seeds (`guide/ranking.py`), each mutant is hunted with those, too, for comparison.
    """
    # imported here, as it loads the server's code, which users of real processes do not need
    from tracegen.search.swarm.hunt import hunt, hunt_all, hunt_together, shipped
    from tracegen.search.swarm.pool import try_seeds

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
        progress.notify("the same with ranked seeds")
        own = runs / "ranked"
        again = hunt_together(names, ranked, own) if together else (hunt(name, ranked, own) for name in names)
        guided = {each.mutant: each for each in again} if ranked else {}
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
        of_honest = {"seeds": len(honest), "accused": accused}
        echo_json({"mutants": hunts, "ranked": list(guided.values()), "honest": of_honest})
    console.print(_table(hunts, guided))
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


def _table(hunts: Sequence["Hunt"], guided: Mapping[str, "Hunt"]) -> Table:
    table = Table(box=None, pad_edge=False)
    for title in ("mutant", "found by"):
        table.add_column(title)
    for title in ("event", "events", "runs", *(("ranked",) if guided else ()), "seconds"):
        table.add_column(title, justify="right")
    table.add_column("scenario")
    for each in hunts:
        by = ", ".join(each.by) if each.seed is not None else "NOBODY"
        at = str(each.first_refused or "")
        runs = [str(each.tried)]
        if ranked := guided.get(each.mutant):
            runs.append(f"> {ranked.tried}" if ranked.seed is None else str(ranked.tried))
        table.add_row(each.mutant, by, at, f"{each.events:,}", *runs, f"{each.seconds:.1f}", each.scenario)
    return table
