"""`checker conditions`: reports which parts of a spec's conditions some runs have exercised."""

from collections import Counter
from collections.abc import Hashable, Sequence, Set
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from rich.table import Table

from checker.cli.options import AsJson, ManifestFile, Strict, Timeout, TlcJar
from checker.progress import Progress
from checker.replay.conditions import ConditionPart, evaluated, parts
from checker.run_file import RunFile, manifest_of
from checker.terminal import Terminal, echo_json
from checker.tla import tlc
from checker.trace import manifest as manifests


class ScenarioRow(NamedTuple):
    """The coverage of a spec's conditions by the runs of one scenario.

    `evaluated` counts the parts of conditions that these runs evaluated, and `only_here` counts those that no other
    scenario evaluated. `seeds` is a range such as "1..20".
    """

    scenario: str
    seeds: str
    runs: int
    evaluated: int
    only_here: int


def conditions_command(
    runs: Annotated[
        list[Path], typer.Argument(metavar="RUN", help="The directories of the runs, each with traces/*.ndjson.")
    ],
    manifest: ManifestFile = None,
    timeout_s: Timeout = 900.0,
    as_json: AsJson = False,
    tlc_jar: TlcJar = None,
    is_strict: Strict = False,
) -> None:
    """Show which conditions of a spec runs have exercised.

    An accepted run says nothing about b in `a => b` if a never held during the run. For each such part of a condition,
    this command counts the runs in which TLC evaluated it. For each scenario, it shows the seeds and the number of
    parts that its runs evaluated.

    Example: checker conditions runs/*
    """
    console = Terminal(stderr=as_json, markup=False)
    reached: list[tuple[RunFile, set[tlc.Place]]] = []
    tool, spec = tlc.locate(tlc_jar), manifests.read(manifest_of(runs[0], manifest), tlc_jar=tlc_jar)
    found = parts(spec)
    places = {part.place for part in found}
    with Progress("conditions") as progress:
        for number, run in enumerate(runs, start=1):
            progress.notify(f"{run}, {number} of {len(runs)}")
            own = places.intersection(evaluated(tool, spec, run, timeout_s=timeout_s))
            reached.append((RunFile.read(run), own))
    counts = Counter(place for _, own in reached for place in own)
    scenarios = by_scenario(reached)
    never = [part for part in found if not counts[part.place]]
    scope = spec.scope(tool.release)
    if as_json:
        counted = [
            {"action": each.operator, "conjunct": each.conjunct, "part": each.text, "runs": counts[each.place]}
            for each in found
        ]
        rows = [row._asdict() for row in scenarios]
        echo_json({"runs": len(runs), "parts": counted, "scenarios": rows, "scope": scope})
    else:
        console.print(_table(found, counts))
        console.print(_scenario_table(scenarios))
        total = f"{len(found) - len(never)} of {len(found)} parts of conditions evaluated in {len(runs)} runs"
        console.print(scope.qualified(total))
    raise typer.Exit(scope.exit_code(1 if never else 0, is_strict))


def by_scenario(runs: Sequence[tuple[RunFile, Set[Hashable]]]) -> list[ScenarioRow]:
    """Return one row of coverage for each scenario, sorted by name.

    Each item of `runs` is a run's run.json and the set of parts of conditions that the run evaluated.
    """
    rows = []
    for name in sorted({run.scenario for run, _ in runs}):
        own = [run for run, _ in runs if run.scenario == name]
        here = {part for run, reached in runs if run.scenario == name for part in reached}
        elsewhere = {part for run, reached in runs if run.scenario != name for part in reached}
        seeds = [run.seed for run in own if run.seed is not None]
        span = f"{min(seeds)}..{max(seeds)}" if seeds else ""
        rows.append(ScenarioRow(name, span, len(own), len(here), len(here - elsewhere)))
    return rows


def _scenario_table(rows: Sequence[ScenarioRow]) -> Table:
    table = Table("scenario", "seeds", "runs", "parts evaluated", "only here", box=None, pad_edge=False)
    for row in rows:
        table.add_row(*map(str, row))
    return table


def _table(found: list[ConditionPart], counts: Counter[tlc.Place]) -> Table:
    """Return a table of the parts of conditions, with the least often evaluated first."""
    table = Table("runs", "action", "part of a condition", box=None, pad_edge=False)
    for part in sorted(found, key=lambda part: counts[part.place]):
        table.add_row(f"{counts[part.place]:,}", part.operator, part.text)
    return table
