"""`tracegen sim`: simulates thousands of seeds, checks every run, and lets TLC judge a sample."""

import asyncio
import os
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final

import typer
from rich.console import Console

from checker.progress import Progress
from checker.terminal import Terminal, echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.mutants.option import Broken
from tracegen.runner.checking import ACCEPTED, REFUSED, UNCHECKED, verify
from tracegen.search.guide.ranking import features, ranked
from tracegen.search.guide.swarm import try_guided
from tracegen.search.seeds import parse_seeds
from tracegen.search.shrink.command import summary_of as shrunk_summary
from tracegen.search.shrink.shrinking import shrunk_to_file
from tracegen.search.swarm.pool import try_seeds
from tracegen.search.swarm.tally import Tally, failure_lines
from tracegen.search.swarm.trial import Outcome

KEPT_MAX: Final = 50
"""The most failing runs that are kept and judged by TLC; further ones are only counted."""
SHRUNK_MAX: Final = 3
"""The most failing runs that are shrunk at once; `tracegen shrink` can shrink any other."""


def sim_command(
    seeds: Annotated[str, typer.Option(help="Which seeds: 7, 1..2000, or @FILE.")] = "1..200",
    jobs: Annotated[int | None, typer.Option(min=1, max=256, help="Processes.", show_default="one a core")] = None,
    cluster: Annotated[
        str | None,
        typer.Option(
            metavar="ADDRESS", help="Run on the Dask cluster of this scheduler, not here: tcp://10.0.0.5:8786."
        ),
    ] = None,
    mutant: Broken = None,
    keep: Annotated[Path, typer.Option(help="Where failing runs are kept, each in a directory of its seed.")] = Path(
        "runs/sim"
    ),
    tlc_every: Annotated[
        int, typer.Option(min=0, help="Have TLC judge every n-th run, besides all that fail; 0: none at all.")
    ] = 50,
    guided: Annotated[
        bool,
        typer.Option("--guided", help="Vary the scenarios that reach what is new, instead of drawing each afresh."),
    ] = False,
    rank: Annotated[
        Path | None, typer.Option(help="Write the seeds that cover most of the spec to this file, best first.")
    ] = None,
    shrink: Annotated[
        bool,
        typer.Option(help="Make the first failing runs small: a scenario file that still fails, in their directory."),
    ] = True,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Run whole clusters in virtual time, a new one for each seed: its own size, load, and mix of faults.

    Every run is looked at in the loop: its traces, its clients' history, and whether it lived when all was healed. A
    sample, and whatever fails, is judged by TLC too, and both must agree. Same seed, same run: `tracegen run
    runs/sim/17/scenario.toml --backend sim` repeats one.

    With --cluster, the seeds go to a Dask cluster: `dask scheduler`, and `dask
    worker ADDRESS` on each machine, all with this same Amberio and `distributed`
    installed. If a worker dies, another one repeats its work; the outcomes are
    the same. Runs that are kept come here, and TLC judges them here.

    \b
    Example: tracegen sim --seeds 1..2000 --jobs 2
             tracegen sim --seeds 1..100000 --cluster tcp://10.0.0.5:8786
             tracegen sim --seeds 1..50 --mutant quorum-of-one
             tracegen sim --seeds 1..2000 --guided
             tracegen sim --seeds 1..2000 --rank best.txt && tracegen sim --seeds @best.txt
    """
    console = Terminal(stderr=as_json, markup=False)
    try:
        chosen = parse_seeds(seeds)
        if rank and (guided or mutant):
            raise HarnessError("--rank is for drawn seeds and the honest server; omit --guided and --mutant")
        outcomes = _outcomes(chosen, tuple(mutant or ()), keep, jobs, tlc_every, cluster, is_guided=guided)
        tally = _swarm(_ranking(outcomes, rank) if rank else outcomes, len(chosen), tlc_every, console)
        if shrink:
            _make_small(tally, console)
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(UNCHECKED) from None
    _print_summary(tally, console, as_json=as_json)
    raise typer.Exit(_exit_code(tally, is_broken=bool(mutant)))


def _outcomes(
    seeds: Sequence[int],
    mutants: Sequence[str],
    keep: Path,
    jobs: int | None,
    tlc_every: int,
    cluster: str | None,
    *,
    is_guided: bool,
) -> Iterator[Outcome]:
    if not seeds:
        raise HarnessError("--seeds is empty; use a range such as 1..200")
    if cluster is not None and jobs is not None:
        raise HarnessError("--jobs is for the processes of this machine, --cluster for those of others; give one")
    used_jobs = min(jobs or os.cpu_count() or 1, len(seeds))
    trying = try_guided if is_guided else try_seeds
    return trying(seeds, mutants, keep, used_jobs, tlc_every, cluster)


def _ranking(outcomes: Iterator[Outcome], file: Path) -> Iterator[Outcome]:
    """Pass the outcomes on, and then write the best seeds of those that passed."""
    try:
        file.open("a").close()  # fail now, and not after hours
    except OSError as error:
        raise HarnessError(f"--rank is {file}, which cannot be written: {error.strerror}") from None
    runs = {}
    for outcome in outcomes:
        if not outcome.found:
            runs[outcome.seed] = features(outcome.reached, outcome.bit)
        yield outcome
    file.write_text("".join(f"{seed}\n" for seed in ranked(runs)))


def _swarm(outcomes: Iterator[Outcome], count: int, tlc_every: int, console: Console) -> Tally:
    tally = Tally()
    sample: list[Outcome] = []
    with Progress("sim", f"0 of {count} runs") as progress:
        for done, outcome in enumerate(outcomes, start=1):
            tally.add(outcome)
            if outcome.found:
                _keep_or_drop(outcome, tally, sample, tlc_every)
                if len(tally.failing) <= KEPT_MAX:
                    console.print("\n".join(failure_lines(outcome)))
            elif outcome.kept:
                sample.append(outcome)
            rate = tally.runs_a_minute
            left = f", {(count - done) / rate:.0f} min left" if rate else ""
            progress.notify(f"{done} of {count} runs, {rate:,.0f} a minute, {len(tally.failing)} failures{left}")
        for number, outcome in enumerate(sample, start=1):
            progress.notify(f"TLC checks run {number} of {len(sample)}")
            asyncio.run(_judge(outcome, tally))
    for line in tally.disagreements:
        console.print(line)
    return tally


def _print_summary(tally: Tally, console: Console, *, as_json: bool) -> None:
    if as_json:
        echo_json(tally.as_dict())
    else:
        console.print(tally.table())
        console.print(tally.seldom())
        console.print("\n".join(tally.lines()))


def _make_small(tally: Tally, console: Console) -> None:
    """Shrink the first failing runs. If one cannot be reproduced, print that and keep it as it is."""
    for outcome in [outcome for outcome in tally.failing if outcome.kept][:SHRUNK_MAX]:
        run_paths = RunPaths(Path(outcome.kept))
        with Progress(f"shrinking seed {outcome.seed}") as progress:
            try:
                shrunk = shrunk_to_file(run_paths, notify=progress.notify)
            except HarnessError as error:
                console.print(f"seed {outcome.seed} cannot be made small: {error}")
                continue
        console.print("\n".join(shrunk_summary(shrunk, run_paths.shrunk)))


def _keep_or_drop(outcome: Outcome, tally: Tally, sample: list[Outcome], tlc_every: int) -> None:
    """Let TLC judge a failing run, too, unless there are too many, or TLC could not judge what failed."""
    if len(tally.failing) > KEPT_MAX:
        shutil.rmtree(outcome.kept, ignore_errors=True)
    elif outcome.kept and tlc_every and {"trace", "history"} & set(outcome.by):
        sample.append(outcome)


async def _judge(outcome: Outcome, tally: Tally) -> None:
    """Let TLC judge a kept run, and compare its verdict with that of the fast checks."""
    run_paths = RunPaths(Path(outcome.kept))
    try:
        checked = await verify(run_paths)
    except HarnessError as error:
        tally.unjudged.append(f"seed {outcome.seed}: {error}")
        return
    status = checked.verdict.status
    if status == "unchecked" and not outcome.found:
        tally.unjudged.append(f"seed {outcome.seed}: {'; '.join(checked.verdict.reasons)}")
        return
    tally.judged += 1
    in_loop = "refused" if outcome.found else "accepted"
    if status == in_loop or (status == "unchecked" and not outcome.is_adequate):
        if not outcome.found:
            shutil.rmtree(run_paths.root, ignore_errors=True)
        return
    tally.disagreements.append(f"seed {outcome.seed}: {in_loop} in the loop, {status} by TLC; kept in {outcome.kept}")


def _exit_code(tally: Tally, *, is_broken: bool) -> int:
    is_found = any(not outcome.is_crash for outcome in tally.failing)
    if tally.disagreements or (is_found and not is_broken):
        return REFUSED
    if tally.unjudged or any(outcome.is_crash for outcome in tally.failing):
        return UNCHECKED
    return ACCEPTED if is_found == is_broken else REFUSED
