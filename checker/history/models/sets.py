"""A set that only grows. It is linearizable exactly if its reads form a chain of subsets that agrees with real time."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import ClassVar

from checker.history.model import Model, Signature, Value
from checker.history.models.rules import bad_origin, successful, unique_writes
from checker.operations import Operation, brief
from checker.verdict import Anomaly


class GrowOnlySet(Model):
    """The model of a linearizable set, in which `add` inserts a unique value and `read` returns all values."""

    name = "set"
    promise = "Each key is a linearizable set: a value that was acknowledged or read is in every later read."
    uses_times = True
    write_functions = ("add",)
    needs_final_read = True
    functions: ClassVar = {"add": Signature(Value), "read": Signature(result=list[Value])}

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and bool(operation.result)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        additions, reads = unique_writes(operations, "add"), successful(operations, "read")
        first_reads: dict[Value, Operation] = {}
        for read in sorted(reads, key=lambda read: -read.latest_us):
            first_reads |= dict.fromkeys(read.result, read)
        for read in reads:
            if len(set(read.result)) < len(read.result):
                [(value, count)] = Counter(read.result).most_common(1)
                yield Anomaly("duplicate", f"#{read.id} has {count} copies of the value {brief(value)}.", (read,))
        proofs = {value: each for value, each in additions.items() if each.outcome == "ok"}
        for value, read in first_reads.items():
            if anomaly := bad_origin(value, read, additions.get(value)):
                yield anomaly
            elif read.latest_us < additions[value].latest_us:
                proofs[value] = read
        is_complete = True
        for anomaly in _missing(reads, additions, proofs):
            is_complete = False
            yield anomaly
        if is_complete:  # otherwise this would report the same values again
            yield from _diverging(reads)


def _missing(
    reads: Sequence[Operation], additions: Mapping[Value, Operation], proofs: Mapping[Value, Operation]
) -> Iterator[Anomaly]:
    """Yield one anomaly for each value that a read lacks although the value was known to be in the set.

    `proofs` has, for each value, the first operation whose return showed that the value was in the set.
    """
    due = sorted(proofs, key=lambda value: proofs[value].latest_us)
    due_us = [proofs[value].latest_us for value in due]
    began_us = {value: additions[value].invoke_us for value in proofs}
    final = set(reads[-1].result if reads else ())
    reported: set[Value] = set()
    for read in reads:
        newest = max(filter(began_us.__contains__, read.result), key=began_us.__getitem__, default=None)
        later = read if newest is None or began_us[newest] <= read.invoke_us else additions[newest]
        count = bisect_left(due_us, later.invoke_us)
        for value in sorted(
            set(due[:count]).difference(read.result, reported), key=lambda value: additions[value].invoke_us
        ):
            reported.add(value)
            text = f"{brief(value)} was in the set when #{proofs[value].id} returned, but #{read.id} lacks it"
            text += "." if later is read else f", and has {brief(newest)}, which was added later."
            witness = (proofs[value], later, read)
            if value in final or reads[-1].invoke_us <= proofs[value].latest_us:
                yield Anomaly("stale-read", text, witness)
            else:
                yield Anomaly("lost-write", f"{text} It is still missing in the last read.", witness)


def _diverging(reads: Sequence[Operation]) -> Iterator[Anomaly]:
    for smaller, larger in pairwise(sorted(reads, key=lambda read: len(set(read.result)))):
        if only_smaller := set(smaller.result).difference(larger.result):
            one, other = min(map(brief, only_smaller)), min(map(brief, set(larger.result).difference(smaller.result)))
            text = f"#{smaller.id} has {one} without {other}, and #{larger.id} has {other} without {one}."
            yield Anomaly("incompatible-order", text, (smaller, larger))
