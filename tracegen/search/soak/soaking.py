"""Runs random scenarios until the time is up, and keeps the run directories of those that fail."""

import asyncio
import shutil
import time
from collections.abc import AsyncIterator, Callable
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.progress import Notify
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import System
from tracegen.runner.backends import can_do, default_backend
from tracegen.runner.checking import check
from tracegen.runner.run import record, suite_of
from tracegen.search.soak.again import what_went_wrong
from tracegen.search.soak.draw import draw, draw_for
from tracegen.systems.amberio import scenario as scenarios
from tracegen.systems.amberio.system import Amberio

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
    new_system: Callable[[], System], backend: str | None, first_seed: int, seconds: float, runs: Path, notify: Notify
) -> AsyncIterator[Soaked]:
    """Run the scenarios of consecutive seeds, one after the other. No run begins after the time is up.

    It ends early if runs cannot be made (NOT_MADE_MAX).
    """
    is_amberio = isinstance(new_system(), Amberio)
    catalogue = [scenarios.find(name) for name in scenarios.names()] if is_amberio else []
    end_s = time.monotonic() + seconds
    not_made = 0
    for seed in count(first_seed):
        if time.monotonic() >= end_s or not_made == NOT_MADE_MAX:
            return
        system = new_system()
        backend = backend or default_backend(system)
        scenario = draw(seed, catalogue, partial(can_do, backend)) if catalogue else draw_for(system, seed)
        done = await _one(system, backend, scenario, runs, notify)
        not_made = not_made + 1 if done.result == "not made" else 0
        yield done


async def _one(system: System, backend: str, scenario: Scenario, runs: Path, notify: Notify) -> Soaked:
    seed, start_s = scenario.seed, time.monotonic()
    run_paths = RunPaths(runs / f"{scenario.name}-{seed}")
    shutil.rmtree(run_paths.root, ignore_errors=True)
    result: Result
    try:
        suite = suite_of(system, scenario)
        report = await record(system, scenario, run_paths, suite=suite, backend=backend, keep=True, notify=notify)
        notify("checking")
        verdict = await check(suite.checkers, run_paths)
    except HarnessError as error:
        result, why = "not made", str(error).splitlines()[0]
    except asyncio.CancelledError:
        shutil.rmtree(run_paths.root, ignore_errors=True)
        raise
    else:
        why = what_went_wrong(verdict)
        result = "failed" if why else "accepted"
        if not why and verdict.status != "accepted":
            # traces that cannot be checked count against an adequate run
            result = "no evidence" if report.inadequate else "failed"
            why = "; ".join(report.inadequate or verdict.reasons)
    is_kept = result in ("failed", "not made") and run_paths.root.exists()
    if not is_kept:
        shutil.rmtree(run_paths.root, ignore_errors=True)
    kept = str(run_paths.root) if is_kept else ""
    return Soaked(seed, scenario.name, result, why, round(time.monotonic() - start_s, 1), kept)
