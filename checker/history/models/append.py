"""Transactions that append unique values to lists and read whole lists, checked as Elle does (see cycles.py).

The longest read of a list shows the order of its appends, and every other read must be a prefix of it. That gives the
dependencies: ww (appended after), wr (read what the other appended) and rw (did not see what the other appended).
A transaction of unknown outcome has committed if any of its values was read; otherwise it is ignored.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count, pairwise
from typing import Any, ClassVar, Literal

from checker.errors import CannotCheck
from checker.history.cycles import Dependency, Isolation, cycle_name, forbidden_cycles, real_time, session_order
from checker.history.model import Model, Signature, Value
from checker.history.write_order import NO_ORDER, Version, contradiction
from checker.operations import Operation, brief
from checker.verdict import Anomaly

_Steps = list[tuple[Literal["append", "read"], Value, Value | list[Value] | None]]


class AppendLists(Model):
    """The model that checks transactions of list appends and list reads against an isolation level, as Elle does.

    If `has_sessions` is true, the transactions of each client must also take effect in the order in which it sent them.
    """

    functions: ClassVar = {"txn": Signature(_Steps, _Steps)}
    per_key = False
    write_functions = ("append",)

    def __init__(self, level: Isolation, has_sessions: bool = False) -> None:
        self._level = level
        self._has_sessions = has_sessions
        self.uses_times = level == Isolation.STRICT_SERIALIZABLE
        label = level.label(has_sessions)
        self.name = f"append:{label}"
        self.promise = f"Transactions keep the isolation level {label.replace('-', ' ')}."

    def is_evidence(self, operation: Operation) -> bool:
        return any(
            kind == "read" and seen and ("append", key, seen[0]) not in map(tuple, operation.result)
            for kind, key, seen in operation.result
        )

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        return _Analysis(operations, self._level, self._has_sessions).anomalies()


@dataclass(slots=True)
class _List:
    """The appends and reads of one list. A transaction is identified by its index in the history.

    Attributes:
        reads: A (reader, values seen, number of values before the reader's own appends) triple for each read.
        order: The values of the longest read.
        observer: The transaction that made the longest read.
    """

    writers: dict[Value, int] = field(default_factory=dict)
    appends: dict[int, list[Value]] = field(default_factory=dict)
    reads: list[tuple[int, list[Value], int]] = field(default_factory=list)
    order: list[Value] = field(default_factory=list)
    observer: int = 0


class _Analysis:
    def __init__(self, transactions: Sequence[Operation], level: Isolation, has_sessions: bool) -> None:
        self._transactions = transactions
        self._level = level
        self._has_sessions = has_sessions
        self._lists = defaultdict[Value, _List](_List)
        self._junctions = count(len(transactions))
        self._committed = {number for number, each in enumerate(transactions) if each.outcome == "ok"}
        self._edges: list[Dependency] = []

    def anomalies(self) -> Iterator[Anomaly]:
        is_refused = False
        for anomaly in self._certain_anomalies():
            is_refused = True
            yield anomaly
        if not is_refused and self._level == Isolation.SNAPSHOT_ISOLATION:
            yield from self._without_order()

    def _certain_anomalies(self) -> Iterator[Anomaly]:
        for number, transaction in enumerate(self._transactions):
            yield from self._record(number, transaction)
        ordered = {}
        for key, known in self._lists.items():
            if anomaly := self._bad_order(key, known) or self._bad_read(key, known):
                yield anomaly
            else:
                ordered[key] = known
        edges = self._edges
        for key, known in ordered.items():
            if self._level >= Isolation.SNAPSHOT_ISOLATION:
                yield from self._lost_updates(key, known)
            edges += [edge for edge in self._dependencies(key, known) if edge.source != edge.target]
        if self._level == Isolation.STRICT_SERIALIZABLE:
            edges += real_time(self._transactions, self._committed, next(self._junctions))
        if self._has_sessions:
            edges += session_order(self._transactions, self._committed)
        yield from map(self._explain, forbidden_cycles(edges, self._level))

    def _without_order(self) -> Iterator[Anomaly]:
        """Yield an anomaly if the appends that nobody read have no order in which their transactions do not overlap."""
        keys = ([Version(key, writer) for writer in self._unread(known)] for key, known in self._lists.items())
        if edges := contradiction(self._transactions, self._edges, keys, self._level):
            proofs = [self._lists[edge.key].observer for edge in edges if edge.kind != "process"]
            members = {*proofs, *(end for edge in edges for end in edge[:2])}
            yield self._anomaly(*NO_ORDER, *(n for n in self._committed if n in members))

    def _unread(self, known: _List) -> dict[int, Value]:
        """Return the last value of each committed transaction whose appends to a list were never read."""
        observed = set(known.order)
        return {n: own[-1] for n, own in known.appends.items() if own[-1] not in observed and n in self._committed}

    def _record(self, number: int, transaction: Operation) -> Iterator[Anomaly]:
        for kind, key, value in _steps(transaction):
            known = self._lists[key]
            if kind == "append":
                self._record_append(known, number, value)
            elif transaction.outcome == "ok":
                seen, own = value or [], known.appends.get(number, ())
                if own and seen[-len(own) :] != own:
                    text = f"A read of {key} does not end with the transaction's own appends, {brief(own)}."
                    yield self._anomaly("internal", text, number)
                    continue
                known.reads.append((number, seen, len(seen) - len(own)))
                if len(seen) > len(known.order):
                    known.order, known.observer = seen, number

    def _record_append(self, known: _List, number: int, value: Value) -> None:
        earlier = known.writers.get(value)
        if earlier is None or self._transactions[earlier].outcome == "failed":
            known.writers[value] = number
        elif self._transactions[number].outcome != "failed":
            raise CannotCheck(
                f"{self._name(earlier)} and {self._name(number)} append {brief(value)}; use unique values"
            )
        known.appends.setdefault(number, []).append(value)

    def _bad_order(self, key: Value, known: _List) -> Anomaly | None:
        """Return the first anomaly in a list's longest read, or None. Mark the writers of its values as committed."""
        reader = known.observer
        if len(set(known.order)) < len(known.order):
            return self._anomaly("duplicate", f"A read of {key} has a value twice.", reader)
        counts = defaultdict[int, int](int)
        for value in known.order:
            if anomaly := self._bad_value(key, value, reader):
                return anomaly
            writer = known.writers[value]
            self._committed.add(writer)
            if (expected := known.appends[writer][counts[writer]]) != value:
                text = (
                    f"{key} has {brief(value)} without {brief(expected)} before it, as {self._name(writer)} appended."
                )
                return self._anomaly("torn-write", text, writer, reader)
            counts[writer] += 1
        return None

    def _bad_value(self, key: Value, value: Value, reader: int) -> Anomaly | None:
        writer = self._lists[key].writers.get(value)
        if writer is None:
            return self._anomaly("garbage-read", f"{key} has {brief(value)}, which no transaction appended.", reader)
        if self._transactions[writer].outcome == "failed":
            text = f"{self._name(reader)} read {brief(value)} in {key} from {self._name(writer)}, which aborted."
            return self._anomaly("G1a", text, writer, reader)
        return None

    def _bad_read(self, key: Value, known: _List) -> Anomaly | None:
        for reader, seen, length in known.reads:
            if seen != known.order[: len(seen)]:
                at = next(at for at, value in enumerate(seen) if value != known.order[at])
                text = (
                    f"Value {at + 1} of {key} is {brief(seen[at])} for {self._name(reader)}, "
                    f"but {brief(known.order[at])} for {self._name(known.observer)}: an append was lost or reordered."
                )
                forked = self._anomaly("incompatible-order", text, reader, known.observer)
                return self._bad_value(key, seen[at], reader) or forked
            if not length:
                continue
            writer = known.writers[last := seen[length - 1]]
            if writer == reader:
                return self._anomaly("internal", f"It read {brief(last)} in {key} before it appended that.", reader)
            if known.appends[writer][-1] != last:
                text = f"{self._name(reader)} read {brief(last)} in {key} without the rest of its transaction."
                return self._anomaly("G1b", text, writer, reader)
        return None

    def _lost_updates(self, key: Value, known: _List) -> Iterator[Anomaly]:
        updaters: dict[int, int] = {}
        for reader, length in dict.fromkeys((reader, n) for reader, _, n in known.reads if reader in known.appends):
            if (rival := updaters.setdefault(length, reader)) != reader:
                text = f"{self._name(rival)} and {self._name(reader)} read the same state of {key}, and both appended."
                yield self._anomaly("lost-update", text, rival, reader)

    def _dependencies(self, key: Value, known: _List) -> Iterator[Dependency]:
        order, writers, unread = known.order, known.writers, self._unread(known)
        for previous, value in pairwise(order):
            yield Dependency(writers[previous], writers[value], "ww", key, value)
        if order:
            yield from (Dependency(writers[order[-1]], writer, "ww", key, value) for writer, value in unread.items())
        for reader, _, length in known.reads:
            if length:
                yield Dependency(writers[order[length - 1]], reader, "wr", key, order[length - 1])
        if self._level >= Isolation.SNAPSHOT_ISOLATION:
            yield from self._anti_dependencies(key, known, unread)

    def _anti_dependencies(self, key: Value, known: _List, unread: dict[int, Value]) -> Iterator[Dependency]:
        """Yield the rw edges of a list, which order each read before the first append that it did not see.

        A read of the whole known order precedes all appends that were never read (`unread`: a value by transaction).
        """
        junction, updater = next(self._junctions), None
        for reader, _, length in known.reads:
            if length < len(known.order):
                yield Dependency(reader, known.writers[known.order[length]], "rw", key, known.order[length])
            elif reader in unread:
                updater = reader  # the junction would lead back to it; a second one is a lost update
            else:
                yield Dependency(reader, junction, "rw", key)
        for writer, value in unread.items():
            yield Dependency(junction, writer, "onward", key, value)
            if updater is not None:
                yield Dependency(updater, writer, "rw", key, value)

    def _explain(self, cycle: Sequence[Dependency]) -> Anomaly:
        lines = ["Each of these transactions must come before the next, in a cycle:"]
        lines += [f"{self._name(e.source)} → {self._name(e.target)} ({e.kind}): {self._reason(e)}." for e in cycle]
        members = [edge.source for edge in cycle]
        proofs = [self._lists[edge.key].observer for edge in cycle if edge.kind == "ww"]
        return self._anomaly(cycle_name(cycle), "\n".join(lines), *members, *proofs)

    def _reason(self, edge: Dependency) -> str:
        source, target, value = self._name(edge.source), self._name(edge.target), brief(edge.value)
        if edge.kind == "ww":
            observer = self._name(self._lists[edge.key].observer)
            if edge.value not in self._lists[edge.key].order:
                return f"{observer} read the append of {source} to {edge.key}, but not {value}, which {target} appended"
            return f"{source} appended to {edge.key} before {target} appended {value}, as the read of {observer} shows"
        if edge.kind == "process":
            return f"one client ran {source} and then {target}"
        if edge.kind == "wr":
            return f"{source} appended {value} to {edge.key}, and {target} read it"
        if edge.kind == "rw":
            return f"{source} read {edge.key} without {value}, which {target} appended"
        return f"{source} returned before {target} began"

    def _name(self, number: int) -> str:
        return f"#{self._transactions[number].id}"

    def _anomaly(self, name: str, text: str, *numbers: int) -> Anomaly:
        return Anomaly(name, text, tuple(self._transactions[number] for number in numbers))


def _steps(transaction: Operation) -> Any:
    """Return a transaction's steps: its result if it succeeded, and otherwise its argument.

    Raises:
        CannotCheck: A step is malformed, or the result does not match the argument.
    """
    steps = transaction.result if transaction.outcome == "ok" else transaction.argument
    if len(steps) != len(transaction.argument):
        raise CannotCheck(f"{transaction} must return one step for each step of its argument")
    for (kind, key, value), asked in zip(steps, transaction.argument, strict=True):
        is_append = isinstance(value, (int, str))
        if kind != asked[0] or key != asked[1] or is_append != (kind == "append") or (is_append and value != asked[2]):
            raise CannotCheck(
                f"{transaction} has the step {brief([kind, key, value])}; append a value, or read a list, as asked"
            )
    return steps
