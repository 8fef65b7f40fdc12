"""`tracegen soak`, `tracegen replay` and `tracegen rejudge`."""

import asyncio
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated, Final

import typer

from checker.progress import Progress
from checker.terminal import echo, echo_json
from tracegen.backends.choice import check_backend
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.mutants.option import Broken
from tracegen.runner import summary
from tracegen.runner.checking import ACCEPTED, REFUSED, UNCHECKED
from tracegen.search.shrink.recorded import Trusted, require_trusted
from tracegen.search.soak.again import Judged, judge_again, run_again, runs_below
from tracegen.search.soak.soaking import Soaked, soak

RUNS: Final = Path("runs") / "soak"


def soak_command(
    minutes: Annotated[float, typer.Option(min=0.1, max=7 * 24 * 60, help="Start no new run after this time.")] = 10.0,
    seed: Annotated[int, typer.Option(min=0, help="The first; each run takes the next one.")] = 1,
    backend: Annotated[str, typer.Option(help="Where nodes run: process, docker or sim.")] = "process",
    runs: Annotated[Path, typer.Option("--runs", help="Where failing runs are kept.")] = RUNS,
    mutant: Broken = None,
    metrics: Annotated[str, typer.Option(metavar="HOST:PORT", help="Serve metrics for Prometheus here.")] = "",
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per run and nothing else.")] = False,
) -> None:
    """Run random scenarios until the time is over, and keep every run that fails.

    A seed draws one of the scenarios that the backend can do, often with a fault of another one. A kept run has its
    traces, history, logs, configuration and disks, the scenario with its seed, and in run.json the image's digest.
    Ctrl-C ends it early, and leaves nothing of the run that it interrupts.

    \b
    Example: tracegen soak --minutes 30 --backend docker
    """
    done: list[Soaked] = []
    with Progress("soak") as progress:
        try:
            check_backend(backend)
            soaking = soak(backend, seed, minutes * 60, runs, mutant or [], progress.notify)
            if metrics:
                soaking = _counted(soaking, metrics)
            asyncio.run(_follow(soaking, time.monotonic() + minutes * 60, done, as_json, progress))
        except HarnessError as error:
            raise _mistake(error) from None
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


def replay_command(
    run: Annotated[Path, typer.Argument(help="The directory of a run.")],
    trusted: Trusted = None,
) -> None:
    """Repeat a run with the same scenario, seed, faults and backend, and compare the verdicts.

    In the simulator the same happens again, event by event. Real nodes get the same requests and faults, but
    their timing differs, and so may the result.

    \b
    Example: tracegen replay runs/soak/soak-kill-one-17
    """
    try:
        (run_paths,) = runs_below([run])
        require_trusted(run_paths, trusted or ())
        with Progress("replay") as progress:
            judged, again = asyncio.run(run_again(run_paths, progress.notify))
    except ValueError:
        raise _mistake(HarnessError(f"{run} has several runs in it; name one")) from None
    except HarnessError as error:
        raise _mistake(error) from None
    same = "the same" if judged.is_same else "another one"
    echo(f"was {judged.was}, is {judged.now}: {same}" + (f" ({judged.why})" if judged.why else ""))
    echo(summary.line("run", str(again.root)))
    raise typer.Exit(ACCEPTED if judged.is_same else REFUSED)


def rejudge_command(
    runs: Annotated[list[Path], typer.Argument(help="Directories of runs, or of many runs.")],
) -> None:
    """Judge kept runs again, with today's spec and checker.

    \b
    Example: tracegen rejudge runs/soak
    """
    try:
        judged = asyncio.run(_rejudge(runs_below(runs)))
    except HarnessError as error:
        raise _mistake(error) from None
    changed = [one for one in judged if not one.is_same or (not one.was and one.now != "accepted")]
    echo(f"{len(judged)} runs, {len(changed)} with another verdict")
    raise typer.Exit(REFUSED if changed else ACCEPTED)


async def _counted(soaking: AsyncIterator[Soaked], address: str) -> AsyncIterator[Soaked]:
    from tracegen.search.soak.metrics import SoakMetrics  # late: no other command needs Prometheus's library

    metrics = SoakMetrics()
    with metrics.served(address):
        async for one in soaking:
            metrics.count(one)
            yield one


async def _follow(
    soaking: AsyncIterator[Soaked], end_s: float, done: list[Soaked], as_json: bool, progress: Progress
) -> None:
    """Print each run, and add it to `done`, which has the results also if the user interrupts."""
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


async def _rejudge(found: list[RunPaths]) -> list[Judged]:
    judged = []
    for number, run_paths in enumerate(found, start=1):
        with Progress("rejudge", f"{run_paths.root}, {number} of {len(found)}"):
            one = await judge_again(run_paths)
        judged.append(one)
        was = f"was {one.was}, is " if one.was else ""
        echo(f"{one.run}: {was}{one.now}" + (f" ({one.why})" if one.why else ""))
    return judged


def _mistake(error: HarnessError) -> typer.Exit:
    echo(f"tracegen: {error}", err=True)
    return typer.Exit(UNCHECKED)
