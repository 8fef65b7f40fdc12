"""The search for a schedule that breaks an application, as a workload of the runner.

The search runs the application without faults (baseline.py), and then tries the schedules of planning.py in several
lanes at once. findings.py examines each schedule that breaks a promise.
"""

import asyncio
import math
import shlex
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from checker.support.progress import Notify, Progress
from checker.support.terminal import echo
from checker.systems.bucket.protocol import PROTOCOL
from checker.verdict.known import KnownFinding
from checker.verdict.scope import counted
from tracegen.core.errors import HarnessError
from tracegen.core.workload import LoadPhase, Workload
from tracegen.faults.s3 import FAULTS
from tracegen.systems.application.baseline import record_baseline, require_success
from tracegen.systems.application.findings import ATTEMPTS, Confirmer, Findings
from tracegen.systems.application.planning import Plan, Selection
from tracegen.systems.application.pool import TrialPool, TrialResults
from tracegen.systems.application.schedule import Schedule
from tracegen.systems.application.stages import steps_at
from tracegen.systems.application.trial import Trial

PROTOCOL_BATCH: Final = 100
"""The number of trials after which TLC checks their logs against the application's own specification."""
WAKE_S: Final = 0.5
"""The interval at which the search checks whether it may start another trial."""


@dataclass(frozen=True)
class SearchSettings:
    """The extent of a search.

    Attributes:
        minutes: The time for the schedules after the first pass.
        minutes_max: The time after which no schedule is tried, even if the first pass has not ended. It counts from
            the first set-up. Confirming a finding and the final checks take additional time.
        schedules_max: The maximum number of trials with faults, even if the first pass has more.
        jobs: The number of schedules that work at once.
        keeps_going: Whether the search continues after its first finding.
        known: The findings that neither end the search nor refuse it.
        replay: The only schedule to try, or None for a search.
    """

    selection: Selection = field(default_factory=Selection)
    minutes: float = 5.0
    minutes_max: float = math.inf
    schedules_max: float = math.inf
    jobs: int = 4
    keeps_going: bool = False
    known: Sequence[KnownFinding] = ()
    replay: Schedule | None = None


@dataclass
class SearchResults(TrialResults):
    """Everything that a search has tried and found.

    Attributes:
        searched: The trials of the plan's schedules.
        survey_failure: The reason why the survey has failed, or "" if it has not.
        first_pass_s: The time from the first set-up to the end of the first pass, or None if the pass has not ended.
        ending: The reason why schedules were left untried, or "" if none were.
        never_times_out: Whether a client outwaited a withheld response, so that no further ones were withheld.
    """

    plan: Plan | None = None
    searched: list[Trial] = field(default_factory=list)
    findings: Findings = field(default_factory=Findings)
    survey_failure: str = ""
    first_pass_s: float | None = None
    ending: str = "the search was aborted"
    never_times_out: bool = False


