"""The composition root: `start_server` makes a whole server from a configuration and an environment.

The program (main.py) and the simulator both call it, and differ only in their `Environment`. Each part gets what it
depends on as constructor arguments, and nothing runs until all parts exist. They are built in this order:

1. The plain registers (`RequestPath` in impl/node/runtime.py), the access to origins, and the log tier.
2. The checkpoint, which saves the cluster's state at an origin. Its guards say when an action is safe.
3. The stores that ship to origins, and the node on top of them (tiered_node.py).
4. The services (services.py), the node's maintenance, the components (components.py), the admin API and the routes.

To add a background job, add it to `Server._service_jobs`, or to the jobs of its component.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol, TypeVar

import structlog
from msgspec.structs import replace
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.access.credentials import KeyRing
from impl.api.admin.api import DescriptionAdmin, IdentityAdmin, admin_routes
from impl.api.admin.audit import AuditAdmin, Auditor
from impl.api.admin.buckets import BucketsAdmin
from impl.api.admin.cluster import ClusterAdmin
from impl.api.admin.configuration import ConfigurationAdmin
from impl.api.admin.disks import DisksAdmin
from impl.api.admin.durability import DurabilityAdmin
from impl.api.admin.encryption import EncryptionAdmin
from impl.api.admin.examination import ExaminationAdmin, Finding
from impl.api.admin.lifecycle import LifecycleAdmin
from impl.api.admin.limits import LimitsAdmin
from impl.api.admin.membership import MembershipAdmin
from impl.api.admin.middleware import Middleware
from impl.api.admin.nodes import NodesAdmin
from impl.api.admin.origin_events import webhook_route
from impl.api.admin.origins import OriginsAdmin
from impl.api.admin.recovery import RecoveryAdmin
from impl.api.admin.relay import Relay
from impl.api.admin.replaced_site import ReplacedSiteGate
from impl.api.admin.saved_settings import SavedSettingsGate
from impl.api.admin.shipping_index import ShippingIndex
from impl.api.admin.traces import TracesAdmin
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.api.iam.api import late_refusal
from impl.api.iam.issuer_client import IssuerClient
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.membership import MembershipApi
from impl.api.internal.replica import InternalApi
from impl.api.monitoring.health import Checks, HealthApi, checks_of
from impl.api.monitoring.metrics import metrics_route
from impl.api.monitoring.paths import MONITORING
from impl.api.s3.remote import S3Remote
from impl.base import metrics, struct_types
from impl.base.background import Job, JobGroup, task_metrics
from impl.base.errors import AmberioError, NotReady
from impl.cluster.secret import Secret
from impl.components.interface import Component, Host, RunningComponent
from impl.config.schema import Address
from impl.job_processes.pool import Workers
from impl.keys.cluster_keys import ClusterKeys
from impl.node.context import NodeContext
from impl.node.environment import NodeEnvironment
from impl.node.node import Node
from impl.node.runtime import Extensions, NodeRuntime, RequestPath
from impl.node.startup.bootstrap import Uninitialised
from impl.node.startup.opening import open_node
from impl.node.topology import addresses
from impl.origin.access import OriginAccess, open_origins
from impl.origin.exclusive.recovery.import_pass import ImportPass
from impl.origin.exclusive.store import OriginStore
from impl.origin.exclusive.tiering import Tiering
from impl.origin.exclusive.transfer.backfill import Backfill
from impl.origin.exclusive.transfer.on_demand import OnDemandHeads
from impl.origin.exclusive.transfer.transferrer import Transferrer
from impl.origin.pins.service import Pins
from impl.origin.remote.connections import Origins
from impl.origin.remote.environment import OriginEnvironment
from impl.origin.service import CacheService
from impl.protocol.operations import Delete, Mark, Write
from impl.server.components import ADMIN_ENDPOINTS, ADMIN_SECTIONS, lender, open_log, s3_operations, tables
from impl.server.configuration import NodeConfig
from impl.server.process import Reloads, ServerProcess, StopSignals, first_of
from impl.server.services import Services, master_keys
from impl.server.tiered_node import RoutedView, TieredView, log_with
from impl.services.admin.audit_log import AuditLog
from impl.services.buckets.origin_events import EventQueues
from impl.services.buckets.origins import Attachments
from impl.services.buckets.transfers import Transfers
from impl.services.external_log import ExternalLog
from impl.services.jobs.delivery import DeliveryClient
from impl.services.jobs.dispatcher import Dispatcher
from impl.services.jobs.upload_metrics import UploadMetrics
from impl.services.recovery.dry_runs import DryRuns
from impl.services.recovery.exposure import Exposures
from impl.services.recovery.extents import Extents
from impl.services.recovery.guards import CheckpointGuards, NoCheckpoint
from impl.services.recovery.layout import Configuration
from impl.services.recovery.publisher import Publisher
from impl.services.recovery.replacement import ReplacementWatch
from impl.services.recovery.sections import SectionSources
from impl.services.recovery.service import Checkpoints
from impl.services.recovery.takeover import Takeover
from impl.services.recovery.write_through import WriteThrough
from impl.storage.layout import AUDIT

log = structlog.get_logger("amberio")
_Running = TypeVar("_Running", bound=RunningComponent)


class Listeners(Protocol):
    """The interface through which clients and other nodes reach a server.

    The real implementation uses sockets (listeners.py), and the simulator's uses its own network.
    """

    def bootstrapping(self, node: Uninitialised) -> AbstractAsyncContextManager[object]:
        """Return a context manager within which other nodes can reach this node before it is initialised.

        The ports may stay open afterwards, so the caller must go on to call `open` or `close`.
        """

    async def open(self, server: "Server") -> None:
        """Start to serve the server's HTTP routes and to accept peer links. Raises ConfigError if that fails."""

    def in_flight(self) -> int:
        """Return the number of requests in progress."""

    def close_after_responses(self) -> None:
        """Keep serving, but close each connection after its next response."""

    async def drain(self, drain_s: float, is_urgent: Callable[[], bool]) -> int:
        """Stop accepting connections, let requests finish, and return the number of connections that were cut.

        The remaining connections are cut after `drain_s` seconds, or as soon as `is_urgent` returns true.
        """

    async def close(self) -> None:
        """Close all ports and connections. Repeating the call is harmless."""


