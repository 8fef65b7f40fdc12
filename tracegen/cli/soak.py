"""`tracegen soak`: runs random scenarios for a time."""

import asyncio
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from functools import partial
from typing import Annotated

import typer

from checker.progress import Progress
from checker.terminal import echo, echo_json
from checker.verdict import ACCEPTED, REFUSED, UNCHECKED
from tracegen.amberio.search.soak import PLUGIN_OVERLAP, SoakMetrics, SoakResult, soak
from tracegen.cli.options import (
    OVERLAP_HELP,
    RUNS,
    AsJson,
    Files,
    Mutants,
    Options,
    Runs,
    SystemBackend,
    SystemName,
    parse_faults,
    parse_options,
)
from tracegen.core.scenario import OVERLAP_MAX
from tracegen.runner.backends import check_backend
from tracegen.systems.loading import DEFAULT, load


def soak_command(
    minutes: Annotated[
        float, typer.Option(min=0.1, max=7 * 24 * 60, metavar="N", help="Start no new run after this many minutes.")
    ] = 10.0,
    seed: Annotated[
        int, typer.Option(min=0, metavar="N", help="Begin with this seed. Each further run takes the next one.")
    ] = 1,
    system: SystemName = None,
    options: Options = None,
    faults: Annotated[
        str | None,
        typer.Option(metavar="FAULT,...", help="Inject these faults.", show_default="those that the plug-in declares"),
    ] = None,
    overlap: Annotated[
        int | None,
        typer.Option(min=1, max=OVERLAP_MAX, metavar="N", help=OVERLAP_HELP, show_default=str(PLUGIN_OVERLAP)),
    ] = None,
    files: Files = "",
    backend: SystemBackend = None,
    runs: Runs = RUNS / "soak",
    mutant: Mutants = None,
    metrics: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Serve metrics for Prometheus at this address.")
    ] = "",
    as_json: AsJson = False,
) -> None:
    """Run random scenarios for a time, and keep those that fail.

    Each seed selects a scenario that the backend supports, and often adds a fault from another scenario. With --system,
    --faults, --overlap or --files, the seed selects one of the plug-in's workloads and an order of the faults instead.

    A kept run has its traces, history, logs, configuration and disks, the scenario with its seed, and the image's
    digest in run.json. Ctrl-C ends the command early, and discards the run in progress.

    Example: tracegen soak --minutes 30 --backend docker
    """
    given = {"faults": parse_faults(faults), "files": files or None, "overlap": overlap}
    rotation = {name: value for name, value in given.items() if value is not None}
    done: list[SoakResult] = []
    with Progress("soak") as progress:
        try:
            check_backend(backend or "process")
            new_system = partial(load, system or DEFAULT, parse_options(options, mutant))
            soaking = soak(new_system, backend, seed, minutes * 60, runs, progress.notify, rotation)
            if metrics:
                soaking = _counted(soaking, metrics)
            asyncio.run(_follow(soaking, time.monotonic() + minutes * 60, done, as_json, progress))
        except KeyboardInterrupt:
            echo("ended early", err=True)
    results = Counter(one.result for one in done)
    if not as_json:
        spent_s = sum(one.seconds for one in done)
        echo(", ".join(f"{number} {result}" for result, number in results.most_common()) or "no run ended")
        echo(f"{len(done)} runs in {spent_s:.0f} s: {3600 * len(done) / max(spent_s, 1):.0f} an hour")
    if results["failed"]:
        raise typer.Exit(REFUSED)
    raise typer.Exit(ACCEPTED if results["accepted"] and not results["not made"] else UNCHECKED)


async def _counted(soaking: AsyncIterator[SoakResult], address: str) -> AsyncIterator[SoakResult]:
    metrics = SoakMetrics()
    with metrics.served(address):
        async for one in soaking:
            metrics.count(one)
            yield one


async def _follow(
    soaking: AsyncIterator[SoakResult], end_s: float, done: list[SoakResult], as_json: bool, progress: Progress
) -> None:
    """Print the result of each run and append it to `done`, so that the caller keeps it after Ctrl-C."""
    async for one in soaking:
        done.append(one)
        left_s = max(0.0, end_s - time.monotonic())
        progress.label = f"soak, {len(done)} runs, {left_s / 60:.0f} min left"
        if as_json:
            echo_json(one)
            sys.stdout.flush()
        else:
            why = f": {one.why}" if one.why else ""
            echo(f"{one.seconds:5.1f} s  {one.result}  {one.scenario}, seed {one.seed}{why} {one.run}".rstrip())
