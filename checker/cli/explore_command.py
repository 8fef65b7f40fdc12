"""`checker explore`: searches the spec onwards from the end of a run's traces."""

import os
import random
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from checker.errors import CannotCheck
from checker.progress import Progress
from checker.replay.explore import End, Ends, Explored, ends_of, explore
from checker.run_file import manifest_of
from checker.terminal import Terminal, echo, echo_json
from checker.tla import tlc
from checker.trace import manifest as manifests


def explore_command(
    run: Annotated[Path, typer.Argument(help="The run directory: traces/*.ndjson.")],
    manifest: Annotated[
        Path | None,
        typer.Option("--manifest", help="The spec's manifest.", show_default="the run's, or that in ./spec"),
    ] = None,
    states: Annotated[int, typer.Option(min=1, help="Roughly how many distinct states in all.")] = 100_000,
    ends: Annotated[int, typer.Option(min=1, help="The most end states to start from, drawn at random.")] = 20,
    seed: Annotated[int, typer.Option(help="The seed for drawing end states.")] = 0,
    workers: Annotated[int | None, typer.Option(min=1, help="TLC's workers.", show_default="one a core")] = None,
    timeout_s: Annotated[float, typer.Option("--timeout", min=1, help="Time limit for each TLC, in seconds.")] = 900.0,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
    tlc_jar: Annotated[Path | None, typer.Option("--tlc-jar", help="The tla2tools.jar to use.")] = None,
) -> None:
    """Let TLC go on from where a run's traces ended: what could have happened next, and would it have been right?

    With fewer end states, each is searched more deeply. Example: checker explore runs/latest --ends 1 --states 500000
    """
    console = Terminal(stderr=as_json)
    try:
        tool = tlc.locate(tlc_jar)
        spec = manifests.read(manifest_of(run, manifest))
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
    except CannotCheck as error:
        echo(f"could not check: {error}", err=True)
        raise typer.Exit(2) from None
    if as_json:
        echo_json(explored)
    else:
        _summarize(console, found, chosen, explored)
    raise typer.Exit(0 if explored.violated is None else 1)


def _chosen(found: Ends, count: int, seed: int) -> list[End]:
    if not found.ends:
        raise CannotCheck("every trace of the run is refused, so there is no end state to go on from: checker verify")
    return found.ends if len(found.ends) <= count else random.Random(seed).sample(found.ends, count)


def _summarize(console: Console, found: Ends, chosen: list[End], explored: Explored) -> None:
    if explored.violated is not None:
        console.print(f"{explored.violated} is violated, from the end of {explored.key!r}:\n", markup=False)
        for state in explored.behaviour:
            console.print(state + "\n", markup=False)
    if found.refused:
        console.print(f"note: {len(found.refused)} traces were refused and have no end state", markup=False)
    console.print(*explored.tlc.lines(), sep="\n", markup=False)
    result = "nothing is violated" if explored.violated is None else f"{explored.violated} is violated"
    console.print(
        f"{explored.distinct:,} distinct states from {len(chosen)} of {len(found.ends)} end states in "
        f"{explored.seconds:.1f} s: {result}",
        markup=False,
    )
