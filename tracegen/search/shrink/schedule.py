"""The reduction of a fault schedule whose failure does not recur in every run.

A smaller schedule is accepted if it fails at least half as often as the original did. Accepting any schedule that fails
once would drift towards schedules that hardly ever fail. The runs that select a schedule overestimate its failure rate,
so the result is measured with new runs. This module does no I/O: the caller supplies the runs and the clock.
"""

import math
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from checker.support.progress import Notify
from tracegen.core.ddmin import ddmin
from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.faults.schedule import FOR_S_MIN

DURATION_S_MIN: Final = 1.0
IDLE_S: Final = 1.0
"""The length to which shrinking first tries to cut each fault-free interval before, between and after the faults."""
SHORTER: Final = 0.9
"""The maximum duration of a shortened schedule that is worth trying, as a fraction of the current duration."""
ORIGINAL_SHARE: Final = 1 / 3
"""The fraction of the time budget after which the original schedule is not run again, provided that it has failed."""


class Rate(NamedTuple):
    """A failure rate, as the number of failed runs and the number of all runs."""

    failures: int
    runs: int

    def __str__(self) -> str:
        return f"{self.failures} of {self.runs}"


@dataclass(frozen=True)
class Reduction:
    """The result of reducing a fault schedule.

    Attributes:
        scenario: The smallest failing schedule found. It is the original if that never failed.
        rate: The failure rate of `scenario`.
        original: The failure rate of the original schedule.
        is_complete: Whether the search finished before its time ran out.
        runs: The total number of runs that were made.
    """

    scenario: Scenario
    rate: Rate
    original: Rate
    is_complete: bool
    runs: int


def reduce_schedule(
    scenario: Scenario,
    fails: Callable[[Scenario], bool],
    tries: int,
    budget_s: float,
    notify: Notify = lambda _: None,
    clock: Callable[[], float] = time.monotonic,
) -> Reduction:
    """Remove faults from a scenario and then shorten it, as long as it fails at least half as often as before.

    Args:
        scenario: The original scenario, with its faults at fixed times.
        fails: Runs a scenario once, and returns whether the run failed.
        tries: The maximum number of runs for testing one schedule.
        budget_s: The time limit. No run begins if it is expected to end later, except the first run of the original and
            the first run of the result.
        notify: Receives progress messages.
        clock: Returns the current time in seconds.
    """
    search = _Search(scenario, fails, tries, budget_s, notify, clock)
    original = search.measure("the original", ORIGINAL_SHARE * budget_s)
    if not original.failures:
        return Reduction(scenario, original, original, original.runs == tries, search.runs)
    needed = math.ceil(tries * original.failures / original.runs / 2)
    # Without the time that the removed faults took, runs are much shorter. But some failures need that time.
    ddmin(scenario.faults, lambda some: search.takes(_compact(replace(scenario, faults=tuple(some)), IDLE_S), needed))
    best = search.best
    ddmin(best.faults, lambda some: search.takes(replace(best, faults=tuple(some)), needed))
    while any(search.takes(each, needed) for each in shortened(search.best)):
        pass
    rate = search.measure("the result", budget_s)
    return Reduction(search.best, rate, original, search.is_complete, search.runs)


def shortened(scenario: Scenario) -> Iterator[Scenario]:
    """Yield shorter versions of a scenario with the same faults: with less idle time, then with all times halved.

    A version is skipped unless it takes at most the fraction `SHORTER` of the original duration.
    """
    longest_s = max(end_s - start_s for start_s, end_s in _idle_intervals(scenario))
    less_idle = (_compact(scenario, most_s) for most_s in (IDLE_S, max(IDLE_S, longest_s / 2)))
    for shorter in (*less_idle, _moved(scenario, lambda at_s: at_s / 2)):
        if shorter.duration_s <= SHORTER * scenario.duration_s:
            yield shorter


def timed(fault: FaultSpec, start_s: float, end_s: float) -> FaultSpec:
    """Return a copy of a fault that is injected exactly once, from `start_s` to `end_s`, without jitter.

    The times are rounded to hundredths of a second, and the fault lasts at least `FOR_S_MIN`.
    """
    at_s = round(start_s, 2)
    for_s = max(FOR_S_MIN, round(round(end_s, 2) - at_s, 2))
    return replace(fault, at_s=at_s, for_s=for_s, jitter_s=0.0, times=1, every_s=0.0)