@dataclass(frozen=True, kw_only=True)
class Environment:
    """The external dependencies of a server, which either the real program or the simulator supplies."""

    node: NodeEnvironment
    """The node's clock, randomness, disks and network."""
    origins: OriginEnvironment
    components: Sequence[Component]
    listeners: Listeners
    access_keys: KeyRing
    workers: Workers
    issuer_client: IssuerClient
    delivery_client: DeliveryClient
    relay: Callable[[Address, bytes], Awaitable[bytes]]
    """A function that posts an encoded admin operation to another node, and returns the response's body."""
    audit_directory: Path | None
    """The directory of the audit log, or None to keep the log in memory."""
    spool_directory: Path | None
    """The directory for temporary files, or None for the system's default."""
    reloads: Reloads
    stop: StopSignals
    examine: Callable[[NodeRuntime, Origins], Awaitable[list[Finding]]]
    """A function that runs the checks of `amberio doctor` on this node."""
    host: Job
    """The job with the environment's own background tasks and metrics. It starts last and closes first."""
    totals: Callable[[Iterable[Metric]], Iterator[Metric]] = iter
    """A function that adds the metrics of any HTTP workers to those of this process."""
    share_marker: Callable[[OriginAccess], Job | None] = lambda _: None
    """A factory for the job that spreads the `needs-archive` marker to new disks (see `OriginMarker.sharing`)."""
    record_keys: Callable[[NodeContext, ClusterKeys], Job | None] = lambda _context, _keys: None
    """A factory for the job that notes the master keys in use on the node's disks (see `KeyRecord`)."""


