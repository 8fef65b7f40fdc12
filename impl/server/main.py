"""Runs one node: gets its configuration, wires its components, and serves until asked to stop.

If it cannot start (bad configuration, port in use, unknown node, locked data directory), each fault is a line on
standard error. `command_line.py` has the exit codes.
"""

import asyncio
import gc
import os
import signal
import ssl
import sys
import threading
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import msgspec
import structlog
from prometheus_client.registry import Collector

from impl.access.auth import Verifier
from impl.access.iam.directory import Directory
from impl.access.keys_file import LOOKS_EVERY_S, KeysFile
from impl.access.keys_file import read as read_keys
from impl.access.settings import anonymous_access
from impl.api.admin.buckets import BucketsAdmin
from impl.api.admin.configuration import ConfigurationAdmin
from impl.api.admin.encryption import EncryptionAdmin
from impl.api.admin.lifecycle import LifecycleAdmin
from impl.api.admin.volumes import VolumesAdmin
from impl.api.archive import ArchiveApi
from impl.api.encryption.rotation import Rotation
from impl.api.encryption.service import Encryption
from impl.api.guard import Guard
from impl.api.health import HealthApi, checks_of
from impl.api.http.edge import Edge, refusal_in_json
from impl.api.http.limits import HttpLimits
from impl.api.http.listener import Listener, listen
from impl.api.http.proxies import TrustedProxies
from impl.api.http.routes import HotRoutes, Route, none_hot
from impl.api.http.tornado_seam import TornadoSeam
from impl.api.iam.api import IamApi
from impl.api.iceberg.catalog.files import Objects
from impl.api.internal import InternalApi
from impl.api.membership import MembershipApi
from impl.api.metrics import HttpMetrics, ProcessMetrics, metrics_route
from impl.api.native import NativeApi
from impl.api.nodes_only import NodesOnly
from impl.api.ownership import OwnershipApi
from impl.api.s3.api import S3Api
from impl.api.writers import Writers
from impl.background import BackgroundTask, every
from impl.cluster.handshake import TARGET
from impl.cluster.registry.agreement import Agreed, agree, registry_of
from impl.cluster.registry.embedded import Wanted
from impl.cluster.registry.file import EveryDisk
from impl.cluster.secret import Secret
from impl.config.file import Tree, examine, load, read_tree
from impl.config.section import Faults
from impl.config.settings import NodeSettings, Settings
from impl.config.tls import Certificate, PeerTlsSettings, peer_context, server_context
from impl.doors import Clock, RealClock, RealRandom
from impl.errors import AmberioError, ConfigError, InternalError
from impl.host.freed_memory import FreedMemory
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import MasterKeys, configured
from impl.keys.vault import Vault
from impl.node.archiving.importer import no_bucket
from impl.node.life.opening import Doors
from impl.node.life.running import Running
from impl.node.life.start import start_node
from impl.protocol.placement import Site
from impl.server import logging as logs
from impl.server import peer_listener
from impl.server.administration import Administration
from impl.server.block import BlockServer
from impl.server.courier import RealCourier
from impl.server.extras import Extras
from impl.server.lakehouse import Lakehouse
from impl.server.process import NodeProcess
from impl.server.receiving import receive
from impl.server.reloading import Reloads
from impl.server.sharing import Shared, share
from impl.server.stopping import RESTART, StopSignals, first_of
from impl.server.upload_metrics import UploadMetrics
from impl.storage.layout import replacement

YOUNG_OBJECTS_MAX = 10_000
"""With Python's 700, each page of a list would start several searches for cycles, which it has none of."""


class Start(msgspec.Struct, frozen=True):
    """A node to run: its identity, its cluster, and what it sends to joining nodes.

    `reread` reads the configuration again; None if there is no file.
    """

    settings: Settings
    me: NodeSettings
    agreed: Agreed
    shared: Shared
    reread: Callable[[], Settings] | None = None


