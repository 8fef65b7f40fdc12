"""The search for a schedule that breaks an application, as a workload of the runner.

The search runs the application without faults, and then tries the schedules of planning.py in several lanes at once.
A schedule that breaks a promise is shrunk and repeated. It becomes a finding only if TLC accepts the bucket's log.
"""

import asyncio
import math
import shlex
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp
from typing import Final, NamedTuple

from msgspec.structs import replace

from checker.bucket.log import Invoke
from checker.bucket.protocol import PROTOCOL, check_protocol
from checker.bucket.replay import TLC_TIMEOUT_S, LogResult, check_logs
from checker.history import Fault
from checker.progress import Progress
from checker.scope import Scope, counted
from checker.terminal import echo
from checker.tla import tlc
from checker.verdict import Anomaly, Check
from tracegen.core.calling import call, together
from tracegen.core.ddmin import ddmin
from tracegen.core.errors import HarnessError
from tracegen.core.workload import LoadPhase, RunContext, Workload
from tracegen.systems.application.checks import NEXT_WRITER, READABLE, check_trial, history_of
from tracegen.systems.application.clients import Application
from tracegen.systems.application.faults import FAULTS
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.planning import Plan, requests_of, windows_of
from tracegen.systems.application.schedule import READ, WRITE, Part, Schedule
from tracegen.systems.application.trial import RECOVER, Trial, TrialRunner
from tracegen.systems.s3.session import S3Target

ATTEMPTS: Final = 5
"""The number of trials, including the first, from which a finding's rate of reproduction is taken."""
PROTOCOL_BATCH: Final = 100
"""The number of trials after which TLC checks their logs against the application's own specification."""


@dataclass(frozen=True)
class SearchSettings:
    """The extent of a search.

    Attributes:
        minutes: The time for trying schedules. The set-up and the final checks take additional time.
        schedules_max: The maximum number of schedules with faults.
        jobs: The number of schedules that run at once.
        keeps_going: Whether the search continues after its first finding.
        replay: The only schedule to try, or None for a search.
    """

    minutes: float = 5.0
    schedules_max: float = math.inf
    jobs: int = 4
    faults: Collection[str] = tuple(FAULTS)
    has_pairs: bool = True
    keeps_going: bool = False
    replay: Schedule | None = None


class Finding(NamedTuple):
    """A confirmed anomaly, with the trial of its shortest schedule, and the number of `ATTEMPTS` that showed it."""

    trial: Trial
    check: Check
    anomaly: Anomaly
    reproduced: int


@dataclass
class SearchResults:
    """Everything that a search has tried and found.

    Attributes:
        trials: All trials, including those without faults and those that confirmed a finding.
        searched: The trials of the plan's schedules.
        checks: The checks of each trial, by its number.
        replayed: TLC's result on each trial's log as a behaviour of S3, by the trial's number.
        similar: The number of failed trials that had the same anomaly at the same request as an earlier one.
        unconfirmed: A message for each failed trial that did not become a finding.
        ending: The reason why schedules were left untried, or "" if none were.
        never_times_out: Whether a client outwaited a withheld response, so that no further ones were withheld.
        scope: The scope of the check against the application's own spec, if it has one.
    """

    plan: Plan | None = None
    trials: list[Trial] = field(default_factory=list)
    searched: list[Trial] = field(default_factory=list)
    checks: dict[int, list[Check]] = field(default_factory=dict)
    replayed: dict[int, LogResult] = field(default_factory=dict)
    findings: list[Finding] = field(default_factory=list)
    similar: int = 0
    unconfirmed: list[str] = field(default_factory=list)
    ending: str = "the search was aborted"
    never_times_out: bool = False
    scope: Scope = field(default_factory=Scope)
    tlc_s: float = 0.0


class _Untried(Exception):
    """Shrinking needs the result of the schedule that is this exception's argument."""


