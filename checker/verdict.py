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
from checker.scope import Detail, Scope

SCHEMA: Final = 1
VERDICT_FILE: Final = "verdict.json"
Status = Literal["accepted", "refused", "unchecked"]
ACCEPTED: Final = 0
REFUSED: Final = 1
UNCHECKED: Final = 2
EXIT_CODES: Final[dict[Status, int]] = {"accepted": ACCEPTED, "refused": REFUSED, "unchecked": UNCHECKED}

TRACE: Final = "trace"
"""The nodes' traces are behaviours of the spec."""
HISTORY: Final = "history"
"""The clients' history satisfies its model."""
RUN: Final = "run"
"""The run was adequate, reported no problem outside the protocol, and its records agree with each other."""


class Conjunct(msgspec.Struct, frozen=True):
    """One condition of the action that refused an event: its text in the spec, whether it holds, and both sides.

    `holds` is None if TLC could not evaluate it; `left` and `right` are empty if it is not a comparison. If they are
    compound values, `differences` says where they differ.
    """

    text: str
    holds: bool | None
    left: str = ""
    right: str = ""
    of: str = ""
    differences: list[str] = []


class ShownEvent(msgspec.Struct, frozen=True):
    """An event of a trace, with its fields as text."""

    id: str
    node: str
    kind: str
    time_ms: int = 0
    cause: tuple[str, ...] = ()
    fields: dict[str, str] = {}


class RefusedEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The first event of a key's trace that is not allowed. `position` counts from 1, and is 0 if it is not known.

    The first few are explained in full: `state` is the state before the event, `enabled` what its node could have done
    instead, and `context` the events around it, in the order of the replay. The others have their conjuncts up to the
    first false one.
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


class LogLine(msgspec.Struct, frozen=True):
    """A line of a node's log: when the harness first saw it, on the history's clock, and where it is in the file."""

    seen_us: int
    offset_bytes: int
    text: str


class Anomaly(msgspec.Struct, frozen=True):
    """Something that must not happen: its name ("stale-read", "G1c"), and why in a sentence or a few lines.

    `witness` are the few operations that show it; docs/verify/histories.md says in what sense. An anomaly of a trace
    has an `event` instead. `script` has shell lines that repeat the witness. `logs` has, by node, what was logged
    around that time.
    """

    name: str
    explanation: str
    witness: tuple[Operation, ...] = ()
    key: str = ""
    event: RefusedEvent | None = None
    script: tuple[str, ...] = ()
    logs: dict[str, tuple[LogLine, ...]] = {}


