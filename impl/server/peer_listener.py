"""The port for other nodes and operators only, if a node has one (`peer_bind_addr`), so that it can be firewalled.

It serves links between nodes, the internal API, healthz and metrics, with limits that clients cannot exhaust. Without
it, nodes connect to `bind_addr`, where `Edge.vital` and reserved connections keep capacity for them.
"""

import ssl
from collections.abc import Callable, Sequence
from typing import Final

from impl.api.http.edge import Edge, Observer, Upgrade
from impl.api.http.exchange import Operation, Request
from impl.api.http.listener import Listener, listen
from impl.api.http.routes import Route
from impl.api.http.tornado_seam import TornadoSeam
from impl.api.internal.replica import PREFIX
from impl.api.monitoring.health import LIVE, READY
from impl.api.monitoring.metrics import METRICS
from impl.api.native.api import HEALTH
from impl.cluster.handshake import TARGET
from impl.config.cluster import NodeSettings
from impl.config.settings import Settings
from impl.config.tls import peer_context
from impl.environment import RealClock, RealNetwork
from impl.request_scope import DocumentBudget

MONITORING: Final = (HEALTH, LIVE, READY, METRICS)
"""Served on every port, even when there are too many clients."""


def split(routes: Sequence[Route]) -> tuple[tuple[Route, ...], tuple[Route, ...]]:
    """Split the routes into those for clients and those for nodes, if nodes have their own port. Both get health and
    metrics.
    """
    for_nodes = tuple(route for route in routes if route.pattern.startswith(PREFIX))
    of_both = tuple(route for route in routes if route.pattern in MONITORING)
    # Prometheus's default path; on the port for clients, it is a bucket
    aliases = tuple(Route("/metrics", route.operations) for route in of_both if route.pattern == METRICS)
    return tuple(route for route in routes if route not in for_nodes), (*for_nodes, *of_both, *aliases)


def edge_for_nodes(
    settings: Settings,
    hot: Callable[[Request], Operation | None],
    routes: tuple[Route, ...],
    *,
    links: Upgrade,
    observer: Observer,
    before_bytes: Callable[[], None],
    request_id_prefix: str,
) -> Edge:
    """The state that all connections to this port share; `links` takes over those that switch to the nodes' frame
    protocol.
    """
    return Edge(
        hot=hot,
        tornado=TornadoSeam(routes),
        observer=observer,
        clock=RealClock(),
        limits=settings.limits.http,
        documents=DocumentBudget(settings.limits.documents_bytes_max, settings.limits.documents_wait_s),
        before_bytes=before_bytes,
        upgrades={TARGET: links},
        request_id_prefix=request_id_prefix,
        vital=MONITORING,
        upgrades_tls=settings.peer_tls is not None,
    )


async def listen_for_nodes(edge: Edge, settings: Settings, me: NodeSettings) -> Listener:
    """Open the port for other nodes. Raises ConfigError."""
    if me.peer_bind_addr is None:
        return await listen(edge, me.bind_addr.host, me.bind_addr.port)
    tls = _context(settings, is_server=True)
    return await listen(edge, me.peer_bind_addr.host, me.peer_bind_addr.port, "peer_bind_addr", tls)


def network(settings: Settings) -> RealNetwork:
    """The network through which this node connects to others. Raises ConfigError."""
    return RealNetwork(_context(settings, is_server=False))


def _context(settings: Settings, *, is_server: bool) -> ssl.SSLContext | None:
    return None if settings.peer_tls is None else peer_context(settings.peer_tls, is_server=is_server)