def from_file(config: Path, node_id: str | None) -> Start:
    """A node with a configuration file."""
    file = config.absolute()
    tree = read_tree(file)
    settings, me = _checked(tree, file, node_id)
    agreed = agree(EveryDisk([disk.path for disk in me.disks]), registry_of(settings.registry), _wanted(settings))
    return Start(settings, me, agreed, share(agreed.cluster, tree), partial(load, file, os.environ))


def _checked(tree: Tree, file: Path, node_id: str | None) -> tuple[Settings, NodeSettings]:
    """The settings of the cluster and of one node; without an id, of its only node.

    Raises ConfigError with all faults, both in the configuration and in the files that it names.
    """
    settings, faults = examine(tree, os.environ, file.name, file)
    faults.gather(lambda: settings.node(node_id))
    _check_files(settings, faults)
    return settings, settings.node(node_id)


def _check_files(settings: Settings, faults: Faults) -> None:
    """Check the files that the settings name, and raise ConfigError with all faults so far."""
    faults.gather(lambda: read_keys(settings.s3.credentials_file))
    if settings.tls is not None and settings.tls.certificate_file.name and settings.tls.key_file.name:
        faults.gather(lambda: _tls_context(settings))
    if (peer_tls := settings.peer_tls) is not None and all(file.name for file in msgspec.structs.astuple(peer_tls)):
        faults.gather(lambda: peer_context(peer_tls, is_server=True))
    faults.raise_any()


def from_cluster(
    url: str,
    node_id: str,
    disks: Sequence[str],
    *,
    secret_file: Path | None,
    peer_tls: PeerTlsSettings | None,
    wait_s: float,
) -> Start:
    """A node that fetches its configuration from another one."""
    from impl.server import joining  # late: a plain start needs no HTTP client

    secret = joining.secret_of(os.environ, secret_file)
    tls = peer_context(peer_tls, is_server=False) if peer_tls else None
    joined = joining.join(url, node_id, disks, secret=secret, environment=os.environ, wait_s=wait_s, tls=tls)
    settings = joined.settings
    _check_files(settings, Faults(joined.source))
    me = settings.node(node_id)
    seed = joining.SeedRegistry(url, joined.shared.record)
    agreed = agree(EveryDisk([disk.path for disk in me.disks]), seed, _wanted(settings))
    if disks:
        joining.keep(joined, me.disks[0].path)
    if joined.notice:
        agreed = msgspec.structs.replace(agreed, notice=joined.notice)
    return Start(settings, me, agreed, joined.shared)