class Search(Workload):
    """The workload that searches an application's schedules, and fills `results`.

    `target` returns the store once it runs, and `directory` is an empty directory for temporary files.
    """

    def __init__(
        self,
        application: Application,
        settings: SearchSettings,
        target: Callable[[], S3Target],
        directory: Path,
        context: RunContext,
        results: SearchResults,
    ) -> None:
        self._description = application.description
        self._settings = settings
        self._target = target
        self._context = context
        self._results = results
        self._tool = tlc.locate()
        self._runner = TrialRunner(application, context.recorder.clock, directory)
        self._lanes: list[Lane] = []
        self._free_lanes = asyncio.LifoQueue[Lane]()
        self._running: dict[asyncio.Task[Trial], Schedule] = {}
        self._pending: list[Schedule] = []
        """The schedules that precede those of the plan."""
        self._groups: set[tuple[str, ...]] = set()
        self._progress = Progress(self._description.name)
        self._is_done = False

    async def set_up(self) -> None:
        """Set the application up, and run it without faults. Raises HarnessError unless all of that succeeds."""
        description, settings = self._description, self._settings
        subjects = [*windows_of(description.maintenance), *([(READ,)] if description.model.has_read else [])]
        if replay := settings.replay:
            known = sorted({step for steps in subjects for step in steps})
            for step in (*replay.subject, *(step for each in replay.injections for step in each.window)):
                if step not in known:
                    raise HarnessError(f"the schedule has the step {step!r}; use one of {', '.join(known)}")
        self._lanes = [Lane(self._target()) for _ in range(settings.jobs)]
        for lane in self._lanes:
            self._free_lanes.put_nowait(lane)
        self._context.notify("setting the application up")
        set_up = await self._runner.set_up(self._lanes[-1])
        self._set_up_log = set_up.log
        self._require_success(set_up)
        self._context.notify("running without faults")
        trials = await self._try_all(map(Schedule, [replay.subject] if replay else 2 * subjects), with_protocol=True)
        for trial in trials:
            self._require_success(trial)
        if replay:
            self._pending = [replay] * ATTEMPTS
        else:
            logs = {steps: [each.log for each in trials if each.schedule.subject == steps] for steps in subjects}
            self._results.plan = Plan(logs, description.maintenance, settings.faults, settings.has_pairs)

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
        await self._replay_logs(self._context.notify)
        return []

    async def tear_down(self) -> None:
        tlc.stop_all()
        for lane in self._lanes:
            with suppress(HarnessError):  # `inadequacies` reports the bucket
                await lane.delete()

    def inadequacies(self) -> list[str]:
        return [f"the bucket {lane.name} could not be deleted; do so by hand" for lane in self._lanes if lane.exists]

    @property
    def _has_found_enough(self) -> bool:
        return bool(self._results.findings) and not self._settings.keeps_going

    async def _search(self) -> str:
        """Try schedules, and return the reason for stopping, or "" if no schedule is left."""
        settings, results = self._settings, self._results
        end_s = time.monotonic() + 60 * settings.minutes
        while not self._has_found_enough:
            wanted = min(settings.jobs, settings.schedules_max - len(results.searched))
            while len(self._running) < wanted and (schedule := self._next_schedule()):
                self._running[asyncio.create_task(self._try(schedule))] = schedule
            if not self._running:
                return "the limit of --schedules was reached" if self._next_schedule() else ""
            self._show_progress()
            left_s = end_s - time.monotonic()
            if left_s > 0:
                await asyncio.wait(self._running, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
            while task := next((task for task in self._running if task.done()), None):
                del self._running[task]
                await self._examine(task.result())
            if left_s <= 0:
                return "the time of --minutes was over"
        return "the search stops at its first finding without --keep-going"

    def _next_schedule(self) -> Schedule | None:
        if self._pending:
            return self._pending.pop()
        while schedule := self._results.plan.take() if self._results.plan else None:
            if not (self._results.never_times_out and _withholds_response(schedule)):
                break
        return schedule

    def _show_progress(self) -> None:
        results = self._results
        pairs = sum(len(each.schedule.injections) > 1 for each in results.searched)
        if results.plan:
            singles = f"{len(results.searched) - pairs:,} of {len(results.plan.singles):,} single faults"
            self._progress.notify(f"{singles}, {counted(pairs, 'pair')}, {counted(len(results.findings), 'finding')}")

    async def _interrupt(self) -> None:
        """Free the lanes, and put the unfinished schedules back."""
        cancelled = [task for task in self._running if task.cancel()]
        self._pending += map(self._running.pop, cancelled)
        await asyncio.gather(*cancelled, *self._running, return_exceptions=True)

    async def _try(self, schedule: Schedule, *, is_isolated: bool = False) -> Trial:
        lane = await self._free_lanes.get()
        try:
            trial = await self._runner.run(schedule, lane, is_isolated=is_isolated)
        finally:
            self._free_lanes.put_nowait(lane)
        self._results.trials.append(trial)
        self._results.checks[trial.number] = check_trial(trial, self._description)
        for each in history_of(trial, self._description.model):
            unique = replace(each, id=f"{trial.number}.{each.id}", key=f"trial-{trial.number}")
            self._context.recorder.record(unique, is_write=each.function != READ)
        for name, time_us in {event.fault: event.time_us for event in trial.log.events if event.fault}.items():
            self._context.recorder.record_fault(Fault(name=name, start_us=time_us, end_us=time_us))
        return trial

    async def _try_all(self, schedules: Iterable[Schedule], *, with_protocol: bool) -> list[Trial]:
        trials = await together(map(self._try, schedules))
        if with_protocol:
            await self._check_protocol(trials)
        return trials

    def _require_success(self, trial: Trial) -> None:
        """Raise HarnessError unless a trial without faults has used the bucket, and has kept every promise."""
        file, schedule = self._description.file, trial.schedule
        advice = "the application must use the endpoint in AWS_ENDPOINT_URL, and the bucket whose name it is given"
        has_contact = any(isinstance(event, Invoke) for event in trial.log.events)
        for each in trial.calls:
            if each.reply.outcome != "ok":
                hint = "" if has_contact else f"\nNo request has reached the bucket; {advice}."
                if each.is_slow and self._description.shares_imports:
                    hint += "\nIf a library starts threads while it is imported, set `fork = False`."
                raise HarnessError(f"{file}: `{each.call.function}` fails without any fault: {each.reply.error}{hint}")
        requests = requests_of(trial.log, schedule.client)
        if not has_contact or (schedule.subject == (WRITE,) and not any(each.written_keys for each in requests)):
            raise HarnessError(
                f"{file}: `{self._description.model.write_function}` never wrote to the bucket; {advice}"
            )
        if schedule.subject == (READ,) and not requests:
            raise HarnessError(f"{file}: `read` never contacted the bucket; {advice}")
        for check in self._results.checks.get(trial.number, ()):
            for text in (*(each.explanation for each in check.anomalies), *check.reasons):
                raise HarnessError(f"{file}: the check '{check.name}' fails without any fault in '{schedule}': {text}")

    async def _examine(self, trial: Trial) -> None:
        results, schedule = self._results, trial.schedule
        results.searched.append(trial)
        if _withholds_response(schedule) and not trial.has_fired and len(schedule.injections) == 1:
            results.never_times_out |= any(event.fault for event in trial.log.events)
        if broken := next((check for check in results.checks[trial.number] if check.anomalies), None):
            await self._confirm(trial, broken)
        elif results.plan and trial.has_fired:
            results.plan.extend(schedule, trial.log)
        if len(results.searched) % PROTOCOL_BATCH == 0:
            await self._examine_protocol()

    async def _examine_protocol(self) -> None:
        checks = self._results.checks
        for trial in await self._check_protocol(self._results.searched):
            if checks[trial.number][-1].anomalies:
                await self._confirm(trial, checks[trial.number][-1])

    async def _check_protocol(self, trials: Sequence[Trial]) -> list[Trial]:
        """Add the check against the application's own spec to the trials that lack it, and return those trials."""
        checks, manifest = self._results.checks, self._description.manifest
        trials = [each for each in trials if manifest and checks[each.number][-1].name != PROTOCOL]
        if trials:
            logs, directory = [each.log for each in trials], Path(mkdtemp(dir=self._runner.directory), PROTOCOL)
            found, scope = await call(check_protocol, logs, manifest, directory, self._set_up_log, timeout_s=None)
            if scope.specs:
                self._results.scope = scope
            for trial, check in zip(trials, found, strict=True):
                checks[trial.number].append(check)
        return trials

    async def _replay_logs(self, notify: Callable[[str], None]) -> None:
        """Have TLC check all logs that it has not seen yet against the specification of S3."""
        results, start_s = self._results, time.monotonic()
        if trials := [each for each in results.trials if each.number not in results.replayed]:
            notify(f"TLC checks {counted(len(trials), 'log')} of the bucket")
            found = await call(check_logs, [each.log for each in trials], self._tool, TLC_TIMEOUT_S, timeout_s=None)
            results.replayed.update(zip((each.number for each in trials), found, strict=True))
            results.tlc_s += time.monotonic() - start_s

    async def _confirm(self, trial: Trial, check: Check) -> None:
        """Shrink and repeat a failed trial, and record it as a finding, as similar to one, or as unconfirmed."""
        results, name = self._results, check.anomalies[0].name
        if self._has_found_enough:
            return
        for each in trial.calls:
            if each.call.function == RECOVER and each.reply.outcome != "ok":
                results.unconfirmed.append(
                    f"'{trial.schedule}' showed {name}, but `recover` failed: {each.reply.error}"
                )
                return
        if self._groups & _groups(name, trial.schedule):
            results.similar += 1
            return
        await self._interrupt()
        if not self._settings.replay:
            self._progress.notify(f"shrinking a schedule that shows {name}")
            trial = await self._shrink(trial, check.name, name)
        if not trial.schedule.injections:
            self._require_success(trial)
        self._progress.notify(f"repeating a schedule that shows {name}")
        repeated = await self._try_all([trial.schedule] * (ATTEMPTS - 1), with_protocol=check.name == PROTOCOL)
        shown = [(each, anomaly) for each in (trial, *repeated) if (anomaly := self._anomaly(each, name))]
        is_own = not self._description.shares_imports or await self._shows_in_isolation(trial.schedule, name)
        await self._replay_logs(self._progress.notify)
        allowed = [pair for pair in shown if results.replayed[pair[0].number].status == "accepted"]
        seen = f"'{trial.schedule}' showed {name}"
        if not allowed:
            reason = results.replayed[trial.number].reason
            results.unconfirmed.append(f"{seen}, but TLC did not accept the bucket's log as that of S3: {reason}")
        elif len(shown) == 1 and check.name in (READABLE, NEXT_WRITER):  # the machine may have caused one error
            results.unconfirmed.append(f"{seen} only once in {ATTEMPTS} trials: {shown[0][1].explanation}")
            return
        elif not is_own:
            results.unconfirmed.append(f"{seen} only while clients shared their imported libraries; set `fork = False`")
        else:
            results.findings.append(Finding(allowed[0][0], check, allowed[0][1], len(allowed)))
            if self._settings.keeps_going:  # the verdict may be far off
                echo(f"found {name}: --replay {shlex.quote(str(trial.schedule))}", err=True)
        self._groups |= _groups(name, trial.schedule)

    async def _shows_in_isolation(self, schedule: Schedule, name: str) -> bool:
        """Return whether an anomaly also occurs if each client has its own interpreter, as it has in real use."""
        for _ in range(ATTEMPTS):
            await self._check_protocol([trial := await self._try(schedule, is_isolated=True)])
            if self._anomaly(trial, name):
                return True
        return False

    async def _shrink(self, trial: Trial, check: str, name: str) -> Trial:
        """Return the trial of a minimal part of a trial's schedule that shows an anomaly with the same name."""
        whole, tried = trial.schedule, {trial.schedule: trial}

        def fails(parts: Sequence[Part]) -> bool:
            if (schedule := whole.reduced_to(parts)) not in tried:
                raise _Untried(schedule)
            return self._anomaly(tried[schedule], name) is not None

        while True:  # ddmin cannot await a trial, so it starts again with each new result
            try:
                return tried[whole.reduced_to(ddmin(whole.parts(), fails))]
            except _Untried as untried:
                [tried[untried.args[0]]] = await self._try_all(untried.args, with_protocol=check == PROTOCOL)

    def _anomaly(self, trial: Trial, name: str) -> Anomaly | None:
        anomalies = (each for check in self._results.checks[trial.number] for each in check.anomalies)
        return next((each for each in anomalies if each.name == name), None)


def _groups(anomaly: str, schedule: Schedule) -> set[tuple[str, ...]]:
    """Return the keys by which similar findings are recognised: the anomaly with each disturbed kind of request."""
    return {(anomaly, each.request.operation, each.request.pattern) for each in schedule.injections}


def _withholds_response(schedule: Schedule) -> bool:
    return any(FAULTS[each.fault].effect == "timeout" for each in schedule.injections)
