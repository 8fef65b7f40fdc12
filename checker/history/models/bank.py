"""Checks transfers between accounts, as Jepsen's bank test does. Its invariants need snapshot isolation."""

from collections.abc import Iterator, Sequence
from typing import ClassVar, TypedDict

from checker.errors import CannotCheck
from checker.history.model import Model, Signature, Value
from checker.history.models.rules import successful
from checker.operations import Operation, brief
from checker.verdict import Anomaly

_Transfer = TypedDict("_Transfer", {"from": Value, "to": Value, "amount": int})


class Bank(Model):
    """The model of a bank, in which each read must show all accounts, the opening total and no overdraft.

    Reads may be stale. The history needs an `open` operation with the initial balances.
    """

    name = "bank"
    promise = "Every read has all accounts, the same total, and no negative balance."
    functions: ClassVar = {
        "open": Signature(dict[str, int]),
        "transfer": Signature(_Transfer),
        "read": Signature(result=dict[str, int]),
    }

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and bool(operation.result)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        openings = [each for each in operations if each.function == "open" and each.outcome != "failed"]
        if not openings or any(each.argument != openings[0].argument for each in openings):
            raise CannotCheck(f"the bank is opened {len(openings)} times; record one `open` with the first balances")
        opening = min(openings, key=lambda each: each.latest_us)
        total = sum(opening.argument.values())
        reads = [each for each in successful(operations, "read") if each.result or opening.latest_us < each.invoke_us]
        for read in reads:
            if odd := sorted(read.result.keys() ^ opening.argument.keys()):
                yield Anomaly("wrong-accounts", f"The accounts {brief(odd)} are missing or new.", (opening, read))
            elif (found := sum(read.result.values())) != total:
                yield Anomaly("wrong-total", f"The balances add up to {found}, not {total}.", (opening, read))
            elif overdrawn := [
                name for name, balance in read.result.items() if balance < min(opening.argument[name], 0)
            ]:
                yield Anomaly("negative-balance", f"The accounts {brief(overdrawn)} are overdrawn.", (read,))
        if all(read.result == opening.argument for read in reads):
            raise CannotCheck("no read saw the effect of a transfer, so the history shows nothing")
