"""Rules that several models share: a value comes from a write, and an order agrees with real time."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from checker.errors import CannotCheck
from checker.history.model import Value
from checker.operations import Operation, brief
from checker.verdict import Anomaly

Ranked = tuple[float, Operation]


def successful(operations: Iterable[Operation], *functions: str) -> list[Operation]:
    """Return the operations of the named functions whose outcome is "ok", in their given order."""
    return [each for each in operations if each.outcome == "ok" and each.function in functions]


def unique_writes(operations: Iterable[Operation], function: str) -> dict[Value, Operation]:
    """Return the operations of one function, keyed by their argument, which is the value written.

    If several have the same value, the one that did not fail is returned.

    Raises:
        CannotCheck: Two operations have the same value, and neither failed.
    """
    writes: dict[Value, Operation] = {}
    for each in operations:
        if each.function == function:
            earlier = writes.get(each.argument)
            if earlier is None or earlier.outcome == "failed":
                writes[each.argument] = each
            elif each.outcome != "failed":
                raise CannotCheck(f"{earlier} and {each} have the same value; give each {function} a value of its own")
    return writes


def bad_origin(value: object, reader: Operation, write: Operation | None) -> Anomaly | None:
    """Return an anomaly if no write can be the source of the value that `reader` saw, and otherwise None.

    `write` is the only operation that tried to write the value. The anomaly is "garbage-read" if `write` is None,
    "aborted-read" if it failed, and "future-read" if it began after the reader had returned.
    """
    if write is None:
        return Anomaly("garbage-read", f"#{reader.id} saw {brief(value)}, which no operation wrote.", (reader,))
    if write.outcome == "failed":
        return Anomaly("aborted-read", f"#{reader.id} saw {brief(value)}, but #{write.id} failed.", (write, reader))
    if reader.latest_us < write.invoke_us:
        return Anomaly("future-read", f"#{reader.id} saw {brief(value)} before #{write.id} began.", (reader, write))
    return None


class Highest:
    """An index of (rank, operation) pairs that finds the highest-ranked operation to return before a given time."""

    def __init__(self, ranked: Iterable[Ranked]) -> None:
        by_return = sorted(ranked, key=lambda each: each[1].latest_us)
        self._times_us = [operation.latest_us for _, operation in by_return]
        self._highest = list(accumulate(by_return, _higher))

    def above(self, rank: float, before_us: float) -> Operation | None:
        """Return the highest-ranked operation that returned before `before_us`, or None unless it exceeds `rank`."""
        count = bisect_left(self._times_us, before_us)
        return self._highest[count - 1][1] if count and self._highest[count - 1][0] > rank else None


def inversions(ranked: Sequence[Ranked]) -> Iterator[tuple[Operation, Operation]]:
    """Yield (earlier, later) pairs of operations whose ranks contradict real time.

    The earlier operation returned before the later one began, but has the higher rank. `ranked` has (rank, operation)
    pairs. Each later operation is reported once, with the highest-ranked earlier one.
    """
    highest = Highest(ranked)
    for rank, later in ranked:
        if earlier := highest.above(rank, later.invoke_us):
            yield earlier, later


def _higher(one: Ranked, other: Ranked) -> Ranked:
    return other if other[0] > one[0] else one