class Search(Workload):
    """The workload that searches an application's schedules in a pool, and fills the pool's `results`."""

    def __init__(self, pool: TrialPool, settings: SearchSettings, results: SearchResults, notify: Notify) -> None:
        self._pool = pool
        self._description = pool.description
        self._settings = settings
        self._results = results
        self._notify = notify
        self._progress = Progress(self._description.name)
        self._confirmer = Confirmer(
            pool, settings.known, results.findings, self._progress.notify, shrinks=not settings.replay
        )
        self._running: dict[asyncio.Task[Trial], Schedule] = {}
        self._pending: deque[Schedule] = deque()
        """The schedules of the first pass or of the replay that have not been started, and any interrupted ones."""
        self._first_pass_left: set[Schedule] = set()
        self._missed: set[Schedule] = set()
        self._start_s = 0.0
        self._is_done = False

    async def set_up(self) -> None:
        """Run the application without faults, and plan the search. Raises HarnessError if a usual stage fails."""
        results, self._start_s = self._results, time.monotonic()
        self._notify("running without faults")
        if replay := self._settings.replay:
            self._check_steps(replay)
            [trial] = await self._pool.run_all([Schedule(replay.stage)], with_protocol=True)
            require_success(self._pool, trial)
            self._pending += [replay] * ATTEMPTS
        else:
            baseline, results.survey_failure = await record_baseline(self._pool)
            results.plan = Plan(self._description, baseline, self._settings.selection)
            self._pending += results.plan.first_pass
            self._first_pass_left = set(results.plan.first_pass)

    async def run(self, phase: LoadPhase) -> None:
        with self._progress:
            try:
                self._results.ending = await self._search()
            finally:
                await self._interrupt()
            await self._examine_protocol()
        self._is_done = True

    def has_enough_load(self) -> bool:
        return self._is_done

    async def final(self) -> list[str]:
        await self._pool.replay_logs(self._results.trials, self._notify)
        return []

    async def tear_down(self) -> None:
        await self._pool.close()

    def inadequacies(self) -> list[str]:
        return [f"the bucket {name} could not be deleted; do so by hand" for name in self._pool.buckets_left]

    def _check_steps(self, schedule: Schedule) -> None:
        known = sorted(steps_at(self._description, schedule.stage))
        for step in (*schedule.stage.steps, *(step for each in schedule.injections for step in each.window)):
            if step not in known:
                choice = f"use one of {', '.join(known)}" if known else "the description has no `set_up`"
                raise HarnessError(f"the schedule has the step {step!r}, which is not possible there; {choice}")

    @property
    def _has_found_enough(self) -> bool:
        return bool(self._results.findings.confirmed) and not self._settings.keeps_going

    async def _search(self) -> str:
        """Try schedules, and return the reason for stopping, or "" if no schedule is left."""
        settings, results = self._settings, self._results
        while not self._has_found_enough:
            if ending := self._time_limit():
                return ending
            wanted = min(self._pool.capacity, settings.schedules_max - len(results.searched))
            while len(self._running) < wanted and (schedule := self._next_schedule()):
                self._running[asyncio.create_task(self._pool.run(schedule))] = schedule
            if not self._running:
                return "the limit of --schedules was reached" if self._next_schedule() else ""
            self._show_progress()
            await asyncio.wait(self._running, timeout=WAKE_S, return_when=asyncio.FIRST_COMPLETED)
            while task := next((task for task in self._running if task.done()), None):
                del self._running[task]
                await self._examine(task.result())
        return "the search stops at its first finding without --keep-going"

    def _time_limit(self) -> str:
        """Note the end of the first pass, and return the reason why no time is left, or "" if some is."""
        settings, results, elapsed_s = self._settings, self._results, time.monotonic() - self._start_s
        if results.plan and results.first_pass_s is None and not self._first_pass_left:
            results.first_pass_s = elapsed_s
        if results.first_pass_s is not None and elapsed_s >= results.first_pass_s + 60 * settings.minutes:
            return "the time of --minutes was over" if settings.minutes else "--minutes 0 asks only for the first pass"
        return "the time of --max-minutes was over" if elapsed_s >= 60 * settings.minutes_max else ""

    def _next_schedule(self) -> Schedule | None:
        if self._pending:
            return self._pending.popleft()
        plan = self._results.plan if self._settings.minutes else None
        while schedule := plan.take() if plan else None:
            if not (self._results.never_times_out and _withholds_response(schedule)):
                break
        return schedule

    async def _interrupt(self) -> None:
        """Free the lanes, and put the unfinished schedules back."""
        cancelled = [task for task in self._running if task.cancel()]
        self._pending.extendleft(map(self._running.pop, reversed(cancelled)))
        await asyncio.gather(*cancelled, *self._running, return_exceptions=True)

    def _show_progress(self) -> None:
        results, left = self._results, len(self._first_pass_left)
        if plan := results.plan:
            pairs = sum(len(each.schedule.injections) > 1 for each in results.searched)
            first_pass = f"first pass: {len(plan.first_pass) - left:,} of {len(plan.first_pass):,}"
            later = (
                f"{len(results.searched) - pairs:,} of {len(plan.singles):,} single faults, {counted(pairs, 'pair')}"
            )
            findings = counted(len(results.findings.confirmed), "finding")
            self._progress.notify(f"{first_pass if left else later}, {findings}")

    async def _examine(self, trial: Trial) -> None:
        results, schedule = self._results, trial.schedule
        results.searched.append(trial)
        if schedule in self._first_pass_left and not trial.has_fired and schedule not in self._missed:
            self._missed.add(schedule)  # a request that depends on timing may come at the second attempt
            self._pending.append(schedule)
        else:
            self._first_pass_left.discard(schedule)
        if _withholds_response(schedule) and not trial.has_fired and len(schedule.injections) == 1:
            results.never_times_out |= any(event.fault for event in trial.log.events)
        if results.anomalies(trial):
            await self._confirm(trial)
        elif results.plan and trial.has_fired:
            results.plan.extend(schedule, trial.sent(self._description.model))
        if len(results.searched) % PROTOCOL_BATCH == 0:
            await self._examine_protocol()

    async def _examine_protocol(self) -> None:
        for trial in await self._pool.check_protocol(self._results.searched):
            if any(check.name == PROTOCOL for check, _ in self._results.anomalies(trial)):
                await self._confirm(trial, PROTOCOL)

    async def _confirm(self, trial: Trial, only_check: str = "") -> None:
        confirmed = self._results.findings.confirmed
        earlier = len(confirmed)
        if not self._has_found_enough:
            if not (self._settings.keeps_going or self._settings.known):  # the search is probably over
                await self._interrupt()
            await self._confirmer.examine(trial, only_check)
        if self._settings.keeps_going:  # the verdict may be far off
            for each in confirmed[earlier:]:
                echo(f"found {each.anomaly.name}: --replay {shlex.quote(str(each.trial.schedule))}", err=True)


def _withholds_response(schedule: Schedule) -> bool:
    return any(FAULTS[each.fault].effect == "timeout" for each in schedule.injections)
