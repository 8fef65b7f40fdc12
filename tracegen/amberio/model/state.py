"""The model's state of a cluster, as its users see it. Replicas and the contents of disks are not modelled."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Self

from tracegen.amberio.model.identities import AccessKey, Entity, Session, Tenant
from tracegen.amberio.model.lakehouse import Entry, FileUrl, Recipient, SharedTable
from tracegen.amberio.model.patterns import Learned
from tracegen.amberio.model.steps import ROOT, Caller, Chosen, Document, Moment
from tracegen.amberio.model.volumes import BlockVolume

NULL: Final = "null"
"""The id of a version that was written while versioning was not enabled."""
REGION: Final = "us-east-1"
INLINE_BYTES_MAX: Final = 64 * 1024
PART_BYTES_MIN: Final = 5
"""The minimum size of each but the last part of an upload in test runs (the setting `s3.part_bytes_min`)."""
MASTER_KEYS: Final = ("default", "payroll")
HISTORY_DAYS: Final = 3
"""The number of days for which the log tier keeps history in test runs (the setting `log.retention_s`)."""
LOGGED: Final = ("photos", "ledger")
"""The buckets that the log tier stores at the start of a run (the setting `log.buckets`)."""
LOCATIONS: Final = ("s3://cloud/", "s3://sites/no 7+é/")
"""The URLs of the origins to which shared buckets can be attached."""

Grants = frozenset[tuple[str, str]]
"""An ACL as (grantee, permission) pairs. A grantee is a canonical user id, a group's URI or `access.OWNER`."""


class Mutable:
    """The base class for the parts of the model's state that rules change in place.

    A rule may assign an attribute, or change the dict, list or set that an attribute holds. Values nested more deeply
    are shared between copies and must not be changed, except for `Mutable` values of a dict.
    """

    def copy(self) -> Self:
        """Return a copy that rules can change independently. Values that are never changed in place are shared."""
        copied = object.__new__(type(self))
        vars(copied).update({name: _copy(value) for name, value in vars(self).items()})
        return copied


def _copy(value: Any) -> Any:
    if type(value) is dict and isinstance(next(iter(value.values()), None), Mutable):
        return {name: each.copy() for name, each in value.items()}
    return value.copy() if isinstance(value, (Mutable, dict, list, set)) else value


class Checksum(NamedTuple):
    """The kind of checksum that an object version has, without its value.

    `type` is FULL_OBJECT or COMPOSITE. `is_default` is true if the client named no algorithm.
    """

    algorithm: str
    type: str = "FULL_OBJECT"
    is_default: bool = False


class Retention(NamedTuple):
    """A retention period of S3 object lock: its mode (GOVERNANCE or COMPLIANCE) and its end."""

    mode: str
    until: Moment


@dataclass(frozen=True)
class Part:
    """A part of a multipart upload. `algorithm` is that of the checksum which the client sent with it, if any."""

    number: int
    body: bytes = field(repr=False)
    etag: str | Chosen
    modified: Moment
    algorithm: str | None = None


@dataclass(frozen=True, kw_only=True)
class Version:
    """A version of an object, or a delete marker. `headers` and `encryption` are as GetObject returns them."""

    id: str | Chosen = NULL
    is_marker: bool = False
    body: bytes = field(default=b"", repr=False)
    etag: str | Chosen = ""
    modified: Moment
    parts: tuple[Part, ...] = ()
    checksum: Checksum | None = None
    headers: Document = field(default_factory=dict)
    storage_class: str = "STANDARD"
    tags: Mapping[str, str] = field(default_factory=dict)
    encryption: Document = field(default_factory=dict)
    owner: str = ""
    """The account that owns the version, or "" if the bucket's owner does."""
    grants: Grants | None = None
    """The version's ACL, or None for the private ACL, which gives only the current owner access."""
    retention: Retention | None = None
    legal_hold: str = ""
    restored_until: int | None = None
    """The day on which the last RestoreObject expires.

    The value is None until a lifecycle rule transitions the version, and then 0 until the first restore.
    """
    is_imported: bool = False
    is_foreign: bool = False
    needs_admission: bool = False
    """Whether another writer put the version at the origin after the attachment. Replacing it unread is a conflict."""
    replication: str = ""
    replicated_to: str = ""
    """The ARN of the bucket that has received this version's replica, or ""."""
    arrival_day: int | None = None
    """The day on which the version arrived as a replica, or None. A replica keeps its source's id and time."""

    @property
    def day(self) -> int:
        """The day of the run from which lifecycle rules count the version's age."""
        return self.modified.day if self.arrival_day is None else self.arrival_day

    @property
    def is_opaque(self) -> bool:
        """Whether the version uses SSE-KMS or SSE-C, so that its ETag and list entry do not reveal its content."""
        return bool(self.encryption) and self.encryption.get("ServerSideEncryption") != "AES256"


@dataclass
class Upload(Mutable):
    """A multipart upload in progress. `version` has the properties that its object will get."""

    key: str
    initiator: str
    version: Version
    condition_keys: Document
    parts: dict[int, Part] = field(default_factory=dict)