class Check(msgspec.Struct, frozen=True):
    """The result of checking one `promise`. `reasons` say what prevented the check; `status` is derived.

    `observations` counts the events or operations that put the promise to the test. `anomaly_counts` counts anomalies
    by name; it need be given only if `anomalies` has just some of them. A check that is not required is only reported.

    The check of a history names its `model`, and counts the operations by outcome. `keys` has the status of each key,
    which is the partial result of an unchecked history; a model that checks all keys together has the one key "".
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

    def __post_init__(self) -> None:
        _record_details(self)
        counts = Counter(anomaly.name for anomaly in self.anomalies) | Counter(self.anomaly_counts)
        force_setattr(self, "anomaly_counts", dict(counts))
        force_setattr(self, "status", "refused" if counts else "unchecked" if self.reasons else "accepted")

    def merged(self, other: "Check") -> "Check":
        """This check, with what another one of the same name has found."""
        return replace(
            self,
            anomalies=self.anomalies + other.anomalies,
            anomaly_counts=Counter(self.anomaly_counts) + Counter(other.anomaly_counts),
            reasons=self.reasons + other.reasons,
            notes=self.notes + other.notes,
            details=self.details + other.details,
            observations=self.observations + other.observations,
        )


class ReplayDetails(msgspec.Struct, kw_only=True):
    """How TLC replayed the traces of a run's keys against `spec`, which is "" if a run had no replay.

    `distinct_states` is what TLC found, `expected_states` what it must find if every event was replayed exactly once;
    with `has_branched` there are more, and the manifest allows that. `canary` says whether the canaries were refused;
    it is None if a violation stopped TLC first. `collision` is TLC's estimate that two states had one fingerprint.
    `skipped_events` are those of a piece of a run that were not checked, as their keys' past is not known.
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
    """How `tracegen` made a run. Secrets are masked. `command` is "" if it was not made from the command line."""

    command: str
    options: dict[str, str]
    seed: int
    versions: dict[str, str]


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The checks of one run; `status` is derived. `about` has facts for reports, and `stages` are in seconds."""

    status: Status = "unchecked"
    run: str = ""
    checks: list[Check]
    about: dict[str, str] = {}
    setup: Setup | None = None
    notes: list[str] = []
    replay: ReplayDetails = msgspec.field(default_factory=ReplayDetails)
    scope: Scope = msgspec.field(default_factory=Scope)
    stages: dict[str, float] = {}
    schema: int = SCHEMA
    details: list[str] = []
    """The `notes` that were given as a `Detail`. Every other note is a limit of the verdict."""

    def __post_init__(self) -> None:
        _record_details(self)
        found = {check.status for check in self.required}
        status = "refused" if "refused" in found else "accepted" if found == {"accepted"} else "unchecked"
        force_setattr(self, "status", status)

    def check(self, name: str) -> Check:
        """The check of this name; an unchecked one if the run had none."""
        return next((check for check in self.checks if check.name == name), Check(name, reasons=["it was not made"]))

    def extended(self, *checks: Check, notes: Iterable[str] = (), about: Mapping[str, str] | None = None) -> "Verdict":
        """This verdict with more checks, notes and facts. Checks of the same name are merged."""
        by_name: dict[str, Check] = {}
        for check in (*self.checks, *checks):
            by_name[check.name] = by_name[check.name].merged(check) if check.name in by_name else check
        facts = self.about | dict(about or {})
        return replace(self, checks=list(by_name.values()), notes=[*self.notes, *notes], about=facts)

    @property
    def exit_code(self) -> int:
        return EXIT_CODES[self.status]

    @property
    def required(self) -> list[Check]:
        """The checks that decide the status."""
        return [check for check in self.checks if check.is_required]

    @property
    def anomalies(self) -> list[Anomaly]:
        """Why the run is refused."""
        return [anomaly for check in self.required for anomaly in check.anomalies]

    @property
    def reasons(self) -> list[str]:
        """What prevented required checks."""
        return list(dict.fromkeys(reason for check in self.required for reason in check.reasons))

    @property
    def limits(self) -> list[str]:
        """The limits of what this verdict proves: every note that is not a detail, and the gaps in the scope."""
        parts: list[Verdict | Check] = [self, *self.checks]
        notes = (note for part in parts for note in part.notes if note not in part.details)
        return list(dict.fromkeys((*notes, *self.scope.limits())))

    @property
    def refused_by(self) -> tuple[str, ...]:
        """The names of the checks that refuse the run."""
        return tuple(check.name for check in self.required if check.status == "refused")

    @property
    def refused_events(self) -> list[RefusedEvent]:
        """One for each key whose trace is refused."""
        return [anomaly.event for anomaly in self.anomalies if anomaly.event]

    @property
    def first_refused(self) -> int:
        """The lowest position at which a key's trace is refused; 0 if none is."""
        return min((event.position for event in self.refused_events if event.position), default=0)

    @property
    def events(self) -> int:
        """The number of events that were checked."""
        return self.check(TRACE).observations

    @property
    def model(self) -> str:
        """The name of the model that checked the history, if any did."""
        return next((check.model for check in self.checks if check.model), "")


def run_check(problems: Iterable[str], reasons: Iterable[str] = ()) -> Check:
    """The check RUN. `problems` refuse the run whatever else it shows; `reasons` say why it is inadequate."""
    return Check(RUN, [Anomaly("problem", problem) for problem in problems], list(reasons))


def read_verdict(file: Path) -> Verdict:
    """Read a verdict.json. Raises CannotCheck."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=Verdict)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CannotCheck(f"{file}: {error}") from error


def _record_details(owner: Check | Verdict) -> None:
    """Copy each note of the type `Detail` to `details`, so that the distinction survives in JSON."""
    if details := [str(note) for note in owner.notes if isinstance(note, Detail)]:
        force_setattr(owner, "details", owner.details + details)
        force_setattr(owner, "notes", list(map(str, owner.notes)))
