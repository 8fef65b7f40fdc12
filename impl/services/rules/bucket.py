"""The `Bucket` type, and its conversion to and from the head of the bucket's register. This module does no I/O.

The head's attributes hold the fields that bucket listings and most requests need. Its body holds, as JSON, the
documents with which clients configure the bucket. One read of the register therefore returns everything about a bucket.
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
from impl.access.restrictions import Restriction
from impl.base.model import BUCKET_OWNER, BUCKETS_START, INLINE_BODY_BYTES_MAX, Attributes, Head
from impl.base.s3_errors import InvalidBucketName, InvalidRequest
from impl.origin.definition import origin as definition
from impl.origin.definition.origin import Origin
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
"""The number of decoded buckets that are cached, because every request needs its bucket."""
DOCUMENTS_BYTES_MAX: Final = INLINE_BODY_BYTES_MAX - 128
"""The maximum size of a bucket's documents as JSON: the size of an inline body, less space for a quota."""
Versioning = Literal["", "Enabled", "Suspended"]
_VERSIONINGS: Final[dict[str, Versioning]] = {"": "", "Enabled": "Enabled", "Suspended": "Suspended"}
_CREATED: Final = "created-ms"
_REGION: Final = "region"
_VERSIONING: Final = "versioning"
_ACL: Final = "acl"
_CREATION_ID: Final = "creation-id"
_RESTORED: Final = "~"
OTHER_APIS: Final = frozenset({"internal", "iceberg", "delta-sharing"})
"""The names that no bucket may have, because the URLs of other APIs begin with them."""
_LABEL: Final = "[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
BUCKET_NAMES_MAX: Final = 1024
"""The number of valid bucket names whose check is cached, because every request has a name to check."""
_BUCKET: Final = re.compile(rf"(?=.{{3,63}}\Z){_LABEL}(?:\.{_LABEL})*")
_RESERVED_STARTS: Final = ("xn--", "sthree-", "amzn-s3-demo-")
_RESERVED_ENDS: Final = ("-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3")


class Tag(Element, frozen=True):
    key: str
    value: str


class CorsRule(Element, frozen=True):
    """A CORS rule: the requests that web pages from other sites may make to a bucket.

    Each allowed origin and each allowed header may contain one `*` as a wildcard.
    """

    allowed_origins: tuple[Stripped, ...] = msgspec.field(name="AllowedOrigin")
    allowed_methods: tuple[Stripped, ...] = msgspec.field(name="AllowedMethod")
    allowed_headers: tuple[Stripped, ...] = msgspec.field(name="AllowedHeader", default=())
    expose_headers: tuple[Stripped, ...] = msgspec.field(name="ExposeHeader", default=())
    max_age_s: Annotated[int, msgspec.Meta(ge=0, le=2**31)] | None = msgspec.field(name="MaxAgeSeconds", default=None)
    id: str | None = msgspec.field(name="ID", default=None)


class EncryptionRule(msgspec.Struct, frozen=True, omit_defaults=True):
    """A bucket's default encryption for new objects, and whether SSE-C is blocked.

    If `algorithm` is None, an object is encrypted only if its request asks for that.
    """

    algorithm: Literal["AES256", "aws:kms"] | None = None
    key_id: str | None = None
    bucket_key: bool = False
    blocked: tuple[Literal["NONE", "SSE-C"], ...] = ()


class Quota(msgspec.Struct, frozen=True):
    """The limits on a bucket's bytes and objects, which only operators can set. A null value means no limit.

    Old versions count towards both limits, and unfinished uploads count towards the bytes.
    """

    bytes_max: Annotated[int, msgspec.Meta(ge=0, le=2**62)] | None = None
    objects_max: Annotated[int, msgspec.Meta(ge=0, le=2**62)] | None = None


class Documents(msgspec.Struct, frozen=True, omit_defaults=True):
    """A bucket's configuration as set by clients. `policy` is the text exactly as it was put, "" for none.

    `restrictions` follow from the data filters of the bucket's tables, and only the Iceberg catalog changes them.
    """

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
    restrictions: tuple[Restriction, ...] = ()


NO_DOCUMENTS: Final = Documents()
NEW_DOCUMENTS: Final = Documents(public_access_block=PublicAccessBlockConfiguration(True, True, True, True))
"""The configuration with which every bucket begins. As in S3, it blocks all public access."""
_NOTHING_BLOCKED: Final = PublicAccessBlockConfiguration()