def planned(scenario: Scenario, faults: Sequence[FaultSpec], duration_s: float) -> Scenario:
    """Return a copy of a scenario with exactly these faults and this duration, extended if the faults need longer."""
    needed_s = max((each.ends_s + FOR_S_MIN for each in faults), default=0.0)
    duration_s = round(max(duration_s, needed_s, DURATION_S_MIN), 2)
    return replace(scenario, faults=tuple(faults), rotation=None, duration_s=duration_s)


def _compact(scenario: Scenario, idle_s: float) -> Scenario:
    """Return the scenario with each fault-free interval cut to at most `idle_s`."""
    idle = list(_idle_intervals(scenario))
    return _moved(
        scenario, lambda at_s: at_s - sum(max(0.0, min(at_s, end_s) - start_s - idle_s) for start_s, end_s in idle)
    )


def _moved(scenario: Scenario, new_s: Callable[[float], float]) -> Scenario:
    faults = [timed(each, new_s(each.at_s), new_s(each.ends_s)) for each in scenario.faults]
    return planned(scenario, faults, new_s(scenario.duration_s))


def _idle_intervals(scenario: Scenario) -> Iterator[tuple[float, float]]:
    idle_from_s = 0.0
    for fault in sorted(scenario.faults, key=lambda each: each.at_s):
        if fault.at_s > idle_from_s:
            yield idle_from_s, fault.at_s
        idle_from_s = max(idle_from_s, fault.ends_s)
    yield idle_from_s, scenario.duration_s


class _Search:
    """The state of a reduction: the smallest failing schedule so far (`best`), and the remaining time."""

    def __init__(
        self,
        scenario: Scenario,
        fails: Callable[[Scenario], bool],
        tries: int,
        budget_s: float,
        notify: Notify,
        clock: Callable[[], float],
    ) -> None:
        self.best = scenario
        self.runs = 0
        self.is_complete = True
        self._fails = fails
        self._tries = tries
        self._notify = notify
        self._clock = clock
        self._end_s = clock() + budget_s
        self._overhead_s = 0.0
        """The total time that runs have taken beyond their planned duration, for starting, recovering and checking."""
        self._rejected: list[Scenario] = []

    def measure(self, title: str, enough_s: float) -> Rate:
        """Run the best schedule repeatedly and return its failure rate.

        After `enough_s`, stop if any run has failed.
        """
        failures, enough_at_s = 0, self._clock() + enough_s
        for runs in range(1, self._tries + 1):
            failures += self._run(self.best, f"{title}, run {runs}")
            if not self._has_time_for(self.best) or (failures and self._clock() > enough_at_s):
                break
        return Rate(failures, runs)

    def takes(self, candidate: Scenario, needed: int) -> bool:
        """Return whether a candidate fails in at least `needed` of its tries. If so, make it the best schedule.

        The tries stop as soon as the answer is known. The result is false if too little time is left.
        """
        if candidate in self._rejected:
            return False
        failures = passes = 0
        while failures < needed and passes <= self._tries - needed:
            # the result's runs must fit, too: all if it is the candidate, and otherwise one
            if not (self._has_time_for(*[candidate] * (1 + self._tries)) and self._has_time_for(candidate, self.best)):
                self.is_complete = False
                return False
            has_failed = self._run(candidate, f"best {_size(self.best)}; trying {_size(candidate)}")
            failures, passes = failures + has_failed, passes + (not has_failed)
        if failures < needed:
            self._rejected.append(candidate)
            return False
        self.best = candidate
        return True

    def _run(self, scenario: Scenario, progress: str) -> bool:
        self._notify(progress)
        start_s = self._clock()
        has_failed = self._fails(scenario)
        self.runs += 1
        self._overhead_s += self._clock() - start_s - scenario.duration_s
        return has_failed

    def _has_time_for(self, *scenarios: Scenario) -> bool:
        return self._clock() + sum(each.duration_s + self._overhead_s / self.runs for each in scenarios) <= self._end_s


def _size(scenario: Scenario) -> str:
    return f"{len(scenario.faults)} {'fault' if len(scenario.faults) == 1 else 'faults'} in {scenario.duration_s:g} s"
