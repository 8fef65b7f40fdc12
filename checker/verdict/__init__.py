"""The verdict on a run, as it is written to verdict.json and shown in reports.

A verdict is a list of named checks. Most runs have TRACE, HISTORY and RUN; a conformance test has one for each promise.
A check is refused if it found an anomaly, otherwise unchecked if something prevented it, and otherwise accepted. The
verdict has the worst status of its required checks.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec.structs import force_setattr, replace

from checker.errors import CannotCheck
from checker.operations import Operation
from checker.support.untrusted import read_json, require_format
from checker.verdict.identity import NOT_RECOVERED, PROBLEM, Identity, gist
from checker.verdict.schedule_coverage import ScheduleCoverage
from checker.verdict.scope import Detail, Inputs, Scope

SCHEMA: Final = 3
"""The format number of verdict.json, which `Verdict` defines."""
VERDICT_FILE: Final = "verdict.json"
Status = Literal["accepted", "refused", "unchecked"]
ACCEPTED: Final = 0
REFUSED: Final = 1
UNCHECKED: Final = 2
EXIT_CODES: Final[dict[Status, int]] = {"accepted": ACCEPTED, "refused": REFUSED, "unchecked": UNCHECKED}
_SEVERITY: Final[dict[Status, int]] = {"accepted": 0, "unchecked": 1, "refused": 2}

TRACE: Final = "trace"
"""The name of the check that the nodes' traces are behaviours of the spec."""
HISTORY: Final = "history"
"""The name of the check that the clients' history satisfies its consistency model."""
RUN: Final = "run"
"""The name of the check of the run itself, apart from its traces and its history.

The run must have done what its scenario demands, have reported no problem outside the protocol, and have records that
agree with each other.
"""
COMPATIBILITY: Final = "compatibility"
"""The name of the check that a verdict has only if the run needs another release or other specs. It is unchecked."""


class Conjunct(msgspec.Struct, frozen=True):
    """A condition of the spec's action for a refused event, and the result of evaluating it.

    Attributes:
        text: The condition's TLA+ text.
        holds: Whether the condition is true, or None if TLC could not evaluate it.
        left: The value of the left side of a comparison, or "" for another condition.
        right: The value of the right side of a comparison, or "" for another condition.
        of: The operator that contains the condition, with its arguments.
        differences: Lines that say where the sides differ, if they are compound values.
        calls: The TLA+ text of the operator calls that lead to the condition, from the outermost one.
        place: The file and line of the condition, such as "Lock.tla:17", or the name of the manifest that has it.
    """

    text: str
    holds: bool | None
    left: str = ""
    right: str = ""
    of: str = ""
    differences: list[str] = []
    calls: tuple[str, ...] = ()
    place: str = ""


class ShownEvent(msgspec.Struct, frozen=True):
    """An event of a trace as a report shows it, with the ids of its causes and its fields formatted as text.

    Attributes:
        time: The value by which the manifest orders the event, as it was logged.
        raw: The line of the log, or its beginning.
        action: The file and line of the spec's action for this event, such as "Lock.tla:12", if it is known.
        action_text: The text of that action, or its beginning.
        state: The variables that the event has changed, with their new values. The first event of a context has all
            variables. It is None if the event was not replayed.
        changes: Lines that say where the state differs from that before the event, such as "term[a]: 1 → 2".
        guessed: The number of steps that TLC guessed before the event. `state` and `changes` include their effects.
    """

    id: str
    node: str
    kind: str
    time_ms: int = 0
    cause: tuple[str, ...] = ()
    fields: dict[str, str] = {}
    time: str = ""
    file: str = ""
    line: int = 0
    raw: str = ""
    action: str = ""
    action_text: str = ""
    state: dict[str, str] | None = None
    changes: list[str] = []
    guessed: int = 0


class RefusedEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The first event of a key's trace that the spec or the manifest does not allow, with the explanation.

    Only the first few refusals of a run are explained in full. The others have their conjuncts up to the first false
    one.

    Attributes:
        position: The event's position in the key's trace, from 1, or 0 if the position is not known.
        conjuncts: The conditions of the event's action, each with whether it holds.
        causes: The ids of the events that the trace names as its causes, and of theirs, newest first.
        state: The value of each variable before the event or, if that violates an invariant, after it.
        enabled: Lines that describe what the event's node could have done instead.
        context: The surrounding events, in the order of the replay.
        violated: The name of the invariant, property or rule that the event violates, if that is why it is refused.
        unchecked_events: The number of other events that were not checked, because the replay ended at this one.
    """

    id: str
    action: str
    position: int
    time_ms: int = 0
    file: str = ""
    line: int = 0
    conjuncts: list[Conjunct] = []
    causes: list[str] = []
    state: dict[str, str] = {}
    enabled: list[str] = []
    context: list[ShownEvent] = []
    violated: str = ""
    unchecked_events: int = 0


class LogLine(msgspec.Struct, frozen=True):
    """A line of a node's log: when the harness first saw it, on the history's clock, and where it is in the file."""

    seen_us: int
    offset_bytes: int
    text: str


class DiagramRow(msgspec.Struct, frozen=True):
    """A row of a sequence diagram of clients and a bucket.

    Attributes:
        kind: A "request" goes to the bucket, a "response" comes back, and an "exchange" is both. A "lost" response does
            not arrive. The kinds "client" and "bucket" are events at one side.
        fault: The name of the fault that was injected here, if any.
    """

    client: str
    kind: Literal["request", "response", "exchange", "lost", "client", "bucket"]
    text: str
    fault: str = ""


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """A schedule of faults under which an application breaks a promise, although its bucket behaves as S3 may.

    Attributes:
        schedule: A sentence for each injected fault.
        rows: The application's calls and the requests that matter, in order.
        omitted: The number of requests that `rows` leaves out.
        bodies: A label and the text of each body that the requests in `rows` wrote or read.
        outputs: The end of each client's output, with the tracebacks of its failed calls, by the client's name.
        reproduced: The number of runs of the schedule that broke the promise, out of `attempts`.
        replay: The shell command that runs the schedule again.
    """

    promise: str
    schedule: tuple[str, ...]
    rows: tuple[DiagramRow, ...]
    omitted: int
    reproduced: int
    attempts: int
    replay: str
    bodies: tuple[tuple[str, str], ...] = ()
    outputs: dict[str, str] = {}


class Anomaly(msgspec.Struct, frozen=True):
    """A violation that a check has found in a history, a trace or a run. Any anomaly makes its check refuse the run.

    Attributes:
        name: The kind of violation, such as "stale-read" or "G1c".
        explanation: The reason why it is a violation, in a sentence or a few lines.
        witness: The few client operations that show the violation (see docs/verify/histories.md).
        key: The affected key, if there is one.
        event: The refused event, which an anomaly of a trace has instead of a witness.
        script: Shell commands that repeat the operations of the witness.
        logs: The lines that each node logged around that time, by the node's name.
        finding: The schedule that causes the violation, if `tracegen app` has found it.
        since_us: For "not-recovered", the last time on the history's clock at which the system was seen to serve.
    """

    name: str
    explanation: str
    witness: tuple[Operation, ...] = ()
    key: str = ""
    event: RefusedEvent | None = None
    script: tuple[str, ...] = ()
    logs: dict[str, tuple[LogLine, ...]] = {}
    finding: Finding | None = None
    since_us: int = 0

    @property
    def identity(self) -> Identity:
        """The identity by which a search groups this anomaly, and by which a file of known findings names it."""
        if self.event is None:
            details = {PROBLEM: gist(self.explanation), NOT_RECOVERED: self.explanation.partition(" within ")[0]}
            return Identity(anomaly=f"{self.name}: {details[self.name]}" if self.name in details else self.name)
        false = next((each for each in self.event.conjuncts if each.holds is False), Conjunct("", False))
        # two conjuncts may call the same operator
        calls = (call for call in false.calls if call.partition("(")[0] != self.event.action)
        return Identity(self.event.action, self.event.violated or " ".join(": ".join((*calls, false.text)).split()))


class KnownAnomalies(msgspec.Struct, frozen=True):
    """The anomalies of a check that have matched one entry in the file of known findings (`checker/verdict/known.py`).

    Attributes:
        reason: The entry's reason for tolerating them.
        unchecked_events: The number of trace events that were not checked behind them.
    """

    identity: Identity
    reason: str
    count: int
    unchecked_events: int
    example: Anomaly


class Check(msgspec.Struct, frozen=True):
    """The result of checking one guarantee on a run, such as that its history is linearizable.

    The constructor computes `status`, and ignores a given value. The status is "refused" if there is an anomaly,
    otherwise "unchecked" if there are `reasons`, and otherwise "accepted".

    Attributes:
        reasons: The reasons why the check could not be completed.
        promise: The guarantee, in words.
        observations: The number of events or operations that put the guarantee to the test.
        anomaly_counts: The number of anomalies by name. It need be given only if `anomalies` is incomplete.
        is_required: Whether the check affects the verdict. Otherwise the check is only reported.
        model: The name of the consistency model, for the check of a history.
        outcomes: The number of the history's operations by outcome.
        keys: The status of each key, which is the partial result of an unchecked history. A model that checks all keys
            together has the single key "". The check of a trace module has the status of each log here.
        known: The anomalies that a file of known findings tolerates. They are not in `anomalies`, nor in its counts.
    """

    name: str
    anomalies: list[Anomaly] = []
    reasons: list[str] = []
    promise: str = ""
    observations: int = 0
    anomaly_counts: dict[str, int] = {}
    notes: list[str] = []
    is_required: bool = True
    model: str = ""
    outcomes: dict[str, int] = {}
    keys: dict[str, Status] = {}
    status: Status = "unchecked"
    details: list[str] = []
    """The `notes` that were given as a `Detail`. Every other note is a limit of the verdict."""
    known: list[KnownAnomalies] = []

    def __post_init__(self) -> None:
        _record_details(self)
        counts = Counter(anomaly.name for anomaly in self.anomalies) | Counter(self.anomaly_counts)
        force_setattr(self, "anomaly_counts", dict(counts))
        force_setattr(self, "status", "refused" if counts else "unchecked" if self.reasons else "accepted")

    @property
    def is_of_logs(self) -> bool:
        """Whether a trace module has checked separate logs, so that there are neither keys nor nodes."""
        return self.name == TRACE and bool(self.keys)

    def merged(self, other: "Check") -> "Check":
        """Return a copy of this check with the anomalies, reasons, notes and observations of `other` added to it."""
        return replace(
            self,
            anomalies=self.anomalies + other.anomalies,
            anomaly_counts=Counter(self.anomaly_counts) + Counter(other.anomaly_counts),
            reasons=self.reasons + other.reasons,
            known=self.known + other.known,
            notes=self.notes + other.notes,
            details=self.details + other.details,
            observations=self.observations + other.observations,
        )


class ReplayDetails(msgspec.Struct, kw_only=True):
    """Statistics on how TLC replayed the traces of a run.

    Attributes:
        spec: The name of the spec, or "" if the run had no replay.
        traces: The number of keys whose traces were replayed.
        distinct_states: The number of states that TLC found.
        expected_states: The number of states that TLC must find if every event was replayed exactly once.
        has_branched: Whether TLC found more states than expected, and the manifest allows that.
        canary: Whether TLC refused the deliberately corrupted traces, as it must. None if a refusal stopped TLC
            first, or if the manifest names no canary.
        collision: TLC's estimate of the probability that two states had the same fingerprint.
        coverage: The number of accepted events, by action and then by branch.
        never_taken: The actions and branches that no accepted event took.
        skipped_events: The number of unchecked events in a piece of a run, whose keys are too busy or have an unknown
            past.
    """

    spec: str = ""
    traces: int = 0
    distinct_states: int = 0
    expected_states: int = 0
    has_branched: bool = False
    canary: bool | None = False
    collision: str = ""
    coverage: dict[str, dict[str, int]] = {}
    never_taken: list[str] = []
    skipped_events: int = 0


class Setup(msgspec.Struct, frozen=True):
    """The command, options, seed and software versions with which `tracegen` made a run. Secrets are masked.

    `command` is "" if the run was not made from the command line.
    """

    command: str
    options: dict[str, str]
    seed: int
    versions: dict[str, str]


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The result of all checks of one run, as written to verdict.json.

    The constructor computes `status` from the required checks, and ignores a given value. The status is "refused" if
    any of them is refused, "accepted" if there is at least one and all are accepted, and otherwise "unchecked".

    Attributes:
        run: The run's name.
        about: Facts about the run for reports, by label.
        inputs: The files, the nodes and the ignored lines of the traces or logs.
        scope: The release of TLC, and the parts of each spec that were and were not checked.
        coverage: How far the search of `tracegen app` got. It is None for any other run.
        stages: The duration of each stage of the verification in seconds, by the stage's name.
        recorded_status: The status in the run's own verdict.json, if this verdict may not replace that one.
        required_actions: The actions of the specs that the run must have taken to be accepted.
        schema: The version of this format.
    """

    status: Status = "unchecked"
    run: str = ""
    checks: list[Check]
    about: dict[str, str] = {}
    setup: Setup | None = None
    notes: list[str] = []
    replay: ReplayDetails = msgspec.field(default_factory=ReplayDetails)
    inputs: Inputs = msgspec.field(default_factory=Inputs)
    scope: Scope = msgspec.field(default_factory=Scope)
    coverage: ScheduleCoverage | None = None
    stages: dict[str, float] = {}
    recorded_status: Status | None = None
    required_actions: tuple[str, ...] = ()
    schema: int = SCHEMA
    details: list[str] = []
    """The `notes` that were given as a `Detail`. Every other note is a limit of the verdict."""

    def __post_init__(self) -> None:
        _record_details(self)
        found = {check.status for check in self.required}
        status = "refused" if "refused" in found else "accepted" if found == {"accepted"} else "unchecked"
        force_setattr(self, "status", status)

    def check(self, name: str) -> Check:
        """Return the check with this name, or a placeholder with the status "unchecked" if the verdict has none."""
        return next((check for check in self.checks if check.name == name), Check(name, reasons=["it was not made"]))

    def extended(self, *checks: Check, notes: Iterable[str] = (), about: Mapping[str, str] | None = None) -> "Verdict":
        """Return a copy of this verdict with more checks, notes and facts, and with its status computed again.

        Checks that have the same name are merged.
        """
        by_name: dict[str, Check] = {}
        for check in (*self.checks, *checks):
            by_name[check.name] = by_name[check.name].merged(check) if check.name in by_name else check
        facts = self.about | dict(about or {})
        return replace(self, checks=list(by_name.values()), notes=[*self.notes, *notes], about=facts)

    def requiring(self, actions: Iterable[str]) -> "Verdict":
        """Return a copy of this verdict that is not accepted unless the run has taken these actions of its specs."""
        actions = tuple(actions)
        verdict = replace(self, required_actions=(*self.required_actions, *actions))
        reasons = list(self.scope.unmet(actions)) if self.check(TRACE).status == "accepted" else []
        return verdict.extended(run_check((), reasons)) if reasons else verdict

    def may_replace(self, earlier: "Verdict") -> bool:
        """Return whether this verdict may take the place of an earlier one on the same run.

        An unchecked verdict never may. Otherwise, a worse verdict always may, and any other must have all the checks,
        models, specs and formulas of the earlier one. A better one may come from a weaker manifest, so it may only
        replace a replay that has failed to finish.
        """

        def parts(verdict: Verdict) -> set[tuple[str, str]]:
            checks = {(check.name, model) for check in verdict.required for model in ("", check.model)}
            return checks | {(spec.name, each) for spec in verdict.scope.specs for each in spec.checked}

        if self.status == "unchecked" or (earlier.known and not self.known and self.status == "accepted"):
            return False
        failed = {(check.name, check.status) for check in earlier.required if check.status != "accepted"}
        if _SEVERITY[self.status] < _SEVERITY[earlier.status] and not failed <= {(TRACE, "unchecked")}:
            return False
        return _SEVERITY[self.status] > _SEVERITY[earlier.status] or parts(earlier) <= parts(self)

    @property
    def is_incompatible(self) -> bool:
        """Whether the run needs another release or other specs, so that nothing may be written into it."""
        return any(check.name == COMPATIBILITY for check in self.checks)

    @property
    def exit_code(self) -> int:
        """The exit code of a command with this verdict: 0 if accepted, 1 if refused, and 2 if unchecked."""
        return EXIT_CODES[self.status]

    @property
    def required(self) -> list[Check]:
        """The checks that decide the verdict's status, without those that are only reported."""
        return [check for check in self.checks if check.is_required]

    @property
    def anomalies(self) -> list[Anomaly]:
        """The violations that the required checks have found. The list is empty unless the run is refused."""
        return [anomaly for check in self.required for anomaly in check.anomalies]

    @property
    def findings(self) -> dict[Identity, Anomaly]:
        """The first of `anomalies` with each identity, in the order of the checks."""
        examples: dict[Identity, Anomaly] = {}
        for anomaly in self.anomalies:
            examples.setdefault(anomaly.identity, anomaly)
        return examples

    @property
    def known(self) -> list[KnownAnomalies]:
        """The anomalies that do not refuse the run, because a file of known findings lists them."""
        return [each for check in self.checks for each in check.known]

    @property
    def reasons(self) -> list[str]:
        """The reasons why required checks could not be completed, without duplicates."""
        return list(dict.fromkeys(reason for check in self.required for reason in check.reasons))

    @property
    def limits(self) -> list[str]:
        """The limits of what this verdict proves: every note that is not a detail, and the gaps in the scope."""
        parts: list[Verdict | Check] = [self, *self.checks]
        notes = (note for part in parts for note in part.notes if note not in part.details)
        return list(dict.fromkeys((*notes, *self.scope.limits())))

    @property
    def refused_by(self) -> tuple[str, ...]:
        """The names of the required checks that have found an anomaly."""
        return tuple(check.name for check in self.required if check.status == "refused")

    @property
    def refused_events(self) -> list[RefusedEvent]:
        """The first disallowed event of each key whose trace was refused."""
        return [anomaly.event for anomaly in self.anomalies if anomaly.event]

    @property
    def first_refused(self) -> int:
        """The lowest position, from 1, of a refused event in any key's trace, or 0 if no such position is known."""
        return min((event.position for event in self.refused_events if event.position), default=0)

    @property
    def events(self) -> int:
        """The number of trace events that were checked against the spec."""
        return self.check(TRACE).observations

    @property
    def model(self) -> str:
        """The name of the consistency model that checked the clients' history, or "" if none did."""
        return next((check.model for check in self.checks if check.model), "")