class Attachment(NamedTuple):
    """The attachment of a bucket to an origin in shared mode, which the bucket caches.

    Attributes:
        url: The origin's location, one of `LOCATIONS`.
        key: The name of the stored credentials, or None if nodes use the credentials in their environment.
        pins: The settings of each pinned prefix, as the admin API names them.
    """

    id: Chosen
    url: str
    settings: Document
    key: Chosen | None = None
    pins: Mapping[str, Document] = {}


class Conflict(NamedTuple):
    """A change of a key by another writer at an origin to which only this cluster should write.

    Attributes:
        theirs: The other writer's object, or None if that writer deleted the object.
        is_written: Whether a client has written the key in the cluster since then.
        is_missed: Whether a request has since needed the cluster's evicted body, and not found it at the origin.
    """

    key: str
    theirs: Version | None
    is_written: bool = False
    is_missed: bool = False


@dataclass
class ExclusiveOrigin(Mutable):
    """The state of a bucket's exclusive origin: external storage to which only this cluster should write.

    `rules` maps key prefixes to the modes that they have in place of `mode`. `is_shipped` says for each key whether the
    origin must have its current version, or its deletion, by now.
    """

    url: str
    mode: str
    rules: Mapping[str, str] = field(default_factory=dict)
    is_shipped: dict[str, bool] = field(default_factory=dict)
    conflict: Conflict | None = None
    unread: Conflict | None = None
    """Another writer's object that the cluster serves, but no client has read yet. Overwriting it is a conflict."""

    @property
    def is_partial(self) -> bool:
        """Whether some keys have the mode `none`, and so may never reach the origin."""
        return "none" in (self.mode, *self.rules.values())

    def mode_of(self, key: str) -> str:
        """Return the mode of a key: that of the rule with the longest matching prefix, or else `mode`."""
        return self.rules.get(max(filter(key.startswith, self.rules), key=len, default=""), self.mode)


@dataclass
class Bucket(Mutable):
    """The model's state of a bucket.

    Attributes:
        versioning: "Enabled", "Suspended", or "" if versioning was never configured.
        settings: The configuration documents by S3 subresource, such as "cors".
        objects: The versions and delete markers of each key, newest first.
        uploads: The unfinished multipart uploads by upload id.
    """

    name: str
    owner: str
    created: Moment
    versioning: str = ""
    grants: Grants | None = None
    settings: dict[str, Document] = field(default_factory=dict)
    bindings: dict[str, Chosen] = field(default_factory=dict)
    """The ids of the users and roles that the bucket policy named when it was put, by ARN."""
    objects: dict[str, tuple[Version, ...]] = field(default_factory=dict)
    uploads: dict[str | Chosen, Upload] = field(default_factory=dict)
    generations: dict[str, Chosen] = field(default_factory=dict)
    """The generation (change counter) of each key whose last change was a write through the native API."""
    creation: Moment | None = None
    """The bucket's real time of creation if it was restored from a backup, which may have set `created`."""
    origin: Attachment | None = None
    """The bucket's shared origin, if any. The objects and uploads of such a bucket are in `State.cloud`."""
    exclusive: ExclusiveOrigin | None = None

    @property
    def identity(self) -> Moment:
        """The bucket's real time of creation, which distinguishes it from other buckets that have had its name."""
        return self.creation or self.created

    def find(self, key: str, version_id: str | Chosen | None = None) -> Version | None:
        """Return a key's version with this id, by default the newest, or None. The result may be a delete marker."""
        return next((each for each in self.objects.get(key, ()) if version_id in (None, each.id)), None)

    def current(self, key: str) -> Version | None:
        """Return a key's newest version, or None if the key is missing or its newest version is a delete marker."""
        newest = self.find(key)
        return None if newest is None or newest.is_marker else newest

    def add(self, key: str, version: Version) -> None:
        """Add a version as the newest of its key, replacing any version with the same id (only "null" recurs)."""
        self.remove(key, version.id)
        self.generations.pop(key, None)
        self.objects[key] = (version, *self.objects.get(key, ()))

    def update(self, key: str, version: Version) -> None:
        """Replace the key's version that has the same id, keeping its position among the versions."""
        self.generations.pop(key, None)
        self.objects[key] = tuple(version if each.id == version.id else each for each in self.objects[key])

    def remove(self, key: str, version_id: str | Chosen) -> None:
        """Remove a version permanently, if it exists."""
        if self.find(key, version_id):
            self.generations.pop(key, None)
        if left := tuple(each for each in self.objects.pop(key, ()) if each.id != version_id):
            self.objects[key] = left


class Snapshot(NamedTuple):
    """An earlier state of the model, saved for a backup or the log's history. It is never changed."""

    state: "State"


@dataclass(frozen=True)
class Delivery:
    """A change of an object that a notification or replication target has yet to receive.

    A notification has the event in `record`. A replication has its rule's `Destination` element in `destination`.
    """

    bucket: str
    key: str
    event: str
    version_id: str | Chosen
    record: Document = field(default_factory=dict)
    destination: Document = field(default_factory=dict)


