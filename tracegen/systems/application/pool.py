"""Runs trials in a pool of lanes, checks them, and keeps the results."""

import asyncio
import time
from bisect import bisect
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from msgspec.structs import replace

from checker.support.progress import Notify
from checker.systems.bucket.log import Invoke
from checker.systems.bucket.protocol import PROTOCOL, check_protocol
from checker.systems.bucket.replay import TLC_TIMEOUT_S, LogResult, check_logs
from checker.tla import tlc
from checker.verdict import Anomaly, Check
from checker.verdict.scope import Scope
from tracegen.core.calling import call, together
from tracegen.core.errors import HarnessError
from tracegen.core.history import Recorder
from tracegen.systems.application.checks import check_trial, faults_of, history_of
from tracegen.systems.application.clients import Application
from tracegen.systems.application.injection import POLL_S
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.schedule import READ, Schedule
from tracegen.systems.application.trial import Trial, TrialRunner
from tracegen.systems.s3.session import S3Target

USE_THE_BUCKET: Final = (
    "the application must use the endpoint in AWS_ENDPOINT_URL, and the bucket whose name it is given"
)
PREPARATIONS_MAX: Final = 3
"""The maximum number of attempts at a trial whose set-up or earlier writes fail, although they meet no faults."""
SLEEPING_PER_JOB: Final = 2
"""The number of additional trials for each job that may run while others wait for a lease, a retry or a lock."""
REPLAY_EVENTS: Final = 40_000
"""The approximate number of events that one run of TLC checks. A larger batch could exceed TLC's timeout."""


@dataclass
class TrialResults:
    """All trials of a search, including those without faults and those that confirmed a finding.

    Attributes:
        checks: The checks of each trial, by its number.
        replayed: TLC's result on each trial's log as a behaviour of S3, by the trial's number.
        scope: The scope of the check against the application's own spec, if it has one.
    """

    trials: list[Trial] = field(default_factory=list)
    checks: dict[int, list[Check]] = field(default_factory=dict)
    replayed: dict[int, LogResult] = field(default_factory=dict)
    scope: Scope = field(default_factory=Scope)
    tlc_s: float = 0.0

    def anomalies(self, trial: Trial) -> list[tuple[Check, Anomaly]]:
        """Return each anomaly of a trial, with the check that has found it."""
        return [(check, anomaly) for check in self.checks[trial.number] for anomaly in check.anomalies]