async def start_server(config: NodeConfig, environment: Environment, *, may_migrate: bool = True) -> "Server":
    """Open a node's disks, build its server, start the background jobs, and return once the server is listening.

    The start may have to wait for other nodes. Data in an older format is migrated only if `may_migrate` is true. Stop
    the server with `Server.shut_down`.

    Raises:
        ConfigError: The configuration, a disk or a port cannot be used.
        DiskFull: A disk has too little space for the node to start.
    """
    settings, cluster, listeners = config.settings, config.agreed.cluster, environment.listeners
    struct_types.resolve_all()
    async with AsyncExitStack() as unless_built:
        unless_built.push_async_callback(listeners.close)
        context = await open_node(
            settings, cluster, config.me.node_id, environment.node, listeners.bootstrapping, may_migrate
        )
        unless_built.push_async_callback(context.close)
        # a replica may need a part from an origin, and finding a bucket's origin takes a read of the replicas
        path: RequestPath = RequestPath(context, lambda name, head: origins.fetcher.source(name, head))
        keys = ClusterKeys(Node(context, path.registers), master_keys(settings))
        origins: OriginAccess = await open_origins(context, environment.origins, path.registers, keys.open)
        unless_built.push_async_callback(origins.resolver.close)
        log_tier = await open_log(environment.components, origins)
        unless_built.push_async_callback(JobGroup(origins.cache, log_tier).close)
        server = Server(config, environment, path, keys, origins, log_tier)
        struct_types.resolve_all()  # Components have imported further modules.
        unless_built.pop_all()
    try:
        await server.runtime.prepare()
        server.jobs.start()
        await listeners.open(server)
    except (Exception, asyncio.CancelledError):
        await server.jobs.close()
        raise
    return server


