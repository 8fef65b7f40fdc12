"""`tracegen replay`: repeats kept runs, or checks them again."""

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from checker.errors import Incompatible
from checker.support.progress import Progress
from checker.support.terminal import echo
from checker.verdict import ACCEPTED, REFUSED, UNCHECKED
from tracegen.cli.options import (
    Options,
    SystemName,
    Trusted,
    parse_options,
)
from tracegen.search.replay import ReplayResult, check_again, require_trusted, run_again, runs_below, system_of


def replay_command(
    runs: Annotated[
        list[Path],
        typer.Argument(metavar="RUN", help="The directories of runs, or directories that contain many runs."),
    ],
    check_only: Annotated[
        bool,
        typer.Option(
            "--check-only", help="Check the recorded runs with the current spec and checker, without running them."
        ),
    ] = False,
    trusted: Trusted = None,
    system: SystemName = None,
    options: Options = None,
) -> None:
    """Repeat kept runs, and compare the verdicts.

    Each gets the same scenario, seed, faults and backend. In the simulator the same happens again, event by event. On
    real nodes the timing differs, and so may the result. For a run of a plug-in, repeat its --system and --set.

    Example: tracegen replay runs/kill-one-17
             tracegen replay runs/sim --check-only
    """
    found, changed, unchecked = runs_below(runs), 0, 0
    for number, run_paths in enumerate(found, start=1):
        with Progress(f"{run_paths.root}, {number} of {len(found)}") as progress:
            loaded = system_of(run_paths, system, parse_options(options)) if system or options else None
            if check_only:
                try:
                    one = asyncio.run(check_again(run_paths, loaded))
                except Incompatible as error:
                    one = ReplayResult(str(run_paths.root), "", "unchecked", why=str(error))
            else:
                require_trusted(run_paths, trusted or ())
                one, _ = asyncio.run(run_again(run_paths, progress.notify, loaded))
        if one.now != (one.was or "accepted"):
            unchecked += one.now == "unchecked"
            changed += one.now != "unchecked"
        echo(f"{one.run}: {f'was {one.was}, is ' if one.was else ''}{one.now}{f' ({one.why})' if one.why else ''}")
    echo(f"{len(found)} runs, {changed} with another verdict" + (f", {unchecked} unchecked" if unchecked else ""))
    raise typer.Exit(REFUSED if changed else UNCHECKED if unchecked else ACCEPTED)
