"""Checks that clients did not notice a fault of a minority: no failures or long waits at nodes that were not hit. Pure.

A node whose disk hangs may refuse requests, but must answer them.

The protocol is safe either way, so traces cannot show this; only the clients' waiting times can.
"""

from collections.abc import Sequence
from typing import Final

from checker.history import Fault
from checker.history.amberio.operations import ObjectOperation

LINES_MAX: Final = 5


def noticed(operations: Sequence[ObjectOperation], injections: Sequence[Fault], wait_max_s: float) -> list[str]:
    """One line per such operation, up to LINES_MAX. A refusal because of the operation's condition is an answer."""
    found = []
    for operation in operations:
        subject = f"{operation.client}/{operation.op}: {operation.kind} of {operation.size_bytes or 0} bytes"
        hit_by = _faults_met(operation, injections, wait_max_s)
        if hit_by == {"slow_disk"} and operation.status is None:
            found.append(f"{subject} got no answer from {operation.node}, though only its disk was slow")
        if hit_by:
            continue
        if operation.return_us is None or (operation.outcome == "failed" and (operation.status or 500) >= 500):
            found.append(f"{subject} failed at {operation.node}, which no fault had hit")
        elif (waited_s := (operation.return_us - operation.invoke_us) / 1e6 - operation.hold_s) > wait_max_s:
            found.append(f"{subject} took {waited_s:.1f} s at {operation.node}, which no fault had hit")
    return found[:LINES_MAX]


def _faults_met(operation: ObjectOperation, injections: Sequence[Fault], wait_max_s: float) -> set[str]:
    """The kinds of faults that hit a node that the operation used, unless it has had `wait_max_s` to catch up."""
    since_us = operation.invoke_us - wait_max_s * 1e6
    asked = set(operation.tried or (operation.node,))
    return {each.kind for each in injections if (each.end_us or 0) >= since_us and asked & set(each.nodes)}
