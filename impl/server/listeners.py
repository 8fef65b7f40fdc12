"""The sockets of a server: HTTP for clients and for other nodes, TLS, and the protocols of components.

A node may have a port for other nodes and operators only (`peer_bind_addr`), so that it can be firewalled. That port
serves links between nodes, the internal API, health and metrics, with limits that clients cannot exhaust. Without it,
nodes connect to `bind_addr`, where `Router.vital` and reserved connections keep capacity for them.

The library of OpenTelemetry is imported only if a collector is configured.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

from msgspec.structs import replace
from prometheus_client import Metric

from impl.api.http.connection import Http2Server
from impl.api.http.exchange import METHODS, Operation, Request, Response
from impl.api.http.frontend import Frontend, TrustedProxies
from impl.api.http.listener import Listener, ServerName, listen
from impl.api.http.router import Router, Upgrade, error_in_json
from impl.api.http.routes import Route
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.membership import MembershipApi
from impl.api.internal.replica import PREFIX
from impl.api.monitoring.health import HealthApi
from impl.api.monitoring.metrics import METRICS, UNINITIALISED, HttpMetrics, frontend_metrics
from impl.api.monitoring.paths import MONITORING
from impl.api.native.guard import ADMIN
from impl.base.background import Job
from impl.base.environment import Clock, Random
from impl.base.errors import NotReady
from impl.base.metrics import CERTIFICATE_EXPIRY
from impl.base.request_scope import DocumentBudget
from impl.base.text import read_text
from impl.cluster.handshake import TARGET, LinkRefused, refusal
from impl.cluster.secret import Secret
from impl.components.interface import Listening, Ports
from impl.config.extras import importing
from impl.config.limits import HttpLimits
from impl.config.monitoring import HEALTH as HEALTH_OPERATION
from impl.config.settings import Settings
from impl.config.tls import Certificate, PeerTls, TlsContext
from impl.host.systemd import report_started
from impl.node.startup.bootstrap import Uninitialised
from impl.server.configuration import NodeConfig, tls_context
from impl.server.http_workers.messages import Configuration
from impl.server.http_workers.pool import HttpWorkers, worker_metrics
from impl.server.process import Reloads
from impl.server.server import Server

_SHOWING_STATE: Final = (ADMIN, "metrics", "internal_admin", "internal_drain")
_STARTING: Final = "the node is starting"


class SocketListeners(Job):
    """The implementation of `Listeners` that serves clients and other nodes on real sockets.

    If `http_workers` is greater than 1, that many worker processes serve the S3 clients.

    Raises:
        ConfigError: The TLS certificate cannot be loaded.
    """

    def __init__(
        self,
        config: NodeConfig,
        reloads: Reloads,
        clock: Clock,
        random: Random,
        http_server: ServerName,
        http_workers: int,
        peer_tls: PeerTls | None,
    ) -> None:
        self._peer_tls = peer_tls
        self._worker_count = http_workers
        self._workers: HttpWorkers | None = None
        self._config = config
        self._settings = settings = config.settings
        self._reloads = reloads
        self._clock = clock
        self._random = random
        self._http_server = http_server
        self._metrics = HttpMetrics(settings.logging.access_every)
        self._frontends: list[Frontend] = []
        self._for_clients: Listener
        self._accepting: dict[str, Listener] = {}
        """The listener that accepts the connections of each open port, by the setting that holds its address."""
        self._of_components: list[Listening] = []
        self._closing = AsyncExitStack()
        self._tls: TlsContext | None = None
        self._certificate: Certificate | None = None
        self._pem = b""
        if settings.tls is not None and config.me.tls_bind_addr is not None:
            self._tls, self._pem = _load_certificate(settings)
            self._certificate = certificate = Certificate(self._tls)

            def use(loaded: tuple[TlsContext, bytes]) -> None:
                certificate.replace(loaded[0])
                self._pem = loaded[1]

            reloads.register("TLS certificate", _load_certificate, use, covers=("tls",))

    @asynccontextmanager
    async def bootstrapping(self, node: Uninitialised) -> AsyncIterator[None]:
        """Open the ports of an uninitialised node, which waits for the other nodes during the `with` block.

        Only peer links, health checks and the configuration for joining nodes are served. Other requests get NotReady.
        After the block, links are refused, but the ports stay open until `open` takes them over. Each response closes
        its connection, so that the client's next request can reach the server.
        """
        settings, me, is_waiting = self._settings, self._config.me, True

        def why() -> str:
            return node.why if is_waiting and HEALTH_OPERATION in settings.monitoring.anonymous else _STARTING

        def link(request: Request, transport: asyncio.Transport, leftover: bytes) -> None:
            if is_waiting:
                node.rpc(request, transport, leftover)
            else:
                transport.write(refusal(LinkRefused("starting", _STARTING)))
                transport.close()

        async def refuse(request: Request) -> Response:
            raise NotReady(why())

        def router(routes: Sequence[Route], name: str, links: Upgrade | None) -> Router:
            others = Route(".*", dict.fromkeys(METHODS, Operation(UNINITIALISED, refuse)))
            metrics = HttpMetrics(settings.logging.access_every)
            return self._plain_router((*routes, others), name, links, metrics, before_bytes=lambda: None)

        nodes_only = NodesOnly(Secret(*settings.auth.secrets), self._clock, self._random)
        shared = self._config.shared.with_members
        membership = MembershipApi(me.node_id, lambda: node.epochs.current, shared, node.liveness, int, nodes_only)
        health = HealthApi({"serving": (why, "unhealthy")}, self._clock).routes()
        try:
            for_nodes = router((*membership.routes_of_joining(), *health), "uninitialised", link)
            (await self._listen(for_nodes, for_nodes=True)).close_after_responses()
            if me.peer_bind_addr is not None:
                for_clients = router(health, "uninitialised-client", None)
                (await self._listen(for_clients, for_nodes=False)).close_after_responses()
            report_started("waiting for the other nodes")  # which may be started only after this one
            yield
        finally:
            is_waiting = False

    async def open(self, server: Server) -> None:
        me, runtime, routes = self._config.me, server.runtime, self._with_spans(server)
        listeners = []
        if self._worker_count > 1:
            routes = tuple(route.wrapped(self._after_reports) for route in routes)
        if me.peer_bind_addr is not None:
            routes, for_nodes = split(routes)
            name = f"{runtime.node.incarnation}-peer"
            router = self._plain_router(for_nodes, name, runtime.rpc, self._metrics, runtime.flush)
            self._frontends.append(router.frontend)
            listeners.append(await self._listen(router, for_nodes=True))
        router = self._client_router(server, routes)
        self._frontends.append(router.frontend)
        ports = Ports(router.frontend, routes, server.health.is_ready, self._closing)
        for component in server.components:
            if listening := await component.listen(ports):
                self._of_components.append(listening)
        http2 = next((each.http2 for each in self._of_components if each.http2), None)
        if self._worker_count > 1:
            self._start_workers(server, router, has_http2=http2 is not None)
        self._for_clients = await self._listen(router, for_nodes=False, http2=http2)
        self.tasks = [each.time_limits for each in (*listeners, self._for_clients)]
        self.tasks += self._workers.tasks if self._workers else ()
        if self._tls is not None and me.tls_bind_addr is not None:
            await self._for_clients.add_tls(me.tls_bind_addr.host, me.tls_bind_addr.port, self._tls)
        if me.grpc_bind_addr is not None:
            await self._for_clients.add_grpc(me.grpc_bind_addr.host, me.grpc_bind_addr.port, self._tls)

    def in_flight(self) -> int:
        at_workers = self._workers.in_flight() if self._workers else 0
        at_components = sum(len(each.calls) for each in self._of_components)
        return sum(frontend.in_flight for frontend in self._frontends) + at_components + at_workers

    def close_after_responses(self) -> None:
        self._for_clients.close_after_responses()
        if self._workers is not None:
            self._workers.close_after_responses()

    async def drain(self, drain_s: float, is_urgent: Callable[[], bool]) -> int:
        others = asyncio.gather(*(each.drain(drain_s) for each in self._of_components))
        cuts = asyncio.gather(*(each.drain(drain_s, is_urgent) for each in (self._for_clients, self._workers) if each))
        return sum((await asyncio.gather(cuts, others))[0])

    async def close(self) -> None:
        """Close all ports, end all calls, and export the remaining spans."""
        await self._closing.aclose()

    def collect(self) -> Iterator[Metric]:
        yield from self._metrics.collect()
        yield from frontend_metrics(self._frontends[-1])  # that of the clients
        yield from self._workers.collect() if self._workers else worker_metrics()
        yield CERTIFICATE_EXPIRY.by({(section,): at_s for section, at_s in self.expiries_s().items()})

    def expiries_s(self) -> dict[str, float]:
        """Return the Unix time at which each certificate in use expires, by configuration section."""
        in_use = {
            "tls": self._certificate.current if self._certificate else None,
            "peer_tls": self._peer_tls.dialling if self._peer_tls else None,
            **{key: context for each in self._of_components for key, context in each.certificates.items()},
        }
        return {section: each.expires_at_s for section, each in in_use.items() if each and each.expires_at_s}

    def totals(self, families: Iterable[Metric]) -> Iterator[Metric]:
        """Return the given metrics with the values of any HTTP workers added."""
        return self._workers.totals(families) if self._workers else iter(families)

    def _start_workers(self, server: Server, router: Router, *, has_http2: bool) -> None:
        ring, node = server.services.directory.ring, server.runtime.node

        def configuration(version: int) -> Configuration:
            return Configuration(
                version=version,
                node_id=node.node_id,
                incarnation=node.incarnation,
                workers=self._worker_count,
                http_server=self._http_server,
                settings=self._settings.without_components(),
                reloaded=self._reloads.settings.without_components(),
                response_filters=server.response_filters,
                pem=self._pem,
                access_keys=ring.keys if ring.is_set else None,
                master_keys=server.services.keys.keys,
                limited=frozenset(server.rate_limits.limiter.limits),
                is_replaced=server.origins.resolver.site.is_replaced,
            )

        self._workers = workers = HttpWorkers(
            self._worker_count, server, router, self._clock, configuration, has_http2=has_http2
        )
        self._reloads.applied.subscribe(workers.reconfigure)
        self._closing.push_async_callback(workers.close)
        workers.start()

    def _after_reports(self, operation: Operation) -> Operation:
        """Wrap an operation that shows requests, metrics or logs, so that it first fetches the workers' reports.

        Other operations are returned unchanged.
        """

        async def handle(request: Request) -> Response:
            if self._workers is not None:
                await self._workers.refresh()
            return await operation.handle(request)

        return replace(operation, handle=handle) if operation.name.startswith(_SHOWING_STATE) else operation

    def _client_router(self, server: Server, routes: tuple[Route, ...]) -> Router:
        settings, me, runtime, metrics = self._settings, self._config.me, server.runtime, self._metrics
        frontend = Frontend(
            observer=metrics,
            clock=self._clock,
            limits=settings.limits.http,
            documents=server.services.documents,
            before_bytes=runtime.flush,
            request_id_prefix=f"{me.node_id}-{runtime.node.incarnation}-",
            proxies=TrustedProxies(settings.access.trusted_proxies) if settings.access.trusted_proxies else None,
        )
        register = self._reloads.register
        register("access log", lambda new: new.logging.access_every, metrics.log_every, ("logging.access_every",))
        limits = tuple(f"limits.{name}" for name in (*HttpLimits.__struct_fields__, "lame_duck_s", "drain_s"))
        register("HTTP limits", lambda new: new.limits.http, frontend.set_limits, limits)
        return Router(
            routes,
            frontend,
            upgrades={TARGET: runtime.rpc} if me.peer_bind_addr is None else {},
            render_error=server.services.s3.render_http_error if settings.s3.enabled else error_in_json,
            vital=MONITORING,
            batches=settings.trace.enabled and settings.trace.traced_share == 1,
        )

    def _plain_router(
        self,
        routes: Sequence[Route],
        name: str,
        links: Upgrade | None,
        metrics: HttpMetrics,
        before_bytes: Callable[[], None],
    ) -> Router:
        """Return a router for a port without client APIs. `links` handles upgrades to the peer protocol."""
        limits = self._settings.limits
        frontend = Frontend(
            observer=metrics,
            clock=self._clock,
            limits=limits.http,
            documents=DocumentBudget(limits.documents_bytes_max, limits.documents_wait_s),
            before_bytes=before_bytes,
            request_id_prefix=f"{self._config.me.node_id}-{name}-",
        )
        upgrades, has_tls = {} if links is None else {TARGET: links}, self._settings.peer_tls is not None
        return Router(routes, frontend, upgrades=upgrades, upgrades_tls=has_tls, vital=MONITORING)

    async def _listen(self, router: Router, *, for_nodes: bool, http2: Http2Server | None = None) -> Listener:
        """Serve the new connections of the port for nodes or for clients with this router, in place of any other."""
        me = self._config.me
        if for_nodes and me.peer_bind_addr is not None:
            name, address, take = "peer_bind_addr", me.peer_bind_addr, None
            tls = None if self._peer_tls is None else self._peer_tls.listening
        else:
            name, address, take, tls = "bind_addr", me.bind_addr, self._workers.take if self._workers else None, None
        self._accepting[name] = listener = await listen(
            router, self._http_server, address.host, address.port, name, tls, http2, take, self._accepting.get(name)
        )
        self._closing.push_async_callback(listener.drain, 0)
        return listener

    def _with_spans(self, server: Server) -> tuple[Route, ...]:
        """Return the server's routes, wrapped to record a span for each request if OpenTelemetry is configured."""
        if not self._settings.opentelemetry.endpoint:
            return server.routes
        with importing("opentelemetry"):
            from impl.api.monitoring.spans import Spans
        spans = Spans(self._settings.opentelemetry, self._config.me.node_id, server.runtime.node.cluster_id)
        self._closing.push_async_callback(asyncio.to_thread, spans.close)
        return spans.around(server.routes)


def split(routes: Sequence[Route]) -> tuple[tuple[Route, ...], tuple[Route, ...]]:
    """Return the routes of the client port and the routes of the peer port. Both include health checks and metrics."""
    for_nodes = tuple(route for route in routes if route.pattern.startswith(PREFIX))
    of_both = tuple(route for route in routes if route.pattern in MONITORING)
    # Prometheus's default path; on the port for clients, it is a bucket
    aliases = tuple(Route("/metrics", route.operations) for route in of_both if route.pattern == METRICS)
    return tuple(route for route in routes if route not in for_nodes), (*for_nodes, *of_both, *aliases)


def _load_certificate(settings: Settings) -> tuple[TlsContext, bytes]:
    """Return the TLS context for serving clients, and its certificates and private key as PEM.

    The PEM bytes are kept for HTTP workers, which may start after the files have been removed.

    Raises:
        ConfigError: The certificate or key is missing or invalid.
    """
    context, files = tls_context(settings), settings.tls
    assert files is not None, "there is a context"
    return context, f"{read_text(files.certificate_file)}\n{read_text(files.key_file)}".encode()
