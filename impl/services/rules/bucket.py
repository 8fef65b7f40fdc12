"""A bucket as its register stores it: converts between heads and buckets. Pure.

What lists of buckets and most requests need is in the head's attributes. The documents with which clients configure a
bucket are in its body, as JSON. So one read of the register returns everything about a bucket.
"""

import re
from functools import lru_cache
from ipaddress import AddressValueError, IPv4Address
from typing import Annotated, Final, Literal

import msgspec

from impl.access.acl import PRIVATE, Acl, Ownership, PublicAccessBlockConfiguration, decode_acl, encode_acl
from impl.access.iam.bindings import bound
from impl.access.policy import Policy, parse
from impl.access.principal import Bindings
from impl.base.model import BUCKET_OWNER, BUCKETS_START, INLINE_BODY_BYTES_MAX, Attributes, Head
from impl.base.s3_errors import InvalidBucketName, InvalidRequest
from impl.origin import definition
from impl.origin.definition import Origin
from impl.services.rules.access_logs import LoggingEnabled
from impl.services.rules.elements import Element, Stripped
from impl.services.rules.lifecycle import LifecycleConfiguration
from impl.services.rules.notification import NotificationConfiguration
from impl.services.rules.object_lock import ObjectLockConfiguration
from impl.services.rules.replication import ReplicationConfiguration
from impl.services.rules.website import WebsiteConfiguration

START: Final = BUCKETS_START
"""The prefix of the paths of buckets' registers."""
NAME_CHARS_MAX: Final = 63
DECODED_MAX: Final = 256
"""How many buckets are kept decoded: every request needs its own."""
DOCUMENTS_BYTES_MAX: Final = INLINE_BODY_BYTES_MAX - 128
"""The limit for all documents together, as JSON: what fits in a head, less space for a quota."""
Versioning = Literal["", "Enabled", "Suspended"]
_VERSIONINGS: Final[dict[str, Versioning]] = {"": "", "Enabled": "Enabled", "Suspended": "Suspended"}
_CREATED: Final = "created-ms"
_REGION: Final = "region"
_VERSIONING: Final = "versioning"
_ACL: Final = "acl"
_CREATION_ID: Final = "creation-id"
OTHER_APIS: Final = frozenset({"internal", "iceberg", "delta-sharing"})
"""The first segments of other APIs' URLs. A request for an object in such a bucket could be a call of that API."""
_LABEL: Final = "[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
BUCKET_NAMES_MAX: Final = 1024
"""How many valid names are remembered, as every request has one."""
_BUCKET: Final = re.compile(rf"(?=.{{3,63}}\Z){_LABEL}(?:\.{_LABEL})*")
_RESERVED_STARTS: Final = ("xn--", "sthree-", "amzn-s3-demo-")
_RESERVED_ENDS: Final = ("-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3")


class Tag(Element, frozen=True):
    key: str
    value: str


class CorsRule(Element, frozen=True):
    """What pages of other origins may do. Origins and headers may contain one `*` each."""

    allowed_origins: tuple[Stripped, ...] = msgspec.field(name="AllowedOrigin")
    allowed_methods: tuple[Stripped, ...] = msgspec.field(name="AllowedMethod")
    allowed_headers: tuple[Stripped, ...] = msgspec.field(name="AllowedHeader", default=())
    expose_headers: tuple[Stripped, ...] = msgspec.field(name="ExposeHeader", default=())
    max_age_s: Annotated[int, msgspec.Meta(ge=0, le=2**31)] | None = msgspec.field(name="MaxAgeSeconds", default=None)
    id: str | None = msgspec.field(name="ID", default=None)


class EncryptionRule(msgspec.Struct, frozen=True, omit_defaults=True):
    """How new objects are encrypted unless their requests say otherwise, and whether they may use SSE-C."""

    algorithm: Literal["AES256", "aws:kms"] | None = None
    key_id: str | None = None
    bucket_key: bool = False
    blocked: tuple[Literal["NONE", "SSE-C"], ...] = ()


class Quota(msgspec.Struct, frozen=True):
    """What a bucket may hold, with old versions and unfinished uploads; null for no limit. Only operators set it."""

    bytes_max: Annotated[int, msgspec.Meta(ge=0, le=2**62)] | None = None
    objects_max: Annotated[int, msgspec.Meta(ge=0, le=2**62)] | None = None


