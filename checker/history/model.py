"""What a consistency model provides. `judge` does the rest: validation, splitting by key, the deadline, the verdict."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, ClassVar, NamedTuple

from checker.history.history import Operation
from checker.history.verdict import Anomaly

Value = int | str


class Signature(NamedTuple):
    """The types of a function's argument and of its result when it is "ok", as msgspec understands them.

    They are checked, not converted: the model gets the values as they were recorded.
    """

    argument: Any = Any
    result: Any = Any


class Model(ABC):
    """A promise to clients, and how to find out whether a history breaks it.

    `promise` is one sentence for the report. `functions` is the vocabulary; if it is empty, anything passes.
    If `per_key` is true, keys are independent objects, and `check` is called for each.
    """

    name: str = ""
    promise: str = ""
    functions: ClassVar[Mapping[str, Signature]] = {}
    per_key: ClassVar[bool] = True

    @abstractmethod
    def check(self, operations: Sequence[Operation]) -> Iterable[Anomaly]:
        """The anomalies among operations of all three outcomes, which are sorted by `invoke_us`.

        Yield each as soon as it is found: at the deadline the check is killed, and what it has yielded is kept. It
        may run in a forked process, so changes to `self` are lost, and it may be started again for the same key, so it
        must be deterministic. Raise CannotCheck to leave the key undecided.
        """

    def is_evidence(self, operation: Operation) -> bool:
        """Whether an "ok" operation saw the effect of another. A history without any such is never accepted."""
        return operation.result not in (None, [], {})

    def observations(self, operations: Sequence[Operation]) -> int:
        """How many of a key's "ok" operations are evidence."""
        return sum(map(self.is_evidence, operations))
