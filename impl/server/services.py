"""Builds the APIs of a running node, and the services behind them. listening.py opens the ports."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from prometheus_client.registry import Collector

from impl.access.auth import Verifier
from impl.access.credentials import KeyRing
from impl.access.iam.directory import Directory
from impl.api.admin.buckets import BucketsAdmin
from impl.api.admin.configuration import ConfigurationAdmin
from impl.api.admin.durability import DurabilityAdmin
from impl.api.admin.encryption import EncryptionAdmin
from impl.api.admin.lifecycle import LifecycleAdmin
from impl.api.admin.log import LogAdmin
from impl.api.admin.volumes import VolumesAdmin
from impl.api.http.routes import Route
from impl.api.iam.api import IamApi
from impl.api.monitoring.health import HealthApi, checks_of
from impl.api.monitoring.metrics import ProcessMetrics, metrics_route
from impl.api.native.api import NativeApi
from impl.api.native.archive import ArchiveApi
from impl.api.native.guard import Guard
from impl.api.native.ownership import OwnershipApi
from impl.api.s3.api import S3Api
from impl.background import BackgroundTask, every
from impl.config.settings import Settings
from impl.environment import RealClock, RealRandom
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import MasterKeys, configured
from impl.keys.vault import Vault
from impl.node.logged import LoggedNode
from impl.node.startup.running import Running
from impl.request_scope import DocumentBudget
from impl.server.administration import Administration
from impl.server.block import BlockServer
from impl.server.delivery_client import RealDeliveryClient
from impl.server.extras import Extras
from impl.server.lakehouse import Lakehouse
from impl.server.process import NodeProcess
from impl.server.reloading import Reloads
from impl.server.upload_metrics import UploadMetrics
from impl.services.catalog.files import Objects
from impl.services.encryption.rotation import Rotation
from impl.services.encryption.service import Encryption
from impl.services.objects.quotas import Quotas
from impl.services.objects.writers import Writers
from impl.workers.pool import WorkerPool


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

    `integration/access/test_strangers.py` requests each of them without the right to.
    """
    ownership = OwnershipApi(node.node, apis.guard.verifier, RealClock())
    for_clients = (*apis.native.routes(), *ownership.routes(), metrics_route(collectors))
    for_clients += tuple(apis.admin)
    for_clients += health_of(node).routes()
    if node.tiering is not None:
        for_clients += ArchiveApi(node.node, node.tiering).routes()
    return (
        *apis.guard.guarded(for_clients),
        *apis.lakehouse,
        *for_nodes,
        *(apis.s3.routes() if apis.s3 is not None else ()),
    )


def health_of(node: Running) -> HealthApi:
    """The health checks of a node."""
    checks = dict(checks_of(node.node))
    if isinstance(node.node, LoggedNode):
        checks["log"] = (node.node.log.trouble, "degraded")
    return HealthApi(checks, RealClock())


class Services:
    """The APIs of one node. Its `tasks` must be started, and `close` called. Raises ConfigError."""

    def __init__(self, node: Running, keys: KeyRing, process: NodeProcess, reloads: Reloads) -> None:
        settings, clock, random = reloads.settings, RealClock(), RealRandom()
        limits = settings.limits
        self.documents = DocumentBudget(limits.documents_bytes_max, limits.documents_wait_s)
        self._workers = workers = WorkerPool(limits.workers_max, limits.worker_bytes_max, limits.worker_s)
        quotas = Quotas(node.node, clock, settings.node(node.node.node_id).disks[0].path)
        cluster_keys = ClusterKeys(node.node, _master_keys(settings))
        vault = None if settings.encryption.vault is None else Vault(settings.encryption.vault)
        encryption = Encryption(node.node, cluster_keys, random, vault)
        writers = Writers(node.node, settings.s3.rules)
        rotation = Rotation(node.node, cluster_keys, clock, settings.encryption.rotation_grace_s, writers.outboxes)
        reloads.register("master keys", _master_keys, rotation.take_over, covers=("encryption.keys",))

        directory = Directory(node.node, keys, cluster_keys, clock, random)
        verifier = Verifier(keys, settings.s3.region, settings.s3.simple_keys, settings.s3.signature_v2, directory)
        iam = IamApi(node.node, verifier, settings.access.oidc_issuers)
        self.s3 = s3 = S3Api(
            node.node,
            settings.s3,
            verifier,
            clock,
            iam=iam.handle,
            encryption=encryption,
            writers=writers,
            quotas=quotas,
            workers=workers,
        )
        guard = Guard(node.node, verifier, clock, settings.native, settings.monitoring, s3.bucket_guard, quotas=quotas)
        objects = Objects(writers, encryption, s3.bucket_guard, quotas, random)
        lakehouse = Lakehouse(objects, verifier, settings, workers, self.documents)
        self.block = BlockServer(settings, node.node)
        self.extras = Extras(settings)

        log = node.node.log if isinstance(node.node, LoggedNode) else None
        durability = DurabilityAdmin(node.node, node.moves, log, cluster_keys, encryption)
        self.admin = Administration(
            settings, node, process, directory, lambda: (*rotation.problems(), *durability.problems())
        )
        admin_routes = self.admin.routes(
            VolumesAdmin(self.block.service, self.admin.relay),
            BucketsAdmin(node.node, quotas, random),
            ConfigurationAdmin(node.node, cluster_keys, random),
            durability,
            EncryptionAdmin(rotation, clock, 0 if log is None else settings.log.retention_s),
            LifecycleAdmin(s3.buckets),
            LogAdmin(node.node, log, s3.buckets, rotation),
            lakehouse.admin,
        )
        native = NativeApi(node.node, encryption, writers, quotas)
        self.apis = ClientApis(native, s3 if settings.s3.enabled else None, guard, admin_routes, lakehouse.routes)

        node.run(s3.jobs(RealDeliveryClient()))
        node.run(UploadMetrics(node, s3.upload_meter, clock))
        node.run(lakehouse)
        usage = ProcessMetrics(clock)
        node.collectors += (rotation, self.block.service, verifier.stages, usage, workers, self.extras.grpc_metrics)
        measuring = BackgroundTask("loop delay", usage.measure_delay, every(clock, 0), waits_first=False)
        self.tasks = (measuring, rotation.task, self.admin.task, *self.block.service.tasks)

    async def drain(self, drain_s: float) -> None:
        """Give gRPC calls and attached volumes so many seconds to finish."""
        await asyncio.gather(self.extras.drain(drain_s), self.block.close(drain_s))

    async def close(self) -> None:
        """End all calls, and write out the remaining spans and audit events."""
        self._workers.close()
        await self.extras.close()
        await self.admin.close()


def _master_keys(settings: Settings) -> MasterKeys:
    return configured(settings.encryption, settings.auth.cluster_secret)
