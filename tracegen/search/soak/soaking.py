"""Runs random scenarios until the time is up, and keeps the run directories of those that fail."""

import asyncio
import shutil
import time
from collections.abc import AsyncIterator, Sequence
from itertools import count
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.progress import Notify
from tracegen.backends.choice import can_do, execute_on
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.runner.checking import verify
from tracegen.search.soak.again import what_went_wrong
from tracegen.search.soak.draw import draw

NOT_MADE_MAX: Final = 3
"""A soak test ends early if so many runs in a row cannot be made: the next ones could not either."""

Result = Literal["accepted", "failed", "no evidence", "not made"]


class Soaked(msgspec.Struct, frozen=True):
    """One run of a soak test. `run` is its directory, "" if it was not kept."""

    seed: int
    scenario: str
    result: Result
    why: str
    seconds: float
    run: str = ""


async def soak(
    backend: str, first_seed: int, seconds: float, runs: Path, mutants: Sequence[str], notify: Notify
) -> AsyncIterator[Soaked]:
    """Run the scenarios of consecutive seeds, one after the other. No run begins after the time is up.

    It ends early if runs cannot be made (NOT_MADE_MAX).
    """
    catalogue = [scenarios.find(name) for name in scenarios.names()]
    end_s = time.monotonic() + seconds
    not_made = 0
    for seed in count(first_seed):
        if time.monotonic() >= end_s or not_made == NOT_MADE_MAX:
            return
        done = await _one(backend, draw(seed, catalogue, lambda one: can_do(backend, one)), runs, mutants, notify)
        not_made = not_made + 1 if done.result == "not made" else 0
        yield done


async def _one(backend: str, scenario: Scenario, runs: Path, mutants: Sequence[str], notify: Notify) -> Soaked:
    seed, start_s = scenario.seed, time.monotonic()
    run_paths = RunPaths(runs / f"{scenario.name}-{seed}")
    shutil.rmtree(run_paths.root, ignore_errors=True)
    result: Result
    try:
        report = await execute_on(backend, scenario, seed, run_paths, mutants=mutants, keep=True, notify=notify)
        notify("checking")
        checked = await verify(run_paths)
    except HarnessError as error:
        result, why = "not made", str(error).splitlines()[0]
    except asyncio.CancelledError:
        shutil.rmtree(run_paths.root, ignore_errors=True)
        raise
    else:
        why = what_went_wrong(checked)
        result = "failed" if why else "accepted"
        if not why and checked.verdict.status != "accepted":
            # traces that cannot be checked count against an adequate run
            result = "no evidence" if report.inadequate else "failed"
            why = "; ".join(report.inadequate or checked.verdict.reasons)
    is_kept = result in ("failed", "not made") and run_paths.root.exists()
    if not is_kept:
        shutil.rmtree(run_paths.root, ignore_errors=True)
    kept = str(run_paths.root) if is_kept else ""
    return Soaked(seed, scenario.name, result, why, round(time.monotonic() - start_s, 1), kept)
