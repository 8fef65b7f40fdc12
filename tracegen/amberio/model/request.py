"""The interface for writing rules: the functions that predict the response and effect of an operation.

    @rule("s3:DeleteBucket")
    def delete_bucket(request: Request) -> None:
        bucket = authorized_bucket(request, "s3:DeleteBucket")
        request.check(not bucket.objects, "409 BucketNotEmpty")
        del request.state.buckets[bucket.name]

A rule changes a copy of the state, and returns the predicted response. If a check has failed, that copy is dropped. AWS
does not say which of several errors comes first, so `check` lets the rule continue, and the server may report any of
the errors. A failed `require` ends the rule, because a caller who is denied must not get the later errors.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final, NamedTuple, NoReturn, TypeVar

from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import ROOT, Chosen, Document, Moment, Step

INVALID: Final = "400 InvalidArgument"
NOT_FOUND: Final = "404 NotFound"

Value = TypeVar("Value")


class Refusal(Exception):
    """The exception that ends a rule early because its request must fail. The errors are in `Request.errors`."""


class Check(NamedTuple):
    """A check of a permission: the IAM action, the condition keys that the request sets, and the decision."""

    action: str
    keys: Document
    is_allowed: bool


class Request:
    """The argument of a rule: a step, the model state to apply it to, and the errors predicted so far.

    `request[name]` returns a parameter of the step, or None. An error is written like "404 NoSuchKey".

    Args:
        attempt: A suffix for the names of server-chosen values, which keeps those of a lost attempt distinct.
        choice: The value that `either` returns.
        found: The server's successful response, if it is known. Where the server has too many choices to try them all,
            a rule may look at this response to select one of the allowed predictions.
    """

    def __init__(self, state: State, step: Step, attempt: str = "", choice: bool = False, found: Any = None) -> None:
        self.found = found
        self._choice = choice
        self.has_choice = False
        self.state = state
        self.step = step
        self.attempt = attempt
        self.errors: list[str] = []
        self.optional_errors: list[str] = []
        self.checked: list[Check] = []
        """The permissions that the rule has checked so far. Random policies are drawn from them."""
        self.otherwise: State | None = None
        """An alternative state that the cluster may have reached by itself before this request.

        If the response does not match the prediction, the oracle applies the rule again in this state.
        """

    def __getitem__(self, name: str) -> Any:
        return self.step.parameters.get(name)

    def given(self, *names: str) -> dict[str, Any]:
        """Return the named parameters with their values, leaving out any that the step does not have."""
        return {name: value for name, value in self.step.parameters.items() if name in names}

    def inner(self, operation: str, /, **parameters: Any) -> "Request":
        """Return a request for another operation that the server performs on behalf of the same caller.

        The new request is not applied yet. It shares this request's state and errors.
        """
        parameters["is_concurrent"] = self.step.is_concurrent
        inner = Request(self.state, Step(self.step.number, self.step.caller, operation, **parameters), self.attempt)
        inner.errors, inner.optional_errors, inner.checked = self.errors, self.optional_errors, self.checked
        return inner

    def apply(self) -> Any:
        """Run the rule of the step's operation on `state`, and return the predicted response.

        The response and the changes to the state are valid only if `errors` is empty afterwards.

        Raises:
            Refusal: The rule ended early with an error.
        """
        return RULES[self.step.operation].apply(self)

    def try_apply(self) -> Any:
        """Run the step's rule, and return the predicted response, or None if the request has `errors`.

        Unlike `apply`, this method does not raise `Refusal`.
        """
        with suppress(Refusal):
            response = self.apply()
        return None if self.errors else response

    def chosen(self, name: str) -> Chosen:
        """Return a placeholder for a value that the server chooses in this request, such as "VersionId"."""
        return Chosen(self.step.number, name + self.attempt)

    def now(self, name: str = "Time") -> Moment:
        """Return the time of this request: the current day, and a server-chosen second labelled `name`."""
        return Moment(self.state.day, self.chosen(name))

    def check(self, holds: object, error: str) -> None:
        """Record `error` if `holds` is false, and let the rule continue.

        A request with recorded errors must fail, and the server may report any one of them.
        """
        if not holds:
            self.errors.append(error)

    def require(self, value: Value | None, error: str) -> Value:
        """Return `value` if it is true. Otherwise, record `error` and end the rule by raising `Refusal`."""
        return value or self.fail(error)

    def fail(self, error: str) -> NoReturn:
        """Record `error`, and end the rule by raising `Refusal`. The server may also report an earlier error."""
        self.errors.append(error)
        raise Refusal

    def either(self) -> bool:
        """Return an assumed truth value for a fact that only the server knows, such as whether a body is cached.

        The oracle runs the rule once with each value, and accepts both outcomes.
        """
        self.has_choice = True
        return self._choice

    def may_fail(self, error: str) -> None:
        """Allow the server to respond with `error`, without requiring the request to fail.

        Use this for an error that the manual permits but does not promise.
        """
        self.optional_errors.append(error)


RuleFunction = TypeVar("RuleFunction", bound=Callable[[Request], object])
Job = Callable[[Request], Iterable[Step]]
"""A function that applies the background work that is due after a request to the model's state.

A job yields reads whose responses show when the server has done the same work.
"""
ReadBack = Callable[[State], Iterable[Step]]
"""A function that yields the read steps which together reveal one part of the state."""


class Rule(NamedTuple):
    """The model's definition of one operation.

    Attributes:
        apply: The function that changes the request's state and returns the predicted response.
        is_read: Whether the operation leaves the state unchanged.
        is_idempotent: Whether a retry with the same invocation id gets the first response, and changes nothing.
    """

    apply: Callable[[Request], object]
    is_read: bool
    is_idempotent: bool


RULES: Final[dict[str, Rule]] = {}
_READS: Final = ("Get", "Head", "List", "Read", "Load", "Select", "Simulate", "Decode")


def rule(*operations: str, is_idempotent: bool = False) -> Callable[[RuleFunction], RuleFunction]:
    """Return a decorator that registers a function as the model of operations such as "s3:PutObject".

    If an operation is named like a read (see `is_read`), its rule must not change the state, unless `is_idempotent` is
    true.

    Args:
        is_idempotent: Whether a retry with the same invocation id gets the first response, and changes nothing.
    """

    def declare(function: RuleFunction) -> RuleFunction:
        for operation in operations:
            assert operation not in RULES, f"{operation} has two rules"
            RULES[operation] = Rule(function, is_read(operation.partition(":")[2]) and not is_idempotent, is_idempotent)
        return function

    return declare


def is_read(name: str) -> bool:
    """Return whether an operation's name, without its API, begins with a read-only verb such as Get or List."""
    return name.startswith(_READS)


def read(operation: str, **parameters: Any) -> Step:
    """Return a step that reads with the root key. Its number is 0, as it is not part of the generated sequence."""
    return Step(0, ROOT, operation, **parameters)
