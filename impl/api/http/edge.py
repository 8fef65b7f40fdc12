"""What the connections of a node share: limits, routes, counters, a coarse clock, and the list of them."""

import itertools
from collections.abc import Callable, Collection, Mapping
from email.utils import formatdate
from typing import TYPE_CHECKING, Final, Protocol

import structlog

from impl.api.http.admission import Admission, Client
from impl.api.http.body import Unread
from impl.api.http.exchange import Operation, Request, Response, error_response
from impl.api.http.in_progress import InProgress
from impl.api.http.proxies import TrustedProxies
from impl.config.limits import HttpLimits
from impl.errors import AmberioError
from impl.request_scope import DocumentBudget

if TYPE_CHECKING:
    import asyncio

    from impl.api.http.connection import Connection

SWEEP_S: Final = 1.0

log = structlog.get_logger(__name__)


class Clock(Protocol):
    """The clock functions that this module needs."""

    def now_ms(self) -> int: ...
    def monotonic_s(self) -> float: ...
    async def sleep(self, seconds: float) -> None: ...


class Observer(Protocol):
    """Notified of every answered request: `impl/api/monitoring/metrics.py` counts them and logs a sample."""

    def answered(self, request: Request, operation: str, status: int, latency_s: float, sent_bytes: int) -> None: ...


class TornadoSeam(Protocol):
    """Handles every request that does not take the direct path (`impl/api/http/tornado_seam.py`)."""

    def start(self, connection: "Connection", request: Request) -> None: ...


class OpenConnection(Client, Protocol):
    """A client's connection, whatever it speaks."""

    def check_deadlines(self) -> None: ...
    def drain(self) -> None: ...


Hot = Callable[[Request], Operation | None]
Refusal = Callable[[Request, AmberioError], Response]
Upgrade = Callable[[Request, "asyncio.Transport", bytes], None]
TakeOver = Callable[["asyncio.Transport", str, bytes], None]


def refusal_in_json(request: Request, error: AmberioError) -> Response:
    """The default format of errors."""
    return error_response(error, request.request_id)


class Edge:
    """Shared state of the connections of one node's HTTP server.

    `hot` returns the operation of a request that takes the direct path (None: it goes through Tornado). `before_bytes`
    runs before any byte of an answer is sent: the trace events that the answer depends on must be written by then.
    `upgrades` maps a path to the function that takes over the transport after an HTTP Upgrade. `refusal` renders the
    errors of this layer itself. `vital` are the paths that are served even when there are too many clients; so are
    upgrades. `upgrades_tls`: allow upgrades on TLS connections too. `gathers`: the answers that become ready in one
    iteration of the event loop are sent in the next, so that one write of the trace serves them all.
    """

    def __init__(
        self,
        *,
        hot: Hot,
        tornado: TornadoSeam,
        observer: Observer,
        clock: Clock,
        limits: HttpLimits,
        documents: DocumentBudget,
        before_bytes: Callable[[], None],
        upgrades: Mapping[str, Upgrade],
        request_id_prefix: str,
        refusal: Refusal = refusal_in_json,
        vital: Collection[str] = (),
        upgrades_tls: bool = False,
        proxies: TrustedProxies | None = None,
        gathers: bool = False,
    ) -> None:
        self.gathers = gathers
        self.hot = hot
        self.documents = documents
        self.proxies = proxies
        self.tornado = tornado
        self.observer = observer
        self.clock = clock
        self.limits = limits
        self.before_bytes = before_bytes
        self.upgrades = upgrades
        self.refusal = refusal
        self.vital = frozenset(vital)
        self.upgrades_tls = upgrades_tls
        self.http2: TakeOver | None = None
        """Takes over a connection that speaks HTTP/2, with the client's address and the bytes received so far."""
        self.connections = Admission[OpenConnection](limits.connections_max, limits.connections_per_address_max)
        self.unread = Unread(limits.unread_bytes_max)
        self.requests: InProgress[Connection] = InProgress(limits.requests_max)
        self.draining = False
        self.now_s = 0.0
        self.common_headers = ""
        self._request_ids = itertools.count(1)
        self._request_id_prefix = request_id_prefix
        self.tick()

    def set_limits(self, limits: HttpLimits) -> None:
        """Apply these limits from now on, also to open connections."""
        self.limits = limits
        self.connections.set_bounds(limits.connections_max, limits.connections_per_address_max)
        self.requests.requests_max = limits.requests_max
        self.unread.bytes_max = limits.unread_bytes_max

    @property
    def in_flight(self) -> int:
        """How many requests are in progress."""
        return len(self.requests)

    def next_request_id(self) -> str:
        return f"{self._request_id_prefix}{next(self._request_ids):x}"

    def tick(self) -> None:
        """Called every SWEEP_S: updates the coarse clock and the Date header, and checks all deadlines."""
        self.now_s = self.clock.monotonic_s()
        self.common_headers = f"Date: {formatdate(self.clock.now_ms() / 1000, usegmt=True)}\r\nServer: amberio\r\n"
        for connection in tuple(self.connections):
            try:
                connection.check_deadlines()
            except Exception:  # the others have their limits nevertheless, and this one does not stay without
                log.exception("connection cut", reason="its time limits cannot be checked")
                self.connections.leave(connection)
                connection.abort()
