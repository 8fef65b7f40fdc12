"""The memory that one request holds for documents, under the node's budget (docs/reference/limits.md).

A document is whatever is held whole rather than streamed: a body in JSON or XML, its decoded form, a stored file or
record, a response. The listener opens a scope for each request. Code that is about to hold a document whose size a
client has chosen calls `reserve` first. Everything is released when the response has been sent.

The scope also connects the code that serves a request with its listener: see `claim_share` and `unless_client_leaves`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import Final, Protocol, TypeVar

from impl.base.budget import WAITING_MAX, CappedBudget, Loan
from impl.base.errors import DocumentTooLarge, Overloaded
from impl.base.requester import ARRIVAL, CLIENT, Client
from impl.base.shares import Holder

FREE_BYTES: Final = 128 * 1024
"""The memory that each request may use outside the budget, so that small requests never wait."""
SHARES: Final = 4
"""The divisor that gives one principal's share of the document budget. A single request may hold two shares."""
GRACE_S: Final = 2.0
"""The time after a reservation during which a request's memory cannot be recalled."""
STALLED_S: Final = 10.0
"""The time after which a silent client counts as stalled, so that other requests may take its request's memory."""
JSON_VALUE_BYTES: Final = 80
"""The estimated overhead of each decoded JSON value or name: a small CPython object and the reference to it."""
LISTING_BYTES: Final = 4 * 1024 * 1024
"""The estimated memory for one page of a listing, which has 1,000 entries with long keys and metadata."""
INLINE_PARSE_BYTES_MAX: Final = 8 * 1024
"""The largest XML document or form that is parsed on the event loop, which takes a few milliseconds."""
PARSING_MAX: Final = 16
"""The maximum number of large documents that are queued for the parser thread. Each principal may queue one."""
_PARSER: Final = ThreadPoolExecutor(1, "parser")  # parsing holds the GIL: more threads would only slow the event loop
CANCEL_CHECK_S: Final = 1.0
"""The interval at which a waiting request checks whether its client has disconnected."""

T = TypeVar("T")
Claim = Callable[[Holder], None]


class Peer(Protocol):
    """The client's end of a request: an HTTP connection or a gRPC call."""

    @property
    def waiting_since_s(self) -> float | None:
        """The monotonic time since which the request has waited for its client to send or read, or else None."""

    @property
    def is_cancelled(self) -> bool:
        """Whether the client has disconnected or cancelled the request."""

    def give_way(self) -> None:
        """Fail a request that is waiting for its client, so that other requests can use its resources."""


