"""Queues of unique values.

A queue is linearizable exactly if no value is invented, delivered twice or overtaken, and it never seems empty when it
cannot be (Henzinger, Sezgin and Vafeiadis, Aspect-Oriented Linearizability Proofs, CONCUR 2013). A drain is a series of
dequeues of which the last finds nothing. A dequeue of unknown outcome may have taken one value, such a drain all.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import repeat
from typing import ClassVar

from checker.errors import CannotCheck
from checker.history.model import Model, Signature, Value
from checker.history.models.rules import Highest, bad_origin, inversions, successful, unique_writes
from checker.operations import Operation, brief
from checker.verdict import Anomaly
from checker.verdict.scope import counted


class AtLeastOnceQueue(Model):
    """The model of a queue that delivers every acknowledged value at least once, in any order.

    The history should end with a `drain`, because only a drain can show that a value is lost.
    """

    name = "queue:at-least-once"
    promise = "Every acknowledged value is delivered, and nothing is invented."
    uses_times = True
    functions: ClassVar = {
        "enqueue": Signature(Value),
        "dequeue": Signature(result=Value | None),
        "drain": Signature(result=list[Value]),
    }
    allows_duplicates = True
    is_ordered = False

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function != "enqueue" and bool(_delivered(operation))

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        enqueues = unique_writes(operations, "enqueue")
        deliveries: dict[Value, Operation] = {}
        for each in successful(operations, "dequeue", "drain"):
            for value in _delivered(each):
                if anomaly := bad_origin(value, each, enqueues.get(value)):
                    yield anomaly
                elif value not in deliveries:
                    deliveries[value] = each
                elif not self.allows_duplicates:
                    yield Anomaly("duplicate", f"{brief(value)} was delivered twice.", (deliveries[value], each))
        contents = _Contents(operations, enqueues, deliveries)
        drains = successful(operations, "drain")
        if drains:
            yield from contents.remove_lost(drains[-1])
        empty = list(drains)
        if self.is_ordered:
            empty += [each for each in successful(operations, "dequeue") if each.result is None]
            yield from contents.overtaken(drains)
            yield from contents.falsely_empty(empty)
        emptied_us = max((each.latest_us for each in empty), default=-math.inf)
        left = sum(enqueues[value].invoke_us > emptied_us for value in contents.undelivered)
        if left > (len(deliveries) if self.is_ordered else 0):  # an order shows the loss of all but the last values
            raise CannotCheck(f"{counted(left, 'value')} may be lost or still queued; end with a drain")


class UnorderedQueue(AtLeastOnceQueue):
    """The model of a queue that delivers every acknowledged value exactly once, in any order."""

    name = "queue:unordered"
    promise = "Every acknowledged value is delivered exactly once, and nothing is invented."
    allows_duplicates = False


class FifoQueue(UnorderedQueue):
    """The model of a linearizable first-in, first-out queue of unique values."""

    name = "queue"
    promise = "Each key is a linearizable first-in, first-out queue."
    is_ordered = True


class _Contents:
    """The time until which each acknowledged value was certainly in the queue, and the checks that use it.

    The earliest dequeues of unknown outcome are assumed to have taken the oldest undelivered values, which is the most
    lenient assumption.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        enqueues: Mapping[Value, Operation],
        deliveries: Mapping[Value, Operation],
    ) -> None:
        self._enqueues = enqueues
        self._deliveries = deliveries
        acknowledged = sorted(successful(operations, "enqueue"), key=lambda each: each.latest_us)
        self.undelivered = [each.argument for each in acknowledged if each.argument not in deliveries]
        self._until_us = dict(zip(self.undelivered, _unknown_removals_us(operations), strict=False))
        self._until_us |= {value: each.invoke_us for value, each in deliveries.items()}

    def remove_lost(self, drain: Operation) -> Iterator[Anomaly]:
        """Yield an anomaly for each value that the last drain wrongly missed, and exclude it from other checks."""
        for value in self.undelivered:
            if self._enqueues[value].latest_us < drain.invoke_us and self._until_us[value] > drain.latest_us:
                del self._until_us[value]
                text = f"{brief(value)} was acknowledged, and #{drain.id} emptied the queue.{self._fate(value)}"
                yield Anomaly("lost-write", text, (self._enqueues[value], drain))

    def overtaken(self, drains: Sequence[Operation]) -> Iterator[Anomaly]:
        """Yield an anomaly for each value that was delivered while an older value was still queued."""
        longest = self._longest_staying()
        pairs = [
            (older, self._enqueues[value])
            for value, delivery in self._deliveries.items()
            if (older := longest.above(delivery.latest_us, self._enqueues[value].invoke_us))
        ]
        for drain in drains:
            values = [value for value in dict.fromkeys(drain.result) if self._deliveries.get(value) is drain]
            pairs += inversions([(position, self._enqueues[value]) for position, value in enumerate(values)])
        for older, newer in pairs:
            text = f"{brief(newer.argument)} overtook {brief(older.argument)}.{self._fate(older.argument)}"
            yield Anomaly("out-of-order", text, self._with_deliveries([older, newer]))

    def falsely_empty(self, empty: Sequence[Operation]) -> Iterator[Anomaly]:
        """Yield an anomaly for each operation that found the queue empty, though it never was during the call."""
        longest = self._longest_staying()
        for each in empty:
            cover: list[Operation] = []
            covered_us: float = each.invoke_us
            while covered_us <= each.latest_us and (enqueue := longest.above(covered_us, covered_us)):
                cover.append(enqueue)
                covered_us = self._until_us[enqueue.argument]
            if covered_us > each.latest_us:
                text = (
                    f"#{each.id} found the queue empty, but it never was at that time.{self._fate(cover[-1].argument)}"
                )
                yield Anomaly("false-empty", text, (each, *self._with_deliveries(cover)))

    def _longest_staying(self) -> Highest:
        return Highest((until_us, self._enqueues[value]) for value, until_us in self._until_us.items())

    def _with_deliveries(self, enqueues: Sequence[Operation]) -> tuple[Operation, ...]:
        return (*enqueues, *(self._deliveries[each.argument] for each in enqueues if each.argument in self._deliveries))

    def _fate(self, value: Value) -> str:
        if value in self._deliveries:
            return ""
        return f" No client received {brief(value)}, and more values are missing than unknown outcomes explain."


def _delivered(operation: Operation) -> Sequence[Value]:
    if operation.function == "drain":
        return list(operation.result)
    return [] if operation.result is None else [operation.result]


def _unknown_removals_us(operations: Sequence[Operation]) -> Iterator[float]:
    """Yield the earliest times at which operations of unknown outcome can have removed 1, 2, 3, ... values.

    The iterator is endless: once those operations are used up, it yields infinity.
    """
    for each in operations:
        if each.outcome == "unknown" and each.function != "enqueue":
            yield from repeat(each.invoke_us) if each.function == "drain" else [each.invoke_us]
    yield from repeat(math.inf)
