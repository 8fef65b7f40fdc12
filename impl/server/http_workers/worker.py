"""The main program of an HTTP worker.

The arguments are the worker's name and three file descriptors: its channel, the socket on which it receives
connections, and the shared counters. A worker exits when its node does. It ignores signals, because the node decides
how to stop.
"""

import asyncio
import os
import pickle
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from math import ceil
from typing import Any, Final, NoReturn, cast

import structlog
from msgspec.structs import replace
from prometheus_client import Metric

from impl.access.auth.verifier import Verifier
from impl.access.credentials import Identity, KeyRing
from impl.access.iam.directory import Directory
from impl.api.admin.audit import Auditor
from impl.api.admin.limits import subjects_of
from impl.api.admin.middleware import Middleware
from impl.api.http.accepting import ACCEPT_BATCH
from impl.api.http.exchange import METHODS, Operation, Request, Response
from impl.api.http.frontend import Frontend, TrustedProxies
from impl.api.http.listener import listener_without_port
from impl.api.http.router import Router, error_in_json
from impl.api.http.routes import Route
from impl.api.monitoring.metrics import HttpMetrics, ProcessMetrics, frontend_metrics
from impl.api.monitoring.paths import MONITORING
from impl.api.s3.api import S3Api
from impl.base import metrics
from impl.base.background import BackgroundTask
from impl.base.environment import RealClock, RealRandom
from impl.base.errors import OutcomeUnknown
from impl.base.request_scope import DocumentBudget
from impl.base.struct_types import resolve_all
from impl.config.limits import HttpLimits
from impl.config.tls import Certificate, empty_server_context
from impl.host.anonymous_files import anonymous_file
from impl.host.event_loop import run, tune_interpreter
from impl.host.freed_memory import FreedMemory
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.vault import Vault
from impl.origin.definition.configured import default_origin, default_origin_ids
from impl.origin.remote.bucket.fence import Instant
from impl.origin.remote.client.link import Traffic
from impl.server import logging as logs
from impl.server.http_workers import messages, remote
from impl.server.http_workers.bodies import Bodies
from impl.server.http_workers.channel import Call, Channel, NodeNeeded, Piece
from impl.server.http_workers.link import NodeLink
from impl.server.http_workers.messages import RELOADS, Configuration, Report, ToWorker, counters_in, decoder, encode
from impl.server.http_workers.totals import samples_of
from impl.services.admin.rate_limits import RateLimiter
from impl.services.buckets.guard import BucketGuard
from impl.services.buckets.service import Buckets
from impl.services.encryption.service import Encryption
from impl.services.objects.quotas import Quotas
from impl.services.objects.writers import Writers

DOCUMENTS_BYTES_MIN: Final = 32 * 1024 * 1024
_DIVIDED: Final = ("connections_max", "connections_per_address_max", "requests_max", "unread_bytes_max")
_SUMMED: Final = {
    family.name for family in (metrics.RESIDENT_BYTES, metrics.RESIDENT_PEAK_BYTES, metrics.LOOP_DELAY_SECONDS)
}

log = structlog.get_logger(__name__)


