"""A change feed, such as etcd's watch. Each write gets a revision; revisions rise, but need not be consecutive."""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import ClassVar

from checker.history.model import Model, Signature, Value
from checker.history.models.rules import Highest, bad_origin, successful, unique_writes
from checker.operations import Operation, brief
from checker.verdict import Anomaly

_Event = tuple[int, Value]


class Watch(Model):
    """The model of a change feed, whose watchers must see each write exactly once, in the order of revisions.

    `write` takes a unique value, and returns its revision. `watch` and `catch-up` take a revision, and return the later
    (revision, value) events. A `watch` may stop at any point, but a `catch-up` must end up to date.
    """

    name = "watch"
    promise = "Watchers see every acknowledged write exactly once, in the order of revisions, which follows real time."
    uses_times = True
    write_functions = ("write",)
    read_functions = ("watch", "catch-up")
    functions: ClassVar = {
        "write": Signature(Value, int),
        "watch": Signature(int, list[_Event]),
        "catch-up": Signature(int, list[_Event]),
    }

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function != "write" and bool(operation.result)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        writes = unique_writes(operations, "write")
        proofs: dict[_Event, Operation] = {}  # the first operation to report each event
        for each in sorted(successful(operations, *self.functions), key=lambda each: each.latest_us):
            for revision, value in [(each.result, each.argument)] if each.function == "write" else each.result:
                proofs.setdefault((revision, value), each)
        yield from _conflicts(proofs)
        newest = Highest((revision, proof) for (revision, _), proof in proofs.items())
        known: dict[int, Operation] = {}
        for (revision, value), proof in proofs.items():
            if anomaly := bad_origin(value, proof, writes.get(value)):
                yield anomaly
                continue
            known.setdefault(revision, proof)
            if earlier := newest.above(revision, writes[value].invoke_us):
                text = f"#{writes[value].id} got the revision {revision} after #{earlier.id} had returned a higher one."
                yield Anomaly("non-monotonic-revision", text, (earlier, writes[value], proof))
        revisions = sorted(known)
        for watch in successful(operations, "watch", "catch-up"):
            if anomaly := _disorder(watch) or _gap(watch, revisions, known) or _lag(watch, newest):
                yield anomaly


def _conflicts(proofs: Mapping[_Event, Operation]) -> Iterator[Anomaly]:
    by_revision: dict[int, _Event] = {}
    by_value: dict[Value, _Event] = {}
    for event, proof in proofs.items():
        revision, value = event
        if (other := by_revision.setdefault(revision, event)) != event:
            text = f"The revision {revision} is both {brief(other[1])} and {brief(value)}."
            yield Anomaly("conflicting-revision", text, (proofs[other], proof))
        if (other := by_value.setdefault(value, event)) != event:
            text = f"{brief(value)} was written once, but has the revisions {other[0]} and {revision}."
            yield Anomaly("duplicate", text, (proofs[other], proof))


def _positions(watch: Operation) -> list[int]:
    """Return the revision after which a watcher started, followed by each revision that it received."""
    return [watch.argument, *(revision for revision, _ in watch.result)]


def _disorder(watch: Operation) -> Anomaly | None:
    positions = _positions(watch)
    for previous, revision in pairwise(positions):
        if revision <= previous:
            name = "duplicate" if positions.count(revision) > 1 else "out-of-order"
            return Anomaly(name, f"#{watch.id} received the revision {revision} after {previous}.", (watch,))
    return None


def _gap(watch: Operation, revisions: Sequence[int], proofs: Mapping[int, Operation]) -> Anomaly | None:
    for previous, revision in pairwise(_positions(watch)):
        at = bisect_right(revisions, previous)
        if at < len(revisions) and revisions[at] < revision:
            text = f"#{watch.id} went from the revision {previous} to {revision}, and skipped {revisions[at]}."
            return Anomaly("missed-event", text, (proofs[revisions[at]], watch))
    return None


def _lag(watch: Operation, newest: Highest) -> Anomaly | None:
    last = _positions(watch)[-1]
    if watch.function == "catch-up" and (proof := newest.above(last, watch.invoke_us)):
        text = f"#{watch.id} ended at the revision {last}, but #{proof.id} had returned a higher one before it began."
        return Anomaly("missed-event", text, (proof, watch))
    return None
