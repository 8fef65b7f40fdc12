"""How the rule of an operation is written.

    @rule("s3:DeleteBucket")
    def delete_bucket(request: Request) -> None:
        bucket = authorized_bucket(request, "s3:DeleteBucket")
        request.check(not bucket.objects, "409 BucketNotEmpty")
        del request.state.buckets[bucket.name]

A rule changes a copy of the state, and returns the response. If a check has failed, that copy is dropped. AWS does not
say which of several errors comes first, so the server may report any. But `require` ends the rule: a caller who is
denied must not get the errors after it.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final, NamedTuple, NoReturn, TypeVar

from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import ROOT, Chosen, Moment, Step

INVALID: Final = "400 InvalidArgument"
NOT_FOUND: Final = "404 NotFound"

Value = TypeVar("Value")


class Refusal(Exception):
    """Ends a rule. The errors are in its request."""


class Request:
    """A step, and the state that it meets. `request[name]` is a parameter, or None.

    `attempt` distinguishes what the server has chosen in attempts whose response was lost.
    """

    def __init__(self, state: State, step: Step, attempt: str = "", choice: bool = False) -> None:
        self._choice = choice
        self.has_choice = False
        self.state = state
        self.step = step
        self.attempt = attempt
        self.errors: list[str] = []
        self.optional_errors: list[str] = []
        self.otherwise: State | None = None
        """A state that the cluster may have reached by itself, in which the request is tried if it does not fit."""

    def __getitem__(self, name: str) -> Any:
        return self.step.parameters.get(name)

    def given(self, *names: str) -> dict[str, Any]:
        """Those of these parameters that the request has."""
        return {name: value for name, value in self.step.parameters.items() if name in names}

    def inner(self, operation: str, /, **parameters: Any) -> "Request":
        """A request that the server makes for the same caller. Its errors are those of this one."""
        parameters["is_concurrent"] = self.step.is_concurrent
        inner = Request(self.state, Step(self.step.number, self.step.caller, operation, **parameters), self.attempt)
        inner.errors, inner.optional_errors = self.errors, self.optional_errors
        return inner

    def apply(self) -> Any:
        """The response by the rule of its operation."""
        return RULES[self.step.operation].apply(self)

    def try_apply(self) -> Any:
        """The same, or None if it has `errors`."""
        with suppress(Refusal):
            response = self.apply()
        return None if self.errors else response

    def chosen(self, name: str) -> Chosen:
        """A value that the server chooses for this request."""
        return Chosen(self.step.number, name + self.attempt)

    def now(self, name: str = "Time") -> Moment:
        """The time at which the server has served this request."""
        return Moment(self.state.day, self.chosen(name))

    def check(self, holds: object, error: str) -> None:
        """Unless this holds, the request fails: with this error, or with that of another check."""
        if not holds:
            self.errors.append(error)

    def require(self, value: Value | None, error: str) -> Value:
        """The value, if it is true. Otherwise the request fails here."""
        return value or self.fail(error)

    def fail(self, error: str) -> NoReturn:
        """The request fails, with this error or an earlier one."""
        self.errors.append(error)
        raise Refusal

    def either(self) -> bool:
        """Something that only the server knows, such as whether a body is cached. The rule is tried both ways."""
        self.has_choice = True
        return self._choice

    def may_fail(self, error: str) -> None:
        """The manual allows this error, but does not promise it."""
        self.optional_errors.append(error)


RuleFunction = TypeVar("RuleFunction", bound=Callable[[Request], object])
Job = Callable[[Request], Iterable[Step]]
"""Does the background work that is due after a request. Yields reads that show when the server has done it, too."""
ReadBack = Callable[[State], Iterable[Step]]
"""Yields reads that together show one part of the state."""


class Rule(NamedTuple):
    """`is_idempotent`: a retry with the same invocation id gets the first response, and changes nothing."""

    apply: Callable[[Request], object]
    is_read: bool
    is_idempotent: bool


RULES: Final[dict[str, Rule]] = {}
_READS: Final = ("Get", "Head", "List", "Read", "Load", "Select", "Simulate", "Decode")


def rule(*operations: str, is_idempotent: bool = False) -> Callable[[RuleFunction], RuleFunction]:
    """Declare the rule of these operations. One named like a read must not change the state, unless idempotent."""

    def declare(function: RuleFunction) -> RuleFunction:
        for operation in operations:
            assert operation not in RULES, f"{operation} has two rules"
            RULES[operation] = Rule(function, is_read(operation.partition(":")[2]) and not is_idempotent, is_idempotent)
        return function

    return declare


def is_read(name: str) -> bool:
    """Does the name of an operation say that it changes nothing?"""
    return name.startswith(_READS)


def read(operation: str, **parameters: Any) -> Step:
    """A read by the operator that is not part of the sequence."""
    return Step(0, ROOT, operation, **parameters)
