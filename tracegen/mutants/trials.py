"""Measures the harness itself: it must catch every deliberate bug, and must never accuse the honest server.

Some mutants have a scenario in which their bug matters, `mutant-<name>`: these are tried on real nodes. The same
scenarios are then run with the honest server.
"""

import shutil
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import cycle
from pathlib import Path
from typing import Final, Literal

from checker.progress import Notify
from tracegen.backends.choice import execute_on
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.mutants import catalogue
from tracegen.runner.checking import verify

OTHERS: Final = "faults-in-turn"
"""The scenario for mutants without their own."""
SEEDS_TRIED: Final = 3
"""A bug may have no effect in one run, as that depends on timing. This is the most seeds that are tried."""


@cache
def on_real_nodes() -> tuple[str, ...]:
    """The mutants that have their own scenario."""
    known = scenarios.names()
    return tuple(name for name in catalogue.names() if f"mutant-{name}" in known)


@dataclass(frozen=True)
class Trial:
    """One run of a mutant, or of the honest server (`mutant` is None), and its result.

    `first_refused` is the lowest position at which an object's trace is refused, 0 if none is.
    """

    mutant: str | None
    scenario: str
    seed: int
    result: Literal["accepted", "refused", "unchecked"]
    caught_by: str
    events: int
    first_refused: int
    seconds: float
    why: str
    run: str

    @property
    def is_well(self) -> bool:
        return self.result == ("accepted" if self.mutant is None else "refused")


async def hunt(mutant: str, backend: str, runs: Path, notify: Notify) -> Trial:
    """Run a mutant with a few seeds, until the checker catches it. Returns the last run."""
    scenario = scenarios.find(f"mutant-{mutant}" if mutant in on_real_nodes() else OTHERS)
    trial: Trial | None = None
    for seed in range(1, SEEDS_TRIED + 1):
        trial = await _try(scenario, seed, mutant, backend, runs, notify)
        if trial.is_well:
            break
    assert trial is not None
    return trial


async def honest(seeds: Sequence[int], backend: str, runs: Path, notify: Notify) -> AsyncIterator[Trial]:
    """Run the honest server once per seed, in the mutants' scenarios in rotation, each at least once."""
    turns = cycle([scenarios.find(f"mutant-{mutant}") for mutant in on_real_nodes()])
    least = max(len(seeds), len(on_real_nodes()))
    for _, scenario, seed in zip(range(least), turns, cycle(seeds), strict=False):
        yield await _try(scenario, seed, None, backend, runs, notify)


async def _try(scenario: Scenario, seed: int, mutant: str | None, backend: str, runs: Path, notify: Notify) -> Trial:
    run_paths = RunPaths(runs / (f"{Path(mutant).stem}-broken-{seed}" if mutant else f"{scenario.name}-honest-{seed}"))
    shutil.rmtree(run_paths.root, ignore_errors=True)
    broken = (mutant,) if mutant else ()
    try:
        report = await execute_on(backend, scenario, seed, run_paths, mutants=broken, notify=notify)
        notify("checking")
        checked = await verify(run_paths)
    except HarnessError as error:
        return Trial(mutant, scenario.name, seed, "unchecked", "", 0, 0, 0.0, str(error), str(run_paths.root))
    seconds = sum(report.stages.values()) + checked.seconds
    verdict = checked.verdict
    result, why = (
        verdict.status,
        [each.explanation for each in verdict.check("run").anomalies] or verdict.reasons or report.inadequate,
    )
    if mutant is None and verdict.refused_by == ("run",):
        result = "unchecked"  # the crash of an honest node says nothing about the checks
    return Trial(
        mutant=mutant,
        scenario=scenario.name,
        seed=seed,
        result=result,
        caught_by=" and ".join(verdict.refused_by),
        events=verdict.events,
        first_refused=verdict.first_refused,
        seconds=round(seconds, 1),
        why="; ".join(why),
        run=str(run_paths.root),
    )
