"""Measures how soon a deliberate bug is found: tries one seed after another with the bug until a check catches it.

The bugs are those of `mutants/patches`, or any others. All bugs get the same drawn scenarios, so none is made for a
certain bug.
"""

import gc
import shutil
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Final

import msgspec

from tracegen.backends.choice import can_do
from tracegen.core.scenario import Scenario, find, names
from tracegen.mutants import catalogue
from tracegen.mutants.groups import Group, culprits, grouped
from tracegen.search.swarm.pool import CHUNK_SEEDS, begin
from tracegen.search.swarm.trial import Outcome, try_seed
from tracegen.systems.amberio.watch.findings import By

SCENARIO_SEEDS: Final = (1, 2)
GROUP_GROWTH: Final = 6
"""Groups grow by this many mutants with each run, as those that are left fail more and more seldom."""


class Hunt(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one mutant. `seed` is the one that reveals it, the `tried`th; None if none does.

    `scenario` is the one that reveals it, "" if the seed drew it. `events` is the number of events in all runs.
    `first_refused` is the position of the first refused event in its object's trace, 0 if another check caught the
    mutant. `crashes` are errors of the harness itself. `void` are runs that fail with the honest server, too.
    """

    mutant: str
    breaks: str
    where: tuple[str, ...]
    tried: int
    seed: int | None = None
    scenario: str = ""
    by: tuple[By, ...] = ()
    events: int = 0
    first_refused: int = 0
    seconds: float = 0.0
    why: str = ""
    run: str = ""
    crashes: tuple[str, ...] = ()
    void: tuple[str, ...] = ()

    def after(self, outcome: Outcome, mutants: int) -> "Hunt":
        """This hunt after one more run, whose time that many mutants have shared."""
        crashes = (f"seed {outcome.seed}: {outcome.found[0]}",) if outcome.is_crash and mutants == 1 else ()
        seconds = round(self.seconds + outcome.seconds / mutants, 3)
        return msgspec.structs.replace(
            self, events=self.events + outcome.events, seconds=seconds, crashes=self.crashes + crashes
        )

    def caught(self, outcome: Outcome, tried: int, scenario: Scenario | None) -> "Hunt":
        """This hunt, ended by a run that has caught its mutant."""
        return msgspec.structs.replace(
            self,
            tried=tried,
            seed=outcome.seed,
            scenario="" if scenario is None else scenario.name,
            by=outcome.by,
            first_refused=outcome.first_refused,
            why=outcome.found[0],
            run=outcome.kept,
        )


def shipped() -> tuple[Scenario, ...]:
    """The scenarios that come with the harness and can be simulated, except those made for one mutant."""
    found = map(find, names())
    return tuple(each for each in found if each.group != "mutants" and can_do("sim", each))


def hunt(mutant: str, seeds: Sequence[int], keep: Path, scenarios: Sequence[Scenario] = ()) -> Hunt:
    """Try these seeds in order until a check that must catch the mutant does so. That run is kept.

    If no seed reveals it, try these scenarios, with a few seeds each.
    """
    (found,) = hunt_together([mutant], seeds, keep, scenarios)
    return found


def hunt_together(
    mutants: Sequence[str], seeds: Sequence[int], keep: Path, scenarios: Sequence[Scenario] = ()
) -> Iterator[Hunt]:
    """Like `hunt`, for mutants that share their runs (`mutants/groups.py`). Yields results as they are completed."""
    attempts: list[tuple[int, Scenario | None]] = [(seed, None) for seed in seeds]
    attempts += [(seed, scenario) for seed in SCENARIO_SEEDS for scenario in scenarios]
    bugs = {mutant: catalogue.find(mutant) for mutant in mutants}
    places = {mutant: bug.places() for mutant, bug in bugs.items()}
    left = {mutant: Hunt(mutant=mutant, breaks=bug.breaks, where=bug.files, tried=0) for mutant, bug in bugs.items()}

    def fails(seed: int, scenario: Scenario | None, group: Group) -> Outcome | None:
        kept = keep / (Path(group[0]).stem + ("-and-others" if group[1:] else ""))
        outcome = try_seed(seed, group, kept, scenario=scenario)
        if group[1:]:
            shutil.rmtree(kept, ignore_errors=True)
        for mutant in group:
            left[mutant] = left[mutant].after(outcome, len(group))
        if outcome.found and not _honest_passes(seed, scenario, keep):
            run = f"seed {seed}" + (f" of {scenario.name}" if scenario else "")
            left.update({each: msgspec.structs.replace(left[each], void=(*left[each].void, run)) for each in group})
            return None
        return outcome if outcome.found else None

    for mutant in mutants:
        shutil.rmtree(keep / Path(mutant).stem, ignore_errors=True)
    for tried, (seed, scenario) in enumerate(attempts, start=1):
        for group in grouped({mutant: places[mutant] for mutant in left}, GROUP_GROWTH * tried):
            for mutant, outcome in culprits(group, partial(fails, seed, scenario)):
                if set(outcome.by) & set(bugs[mutant].caught_by):
                    yield left.pop(mutant).caught(outcome, tried, scenario)
        if left and tried % CHUNK_SEEDS == 0:
            gc.collect()  # worker processes do this only between chunks
    yield from (msgspec.structs.replace(escaped, tried=len(attempts)) for escaped in left.values())


_passes: Final[dict[tuple[int, str], bool]] = {}


def _honest_passes(seed: int, scenario: Scenario | None, keep: Path) -> bool:
    """A run that fails without any mutant would seem to catch them all. It is kept, and counts for none."""
    attempt = seed, repr(scenario)
    if attempt not in _passes:
        _passes[attempt] = not try_seed(seed, (), keep / "honest", scenario=scenario).found
    return _passes[attempt]


def hunt_all(mutants: Iterable[str], seeds: Sequence[int], keep: Path, jobs: int) -> Iterator[Hunt]:
    """Hunt all mutants in separate processes, `jobs` at a time. Yields results as they are completed."""
    one = partial(hunt, seeds=seeds, keep=keep, scenarios=shipped())
    if jobs == 1:
        yield from map(one, mutants)
        return
    with ProcessPoolExecutor(jobs, get_context("forkserver"), initializer=begin) as pool:
        hunting = [pool.submit(one, mutant) for mutant in mutants]
        try:
            for finished in as_completed(hunting):
                yield finished.result()
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
