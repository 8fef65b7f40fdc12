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
from impl.components.lakehouse.catalog.store import BeforeResponse, TransactionalStore
from impl.job_processes.pool import Workers
from impl.services.buckets.service import Buckets
from impl.services.registers import PathQueues
from impl.services.rules.bucket import Bucket

TABLES_MAX: Final = 200
"""The maximum number of tables with their own metric series. The most recently changed tables are kept."""

Host = TypeVar("Host", bound=JobFiles)
T = TypeVar("T")


class LakehouseMetrics(Collector):
    """The collector of the metrics of the Iceberg catalog and Delta Sharing.

    Each counter is keyed by the value of its family's only label. `changes` is `TransactionalStore.counts`.
    """

    def __init__(self, changes: Counter[str]) -> None:
        changes.update(committed=0)
        self.changes = changes
        self.decisions = Counter(allowed=0, denied=0)
        self.maintenance = Counter(compacted_files=0, expired_snapshots=0, removed_orphans=0, failures=0)
        self.reports = Counter[str]()
        self.shared_bytes = 0
        self._tables: dict[str, dict[str, int]] = {}

    def observe(self, table: str, totals: dict[str, int]) -> None:
        """Record a table's size, keyed by unit, such as "rows". Empty `totals` mean that the table is gone."""
        self._tables.pop(table, None)
        self._tables[table] = totals
        if len(self._tables) > TABLES_MAX:
            del self._tables[next(iter(self._tables))]

    def collect(self) -> Iterator[Metric]:
        """Yield the metric families of the catalog and of Delta Sharing."""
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
    """The Iceberg catalog of one node: the store, metrics and worker processes that all requests share.

    If `is_open` is true (the setting `native.anonymous`), every caller may do everything. `before_response` is
    passed to the store.
    """

    def __init__(
        self, buckets: Buckets, workers: Workers, is_open: bool, before_response: BeforeResponse | None = None
    ) -> None:
        self.buckets = buckets
        self.directory = buckets.directory
        self.region = buckets.region
        self.is_open = is_open
        self.node, self.clock, self.random = buckets.node, buckets.clock, buckets.random
        self.store = TransactionalStore(CatalogEntry, self.node, self.clock, self.random, before_response)
        self.metrics = LakehouseMetrics(self.store.counts)
        self.copying = PathQueues()
        self._workers = workers

    async def open(self, name: str, identity: Identity, properties: RequestProperties) -> "Warehouse":
        """Return the warehouse in the bucket `name`, for use by the caller `identity`. No permission is checked.

        Raises NoSuchWarehouse if the bucket does not exist.
        """
        if (bucket := await self.buckets.find(name)) is None:
            raise NoSuchWarehouse(f"Warehouse does not exist: {name[:100]}; create a bucket of that name")
        return Warehouse(self, bucket, identity, properties)

    async def reference_to(self, identity: Identity) -> IamSession:
        """Return a reference to the caller's access key, so that work can later be done with that key's rights.

        The reference holds no secret, and `holder_of` resolves it. Raises Forbidden for temporary credentials.
        """
        if identity.token:
            raise Forbidden("this outlasts temporary credentials; sign the request with an access key")
        return IamSession() if identity.anonymous else await self.directory.session_of(identity)

    async def holder_of(self, key: IamSession) -> Identity:
        """Return the identity, with its current rights, behind a key reference that `reference_to` has made.

        Raises Forbidden if the access key has been revoked.
        """
        try:
            identity = (await self.directory.credential(key.origin)).identity if key.origin else ANONYMOUS
        except InvalidAccessKeyId:
            identity = ANONYMOUS
        if await self.reference_to(identity) != key:
            raise Forbidden("the access key that set this up was revoked; set it up again with another key")
        return identity

    async def run(self, job: Callable[[Host], Awaitable[T]], files: Host, *, is_long: bool = False) -> T:
        """Run a job, such as one of `formats/jobs.py`, in a worker process, and return its result.

        The job accesses objects through `files`. If the job fails, the files that it has written are deleted.
        """
        from impl.components.lakehouse.catalog.formats.jobs import refusing_malformed  # lazy import: it needs pyiceberg

        try:
            return await self._workers.run(partial(refusing_malformed, job), files, is_long=is_long)
        except AmberioError:
            await files.discard()
            raise