class HttpWorker:
    """The HTTP server in a worker process, which serves the client connections that the node hands over."""

    def __init__(self, name: str, link: NodeLink, counters: memoryview, configuration: Configuration) -> None:
        settings = configuration.settings
        self._link = link
        self._counters = counters
        self._configuration = configuration
        self._clock = clock = RealClock()
        self._reloading = asyncio.Lock()
        self._surplus = 0
        self._serves_until = Instant()
        self._bodies = Bodies(link, settings, configuration.workers)
        self._cache = remote.RemoteCache(link)
        self._reported: dict[str, Traffic] = {}
        self._metrics = HttpMetrics()
        self._process = ProcessMetrics(clock)
        self._freed_memory = FreedMemory(clock)
        self.limiter = RateLimiter()
        """A rate limiter that stays empty, because requests with a rate limit are forwarded to the node."""
        self._certificate = Certificate(empty_server_context())
        self._ring = KeyRing()
        s3 = self._s3_api()
        documents_bytes = max(settings.limits.documents_bytes_max // configuration.workers, DOCUMENTS_BYTES_MIN)
        self._frontend = Frontend(
            observer=self._metrics,
            clock=clock,
            limits=settings.limits.http,
            documents=DocumentBudget(documents_bytes, settings.limits.documents_wait_s),
            before_bytes=lambda: None,  # the node writes its trace before it answers a call
            request_id_prefix=f"{configuration.node_id}-{configuration.incarnation}-{name}-",
            proxies=TrustedProxies(settings.access.trusted_proxies) if settings.access.trusted_proxies else None,
        )
        self._render_error = s3.render_http_error if settings.s3.enabled else error_in_json
        router = Router(self._routes(s3), self._frontend, render_error=self._render_error, vital=MONITORING)
        self._listener = listener_without_port(router, configuration.http_server)
        self._apply(configuration)
        self._process.start()
        self._freed_memory.start()

    async def accept(self, connections: socket.socket) -> None:
        """Receive a batch of client connections from the node's socket, and start to serve them.

        Each file descriptor arrives with one byte that says whether the connection uses TLS.
        """
        await self._reload()  # the certificate may be new
        with suppress(BlockingIOError):
            for _ in range(ACCEPT_BATCH):
                has_tls, descriptors, _, _ = socket.recv_fds(connections, 1, 1)
                tls = self._certificate.context if any(has_tls) else None
                for descriptor in descriptors:  # there is none if this process has too many open files
                    self._listener.adopt(socket.socket(fileno=descriptor), tls)

    async def serve(self, message: ToWorker) -> object:
        """Execute a call from the node, and return its result."""
        match message:
            case messages.GetReport():
                self._surplus = message.surplus
                return self._report()
            case messages.LeaveService():
                self._listener.close_after_responses()
            case messages.Drain():
                return await self._listener.drain(message.drain_s)
        return None

    def admit(self, identity: Identity) -> None:
        """Raise NodeNeeded if an identity has a rate limit, because only the node's `RateLimits` can enforce it."""
        if self._configuration.limited and not self._configuration.limited.isdisjoint(subjects_of(identity)):
            raise NodeNeeded

    def _s3_api(self) -> S3Api:
        """Build the S3 API as `Services` does, but on proxies for the node."""
        settings, clock, random = self._configuration.settings, self._clock, RealRandom()
        node: Any = remote.RemoteNode(self._link, self._bodies, self._counters, clock, self._configuration)
        s3, vault = settings.s3, settings.encryption.vault
        self._keys = keys = ClusterKeys(node, self._configuration.master_keys)
        directory = Directory(node, self._ring, keys, clock, random)
        self._verifier = Verifier(self._ring, s3.region, clock, s3.simple_keys, s3.signature_v2, directory, _in_node)
        buckets = Buckets(
            node,
            clock,
            random,
            s3.region,
            directory=directory,
            encryption=Encryption(
                node, keys, random, None if vault is None else Vault(vault), settings.site.signed_since_ms
            ),
            writers=Writers(node, s3.rules),
            quotas=Quotas(node, clock),
            guard=BucketGuard(node, _in_node),
            default_origin=default_origin(settings),
            default_origin_id=default_origin_ids(settings),
        )
        return S3Api(
            buckets,
            cast(Any, self._cache),
            s3,
            self._verifier,
            iam=_in_node,
            logs=cast(Any, remote.RemoteAccessLogs(self._link)),
            of_components={},
            require_servable=remote.require_servable,
        )

    def _routes(self, s3: S3Api) -> tuple[Route, ...]:
        settings = self._configuration.settings
        auditor = Auditor(cast(Any, remote.RemoteAuditLog(self._link)), self._configuration.node_id, self._clock)
        middleware = Middleware(
            auditor, self, audits_objects=settings.audit.objects, filters=self._configuration.response_filters
        )
        # a span has the trace events of its request, which only the node knows
        own = middleware.around(s3.routes()) if settings.s3.enabled and not settings.opentelemetry.endpoint else ()
        others = Route(".*", dict.fromkeys(METHODS, Operation("forwarded", _in_node)))
        return tuple(route.wrapped(partial(self._or_forwarded, s3)) for route in (*own, others))

    def _or_forwarded(self, s3: S3Api, operation: Operation) -> Operation:
        async def handle(request: Request) -> Response:
            if self._counters[RELOADS] != self._configuration.version:
                await self._reload()
            if self._surplus:
                self._surplus -= 1
                request.keep_alive = False
            try:
                if operation.handle is not _in_node and await self._may_serve():
                    return await operation.handle(request)
            except NodeNeeded:
                if remote.HAS_CHANGED.get():
                    log.exception("a worker has made a change, and cannot complete its request", path=request.path)
                    return self._render_error(request, OutcomeUnknown("an unexpected error after the change"))
            with suppress(NodeNeeded):
                await s3.prepare_forwarding(request)
            return await self._link.forward(request)

        return replace(operation, handle=handle)

    async def _may_serve(self) -> bool:
        """Return whether the node has recently found no reason to think that a recovery has replaced the site."""
        if self._configuration.is_replaced:
            return False
        if self._configuration.settings.is_recoverable and not (now := Instant.now(self._clock)).is_before(
            self._serves_until
        ):
            if not await self._link.ask(messages.CheckSite(), bool):
                return False
            self._serves_until = now.plus(messages.SUBLEASE_S)
        return True

    async def _reload(self) -> None:
        async with self._reloading:
            if self._counters[RELOADS] != self._configuration.version:
                self._apply(await configuration_from(self._link))

    def _apply(self, new: Configuration) -> None:
        self._configuration = new
        self._ring.replace(new.access_keys)
        self._keys.keys = new.master_keys
        logs.set_level(new.reloaded.logging.level)
        self._metrics.log_every(new.reloaded.logging.access_every)
        self._frontend.set_limits(_share_of(new.reloaded.limits.http, new.workers))
        if new.pem:
            context = empty_server_context()
            with anonymous_file(new.pem) as file:
                context.load_cert_chain(f"/dev/fd/{file.fileno()}")
            self._certificate.replace(context)

    def _report(self) -> Report:
        families = list(self._collect())
        traffic = {
            name: total.since(self._reported.get(name, Traffic())) for name, total in self._cache.counted.items()
        }
        self._reported = {name: replace(total) for name, total in self._cache.counted.items()}
        return Report(
            connections=len(self._frontend.connections),
            in_flight=self._frontend.in_flight,
            counted=samples_of(family for family in families if family.type != "gauge"),
            gauged=samples_of(family for family in families if family.type == "gauge"),
            traffic={name: new for name, new in traffic.items() if new != Traffic()},
            log=logs.take_recent_lines(),
        )

    def _collect(self) -> Iterator[Metric]:
        yield from self._metrics.collect()
        yield from frontend_metrics(self._frontend)
        yield from self._verifier.stages.collect()
        yield from self._bodies.parts.collect()
        yield metrics.IN_USE.by({("download_bytes",): self._bodies.budget.held_bytes})
        yield from (family for family in self._process.collect() if family.name in _SUMMED)
        cpu_s = sum(os.times()[:2])
        yield from (metrics.CPU_SECONDS.of(cpu_s), metrics.HTTP_WORKER_CPU_SECONDS.of(cpu_s))


async def configuration_from(link: NodeLink) -> Configuration:
    """Fetch the worker's current configuration from the node."""
    configuration: Configuration = pickle.loads(await link.begin(messages.GetConfiguration()).result())
    return configuration


def _share_of(limits: HttpLimits, workers: int) -> HttpLimits:
    return replace(limits, **{name: ceil(getattr(limits, name) / workers) for name in _DIVIDED})


async def _in_node(_: object) -> NoReturn:
    raise NodeNeeded


async def _main(name: str, channel_descriptor: int, connections_descriptor: int, counters_descriptor: int) -> int:
    loop = asyncio.get_running_loop()
    started: asyncio.Future[HttpWorker] = loop.create_future()

    async def serve(call: Call, message: Piece) -> Piece:
        return encode(await (await started).serve(decoder(ToWorker)(message)))

    # without the node, no request can end well, and one that has changed something must not be answered with an error
    channel = Channel(serve, first_number=1, on_lost=lambda: os._exit(0))
    await loop.connect_accepted_socket(lambda: channel, socket.socket(fileno=channel_descriptor))
    link = NodeLink(channel)
    configuration = await configuration_from(link)
    logs.set_up(configuration.settings.logging, configuration.node_id, worker=name)
    resolve_all()
    started.set_result(worker := HttpWorker(name, link, counters_in(counters_descriptor), configuration))
    tune_interpreter()
    connections = socket.socket(fileno=connections_descriptor)
    connections.setblocking(False)
    readable = asyncio.Event()
    loop.add_reader(connections, readable.set)

    async def accept() -> None:
        readable.clear()
        await worker.accept(connections)

    async def until_readable() -> None:
        await readable.wait()

    accepting = BackgroundTask("accepting", accept, until_readable, waits_first=True)
    accepting.start()
    never: asyncio.Future[int] = loop.create_future()  # the process ends when the channel is lost
    return await never


if __name__ == "__main__":
    for ignored in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(ignored, signal.SIG_IGN)
    run(_main(sys.argv[1], *map(int, sys.argv[2:])))
