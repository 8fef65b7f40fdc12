"""`tracegen coverage`: which parts of the spec each scenario reaches, and which only it reaches."""

from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer
from rich.table import Table

from checker.progress import Progress
from checker.terminal import Terminal, echo, echo_json
from tracegen.backends.choice import can_do
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.runner.checking import ACCEPTED, UNCHECKED
from tracegen.search.guide.coverage import Branch, branches_of, describe, never_reached
from tracegen.search.swarm.trial import Outcome, try_seed


def coverage_command(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="[SCENARIO]...", help="Names or files.", show_default="all")
    ] = None,
    seed: Annotated[int, typer.Option(min=0, help="The seed of all runs.")] = 1,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Simulate scenarios, and say which actions and branches of the spec each of them reaches, and only it.

    What the seeds of a swarm reach, `tracegen sim` says; which parts of the spec's
    conditions a run has put to the test, `checker conditions`.

    \b
    Example: tracegen coverage kill-one disk-lost evict-under-load
    """
    console = Terminal(stderr=as_json, markup=False)
    try:
        chosen = [scenarios.find(name) for name in names or scenarios.names()]
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(UNCHECKED) from None
    outcomes: dict[str, Outcome] = {}
    with Progress("coverage") as progress, TemporaryDirectory() as room:
        for number, scenario in enumerate(chosen, start=1):
            progress.notify(f"{scenario.name}, {number} of {len(chosen)}")
            if can_do("sim", scenario):
                outcomes[scenario.name] = try_seed(seed, (), Path(room), scenario=scenario)
            else:
                console.print(f"{scenario.name} is left out: it cannot be simulated")
    reached = {name: branches_of(outcome.reached) for name, outcome in outcomes.items()}
    counts = Counter(branch for branches in reached.values() for branch in branches)
    alone = {name: sorted(each for each in branches if counts[each] == 1) for name, branches in reached.items()}
    never = [describe(branch) for branch in never_reached({each for one in outcomes.values() for each in one.reached})]
    if as_json:
        reports = {
            name: {"reached": sorted(map(describe, reached[name])), "alone": _described(alone[name])}
            for name in outcomes
        }
        echo_json({"scenarios": reports, "never": never})
    else:
        console.print(_table(outcomes, reached, alone))
        console.print(f"never: {', '.join(never) or 'none of its branches'}")
    failed = [f"{name}: {outcome.found[0]}" for name, outcome in outcomes.items() if outcome.is_crash]
    for line in failed:
        echo(f"tracegen: {line}", err=True)
    raise typer.Exit(UNCHECKED if failed else ACCEPTED)


def _table(
    outcomes: dict[str, Outcome], reached: dict[str, frozenset[Branch]], alone: dict[str, list[Branch]]
) -> Table:
    table = Table("scenario", "events", "branches", "reached by no other", box=None, pad_edge=False)
    for name, outcome in outcomes.items():
        table.add_row(name, f"{outcome.events:,}", f"{len(reached[name])}", ", ".join(_described(alone[name])))
    return table


def _described(branches: list[Branch]) -> list[str]:
    return [describe(branch) for branch in branches]
