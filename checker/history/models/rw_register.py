"""Transactions that write unique values to registers and read them, checked as Elle does (see cycles.py).

A read identifies the transaction that wrote its value, but nothing shows the whole order of a register's versions. The
model first uses what is certain: the initial state comes first, and a write follows the version that its transaction
has read. For strict serializability, a write also follows the versions that were read or written by transactions that
had already returned; a strong-session level uses only those of the same client. If these dependencies have no forbidden
cycle, write_order.py searches for an order of the remaining versions.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, Literal

from checker.errors import CannotCheck
from checker.history.cycles import Dependency, Isolation, cycle_name, forbidden_cycles, real_time, session_order
from checker.history.model import Model, Signature, Value
from checker.history.write_order import NO_ORDER, Version, contradiction
from checker.operations import Operation, brief
from checker.verdict import Anomaly

_Steps = list[tuple[Literal["write", "read"], Value, Value | None]]
TRANSACTION: Final = Signature(_Steps, _Steps)


class RwRegisters(Model):
    """The model that checks transactions of register reads and writes against an isolation level, as Elle does.

    If `has_sessions` is true, the transactions of each client must also take effect in the order in which it sent them.
    """

    functions: ClassVar = {"txn": TRANSACTION}
    per_key = False
    write_functions = ("write",)

    def __init__(self, level: Isolation, has_sessions: bool = False) -> None:
        self._level = level
        self._has_sessions = has_sessions
        self.uses_times = level == Isolation.STRICT_SERIALIZABLE
        label = level.label(has_sessions)
        self.name = f"rw-register:{label}"
        self.promise = f"Transactions on registers keep the isolation level {label.replace('-', ' ')}."

    def is_evidence(self, operation: Operation) -> bool:
        steps = operation.result
        return any(
            kind == "read" and seen is not None and ["write", key, seen] not in steps for kind, key, seen in steps
        )

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        return _Analysis(operations, self._level, self._has_sessions).anomalies()


def steps_of(transaction: Operation) -> Any:
    """Return a transaction's [kind, key, value] steps: its result if it succeeded, and otherwise its argument.

    Raises:
        CannotCheck: The result does not match the argument, or a step writes null.
    """
    steps = transaction.result if transaction.outcome == "ok" else transaction.argument
    asked, answered = (
        [(kind, key, kind == "write" and value) for kind, key, value in each] for each in (transaction.argument, steps)
    )
    if asked != answered or any(value is None for _, _, value in asked):
        raise CannotCheck(f"{transaction} must return the steps of its argument, and write no null")
    return steps


@dataclass(slots=True)
class _Register:
    """The writes and reads of one register. A transaction is its index in the history, and a version its value.

    Attributes:
        last: The version that each transaction last wrote or read.
        readers: For each version, the transactions that read it before any write of their own. None is the initial
            version.
    """

    writers: dict[Value, int] = field(default_factory=dict)
    written: dict[int, Value] = field(default_factory=dict)
    last: dict[int, Value | None] = field(default_factory=dict)
    readers: defaultdict[Value | None, list[int]] = field(default_factory=lambda: defaultdict(list))


class _Analysis:
    def __init__(self, transactions: Sequence[Operation], level: Isolation, has_sessions: bool) -> None:
        self._transactions = transactions
        self._level = level
        self._has_sessions = has_sessions
        self._registers = defaultdict[Value, _Register](_Register)
        self._committed = {number for number, each in enumerate(transactions) if each.outcome == "ok"}
        self._edges: list[Dependency] = []
        self._proofs: dict[int, int] = {}
        """A reader of each transaction whose write was read. It proves a commit whose outcome is unknown."""
        self._evidence: dict[Dependency, tuple[Value | None, int | None]] = {}
        """The (earlier version, transaction that shows the order) of each ww and rw edge.

        The initial version is None, and needs no such transaction.
        """

    def anomalies(self) -> Iterator[Anomaly]:
        is_refused = False
        for anomaly in self._certain_anomalies():
            is_refused = True
            yield anomaly
        if not is_refused and self._level >= Isolation.SNAPSHOT_ISOLATION:
            yield from self._without_order()

    def _certain_anomalies(self) -> Iterator[Anomaly]:
        for number, transaction in enumerate(self._transactions):
            yield from self._record(number, transaction)
        for key, known in self._registers.items():
            yield from self._bad_reads(key, known)
        edges = self._edges
        for key, known in self._registers.items():
            if self._level >= Isolation.SNAPSHOT_ISOLATION:
                yield from self._lost_updates(key, known)
            edges += [edge for edge in self._dependencies(key, known) if edge.source != edge.target]
        if self._level == Isolation.STRICT_SERIALIZABLE:
            edges += real_time(self._transactions, self._committed, len(self._transactions))
        if self._has_sessions:
            edges += session_order(self._transactions, self._committed)
        yield from map(self._explain, forbidden_cycles(edges, self._level))

    def _without_order(self) -> Iterator[Anomaly]:
        keys = (
            [
                Version(key, n, known.readers.get(value, ()))
                for n, value in known.written.items()
                if n in self._committed
            ]
            for key, known in self._registers.items()
        )
        if edges := contradiction(self._transactions, self._edges, keys, self._level):
            proofs = [self._evidence[edge][1] for edge in edges if edge in self._evidence]
            members = {*proofs, *(end for edge in edges for end in edge[:2])}
            yield self._anomaly(*NO_ORDER, *(n for n in self._committed if n in members))

    def _record(self, number: int, transaction: Operation) -> Iterator[Anomaly]:
        for kind, key, value in steps_of(transaction):
            known = self._registers[key]
            if kind == "write":
                other = known.writers.get(value)
                if other is None or self._transactions[other].outcome == "failed":
                    known.writers[value] = number
                elif transaction.outcome != "failed":
                    raise CannotCheck(f"{brief(value)} is written to {key} twice; give each write a value of its own")
                known.written[number] = known.last[number] = value
            elif transaction.outcome == "ok":
                is_fixed = number in known.written or self._level >= Isolation.SNAPSHOT_ISOLATION
                if is_fixed and known.last.get(number, value) != value:
                    text = f"It read {brief(value)} in {key}, where it had {brief(known.last[number])} before."
                    yield self._anomaly("internal", text, number)
                elif number not in known.written and known.last.get(number, ...) != value:
                    known.readers[value].append(number)
                    known.last[number] = value

    def _bad_reads(self, key: Value, known: _Register) -> Iterator[Anomaly]:
        """Yield an anomaly for each version that was read without being committed, and discard its reads.

        The writers of all other versions that were read are marked as committed.
        """
        for value in [value for value in known.readers if value is not None]:
            reader, writer = known.readers[value][0], known.writers.get(value)
            read = f"{self._name(reader)} read {brief(value)} in {key}"
            if writer is None:
                yield self._anomaly("garbage-read", f"{read}, which no transaction wrote.", reader)
            elif self._transactions[writer].outcome == "failed":
                yield self._anomaly("G1a", f"{read}, which the aborted {self._name(writer)} wrote.", writer, reader)
            elif writer in known.readers[value]:
                yield self._anomaly("internal", f"It read {brief(value)} in {key} before it wrote that.", writer)
            elif known.written[writer] != value:
                yield self._anomaly("G1b", f"{read}, which {self._name(writer)} then overwrote.", writer, reader)
            else:
                self._committed.add(writer)
                self._proofs[writer] = reader
                continue
            del known.readers[value]

    def _lost_updates(self, key: Value, known: _Register) -> Iterator[Anomaly]:
        for value, readers in known.readers.items():
            if len(updaters := [each for each in readers if each in known.written][:2]) == 2:
                text = f"{' and '.join(map(self._name, updaters))} both read {brief(value)} in {key}, and wrote there."
                yield self._anomaly("lost-update", text, *updaters)

    def _dependencies(self, key: Value, known: _Register) -> Iterator[Dependency]:
        for value, readers in known.readers.items():
            if value is not None:
                yield from (Dependency(known.writers[value], reader, "wr", key, value) for reader in readers)
        for earlier, writer, proof in self._successions(known):
            sources = [] if earlier is None else [Dependency(known.writers[earlier], writer, "ww")]
            if self._level >= Isolation.SNAPSHOT_ISOLATION:
                sources += (Dependency(reader, writer, "rw") for reader in known.readers.get(earlier, ()))
            for edge in (each._replace(key=key, value=known.written[writer]) for each in sources):
                self._evidence[edge] = earlier, proof
                yield edge

    def _successions(self, known: _Register) -> Iterator[tuple[Value | None, int, int | None]]:
        """Yield (version, transaction that wrote a later version, transaction that shows this order or None)."""
        writers = [number for number in known.written if number in self._committed]
        found = [
            (value, reader, reader)
            for value, readers in known.readers.items()
            for reader in readers
            if reader in known.written
        ]
        if self._level == Isolation.STRICT_SERIALIZABLE:
            found += self._successions_in_time(known, writers)
        if self._has_sessions:
            found[:0] = self._successions_in_sessions(known, writers)  # the last evidence for an edge is shown
        followers = {writer for _, writer, _ in found}
        yield from found
        yield from ((None, writer, None) for writer in writers if writer not in followers)

    def _successions_in_time(self, known: _Register, writers: list[int]) -> Iterator[tuple[Value, int, int]]:
        """Yield the orderings that real time implies, as (version, later writer, transaction that shows the order).

        Each writer follows the latest versions among the transactions that had returned when it began.
        """
        versions = {known.written[writer] for writer in writers}
        last = ((n, value) for n, value in known.last.items() if value in versions and n in self._committed)
        returned = [(self._transactions[n].latest_us, n, value) for n, value in last]
        returned.sort(key=lambda each: each[:2], reverse=True)
        latest: dict[Value, int] = {}
        before: dict[int, list[Value]] = {}
        for writer in writers:
            while returned and returned[-1][0] < self._transactions[writer].invoke_us:
                _, number, value = returned.pop()
                assert value is not None, "it is among the versions"
                for earlier in before.get(known.writers[value], ()):
                    latest.pop(earlier, None)
                latest.setdefault(value, number)
            before[writer] = list(latest)
            yield from ((value, writer, number) for value, number in latest.items())

    def _successions_in_sessions(self, known: _Register, writers: list[int]) -> Iterator[tuple[Value, int, int]]:
        """Yield the orderings that sessions imply: a writer follows the version that its client last wrote or read."""
        versions = {known.written[writer] for writer in writers}
        latest: dict[str, tuple[Value, int]] = {}
        for number, value in known.last.items():
            transaction = self._transactions[number]
            if number in known.written and number in self._committed and transaction.client in latest:
                earlier, proof = latest[transaction.client]
                if earlier != value:
                    yield earlier, number, proof
            if transaction.outcome == "ok" and value in versions:
                latest[transaction.client] = value, number

    def _explain(self, cycle: Sequence[Dependency]) -> Anomaly:
        lines = ["Each of these transactions must come before the next, in a cycle:"]
        lines += [f"{self._name(e.source)} → {self._name(e.target)} ({e.kind}): {self._reason(e)}." for e in cycle]
        members = [edge.source for edge in cycle]
        proofs = {edge: n for edge in cycle if edge in self._evidence and (n := self._evidence[edge][1]) is not None}
        name = cycle_name(cycle)
        if self._has_sessions and any(proof != edge.target for edge, proof in proofs.items()):
            name = name.removesuffix("-process") + "-process"  # only a session shows the order of two versions
        return self._anomaly(name, "\n".join(lines), *members, *proofs.values())

    def _reason(self, edge: Dependency) -> str:
        source, target, value = self._name(edge.source), self._name(edge.target), brief(edge.value)
        if edge.kind == "realtime":
            return f"{source} returned before {target} began"
        if edge.kind == "process":
            return f"one client ran {source} and then {target}"
        if edge.kind == "wr":
            return f"{source} wrote {value} to {edge.key}, and {target} read it"
        earlier, proof = self._evidence[edge]
        text = f"{source} {'read' if edge.kind == 'rw' else 'wrote'} {brief(earlier)} in {edge.key}, and {target} wrote"
        if proof is None or earlier is None:
            return f"{text} {value} there"
        after = "it had read that" if proof == edge.target else f"{self._name(proof)} had returned with that"
        return f"{text} {value} after {after}"

    def _name(self, number: int) -> str:
        return f"#{self._transactions[number].id}"

    def _anomaly(self, name: str, text: str, *numbers: int) -> Anomaly:
        proofs = [self._proofs[n] for n in numbers if n in self._proofs and self._transactions[n].outcome == "unknown"]
        return Anomaly(name, text, tuple(self._transactions[number] for number in (*numbers, *proofs)))
