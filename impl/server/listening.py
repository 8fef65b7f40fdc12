"""Opens the HTTP ports of a running node, with the routes of all its APIs."""

from impl.api.http.edge import Edge, refusal_in_json
from impl.api.http.listener import Listener, listen
from impl.api.http.proxies import TrustedProxies
from impl.api.http.routes import HotRoutes, none_hot
from impl.api.http.tornado_seam import TornadoSeam
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.membership import MembershipApi
from impl.api.internal.replica import InternalApi
from impl.api.monitoring.metrics import HttpMetrics
from impl.cluster.handshake import TARGET
from impl.cluster.secret import Secret
from impl.config.cluster import NodeSettings
from impl.config.limits import HttpLimits
from impl.config.tls import Certificate
from impl.environment import RealClock, RealRandom
from impl.node.startup.running import Running
from impl.server import peer_listener
from impl.server.reloading import Reloads
from impl.server.services import Services, all_routes, health_of
from impl.server.start import Start


async def open_ports(
    start: Start, node: Running, services: Services, reloads: Reloads, direct: bool
) -> tuple[Listener, ...]:
    """The listener for clients, and the one for nodes if they have their own port."""
    settings, me, cluster = start.settings, start.me, start.agreed.cluster
    apis, extras, admin = services.apis, services.extras, services.admin
    clock = RealClock()
    metrics = HttpMetrics(settings.logging.access_every)
    door = NodesOnly(Secret(settings.auth.cluster_secret), clock, RealRandom())
    edges: list[Edge] = []

    def in_flight() -> int:
        return sum(edge.in_flight for edge in edges) + len(extras.grpc_metrics.calls)

    membership = MembershipApi(
        me.node_id, node.node.membership, start.shared.with_members, node.liveness, in_flight, door
    )
    collectors = (metrics, health_of(node), reloads, *admin.collectors, *node.collectors)
    admin.process.collectors, admin.process.in_flight = collectors, in_flight
    internal = InternalApi(node.replica, node.healer, door, cluster.wanted.total_slots)
    routes = all_routes(node, apis, (*internal.routes(), *membership.routes(), *admin.relay.routes(door)), collectors)
    routes = extras.with_spans(admin.around(routes), me.node_id, cluster.cluster_id)
    request_ids = f"{me.node_id}-{node.node.incarnation}-"
    if me.peer_bind_addr is not None:
        routes, for_nodes = peer_listener.split(routes)
        hot = HotRoutes(for_nodes) if direct else none_hot
        edges.append(
            peer_listener.edge_for_nodes(
                settings,
                hot,
                for_nodes,
                links=node.rpc,
                observer=metrics,
                before_bytes=node.flush,
                request_id_prefix=f"{request_ids}peer-",
            )
        )
    edge = Edge(
        hot=HotRoutes(routes) if direct else none_hot,
        tornado=TornadoSeam(routes),
        observer=metrics,
        clock=clock,
        limits=settings.limits.http,
        documents=services.documents,
        before_bytes=node.flush,
        gathers=settings.trace.enabled,
        upgrades={} if edges else {TARGET: node.rpc},
        request_id_prefix=request_ids,
        refusal=refusal_in_json if apis.s3 is None else apis.s3.refusal_at_the_edge,
        proxies=TrustedProxies(settings.access.trusted_proxies) if settings.access.trusted_proxies else None,
        vital=peer_listener.MONITORING,
    )
    metrics.watch(edge)
    await extras.start_grpc(edge, routes, health_of(node).is_ready, apis.guard.verifier)
    _follow(reloads, edge, metrics)
    listeners = [await peer_listener.listen_for_nodes(each, settings, me) for each in edges]
    edges.append(edge)
    return await listen(edge, me.bind_addr.host, me.bind_addr.port), *listeners


async def open_further_ports(listener: Listener, me: NodeSettings, certificate: Certificate | None) -> None:
    """Serve clients at the node's addresses for TLS and gRPC, if it has them."""
    if certificate is not None and me.tls_bind_addr is not None:
        await listener.add_tls(me.tls_bind_addr.host, me.tls_bind_addr.port, certificate.context)
    if me.grpc_bind_addr is not None:
        tls = None if certificate is None else certificate.context
        await listener.add_grpc(me.grpc_bind_addr.host, me.grpc_bind_addr.port, tls)


def _follow(reloads: Reloads, edge: Edge, metrics: HttpMetrics) -> None:
    reloads.register("access log", lambda new: new.logging.access_every, metrics.log_every, ("logging.access_every",))
    http_limits = (*HttpLimits.__struct_fields__, "lame_duck_s", "drain_s")
    reloads.register(
        "HTTP limits", lambda new: new.limits.http, edge.set_limits, tuple(f"limits.{name}" for name in http_limits)
    )