class TrialPool:
    """The lanes of a search, in which `jobs` trials work at once. Every trial is added to `results`.

    `target` returns the store once it runs, and `directory` is an empty directory for temporary files.
    """

    def __init__(
        self,
        application: Application,
        jobs: int,
        target: Callable[[], S3Target],
        directory: Path,
        recorder: Recorder,
        results: TrialResults,
    ) -> None:
        self.description = application.description
        self.results = results
        self._jobs = jobs
        self._target = target
        self._recorder = recorder
        self._tool = tlc.locate()
        self._runner = TrialRunner(application, recorder.clock, directory)
        self._lanes: list[Lane] = []
        self._free_lanes: list[Lane] = []
        self._admission = asyncio.Lock()
        self._protocol_checked: set[int] = set()

    @property
    def capacity(self) -> int:
        """The number of trials that may run now. Those that wait for a lease or a retry make room for others."""
        return self._jobs + min(self._runner.sleeping, SLEEPING_PER_JOB * self._jobs)

    @property
    def buckets_left(self) -> list[str]:
        """The names of the temporary buckets that exist at the store."""
        return [lane.name for lane in self._lanes if lane.exists]

    async def run(self, schedule: Schedule, *, is_isolated: bool = False) -> Trial:
        """Execute a schedule as soon as there is room, and check it, except against any specification.

        Raises:
            HarnessError: The store has failed, the description has a bug, or the stage cannot be reached.
        """
        lane = await self._take_lane()
        try:
            for _ in range(PREPARATIONS_MAX):
                if (trial := await self._runner.run(schedule, lane, is_isolated=is_isolated)).stage_us is not None:
                    break
                if trial.calls[-1].is_stuck:
                    break
        finally:
            self._free_lanes.append(lane)
        if trial.stage_us is None:
            raise HarnessError(self.failure_without_faults(trial))
        self._record(trial)
        return trial

    async def run_all(self, schedules: Iterable[Schedule], *, with_protocol: bool) -> list[Trial]:
        """Execute schedules concurrently. If `with_protocol` is true, `check_protocol` follows."""
        trials = await together(map(self.run, schedules))
        if with_protocol:
            await self.check_protocol(trials)
        return trials

    def failure_without_faults(self, trial: Trial) -> str:
        """Return a message about the first call of a trial that has failed, or "" if none has."""
        description, failed = self.description, next((each for each in trial.calls if not each.is_ok), None)
        if failed is None:
            return ""
        hints = []
        if not any(isinstance(event, Invoke) for event in trial.log.events):
            hints.append(f"No request has reached the bucket; {USE_THE_BUCKET}.")
        if failed.is_stuck and description.shares_imports:
            hints.append("If a library starts threads while it is imported, set `fork = False`.")
        text = f"{description.file}: `{failed.call.function}` fails without any fault: {failed.reply.error}"
        return "\n".join([text, *hints])

    async def check_protocol(self, trials: Sequence[Trial]) -> list[Trial]:
        """Add the check against the application's own spec to the trials that lack it, and return those trials."""
        manifest = self.description.manifest
        trials = [each for each in trials if manifest and each.next_write and each.number not in self._protocol_checked]
        if trials:
            self._protocol_checked.update(each.number for each in trials)
            logs, directory = [each.log for each in trials], Path(mkdtemp(dir=self._runner.directory), PROTOCOL)
            found, scope = await call(check_protocol, logs, manifest, directory, timeout_s=None)
            if scope.specs:
                self.results.scope = scope
            for trial, check in zip(trials, found, strict=True):
                self.results.checks[trial.number].append(check)
        return trials

    async def replay_logs(self, trials: Sequence[Trial], notify: Notify) -> None:
        """Have TLC check the logs of these trials against the specification of S3, unless it has done so before."""
        results, start_s = self.results, time.monotonic()
        trials = [each for each in trials if each.number not in results.replayed]
        done = 0
        while done < len(trials):
            notify(f"TLC checks the bucket's logs: {done:,} of {len(trials):,}")
            sizes = list(accumulate(len(each.log.events) for each in trials[done:]))
            batch = trials[done : done + bisect(sizes, REPLAY_EVENTS) + 1]
            done += len(batch)
            found = await call(check_logs, [each.log for each in batch], self._tool, TLC_TIMEOUT_S, timeout_s=None)
            results.replayed.update(zip((each.number for each in batch), found, strict=True))
        results.tlc_s += time.monotonic() - start_s

    async def close(self) -> None:
        """Stop TLC, and delete the buckets as far as possible."""
        tlc.stop_all()
        for lane in self._lanes:
            with suppress(HarnessError):  # the bucket stays in `buckets_left`
                await lane.delete()

    async def _take_lane(self) -> Lane:
        async with self._admission:
            while len(self._lanes) - len(self._free_lanes) >= self.capacity:  # noqa: ASYNC110 # time changes it
                await asyncio.sleep(POLL_S)
        if not self._free_lanes:
            self._lanes.append(Lane(self._target(), self.description.declared.versioning))
            return self._lanes[-1]
        return self._free_lanes.pop()

    def _record(self, trial: Trial) -> None:
        self.results.trials.append(trial)
        self.results.checks[trial.number] = check_trial(trial, self.description)
        for each in history_of(trial, self.description.model):
            unique = replace(each, id=f"{trial.number}.{each.id}", key=f"trial-{trial.number}")
            self._recorder.record(unique, is_write=each.function != READ)
        for fault in faults_of(trial):
            self._recorder.record_fault(fault)
