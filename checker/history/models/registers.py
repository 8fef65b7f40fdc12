"""Linearizable registers, with and without compare-and-set.

If a value is written twice, only a search can decide. Unique values make it a sort (register.py), even with
compare-and-set: each one that succeeded names its predecessor, so values form chains that begin at a plain write.
Nothing can come between the links of a chain, which therefore acts as one value. Only failed comparisons, which say
what the value was not, are left to the search.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, ClassVar, Final

from msgspec.structs import replace

from checker.history.model import Signature, Value
from checker.history.models.rules import Ranked, bad_origin, inversions
from checker.history.register import Access, contradiction
from checker.history.search import ILLEGAL, Configuration, Machine, Search
from checker.history.sequential import SequentialModel
from checker.operations import Operation, brief
from checker.verdict import Anomaly

_Content = Value | list[Any] | dict[str, Any]
_UNSEEN: Final = object()  # stands for every value that no operation mentions again


class Register(SequentialModel):
    """The model in which each key is a linearizable register, initially None, with `read` and `write`.

    A value is an integer, a string, a list or a map. The check is much faster if no value is written twice to a key.
    """

    name = "register"
    promise = "Each key is a linearizable register."
    write_functions: ClassVar[tuple[str, ...]] = ("write",)
    functions: ClassVar = {"read": Signature(result=_Content | None), "write": Signature(_Content)}

    def step(self, state: Value | None, function: str, argument: Any) -> tuple[Hashable, object]:
        return (state, state) if function == "read" else (argument, ...)

    def is_read_only(self, operation: Operation) -> bool:
        return operation.function == "read" or _is_failed_cas(operation)

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and operation.result is not None

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        operations = list(map(_with_hashable_values, operations))
        accesses = [
            Access(is_write, each.argument if is_write else each.result, each.invoke_us, each.latest_us, each)
            for each in operations
            if ((is_write := each.function == "write") and each.outcome == "unknown") or each.outcome == "ok"
        ]
        written = [each.value for each in accesses if each.is_write]
        if len(set(written)) < len(written):
            yield from super().check(operations)
        elif witness := _contradiction(accesses):
            yield _origin(_value(witness[0]), witness[0], operations) or _disorder(witness)


class CasRegister(Register):
    """The model of a linearizable register with `read`, `write` and compare-and-set.

    The function `cas` takes `[expected, new]`, and returns whether the comparison succeeded.
    """

    name = "cas-register"
    promise = "Each key is a linearizable register with compare-and-set."
    write_functions = ("write", "cas")
    read_functions = ("read", "cas")
    functions: ClassVar = {**Register.functions, "cas": Signature(tuple[_Content | None, _Content], bool)}

    def step(self, state: Value | None, function: str, argument: Any) -> tuple[Hashable, object]:
        if function == "cas":
            return (argument[1], True) if state == argument[0] else (state, False)
        return super().step(state, function, argument)

    def is_evidence(self, operation: Operation) -> bool:
        if operation.function == "cas":
            return bool(operation.result == (operation.argument[0] is not None))
        return super().is_evidence(operation)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        operations = list(map(_with_hashable_values, operations))
        writes = [each for each in operations if each.outcome != "failed" and not self.is_read_only(each)]
        writers = {_value(each): each for each in writes}
        if len(writers) == len(writes):
            chains = _Chains(operations, writers)
            if anomaly := next(chains.anomalies(), None):
                yield chains.with_proofs(anomaly)
                return
            if chains.explain_failures():
                return
        yield from SequentialModel.check(self, operations)


class _Chains:
    """The analysis of a register whose values are unique, so that compare-and-set links them into chains.

    The *proof* of a value is the first successful operation to show that the register has held the value.
    """

    def __init__(self, operations: Sequence[Operation], writers: Mapping[Hashable, Operation]) -> None:
        self._operations = operations
        self._writers = writers
        self._failures = [each for each in operations if _is_failed_cas(each)]
        self._proofs: dict[Hashable, Operation] = {}
        certain = [each for each in operations if each.outcome == "ok" and not _is_failed_cas(each)]
        for each in sorted(certain, key=lambda each: each.latest_us):
            value = _value(each)
            while value not in self._proofs:
                self._proofs[value] = each
                if value in writers and writers[value].function == "cas":
                    value = writers[value].argument[0]
        self._uncertain = [each for each in writers.values() if each.outcome == "unknown"]
        self._effective = certain + [each for each in self._uncertain if _value(each) in self._proofs]

    def anomalies(self) -> Iterator[Anomaly]:
        """Yield the anomalies that need no search. Take only the first: each check assumes that earlier ones passed."""
        for value, proof in self._proofs.items():
            if bad_origin(value, proof, self._writers.get(value)) and (
                found := _origin(value, proof, self._operations)
            ):
                yield found
        successors: dict[Hashable, Operation] = {}
        for each in self._effective:
            if each.function == "cas" and (rival := successors.setdefault(each.argument[0], each)) is not each:
                text = f"#{rival.id} and #{each.id} both replaced {brief(each.argument[0])}."
                yield Anomaly("lost-update", text, (rival, each))
        yield from self._misordered(successors)
        yield from self._false_failures()

    def with_proofs(self, anomaly: Anomaly) -> Anomaly:
        """Return the anomaly with a witness that is extended to stand on its own.

        The added operations prove that the witness's operations of unknown outcome took effect, and that other attempts
        to write its values did not.
        """
        proofs = [self._proofs[_value(each)] for each in anomaly.witness if each.outcome == "unknown"]
        values = {_value(each) for each in anomaly.witness}
        values |= {_seen(each) for each in map(self._writers.get, values) if each and each.function == "cas"}
        attempts = [each for each in self._failures if _value(each) in values]
        return replace(anomaly, witness=(*anomaly.witness, *proofs, *attempts))

    def explain_failures(self) -> bool:
        """Return whether some order of the operations also explains every compare-and-set that returned false.

        The state counts the operations that have yet to see the value, so the search never overwrites it too early.
        """
        if not self._failures:
            return True
        observers = Counter(_seen(each) for each in self._effective if each.function != "write")

        def apply(state: tuple[Hashable, int], operation: Operation) -> Hashable:
            value, waiting = state
            if _is_failed_cas(operation):
                return ILLEGAL if value == _seen(operation) else state
            if operation.function != "write":
                if value != _seen(operation):
                    return ILLEGAL
                waiting -= operation.outcome == "ok"
            if operation.function == "read":
                return value, waiting
            return ILLEGAL if waiting else (_value(operation), observers[_value(operation)])

        machine = Machine(apply, Register().is_read_only)
        return Search(machine, list(self._simplified())).run([Configuration((None, observers[None]))]) is None

    def _simplified(self) -> Iterator[Operation]:
        """Yield the operations of an equivalent history that leaves the search fewer choices."""
        yield from self._failures
        for each in self._effective:
            proof = each if each.function == "read" else self._proofs[_value(each)]
            yield replace(each, outcome="ok", result=each.function == "cas" or each.result, return_us=proof.return_us)
        compared = {_seen(each) for each in self._operations if each.function == "cas"}
        replaced = {_seen(each) for each in self._effective if each.function == "cas"}
        for each in self._uncertain:
            if _value(each) in self._proofs:
                continue
            if each.function == "write":
                yield each if each.argument in compared else replace(each, argument=_UNSEEN)
            elif _seen(each) not in replaced:
                yield each

    def _misordered(self, successors: Mapping[Hashable, Operation]) -> Iterator[Anomaly]:
        places: dict[Hashable, tuple[Hashable, int]] = {}
        for root in (None, *(each.argument for each in self._effective if each.function == "write")):
            places[value := root] = root, len(places)
            while value in successors:
                places[value := _value(successors[value])] = root, len(places)
        chains = defaultdict[Hashable, list[Ranked]](list)
        accesses = []
        for each in self._effective:
            if _value(each) not in places:
                yield Anomaly("garbage-read", f"The value of #{each.id} can only have come from itself.", (each,))
            root, position = places[_value(each)]
            chains[root].append((2 * position + (each.function == "read"), each))
            accesses.append(Access(each.function == "write", root, each.invoke_us, each.latest_us, each))
        for chain in chains.values():
            for earlier, later in inversions(chain):
                text = (
                    f"#{later.id} began after #{earlier.id} had returned, but has an older value in their chain of cas."
                )
                yield Anomaly("stale-read", text, (earlier, self._writers[_value(earlier)], later))
        if witness := _contradiction(accesses):
            yield _disorder(witness)

    def _false_failures(self) -> Iterator[Anomaly]:
        last_seen = {_seen(each): each for each in self._effective if each.function != "write" and each.outcome == "ok"}
        for each in self._failures:
            before, after = self._proofs.get(_seen(each)), last_seen.get(_seen(each))
            if before and after and before.latest_us < each.invoke_us and each.latest_us < after.invoke_us:
                text = f"#{each.id} failed, but the register held {brief(_seen(each))} before and after it."
                yield Anomaly("false-conflict", text, (before, each, after))


class _Compound:
    """A mixin for a list or a map that is hashed and compared by its JSON text, in which `true` differs from 1."""

    @cached_property
    def _text(self) -> str:
        return json.dumps(self, sort_keys=True)

    def __hash__(self) -> int:
        return hash(self._text)

    def __eq__(self, other: object) -> bool:
        return self._text == (
            other._text if isinstance(other, _Compound) else json.dumps(other, sort_keys=True, default=repr)
        )

    def __ne__(self, other: object) -> bool:
        return not self == other


class _List(_Compound, list[Any]):  # type: ignore[misc] # a list has no hash
    pass


class _Map(_Compound, dict[str, Any]):  # type: ignore[misc] # a dict has no hash
    pass


def _hashable(value: object) -> object:
    return _List(value) if isinstance(value, (list, tuple)) else _Map(value) if isinstance(value, dict) else value


def _with_hashable_values(operation: Operation) -> Operation:
    argument = (
        list(map(_hashable, operation.argument)) if operation.function == "cas" else _hashable(operation.argument)
    )
    return replace(operation, argument=argument, result=_hashable(operation.result))


def _is_failed_cas(operation: Operation) -> bool:
    return operation.result is False and operation.function == "cas" and operation.outcome == "ok"


def _value(operation: Operation) -> Any:
    """Return the value that the register holds after the operation has succeeded."""
    if operation.function == "cas":
        return operation.argument[1]
    return operation.result if operation.function == "read" else operation.argument


def _seen(operation: Operation) -> Any:
    """Return the value that a read returned, or that a compare-and-set expected."""
    return operation.result if operation.function == "read" else operation.argument[0]


def _contradiction(accesses: Sequence[Access]) -> list[Operation]:
    return [each.about for each in contradiction(accesses) if isinstance(each.about, Operation)]


def _origin(value: Hashable, reader: Operation, operations: Sequence[Operation]) -> Anomaly | None:
    if value is None:
        return None
    attempts = [each for each in operations if each.function != "read" and _value(each) == value]
    write = min(attempts, key=lambda each: each.outcome == "failed" or _is_failed_cas(each), default=None)
    if write and _is_failed_cas(write):
        return Anomaly("aborted-read", f"#{reader.id} saw the value of #{write.id}, which failed.", (write, reader))
    return bad_origin(value, reader, write)


def _disorder(witness: Sequence[Operation]) -> Anomaly:
    """Return a "stale-read" anomaly for operations that force each of two values to precede the other.

    The operations must be sorted by invocation.
    """
    last = witness[-1]
    newer = [each for each in witness if _value(each) != _value(last) and each.latest_us < last.invoke_us]
    if last.function == "read" and newer and all(each.function != "cas" for each in witness):
        text = (
            f"#{last.id} read {brief(last.result)}, but {brief(_value(newer[0]))} had replaced that "
            f"by the time #{newer[0].id} returned, before the read began."
        )
        return Anomaly("stale-read", text, tuple(witness))
    text = "In every order of these operations, one of them sees a value that had been overwritten."
    return Anomaly("stale-read", text, tuple(witness))