def run(main: Coroutine[Any, Any, int]) -> int:
    """Run on uvloop if it is installed (measured: a third less time in the loop), else on asyncio's own loop."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run(main)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(main)


async def serve(start: Start, direct: bool = True, may_migrate: bool = True, greeting: str = "") -> int:
    """Run the node until it has stopped, in the steps of `StopSignals`. Raises AmberioError if it cannot start.

    `greeting` is printed once the node serves. Returns the exit code: 1 if a disk failed; or RESTART.
    """
    settings, me, cluster = start.settings, start.me, start.agreed.cluster
    log = logs.set_up(settings.logging, me.node_id)
    if start.agreed.notice:
        log.warning("registry", text=start.agreed.notice)
    reloads = Reloads(settings, start.reread, log)
    stop = StopSignals()
    stop.listen(reloads.request)
    reloads.register("log level", lambda new: new.logging.level, logs.set_level, covers=("logging.level",))
    keys = KeysFile(settings.s3.credentials_file)
    reloads.register("keys", lambda new: read_keys(new.s3.credentials_file), keys.take_over, ("s3.credentials_file",))
    _log_anonymous_access(settings, me, log)
    certificate = None
    if settings.tls is not None and me.tls_bind_addr is not None:
        certificate = Certificate(_tls_context(settings))
        reloads.register("TLS certificate", _tls_context, certificate.replace, covers=("tls",))
    doors = Doors(receive=partial(receive, settings, me, start.shared), network=peer_listener.network(settings))
    starting = start_node(settings, cluster, me.node_id, log, doors, may_migrate)
    node = await _unless(stop.leave, _with_remedy(starting, me, log))
    if node is None:
        return 0
    extras, process = Extras(settings), ProcessMetrics(RealClock())
    cluster_keys = ClusterKeys(node.node, _master_keys(settings))
    directory = Directory(node.node, keys.ring, cluster_keys, RealClock(), RealRandom())
    admin = Administration(settings, node, NodeProcess(start.shared.configuration, reloads, stop), directory)
    try:
        writers = Writers(node.node, settings.s3.rules)
        rotation = Rotation(
            node.node, cluster_keys, RealClock(), settings.encryption.rotation_grace_s, writers.outboxes
        )
        node.collectors += (rotation,)
        reloads.register("master keys", _master_keys, rotation.take_over, covers=("encryption.keys",))
        vault = None if settings.encryption.vault is None else Vault(settings.encryption.vault)
        encryption = Encryption(node.node, cluster_keys, RealRandom(), vault)
        api = NativeApi(node.node, encryption, writers)
        verifier = Verifier(keys.ring, settings.s3.region, settings.s3.simple_keys, settings.s3.signature_v2, directory)
        iam = IamApi(node.node, verifier, settings.access.oidc_issuers)
        s3 = S3Api(
            node.node, settings.s3, verifier, RealClock(), iam=iam.handle, encryption=encryption, writers=writers
        )
        node.run(s3.jobs(RealCourier()))
        node.run(UploadMetrics(node, s3.upload_meter, RealClock()))
        lakehouse = Lakehouse(Objects(writers, encryption, s3.bucket_guard, RealRandom()), verifier, settings)
        node.run(lakehouse)
        quotas = s3.buckets.quotas
        guard = Guard(
            node.node, verifier, RealClock(), settings.native, settings.monitoring, s3.bucket_guard, quotas=quotas
        )
        block = BlockServer(settings, node.node)
        node.collectors += (block.service, verifier.stages)
        admin_routes = admin.routes(
            VolumesAdmin(block.service, admin.relay),
            BucketsAdmin(node.node, quotas, RealRandom()),
            ConfigurationAdmin(node.node, cluster_keys, RealRandom()),
            EncryptionAdmin(rotation),
            LifecycleAdmin(s3.buckets),
            lakehouse.admin,
        )
        apis = ClientApis(api, s3 if settings.s3.enabled else None, guard, admin_routes, lakehouse.routes)
        await block.listen()
        listener, *for_nodes = await _listen(
            start, node, apis, reloads, direct, extras=extras, process=process, admin=admin
        )
        if certificate is not None and me.tls_bind_addr is not None:
            await listener.add_tls(me.tls_bind_addr.host, me.tls_bind_addr.port, certificate.context)
        if me.grpc_bind_addr is not None:
            tls = None if certificate is None else certificate.context
            await listener.add_grpc(me.grpc_bind_addr.host, me.grpc_bind_addr.port, tls)
        node.serve_buckets(s3.adopt_bucket if settings.s3.enabled else no_bucket, s3.end_uploads)
        gc.freeze()  # these objects live as long as the process: the garbage collector can skip them
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        (log if greeting else structlog.get_logger(logs.SHOWN)).info(
            "serving", address=str(me.bind_addr), cluster_id=cluster.cluster_id, incarnation=node.node.incarnation
        )
        if greeting:
            print(greeting, flush=True)
        beside = _beside(reloads, keys, process, RealClock())
        beside += (rotation.task, admin.task)
        beside += block.service.tasks
        for task in beside:
            task.start()
        node.background.watch(*beside, *(each.time_limits for each in (listener, *for_nodes)))
        await first_of(stop.leave, node.failed)
        api.draining = node.liveness.draining = True
        limits = reloads.settings.limits
        if not node.failed.is_set() and limits.lame_duck_s:
            log.info("leaving service", lame_duck_s=limits.lame_duck_s)
            listener.close_after_answers()
            await first_of(stop.close, node.failed, timeout_s=limits.lame_duck_s)
        log.info("draining", drain_s=limits.drain_s)
        cut, *_ = await asyncio.gather(
            listener.drain(limits.drain_s, stop.cut.is_set), extras.drain(limits.drain_s), block.close(limits.drain_s)
        )
        if cut:
            log.warning("connections cut", count=cut)
        for task in beside:  # not earlier: a key revoked during the shutdown must stop working, too
            await task.close()
        for other in for_nodes:
            await other.drain(0)
    finally:
        await extras.close()
        await admin.close()
        await node.close()
    log.info("stopped")
    return 1 if node.failed.is_set() else RESTART if stop.restarts else 0


def _beside(reloads: Reloads, keys: KeysFile, process: ProcessMetrics, clock: Clock) -> tuple[BackgroundTask, ...]:
    """The background tasks of the process, beside those of the node."""

    async def follow_keys() -> None:
        await keys.look(reloads.settings.s3.credentials_file, lambda: reloads.reload("keys"))

    memory = FreedMemory(clock)
    return (
        BackgroundTask("reloading", reloads.reload, reloads.until_requested, rests_first=True),
        BackgroundTask("keys", follow_keys, every(clock, LOOKS_EVERY_S), rests_first=True),
        BackgroundTask("freed memory", memory.look, memory.rest, rests_first=True),
        BackgroundTask("loop delay", process.measure_delay, every(clock, 0), rests_first=False),
    )


def _master_keys(settings: Settings) -> MasterKeys:
    return configured(settings.encryption, settings.auth.cluster_secret)


def _tls_context(settings: Settings) -> ssl.SSLContext:
    if settings.tls is None:
        raise ConfigError("tls is missing, but this node serves TLS; restart it to end that")
    return server_context(settings.tls)


def _log_anonymous_access(settings: Settings, me: NodeSettings, log: structlog.stdlib.BoundLogger) -> None:
    sections = (("native", settings.native.anonymous), ("s3", settings.s3.enabled and settings.s3.anonymous))
    if opened := [name for name, is_open in sections if is_open]:
        addresses = [address for address in (me.bind_addr, me.tls_bind_addr, me.grpc_bind_addr) if address is not None]
        is_exposed, text = anonymous_access(opened, [(address.host, str(address)) for address in addresses])
        (log.warning if is_exposed else log.info)("anonymous access", text=text)


async def _with_remedy(
    starting: Coroutine[Any, Any, Running], me: NodeSettings, log: structlog.stdlib.BoundLogger
) -> Running:
    """Wait until the node has started. If its disks are damaged in an unforeseen way, the error says what to do."""
    try:
        return await starting
    except InternalError as error:
        reason = str(error)
    except AmberioError:
        raise
    except Exception as error:
        log.exception("start failed")
        reason = f"the node cannot start from what is on its disks: {error!r}"
    raise ConfigError(f"{reason}; {replacement(*(disk.path for disk in me.disks))}")


async def _unless(stopped: asyncio.Event, starting: Coroutine[Any, Any, Running]) -> Running | None:
    """Wait until the node has started, which may take until other nodes have; None if it is asked to stop first."""
    started, stop = asyncio.ensure_future(starting), asyncio.ensure_future(stopped.wait())
    await asyncio.wait((started, stop), return_when=asyncio.FIRST_COMPLETED)
    stop.cancel()
    if not started.done():
        started.cancel()
        await asyncio.wait((started,))
    return None if started.cancelled() else started.result()


@dataclass(frozen=True)
class ClientApis:
    """The APIs for clients. `guard` authorises all but the lakehouse and S3, which is None if it is disabled."""

    native: NativeApi
    s3: S3Api | None
    guard: Guard
    admin: Sequence[Route] = ()
    lakehouse: Sequence[Route] = ()


def all_routes(
    node: Running, apis: ClientApis, for_nodes: Sequence[Route], collectors: Sequence[Collector]
) -> tuple[Route, ...]:
    """All routes of the node. Client routes are guarded, or, like S3, check access themselves; nodes authenticate each
    other.

    `integration/test_strangers.py` requests each of them without the right to.
    """
    ownership = OwnershipApi(node.node, apis.guard.verifier, RealClock())
    for_clients = (*apis.native.routes(), *ownership.routes(), metrics_route(collectors))
    for_clients += tuple(apis.admin)
    for_clients += _health(node).routes()
    if node.tiering is not None:
        for_clients += ArchiveApi(node.node, node.tiering).routes()
    return (
        *apis.guard.guarded(for_clients),
        *apis.lakehouse,
        *for_nodes,
        *(apis.s3.routes() if apis.s3 is not None else ()),
    )


def _health(node: Running) -> HealthApi:
    return HealthApi(checks_of(node.node), RealClock())


async def _listen(
    start: Start,
    node: Running,
    apis: ClientApis,
    reloads: Reloads,
    direct: bool,
    *,
    extras: Extras,
    process: ProcessMetrics,
    admin: Administration,
) -> tuple[Listener, ...]:
    """The listener for clients, and the one for nodes if they have their own port."""
    settings, me, cluster = start.settings, start.me, start.agreed.cluster
    clock = RealClock()
    metrics = HttpMetrics(settings.logging.access_every)
    door = NodesOnly(Secret(settings.auth.cluster_secret), clock, RealRandom())
    edges: list[Edge] = []

    def in_flight() -> int:
        return sum(edge.in_flight for edge in edges) + len(extras.grpc_metrics.calls)

    membership = MembershipApi(
        me.node_id, node.node.membership, start.shared.with_members, node.liveness, in_flight, door
    )
    collectors = (metrics, process, extras.grpc_metrics, _health(node), reloads, *admin.collectors, *node.collectors)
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
        before_bytes=node.flush,
        upgrades={} if edges else {TARGET: node.rpc},
        request_id_prefix=request_ids,
        refusal=refusal_in_json if apis.s3 is None else apis.s3.refusal_at_the_edge,
        proxies=TrustedProxies(settings.access.trusted_proxies) if settings.access.trusted_proxies else None,
        vital=peer_listener.MONITORING,
    )
    metrics.watch(edge)
    await extras.start_grpc(edge, routes, _health(node).is_ready)
    reloads.register("access log", lambda new: new.logging.access_every, metrics.log_every, ("logging.access_every",))
    http_limits = (*HttpLimits.__struct_fields__, "lame_duck_s", "drain_s")
    reloads.register(
        "HTTP limits", lambda new: new.limits.http, edge.set_limits, tuple(f"limits.{name}" for name in http_limits)
    )
    listeners = [await peer_listener.listen_for_nodes(each, settings, me) for each in edges]
    edges.append(edge)
    return await listen(edge, me.bind_addr.host, me.bind_addr.port), *listeners


def _wanted(settings: Settings) -> Wanted:
    return Wanted(
        namespace=settings.registry.namespace,
        sites=tuple(
            Site(node.node_id, node.rack, sum(disk.weight for disk in node.disks))
            for node in settings.nodes
            if not node.is_added
        ),
        factor=settings.replication.factor,
        min_write_replicas=settings.replication.min_write_replicas,
        total_slots=settings.replication.total_slots,
    )


def leave(code: int) -> NoReturn:
    """Exit without waiting for threads that are blocked by a silent archive. For RESTART, run the program again."""
    if code == RESTART:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    for late in (signal.SIGTERM, signal.SIGINT):
        signal.signal(late, signal.SIG_IGN)  # the loop's handlers are gone; keep the exit code

    if any(not thread.daemon for thread in threading.enumerate() if thread is not threading.main_thread()):
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)
    sys.exit(code)
