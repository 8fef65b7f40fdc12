"""Checks that each client's operations are complete, in sequence and self-consistent, ignoring other clients.

A client that records the number of its previous operation ran one operation at a time. None of its operations may be
missing or duplicated, and none may begin before the previous one has ended. A conditional read must return the object
if, and only if, its condition holds.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from checker.systems.amberio.operations import ObjectOperation
from checker.verdict import Anomaly

READS: Final = frozenset(("get", "list", "list_versions"))
"""The kinds of operations that only read. All other kinds are writes, and have a write id."""
REDIRECTION: Final = 300
"""The lowest HTTP status that does not mean success."""
RANGE_NOT_SATISFIABLE: Final = 416
SERVER_ERROR: Final = 500


def check(operations: Iterable[ObjectOperation]) -> list[Anomaly]:
    """Return "client" anomalies for operations that contradict themselves or break their client's sequence.

    Each client's operations must be given in the order in which they were recorded.
    """
    by_client: defaultdict[str, list[ObjectOperation]] = defaultdict(list)
    anomalies: list[Anomaly] = []
    for operation in operations:
        if operation.after is not None:
            by_client[operation.client].append(operation)
            if operation.is_write != (operation.kind not in READS):
                anomalies.append(operation.anomaly("client", f"its write id is {operation.write_id or 'none'}"))
        anomalies += _check_status(operation) if operation.is_write else _check_outcome(operation)
        if operation.outcome == "ok":
            anomalies += _check_response(operation)
        if operation.generation == 0 and operation.deleted:
            anomalies.append(
                operation.anomaly("client", "its response reports the deletion of a path that was never written")
            )
        if operation.kind == "get" and operation.condition != "none":
            anomalies += _check_condition(operation)
    for own in by_client.values():
        anomalies += _check_sequence(own)
    return anomalies


def _check_sequence(own: Sequence[ObjectOperation]) -> Iterator[Anomaly]:
    before = 0
    ended_us = 0
    for operation in own:
        if operation.after != before:
            text = (
                f"it came after the client's operation {operation.after}, but the history has {before or 'none'} there"
            )
            yield operation.anomaly("client", text)
        if operation.invoke_us < ended_us:
            yield operation.anomaly("client", f"it began before {operation.client}/{before} had ended")
        before = operation.op
        ended_us = operation.invoke_us if operation.return_us is None else operation.return_us


def _check_status(operation: ObjectOperation) -> Iterator[Anomaly]:
    """Yield an anomaly if a write's recorded outcome contradicts its HTTP status."""
    if operation.status is None or operation.outcome == "unknown":
        return
    if (operation.outcome == "ok") != (operation.status < REDIRECTION):
        yield operation.anomaly("client", f"its outcome is {operation.outcome}, but its status {operation.status}")


def _check_outcome(read: ObjectOperation) -> Iterator[Anomaly]:
    """Yield an anomaly if a read is "ok" despite a server error, or "failed" although it has a result.

    A read may be "ok" with the status "not found". A failed read must have no result, because no other rule checks it.
    """
    if read.outcome == "ok" and (read.status or 0) >= SERVER_ERROR:
        yield read.anomaly("client", f"its outcome is ok, but its status {read.status}")
    found = read.generation, read.sha256, read.paths, read.listed, read.versions
    if read.outcome == "failed" and any(each is not None for each in found):
        yield read.anomaly("client", "it failed, but has a response")


def _check_response(operation: ObjectOperation) -> Iterator[Anomaly]:
    """Yield anomalies if a successful operation's response is incomplete or contradicts itself or the request.

    The response must have a generation or list entries, because all other rules depend on those.
    """
    result = operation.generation, operation.paths, operation.listed, operation.versions
    if all(each is None for each in result) and operation.status != RANGE_NOT_SATISFIABLE:
        yield operation.anomaly("client", "it succeeded, but has neither a generation nor entries")
    if None not in (operation.of_version, operation.version) and operation.of_version != operation.version:
        yield operation.anomaly(
            "client", f"it named version {operation.of_version}, and was answered with {operation.version}"
        )
    is_absent = operation.deleted or not operation.generation or (operation.status or 0) >= REDIRECTION
    if operation.kind == "get" and operation.sha256 is not None and is_absent:
        yield operation.anomaly("client", "it was shown a body, though its response says that there is none")


def _check_condition(read: ObjectOperation) -> Iterator[Anomaly]:
    if read.outcome != "ok" or read.deleted is not False or read.etag is None:
        return  # there was no object to evaluate the condition on
    is_met = {
        "absent": False,
        "etag_is": read.etag == read.condition_etag,
        "etag_is_not": read.etag != read.condition_etag,
    }.get(read.condition, True)
    was_shown = read.sha256 is not None
    if is_met != was_shown:
        shown = "was shown the object" if was_shown else "was shown nothing"
        wanted = f" {read.condition_etag}" if read.condition_etag else ""
        yield read.anomaly("client", f"it asked for {read.condition}{wanted}, found the etag {read.etag}, and {shown}")
