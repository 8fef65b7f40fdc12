"""Checks a counter: first by bounds, as Jepsen does, and then by a search for the additions that make up each sum."""

import math
from bisect import bisect_left
from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import accumulate
from typing import ClassVar

from checker.history.model import Model, Signature
from checker.history.models.rules import inversions, successful
from checker.history.search import ILLEGAL
from checker.history.sums import Sum, unexplained
from checker.operations import Operation
from checker.verdict import Anomaly


class CounterBounds(Model):
    """The model of a counter, whose reads must include all acknowledged additions and none that had not begun.

    Additions may be negative. Only the lower and upper bound of each read are checked. If no addition is negative,
    reads must also never decrease.
    """

    name = "counter:bounds"
    promise = "A read counts every addition acknowledged before it, and at most those that had begun."
    uses_times = True
    write_functions = ("add",)
    functions: ClassVar = {"add": Signature(int), "read": Signature(result=int | None)}

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and bool(operation.result)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        additions = [each for each in operations if each.function == "add" and each.outcome != "failed"]
        reads = successful(operations, "read")
        yield from _beyond_bound(additions, reads, 1)
        yield from _beyond_bound(additions, reads, -1)
        if all(each.argument >= 0 for each in additions):
            for earlier, later in inversions([(read.result or 0, read) for read in reads]):
                text = f"The counter fell from {earlier.result or 0} to {later.result or 0}, but nothing subtracts."
                yield Anomaly("non-monotonic-read", text, (earlier, later))


class Counter(CounterBounds):
    """The model of a linearizable counter, in which each read is exactly the sum of the additions before it."""

    name = "counter"
    promise = "Each key is a linearizable counter."

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        if anomalies := list(super().check(operations)):
            yield from anomalies
            return
        amounts = [each.argument for each in operations if each.function == "add" and each.outcome != "failed"]
        largest, only_grows = max([1, *map(abs, amounts)]), min(amounts, default=0) >= 0

        def distance(total: int, read: Operation) -> float:
            missing: int = (read.result or 0) - total
            return math.inf if missing < 0 and only_grows else abs(missing) / largest

        machine = Sum(0, _apply, lambda each: each.function == "read", distance)
        if anomaly := unexplained(machine, operations, CounterBounds.name):
            yield anomaly


def _apply(total: int, operation: Operation) -> Hashable:
    if operation.function == "add":
        return total + int(operation.argument)
    return total if total == (operation.result or 0) else ILLEGAL


class _Sums:
    """Running totals of additions, each of which counts from a given time."""

    def __init__(self, timed: Iterable[tuple[float, Operation]]) -> None:
        self._timed = sorted(timed, key=lambda each: each[0])
        self._totals = [0, *accumulate(addition.argument for _, addition in self._timed)]

    def before(self, time_us: float) -> tuple[int, list[Operation]]:
        """Return the sum of the additions that count before this time, and a list with the last of them, if any."""
        count = bisect_left(self._timed, time_us, key=lambda each: each[0])
        return self._totals[count], [self._timed[count - 1][1]] if count else []


def _beyond_bound(additions: Sequence[Operation], reads: Sequence[Operation], sign: int) -> Iterator[Anomaly]:
    """Yield an anomaly for each read below its lower bound (`sign` is 1) or above its upper bound (-1)."""
    certain = _Sums((each.latest_us, each) for each in additions if each.argument * sign > 0)
    possible = _Sums((each.invoke_us, each) for each in additions if each.argument * sign < 0)
    name, limit = ("count-too-low", "at least") if sign > 0 else ("count-too-high", "at most")
    for read in reads:
        acknowledged, last_acknowledged = certain.before(read.invoke_us)
        begun, last_begun = possible.before(read.latest_us + 1)
        if (read.result or 0) * sign < (acknowledged + begun) * sign:
            text = (
                f"#{read.id} read {read.result or 0}, but all additions up to then make {limit} {acknowledged + begun}."
            )
            yield Anomaly(name, text, (*last_acknowledged, *last_begun, read))
