"""Linearizable registers."""

from collections.abc import Iterator, Sequence

from checker.consistency.history import Operation
from checker.consistency.model import Model, Signature, Value
from checker.consistency.register import Access, contradiction
from checker.consistency.verdict import Anomaly
from checker.errors import CannotCheck


class Register(Model):
    """Reads, and writes of unique values."""

    name = "register"
    promise = "Each key is a linearizable register."
    functions = {"read": Signature(result=Value | None), "write": Signature(Value)}  # noqa: RUF012

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        accesses = [
            Access(is_write, each.argument if is_write else each.result, each.invoke_us, each.latest_us, index)
            for index, each in enumerate(operations)
            if ((is_write := each.function == "write") and each.outcome == "unknown") or each.outcome == "ok"
        ]
        written = [each.value for each in accesses if each.is_write]
        if len(set(written)) < len(written):
            raise CannotCheck("a value is written twice; give each write a value of its own")
        if found := contradiction(accesses):
            witness = tuple(operations[each.about] for each in found if isinstance(each.about, int))
            yield Anomaly("not-linearizable", "No order explains these operations.", witness)
