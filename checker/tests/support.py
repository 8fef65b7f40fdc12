"""Access to verdicts and histories, for the tests of all packages."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from checker.history.amberio.operations import ObjectOperation, read_operations
from checker.operations import HISTORY_FILE, History, write_history
from checker.verdict import RUN, TRACE, Anomaly, RefusedEvent, Verdict, run_check


def verdict_with(status: str, why: str = "for a test") -> Verdict:
    """A verdict that has this status."""
    return Verdict(checks=[run_check([why] if status == "refused" else [], [why] if status == "unchecked" else [])])


def refusals_of(verdict: Verdict) -> list[Anomaly]:
    """The anomalies of the traces."""
    return verdict.check(TRACE).anomalies


def problems_of(verdict: Verdict) -> list[str]:
    """The problems of the run itself."""
    return [anomaly.explanation for anomaly in verdict.check(RUN).anomalies]


def event_of(refusal: Anomaly) -> RefusedEvent:
    """The event of an anomaly that must have one."""
    assert refusal.event is not None, refusal
    return refusal.event


def witness_ids(anomaly: Anomaly) -> list[str]:
    """The ids of the operations that show an anomaly."""
    return [str(operation.id) for operation in anomaly.witness]


def write_operations(run: Path, operations: Iterable[ObjectOperation]) -> None:
    """Replace the history of a run."""
    write_history(History([each.as_operation() for each in operations]), run / HISTORY_FILE)


def read_fields(run: Path) -> list[dict[str, Any]]:
    """The operations of a run of Amberio, each with all fields of an ObjectOperation as JSON values."""
    return [msgspec.json.decode(msgspec.json.encode(msgspec.structs.asdict(each))) for each in read_operations(run)]


def write_fields(run: Path, operations: Iterable[dict[str, Any]]) -> None:
    """The inverse of `read_fields`. The values are not validated."""
    write_operations(run, (ObjectOperation(**fields) for fields in operations))