class Documents(msgspec.Struct, frozen=True, omit_defaults=True):
    """A bucket's configuration as set by clients. `policy` is the text exactly as it was put, "" for none."""

    policy: str = ""
    policy_bindings: Bindings = ()
    encryption: EncryptionRule | None = None
    website: WebsiteConfiguration | None = None
    requester_pays: bool = False
    is_acceleration_suspended: bool = False
    object_lock: ObjectLockConfiguration | None = None
    public_access_block: PublicAccessBlockConfiguration | None = None
    ownership: Ownership = ""
    lifecycle: LifecycleConfiguration | None = None
    notification: NotificationConfiguration | None = None
    replication: ReplicationConfiguration | None = None
    logging: LoggingEnabled | None = None
    quota: Quota | None = None
    cors: tuple[CorsRule, ...] = ()
    tags: tuple[Tag, ...] = ()


NO_DOCUMENTS: Final = Documents()
_NOTHING_BLOCKED: Final = PublicAccessBlockConfiguration()


class Bucket(msgspec.Struct, frozen=True):
    """A bucket. `owner` is the account whose key created it ("" if unknown), `etag` is that of its register.

    `versioning` is "" until it is first set. `creation_id` distinguishes the bucket from earlier and later ones of the
    same name. `origin` is the bucket elsewhere that an operator has attached it to.
    """

    name: str
    created_ms: int
    owner: str
    region: str
    etag: str = ""
    versioning: Versioning = ""
    acl: Acl = PRIVATE
    documents: Documents = NO_DOCUMENTS
    creation_id: str = ""
    origin: Origin | None = None

    @property
    def is_shared(self) -> bool:
        """Whether its objects are those of an origin in shared mode, and have no registers here."""
        return self.origin is not None and self.origin.is_shared

    @property
    def origin_id(self) -> str:
        """The id of the bucket's own origin, or "" if it has none."""
        return self.origin.id if self.origin else ""

    @property
    def is_versioned(self) -> bool:
        """Whether each write creates a version of its own, through any API."""
        return self.versioning == "Enabled"

    @property
    def policy(self) -> Policy | None:
        """Its policy, parsed."""
        text = self.documents.policy
        return bound(parse, text.encode(), self.name, self.documents.policy_bindings) if text else None

    @property
    def blocked(self) -> PublicAccessBlockConfiguration:
        """The public access block in force."""
        return self.documents.public_access_block or _NOTHING_BLOCKED

    @property
    def has_acls(self) -> bool:
        """Whether ACLs are in force, both its own and those of its objects."""
        return self.documents.ownership != "BucketOwnerEnforced"

    @property
    def protections(self) -> object:
        """A value that changes with the settings that decide who may act here, and whether deletes are final."""
        policy = self.documents.policy, self.documents.policy_bindings
        return self.owner, self.acl, policy, self.blocked, self.has_acls, self.versioning

    def with_documents(self, **changed: object) -> "Bucket":
        """The bucket with these fields of its `documents` replaced."""
        return msgspec.structs.replace(self, documents=msgspec.structs.replace(self.documents, **changed))

    def writer_of(self, account: str, *, is_handed_over: bool = False) -> str:
        """The `Acl.writer` of an account's new object. `is_handed_over`: its ACL is bucket-owner-full-control."""
        ownership = self.documents.ownership
        keeps_it = ownership == "ObjectWriter" or (ownership == "BucketOwnerPreferred" and not is_handed_over)
        return account if keeps_it and account != self.owner else ""

    def inherited(self, head: Head) -> bool:
        """Is this a tombstone from before the bucket was created? Its key belongs to a former owner."""
        return head.deleted and not head.marker and head.updated_at_ms < self.created_ms

    @property
    def is_placeholder(self) -> bool:
        """Whether an import created it, and nobody has configured it since."""
        return msgspec.structs.replace(self, etag="") == placeholder(self.name, self.created_ms, self.region)

    def is_same(self, other: "Bucket") -> bool:
        """Whether the other is the same bucket, perhaps at another time. A deleted and recreated one is not."""
        return (self.name, self.creation_id) == (other.name, other.creation_id)