class Bucket(msgspec.Struct, frozen=True):
    """An immutable snapshot of a bucket's identity and settings, as its register stores them.

    `owner` is the account whose key created the bucket, or "" if that is unknown. `etag` is the etag of the register.
    `versioning` is "" until it is first set. `creation_id` distinguishes the bucket from earlier and later buckets of
    the same name. `origin` is the external bucket or directory to which an operator has attached it, if any.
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
        """Whether the bucket has an origin in shared mode, so that the cluster only caches its objects."""
        return self.origin is not None and self.origin.is_shared

    @property
    def origin_id(self) -> str:
        """The id of the bucket's own origin, or "" if it has none."""
        return self.origin.id if self.origin else ""

    @property
    def is_versioned(self) -> bool:
        """Whether versioning is enabled (not suspended), so that each write through any API creates a new version."""
        return self.versioning == "Enabled"

    @property
    def policy(self) -> Policy | None:
        """The parsed bucket policy, or None if the bucket has none."""
        text = self.documents.policy
        return bound(parse, text.encode(), self.name, self.documents.policy_bindings) if text else None

    @property
    def blocked(self) -> PublicAccessBlockConfiguration:
        """The bucket's Block Public Access settings, which block nothing if none were configured."""
        return self.documents.public_access_block or _NOTHING_BLOCKED

    @property
    def has_acls(self) -> bool:
        """Whether the ACLs of the bucket and its objects apply, which they do unless ownership is enforced."""
        return self.documents.ownership != "BucketOwnerEnforced"

    @property
    def restrictions(self) -> tuple[Restriction, ...]:
        """The directories that are closed to certain callers, whatever is granted to them."""
        return self.documents.restrictions

    @property
    def protections(self) -> object:
        """An opaque value that changes whenever the bucket's access controls or its versioning state change."""
        policy = self.documents.policy, self.documents.policy_bindings, self.documents.restrictions
        return self.owner, self.acl, policy, self.blocked, self.has_acls, self.versioning

    def with_documents(self, **changed: object) -> "Bucket":
        """Return a copy of the bucket in which the given fields of `documents` are replaced."""
        return msgspec.structs.replace(self, documents=msgspec.structs.replace(self.documents, **changed))

    def writer_of(self, account: str, *, is_handed_over: bool = False) -> str:
        """Return `Acl.writer` for an account's new object: the account, or "" if the bucket's owner owns the object.

        Args:
            is_handed_over: Whether the object is written with the ACL bucket-owner-full-control.
        """
        ownership = self.documents.ownership
        keeps_it = ownership == "ObjectWriter" or (ownership == "BucketOwnerPreferred" and not is_handed_over)
        return account if keeps_it and account != self.owner else ""

    def inherited(self, head: Head) -> bool:
        """Return whether a head is a tombstone from before the bucket's creation, whose key is a former owner's."""
        return head.deleted and not head.marker and head.updated_at_ms < self.created_ms

    @property
    def is_placeholder(self) -> bool:
        """Whether an import from an origin created the bucket, and nobody has configured it since."""
        return msgspec.structs.replace(self, etag="") == placeholder(self.name, self.created_ms, self.region)

    @property
    def lineage(self) -> str:
        """The creation id that the bucket had before it was first restored from a backup of the configuration."""
        return self.creation_id.partition(_RESTORED)[0]

    def restored(self, token: str) -> "Bucket":
        """Return the bucket with a new creation id, made from the unique `token`, and the same `lineage`."""
        return msgspec.structs.replace(self, creation_id=f"{self.lineage}{_RESTORED}{token}")

    def is_same(self, other: "Bucket") -> bool:
        """Return whether both values describe the same bucket, whatever its settings. A recreated bucket differs."""
        return (self.name, self.creation_id) == (other.name, other.creation_id)


def placeholder(name: str, created_ms: int, region: str) -> Bucket:
    """Return the bucket that is created automatically for objects imported from an origin.

    The former settings are unknown, so only root keys may use the bucket: it has no owner, and blocks public access.
    """
    return Bucket(name, created_ms, "", region, documents=NEW_DOCUMENTS, creation_id=f"{created_ms:x}-import")


def path_of(name: str) -> str:
    """Return the system path of the register that stores the named bucket."""
    return START + name


def object_path(bucket: str, key: str) -> str:
    """Return an object's path, "bucket/key". The path is unambiguous, because bucket names contain no slash."""
    return f"{bucket}/{key}"


@lru_cache(maxsize=DECODED_MAX)
def of_head(name: str, head: Head) -> Bucket:
    """Decode a bucket from the head of its register, which must not be deleted.

    A head from a listing has no body, so the resulting bucket has empty `documents`.
    """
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
    """Return the creation id from the head of an existing bucket's register, without decoding the other fields."""
    return dict(head.attributes)[_CREATION_ID]


def attributes(bucket: Bucket) -> Attributes:
    """Encode the attributes of a bucket's register. The bucket's documents are encoded by `body` instead."""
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
    """Encode a bucket's documents as the JSON body of its register, or return b"" if it has none.

    Raises:
        InvalidRequest: The documents exceed `DOCUMENTS_BYTES_MAX`.
    """
    if bucket.documents == NO_DOCUMENTS:
        return b""
    encoded = msgspec.json.encode(msgspec.structs.replace(bucket.documents, quota=None))
    if len(encoded) > DOCUMENTS_BYTES_MAX:
        raise InvalidRequest(
            f"The bucket's policy, rules, tags and data filters would have {len(encoded)} bytes together; up to "
            f"{DOCUMENTS_BYTES_MAX} are kept."
        )
    return msgspec.json.encode(bucket.documents)


@lru_cache(maxsize=BUCKET_NAMES_MAX)
def check_bucket_name(name: str) -> str:
    """Return the name unchanged if it is a valid bucket name, and otherwise raise `InvalidBucketName`.

    The rules are those of S3's general purpose buckets, so a valid name is also a valid host name. The names in
    `OTHER_APIS` are refused too.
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
