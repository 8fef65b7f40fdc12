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
    """The "ok" operations of these functions."""
    return [each for each in operations if each.outcome == "ok" and each.function in functions]


def unique_writes(operations: Iterable[Operation], function: str) -> dict[Value, Operation]:
    """The operations of a function by their argument. Raises CannotCheck if two share one and neither was refused."""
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
    """The anomaly, if `reader` cannot have seen `value` from `write`, the only operation that tried to write it."""
    if write is None:
        return Anomaly("garbage-read", f"#{reader.id} saw {brief(value)}, which no operation wrote.", (reader,))
    if write.outcome == "failed":
        return Anomaly("aborted-read", f"#{reader.id} saw {brief(value)}, but #{write.id} failed.", (write, reader))
    if reader.latest_us < write.invoke_us:
        return Anomaly("future-read", f"#{reader.id} saw {brief(value)} before #{write.id} began.", (reader, write))
    return None


class Highest:
    """Finds the operation of highest rank among those that have returned by some time."""

    def __init__(self, ranked: Iterable[Ranked]) -> None:
        by_return = sorted(ranked, key=lambda each: each[1].latest_us)
        self._times_us = [operation.latest_us for _, operation in by_return]
        self._highest = list(accumulate(by_return, _higher))

    def above(self, rank: float, before_us: float) -> Operation | None:
        """The highest of those that returned before this time, if it is higher than `rank`."""
        count = bisect_left(self._times_us, before_us)
        return self._highest[count - 1][1] if count and self._highest[count - 1][0] > rank else None


def inversions(ranked: Sequence[Ranked]) -> Iterator[tuple[Operation, Operation]]:
    """Pairs of which the first returned before the second began, although it has the higher rank."""
    highest = Highest(ranked)
    for rank, later in ranked:
        if earlier := highest.above(rank, later.invoke_us):
            yield earlier, later


def _higher(one: Ranked, other: Ranked) -> Ranked:
    return other if other[0] > one[0] else one
