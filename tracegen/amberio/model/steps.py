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
"""The parameters of a request, or a response. A document is never changed in place.

It has boto3's form for AWS's APIs, and the form of the API's JSON for the others.
"""


@dataclass(frozen=True, slots=True)
class Chosen:
    """A placeholder for a value that the server chooses, such as `Chosen(5, "VersionId")` for an id from step 5.

    The actual value is learned from the first response that contains it.
    """

    step: int
    name: str

    def __repr__(self) -> str:
        return f"Chosen({self.step}, {self.name!r})"


class Moment(NamedTuple):
    """A time in UTC, as a day of the run and a second of that day. `second` may also be a pattern.

    The run begins on day 0, and only the step `operator:PassDays` changes the day.
    """

    day: int
    second: Any = 0


@dataclass(frozen=True, slots=True)
class Content:
    """A compact description of a pseudo-random body. `bytes(content)` generates the body from the seed."""

    seed: int
    size_bytes: int

    def __bytes__(self) -> bytes:
        return _random_bytes(self.seed, self.size_bytes)

    def __repr__(self) -> str:
        return f"Content({self.seed}, {self.size_bytes})"


Caller = str | Chosen
"""The sender of a step: an access key id from the keys file, one that a step has created, or `ANONYMOUS`."""
ANONYMOUS: Final = "anonymous"
ROOT: Final = "root"
"""The id of the operator's root key, which is also the name of its account."""
ACCOUNTS: Final = ("alice", "bob")
"""The ordinary accounts in the keys file. Each has an access key whose id is the account's name."""


class Step:
    """A request, operator action or fault in a test sequence.

    An example is `Step(1, "alice", "s3:CreateBucket", Bucket="photos")`.

    Args:
        number: The step's unique number in its sequence, or 0 for a request that is not part of the sequence.
        caller: The id of the access key that signs the request.
        operation: The operation, as `API:Name`.
        via: An alternative way to send and sign the request, such as "presigned".
        is_concurrent: Whether the step is sent at the same time as the step before it.
        at_event: The number of different kinds of trace events that nodes must log before a concurrent step begins.
        is_repeated: Whether the client drops the first response, and retries as an SDK would.
        **parameters: The operation's parameters. A parameter whose value is None is left out.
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
        """The keyword arguments that would construct this step again: its parameters and non-default options."""
        options = {
            "via": self.via,
            "is_concurrent": self.is_concurrent,
            "at_event": self.at_event,
            "is_repeated": self.is_repeated,
        }
        return {**self.parameters, **{name: value for name, value in options.items() if value}}

    def but(self, **arguments: Any) -> "Step":
        """Return a copy of this step with the given parameters or options replaced. The value None removes one."""
        return Step(self.number, self.caller, self.operation, **self.arguments | arguments)

    def __repr__(self) -> str:
        named = "".join(f", {name}={value!r}" for name, value in self.arguments.items())
        return f"Step({self.number}, {self.caller!r}, {self.operation!r}{named})"


class Reply(NamedTuple):
    """A decoded response: the `document` of a success, or an `error` and its `message`.

    `error` has the status and the code, such as "404 NoSuchKey", or only the status if the response had no body. It is
    "" on success.
    """

    document: Any = None
    error: str = ""
    message: str = ""


@lru_cache(maxsize=64)
def _random_bytes(seed: int, size_bytes: int) -> bytes:
    return random.Random(seed).randbytes(size_bytes)


def common_prefix(key: str, prefix: str, delimiter: str) -> str:
    """Return the common prefix that stands for a key in an S3 list, or "" if the list shows the key itself."""
    at = key.find(delimiter, len(prefix)) if delimiter else -1
    return key[: at + len(delimiter)] if at >= 0 else ""
