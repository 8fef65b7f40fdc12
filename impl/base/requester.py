"""Context variables that identify the current request and its client, so that resources can be shared fairly.

The HTTP layer sets the client's address, and an API sets the account once the request is authenticated. Child tasks
inherit both. The node's own background work has neither.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

import msgspec

from impl.base.shares import Holder


class Client(msgspec.Struct, frozen=True):
    """The identity to which a request's use of shared resources is charged.

    Attributes:
        address: The network from which the connection comes, or "" if it is unknown.
        account: The account that signed the request, or "" if it is unknown.
        origin: The id of the origin of the request's bucket, or "" if the bucket has no origin of its own.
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
        """The name under which the client gets a share of a resource: its account, or "@address" if anonymous."""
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
    """The arrival time, HTTP method and cache status of the current request.

    `at_ms` is the time at which the headers arrived. It is set to 0 once the request is answered, because tasks that
    the request started may outlive it.
    """

    at_ms: int
    method: str = ""
    reads_all: bool = False
    """Whether the request is known to read the whole body of an object."""
    max_age_s: int | None = None
    """The maximum age of cached responses of an origin that the client accepts, if its Cache-Control sets one."""
    list_began_ms: int = 0
    """The time at which the client began the list of which it requests a page, or 0 if the request does not say."""
    has_missed: bool = False
    """Whether the request has had to wait for an origin."""
    on_miss: tuple[Callable[[], None], ...] = ()
    copy_source: str = ""
    """The path of the object that the request copies, or "" if it is not a copy."""
    copy_target: str = ""
    """The path to which the request writes a copy of another object, or ""."""


ARRIVAL: Final[ContextVar[Arrival | None]] = ContextVar("arrival", default=None)
IN_BACKGROUND: Final[ContextVar[bool]] = ContextVar("in_background", default=False)
"""Whether the current work is bulk work, such as a pin or a flush, even if an operator's request waits for it."""


@contextmanager
def in_background() -> Iterator[None]:
    """Make the transfers with origins that the block causes yield to those of clients."""
    token = IN_BACKGROUND.set(True)
    try:
        yield
    finally:
        IN_BACKGROUND.reset(token)


def is_for_client() -> bool:
    """Return whether a client is waiting for the current work, as opposed to a background job."""
    arrival = ARRIVAL.get()
    return arrival is not None and bool(arrival.at_ms) and not IN_BACKGROUND.get()


def current_read() -> Arrival | None:
    """Return the current request's `Arrival` if it is an unanswered GET or HEAD, and otherwise None."""
    arrival = ARRIVAL.get()
    return arrival if arrival and arrival.at_ms and arrival.method in ("GET", "HEAD") else None


def note_copy_source(path: str) -> None:
    """Record that the current request reads the object at this path in order to copy it."""
    if (arrival := ARRIVAL.get()) is not None:
        arrival.copy_source = path


def note_copy_target(path: str) -> None:
    """Record that the current request writes a copy of another object to this path."""
    if (arrival := ARRIVAL.get()) is not None:
        arrival.copy_target = path


def is_copy_target(path: str) -> bool:
    """Return whether the current request writes a copy of another object to this path."""
    return (arrival := ARRIVAL.get()) is not None and arrival.copy_target == path


def is_copy_source(path: str) -> bool:
    """Return whether the current request is an unanswered copy of the object at this path."""
    arrival = ARRIVAL.get()
    return arrival is not None and bool(arrival.at_ms) and arrival.copy_source == path


def requested_max_age_s() -> int | None:
    """Return the `Arrival.max_age_s` of the current request, or None if there is no unanswered GET or HEAD."""
    return arrival.max_age_s if (arrival := current_read()) else None


def note_list_began(at_ms: int) -> int:
    """Record the time at which the current request's client began its list, and return the recorded time.

    If `at_ms` is 0, the list begins with this request, so the time of the request's arrival is recorded.
    """
    if (arrival := ARRIVAL.get()) is not None:
        at_ms = arrival.list_began_ms = at_ms or arrival.at_ms
    return at_ms


def list_age_s(now_ms: int) -> float:
    """Return the seconds since the current request's client began its list.

    If a GET or HEAD has not recorded that time with `note_list_began`, its own arrival counts as the beginning. For all
    other work without a recorded time, such as a background job, the result is infinity.
    """
    if (arrival := ARRIVAL.get()) is None or not arrival.at_ms or not (arrival.list_began_ms or current_read()):
        return math.inf
    return max(now_ms - (arrival.list_began_ms or arrival.at_ms), 0) / 1000


def note_miss() -> None:
    """Record that the current request is a cache miss, and run its `if_missed` callbacks the first time."""
    if (arrival := ARRIVAL.get()) is not None and not arrival.has_missed:
        arrival.has_missed = True
        for count in arrival.on_miss:
            count()


def if_missed(count: Callable[[], None]) -> None:
    """Call `count` once if the current request is a cache miss.

    The call is made at once if the request has already waited for an origin. Otherwise it is made when that first
    happens, which may be while the response's body is being sent.
    """
    if (arrival := ARRIVAL.get()) is None:
        return
    if arrival.has_missed:
        count()
    else:
        arrival.on_miss += (count,)
