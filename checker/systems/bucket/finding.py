"""Builds a finding: selects the few requests of a bucket's log that explain a broken promise, and puts them into words.

The selection is a heuristic, and affects no verdict. checker/report/sequence.py draws the result.
"""

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from checker.operations import Operation, brief
from checker.systems.bucket.calls import Call, calls_of, describe_reply, describe_request
from checker.systems.bucket.log import BucketLog, Event, Execute, GiveUp, Invoke, Return, Signal
from checker.systems.bucket.wire import BODY_BYTES_MAX
from checker.verdict import Anomaly, DiagramRow, Finding
from checker.verdict.scope import counted

REQUESTS_MAX: Final = 10
"""The maximum number of requests without a fault that a finding shows."""
RESULT_CHARACTERS_MAX: Final = 70
_LOSSES: Final = {
    "error": "an error is returned",
    "reset": "the connection is reset",
    "timeout": "no response arrives",
    "truncated": "the response's body is cut short",
    "killed": "the connection closes",
}


def explain(
    anomaly: Anomaly,
    log: BucketLog,
    operations: Sequence[Operation],
    *,
    start_us: int = 0,
    outputs: Mapping[str, str] | None = None,
    promise: str,
    schedule: Sequence[str],
    reproduced: int,
    attempts: int,
    replay: str,
) -> Anomaly:
    """Return a copy of an anomaly with its `Finding`, which documents the keyword arguments.

    The diagram ends with the last operation of the anomaly's witness. The explanation becomes the anomaly's `headline`.

    Args:
        log: The log of the schedule. TLC must have accepted it, because reports say so.
        operations: Every call of the application, including maintenance, with the log's clock and names of clients.
        start_us: The time at which the diagram begins.
    """
    calls, end_us, explanation = calls_of(log), _end_us(anomaly, log), headline(anomaly, operations)
    operations = [each for each in operations if start_us <= each.invoke_us <= end_us]
    shown = _select([call for call in calls.values() if start_us <= call.invoke.time_us <= end_us], operations)
    events = [event for event in log.events if isinstance(event, Signal) or event.call in shown]
    finding = Finding(
        promise=promise,
        schedule=tuple(schedule),
        rows=tuple(_rows(events, calls, shown, operations)),
        bodies=tuple(_bodies([calls[number] for number in sorted(shown)])),
        outputs=dict(outputs or {}),
        omitted=len(calls) - len(shown),
        reproduced=reproduced,
        attempts=attempts,
        replay=replay,
    )
    return replace(anomaly, explanation=explanation, finding=finding)


def headline(anomaly: Anomaly, operations: Sequence[Operation]) -> str:
    """Return an anomaly's explanation in which words such as "the writer's add(3)" replace the operations' numbers."""
    if anomaly.event:
        return anomaly.explanation
    names = {f"#{each.id}": f"{each.client}'s {_call_text(each)}" for each in operations}
    text = re.sub(
        r"#\d+", lambda found: f"the {names[found[0]]}" if found[0] in names else found[0], anomaly.explanation
    )
    text = re.sub(r"(^|(?<=\. ))the ", "The ", re.sub(r"^(?=\d)", "The value ", text))
    return f"{text.removesuffix('.')}, which was written only once." if anomaly.name == "duplicate" else text


def _bodies(calls: Sequence[Call]) -> Iterator[tuple[str, str]]:
    """Yield a label and the text of each body that these calls wrote or read. Equal bodies appear once."""
    seen = set()
    for call in calls:
        request = call.request
        digest, text = (request.digest, request.body) if request.digest else (call.reply.digest, call.reply.body)
        text = "\n".join(request.keys) or text
        if (digest or text) and (request.key, digest, text) not in seen:
            seen.add((request.key, digest, text))
            absent = f"(empty, binary or longer than {BODY_BYTES_MAX:,} bytes; its MD5 is {digest})"
            yield f"{call.invoke.client}: {describe_request(request)}", text or absent


def _end_us(anomaly: Anomaly, log: BucketLog) -> float:
    """Return the time by which the faults and the anomaly's witness are over, or infinity without a witness."""
    witness_us = max((each.return_us or math.inf for each in anomaly.witness), default=math.inf)
    return max([witness_us, *(event.time_us for event in log.events if event.fault)])


