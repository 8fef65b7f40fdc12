"""A lock without tokens or owners, as in Knossos. lock.py has locks with fencing tokens."""

from collections.abc import Hashable, Sequence
from typing import Any, ClassVar

from checker.history.model import Signature
from checker.history.models.rules import successful
from checker.history.sequential import SequentialModel
from checker.operations import Operation


class Mutex(SequentialModel):
    """The model of a linearizable mutex, in which successful `acquire` and `release` operations alternate.

    Record an attempt that was turned down with the outcome "failed".
    """

    name = "mutex"
    promise = "Each key is a linearizable mutex: acquisitions and releases alternate."
    functions: ClassVar = {"acquire": Signature(), "release": Signature()}
    initial = False

    def step(self, state: bool, function: str, argument: Any) -> tuple[Hashable, object]:
        if state == (function == "acquire"):
            return state, ["a failure: the mutex is " + ("held" if state else "free")]
        return not state, ...

    def observations(self, operations: Sequence[Operation]) -> int:
        return len(successful(operations, "acquire")[1:])  # the first one is right in any case
