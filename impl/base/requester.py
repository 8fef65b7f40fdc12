"""The client that a request is served for, so that shared resources can be divided fairly.

The HTTP layer sets the address, and an API sets the account once a request is verified; tasks inherit both. The node's
own background work has neither.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

import msgspec

from impl.base.shares import Holder


class Client(msgspec.Struct, frozen=True):
    """`address` is the network that the connection comes from, `account` the signer of the request; "" if unknown.

    `origin` is the id of the origin of the request's bucket, or "" if the bucket has no origin of its own.
    """

    address: str = ""
    account: str = ""
    origin: str = ""

    @property
    def holder(self) -> Holder:
        """The account and the origin whose fair shares the request uses."""
        return Holder(self.account, self.origin)

    @property
    def principal(self) -> str:
        """Who gets one share of a resource: an account with all its users, or else an address."""
        return self.account or f"@{self.address}"


CLIENT: Final[ContextVar[Client]] = ContextVar("client", default=Client())  # noqa: B039 - it is frozen


def is_account(name: str) -> None:
    """Record that the current request belongs to this account."""
    CLIENT.set(Client(CLIENT.get().address, name))


class ClientRequest(msgspec.Struct):
    """A request to which its client has given an id, for traces. Tasks that it has started may outlive it."""

    id: str
    is_finished: bool = False


CLIENT_REQUEST: Final[ContextVar[ClientRequest | None]] = ContextVar("client_request", default=None)


class Arrival(msgspec.Struct):
    """When the head of the current request arrived. 0 once it is answered: tasks that it started may outlive it."""

    at_ms: int
    method: str = ""
    reads_all: bool = False
    """Whether it is known to read the whole body of an object."""
    has_missed: bool = False
    """Whether the request has had to wait for an origin."""
    on_miss: tuple[Callable[[], None], ...] = ()


ARRIVAL: Final[ContextVar[Arrival | None]] = ContextVar("arrival", default=None)


def current_read() -> Arrival | None:
    """The current request, if it is a GET or HEAD that is not answered yet."""
    arrival = ARRIVAL.get()
    return arrival if arrival and arrival.at_ms and arrival.method in ("GET", "HEAD") else None


def note_miss() -> None:
    """The current request has to wait for an origin."""
    if (arrival := ARRIVAL.get()) is not None and not arrival.has_missed:
        arrival.has_missed = True
        for count in arrival.on_miss:
            count()


def if_missed(count: Callable[[], None]) -> None:
    """Call `count` once if the current request has missed, or when it does: that may be while its body is sent."""
    if (arrival := ARRIVAL.get()) is None:
        return
    if arrival.has_missed:
        count()
    else:
        arrival.on_miss += (count,)