def placeholder(name: str, created_ms: int, region: str) -> Bucket:
    """The bucket for imported objects. Its former settings are unknown, so only root keys may use it.

    It has no owner, and blocks public access.
    """
    closed = Documents(public_access_block=PublicAccessBlockConfiguration(True, True, True, True))
    return Bucket(name, created_ms, "", region, documents=closed, creation_id=f"{created_ms:x}-import")


def path_of(name: str) -> str:
    """The path of a bucket's register."""
    return START + name


def object_path(bucket: str, key: str) -> str:
    """The path of an object's register. Bucket names contain no slash, so no two objects share a path."""
    return f"{bucket}/{key}"


@lru_cache(maxsize=DECODED_MAX)
def of_head(name: str, head: Head) -> Bucket:
    """Read a bucket from a live head. Heads from lists have no body, so their buckets have no documents."""
    kept = dict(head.attributes)
    return Bucket(
        name,
        int(kept[_CREATED]),
        kept[BUCKET_OWNER],
        kept[_REGION],
        head.etag or "",
        _VERSIONINGS[kept.get(_VERSIONING, "")],
        decode_acl(kept.get(_ACL)),
        msgspec.json.decode(head.body, type=Documents) if head.body else NO_DOCUMENTS,
        kept[_CREATION_ID],
        definition.origin_of(head),
    )


def creation_id_of(head: Head) -> str:
    """The creation id of the bucket in a live head, without decoding the rest."""
    return dict(head.attributes)[_CREATION_ID]


def attributes(bucket: Bucket) -> Attributes:
    """The attributes of a bucket's head."""
    pairs: Attributes = (
        (_CREATED, str(bucket.created_ms)),
        (BUCKET_OWNER, bucket.owner),
        (_REGION, bucket.region),
        (_CREATION_ID, bucket.creation_id),
    )
    if bucket.versioning:
        pairs += ((_VERSIONING, bucket.versioning),)
    if bucket.acl != PRIVATE:
        pairs += ((_ACL, encode_acl(bucket.acl)),)
    if bucket.origin is not None:
        pairs += ((definition.ATTRIBUTE, definition.encode(bucket.origin)),)
    return pairs


def body(bucket: Bucket) -> bytes:
    """The body of a bucket's head. Raises InvalidRequest if it is too large."""
    if bucket.documents == NO_DOCUMENTS:
        return b""
    encoded = msgspec.json.encode(msgspec.structs.replace(bucket.documents, quota=None))
    if len(encoded) > DOCUMENTS_BYTES_MAX:
        raise InvalidRequest(
            f"The bucket's policy, rules and tags would have {len(encoded)} bytes together; up to "
            f"{DOCUMENTS_BYTES_MAX} are kept."
        )
    return msgspec.json.encode(bucket.documents)


@lru_cache(maxsize=BUCKET_NAMES_MAX)
def check_bucket_name(name: str) -> str:
    """The name, if it is valid for a general purpose bucket in S3. Every such name is also a valid host name.

    Raises InvalidBucketName.
    """
    if not _BUCKET.fullmatch(name):
        raise InvalidBucketName(
            f"The specified bucket is not valid: {name[:80]!r}. Use 3 to 63 lower-case letters, digits, hyphens and "
            "dots; each label between dots begins and ends with a letter or digit.",
            BucketName=name[:255],
        )
    if name.startswith(_RESERVED_STARTS) or name.endswith(_RESERVED_ENDS):
        raise InvalidBucketName(
            f"The specified bucket is not valid: {name!r} has a prefix or suffix that S3 reserves.",
            BucketName=name,
        )
    if name in OTHER_APIS:
        raise InvalidBucketName(
            f"The specified bucket is not valid: {name!r} is the start of another API's URLs.", BucketName=name
        )
    if _is_ipv4(name):
        raise InvalidBucketName(
            f"The specified bucket is not valid: {name!r} looks like an IP address.", BucketName=name
        )
    return name


def _is_ipv4(name: str) -> bool:
    try:
        IPv4Address(name)
    except AddressValueError:
        return False
    return True
