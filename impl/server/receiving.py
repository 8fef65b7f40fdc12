"""The HTTP server of an uninitialised node, which does not know its disk generation yet."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from impl.api.http.edge import Edge
from impl.api.http.listener import listen
from impl.api.http.tornado_seam import TornadoSeam
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.membership import MembershipApi
from impl.api.internal.uninitialised import nothing_but
from impl.api.monitoring.health import HealthApi
from impl.api.monitoring.metrics import HttpMetrics
from impl.cluster.secret import Secret
from impl.config.cluster import NodeSettings
from impl.config.monitoring import HEALTH
from impl.config.settings import Settings
from impl.environment import RealClock, RealRandom
from impl.node.startup.bootstrap import Uninitialised
from impl.server.peer_listener import edge_for_nodes, listen_for_nodes
from impl.server.sharing import Shared


class _Idle:
    """Stands in for the liveness of a running node: there is nothing to drain."""

    draining = False


@asynccontextmanager
async def receive(
    settings: Settings, me: NodeSettings, shared: Shared, uninitialised: Uninitialised
) -> AsyncIterator[None]:
    """While this context is open, other nodes can reach an uninitialised node, and joining nodes get the configuration.
    Beside health checks, nothing else is served.

    Raises ConfigError if the node's port cannot be opened.
    """
    clock = RealClock()
    door = NodesOnly(Secret(settings.auth.cluster_secret), clock, RealRandom())
    membership = MembershipApi(
        me.node_id, lambda: uninitialised.epochs.current, shared.with_members, _Idle(), lambda: 0, door
    )
    is_disclosed = HEALTH in settings.monitoring.anonymous

    def why() -> str:
        return uninitialised.why if is_disclosed else "the node is starting"

    observer, request_ids = HttpMetrics(settings.logging.access_every), f"{me.node_id}-uninitialised-"
    health = HealthApi({"serving": (why, "unhealthy")}, clock).routes()
    hot = nothing_but((*membership.routes_of_joining(), *health), why)
    edge = edge_for_nodes(
        settings,
        hot,
        (),
        links=uninitialised.rpc,
        observer=observer,
        before_bytes=lambda: None,
        request_id_prefix=request_ids,
    )
    listeners = [await listen_for_nodes(edge, settings, me)]
    if me.peer_bind_addr is not None:
        for_clients = Edge(
            hot=nothing_but(health, why),
            tornado=TornadoSeam(()),
            observer=observer,
            clock=clock,
            limits=edge.limits,
            documents=edge.documents,
            before_bytes=lambda: None,
            upgrades={},
            request_id_prefix=f"{request_ids}client-",
        )
        listeners.append(await listen(for_clients, me.bind_addr.host, me.bind_addr.port))
    try:
        yield
    finally:
        for listener in listeners:
            await listener.drain(0)
