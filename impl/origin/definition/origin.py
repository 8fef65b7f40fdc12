"""The record that describes an origin. Pure.

`amberio origin attach` makes a record from its options (options.py), and stores it in an attribute of the bucket's
register, so that both change atomically. The configuration's section `archive` is parsed into the same record
(configured.py). docs/operate/cache.md says what the modes promise.
"""

import posixpath
from collections.abc import Iterable
from functools import lru_cache
from typing import Final, Literal, get_args

import msgspec

from impl.base.model import CONTROL_START, Head, attribute
from impl.config.tiers import KMS, Mode, ModeRule, OriginEncryption
from impl.protocol.key_ranges import only
from impl.protocol.pins import covers

ATTRIBUTE: Final = "origin"
REGION: Final = "[A-Za-z0-9_-]{1,63}"
"""The pattern of a region's name."""
DECODED_MAX: Final = 1024
"""The maximum number of decoded origin records that are cached. Every request needs the record of its bucket."""
KEYS_START: Final = CONTROL_START + "origin-keys/"
SEALED_KEY: Final = "sealed"
"""The attribute in which a register below KEYS_START holds an `AccessKey`, as sealed JSON."""
SHIPPED_BY: Final = ("PutObject ", "CompleteMultipartUpload ", "DeleteObject ")
"""The operations on whose conditions the exclusive modes rely (spec/tiering/Tiering.tla)."""
RESERVED: Final = ".amberio/"
"""The folder, below an origin's prefix, for the cluster's versions and own state. No client can name a key in it."""
SITE_START: Final = RESERVED + "site/"
"""The folder, below an origin's prefix, that holds the fence and the checkpoint."""
MANIFEST_KEY: Final = SITE_START + "manifest"
"""The key of the checkpoint's root object."""
UNPACKING: Final = "x-amz-meta-snowball-auto-extract"
"""The metadata that makes MinIO unpack a body into objects anywhere in its bucket. The cluster never sends it."""

ALL_BUCKETS: Final = "*"
"""The name of the default origin in commands, URLs and metrics that name an origin by its bucket."""

OriginMode = Literal["shared", Mode]
"""The ways in which a cluster can use an origin.

In `shared`, the origin decides the order of writes. The other modes are exclusive: this cluster's registers decide. In
`none`, an object is shipped only on demand.
"""

Nesting = Literal["listed", "unlisted", "lost"]
"""What a store does if it gets both `a` and `a/b`.

- `listed`: It keeps and lists both, as S3 does.
- `unlisted`: It serves both, but omits `a/b` from its lists, as MinIO does.
- `lost`: It turns `a` into a folder, as SeaweedFS does, or refuses the second key.
"""

Detachment = Literal["fetch", "leave", "abandon"]
"""The ways to treat a bucket's objects when its exclusive origin is detached.

- `fetch`: The cluster fetches everything that only the origin has.
- `leave`: Everything is shipped, and then removed from the cluster.
- `abandon`: No request is sent, and the cluster keeps the objects whose bodies it has.
"""
Transfer = Literal["", "attach", "move", Detachment]
"""The bulk operation that is running on the objects of an exclusive bucket, or "" if there is none.

`attach` ships the objects that the bucket already had. `move` takes all objects from the previous location to the new
one. The other values detach the origin.
"""


class Location(msgspec.Struct, frozen=True, omit_defaults=True):
    """The place of an origin: an S3 bucket or a directory, and the prefix of the cluster's keys in it.

    A bucket without `endpoint_url` is at AWS.
    """

    bucket: str = ""
    prefix: str = ""
    endpoint_url: str | None = None
    region: str = "us-east-1"
    addressing: Literal["auto", "path", "virtual"] = "auto"
    directory: str = ""
    """The absolute path of an origin that is a directory, or "". Every node must reach the same files there."""
    sse: OriginEncryption = "none"
    """The server-side encryption that each write asks for. If it is `none`, the origin's bucket decides."""
    sse_kms_key_id: str = ""
    """The KMS key that each write names for its server-side encryption, or "" to name none."""
    requester_pays: bool = False
    """Whether each request accepts the charges of a Requester Pays bucket."""

    @property
    def url(self) -> str:
        """The location as S3 tools write it, or `file://` and the directory."""
        return f"file://{self.directory}" if self.directory else f"s3://{self.bucket}/{self.prefix}"

    @property
    def refusal(self) -> str:
        """The reason why the location cannot be an origin, or "" if it can."""
        if self.endpoint_url is None and self.bucket.endswith(("--x-s3", "--xa-s3")):
            return f"{self.bucket} is a directory bucket (S3 Express One Zone); use a general purpose bucket"
        return ""

    def overlaps(self, other: "Location") -> bool:
        """Return whether two locations may contain the same object, as far as their names show."""
        if self.directory or other.directory:
            shared = self.directory and other.directory and posixpath.commonpath((self.directory, other.directory))
            return bool(shared) and shared in (self.directory, other.directory)
        is_nested = self.prefix.startswith(other.prefix) or other.prefix.startswith(self.prefix)
        return is_nested and (self.endpoint_url, self.bucket) == (other.endpoint_url, other.bucket)