@dataclass
class Lakehouse(Mutable):
    """The model's state of the Iceberg catalog and of Delta Sharing.

    Attributes:
        storage_key: The access key through which the catalog lends access to the files of tables.
        entries: The namespaces, tables and views by dotted name. The name "" is the warehouse.
        dropped: The dropped tables and views whose files still exist, by UUID.
        shares: The tables of each share, by schema and table name.
    """

    warehouse: Bucket | None = None
    storage_key: Caller | None = None
    entries: dict[str, Entry] = field(default_factory=lambda: {"": Entry()})
    dropped: dict[Chosen | None, Entry] = field(default_factory=dict)
    shares: dict[str, Mapping[tuple[str, str], SharedTable]] = field(default_factory=dict)
    recipients: dict[str, Recipient] = field(default_factory=dict)
    urls: dict[Chosen, FileUrl] = field(default_factory=dict)


@dataclass
class State(Mutable):
    """A possible state of the whole cluster, as its users see it.

    `features` names the features that the run has switched on (`sequences/features.py`).
    """

    features: frozenset[str]
    nodes: tuple[str, ...]
    """The members of the cluster."""
    logged: tuple[str, ...] = LOGGED
    history: dict[Chosen, Snapshot] = field(default_factory=dict)
    """The earlier states that steps can read or restore, by sequence number of the log."""
    backups: dict[Chosen, Snapshot] = field(default_factory=dict)
    factor: int = 1
    """The number of replicas."""
    founders: tuple[str, ...] = ("n1",)
    codes: dict[str, str] = field(default_factory=dict)
    """The erasure code of each bucket that does not have the default."""
    disk_backup: Snapshot | None = None
    day: int = 0
    volumes: dict[str, BlockVolume] = field(default_factory=dict)
    rate_limits: Document | None = None
    """The rate limits by account, or None if they were never changed."""
    learned: Learned = field(default_factory=dict)
    accounts: dict[str, Chosen] = field(default_factory=dict)
    """The key from which an account's secrets are derived, for each account that has ever had a record in IAM."""
    tenants: dict[str, Tenant] = field(default_factory=dict)
    entities: dict[Chosen, Entity] = field(default_factory=dict)
    access_keys: dict[Chosen, AccessKey] = field(default_factory=dict)
    sessions: dict[Caller, Session] = field(default_factory=dict)
    buckets: dict[str, Bucket] = field(default_factory=dict)
    is_recovered: bool = False
    """Whether the cluster has replaced a lost site, and so looks keys up in its origin."""
    outside: dict[str, Bucket] = field(default_factory=dict)
    """The blobs outside buckets, by the first segment of their paths."""
    are_targets_up: bool = True
    outbox: list[Delivery] = field(default_factory=list)
    notified: dict[str, tuple[Document, ...]] = field(default_factory=dict)
    """The records that the webhook has got, for each key and subscription."""
    lake: Lakehouse = field(default_factory=Lakehouse)
    cloud: dict[str, Bucket] = field(default_factory=lambda: {url: Bucket(url, ROOT, Moment(0)) for url in LOCATIONS})
    outdated: dict[tuple[str, str], tuple[tuple[Version, ...], ...]] = field(default_factory=dict)
    """The stale states that the cache may still serve for each (shared bucket, key), oldest first."""
    expired: dict[tuple[str, str], tuple[tuple[Version, ...], ...]] = field(default_factory=dict)
    """The states that have left `outdated` only because their TTL has ended, so that a list may still renew them."""

    @property
    def own_buckets(self) -> Mapping[str, Bucket]:
        """The buckets that are not attached to a shared origin, by name."""
        return {name: each for name, each in self.buckets.items() if not each.origin}

    @property
    def all_buckets(self) -> Mapping[str, Bucket]:
        """All buckets by name, including the Iceberg warehouse, whose objects the model does not track."""
        return self.buckets | ({self.lake.warehouse.name: self.lake.warehouse} if self.lake.warehouse else {})

    @property
    def origin_mode(self) -> str:
        return origin_mode(self.features)

    @property
    def forgets_registers(self) -> bool:
        """Whether the cluster may drop its own record of an object that is stored at an exclusive origin.

        Such an object may at any time be imported again, with the modification time that it has at the origin.
        """
        return "forgotten_registers" in self.features

    def is_logged(self, bucket: str) -> bool:
        return "log_tier" in self.features and bucket in self.logged

    def is_shipped(self, bucket: str) -> bool:
        """Return whether each object of the bucket is automatically copied to the default origin under its own key."""
        return self.origin_mode != "none" and not self.is_logged(bucket)


def origin_mode(features: Collection[str]) -> str:
    """Return the `archive.mode` of a run with these features: "write_through", "write_back" or "none"."""
    return next((mode for mode in ("write_through", "write_back") if mode in features), "none")
