"""The composition root: `start_server` makes a whole server from a configuration and an environment.

The program (main.py) and the simulator both call it, and differ only in their `Environment`. It builds the node
(impl/node/runtime.py), the services on the node (services.py), the admin API, the routes and the background jobs. Each
part gets what it depends on as constructor arguments, and nothing runs until all parts exist. To add a background job,
add it to those of `Server.takeover`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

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
from impl.api.admin.log import LogAdmin
from impl.api.admin.membership import MembershipAdmin
from impl.api.admin.middleware import Middleware
from impl.api.admin.nodes import NodesAdmin
from impl.api.admin.origins import OriginsAdmin
from impl.api.admin.recovery import RecoveryAdmin
from impl.api.admin.relay import Relay
from impl.api.admin.sharing import SharingAdmin
from impl.api.admin.traces import TracesAdmin
from impl.api.admin.volumes import VolumesAdmin
from impl.api.console.api import ConsoleApi
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.api.iam.issuer_client import IssuerClient
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.membership import MembershipApi
from impl.api.internal.replica import InternalApi
from impl.api.monitoring.health import Checks, HealthApi, checks_of
from impl.api.monitoring.metrics import metrics_route
from impl.api.native.archive import ArchiveApi
from impl.api.s3.remote import S3Remote
from impl.background import Job, JobGroup, task_metrics
from impl.cluster.secret import Secret
from impl.config.schema import Address
from impl.errors import ConfigError, NotReady
from impl.node.environment import NodeEnvironment
from impl.node.runtime import NodeRuntime, build_node
from impl.node.startup.bootstrap import Uninitialised
from impl.node.startup.opening import open_node
from impl.node.topology import addresses
from impl.server.configuration import NodeConfig
from impl.server.process import Reloads, ServerProcess, StopSignals, first_of
from impl.server.services import Services, master_keys
from impl.services.admin.audit_log import AuditLog
from impl.services.buckets.origins import Attachments
from impl.services.buckets.transfers import Transfers
from impl.services.jobs.delivery import DeliveryClient
from impl.services.jobs.dispatcher import Dispatcher
from impl.services.jobs.upload_metrics import UploadMetrics
from impl.services.recovery.dry_runs import DryRuns
from impl.services.recovery.exposure import Exposures
from impl.services.recovery.layout import Configuration
from impl.services.recovery.service import Checkpoints
from impl.services.recovery.takeover import Takeover
from impl.services.volumes.service import VolumeService
from impl.storage.layout import AUDIT
from impl.trace import SharedTrace
from impl.workers.pool import Workers

log = structlog.get_logger("amberio")


class Listeners(Protocol):
    """How clients and other nodes reach a server: sockets (listeners.py), or the simulator's network."""

    def bootstrapping(self, node: Uninitialised) -> AbstractAsyncContextManager[object]:
        """A context in which other nodes can reach a node that is not initialised yet."""

    async def open(self, server: "Server") -> None:
        """Serve the server's routes, and accept links to its node. Raises ConfigError."""

    def in_flight(self) -> int:
        """The number of requests in progress."""

    def close_after_responses(self) -> None:
        """Keep serving, but close each connection after its next response."""

    async def drain(self, drain_s: float, is_urgent: Callable[[], bool]) -> int:
        """Stop accepting, and wait for requests for `drain_s` or until `is_urgent`. Returns the connections cut."""


@dataclass(frozen=True, kw_only=True)
class Environment:
    """Everything that a server gets from outside."""

    node: NodeEnvironment
    """Clock, randomness, disks and network."""
    listeners: Listeners
    access_keys: KeyRing
    workers: Workers
    issuer_client: IssuerClient
    delivery_client: DeliveryClient
    relay: Callable[[Address, bytes], Awaitable[bytes]]
    """Posts an operation of the admin API to another node, and returns the body of the response."""
    audit_directory: Path | None
    """None keeps the audit log in memory."""
    spool_directory: Path | None
    """For temporary files; None is the system's default."""
    reloads: Reloads
    stop: StopSignals
    examine: Callable[[NodeRuntime], Awaitable[list[Finding]]]
    """Runs the checks of `amberio doctor`."""
    host: Job
    """The background work and the metrics of all the above. It starts last, and closes first."""
    totals: Callable[[Iterable[Metric]], Iterator[Metric]] = iter
    """Adds the metrics of any HTTP workers to those of this process."""


