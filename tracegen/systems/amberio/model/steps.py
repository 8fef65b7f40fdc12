"""The steps of a sequence, as values that print as Python source.

A step has nothing in it that a server has chosen, and no absolute time. So a sequence can be shortened, and run again
on any cluster.
"""

import random
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, NamedTuple

DAY_S: Final = 86_400

Document = Mapping[str, Any]
"""Parameters or a response: in boto3's form for AWS's APIs, else as in the API's JSON. Never changed in place."""


@dataclass(frozen=True, slots=True)
class Chosen:
    """A value that the server chose in a step, such as a version id. It is learned from the first response with it."""

    step: int
    name: str

    def __repr__(self) -> str:
        return f"Chosen({self.step}, {self.name!r})"


class Moment(NamedTuple):
    """A time in UTC. The run begins on day 0, and only the step PassDays changes the day. `second` may be a pattern."""

    day: int
    second: Any = 0


@dataclass(frozen=True, slots=True)
class Content:
    """Pseudo-random bytes."""

    seed: int
    size_bytes: int

    def __bytes__(self) -> bytes:
        return _random_bytes(self.seed, self.size_bytes)

    def __repr__(self) -> str:
        return f"Content({self.seed}, {self.size_bytes})"


Caller = str | Chosen
"""An access key id: one from the keys file, or one that a step has created. Or ANONYMOUS."""
ANONYMOUS: Final = "anonymous"
ROOT: Final = "root"
"""The operator's root key, and its account."""
ACCOUNTS: Final = ("alice", "bob")
"""The other accounts in the keys file. Each has a key of its own name."""


class Step:
    """One request or operator action. `operation` is `API:Name`; `number` is unique in its sequence.

    - `via`: how the request is sent and signed, if not in the usual way.
    - `is_concurrent`: it is sent at the same time as the step before it.
    - `at_event`: a concurrent step begins only when nodes have logged so many different kinds of trace events.
    - `is_repeated`: the client drops the first response, and retries as an SDK would.
    """

    def __init__(
        self,
        number: int,
        caller: Caller,
        operation: str,
        /,
        *,
        via: str = "",
        is_concurrent: bool = False,
        at_event: int = 0,
        is_repeated: bool = False,
        **parameters: Any,
    ) -> None:
        self.number = number
        self.caller = caller
        self.operation = operation
        self.api, self.name = operation.split(":")
        self.via = via
        self.is_concurrent = is_concurrent
        self.at_event = at_event
        self.is_repeated = is_repeated
        self.parameters: Document = {name: value for name, value in parameters.items() if value is not None}

    @property
    def arguments(self) -> dict[str, Any]:
        """The keyword arguments that make this step."""
        options = {
            "via": self.via,
            "is_concurrent": self.is_concurrent,
            "at_event": self.at_event,
            "is_repeated": self.is_repeated,
        }
        return {**self.parameters, **{name: value for name, value in options.items() if value}}

    def but(self, **arguments: Any) -> "Step":
        """This step with other arguments; None removes one."""
        return Step(self.number, self.caller, self.operation, **self.arguments | arguments)

    def __repr__(self) -> str:
        named = "".join(f", {name}={value!r}" for name, value in self.arguments.items())
        return f"Step({self.number}, {self.caller!r}, {self.operation!r}{named})"


class Reply(NamedTuple):
    """A decoded response. `error` is its status and code, such as "404 NoSuchKey"; without a body, only the status."""

    document: Any = None
    error: str = ""
    message: str = ""


@lru_cache(maxsize=64)
def _random_bytes(seed: int, size_bytes: int) -> bytes:
    return random.Random(seed).randbytes(size_bytes)
