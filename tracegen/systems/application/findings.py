"""Decides whether a trial that broke a promise is a finding.

The schedule is shrunk and repeated, each time from an empty bucket. It becomes a finding only if TLC accepts the whole
log of the bucket, and if the anomaly also occurs in clients that share no libraries.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from checker.support.progress import Notify
from checker.systems.bucket.finding import headline
from checker.systems.bucket.protocol import PROTOCOL
from checker.verdict import Anomaly, Check
from checker.verdict.known import KnownFinding
from tracegen.core.calling import together
from tracegen.core.ddmin import ddmin
from tracegen.faults.s3 import FAULTS
from tracegen.systems.application.baseline import require_success
from tracegen.systems.application.checks import LIVENESS, faults_of, operations_of
from tracegen.systems.application.description import Description
from tracegen.systems.application.pool import TrialPool
from tracegen.systems.application.schedule import CREATION, SET_UP, WRITER, Part, Schedule
from tracegen.systems.application.trial import RECOVER, Trial

ATTEMPTS: Final = 5
"""The number of trials, including the first, from which a finding's rate of reproduction is taken."""


class Finding(NamedTuple):
    """A confirmed anomaly, with the trial of its shortest schedule, and the number of `ATTEMPTS` that showed it."""

    trial: Trial
    check: Check
    anomaly: Anomaly
    reproduced: int


@dataclass
class Findings:
    """What has become of the trials that broke a promise.

    Attributes:
        known: The name of the check and the anomaly for each trial that matched an entry of the known findings.
        similar: The number of trials that had the same anomaly at the same request as an earlier one.
        unconfirmed: A message for each trial that is none of the others.
    """

    confirmed: list[Finding] = field(default_factory=list)
    known: dict[KnownFinding, list[tuple[str, Anomaly]]] = field(default_factory=dict)
    similar: int = 0
    unconfirmed: list[str] = field(default_factory=list)


class _Untried(Exception):
    """Shrinking needs the result of the schedule that is this exception's argument."""


