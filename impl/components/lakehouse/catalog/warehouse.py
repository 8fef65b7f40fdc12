"""A node's catalog with its metrics, and one warehouse in it as a caller has opened it.

A warehouse is a bucket. The paths of its registers contain the bucket's creation id, so that a later bucket of the same
name inherits neither tables nor policies.
"""

import hashlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Final, TypeVar

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.access.authorizer import Authorizer
from impl.access.credentials import ANONYMOUS, Identity
from impl.access.iam.sessions import IamSession
from impl.access.policy_conditions import RequestProperties
from impl.base import metrics
from impl.base.errors import AmberioError
from impl.base.model import CATALOGS_START
from impl.base.s3_errors import InvalidAccessKeyId
from impl.components.lakehouse.catalog.entries import CatalogEntry, Name, decoded, encoded
from impl.components.lakehouse.catalog.errors import Forbidden, NoSuchWarehouse
from impl.components.lakehouse.catalog.files import SCHEME, Files, JobFiles
from impl.components.lakehouse.catalog.store import TransactionalStore
from impl.job_processes.pool import Workers
from impl.services.buckets.service import Buckets
from impl.services.registers import PathQueues
from impl.services.rules.bucket import Bucket

TABLES_MAX: Final = 200
"""Only the tables that were changed last have series of their own."""

Host = TypeVar("Host", bound=JobFiles)
T = TypeVar("T")


class LakehouseMetrics(Collector):
    """Counters by the one label of each family. `changes` is the store's."""

    def __init__(self, changes: Counter[str]) -> None:
        changes.update(committed=0)
        self.changes = changes
        self.decisions = Counter(allowed=0, denied=0)
        self.maintenance = Counter(compacted_files=0, expired_snapshots=0, removed_orphans=0, failures=0)
        self.reports = Counter[str]()
        self.shared_bytes = 0
        self._tables: dict[str, dict[str, int]] = {}

    def observe(self, table: str, totals: dict[str, int]) -> None:
        """Note the size of a table; without totals, that it is gone."""
        self._tables.pop(table, None)
        self._tables[table] = totals
        if len(self._tables) > TABLES_MAX:
            del self._tables[next(iter(self._tables))]

    def collect(self) -> Iterator[Metric]:
        """The families."""
        for family, counts in (
            (metrics.ICEBERG_CHANGES, self.changes),
            (metrics.ICEBERG_DECISIONS, self.decisions),
            (metrics.ICEBERG_MAINTENANCE, self.maintenance),
            (metrics.ICEBERG_REPORTS, self.reports),
        ):
            yield family.by({(label,): count for label, count in counts.items()})
        yield metrics.ICEBERG_TABLE_SIZE.by(
            {(table, unit): total for table, totals in self._tables.items() for unit, total in totals.items()}
        )
        yield metrics.SHARED_BYTES.of(self.shared_bytes)


class Catalog:
    """What all requests on one node share. If it `is_open`, everybody may do everything (`native.anonymous`)."""

    def __init__(self, buckets: Buckets, workers: Workers, is_open: bool) -> None:
        self.buckets = buckets
        self.directory = buckets.directory
        self.region = buckets.region
        self.is_open = is_open
        self.node, self.clock, self.random = buckets.node, buckets.clock, buckets.random
        self.store = TransactionalStore(CatalogEntry, self.node, self.clock, self.random)
        self.metrics = LakehouseMetrics(self.store.counts)
        self.copying = PathQueues()
        self._workers = workers

    async def open(self, name: str, identity: Identity, properties: RequestProperties) -> "Warehouse":
        """The warehouse in a bucket; this checks no right. Raises NoSuchWarehouse."""
        if (bucket := await self.buckets.find(name)) is None:
            raise NoSuchWarehouse(f"Warehouse does not exist: {name[:100]}; create a bucket of that name")
        return Warehouse(self, bucket, identity, properties)

    async def reference_to(self, identity: Identity) -> IamSession:
        """A reference to the caller's key, for work that is done later. It holds no secret. Raises Forbidden."""
        if identity.token:
            raise Forbidden("this outlasts temporary credentials; sign the request with an access key")
        return IamSession() if identity.anonymous else await self.directory.session_of(identity)

    async def holder_of(self, key: IamSession) -> Identity:
        """The holder of such a key, with the rights that it has now. Raises Forbidden if it was revoked."""
        try:
            identity = (await self.directory.credential(key.origin)).identity if key.origin else ANONYMOUS
        except InvalidAccessKeyId:
            identity = ANONYMOUS
        if await self.reference_to(identity) != key:
            raise Forbidden("the access key that set this up was revoked; set it up again with another key")
        return identity

    async def run(self, job: Callable[[Host], Awaitable[T]], files: Host, *, is_long: bool = False) -> T:
        """Run a job of `formats/jobs.py` in a worker. If it fails, the files that it has written are deleted."""
        from impl.components.lakehouse.catalog.formats.jobs import refusing_malformed  # lazy import: it needs pyiceberg

        try:
            return await self._workers.run(partial(refusing_malformed, job), files, is_long=is_long)
        except AmberioError:
            await files.discard()
            raise


@dataclass(frozen=True)
class Warehouse:
    """A warehouse, and the caller of one request."""

    catalog: Catalog
    bucket: Bucket
    identity: Identity
    properties: RequestProperties

    @property
    def start(self) -> str:
        """The prefix of its registers."""
        return start_of(self.bucket)

    @property
    def location(self) -> str:
        """The URL of its bucket."""
        return SCHEME + self.bucket.name

    @cached_property
    def authorizer(self) -> Authorizer[Bucket]:
        """The caller's own rights in the bucket."""
        return Authorizer(self.identity, self.bucket, self.properties, self.identity.root or self.catalog.is_open)

    @property
    def is_owner(self) -> bool:
        """Does the caller have all rights of the bucket's account, or more? Its users and roles do not."""
        is_account = self.identity.principal.is_account and self.identity.owner == self.bucket.owner != ""
        return is_account or self.authorizer.may_all

    def own_files(self, directory: str) -> Files:
        """A directory, with the caller's own rights in the bucket."""
        return Files(self.catalog.buckets, self.bucket, directory, self.identity, self.authorizer.may)

    def namespace_path(self, name: Name) -> str:
        """The register of a namespace; for (), of the warehouse."""
        return f"{self.start}n/{encoded(name)}"

    def member_path(self, name: Name) -> str:
        """The register of a table or a view, which share their names."""
        return f"{self.start}t/{encoded(name[:-1])}/{encoded(name[-1:])}"

    def member_at(self, path: str) -> Name:
        """The inverse of `member_path`."""
        return _member_at(self.bucket, path)

    def staged_path(self, name: Name, location: str) -> str:
        """The register that shows that the server has chosen this location for a staged table of this name."""
        return f"{self.start}s/{hashlib.sha256(f'{encoded(name)} {location}'.encode()).hexdigest()}"


def start_of(bucket: Bucket) -> str:
    """The prefix of the registers of the warehouse in a bucket."""
    return f"{CATALOGS_START}{bucket.name}/{encoded((bucket.creation_id,))}/"


async def members_of(
    store: TransactionalStore[CatalogEntry], bucket: Bucket
) -> AsyncIterator[tuple[Name, dict[str, str]]]:
    """Yield the tables and views in a bucket, each with its `CatalogEntry.summary`. No permission is checked."""
    async for path, summary in store.summaries(f"{start_of(bucket)}t/"):
        yield _member_at(bucket, path), summary


def _member_at(bucket: Bucket, path: str) -> Name:
    return decoded(path.removeprefix(f"{start_of(bucket)}t/").replace("/", "!"))
