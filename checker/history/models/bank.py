"""Checks transfers between accounts: first the totals, as Jepsen's bank test does, and then each balance."""

from collections.abc import Hashable, Iterator, Sequence
from typing import ClassVar, Final, TypedDict

from checker.errors import CannotCheck
from checker.history.model import Model, Signature, Value
from checker.history.models.rules import successful
from checker.history.search import ILLEGAL
from checker.history.sums import Sum, unexplained
from checker.operations import Operation, brief
from checker.verdict import Anomaly

_Transfer = TypedDict("_Transfer", {"from": Value, "to": Value, "amount": int})
_Balances = tuple[int, ...]
_UNOPENED: Final[_Balances] = ()


class BankTotals(Model):
    """The model of a bank in which each read must show all accounts, the opening total and no overdraft.

    Reads may be stale, and transfers may be lost. In a history without an `open`, the first read gives the total.
    """

    name = "bank:totals"
    promise = "Every read has all accounts, the same total, and no negative balance."
    functions: ClassVar = {
        "open": Signature(dict[str, int]),
        "transfer": Signature(_Transfer),
        "read": Signature(result=dict[str, int]),
    }

    def observations(self, operations: Sequence[Operation]) -> int:
        first = _opening(operations)
        return sum(read.result not in ({}, first and _balances(first)) for read in successful(operations, "read"))

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        if (opening := _opening(operations)) is None:
            return
        first = _balances(opening)
        if any(each.argument != first for each in operations if each.function == "open" and each.outcome != "failed"):
            raise CannotCheck("the bank is opened with different balances; record one `open` with the first balances")
        total = sum(first.values())
        floors = {name: min(balance, 0) if opening.function == "open" else 0 for name, balance in first.items()}
        for read in successful(operations, "read"):
            if not read.result and read.invoke_us <= opening.latest_us:
                continue
            if odd := sorted(read.result.keys() ^ first.keys()):
                yield Anomaly("wrong-accounts", f"The accounts {brief(odd)} are missing or new.", (opening, read))
            elif (found := sum(read.result.values())) != total:
                yield Anomaly("wrong-total", f"The balances add up to {found}, not {total}.", (opening, read))
            elif overdrawn := [name for name, balance in read.result.items() if balance < floors[name]]:
                yield Anomaly("negative-balance", f"The accounts {brief(overdrawn)} are overdrawn.", (read,))


class Bank(BankTotals):
    """The model of a strictly serializable bank. A transfer returns false exactly if its source lacks the amount."""

    name = "bank"
    promise = "Transfers and reads are strictly serializable, and no transfer overdraws an account."
    uses_times = True
    write_functions = ("transfer",)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        if anomalies := list(super().check(operations)):
            yield from anomalies
        elif opening := _opening(operations):
            accounts = _Accounts(list(_balances(opening)), operations)
            initial = _UNOPENED if opening.function == "open" else None
            machine = Sum(initial, accounts.apply, _is_read_only, accounts.distance)
            if anomaly := unexplained(machine, operations, BankTotals.name):
                yield anomaly


class _Accounts:
    """The state machine of a bank. The state is None until a read shows the balances, if the history has no `open`."""

    def __init__(self, names: Sequence[str], operations: Sequence[Operation]) -> None:
        self._shown: dict[int | str, _Balances] = {}
        self._ends: dict[int | str, tuple[int, int]] = {}
        self._largest: int = max([1, *(each.argument["amount"] for each in operations if each.function == "transfer")])
        places = {name: at for at, name in enumerate(names)}
        for each in (each for each in operations if each.outcome != "failed"):
            if each.function != "transfer":
                balances = _balances(each)
                self._shown[each.id] = tuple(balances[name] for name in names) if balances else _UNOPENED
            elif places.keys() >= set(ends := [str(each.argument[end]) for end in ("from", "to")]):
                self._ends[each.id] = places[ends[0]], places[ends[1]]
            else:
                raise CannotCheck(f"{each} names an account that the bank lacks; it has {brief(names)}")

    def apply(self, state: _Balances | None, operation: Operation) -> Hashable:
        if operation.function == "open":
            return state or self._shown[operation.id]
        if operation.function == "read":
            return self._shown[operation.id] if state in (None, self._shown[operation.id]) else ILLEGAL
        if state is None:
            return None
        (source, target), amount = self._ends[operation.id], operation.argument["amount"]
        is_declined = operation.outcome == "ok" and operation.result is False
        if not state or state[source] < amount:
            return state if is_declined else ILLEGAL
        after = list(state)
        after[source] -= amount
        after[target] += amount
        return ILLEGAL if is_declined else tuple(after)

    def distance(self, state: _Balances | None, read: Operation) -> float:
        gaps = [abs(one - other) for one, other in zip(state or (), self._shown[read.id], strict=False) if one != other]
        return 0.3 * len(gaps) + sum(gaps) / self._largest  # The weight is the best in simulations.


def _is_read_only(operation: Operation) -> bool:
    return operation.function == "read" or (operation.function == "transfer" and operation.result is False)


def _opening(operations: Sequence[Operation]) -> Operation | None:
    """Return the first `open`. Jepsen opens its bank before the history begins, so the first read may stand in."""
    openings = [each for each in operations if each.function == "open" and each.outcome != "failed"]
    reads = (each for each in successful(operations, "read") if each.result)
    return min(openings or reads, key=lambda each: each.latest_us, default=None)


def _balances(operation: Operation) -> dict[str, int]:
    balances: dict[str, int] = operation.argument if operation.function == "open" else operation.result
    return balances
