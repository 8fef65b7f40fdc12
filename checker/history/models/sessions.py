"""The four session guarantees (Terry et al., PDIS 1994), for registers with unique values. A session is a client.

They say which writes a read must know of. The writes of a key have one order, in which those of a session keep theirs,
and a read returns the last one that it knows. So each other write that it must know comes before the one that it
returns, and the history is refused if no order satisfies all that. Real time plays no part.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from enum import StrEnum
from itertools import pairwise
from typing import ClassVar, NamedTuple

from checker.errors import CannotCheck
from checker.history.model import ModelFamily, Signature, Value
from checker.history.models.rules import bad_origin, unique_writes
from checker.operations import Operation, brief
from checker.verdict import Anomaly


class SessionGuarantee(StrEnum):
    """A session guarantee of Terry et al. (PDIS 1994): a promise about the writes that one client observes."""

    READ_YOUR_WRITES = "read-your-writes"
    MONOTONIC_READS = "monotonic-reads"
    MONOTONIC_WRITES = "monotonic-writes"
    WRITES_FOLLOW_READS = "writes-follow-reads"


class _Reason(NamedTuple):
    """The guarantee and the operation that oblige a session to know of a write. `before` chains earlier reasons."""

    guarantee: SessionGuarantee
    operation: Operation
    before: "_Reason | None" = None

    def operations(self) -> Iterator[Operation]:
        reason: _Reason | None = self
        while reason is not None:
            yield reason.operation
            reason = reason.before


_Known = dict[str, dict[Value, _Reason]]
"""The writes that must be known, as {key: {value: reason}}. Inner dictionaries are shared and never changed."""


class Sessions(ModelFamily):
    """The model that checks session guarantees, by default all four, over reads and writes of all keys.

    Each client is one session, so its operations must not overlap. The values written to a key must be unique.
    """

    functions: ClassVar = {"read": Signature(result=Value | None), "write": Signature(Value)}
    per_key = False
    write_functions = ("write",)

    def __init__(self, guarantees: Collection[SessionGuarantee] = tuple(SessionGuarantee)) -> None:
        self._guarantees = [each for each in SessionGuarantee if each in guarantees]
        self.name = "session" if len(self._guarantees) == len(SessionGuarantee) else f"session:{','.join(guarantees)}"
        self.promise = f"Each client's session has {', '.join(self._guarantees)}."

    def with_guarantees(self, names: Sequence[str]) -> "Sessions | None":
        return Sessions([SessionGuarantee(each) for each in names]) if set(names) <= set(SessionGuarantee) else None

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and operation.result is not None

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        return _Analysis(operations, self._guarantees).anomalies()


class _Analysis:
    def __init__(self, operations: Sequence[Operation], guarantees: Collection[SessionGuarantee]) -> None:
        self._operations = operations
        self._guarantees = guarantees
        by_key = defaultdict[str, list[Operation]](list)
        for each in operations:
            by_key[each.key].append(each)
        self._writes = {key: unique_writes(own, "write") for key, own in by_key.items()}
        self._for_reads = defaultdict[str, _Known](dict)
        """The writes that each session's next read must know of."""
        self._for_writes = defaultdict[str, _Known](dict)
        """The writes that any read must know of if it knows of a session's next write, by session."""
        self._with_write: dict[tuple[str, Value], _Known] = {}
        self._last_writes: dict[tuple[str, str], Value] = {}
        self._order = defaultdict[str, dict[tuple[Value, Value], _Reason | None]](dict)
        """The (earlier, later) pairs of each key's values. A pair's reason ends with the operation that shows it."""

    def anomalies(self) -> Iterator[Anomaly]:
        _require_sessions(self._operations)
        steps = [each for each in self._operations if each.outcome == "ok" or each.function == "write"]
        # a write comes before the reads of its value, and each session keeps its order
        for each in sorted(
            steps, key=lambda each: (each.latest_us, 1) if each.function == "read" else (each.invoke_us, 0)
        ):
            if each.function == "read":
                yield from self._read(each)
            elif each.outcome != "failed":
                self._write(each)
        for key, pairs in self._order.items():
            yield from self._disorder(key, pairs)

    def _write(self, write: Operation) -> None:
        session, key, value = write.client, write.key, write.argument
        self._with_write[key, value] = dict(self._for_writes[session])
        for earlier, reason in self._for_writes[session].get(key, {}).items():
            self._order[key].setdefault((earlier, value), _Reason(reason.guarantee, write, reason))
        if (session, key) in self._last_writes:
            self._order[key][self._last_writes[session, key], value] = None
        if write.outcome != "ok":  # it may never take effect
            return
        self._last_writes[session, key] = value
        if SessionGuarantee.READ_YOUR_WRITES in self._guarantees:
            _merge(self._for_reads[session], {key: {value: _Reason(SessionGuarantee.READ_YOUR_WRITES, write)}})
            if SessionGuarantee.MONOTONIC_READS not in self._guarantees:  # which would imply this
                _merge(self._for_reads[session], self._with_write[key, value])
        if SessionGuarantee.MONOTONIC_WRITES in self._guarantees:
            self._for_writes[session][key] = {value: _Reason(SessionGuarantee.MONOTONIC_WRITES, write)}

    def _read(self, read: Operation) -> Iterator[Anomaly]:
        session, key, value = read.client, read.key, read.result
        required = self._for_reads[session].get(key, {})
        if value is None:
            for missed, reason in list(required.items())[:1]:
                text = f"#{read.id} found nothing, but {session} must have known the write of {brief(missed)}."
                yield Anomaly(
                    reason.guarantee.value, text, (self._writes[key][missed], *reason.operations(), read), key
                )
            return
        if anomaly := bad_origin(value, read, write := self._writes[key].get(value)):
            yield anomaly
            return
        assert write is not None, "or its origin would be bad"
        for earlier, reason in required.items():
            if earlier != value:
                self._order[key].setdefault((earlier, value), _Reason(reason.guarantee, read, reason))
        implied = {
            other: {each: _Reason(why.guarantee, read, _Reason(why.guarantee, write, why)) for each, why in own.items()}
            for other, own in self._with_write[key, value].items()
            if other != key
        }
        for guarantee, known in (
            (SessionGuarantee.MONOTONIC_READS, self._for_reads[session]),
            (SessionGuarantee.WRITES_FOLLOW_READS, self._for_writes[session]),
        ):
            if guarantee in self._guarantees:
                _merge(known, implied)
                superseded = required if guarantee == SessionGuarantee.MONOTONIC_READS else {}
                kept = {each: why for each, why in known.get(key, {}).items() if each not in superseded}
                known[key] = kept | {value: _Reason(guarantee, read)}

    def _disorder(self, key: str, pairs: dict[tuple[Value, Value], _Reason | None]) -> Iterator[Anomaly]:
        import networkx as nx  # lazy import: it takes longer than most checks

        graph: nx.DiGraph[Value] = nx.DiGraph(list(pairs))
        for values in (each for each in nx.strongly_connected_components(graph) if len(each) > 1):
            inside = [(pair, why) for pair, why in pairs.items() if why and values.issuperset(pair)]
            (earlier, later), reason = inside[-1]
            path = nx.shortest_path(graph, later, earlier)
            others = [each for pair in pairwise(path) if (why := pairs[pair]) for each in why.operations()]
            text = (
                f"By #{reason.operation.id}, the write of {brief(earlier)} comes before that of {brief(later)}; "
                f"but the other operations put them in the order {', '.join(map(brief, path))}."
            )
            writes = [self._writes[key][each] for each in path]
            yield Anomaly(reason.guarantee.value, text, (*reason.operations(), *others, *writes), key)


def _merge(known: _Known, more: _Known) -> None:
    for key, writes in more.items():
        known[key] = writes | known.get(key, {})


def _require_sessions(operations: Sequence[Operation]) -> None:
    last: dict[str, Operation] = {}
    for each in operations:
        if (before := last.get(each.client)) and each.invoke_us <= before.latest_us:
            raise CannotCheck(f"{before} and {each} of {each.client} overlap; give each session a client of its own")
        if each.outcome == "ok":
            last[each.client] = each
