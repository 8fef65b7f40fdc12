"""Checks what nodes did under each request id against the operation that was sent with it.

served.py goes from each response to its event, and this module from events to responses. It needs no write ids, which
S3 clients do not know: the node derives them from its own data.
"""

from collections.abc import Iterator, Sequence

from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.origin import OriginKeys
from checker.systems.amberio.traced import DECIDED, OPERATIONS, ResponseEvents, TracedEvent, TracedResponses, unserved
from checker.verdict import Anomaly


def check(
    served: TracedResponses,
    operations: Sequence[ObjectOperation],
    responses: ResponseEvents,
    origin: OriginKeys | None,
) -> Iterator[Anomaly]:
    """Yield anomalies for traced requests that no client sent, and for writes whose effects belie their outcome.

    If `origin` is given, a successful write-through must also have waited for the origin.
    """
    sent = {each.request: each for each in operations if each.request}
    for request, events in served.requests.items():
        operation = sent.get(request)
        nodes = (operation.node, *operation.tried) if operation else ()
        if strange := next((node for node, _ in events if node not in nodes), None):
            text = f"{strange} has served the request {request}, which no client sent there"
            yield Anomaly("served", text, key=events[0][1].path)
        elif operation and operation.is_write:
            own = [event for _, event in events if event.path == operation.path]
            yield from _check_effects(served, operation, own, responses)
            if origin and responses.archived and origin.mode_of(operation.path) == "write_through":
                yield from _check_archived(operation, [each for each in own if each.event == responses.archived])


def _check_effects(
    served: TracedResponses, write: ObjectOperation, events: Sequence[TracedEvent], responses: ResponseEvents
) -> Iterator[Anomaly]:
    applied = [each for each in events if each.outcome == "applied" and _is_asked(served, write, each)]
    made = sorted({each.generation for each in applied if each.event == responses.acknowledgement})
    if len(made) > 1:
        yield unserved(write, f"its request took effect more than once, as the generations {made}")
    if write.outcome != "failed" or write.is_id_traced:
        return
    if made:
        yield unserved(write, f"it failed with status {write.status}, but was applied as generation {made[0]}")
    elif write.status not in DECIDED and any((each.path, each.write_id) in served.accepted for each in applied):
        yield unserved(write, f"it failed with status {write.status}, but a replica has stored it")


def _is_asked(served: TracedResponses, write: ObjectOperation, event: TracedEvent) -> bool:
    """Return whether an event belongs to the write that the client requested.

    During the same request, the node may first import or rewrite the object. Those writes are recognised by their
    different conditions.
    """
    proposal = served.proposals.get((event.path, event.known_by), event)
    asked = write.condition, write.condition_generation or 0
    has_condition = proposal.operation != "put" or asked == (proposal.condition, proposal.condition_generation)
    return proposal.operation == OPERATIONS.get(write.kind, write.kind) and has_condition


def _check_archived(write: ObjectOperation, confirmed: Sequence[TracedEvent]) -> Iterator[Anomaly]:
    """Yield an anomaly if a write-through put or copy succeeded without an event that confirms its shipment.

    Multipart uploads are exempt, because a repeated completion ships without this event.
    """
    is_due = write.outcome == "ok" and write.kind in ("put", "copy") and not write.parts
    if is_due and not any(each.generation >= (write.generation or 0) for each in confirmed):
        yield unserved(write, "it was written through, but no node waited for the origin")
