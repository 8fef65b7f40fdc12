"""All that a cluster holds, as its users see it. It has no nodes, replicas or parts on disks."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Self

from tracegen.systems.amberio.model.identities import AccessKey, Entity, Session, Tenant
from tracegen.systems.amberio.model.lakehouse import Entry, FileUrl, Recipient, SharedTable
from tracegen.systems.amberio.model.patterns import Learned
from tracegen.systems.amberio.model.steps import ROOT, Caller, Chosen, Document, Moment
from tracegen.systems.amberio.model.volumes import BlockVolume

NULL: Final = "null"
"""The id of a version that was written while versioning was not enabled."""
REGION: Final = "us-east-1"
INLINE_BYTES_MAX: Final = 64 * 1024
PART_BYTES_MIN: Final = 5
"""The setting `s3.part_bytes_min`."""
MASTER_KEYS: Final = ("default", "payroll")
HISTORY_DAYS: Final = 3
"""The setting `log.retention_s`."""
LOGGED: Final = ("photos", "ledger")
"""The setting `log.buckets` at the start."""
LOCATIONS: Final = ("s3://cloud/", "s3://sites/no 7+é/")
"""The origins that exist."""

Grants = frozenset[tuple[str, str]]
"""An ACL: pairs of a canonical user id, a group's URI or `access.OWNER`, and a permission."""


class Mutable:
    """A part of the state that rules change in place: its attributes, and the containers that these are."""

    def copy(self) -> Self:
        """A copy that shares only what is never changed in place."""
        copied = object.__new__(type(self))
        vars(copied).update({name: _copy(value) for name, value in vars(self).items()})
        return copied


def _copy(value: Any) -> Any:
    if type(value) is dict and isinstance(next(iter(value.values()), None), Mutable):
        return {name: each.copy() for name, each in value.items()}
    return value.copy() if isinstance(value, (Mutable, dict, list, set)) else value


class Checksum(NamedTuple):
    """`type` is FULL_OBJECT or COMPOSITE. `is_default`: the client has named no algorithm."""

    algorithm: str
    type: str = "FULL_OBJECT"
    is_default: bool = False


class Retention(NamedTuple):
    """`mode` is GOVERNANCE or COMPLIANCE."""

    mode: str
    until: Moment


@dataclass(frozen=True)
class Part:
    """A part of a multipart upload. If only an origin has copied it, `source` has the key and ETag of its source."""

    number: int
    body: bytes = field(repr=False)
    etag: str | Chosen
    modified: Moment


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
    """The account that owns it, if that is not the bucket's."""
    grants: Grants | None = None
    """None is the private ACL, whoever the owner is."""
    retention: Retention | None = None
    legal_hold: str = ""
    restored_until: int | None = None
    """The day on which the last RestoreObject ends, or 0. None unless a lifecycle rule has transitioned it."""
    is_imported: bool = False
    is_foreign: bool = False
    replication: str = ""
    replicated_to: str = ""
    """The ARN of the bucket that has got its replica."""
    arrival_day: int | None = None
    """When a replica arrived. It has the `id` and `modified` of its source."""

    @property
    def day(self) -> int:
        """The day from which lifecycle rules count."""
        return self.modified.day if self.arrival_day is None else self.arrival_day

    @property
    def is_opaque(self) -> bool:
        """Under SSE-KMS and SSE-C, its ETag and its entry in lists say nothing about its content."""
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
    """An origin in shared mode, at one of LOCATIONS. Without a stored `key`, nodes use that of their environment."""

    id: Chosen
    url: str
    settings: Document
    key: Chosen | None = None
    pins: frozenset[str] = frozenset()


class Conflict(NamedTuple):
    """Somebody else has put `theirs` at an exclusive origin, or deleted the object.

    Since then, the key `is_written` in the cluster; or its evicted body `is_missed` by a request.
    """

    key: str
    theirs: Version | None
    is_written: bool = False
    is_missed: bool = False


@dataclass
class ExclusiveOrigin(Mutable):
    """`is_shipped` says for each key whether the origin must have its current version, or its deletion, by now."""

    url: str
    mode: str
    is_shipped: dict[str, bool] = field(default_factory=dict)
    conflict: Conflict | None = None
    unread: Conflict | None = None
    """A foreign object that the cluster serves, but no client has read yet. Overwriting it is a conflict."""