class DocumentBudget(CappedBudget):
    """A node's memory budget for data that requests hold whole, such as JSON, XML and listings.

    Each reservation waits for at most `wait_s` seconds.
    """

    def __init__(self, bytes_max: int, wait_s: float, waiting_max: int = WAITING_MAX) -> None:
        super().__init__(bytes_max, bytes_max // SHARES, "bytes for documents", waiting_max)
        self.parsing = CappedBudget(PARSING_MAX, 1, "parser slots")
        self.wait_s = wait_s


class RequestScope:
    """The memory reservations of one request, which must be released with `close`.

    Args:
        peer: The client's connection, or None for background work.
        claim: Counts the request against a holder's fair share of the listener's requests, or raises Overloaded.
    """

    __slots__ = ("_held_since_s", "_is_closed", "_loans", "_peer", "_sizes", "_total_bytes", "budget", "claim")

    def __init__(self, budget: DocumentBudget, peer: Peer | None, claim: Claim | None = None) -> None:
        self.budget = budget
        self.claim = claim
        self._peer = peer
        self._sizes: dict[str, int] = {}
        self._total_bytes = 0
        self._loans: dict[str, Loan] = {}  # by principal, which is only an address before authentication
        self._held_since_s = 0.0
        self._is_closed = False

    @property
    def is_cancelled(self) -> bool:
        """Whether the request's client has disconnected or cancelled. Always false for background work."""
        return self._peer is not None and self._peer.is_cancelled

    @property
    def is_closed(self) -> bool:
        """Whether the request has ended. Tasks that it has started may still run in its scope."""
        return self._is_closed

    @property
    def is_abandoned(self) -> bool:
        """Whether the request is still in progress although its client has left."""
        return not self._is_closed and self.is_cancelled

    async def reserve(self, name: str, size_bytes: int) -> None:
        """Reserve memory until the scope closes. Of reservations with the same `name`, only the largest counts.

        Raises:
            DocumentTooLarge: The total is more than one request may hold.
            Overloaded: The memory did not become free in time.
        """
        more_bytes = size_bytes - self._sizes.get(name, 0)
        if more_bytes <= 0 or self._is_closed:
            return
        total_bytes, bytes_max = self._total_bytes + more_bytes, 2 * self.budget.share
        if total_bytes > bytes_max:
            raise DocumentTooLarge(
                f"the request needs {total_bytes} bytes of memory, and may have {bytes_max}; send or ask for less, or "
                "raise limits.documents_bytes_max"
            )
        if total_bytes > FREE_BYTES:
            await self._loan().take(min(more_bytes, total_bytes - FREE_BYTES), self.budget.wait_s)
            self._held_since_s = asyncio.get_running_loop().time()
            if self._is_closed:  # this task has outlived its request
                self.close()
        self._sizes[name] = size_bytes
        self._total_bytes += more_bytes

    def keep_only(self, size_bytes: int) -> bool:
        """Replace all reservations with one for a document that is already in memory, without waiting.

        Returns:
            Whether the budget allows that. If not, the caller must drop the document.
        """
        kept = self._loan()
        if not self.budget.charge(kept, max(size_bytes - FREE_BYTES, 0)):
            return False
        for loan in self._loans.values():
            if loan is not kept:
                loan.give_back()
        self._sizes, self._total_bytes = {}, size_bytes
        self._held_since_s = asyncio.get_running_loop().time()
        return True

    def close(self) -> None:
        """Release all memory."""
        self._is_closed = True
        for loan in self._loans.values():
            loan.give_back()

    def _loan(self) -> Loan:
        if (principal := CLIENT.get().principal) not in self._loans:
            self._loans[principal] = Loan(self.budget, CLIENT.get(), self._recall, self._is_stalled)
        return self._loans[principal]

    def _recall(self) -> bool:
        if self._peer is None or self._peer.waiting_since_s is None or _age_s(self._held_since_s) < GRACE_S:
            return False
        self._peer.give_way()
        return True

    def _is_stalled(self) -> bool:
        since_s = None if self._peer is None else self._peer.waiting_since_s
        return since_s is not None and _age_s(since_s) > STALLED_S


SCOPE: Final[ContextVar[RequestScope | None]] = ContextVar("request_scope", default=None)
"""The scope of the current request, or None in the node's own work, whose size no client controls."""


@contextmanager
def request_scope(
    budget: DocumentBudget, peer: Peer | None = None, claim: Claim | None = None
) -> Iterator[RequestScope]:
    """Make a new `RequestScope` the current one for a `with` block, and release its memory afterwards."""
    token = SCOPE.set(scope := RequestScope(budget, peer, claim))
    try:
        yield scope
    finally:
        scope.close()
        SCOPE.reset(token)


def claim_share(origin_id: str = "") -> None:
    """Count the current request, and the memory that it takes from now on, against its account and this origin.

    Call this after authentication, and before the request has any effect. Raises Overloaded if the account or the
    origin has used up its share of the requests in progress.
    """
    client = CLIENT.get()
    CLIENT.set(client := Client(client.address, client.account, origin_id))
    if (scope := SCOPE.get()) is not None and scope.claim is not None:
        scope.claim(client.holder)


async def unless_client_leaves(wait: Awaitable[T], is_shared: Callable[[], bool] = lambda: False) -> T:
    """Return the result of a wait for an origin, but cancel the wait if it is for a GET or HEAD whose client has left.

    The wait goes on while `is_shared` returns true, which means that other requests need its result. A write is never
    interrupted, not even while it reads. Neither is a task that has outlived the request which started it.

    Raises:
        Overloaded: The wait was cancelled. A client that has closed only its sending side receives this error.
    """
    scope, arrival = SCOPE.get(), ARRIVAL.get()
    if scope is None or arrival is None or arrival.method not in ("GET", "HEAD"):
        return await wait
    loop, interruption = asyncio.get_running_loop(), asyncio.timeout(None)
    watch = ClientWatch(lambda: scope.is_abandoned and not is_shared(), lambda: interruption.reschedule(loop.time()))
    try:
        async with interruption:
            return await wait
    except TimeoutError:
        if not interruption.expired():
            raise
    finally:
        watch.end()
    raise Overloaded("the client closed its connection while the request waited for an origin; keep it open")


class ClientWatch:
    """A timer that polls `has_left` every CANCEL_CHECK_S, and calls `on_left` once when it returns true."""

    def __init__(self, has_left: Callable[[], bool], on_left: Callable[[], None]) -> None:
        self._has_left = has_left
        self._on_left = on_left
        self._timer = asyncio.get_running_loop().call_later(CANCEL_CHECK_S, self._check)

    def end(self) -> None:
        """Cancel the timer, so that `on_left` is no longer called."""
        self._timer.cancel()

    def _check(self) -> None:
        if self._has_left():
            self._on_left()
        else:
            self._timer = asyncio.get_running_loop().call_later(CANCEL_CHECK_S, self._check)


async def reserve(name: str, size_bytes: int) -> None:
    """Reserve memory from the node's document budget until the current request ends.

    Of reservations with the same `name`, only the largest counts. Outside a request, this function does nothing.

    Raises:
        DocumentTooLarge: The total is more than one request may hold.
        Overloaded: The memory did not become free in time.
    """
    if (scope := SCOPE.get()) is not None:
        await scope.reserve(name, size_bytes)


async def reserve_decoded(document: bytes) -> None:
    """Reserve the memory that a JSON document will need once it is decoded, which may be 40 times its size.

    Raises DocumentTooLarge or Overloaded, as `reserve` does.
    """
    values = len(document) - len(document.translate(None, b",:[{"))
    await reserve("decoded body", len(document) + values * JSON_VALUE_BYTES)


async def parsed(document: bytes, parse: Callable[[bytes], T]) -> T:
    """Return `parse(document)`, computed in a shared thread if the document is too large for the event loop.

    Raises:
        Overloaded: The client did not get its turn at that thread in time.
    """
    if len(document) <= INLINE_PARSE_BYTES_MAX:
        return parse(document)
    with ExitStack() as held:
        if (scope := SCOPE.get()) is not None:
            held.callback((place := scope.budget.parsing.loan(lambda: False)).give_back)
            await place.take(1, scope.budget.wait_s)
        return await asyncio.get_running_loop().run_in_executor(_PARSER, parse, document)


def _age_s(since_s: float) -> float:
    return asyncio.get_running_loop().time() - since_s
