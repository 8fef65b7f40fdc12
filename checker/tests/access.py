"""Access to verdicts and histories, for the tests of all packages."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from checker.operations import HISTORY_FILE, History, write_history
from checker.systems.amberio.operations import ObjectOperation, read_operations
from checker.tla import tla_source, tlc
from checker.tla.expression import Expression
from checker.verdict import RUN, TRACE, Anomaly, RefusedEvent, Verdict, run_check


def verdict_with(status: str, why: str = "for a test") -> Verdict:
    """Return a minimal verdict with the given status. `why` is its reason, unless the status is "accepted"."""
    return Verdict(checks=[run_check([why] if status == "refused" else [], [why] if status == "unchecked" else [])])


def refusals_of(verdict: Verdict) -> list[Anomaly]:
    """Return the anomalies that the check of the traces found."""
    return verdict.check(TRACE).anomalies


def problems_of(verdict: Verdict) -> list[str]:
    """Return the explanations of the anomalies in the run itself, as opposed to its traces or history."""
    return [anomaly.explanation for anomaly in verdict.check(RUN).anomalies]


def event_of(refusal: Anomaly) -> RefusedEvent:
    """Return the refused event of an anomaly, and assert that there is one."""
    assert refusal.event is not None, refusal
    return refusal.event


def witness_ids(anomaly: Anomaly) -> list[str]:
    """Return the ids of the operations that show an anomaly."""
    return [str(operation.id) for operation in anomaly.witness]


def write_operations(run: Path, operations: Iterable[ObjectOperation]) -> None:
    """Replace the history of a run."""
    write_history(History([each.as_operation() for each in operations]), run / HISTORY_FILE)


def read_fields(run: Path) -> list[dict[str, Any]]:
    """Return the operations of an Amberio run as dicts of JSON values, with all fields of an ObjectOperation."""
    return [msgspec.json.decode(msgspec.json.encode(msgspec.structs.asdict(each))) for each in read_operations(run)]


def write_fields(run: Path, operations: Iterable[dict[str, Any]]) -> None:
    """The inverse of `read_fields`. The values are not validated."""
    write_operations(run, (ObjectOperation(**fields) for fields in operations))


def parsed(
    head: str, formulas: Iterable[str], modules: Mapping[str, str] | None = None
) -> tuple[tla_source.Source, dict[str, Expression]]:
    """Parse a module that begins with `head`, and return it with the tree of each formula by its text."""
    names = {text: f"Formula{number}" for number, text in enumerate(formulas)}
    lines = ["---- MODULE Formulas ----", head, *(f"{name} ==\n{text}" for text, name in names.items()), "===="]
    source = tla_source.parse(tlc.locate().parser, {**(modules or {}), "Formulas": "\n".join(lines)}, "Formulas")
    return source, {text: source.definitions[name].body for text, name in names.items()}