async def start_server(config: NodeConfig, environment: Environment, *, may_migrate: bool = True) -> "Server":
    """Start a server, which may have to wait for other nodes. Data of an older format is migrated if `may_migrate`.

    Raises ConfigError, DiskFull.
    """
    settings, cluster, listeners = config.settings, config.agreed.cluster, environment.listeners
    server: Server

    async def on_bucket(name: str) -> bool:
        return await server.services.buckets.adopt(name)

    context = await open_node(
        settings, cluster, config.me.node_id, environment.node, listeners.bootstrapping, may_migrate
    )
    runtime = await build_node(
        context,
        on_bucket,
        lambda: server.services.buckets.uploads.end_leftovers(),
        lambda sealed, purpose: server.services.keys.open(sealed, purpose),
    )
    built: Job = runtime
    try:
        server = Server(config, environment, runtime)
        built = server.jobs
        server.jobs.start()
        await listeners.open(server)
    except (Exception, asyncio.CancelledError):
        await built.close()
        raise
    return server


class Server(Collector):
    """A node with its services, all of its HTTP `routes`, its background `jobs`, and its metrics."""

    def __init__(self, config: NodeConfig, environment: Environment, runtime: NodeRuntime) -> None:
        settings, node = config.settings, runtime.node
        clock, random = environment.node.clock, environment.node.random
        self._config = config
        self._environment = environment
        self.runtime = runtime
        self.services = services = Services(
            node,
            runtime.cache,
            settings,
            clock=clock,
            random=random,
            access_keys=environment.access_keys,
            workers=environment.workers,
            issuer_client=environment.issuer_client,
            spool_directory=environment.spool_directory,
        )
        environment.reloads.register("master keys", master_keys, services.rotation.take_over, ("encryption.keys",))
        self.attachments = Attachments(services.buckets, runtime.cache, services.keys, runtime.transferrer)
        self.transfers = Transfers(node, self.attachments, runtime.transferrer, clock, settings.limits.request_s)
        self.volumes = VolumeService(node, settings.volumes, clock, random, self._volume_trace())
        self.checkpoints = self._checkpoints()
        self.dry_runs = DryRuns(runtime, self.checkpoints, services.keys)
        log_checks: Checks = {"log": (runtime.log_tier.trouble, "degraded")} if runtime.log_tier else {}
        recovery: Checks = {"recovery": (self._why_closed, "unhealthy")} if settings.site.epoch else {}
        self.health = HealthApi({**checks_of(node), **log_checks, **recovery}, clock)

        self._relay = Relay(node, self._post_to)
        self.audit_log = AuditLog(environment.audit_directory, settings.audit.events_max, clock)
        runtime.rebalancer.relocations.append(self._relocate)
        self.rate_limits = LimitsAdmin(node, services.directory, self._relay, clock)
        admin = self._admin_sections()
        self.routes = self._routes(admin)

        upload_metrics = UploadMetrics(node, runtime.replica, services.s3.upload_meter, clock)
        self.takeover: Takeover = Takeover(
            runtime,
            services.keys,
            JobGroup(self.checkpoints, self.dry_runs, is_enabled=settings.is_recoverable),
            self.transfers,
            services.lifecycle,
            services.access_logs,
            Dispatcher(services.buckets, environment.delivery_client, partial(S3Remote, environment.delivery_client)),
            JobGroup(upload_metrics, is_enabled=settings.jobs.upload_metrics),
            JobGroup(services.table_maintenance, is_enabled=settings.catalog.enabled),
            JobGroup(services.rotation, is_enabled=settings.jobs.key_rotation),
            self.volumes,
            self.audit_log,
            *(section for section in admin if isinstance(section, Job)),
        )
        self.jobs = JobGroup(runtime, self.takeover, environment.host)

    def collect(self) -> Iterator[Metric]:
        """All metrics of the server."""
        services = self.services
        collectors = self.jobs, self.health, services.verifier.stages, services.catalog.metrics
        yield from self._environment.totals(family for each in collectors for family in each.collect())
        yield from task_metrics(self.jobs.all_tasks())

    async def shut_down(self) -> None:
        """Fail the health check while still serving, let requests finish, and close all jobs (see `StopSignals`)."""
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

    def _checkpoints(self) -> Checkpoints:
        """It is built on the parts that wait for it, so they get it afterwards."""
        runtime, services, ring = self.runtime, self.services, self._environment.access_keys
        archive = self._config.settings.archive
        modes: dict[str, str] = {"": archive.mode, **{rule.prefix: rule.mode for rule in archive.rules}}

        def configuration() -> Configuration:
            return Configuration(self._config.shared.configuration, ring.keys.entries() if ring.is_set else None, modes)

        made = Checkpoints(
            runtime, services.keys, services.catalog, self.volumes.untraced, self.transfers, configuration
        )
        if made.is_enabled:
            runtime.node.before_response = made.before_response
            runtime.node.before_logged_removal = made.before_logged_removal
            runtime.tiering.hold_removals(made.before_removal)
            services.rotation.before_retiring = made.release_keys
            services.buckets.guard.before_creation = made.release_name
            self.transfers.before_end = made.release_origin
        if self._config.settings.site.epoch:
            self.volumes.store.fetch_missing = made.fetch_extent
        return made

    def _admin_sections(self) -> Sequence[object]:
        """One object for each class in `impl.api.admin.api.SECTIONS`."""
        settings, environment, services = self._config.settings, self._environment, self.services
        clock, random = environment.node.clock, environment.node.random
        runtime, node, relay = self.runtime, self.runtime.node, self._relay
        durability = DurabilityAdmin(node, runtime.moves, runtime.log_tier, services.keys, services.encryption)
        traces = TracesAdmin(settings.trace, runtime.context.tracer, node, relay, environment.node.disk, clock)

        def problems() -> Sequence[str]:
            found = (*services.rotation.problems(), *durability.problems(), *self.transfers.problems())
            found += (*self.checkpoints.problems(), *runtime.import_pass.problems())
            found += (*runtime.tiering.resolver.endangered(), *traces.problems(), *runtime.disk_operations.problems())
            return [*filter(None, (self.audit_log.trouble, *found, *runtime.tiering.resolver.fenced()))]

        process = ServerProcess(
            self._config.shared.configuration,
            environment.reloads,
            environment.stop,
            self,
            environment.listeners.in_flight,
            problems,
            services.rotation.missing_now,
        )
        nodes = NodesAdmin(node, runtime.healer, runtime.liveness, runtime.rebalancer, process, settings, clock)
        return (
            DescriptionAdmin(),
            IdentityAdmin(node.node_id, settings.s3.region, clock),
            ClusterAdmin(node, nodes, relay, clock, runtime.moves.changes.progress, runtime.upgrades),
            DisksAdmin(runtime.disk_operations, lambda: environment.reloads.settings.node(node.node_id)),
            MembershipAdmin(node.node_id, runtime.moves),
            nodes,
            ExaminationAdmin(partial(environment.examine, runtime)),
            self.rate_limits,
            AuditAdmin(self.audit_log, relay),
            traces,
            VolumesAdmin(self.volumes, relay),
            BucketsAdmin(services.buckets),
            OriginsAdmin(services.buckets, self.attachments, runtime.cache, self.transfers),
            ConfigurationAdmin(node, services.keys, self.attachments, random),
            durability,
            RecoveryAdmin(self.checkpoints, self.dry_runs, Exposures(runtime, self.checkpoints, self.transfers)),
            EncryptionAdmin(node, services.rotation, relay, clock, settings.log.retention_s if runtime.log_tier else 0),
            LifecycleAdmin(services.buckets, services.lifecycle),
            LogAdmin(node, runtime.log_tier, services.catalog, services.rotation, runtime.node.flusher),
            SharingAdmin(services.shares),
        )

    def _routes(self, admin: Sequence[object]) -> tuple[Route, ...]:
        """All routes, audited and rate-limited; and the pages of the console, which are public."""
        config, settings, runtime, node = self._config, self._config.settings, self.runtime, self.runtime.node
        clock, random = self._environment.node.clock, self._environment.node.random
        for_clients = (
            metrics_route((self,)),
            *admin_routes(admin, self._relay),
            *self.health.routes(),
            *ArchiveApi(node, runtime.tiering).routes(),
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
        has_console = settings.console.enabled
        auditor, audits_objects = Auditor(self.audit_log, node.node_id, clock), settings.audit.objects
        middleware = Middleware(auditor, self.rate_limits, audits_objects=audits_objects, has_console=has_console)
        console = ConsoleApi(settings.s3.region, clock, random).routes() if has_console else ()
        routes = self.services.routes(for_clients, for_nodes)
        if settings.site.epoch:
            always = {route.pattern for route in (*self.health.routes(), *for_nodes)}
            routes = tuple(route if route.pattern in always else route.wrapped(self._once_open) for route in routes)
        return (*console, *middleware.around(routes))

    def _once_open(self, operation: Operation) -> Operation:
        async def handle(request: Request) -> Response:
            if reason := self._why_closed():
                return self.services.s3.render_http_error(request, NotReady(reason))
            return await operation.handle(request)

        return replace(operation, handle=handle)

    def _why_closed(self) -> str:
        return self.takeover.step and f"this site is being recovered: {self.takeover.step}"

    async def _post_to(self, node_id: str, body: bytes) -> bytes:
        address = addresses(self._config.settings, self.runtime.node.membership(), [node_id])[node_id]
        return await self._environment.relay(Address(*address), body)

    def _volume_trace(self) -> SharedTrace | None:
        if (file := self._config.settings.volumes.trace_file) is None:
            return None
        try:
            return SharedTrace(self._environment.node.disk.open_to_append(file).write, self._config.me.node_id)
        except OSError as error:
            raise ConfigError(f"volumes.trace_file is {file}: {error.strerror}; name a writable file") from None
