"""Jepsen's test for long fork: two reads that see two writes in opposite orders.

Parallel snapshot isolation allows it, and snapshot isolation does not (Sovran et al., SOSP 2011). Each key is written
once, so a read is the set of keys that it has found written, and reads of the same keys must form a chain of subsets.
Forks among reads of different keys, and values that nobody committed, are left to the model `rw-register`.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import ClassVar

from checker.errors import CannotCheck
from checker.history.cycles import Isolation
from checker.history.model import Model, Value
from checker.history.models.rules import successful
from checker.history.models.rw_register import TRANSACTION, RwRegisters, steps_of
from checker.operations import Operation, brief
from checker.verdict import Anomaly


class LongFork(Model):
    """The model that checks snapshot isolation, and names two reads that see two writes in opposite orders.

    A transaction may write keys, read a group of keys, or both. Each key must be written only once.
    """

    name = "long-fork"
    promise = "All reads agree on the order in which the keys were written, as snapshot isolation requires."
    functions: ClassVar = {"txn": TRANSACTION}
    per_key = False

    def is_evidence(self, operation: Operation) -> bool:
        return len(_reads(operation)) > 1 and bool(_written(operation))

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        writers: dict[Value, Operation] = {}
        for each in (each for each in operations if each.outcome != "failed"):
            for kind, key, _ in steps_of(each):
                if kind == "write" and (other := writers.setdefault(key, each)) is not each:
                    raise CannotCheck(f"{other} and {each} both write {brief(key)}; write each key once")
        groups = defaultdict[frozenset[Value], list[Operation]](list)
        for each in successful(operations, "txn"):
            groups[frozenset(_reads(each))].append(each)
        has_fork = False
        for reads in groups.values():
            for one, other in pairwise(sorted(reads, key=lambda read: len(_written(read)))):
                if only_one := _written(one) - _written(other):
                    first, second = min(map(brief, only_one)), min(map(brief, _written(other) - _written(one)))
                    text = f"#{one.id} saw {first} without {second}, and #{other.id} saw {second} without {first}."
                    has_fork = True
                    yield Anomaly("long-fork", text, (one, other))
        if not has_fork:
            yield from RwRegisters(Isolation.SNAPSHOT_ISOLATION).check(operations)


def _reads(transaction: Operation) -> dict[Value, Value | None]:
    """Return the value that a transaction found at each key whose first step in the transaction is a read."""
    first: dict[Value, tuple[str, Value | None]] = {}
    for kind, key, value in transaction.result:
        first.setdefault(key, (kind, value))
    return {key: value for key, (kind, value) in first.items() if kind == "read"}


def _written(transaction: Operation) -> set[Value]:
    return {key for key, value in _reads(transaction).items() if value is not None}