@dataclass
class Bucket(Mutable):
    """`objects` has the versions of each key, newest first. `settings` has documents by their subresource."""

    name: str
    owner: str
    created: Moment
    versioning: str = ""
    grants: Grants | None = None
    settings: dict[str, Document] = field(default_factory=dict)
    bindings: dict[str, Chosen] = field(default_factory=dict)
    """The ids of the users and roles that its policy named when it was put, by ARN."""
    objects: dict[str, tuple[Version, ...]] = field(default_factory=dict)
    uploads: dict[str | Chosen, Upload] = field(default_factory=dict)
    generations: dict[str, Chosen] = field(default_factory=dict)
    """Those of the keys whose last change was a write through the native API."""
    creation: Moment | None = None
    """When it was really created, if a backup has given it the date of another."""
    origin: Attachment | None = None
    """With one, its objects and uploads are in `State.cloud`."""
    exclusive: ExclusiveOrigin | None = None

    @property
    def identity(self) -> Moment:
        """Distinguishes it from earlier and later buckets of its name."""
        return self.creation or self.created

    def find(self, key: str, version_id: str | Chosen | None = None) -> Version | None:
        """The version with this id, or else the newest. It may be a delete marker."""
        return next((each for each in self.objects.get(key, ()) if version_id in (None, each.id)), None)

    def current(self, key: str) -> Version | None:
        """What a plain GetObject returns."""
        newest = self.find(key)
        return None if newest is None or newest.is_marker else newest

    def add(self, key: str, version: Version) -> None:
        """Make this the newest version. It replaces one with the same id, which can only be NULL."""
        self.remove(key, version.id)
        self.generations.pop(key, None)
        self.objects[key] = (version, *self.objects.get(key, ()))

    def update(self, key: str, version: Version) -> None:
        """Change a version in its place."""
        self.generations.pop(key, None)
        self.objects[key] = tuple(version if each.id == version.id else each for each in self.objects[key])

    def remove(self, key: str, version_id: str | Chosen) -> None:
        """Remove a version permanently, if it exists."""
        if self.find(key, version_id):
            self.generations.pop(key, None)
        if left := tuple(each for each in self.objects.pop(key, ()) if each.id != version_id):
            self.objects[key] = left


class Snapshot(NamedTuple):
    """An earlier state, which is never changed."""

    state: "State"


@dataclass(frozen=True)
class Delivery:
    """A change that a target has yet to get: as the `record` of a notification, or in the `destination` of a rule."""

    bucket: str
    key: str
    event: str
    version_id: str | Chosen
    record: Document = field(default_factory=dict)
    destination: Document = field(default_factory=dict)


@dataclass
class Lakehouse(Mutable):
    """`entries` are by name. The files of `dropped` ones, which are by UUID, still exist."""

    warehouse: Bucket | None = None
    storage_key: Caller | None = None
    entries: dict[str, Entry] = field(default_factory=lambda: {"": Entry()})
    dropped: dict[Chosen | None, Entry] = field(default_factory=dict)
    shares: dict[str, Mapping[tuple[str, str], SharedTable]] = field(default_factory=dict)
    recipients: dict[str, Recipient] = field(default_factory=dict)
    urls: dict[Chosen, FileUrl] = field(default_factory=dict)


@dataclass
class State(Mutable):
    """`features` are those that the run has switched on (`sequences/features.py`)."""

    features: frozenset[str]
    nodes: tuple[str, ...]
    """The members of the cluster."""
    logged: tuple[str, ...] = LOGGED
    hidden: dict[str, Bucket] = field(default_factory=dict)
    """Buckets that are in the log while `logged` lacks their name, or the reverse."""
    history: dict[Chosen, Snapshot] = field(default_factory=dict)
    """By sequence numbers of the log."""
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
    """None if they were never changed."""
    learned: Learned = field(default_factory=dict)
    accounts: dict[str, Chosen] = field(default_factory=dict)
    """The key of each account that has ever had a record in IAM. Its secrets are derived from that."""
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
    """By shared bucket and key: the earlier states of the object that the cache may still have, oldest first."""

    @property
    def own_buckets(self) -> Mapping[str, Bucket]:
        """Those that are not shared."""
        return {name: each for name, each in self.buckets.items() if not each.origin}

    @property
    def all_buckets(self) -> Mapping[str, Bucket]:
        """With the warehouse, whose objects the model does not have."""
        return self.buckets | ({self.lake.warehouse.name: self.lake.warehouse} if self.lake.warehouse else {})

    @property
    def origin_mode(self) -> str:
        return origin_mode(self.features)

    @property
    def forgets_registers(self) -> bool:
        """If so, an object may at any time come back from its exclusive origin, with the time that it has there."""
        return "forgotten_registers" in self.features

    def is_logged(self, bucket: str) -> bool:
        return "log_tier" in self.features and bucket in self.logged

    def is_shipped(self, bucket: str) -> bool:
        """Does each of its objects go to the origin, under its own key?"""
        return self.origin_mode != "none" and not self.is_logged(bucket)


def origin_mode(features: Collection[str]) -> str:
    """The setting `archive.mode`."""
    return next((mode for mode in ("write_through", "write_back") if mode in features), "none")
