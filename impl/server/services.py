"""Assembles the services (buckets, identities, encryption) and the client APIs on top of a node.

This module needs only the node's interface, so the tests of the APIs can use it with a test double.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from impl.access.auth.verifier import Verifier
from impl.access.credentials import KeyRing
from impl.access.iam.directory import Directory
from impl.access.principal import LookUpLoan
from impl.api.http.routes import Route
from impl.api.iam.api import IamApi
from impl.api.iam.issuer_client import IssuerClient
from impl.api.native.api import NativeApi
from impl.api.native.guard import AccessGuard
from impl.api.native.ownership import OwnershipApi
from impl.api.s3.api import S3Api
from impl.api.s3.call import Handle
from impl.base.environment import Clock, Random
from impl.base.request_scope import DocumentBudget
from impl.config.settings import Settings
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import MasterKeys, configured
from impl.keys.vault import Vault
from impl.origin.definition.configured import default_origin, default_origin_ids
from impl.origin.definition.interface import TieredNode
from impl.origin.node_cache import Cache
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
    """The services and client APIs of one node, constructed and connected to each other.

    Most arguments come from the server's `Environment`. The constructor raises ConfigError for unusable settings.
    """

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
        reload_trouble: Callable[[], str | None],
        s3_operations: Mapping[str, Handle],
        lender: Callable[[Buckets], LookUpLoan | None],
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
        self.encryption = encryption = Encryption(
            node, self.keys, random, vault, settings.site.signed_since_ms, access_keys
        )
        self.rotation = Rotation(
            node, self.keys, clock, settings.encryption.rotation_grace_s, writers.outboxes, guards.release_keys
        )

        self.directory = directory = Directory(node, access_keys, self.keys, clock, random)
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
            default_origin=default_origin(settings),
            default_origin_id=default_origin_ids(settings),
        )
        self.verifier = verifier = Verifier(
            access_keys, s3.region, clock, s3.simple_keys, s3.signature_v2, directory, lender(buckets)
        )
        self.iam = IamApi(node, verifier, settings.access.oidc_issuers, issuer_client)
        self.lifecycle = Lifecycle(buckets)
        self.access_logs = AccessLogs(buckets)

        self.s3 = S3Api(
            buckets, cache, s3, verifier, iam=self.iam.handle, logs=self.access_logs, of_components=s3_operations
        )
        self.native = NativeApi(buckets, reload_trouble)
        self._ownership = OwnershipApi(buckets)
        self._guard = AccessGuard(buckets, verifier, settings.native, settings.monitoring)

    def routes(self, for_clients: Sequence[Route] = (), unguarded: Sequence[Route] = ()) -> tuple[Route, ...]:
        """Return the routes of the native and S3 APIs together with the given routes, in matching order.

        `integration/access/test_unauthorized.py` requests each route without permission.

        Args:
            for_clients: Routes to put behind the access guard, like those of the native API.
            unguarded: Routes that must check access themselves, as those of S3 do.
        """
        return (
            *self._guard.guarded((*self.native.routes(), *self._ownership.routes(), *for_clients)),
            *unguarded,
            *(self.s3.routes() if self._settings.s3.enabled else ()),
        )


def master_keys(settings: Settings) -> MasterKeys:
    """Return the master keys from `encryption.keys` and the cluster secrets. Raises ConfigError if one is invalid."""
    return configured(settings.encryption, *settings.auth.secrets)