class Confirmer:
    """The examiner of failed trials, which fills `findings`. It shrinks schedules only if `shrinks` is true."""

    def __init__(
        self, pool: TrialPool, known: Sequence[KnownFinding], findings: Findings, notify: Notify, *, shrinks: bool
    ) -> None:
        self._pool = pool
        self._results = pool.results
        self._known = known
        self._findings = findings
        self._notify = notify
        self._shrinks = shrinks
        self._groups: set[tuple[str, ...]] = set()

    async def examine(self, trial: Trial, only_check: str = "") -> None:
        """Record what a trial's anomalies are. Those after the first one that is not known are not examined."""
        by_name = {each.name: check for check, each in self._results.anomalies(trial) if only_check in ("", check.name)}
        for name, check in by_name.items():
            if self._is_known(trial, check, name):
                continue
            if error := _failed_recovery(trial):
                self._findings.unconfirmed.append(f"'{trial.schedule}' showed {name}, but `recover` failed: {error}")
            elif self._groups & _groups(name, trial.schedule):
                self._findings.similar += 1
            elif self._is_known(shrunk := await self._shrink(trial, check, name), check, name):
                continue
            else:
                await self._confirm(shrunk, check, name)
            return

    def _is_known(self, trial: Trial, check: Check, name: str) -> bool:
        """Return whether a known finding matches each anomaly of a trial that has this name, and if so, count it."""
        anomalies, faults = [each for _, each in self._results.anomalies(trial) if each.name == name], faults_of(trial)
        entries = [next((entry for entry in self._known if entry.matches(each, faults)), None) for each in anomalies]
        if None in entries:
            return False
        operations = operations_of(trial, self._pool.description.model)
        for entry, anomaly in dict(zip(filter(None, entries), anomalies, strict=True)).items():
            example = replace(anomaly, explanation=f"{headline(anomaly, operations)}\nSchedule: {trial.schedule}")
            self._findings.known.setdefault(entry, []).append((check.name, example))
        return True

    async def _confirm(self, trial: Trial, check: Check, name: str) -> None:
        """Repeat a failed trial, and record it as a finding or as unconfirmed."""
        pool, results, schedule = self._pool, self._results, trial.schedule
        if not schedule.injections:
            require_success(pool, trial)
        self._notify(f"repeating a schedule that shows {name}")
        is_forked = pool.description.shares_imports
        repeated = await together(pool.run(schedule, is_isolated=is_forked and n == 1) for n in range(1, ATTEMPTS))
        await pool.check_protocol(repeated if check.name == PROTOCOL else [])
        shown = [(each, anomaly) for each in (trial, *repeated) if (anomaly := self._shown(each, name))]
        is_own = not is_forked or bool(self._shown(repeated[0], name)) or await self._shows_isolated(schedule, name)
        await pool.replay_logs([each for each, _ in shown], self._notify)
        allowed = [pair for pair in shown if results.replayed[pair[0].number].status == "accepted"]
        seen, unconfirmed = f"'{schedule}' showed {name}", self._findings.unconfirmed
        if not allowed:
            reason = results.replayed[trial.number].reason
            unconfirmed.append(f"{seen}, but TLC did not accept the bucket's log as that of S3: {reason}")
        elif len(shown) == 1 and check.name in LIVENESS:
            unconfirmed.append(f"{seen} only once in {ATTEMPTS} trials: {shown[0][1].explanation}")
            return
        elif not is_own:
            unconfirmed.append(f"{seen} only while clients shared their imported libraries; set `fork = False`")
        else:
            self._findings.confirmed.append(Finding(allowed[0][0], check, allowed[0][1], len(allowed)))
        self._groups |= _groups(name, schedule)

    def _shown(self, trial: Trial, name: str) -> Anomaly | None:
        """Return a trial's first anomaly with this name. Return None if it has none, or if its `recover` has failed."""
        anomalies = () if _failed_recovery(trial) else self._results.anomalies(trial)
        return next((each for _, each in anomalies if each.name == name), None)

    async def _shows_isolated(self, schedule: Schedule, name: str) -> bool:
        """Return whether an anomaly also occurs if each client has its own interpreter, as it has in real use."""
        for _ in range(ATTEMPTS - 1):
            await self._pool.check_protocol([trial := await self._pool.run(schedule, is_isolated=True)])
            if self._shown(trial, name):
                return True
        return False

    async def _shrink(self, trial: Trial, check: Check, name: str) -> Trial:
        """Return the trial of a minimal part of a trial's schedule that shows an anomaly with the same name."""
        if not self._shrinks:
            return trial
        self._notify(f"shrinking a schedule that shows {name}")
        whole, tried = trial.schedule, {trial.schedule: trial}

        def fails(parts: Sequence[Part]) -> bool:
            schedule = whole.reduced_to(parts)
            if not schedule.injections or _has_forbidden_rival(schedule, self._pool.description):
                return False  # the stage has passed without faults
            if schedule not in tried:
                raise _Untried(schedule)
            return self._shown(tried[schedule], name) is not None

        while True:  # ddmin cannot await a trial, so it starts again with each new result
            try:
                return tried[whole.reduced_to(ddmin(whole.parts(), fails))]
            except _Untried as untried:
                [tried[untried.args[0]]] = await self._pool.run_all(untried.args, with_protocol=check.name == PROTOCOL)


def _has_forbidden_rival(schedule: Schedule, description: Description) -> bool:
    """Return whether shrinking has left a rival that writes without a set-up, or beside a single writer."""
    with_rival = [each for each in schedule.injections if each.window]
    if schedule.stage == CREATION:
        return any(SET_UP not in each.window for each in with_rival)
    is_alone = description.declared.single_writer and schedule.stage.client == WRITER
    return is_alone and not all(FAULTS[each.fault].ends_subject for each in with_rival)


def _failed_recovery(trial: Trial) -> str:
    """Return the error of `recover` in a trial, or "" if it has not failed."""
    return next((each.reply.error for each in trial.calls if each.call.function == RECOVER and not each.is_ok), "")


def _groups(anomaly: str, schedule: Schedule) -> set[tuple[str, ...]]:
    """Return the keys by which similar findings are recognised: the anomaly with each disturbed kind of request."""
    return {(anomaly, each.request.operation, each.request.pattern) for each in schedule.injections}
