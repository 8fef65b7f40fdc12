"""The state that a node's client connections share: limits, counters, a coarse clock and the connection list."""

import itertools
from collections.abc import Callable, Iterable
from email.utils import formatdate
from ipaddress import IPv4Address, IPv6Address, ip_network
from typing import Final, Protocol

import structlog

from impl.access.policy.conditions import address_of
from impl.api.http.admission import Admission, Admitted, InProgress
from impl.api.http.body import Unread
from impl.api.http.exchange import Request
from impl.base.environment import Clock
from impl.base.errors import MalformedRequest
from impl.base.request_scope import DocumentBudget
from impl.config.limits import HttpLimits

SWEEP_S: Final = 1.0

log = structlog.get_logger(__name__)


class TrustedProxies:
    """The networks of the reverse proxies whose X-Forwarded-For and X-Forwarded-Proto headers are believed.

    Other peers may not state a client's address, because policies can depend on it.
    """

    def __init__(self, networks: Iterable[str]) -> None:
        self._networks = tuple(map(ip_network, networks))

    def resolve(self, request: Request) -> None:
        """Set a request's `source_ip` and `is_tls` to those of the real client if a trusted proxy sent it.

        Each proxy appends its peer to X-Forwarded-For. The client is therefore the last entry that is not trusted, and
        may have forged all earlier entries. A malformed entry sets `request.refusal`.
        """
        if not self._trusts(address_of(request.source_ip)):
            return
        if (schemes := request.header(b"x-forwarded-proto")) is not None:
            request.is_tls = all(scheme.strip().lower() == "https" for scheme in schemes.split(","))
            request.tls_version = None  # that of the proxy's connection says nothing about the client's
        for hop in reversed((request.header(b"x-forwarded-for") or request.source_ip).split(",")):
            if (address := address_of(hop.strip())) is None:
                request.refusal = MalformedRequest(f"X-Forwarded-For has {hop[:64]!r}; use addresses without ports")
                return
            request.source_ip = str(address)
            if not self._trusts(address):
                return

    def _trusts(self, address: IPv4Address | IPv6Address | None) -> bool:
        return address is not None and any(address in network for network in self._networks)


class Observer(Protocol):
    """A listener that is notified of every response. `impl/api/monitoring/metrics.py` counts and logs them."""

    def responded(self, request: Request, operation: str, status: int, latency_s: float, sent_bytes: int) -> None:
        """Record a request whose response has ended. `sent_bytes` counts the response's body only."""


class OpenConnection(Admitted, Protocol):
    """An HTTP or gRPC connection, as the frontend manages it."""

    def check_deadlines(self) -> None:
        """Time out a client that is idle, stalled or too slow. The frontend calls this every SWEEP_S seconds."""

    def drain(self) -> None:
        """Close the connection as soon as it has no request in progress, because the node is stopping."""


class Frontend:
    """The state that all clients of a listener share, whether they speak HTTP or gRPC.

    `before_bytes` runs before any byte of a response is sent: the trace events that the response depends on must be
    written by then.
    """

    def __init__(
        self,
        *,
        observer: Observer,
        clock: Clock,
        limits: HttpLimits,
        documents: DocumentBudget,
        before_bytes: Callable[[], None],
        request_id_prefix: str,
        proxies: TrustedProxies | None = None,
    ) -> None:
        self.documents = documents
        self.proxies = proxies
        self.observer = observer
        self.clock = clock
        self.limits = limits
        self.before_bytes = before_bytes
        self.connections = Admission[OpenConnection](limits.connections_max, limits.connections_per_address_max)
        self.unread = Unread(limits.unread_bytes_max)
        self.requests = InProgress(limits.requests_max)
        self.draining = False
        self.now_s = 0.0
        self.common_headers: tuple[tuple[str, str], ...] = ()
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
        """The number of requests in progress."""
        return len(self.requests)

    def next_request_id(self) -> str:
        return f"{self._request_id_prefix}{next(self._request_ids):x}"

    def tick(self) -> None:
        """Update the coarse clock and the Date header, and check all deadlines. Call this every SWEEP_S seconds."""
        self.now_s = self.clock.monotonic_s()
        self.common_headers = ("Date", formatdate(self.clock.now_ms() / 1000, usegmt=True)), ("Server", "amberio")
        for connection in tuple(self.connections):
            try:
                connection.check_deadlines()
            except Exception:  # the other connections must still be checked
                log.exception("connection cut", reason="its time limits cannot be checked")
                self.connections.leave(connection)
                connection.abort()
