"""The calls that an application's clients make under each consistency model, and their records in the history."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, ClassVar, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from checker.history.cycles import Isolation
from checker.history.model import Model, Signature, Value
from checker.history.models.append import AppendLists
from checker.history.models.mutex import Mutex
from checker.history.models.registers import Register
from checker.history.models.rules import successful
from checker.history.models.sets import GrowOnlySet
from checker.operations import Operation, Outcome
from checker.verdict import Anomaly
from tracegen.systems.application.schedule import WRITE


class Call(NamedTuple):
    """A function of a description, with the value that it gets after the bucket's name, or None if it takes none."""

    function: str
    argument: int | None = None


class Reply(msgspec.Struct, frozen=True):
    """The end of a call. The outcome is "failed" only after an error that the description declares definite."""

    outcome: Outcome
    result: Any = None
    error: str = ""


@dataclass(frozen=True)
class ApplicationModel:
    """A consistency model, with the calls that exercise it.

    A client makes a sequence of calls in order, and stops at the first whose outcome is not "ok".

    Attributes:
        checker: The model that checks the history.
        promise: The checker's promise, in the terms of an application.
        write_function: The description's function that changes the state.
        state_type: The type that `read` and the views return, or None if the model has no `read`.
        rival_finish: The calls that a rival makes at the end of a schedule, if its `rival_write` succeeded.
    """

    checker: Model
    promise: str
    write_function: str
    state_type: Any
    rival_finish: tuple[Call, ...] = ()

    @property
    def has_read(self) -> bool:
        return self.state_type is not None

    @property
    def functions(self) -> tuple[str, ...]:
        """The names of the functions that a description must have."""
        return (*(call.function for call in self.write(1)), *(["read"] if self.has_read else []))

    def write(self, number: int) -> tuple[Call, ...]:
        """Return the calls of one complete write. `number` must be positive, and unique in the history."""
        return (*self.rival_write(number), *self.rival_finish)

    def rival_write(self, number: int) -> tuple[Call, ...]:
        """Return the calls that a rival makes while another client's request is held back."""
        return (Call(self.write_function, number),)

    def step_of(self, function: str) -> str:
        """Return the step of a schedule that calls a function of the description."""
        return WRITE if any(call.function == function for call in self.write(1)) else function

    def agree(self, state: Any, view: Any) -> bool:
        """Return whether the results of `read` and of a view describe the same state."""
        return bool(state == view)

    def operation(
        self, id: int | str, client: str, call: Call, reply: Reply, invoke_us: int, return_us: int
    ) -> Operation | None:
        """Return a call's record for the history, or None if the model ignores the call, as it does maintenance."""
        function, argument, reply = self._recorded(call, reply)
        if function not in self.checker.functions:
            return None
        return Operation(
            id=id,
            client=client,
            function=function,
            argument=argument,
            invoke_us=invoke_us,
            return_us=return_us,
            **msgspec.structs.asdict(reply),
        )

    def _recorded(self, call: Call, reply: Reply) -> tuple[str, Any, Reply]:
        """Return the function, the argument and the reply in the checker's terms."""
        return call.function, call.argument, reply


class _TwoPhaseSet(GrowOnlySet):
    """A set from which a value can be removed for good. A value is removed only after its addition has returned."""

    functions: ClassVar = {**GrowOnlySet.functions, "remove": Signature(Value)}

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        removed = sorted({each.argument for each in operations if each.function == "remove"})
        for value in removed:
            yield from islice(self._check_removed(value, operations), 1)
        yield from super().check(
            [
                replace(each, result=[value for value in each.result if value not in removed]) if each.result else each
                for each in operations
                if each.argument not in removed
            ]
        )

    @staticmethod
    def _check_removed(value: int, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        reads = successful(operations, "read")
        removals = [each for each in operations if each.function == "remove" and each.argument == value]
        proofs = [*successful(removals, "remove"), *(read for read in reads if value not in read.result)]
        for read in reads:
            began = [each for each in removals if each.invoke_us < read.latest_us]
            if (copies := read.result.count(value)) > 1:
                yield Anomaly("duplicate", f"#{read.id} has {copies} copies of the value {value}.", (read,))
            elif copies and (proof := next((each for each in proofs if each.latest_us < read.invoke_us), None)):
                text = f"{value} was gone when #{proof.id} returned, but #{read.id} has it."
                yield Anomaly("lost-removal", text, (proof, read))
            elif not copies and all(each.outcome == "failed" for each in began):
                text = f"#{read.id} lacks the value {value}, although no removal of it can have taken effect."
                yield Anomaly("lost-write", text, (*began, read))


class _Set(ApplicationModel):
    def agree(self, state: Any, view: Any) -> bool:
        return sorted(state) == sorted(view)


class _Counter(ApplicationModel):
    """A counter to which only powers of four are added, so that the sum shows how often each addition took effect."""

    def rival_write(self, number: int) -> tuple[Call, ...]:
        return super().rival_write(4 ** (number - 1))

    def _recorded(self, call: Call, reply: Reply) -> tuple[str, Any, Reply]:
        if call.function == "read" and reply.outcome == "ok":
            powers = (4**exponent for exponent in range(reply.result.bit_length()))
            terms = [power for power in powers for _ in range(reply.result // power % 4)]
            reply = Reply("ok", terms if reply.result >= 0 else [reply.result])
        return super()._recorded(call, reply)


class _Append(ApplicationModel):
    def _recorded(self, call: Call, reply: Reply) -> tuple[str, Any, Reply]:
        if call.function not in self.functions:
            return "", None, reply
        if reply.outcome == "ok":
            reply = Reply("ok", [[call.function, "list", reply.result if call.function == "read" else call.argument]])
        return "txn", [[call.function, "list", call.argument]], reply


class _Mutex(ApplicationModel):
    def rival_write(self, number: int) -> tuple[Call, ...]:
        return (Call("acquire"),)  # the rival keeps the lock, so that a second holder shows in the history

    def _recorded(self, call: Call, reply: Reply) -> tuple[str, Any, Reply]:
        if call.function == "recover":  # frees the lock only if the killed client held it
            return (
                "release",
                None,
                Reply("unknown", error="this is `recover`, which may or may not have freed the lock"),
            )
        return super()._recorded(call, reply)


_ONCE: Final = "Each acknowledged write takes effect exactly once, and a write with a definite error never does."
MODELS: Final = {
    "set": _Set(_TwoPhaseSet(), _ONCE, "add", list[int]),
    "register": ApplicationModel(Register(), "A read returns the value of the latest write.", "write", int | None),
    "counter": _Counter(GrowOnlySet(), f"{_ONCE} A sum is shown as the list of its terms.", "add", int),
    "append": _Append(
        AppendLists(Isolation.STRICT_SERIALIZABLE), f"{_ONCE} Writes keep their order.", "append", list[int]
    ),
    "mutex": _Mutex(Mutex(), "At most one client holds the lock at a time.", "acquire", None, (Call("release"),)),
}