def _select(calls: Sequence[Call], operations: Sequence[Operation]) -> Mapping[int, int]:
    """Return the calls with a fault and the most relevant others, by number.

    The value is the number of calls for which a call stands: the attempts that meet a lasting fault are shown once.
    """
    faulted = [call for call in calls if call.has_fault]
    firsts: dict[object, int] = {}
    attempts = Counter(firsts.setdefault(_attempt(call), call.invoke.call) for call in faulted)
    keys = {key for call in faulted for key in call.request.keys or (call.request.key,)}
    victims = {call.invoke.client for call in faulted}
    writes = [call for call in calls if call.request.written_keys]
    errors = [call for call in calls if not call.reply.is_ok]
    missed = {call.request.key for call in errors}
    by_relevance = (
        *(call for call in writes if keys.intersection(call.request.written_keys)),
        *(call for each in operations if each.outcome != "ok" for call in _during(each, errors)[-1:]),
        *(call for call in writes if call.request.is_conditional),
        *(call for each in operations for call in _during(each, writes)[-1:]),
        *(call for call in calls if call.request.key in keys and call.invoke.client in victims),
        *(call for call in writes if missed.intersection(call.request.written_keys)),
    )
    distinct: dict[object, int] = {}  # a client that polls would otherwise fill the diagram
    for call in by_relevance:
        if not call.has_fault:
            likeness = call.invoke.client, describe_request(call.request), call.reply.status, call.reply.etag
            distinct.setdefault(likeness, call.invoke.call)
    return attempts + Counter(list(distinct.values())[:REQUESTS_MAX])


def _attempt(call: Call) -> object:
    """Return a value that is equal for the attempts of one request that the same fault kept from the store."""
    if call.execute or not isinstance(call.end, GiveUp):
        return call.invoke.call
    return call.invoke.client, describe_request(call.request), call.end.fault


def _during(operation: Operation, calls: Sequence[Call]) -> list[Call]:
    own = (call for call in calls if call.invoke.client == operation.client)
    end_us = operation.return_us or math.inf
    return [call for call in own if operation.invoke_us <= call.invoke.time_us <= end_us]


def _rows(
    events: Sequence[Event], calls: Mapping[int, Call], attempts: Mapping[int, int], operations: Sequence[Operation]
) -> Iterator[DiagramRow]:
    """Yield the rows in the order of time. An undisturbed request or operation takes only one row."""
    timed: list[tuple[int, DiagramRow | Operation]] = [(each.invoke_us, each) for each in operations]
    for event in events:
        if row := _event_row(event, calls):
            more = attempts[event.call] - 1 if isinstance(event, GiveUp) else 0
            text = f"{row.text}; the same happens to {counted(more, 'further attempt')}" if more else row.text
            timed.append((event.time_us, replace(row, text=text)))
    timed += [(each.return_us, each) for each in operations if each.return_us is not None]
    items = [item for _, item in sorted(timed, key=lambda pair: pair[0])]
    for position, item in enumerate(items):
        if isinstance(item, DiagramRow):
            yield item
        elif items[position + 1 : position + 2] != [item]:
            yield DiagramRow(item.client, "client", _describe_operation(item, has_ended=item in items[:position]))


def _event_row(event: Event, calls: Mapping[int, Call]) -> DiagramRow | None:
    """Return the row of an event. An undisturbed call has a row only for its execution."""
    if isinstance(event, Signal):
        return DiagramRow(event.client, "client", f"{event.client} is {event.effect}", event.fault)
    call = calls[event.call]
    if call.has_fault or not call.execute or not isinstance(call.end, Return):
        return _disturbed_row(event, call)
    text = f"{describe_request(call.request)} → {describe_reply(call.request, call.reply)}"
    return DiagramRow(call.invoke.client, "exchange", text) if event is call.execute else None


def _disturbed_row(event: Invoke | Execute | Return | GiveUp, call: Call) -> DiagramRow:
    client, request = call.invoke.client, call.request
    if isinstance(event, Invoke):
        return DiagramRow(client, "request", describe_request(request), event.fault)
    if isinstance(event, Execute):
        verb = "refuses" if not event.reply.is_ok else "applies" if request.written_keys else "executes"
        name = describe_request(replace(request, if_match="", if_none_match=""))
        return DiagramRow(client, "bucket", f"the bucket {verb} {client}'s {name}", event.fault)
    effect = "; the write is not applied" if request.written_keys and not call.execute else ""
    if isinstance(event, GiveUp) and (event.cause != "error" or not event.reply):
        return DiagramRow(client, "lost", _LOSSES[event.cause] + effect, event.fault)
    assert event.reply
    return DiagramRow(client, "response", describe_reply(request, event.reply) + effect, event.fault)


def _call_text(operation: Operation) -> str:
    argument = "" if operation.argument is None else brief(operation.argument, RESULT_CHARACTERS_MAX)
    return f"{operation.function}({argument})"


def _describe_operation(operation: Operation, has_ended: bool) -> str:
    call = f"{operation.client}: {_call_text(operation)}"
    if not has_ended:
        return f"{call} begins"
    if operation.outcome == "ok":
        result = operation.result
        return f"{call} succeeds" if result is None else f"{call} returns {brief(result, RESULT_CHARACTERS_MAX)}"
    error = " ".join(operation.error.split())
    error = error if len(error) <= RESULT_CHARACTERS_MAX else error[:RESULT_CHARACTERS_MAX] + "…"
    outcome = "reports that it had no effect" if operation.outcome == "failed" else "fails"
    return f"{call} {outcome}: {error}".removesuffix(": ")
