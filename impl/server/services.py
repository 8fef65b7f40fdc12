"""The upper half of the composition root: from a node to the services on it, and to the APIs for clients.

It needs only the node's interface, so the tests of the APIs run it over a double.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from impl.access.auth.verifier import Verifier
from impl.access.credentials import KeyRing
from impl.access.iam.directory import Directory
from impl.api.http.exchange import METHODS, Handler, Operation, Request, Response
from impl.api.http.routes import Route
from impl.api.iam.api import IamApi
from impl.api.iam.issuer_client import IssuerClient
from impl.api.native.api import NativeApi
from impl.api.native.guard import AccessGuard
from impl.api.native.ownership import OwnershipApi
from impl.api.s3.api import S3Api
from impl.base.background import BackgroundTask, every
from impl.base.environment import Clock, Random
from impl.base.errors import NoSuchRoute
from impl.base.request_scope import DocumentBudget
from impl.components.lakehouse.catalog import maintenance
from impl.components.lakehouse.catalog.errors import NotInstalled
from impl.components.lakehouse.catalog.warehouse import Catalog
from impl.components.lakehouse.iceberg.errors import error_response
from impl.components.lakehouse.sharing.registry import Registry
from impl.config.settings import Settings
from impl.job_processes.pool import Workers
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import MasterKeys, configured
from impl.keys.vault import Vault
from impl.origin.cache import Cache
from impl.origin.interface import TieredNode
from impl.services.buckets.guard import BucketGuard
from impl.services.buckets.service import Buckets
from impl.services.encryption.rotation import Rotation
from impl.services.encryption.service import Encryption
from impl.services.jobs.access_logs import AccessLogs
from impl.services.jobs.lifecycle import Lifecycle
from impl.services.objects.quotas import Quotas
from impl.services.objects.writers import Writers
from impl.services.recovery.guards import CheckpointGuards


class Services:
    """The services and client APIs of one node; see `Environment` for the arguments. Raises ConfigError."""

    def __init__(
        self,
        node: TieredNode,
        cache: Cache,
        settings: Settings,
        *,
        keys: ClusterKeys,
        guards: CheckpointGuards,
        clock: Clock,
        random: Random,
        access_keys: KeyRing,
        workers: Workers,
        issuer_client: IssuerClient,
        spool_directory: Path | None,
    ) -> None:
        s3 = settings.s3
        self._settings = settings
        self.documents = DocumentBudget(settings.limits.documents_bytes_max, settings.limits.documents_wait_s)
        quotas = Quotas(node, clock, spool_directory)
        writers = Writers(node, s3.rules)

        self.keys = keys
        vault = None if settings.encryption.vault is None else Vault(settings.encryption.vault)
        self.encryption = encryption = Encryption(node, self.keys, random, vault)
        self.rotation = Rotation(
            node, self.keys, clock, settings.encryption.rotation_grace_s, writers.outboxes, guards.release_keys
        )

        self.directory = directory = Directory(node, access_keys, self.keys, clock, random)
        self.verifier = verifier = Verifier(access_keys, s3.region, clock, s3.simple_keys, s3.signature_v2, directory)
        self.iam = IamApi(node, verifier, settings.access.oidc_issuers, issuer_client)

        self.buckets = buckets = Buckets(
            node,
            clock,
            random,
            s3.region,
            directory=directory,
            encryption=encryption,
            writers=writers,
            quotas=quotas,
            guard=BucketGuard(node, guards.release_name),
        )
        self.lifecycle = Lifecycle(buckets)
        self.access_logs = AccessLogs(buckets)

        self.s3 = S3Api(buckets, cache, s3, verifier, iam=self.iam.handle, logs=self.access_logs, workers=workers)
        self.native = NativeApi(buckets)
        self._ownership = OwnershipApi(buckets)
        self._guard = AccessGuard(buckets, verifier, settings.native, settings.monitoring)

        self.catalog = Catalog(buckets, workers, settings.native.anonymous)
        self.shares = Registry(self.catalog)
        self.table_maintenance = BackgroundTask(
            "tables",
            partial(maintenance.run_pass, self.catalog, self.documents),
            every(clock, maintenance.EVERY_S),
            waits_first=True,
        )

    def routes(self, for_clients: Sequence[Route] = (), for_nodes: Sequence[Route] = ()) -> tuple[Route, ...]:
        """The routes of these APIs and the given ones, in the order in which they match.

        Those for clients are put behind the guard. S3, Iceberg and Delta Sharing check access themselves, and nodes
        authenticate each other. `integration/access/test_unauthorized.py` requests each route without permission.
        """
        return (
            *self._guard.guarded((*self.native.routes(), *self._ownership.routes(), *for_clients)),
            _lazy_route("iceberg", "iceberg_other", self._iceberg),
            _lazy_route("delta-sharing", "sharing_other", self._sharing),
            *for_nodes,
            *(self.s3.routes() if self._settings.s3.enabled else ()),
        )

    def _iceberg(self) -> Handler:
        if not self._settings.catalog.enabled:
            return _disabled("catalog")
        from impl.components.lakehouse.iceberg.api import IcebergApi

        return IcebergApi(self.catalog, self.verifier).handle

    def _sharing(self) -> Handler:
        if not self._settings.sharing.enabled:
            return _disabled("sharing")
        from impl.components.lakehouse.delta_sharing.api import SharingApi

        return SharingApi(self.shares).handle


def master_keys(settings: Settings) -> MasterKeys:
    """The configured master keys. Raises ConfigError."""
    return configured(settings.encryption, *settings.auth.secrets)


def _disabled(section: str) -> Handler:
    async def refuse(request: Request) -> Response:
        return error_response(NoSuchRoute(f"this API is switched off on this node ({section}.enabled is false)"))

    return refuse


def _lazy_route(start: str, name: str, load: Callable[[], Handler]) -> Route:
    """The route of an API that needs an extra, and so is imported at its first request."""
    loaded: Handler | None = None
    loading = asyncio.Lock()

    async def handle(request: Request) -> Response:
        nonlocal loaded
        async with loading:
            try:
                if loaded is None:
                    loaded = await asyncio.to_thread(load)
            except ImportError as error:
                return error_response(NotInstalled(f"{error} on this server: pip install 'amberio[iceberg]'"))
        return await loaded(request)

    return Route(f"(?:/_)?/{start}/v1/.*", dict.fromkeys(METHODS, Operation(name, handle)))