class StoredKey(msgspec.Struct, frozen=True):
    """An access key whose secret is sealed in a control register, where a rotation of master keys finds it."""

    access_key_id: str
    name: str

    @property
    def path(self) -> str:
        """The path of the register that holds the sealed secret. The path is also the context of the seal."""
        return KEYS_START + self.name


class AccessKey(msgspec.Struct, frozen=True):
    """The AWS credentials that sign requests to an origin."""

    access_key_id: str
    secret: str
    session_token: str | None = None

    def __repr__(self) -> str:
        return f"AccessKey({self.access_key_id})"


class Pin(msgspec.Struct, frozen=True):
    """A prefix whose objects the cluster keeps readable without the origin (docs/operate/pins.md)."""

    prefix: str
    copies: int = 2
    """The number of nodes that hold each byte. A cluster with fewer nodes has one copy on each."""
    interval_s: float = 300.0
    """The time after which the prefix is compared with the origin again."""
    reserved_bytes: int = 0
    """The space that the pin has reserved on each node. It may grow into space that no other pin has reserved."""


class Origin(msgspec.Struct, frozen=True, omit_defaults=True):
    """An origin: where it is, how the cluster uses it, and what it was found to support."""

    id: str
    """The identifier of one attachment of one location, which names its cached data and outlasts other changes."""
    location: Location
    credentials: StoredKey | Literal["environment", "configuration", "anonymous"] = "environment"
    """The source of the access key that signs requests.

    `environment` means that each node finds a key as any AWS client does. `configuration` means that the key is in the
    node's configuration file.
    """
    scope: Literal["bucket", "all"] = "bucket"
    """The buckets that the origin serves: a single one, or all that have no origin of their own.

    The origin with the scope `all` is the *default origin*. Its keys begin with the name of their bucket.
    """
    mode: OriginMode = "shared"
    rules: tuple[ModeRule, ...] = ()
    """The exceptions from an exclusive `mode` for keys with certain prefixes. The longest matching prefix wins."""
    lookups: Literal["all", "own", "none"] = "all"
    """The objects that an exclusive mode imports from the origin when a key has no register.

    `own` means only the objects that this site or a predecessor has shipped.
    """
    connect_timeout_s: float = 5.0
    read_timeout_s: float = 30.0
    """The maximum time until the origin begins its response to a read. Any other silence may last twice as long."""
    is_read_only: bool = False
    ttl_s: float = 60.0
    """The time for which a cached response of the origin is trusted: in an exclusive mode, a list or an absence."""
    serves_stale: bool = False
    """In shared mode, whether expired entries are served while the origin is unreachable."""
    event_queue_url: str = ""
    """In shared mode, the SQS queue that delivers the origin's event notifications, or "" if there is none."""
    event_token_sha256: str = ""
    """In shared mode, the hexadecimal digest of the token that the webhook for events accepts, or "" to accept none."""
    is_tested: bool = True
    """Whether a test (client/probe.py) has examined the origin's conditions, slashes, order of lists and ETags.

    Otherwise those properties are unknown.
    """
    ignored_conditions: tuple[str, ...] = ()
    """The conditions that the origin does not check, such as `DeleteObject If-Match`.

    The cluster refuses to relay a request that has such a condition.
    """
    rejected_conditions: tuple[str, ...] = ()
    """The `ignored_conditions` with which the origin fails a request even if they hold. Shipments leave them out."""
    needs_bare_etags: bool = False
    """Whether the origin accepts the If-Match of a write only if its ETag has no quotes."""
    merges_slashes: bool = False
    """Whether the origin may treat keys as paths: two slashes, or a backslash, are then one slash to it.

    It is also true of every origin whose test has shown that it hides keys.
    """
    tested_nesting: Nesting | None = None
    """The origin's `nesting` as a test has shown it, or None. Releases before 1.6 did not test that."""
    lists_in_order: bool | None = None
    """Whether the origin lists keys in the order of their bytes, as S3 does, or None if that has not been tested."""
    omits_empty_folders: bool = False
    """Whether a test has shown that a list with a delimiter omits a folder whose last object has been deleted."""
    has_md5_etags: bool = False
    """Whether the ETag of a single PUT is the MD5 of its body, unless the origin encrypts it with a key of KMS."""
    upload_bytes_per_s: int = 0
    """The maximum rate at which each node sends to the origin, or 0 for no limit."""
    download_bytes_per_s: int = 0
    """The maximum rate at which each node reads from the origin, or 0 for no limit."""
    pins: tuple[str, ...] = ()
    """The pinned prefixes."""
    pin_settings: tuple[Pin, ...] = ()
    """The settings of the pins. A pin that release 0.1 has made has none, and gets the defaults."""
    accepts_ignored_conditions: bool = False
    """Whether an operator has allowed an exclusive mode although the origin ignores conditions of shipments."""
    exclusive_since_ms: int = 0
    """The time, by the origin's clock, after which only this cluster should have written there, or 0 if unknown."""
    transfer: Transfer = ""
    previous: "Origin | None" = None
    """The origin from which the objects come during a `move`, or None."""
    accepts_other_site: bool = False
    """Whether an operator has allowed reading the origin although another site owns it."""
    is_transferred: bool = False
    """Whether a move or a detach has put all objects in place, and only has to release the former origin."""
    lag_s_max: float = 0.0
    """The age of the oldest unshipped write above which writes in `write_back` mode are refused, or 0 for no limit."""

    @property
    def all_pins(self) -> list[Pin]:
        """The pins with their settings. Release 0.1 allowed a pin inside another one, and such a pin is left out."""
        settings = {pin.prefix: pin for pin in self.pin_settings}
        outer = (one for one in self.pins if not one.startswith(tuple(other for other in self.pins if other != one)))
        return [settings.get(prefix, Pin(prefix)) for prefix in outer]

    @property
    def expires_in_outage(self) -> bool:
        """Whether cached objects and lists get 503 after the TTL while the origin is unreachable."""
        return self.is_shared and not self.serves_stale

    @property
    def after_transfer(self) -> "Origin | None":
        """The origin that the bucket has once the running transfer has ended, or None if it then has none."""
        if self.is_detaching:
            return None
        return msgspec.structs.replace(self, transfer="", previous=None, is_transferred=False)

    @property
    def in_use(self) -> tuple["Origin", ...]:
        """The origins that may get requests for the bucket: this one and `previous`, unless they have been left."""
        if self.is_transferred or self.transfer == "abandon":
            return () if self.is_detaching else (self,)
        return (self, self.previous) if self.previous else (self,)

    @property
    def is_detaching(self) -> bool:
        """Whether the origin will be detached from its bucket once the running transfer is done."""
        return self.transfer in get_args(Detachment)

    @property
    def is_partial(self) -> bool:
        """Whether the attached bucket may have objects that are neither at this origin nor queued for it."""
        return self.transfer not in ("", "move") or "none" in self.modes

    @property
    def modes(self) -> set[OriginMode]:
        """The modes that keys at this origin can have: `mode`, and the mode of each prefix rule."""
        return {self.mode, *(rule.mode for rule in self.rules)}

    @property
    def may_have_md5_etags(self) -> bool:
        """Whether an ETag of this origin that looks like an MD5 should be compared with the MD5 of the body."""
        return self.has_md5_etags or not (self.is_tested or self.location.sse.startswith(KMS))

    @property
    def lists_like_s3(self) -> bool:
        """Whether the origin is known to list a sorted table of keys, and does not imitate that by walking a tree.

        Without a test, this is known only of AWS.
        """
        if self.lists_in_order is None:
            return self.location.endpoint_url is None
        return self.lists_in_order and not self.merges_slashes

    @property
    def lists_exact_folders(self) -> bool:
        """Whether each common prefix in the origin's lists has an object. Without a test, this is known only of AWS."""
        return self.lists_like_s3 if self.lists_in_order is None else self.lists_in_order and self.omits_empty_folders

    @property
    def walks_tree(self) -> bool:
        """Whether the origin lists a tree of files as SeaweedFS does, which omits keys in its own internal folders."""
        return self.merges_slashes and self.lists_in_order is False

    @property
    def nesting(self) -> Nesting:
        """What the origin does with both `a` and `a/b`. Without a test of that, its other properties decide.

        With versioning, SeaweedFS passes the test, and yet loses the objects from before the versioning.
        """
        if self.walks_tree:
            return "lost"
        if self.tested_nesting is not None:
            return self.tested_nesting
        is_unknown = not self.is_tested and self.location.endpoint_url is not None
        return "unlisted" if self.merges_slashes or is_unknown else "listed"

    @property
    def may_hide_keys(self) -> bool:
        """Whether the origin may omit objects from its lists, so that an exclusive mode keeps notes of those."""
        return self.nesting != "listed"

    @property
    def unsafe_conditions(self) -> list[str]:
        """The request conditions that the origin ignores although shipments rely on them. Shared mode has none."""
        return [name for name in self.ignored_conditions if name.startswith(SHIPPED_BY) and not self.is_shared]

    @property
    def is_shared(self) -> bool:
        """Whether the origin is in shared mode, in which it orders all writes and others may write there too."""
        return self.mode == "shared"

    def with_pins(self, pins: Iterable[Pin]) -> "Origin":
        """Return this origin with these pins and no others."""
        ordered = tuple(sorted(pins, key=lambda pin: pin.prefix))
        return msgspec.structs.replace(self, pins=tuple(pin.prefix for pin in ordered), pin_settings=ordered)

    def is_pinned(self, key: str) -> bool:
        """Return whether a pin covers a key."""
        return any(covers(prefix, only(key)) for prefix in self.pins)

    def may_mistake(self, key: str) -> bool:
        """Return whether the origin might take this key for another. Such keys would evade policies, and are refused.

        Only AWS, and an origin that has passed the test at its attachment, is trusted with empty segments and
        backslashes. The test of the default origin does not count, because a node may have to start without it.
        """
        has_passed = self.is_tested and self.scope == "bucket"
        is_literal = not self.merges_slashes and (has_passed or self.location.endpoint_url is None)
        return has_dot_segment(key) or (not is_literal and ("//" in f"/{key}" or "\\" in key))


