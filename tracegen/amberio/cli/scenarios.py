"""`tracegen scenarios`: lists and describes the written scenarios, and measures what they reach of the spec."""

from collections import Counter
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer
from rich.table import Table

from checker.support.progress import Progress
from checker.support.terminal import Terminal, echo, echo_json
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import SCENARIOS, AmberioScenario
from tracegen.amberio.search.coverage import branches_of, describe, never_reached
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.cli.options import AsJson, Seed
from tracegen.core.errors import HarnessError
from tracegen.faults.schedule import plan
from tracegen.runner.backends import can_do
from tracegen.runner.scenario_file import read_toml


def scenarios_command(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="SCENARIO", help="The names or files of the scenarios to describe.")
    ] = None,
    seed: Seed = None,
    coverage: Annotated[
        bool,
        typer.Option("--coverage", help="Simulate the scenarios, and show the branches of the spec that each reaches."),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """List the scenarios, or describe some and their faults.

    Example: tracegen scenarios
             tracegen scenarios kill-one --seed 7
             tracegen scenarios kill-one disk-lost --coverage
    """
    if not names and not coverage:
        _list(as_json)
        return
    chosen = [scenarios.find(name) for name in names or scenarios.names()]
    if coverage:
        _coverage(chosen, seed, as_json)
    elif as_json:
        echo_json({scenario.name: scenario.description for scenario in chosen})
    else:
        for scenario in chosen:
            echo("\n".join(_description(scenario, scenario.seed if seed is None else seed)))


def _list(as_json: bool) -> None:
    """Print every scenario that `tracegen run` knows by name, including those of other plug-ins."""
    descriptions = {file: read_toml(file)["description"] for file in sorted(SCENARIOS.glob("*/*.toml"))}
    if as_json:
        echo_json({file.stem: description for file, description in descriptions.items()})
        return
    width = max(len(file.stem) for file in descriptions)
    for area, files in groupby(descriptions, key=lambda file: file.parent.name):
        echo(area)
        for file in files:
            echo(f"  {file.stem:{width}}  {descriptions[file]}")
    echo("\ntracegen scenarios NAME describes one; tracegen run NAME runs it")


def _description(scenario: AmberioScenario, seed: int) -> list[str]:
    shape, load = scenario.cluster, scenario.workload
    pace = f"{load.rate_per_s:g} operations a second" if load.loop == "open" else f"{load.think_ms:g} ms between two"
    total = sum(load.mix.values())
    mix = ", ".join(f"{kind} {100 * weight / total:.0f}%" for kind, weight in load.mix.items() if weight)
    lines = [
        f"{scenario.name} ({scenario.group}): {scenario.description}",
        f"  cluster   {shape.nodes} nodes, {shape.factor} replicas, {shape.min_write_replicas} acknowledge a write",
        f"  load      {scenario.duration_s:g} s, {load.clients_per_node} clients at each node, {pace}",
        f"  mix       {mix}",
        f"  keys      {load.keys}; {load.hot_keys} of them get {load.hot_share:.0%} of the operations",
    ]
    origin = scenario.origin
    if origin.is_there:
        rules = "".join(f"; {rule.prefix}...: {rule.mode}" for rule in origin.rules)
        evicts = f"; nodes keep about {origin.evict_above_bytes:,} bytes" if origin.evict_above_bytes else ""
        lines.append(f"  origin   {origin.kind}, {origin.mode}{rules}{evicts}")
    for fault in plan(scenario, seed):
        hit = ", ".join(fault.nodes) or "the coordinator of the hottest key"
        when = ", in the middle of a write" if fault.spec.when == "mid_write" else ""
        lines.append(f"  {fault.start_s:5.1f} s   {fault.spec.nemesis} {hit} for {fault.spec.for_s:g} s{when}")
    lines.append(f"  (times are those of seed {seed}; the file is {scenario.path.name})")
    return lines


def _coverage(chosen: Sequence[AmberioScenario], seed: int | None, as_json: bool) -> None:
    console, results = Terminal(stderr=as_json, markup=False), dict[str, RunResult]()
    with Progress("coverage") as progress, TemporaryDirectory() as runs:
        for number, each in enumerate(chosen, start=1):
            progress.notify(f"{each.name}, {number} of {len(chosen)}")
            if can_do("sim", each):
                results[each.name] = run_case(Case(each.seed if seed is None else seed, scenario=each), Path(runs))
            else:
                console.print(f"{each.name} is left out: it cannot be simulated")
    reached = {name: sorted(map(describe, branches_of(result.reached))) for name, result in results.items()}
    counts = Counter(branch for branches in reached.values() for branch in branches)
    alone = {name: [branch for branch in branches if counts[branch] == 1] for name, branches in reached.items()}
    never = [describe(branch) for branch in never_reached({state for one in results.values() for state in one.reached})]
    if as_json:
        echo_json(
            {"scenarios": {name: {"reached": reached[name], "alone": alone[name]} for name in results}, "never": never}
        )
    else:
        table = Table("scenario", "events", "branches", "reached by no other", box=None, pad_edge=False)
        for name, result in results.items():
            table.add_row(name, f"{result.counts.get('events', 0):,}", str(len(reached[name])), ", ".join(alone[name]))
        console.print(table)
        console.print(f"never: {', '.join(never) or 'none of its branches'}")
    if crashes := [f"{result.case}: {result.found[0]}" for result in results.values() if result.is_crash]:
        raise HarnessError("\n".join(crashes))
