"""Describes a small run line by line: who did what and when, the answers, and what is wrong.

The lines become the comments at the top of a shrunk scenario's file. Pure: the run's records in, lines out.
"""

from collections.abc import Sequence
from typing import Final

from checker.history import Fault
from checker.history.amberio.operations import ObjectOperation
from checker.verdict import Verdict
from tracegen.faults.registry import NEMESES
from tracegen.systems.amberio.targets.case import findings

LAST_LOOK: Final = "final-"
FINDINGS_SHOWN: Final = 4
_HOW: Final = {False: "", True: " as parts"}
_ASKED: Final = {
    "none": "",
    "absent": " if nothing is there",
    "exists": " if something is there",
    "generation_is": " if its generation is still what was last seen",
    "etag_is": " if it is still what was last seen",
    "etag_is_not": " if it is no longer what was last seen",
}


def timeline(
    history: Sequence[ObjectOperation], injections: Sequence[Fault], load_from_us: int, prefix: str
) -> list[str]:
    """Operations and faults in order. The final reads are one line, as every node is asked for everything."""
    entries = [(each.invoke_us, _operation(each, prefix)) for each in history if not each.client.startswith(LAST_LOOK)]
    entries += [(each.start_us, _fault(each)) for each in injections]
    lines = [f"{(at_us - load_from_us) / 1e6:7.3f} s  {what}" for at_us, what in sorted(entries)]
    return [*lines, "    then     every node is asked for everything"]


def first_findings(verdict: Verdict) -> list[str]:
    """The findings, each with the check that reports it."""
    lines = list(findings(verdict)[:FINDINGS_SHOWN])
    more = len(verdict.anomalies) - FINDINGS_SHOWN
    return [*lines, f"(and {more} findings more)"] if more > 0 else lines


def _operation(operation: ObjectOperation, prefix: str) -> str:
    again = f", then {', then '.join(operation.tried[1:])}" if len(operation.tried) > 1 else ""
    node = (operation.tried[0] if operation.tried else operation.node) + again
    return f"{operation.client}/{operation.op} asks {node} to {_wanted(operation, prefix)}: {_answer(operation)}"


def _wanted(operation: ObjectOperation, prefix: str) -> str:
    key = operation.path.removeprefix(prefix)
    if operation.kind == "list":
        return f"list everything, {operation.page} at a time"
    if operation.kind == "list_versions":
        return f"list every version, {operation.page} at a time"
    if operation.kind == "get":
        span = f" bytes {operation.span[0]} to {operation.span[1]}" if operation.span else ""
        return f"get {key}{_version(operation.of_version)}{span}{_ASKED[operation.condition]}"
    size = f" ({operation.size_bytes} bytes{_HOW[bool(operation.parts)]})" if operation.kind == "put" else ""
    if operation.kind == "copy":
        size = f" from {(operation.source or '').removeprefix(prefix)}"
    size += _version(operation.of_version)
    first = (operation.write_id or "").rpartition("-")[2]
    once_more = f" once more, as its write {first}" if first and first != str(operation.op) else ""
    return f"{operation.kind} {key}{size}{_ASKED[operation.condition]}{once_more}"


def _version(version: int | None) -> str:
    return "" if version is None else f" (version {version or 'null'})"


def _answer(operation: ObjectOperation) -> str:
    if operation.outcome == "unknown":
        return "it never learns what came of it"
    if operation.outcome == "failed":
        return f"refused, {operation.status}" if operation.status else "no answer, and nothing done"
    for listed, what in ((operation.paths, "paths"), (operation.listed, "paths"), (operation.versions, "versions")):
        if listed is not None:
            return f"{len(listed)} {what}"
    match operation.status:
        case 404 if not operation.generation:
            return "there is nothing"
        case 404:
            return f"it is not there, generation {operation.generation}"
        case 405:
            return f"it is a delete marker, generation {operation.generation}"
        case 410:
            return f"it is deleted, generation {operation.generation}"
        case 304 | 412 | 416:
            return f"no, {operation.status}"
    return f"generation {operation.generation}"


def _fault(injection: Fault) -> str:
    lasted_s = ((injection.end_us or injection.start_us) - injection.start_us) / 1e6
    names = ", ".join(injection.nodes)
    return f"{names} {NEMESES[injection.kind].predicate}, for {lasted_s:.2f} s"