def is_reserved(key: str) -> bool:
    """Return whether a key is in a folder `.amberio/` at any depth, so that no client may write it at an origin.

    A nested folder may hold the fence and the checkpoint of another site, whose prefix need not end with a slash. It
    may also hold objects that clients stored before release 1.5, so it can be read, unlike that of `is_hidden`.
    """
    return RESERVED[:-1] in key and (SITE_START in key or RESERVED[:-1] in key.replace("\\", "/").split("/"))


def is_hidden(key: str) -> bool:
    """Return whether a key is in the cluster's own folder `.amberio/`, which clients can neither write nor see.

    Keys also count if a store that treats them as paths would resolve them to that folder or into it, such as
    `a/../.amberio/x`.
    """
    if RESERVED[:-1] not in key:
        return False
    return key.startswith(RESERVED) or (posixpath.normpath("./" + key.replace("\\", "/")) + "/").startswith(RESERVED)


def is_in_internal_folder(key: str) -> bool:
    """Return whether a key is in a folder `.uploads` or `*.versions`, which SeaweedFS takes for its own."""
    return "/.uploads/" in f"/{key}" or ".versions/" in key


def has_dot_segment(name: str) -> bool:
    """Return whether a key or an id has a segment `.` or `..` between slashes or backslashes.

    Such a name leads elsewhere in a store that treats it as a path.
    """
    return not {".", ".."}.isdisjoint(name.replace("\\", "/").split("/"))


def encode(origin: Origin) -> str:
    """Return an origin's record as JSON, for the attribute ATTRIBUTE of its bucket's register."""
    return msgspec.json.encode(origin).decode()


def origin_of(head: Head | None) -> Origin | None:
    """Return the origin that the head of a bucket's register defines, or None if there is no bucket or no origin."""
    text = "" if head is None or head.deleted else attribute(head.attributes, ATTRIBUTE)
    return _decode(text) if text else None


@lru_cache(maxsize=DECODED_MAX)
def _decode(text: str) -> Origin:
    return msgspec.json.decode(text, type=Origin)
