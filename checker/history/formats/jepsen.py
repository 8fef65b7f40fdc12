"""Turns Jepsen's events into operations, in the vocabulary of a model.

A process has one operation at a time: an `invoke`, and then `ok`, `fail` (no effect) or `info` (unknown). As in Knossos
and Elle, the order of the events is that of real time. Their `time` is only shown.
"""

import json
import math
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from checker.errors import CannotCheck
from checker.history.formats.events import Event, Malformed
from checker.history.model import Model, Signature
from checker.operations import Fault, History, Operation, Outcome, brief

_OUTCOMES: Final[dict[str, Outcome]] = {"ok": "ok", "fail": "failed", "info": "unknown"}
_STEPS: Final = {"r": "read", "w": "write"}
_ERROR_CHARACTERS_MAX: Final = 200


class _Call(NamedTuple):
    """An invocation and its completion, if it has one, with their times."""

    id: int | str
    invocation: Event
    invoke_us: int
    completion: Event | None = None
    return_us: int | None = None

    @property
    def function(self) -> str:
        return str(self.invocation.fields.get("f", "txn"))

    @property
    def argument(self) -> Any:
        return self.invocation.fields.get("value")


def history_of(events: Iterable[Event], model: Model, deadline_s: float = math.inf) -> tuple[History, list[str]]:
    """Convert Jepsen's events into a history for this model, and return it with notes on its interpretation.

    Raises:
        Malformed: Invocations and completions do not pair up, or the events do not suit the model.
        CannotCheck: Reading the events took more than `deadline_s` seconds.
    """
    calls, of_nemesis = _paired(events, time.monotonic() + deadline_s)
    if (
        model.functions
        and "txn" not in model.functions
        and (txn := next((c for c in calls if c.function == "txn"), None))
    ):
        raise Malformed(
            txn.invocation.line, f"{model.name} has no transactions; use a model such as append or rw-register"
        )
    is_keyed = "txn" not in model.functions and _has_independent_keys(calls)
    operations = [_operation(call, model, is_keyed) for call in calls]
    notes = ["each value was read as [key value], as jepsen.independent writes it"] if is_keyed else []
    return History(operations, list(_faults(of_nemesis))), notes


def _paired(events: Iterable[Event], end_s: float) -> tuple[list[_Call], list[tuple[str, int]]]:
    """Pair invocations with completions, and return the clients' calls and the nemesis's events.

    Each event of the nemesis is (function, time in microseconds). `end_s` is a deadline on the monotonic clock.
    """
    calls: list[_Call] = []
    of_nemesis: list[tuple[str, int]] = []
    pending: dict[str, int] = {}
    now_us = 0
    for number, event in enumerate(events):
        if time.monotonic() > end_s:
            raise CannotCheck(f"the deadline passed while line {event.line:,} was read; use a longer --deadline")
        kind, process, time_ns = (event.fields.get(name) for name in ("type", "process", "time"))
        now_us = max(now_us + 1, time_ns // 1000 if isinstance(time_ns, int) else 0)
        if process == "nemesis":
            of_nemesis.append((str(event.fields.get("f")), now_us))
        elif kind == "invoke":
            if str(process) in pending:
                earlier = calls[pending[str(process)]].invocation.line
                raise Malformed(event.line, f"process {process} still waits since line {earlier}; complete that first")
            pending[str(process)] = len(calls)
            calls.append(_Call(number, event, now_us))
        elif not isinstance(kind, str) or kind not in _OUTCOMES:
            raise Malformed(event.line, f"the type is {brief(kind)}; use invoke, ok, fail or info")
        elif (at := pending.pop(str(process), None)) is not None:
            _require_same(calls[at].invocation, event)
            calls[at] = calls[at]._replace(completion=event, return_us=now_us)
        elif kind != "info":  # which also serves for remarks
            raise Malformed(event.line, f"process {process} has invoked nothing; add the event of type invoke")
    return calls, of_nemesis


def _require_same(invocation: Event, completion: Event) -> None:
    for name in ("f", "key"):
        invoked, completed = invocation.fields.get(name), completion.fields.get(name)
        if invoked != completed and None not in (invoked, completed):
            was = f"{brief(invoked)} in line {invocation.line}"
            raise Malformed(completion.line, f"{name} is {brief(completed)}, but {was}; complete that call first")


def _has_independent_keys(calls: Sequence[_Call]) -> bool:
    """Return whether every argument is a [key value] pair, as `jepsen.independent` writes it.

    Plain `cas` calls alone are no evidence, because their arguments are pairs anyway.
    """
    if not all(isinstance(call.argument, list) and len(call.argument) == 2 for call in calls):
        return False
    return any(call.function != "cas" or isinstance(call.argument[1], list) for call in calls)


def _operation(call: _Call, model: Model, is_keyed: bool) -> Operation:
    function, argument, key = call.function, call.argument, call.invocation.fields.get("key", "")
    completion = call.completion or Event(0, {"type": "info"})
    outcome = _OUTCOMES[completion.fields["type"]]
    result: Any = completion.fields.get("value")
    if is_keyed:
        key, argument = argument
        if outcome == "ok" and not (isinstance(result, list) and len(result) == 2 and result[0] == key):
            raise Malformed(completion.line, f"the value is {brief(result, 60)}; use [{brief(key)} value], as invoked")
        result = result[1] if outcome == "ok" else None
    if "txn" in model.functions:
        function, argument, result = "txn", _steps(argument), _steps(result)
    signature = model.functions.get(function, Signature())
    if function == "cas":
        result = True  # a comparison that fails is of the type fail
    elif signature.argument is Any and signature.result is not Any:
        argument = None  # some histories have the result there
    elif signature.result is Any and signature.argument is not Any:
        result = None  # a completion repeats the argument
    error = completion.fields.get("error")
    return Operation(
        id=call.id,
        client=str(call.invocation.fields.get("process", "")),
        function=function,
        key=key if isinstance(key, str) else json.dumps(key),
        argument=argument,
        result=result if outcome == "ok" else None,
        outcome=outcome,
        invoke_us=call.invoke_us,
        return_us=call.return_us,
        error="" if error is None else error if isinstance(error, str) else brief(error, _ERROR_CHARACTERS_MAX),
        source_line=call.invocation.line,
    )


def _steps(value: Any) -> Any:
    """Return a transaction with its steps "r" and "w" renamed to "read" and "write".

    A value that is not a transaction is returned unchanged, for the model's signature to refuse.
    """
    if not isinstance(value, list) or not all(isinstance(step, list) and step for step in value):
        return value
    return [[_STEPS.get(str(kind), kind), *rest] for kind, *rest in value]


def _faults(events: Sequence[tuple[str, int]]) -> Iterator[Fault]:
    """Yield the faults that the nemesis's (function, time in microseconds) events describe.

    The nemesis has two events for each of its operations. A `start-x` lasts until its `stop-x`.
    """
    begun: dict[str, int] = {}
    for (function, start_us), (_, end_us) in zip(events[::2], events[1::2], strict=False):
        if function.startswith("start"):
            begun.setdefault(function, start_us)
        elif (start := function.replace("stop", "start", 1)) in begun:
            yield Fault(name=start, start_us=begun.pop(start), end_us=end_us)
        else:
            yield Fault(name=function, start_us=start_us, end_us=end_us)
    yield from (Fault(name=function, start_us=start_us) for function, start_us in begun.items())