@dataclass(frozen=True)
class Warehouse:
    """A warehouse (the Iceberg catalog of one bucket), together with the caller of the request that uses it."""

    catalog: Catalog
    bucket: Bucket
    identity: Identity
    properties: RequestProperties

    @property
    def start(self) -> str:
        """The common path prefix of all registers of this warehouse."""
        return start_of(self.bucket)

    @property
    def location(self) -> str:
        """The s3:// URL of the warehouse's bucket."""
        return SCHEME + self.bucket.name

    @cached_property
    def authorizer(self) -> Authorizer[Bucket]:
        """The evaluator of the caller's own S3 permissions in the warehouse's bucket."""
        return Authorizer(self.identity, self.bucket, self.properties, self.identity.root or self.catalog.is_open)

    def unrestricted(self, table: CatalogEntry | None = None) -> Authorizer[Bucket]:
        """Return an evaluator like `authorizer` that ignores the data filters of one table, or of all tables.

        The catalog applies a table's filters itself, and must read the table's files to make a filtered copy.
        """
        authorizer = Authorizer(self.identity, self.bucket, self.properties, self.authorizer.may_all)
        authorizer.ignore_restrictions(None if table is None else table.id)
        return authorizer

    @property
    def is_owner(self) -> bool:
        """Whether the caller is the account that owns the bucket, or has unrestricted rights.

        The users and roles of the owning account do not count as owners.
        """
        is_account = self.identity.principal.is_account and self.identity.owner == self.bucket.owner != ""
        return is_account or self.authorizer.may_all

    @property
    def must_pay(self) -> bool:
        """Whether the bucket has Requester Pays, and the caller is neither in its owner's account nor unrestricted."""
        is_other = self.identity.anonymous or self.identity.owner != self.bucket.owner
        return self.bucket.documents.requester_pays and is_other and not self.authorizer.may_all

    def own_files(self, directory: str) -> Files:
        """Return access to the objects below an s3:// directory, with the caller's own S3 permissions."""
        return Files(self.catalog.buckets, self.bucket, directory, self.identity, self.authorizer.may)

    def namespace_path(self, name: Name) -> str:
        """Return the path of a namespace's register, or of the warehouse's own register if `name` is empty."""
        return f"{self.start}n/{encoded(name)}"

    def member_path(self, name: Name) -> str:
        """Return the path of the register of a table or view. A table and a view cannot have the same name."""
        return f"{self.start}t/{encoded(name[:-1])}/{encoded(name[-1:])}"

    def member_prefixes(self, namespace: Name) -> list[str]:
        """Return the path prefixes of the registers of all tables and views below a namespace, at any depth."""
        start = f"{self.start}t/{encoded(namespace)}"
        return [f"{start}/", f"{start}!"] if namespace else [start]

    def member_at(self, path: str) -> Name:
        """Return the name of the table or view whose register is at `path`, which is the inverse of `member_path`."""
        return member_at(self.bucket, path)

    def staged_path(self, name: Name, location: str) -> str:
        """Return the path of the register that proves that the server chose `location` for the staged table `name`."""
        return f"{self.start}s/{hashlib.sha256(f'{encoded(name)} {location}'.encode()).hexdigest()}"


def start_of(bucket: Bucket) -> str:
    """Return the common path prefix of the catalog registers of a bucket, which includes the bucket's creation id."""
    return f"{CATALOGS_START}{bucket.name}/{encoded((bucket.creation_id,))}/"


async def members_of(
    store: TransactionalStore[CatalogEntry], bucket: Bucket
) -> AsyncIterator[tuple[Name, dict[str, str]]]:
    """Yield the tables and views in a bucket, each with its `CatalogEntry.summary`. No permission is checked."""
    async for path, summary in store.summaries(f"{start_of(bucket)}t/"):
        yield member_at(bucket, path), summary


def member_at(bucket: Bucket, path: str) -> Name:
    """Return the name of the table or view of a bucket whose register is at `path`."""
    return decoded(path.removeprefix(f"{start_of(bucket)}t/").replace("/", "!"))