def run_check(problems: Iterable[str], reasons: Iterable[str] = (), since_us: int = 0) -> Check:
    """Return the `Check` named "run", which reports on the execution of a run, apart from its traces and history.

    Args:
        problems: The errors that occurred during the run. Each becomes an anomaly, and refuses the run. The anomaly
            is named "not-recovered" if the message begins with that word and a colon, and otherwise "problem".
        reasons: The reasons why the run proves too little. If there are no problems, they make the check "unchecked".
        since_us: The field of that name for the anomaly "not-recovered".
    """
    split = ((each, *each.partition(": ")) for each in problems)
    found = [
        Anomaly(name, text, since_us=since_us) if name == NOT_RECOVERED else Anomaly(PROBLEM, whole)
        for whole, name, _, text in split
    ]
    return Check(RUN, found, list(reasons))


def read_verdict(file: Path) -> Verdict:
    """Read a verdict from a verdict.json file. Raises CannotCheck if the file is unreadable, malformed or newer."""
    require_format(file, "schema", SCHEMA)
    return read_json(file, Verdict)


def recorded_verdict(run: Path) -> Verdict:
    """Return the verdict in a run's directory, or a verdict without checks if there is no readable one."""
    try:
        return read_verdict(run / VERDICT_FILE) if (run / VERDICT_FILE).is_file() else Verdict(checks=[])
    except CannotCheck:
        return Verdict(checks=[])


def _record_details(owner: Check | Verdict) -> None:
    """Copy each note of the type `Detail` to `details`, so that the distinction survives in JSON."""
    if details := [str(note) for note in owner.notes if isinstance(note, Detail)]:
        force_setattr(owner, "details", owner.details + details)
        force_setattr(owner, "notes", list(map(str, owner.notes)))