class Server(Collector):
    """A node with its services, all of its HTTP `routes`, its background `jobs`, and its metrics."""

    def __init__(
        self,
        config: NodeConfig,
        environment: Environment,
        path: RequestPath,
        keys: ClusterKeys,
        origins: OriginAccess,
        log_tier: ExternalLog | None,
    ) -> None:
        settings, context, registers = config.settings, path.context, path.registers
        clock, requests = context.clock, registers.requests
        self._config = config
        self._environment = environment
        self.origins = origins
        self.log_tier = log_tier

        self.checkpoints = checkpoints = self._build_checkpoints(keys)
        guards: CheckpointGuards = checkpoints if checkpoints.is_enabled else NoCheckpoint()

        self.replacement = ReplacementWatch(origins)

        self.tiering = tiering = _build_tiering(origins, guards)
        self.caches = CacheService(context, origins.cache, origins.backlogs, tiering, Pins(origins, tiering))
        self.import_pass = ImportPass(context, origins.resolver, tiering.lookup, requests.coordinator)
        store, before_logging = (
            OriginStore(context, registers, tiering, guards.before_response),
            partial(_before_logging, origins, guards),
        )
        self.node = node = TieredView(context, store, log_with(log_tier, Node(context, store), before_logging))

        self.services = services = self._build_services(keys, guards)
        transferrer = Transferrer(context, tiering, node, requests.reader, requests.lister, requests.coordinator)
        self.attachments = Attachments(
            services.buckets,
            self.caches,
            keys,
            transferrer,
            checkpoints.publisher.markers.mark,
            guards.before_attachment,
        )
        self.transfers = Transfers(
            node, self.attachments, transferrer, clock, settings.limits.request_s, guards.release_origin
        )
        self.dry_runs = DryRuns(origins, checkpoints, keys)
        self.audit_log = AuditLog(environment.audit_directory, settings.audit.events_max, clock, node.node_id)

        self.runtime = runtime = NodeRuntime(path, node, self._extensions(store))
        self.health = self._build_health()

        self._relay = Relay(node, self._post_to)
        self.rate_limits = LimitsAdmin(node, services.directory, self._relay, clock)
        self._origins_admin = OriginsAdmin(services.buckets, self.attachments, self.caches, self.transfers, tiering)
        self.components = self._build_components()
        self.response_filters = [one for each in environment.components for one in each.response_filters(settings)]
        admin = self._admin_sections()
        self.routes = self._routes(admin)

        self.takeover: Takeover = Takeover(origins, node, log_tier, keys, *self._service_jobs(admin))
        imports = (
            tiering.discovery.job(services.buckets.adopt),
            self.import_pass,
            origins.resolver.site.job(),
            Backfill(context, tiering, requests.reader),
            OnDemandHeads(context, tiering, requests.reader),
        )
        markers = environment.share_marker(origins), environment.record_keys(context, keys)
        self.jobs = JobGroup(runtime, log_tier, *imports, *markers, self.takeover, environment.host)

    def component(self, kind: type[_Running]) -> _Running:
        """Return the running component of this class, which must be installed. This is for the simulator."""
        return next(each for each in self.components if isinstance(each, kind))

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics of the server, including those of its HTTP workers."""
        collectors = self.jobs, self.health, self.services.verifier.stages
        families = [family for each in collectors for family in each.collect()]
        in_use = metrics.IN_USE.by({(name,): used for name, used in self.in_use().items()})
        yield from self._environment.totals([*families, in_use])
        yield from task_metrics(self.jobs.all_tasks())

    def in_use(self) -> dict[str, int]:
        """Return the amount of each limited resource that requests hold, by the resource's name.

        On an idle server, any amount above 0 indicates a leak.
        """
        return {**self.runtime.in_use(), "ships": self.tiering.ships()}

    def abandon(self) -> None:
        """Close all files without writing anything more, so that the simulator can imitate a killed process."""
        self.origins.cache.store.abandon()
        self.runtime.context.abandon()

    async def shut_down(self) -> None:
        """Stop the server gracefully.

        The server first fails its health check while it still serves, then lets requests finish, and finally closes all
        jobs. Further signals shorten these steps (see `StopSignals`).
        """
        stop, listeners, failed = self._environment.stop, self._environment.listeners, self.runtime.failed
        limits = self._environment.reloads.settings.limits
        self.services.native.draining = self.runtime.liveness.draining = True
        try:
            if limits.lame_duck_s and not failed.is_set():
                log.info("leaving service", lame_duck_s=limits.lame_duck_s)
                listeners.close_after_responses()
                await first_of(stop.close, failed, timeout_s=limits.lame_duck_s)
            log.info("draining", drain_s=limits.drain_s)
            if cut := await listeners.drain(limits.drain_s, stop.cut.is_set):
                log.warning("connections cut", count=cut)
        finally:
            await self.jobs.close()  # not earlier: a key that is revoked during the drain must stop working, too

    async def _relocate(self, first: Path, others: Sequence[Path]) -> None:
        """Keep temporary files and the audit log on the node's first disk."""
        if self._environment.spool_directory is not None:
            self.services.buckets.quotas.spool_directory = first
        if self._environment.audit_directory is not None and self._config.settings.audit.directory is None:
            await self.audit_log.move_to(first / AUDIT, [other / AUDIT for other in others])

    def _build_checkpoints(self, keys: ClusterKeys) -> Checkpoints:
        origins, context = self.origins, self.origins.context
        unguarded = RoutedView(context, origins.registers, log_with(self.log_tier, origins.node, _only_reads))
        publisher = Publisher(unguarded, origins.resolver, keys, context.clock, context.random, context.tracer)
        sources = SectionSources(origins, unguarded, Extents(unguarded, publisher, context.settings.site.epoch))
        sections = [section for each in self._environment.components for section in each.checkpoint_sections(sources)]
        return Checkpoints(sources, sections, publisher, self.log_tier, keys, self._configuration)

    def _build_services(self, keys: ClusterKeys, guards: CheckpointGuards) -> Services:
        environment, context = self._environment, self.origins.context
        services = Services(
            self.node,
            self.origins.cache,
            self._config.settings,
            keys=keys,
            guards=guards,
            clock=context.clock,
            random=context.random,
            access_keys=environment.access_keys,
            reload_trouble=environment.reloads.trouble,
            s3_operations=s3_operations(environment.components, environment.workers),
            lender=partial(lender, environment.components, self._config.settings, environment.workers),
            issuer_client=environment.issuer_client,
            spool_directory=environment.spool_directory,
        )
        environment.reloads.register("master keys", master_keys, services.rotation.take_over, ("encryption.keys",))
        return services

    def _extensions(self, store: OriginStore) -> Extensions:
        return Extensions(
            views=self.node.stores(),
            copies=store,
            end_uploads=self.services.buckets.uploads.end_leftovers,
            relocations=(self.origins.cache.relocate, self._relocate),
            serve_cache=self.caches.serve,
            jobs=JobGroup(self.origins.cache, self.tiering),
        )

    def _build_health(self) -> HealthApi:
        log_checks: Checks = {"log": (self.log_tier.trouble, "degraded")} if self.log_tier else {}
        recovery: Checks = {"recovery": (self._why_closed, "unhealthy")} if self._config.settings.site.epoch else {}
        reload: Checks = {"reload": (self._environment.reloads.trouble, "degraded")}
        return HealthApi({**checks_of(self.node), **reload, **log_checks, **recovery}, self.runtime.context.clock)

    def _build_components(self) -> list[RunningComponent]:
        environment, services = self._environment, self.services
        host = Host(
            settings=self._config.settings,
            clock=self.runtime.context.clock,
            random=self.runtime.context.random,
            disk=environment.node.disk,
            node=self.node,
            buckets=services.buckets,
            verifier=services.verifier,
            rotation=services.rotation,
            documents=services.documents,
            workers=environment.workers,
            relay=self._relay,
            extents=self.checkpoints.extents,
            write_through=WriteThrough(self.checkpoints, self.origins, self.node),
            replacement=self.replacement,
            log=self.log_tier,
            tables_in=tables(environment.components, services.buckets),
        )
        return [component.build(host) for component in environment.components]

    def _service_jobs(self, admin: Sequence[object]) -> Sequence[Job]:
        """Return the jobs that must not run while the site is being recovered."""
        settings, environment, services, runtime = self._config.settings, self._environment, self.services, self.runtime
        upload_metrics = UploadMetrics(self.node, runtime.replica, services.s3.upload_meter, runtime.context.clock)
        return (
            JobGroup(self.checkpoints, self.dry_runs, self.replacement, is_enabled=settings.is_recoverable),
            self.transfers,
            self.caches.pins,
            self.caches.sampler,
            EventQueues(self.node, self.origins.cache, runtime.context.clock),
            services.lifecycle,
            services.access_logs,
            Dispatcher(services.buckets, environment.delivery_client, partial(S3Remote, environment.delivery_client)),
            JobGroup(upload_metrics, is_enabled=settings.jobs.upload_metrics),
            JobGroup(services.rotation, is_enabled=settings.jobs.key_rotation),
            *self.components,
            self.audit_log,
            *(section for section in admin if isinstance(section, Job)),
        )

    def _configuration(self) -> Configuration:
        """Return the configuration and access keys that the recovery checkpoint saves."""
        default, ring = self.origins.cache.origins.default, self._environment.access_keys
        modes: dict[str, str] = (
            {"": default.mode, **{rule.prefix: rule.mode for rule in default.rules}} if default else {}
        )
        return Configuration(self._config.shared.configuration, ring.keys.entries() if ring.is_set else None, modes)

    def _admin_sections(self) -> Sequence[object]:
        """Return one object for each class in ADMIN_SECTIONS."""
        settings, environment, services = self._config.settings, self._environment, self.services
        clock, random = environment.node.clock, environment.node.random
        runtime, node, relay = self.runtime, self.node, self._relay
        referrers = {kind: listing for each in self.components for kind, listing in each.referrers.items()}
        durability = DurabilityAdmin(node, runtime.moves, self.log_tier, services.keys, services.encryption, referrers)
        traces = TracesAdmin(settings.trace, runtime.context.tracer, node, relay, environment.node.disk, clock)

        def problems() -> Sequence[str]:
            found = (*services.rotation.problems(), *durability.problems(), *self.transfers.problems())
            found += (*self.checkpoints.problems(), *self.import_pass.problems(), environment.reloads.trouble() or "")
            found += (*self.tiering.resolver.endangered(), *traces.problems(), *runtime.disk_operations.problems())
            return [*filter(None, (self.audit_log.trouble, *found, *self.tiering.resolver.fenced()))]

        process = ServerProcess(
            self._config.shared.configuration,
            environment.reloads,
            environment.stop,
            self,
            environment.listeners.in_flight,
            problems,
            services.rotation.missing_now,
            runtime.disk_operations.lacks_disk_of,
        )
        free_bytes = runtime.context.free_space.free_bytes
        nodes = NodesAdmin(
            node, runtime.healer, runtime.liveness, runtime.rebalancer, process, settings, clock, free_bytes=free_bytes
        )
        return (
            DescriptionAdmin(ADMIN_ENDPOINTS),
            IdentityAdmin(node.node_id, settings.s3.region, clock),
            ClusterAdmin(node, nodes, relay, clock, runtime.moves.changes.progress, runtime.upgrades),
            DisksAdmin(runtime.disk_operations, lambda: environment.reloads.settings.node(node.node_id)),
            MembershipAdmin(node.node_id, runtime.moves, lambda: environment.reloads.settings),
            nodes,
            ExaminationAdmin(partial(environment.examine, runtime, self.origins.cache.origins)),
            self.rate_limits,
            AuditAdmin(self.audit_log, relay),
            traces,
            BucketsAdmin(services.buckets, self.caches),
            self._origins_admin,
            ConfigurationAdmin(node, services.keys, self.attachments, random),
            durability,
            RecoveryAdmin(
                self.checkpoints,
                self.dry_runs,
                Exposures(self.origins, node, self.log_tier, self.checkpoints, self.transfers),
            ),
            EncryptionAdmin(
                node, services.rotation, relay, clock, self.log_tier.settings.retention_s if self.log_tier else 0
            ),
            LifecycleAdmin(services.buckets, services.lifecycle),
            *(section for component in self.components for section in component.admin),
        )

    def _routes(self, admin: Sequence[object]) -> tuple[Route, ...]:
        """Return all routes. They are audited and rate-limited, except for the public routes of components."""
        assert all(type(each) in ADMIN_SECTIONS for each in admin), "a section would be neither documented nor tested"
        config, settings, runtime, node = self._config, self._config.settings, self.runtime, self.node
        clock, random = self._environment.node.clock, self._environment.node.random
        for_clients = (
            metrics_route((self,)),
            *admin_routes(admin, self._relay),
            *self.health.routes(),
            *ShippingIndex(node, self.tiering).routes(),
        )
        nodes_only = NodesOnly(Secret(*settings.auth.secrets), clock, random)
        in_flight, shared = self._environment.listeners.in_flight, config.shared.with_members
        for_nodes = (
            *InternalApi(
                runtime.replica, runtime.healer, nodes_only, config.agreed.cluster.wanted.total_slots
            ).routes(),
            *MembershipApi(node.node_id, node.membership, shared, runtime.liveness, in_flight, nodes_only).routes(),
            *self._relay.routes(nodes_only),
        )
        auditor, audits_objects = Auditor(self.audit_log, node.node_id, clock), settings.audit.objects
        middleware = Middleware(auditor, self.rate_limits, audits_objects=audits_objects, filters=self.response_filters)
        public = [route for component in self.components for route in component.public_routes]
        of_components = [route for component in self.components for route in component.routes]
        webhook = webhook_route(self.services.buckets, self.origins.cache)
        routes = self.services.routes(for_clients, (*of_components, *for_nodes, webhook))
        always = {route.pattern for route in (*self.health.routes(), *for_nodes)}
        if settings.is_recoverable:
            site, keys = self.origins.resolver.site, self._environment.access_keys
            gate = ReplacedSiteGate(site, self.replacement, keys, self._render_error)
            saved, exempt = SavedSettingsGate(self.checkpoints, self._render_error), {*always, *MONITORING}
            routes = tuple(
                route if route.pattern in exempt else gate.around(route.wrapped(saved.around)) for route in routes
            )
        if settings.site.epoch:
            routes = tuple(route if route.pattern in always else route.wrapped(self._once_open) for route in routes)
        return (*public, *middleware.around(routes))

    def _render_error(self, request: Request, error: AmberioError) -> Response:
        is_iam = (request.operation or "").startswith("iam_")
        return (late_refusal if is_iam else self.services.s3.render_http_error)(request, error)

    def _once_open(self, operation: Operation) -> Operation:
        async def handle(request: Request) -> Response:
            if reason := self._why_closed():
                return self.services.s3.render_http_error(request, NotReady(reason))
            return await operation.handle(request)

        return replace(operation, handle=handle)

    def _why_closed(self) -> str:
        return self.takeover.step and f"this site is being recovered: {self.takeover.step}"

    async def _post_to(self, node_id: str, body: bytes) -> bytes:
        address = addresses(self._config.settings, self.node.membership(), [node_id])[node_id]
        return await self._environment.relay(Address(*address), body)


def _build_tiering(origins: OriginAccess, guards: CheckpointGuards) -> Tiering:
    cache = origins.cache
    return Tiering(
        origins.context,
        origins.registers,
        origins.resolver,
        origins.fetcher,
        cache.pages,
        cache.store,
        cache.index,
        origins.backlogs,
        guards.before_removal,
    )


async def _before_logging(origins: OriginAccess, guards: CheckpointGuards, path: str, change: Write) -> None:
    assert origins.resolver.default is not None, "a log needs a default origin"
    await origins.resolver.default.refuse_if_fenced()
    if isinstance(change, Delete | Mark):
        await guards.before_logged_removal(path)


async def _only_reads(path: str, change: Write) -> None:
    raise AssertionError(f"the checkpoint only reads the log, but has tried to write {path!r}")
