"""Strings that are replaced or appended to, as in MIT's 6.824 labs and Porcupine's example.

Concurrent appends make a different string in each order. But only a string with which some `get` begins can ever be
seen, so the search treats all others as one state.
"""

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from typing import Any, ClassVar

from checker.history.model import Signature
from checker.history.models.rules import successful
from checker.history.sequential import SequentialModel
from checker.operations import Operation
from checker.verdict import Anomaly


class KeyValue(SequentialModel):
    """The model in which each key is a linearizable string, initially empty, with `get`, `put` and `append`.

    Args:
        seen: The sorted results of all gets, which `check` supplies to prune its search. Every string that is a prefix
            of none of them is then represented by the state None.
    """

    name = "kv"
    promise = "Each key is a linearizable string with get, put and append."
    write_functions = ("put", "append")
    read_functions = ("get",)
    functions: ClassVar = {"get": Signature(result=str), "put": Signature(str), "append": Signature(str)}
    initial = ""

    def __init__(self, seen: Sequence[str] | None = None) -> None:
        self._seen = seen

    def step(self, state: str | None, function: str, argument: Any) -> tuple[Hashable, object]:
        if function == "get":
            return state, ["a value that no get has returned"] if state is None else state
        if function == "append" and state is None:
            return None, ...
        after = argument if function == "put" else state + argument
        if self._seen is None:
            return after, ...
        at = bisect_left(self._seen, after)
        return after if at < len(self._seen) and self._seen[at].startswith(after) else None, ...

    def is_read_only(self, operation: Operation) -> bool:
        return operation.function == "get"

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "get" and bool(operation.result)

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        pruned = KeyValue(sorted({each.result for each in successful(operations, "get")}))
        pruned.needs_witness = self.needs_witness
        return SequentialModel.check(pruned, operations)
