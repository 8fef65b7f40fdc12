"""`checker explore`: searches the spec onwards from the end of a run's traces."""

import os
import random
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from checker.cli.options import AsJson, ManifestFile, Timeout, TlcJar, Workers
from checker.errors import CannotCheck
from checker.replay.explore import End, Ends, Explored, ends_of, explore
from checker.run.provenance.choice import current_manifest
from checker.support.progress import Progress
from checker.support.terminal import Terminal, echo_json
from checker.tla import tlc
from checker.trace import manifest as manifests


def explore_command(
    run: Annotated[Path, typer.Argument(help="The directory of the run, with traces/*.ndjson.")],
    manifest: ManifestFile = None,
    states: Annotated[
        int, typer.Option(min=1, metavar="N", help="Stop the search after about this many distinct states.")
    ] = 100_000,
    ends: Annotated[
        int, typer.Option(min=1, metavar="N", help="Start from at most this many end states, drawn at random.")
    ] = 20,
    seed: Annotated[int, typer.Option(metavar="N", help="Draw the end states with this seed.")] = 0,
    workers: Workers = None,
    timeout_s: Timeout = 900.0,
    as_json: AsJson = False,
    tlc_jar: TlcJar = None,
) -> None:
    """Search a spec onwards from where a run ended.

    TLC starts from the final states of the run's traces, and checks whether anything that could have happened next
    violates an invariant. With fewer end states, each is searched more deeply. If several behaviours fit a trace, only
    one of them gives its end state.

    Example: checker explore runs/latest --ends 1 --states 500000
    """
    console = Terminal(stderr=as_json, markup=False)
    tool = tlc.locate(tlc_jar)
    spec = manifests.read(current_manifest(run, manifest), tlc_jar=tlc_jar)
    with Progress("explore", "replaying the traces") as progress:
        found = ends_of(tool, spec, run, timeout_s=timeout_s)
        chosen = _chosen(found, ends, seed)
        progress.notify(f"searching from {len(chosen)} end states")
        explored = explore(
            tool,
            spec,
            found,
            chosen,
            states=states,
            workers=workers or os.cpu_count() or 1,
            timeout_s=timeout_s,
        )
    if as_json:
        echo_json(explored)
    else:
        _summarize(console, found, chosen, explored)
    raise typer.Exit(0 if explored.violated is None else 1)


def _chosen(found: Ends, count: int, seed: int) -> list[End]:
    if not found.ends:
        raise CannotCheck("every trace of the run is refused, so there is no end state to start from: checker verify")
    return found.ends if len(found.ends) <= count else random.Random(seed).sample(found.ends, count)


def _summarize(console: Console, found: Ends, chosen: list[End], explored: Explored) -> None:
    if explored.violated is not None:
        console.print(f"{explored.violated} is violated, from the end of {explored.key!r}:\n")
        for state in explored.behaviour:
            console.print(state + "\n")
    if found.refused:
        console.print(f"note: {len(found.refused)} traces were refused and have no end state")
    console.print(*explored.scope.lines(), sep="\n")
    result = "nothing is violated" if explored.violated is None else f"{explored.violated} is violated"
    console.print(
        f"{explored.distinct:,} distinct states from {len(chosen)} of {len(found.ends)} end states in "
        f"{explored.seconds:.1f} s: {result}",
    )
