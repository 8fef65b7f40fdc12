"""A node's catalog, and one warehouse in it as a caller has opened it.

A warehouse is a bucket. The paths of its registers contain the bucket's creation id, so that a later bucket of the same
name inherits neither tables nor policies.
"""

import hashlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property, partial
from typing import TypeVar

from impl.access.authorizer import Authorizer
from impl.access.credentials import ANONYMOUS, Identity
from impl.access.iam.sessions import Session
from impl.access.policy_conditions import RequestProperties
from impl.errors import AmberioError
from impl.s3_errors import InvalidAccessKeyId
from impl.services.buckets.service import Buckets
from impl.services.catalog.entries import Entry, Name, decoded, encoded
from impl.services.catalog.errors import Forbidden, NoSuchWarehouse
from impl.services.catalog.files import SCHEME, Files
from impl.services.catalog.job_files import JobFiles
from impl.services.catalog.metrics import LakehouseMetrics
from impl.services.catalog.store import START, Store
from impl.services.registers import PathQueues
from impl.services.rules.bucket import Bucket
from impl.workers.pool import Workers

Host = TypeVar("Host", bound=JobFiles)
T = TypeVar("T")


class Catalog:
    """What all requests on one node share. If it `is_open`, everybody may do everything (`native.anonymous`)."""

    def __init__(self, buckets: Buckets, workers: Workers, is_open: bool) -> None:
        self.buckets = buckets
        self.directory = buckets.directory
        self.region = buckets.region
        self.is_open = is_open
        self.node, self.clock, self.random = buckets.node, buckets.clock, buckets.random
        self.store = Store(Entry, self.node, self.clock, self.random)
        self.metrics = LakehouseMetrics(self.store.counts)
        self.copying = PathQueues()
        self._workers = workers

    async def open(self, name: str, identity: Identity, properties: RequestProperties) -> "Warehouse":
        """The warehouse in a bucket; this checks no right. Raises NoSuchWarehouse."""
        if (bucket := await self.buckets.find(name)) is None:
            raise NoSuchWarehouse(f"Warehouse does not exist: {name[:100]}; create a bucket of that name")
        return Warehouse(self, bucket, identity, properties)

    async def reference_to(self, identity: Identity) -> Session:
        """A reference to the caller's key, for work that is done later. It holds no secret. Raises Forbidden."""
        if identity.token:
            raise Forbidden("this outlasts temporary credentials; sign the request with an access key")
        return Session() if identity.anonymous else await self.directory.session_of(identity)

    async def holder_of(self, key: Session) -> Identity:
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
        from impl.services.catalog.formats.jobs import refusing_malformed  # late: it needs pyiceberg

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
        """Has the caller all rights of the bucket's account, or more? Its users and roles have not."""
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
        return decoded(path.removeprefix(f"{self.start}t/").replace("/", "!"))

    def staged_path(self, name: Name, location: str) -> str:
        """The register that shows that the server has chosen this location for a staged table of this name."""
        return f"{self.start}s/{hashlib.sha256(f'{encoded(name)} {location}'.encode()).hexdigest()}"


def start_of(bucket: Bucket) -> str:
    """The prefix of the registers of the warehouse in a bucket."""
    return f"{START}{bucket.name}/{encoded((bucket.creation_id,))}/"
