"""The record that describes an origin. Pure.

`amberio origin attach` makes a record from its options (options.py), and stores it in an attribute of the bucket's
register, so that both change atomically. The configuration's section `archive` is parsed into the same record
(configured.py). docs/operate/cache.md says what the modes promise.
"""

import posixpath
from functools import lru_cache
from typing import Final, Literal, get_args

import msgspec

from impl.base.model import CONTROL_START, Head, attribute
from impl.config.tiers import KMS, Mode, ModeRule, OriginEncryption

ATTRIBUTE: Final = "origin"
REGION: Final = "[A-Za-z0-9_-]{1,63}"
"""The pattern of a region's name."""
DECODED_MAX: Final = 1024
"""How many origins are kept decoded: every request needs that of its bucket."""
KEYS_START: Final = CONTROL_START + "origin-keys/"
SEALED_KEY: Final = "sealed"
"""The attribute of a register below KEYS_START: an `AccessKey` as JSON, sealed."""
SHIPPED_BY: Final = ("PutObject ", "CompleteMultipartUpload ", "DeleteObject ")
"""The operations on whose conditions the exclusive modes rely (spec/tiering/Tiering.tla)."""
RESERVED: Final = ".amberio/"
"""Below this, after an origin's prefix, a cluster keeps versions and its own state. No client can name such a key."""
SITE_START: Final = RESERVED + "site/"
"""There, the prefix of the fence and the checkpoint."""
UNPACKING: Final = "x-amz-meta-snowball-auto-extract"
"""With this metadata, MinIO unpacks a body into objects anywhere in its bucket. It is never sent."""

ALL_BUCKETS: Final = "*"
"""Stands for the default origin in commands, URLs and metrics that name an origin by its bucket."""

OriginMode = Literal["shared", Mode]
"""In `shared`, the origin decides the order of writes. The other modes are exclusive: this cluster's registers decide.
In `none`, an object is shipped only on demand."""

Detachment = Literal["fetch", "leave", "abandon"]
"""How an exclusive origin is detached. `fetch`: the cluster gets what is only there. `leave`: all is shipped, and then
removed from the cluster. `abandon`: no request is sent, and the cluster keeps the objects whose bodies it has."""
Transfer = Literal["", "attach", "move", Detachment]
"""What is being done with the objects of an exclusive bucket. `attach`: those that it had are shipped. `move`: all go
from the previous location to the new one."""


class Location(msgspec.Struct, frozen=True, omit_defaults=True):
    """An S3 bucket or a `directory`, and the prefix of our keys there. A bucket without `endpoint_url` is at AWS."""

    bucket: str = ""
    prefix: str = ""
    endpoint_url: str | None = None
    region: str = "us-east-1"
    addressing: Literal["auto", "path", "virtual"] = "auto"
    directory: str = ""
    """An absolute path. Every node must reach the same files there."""
    sse: OriginEncryption = "none"
    sse_kms_key_id: str = ""
    """The encryption that each write asks the bucket for, and its KMS key. With `none`, the bucket decides."""
    requester_pays: bool = False
    """Whether each request accepts the charges of a Requester Pays bucket."""

    @property
    def url(self) -> str:
        """The location as S3 tools write it, or `file://` and the directory."""
        return f"file://{self.directory}" if self.directory else f"s3://{self.bucket}/{self.prefix}"

    def overlaps(self, other: "Location") -> bool:
        """Whether both may have the same object, as far as their names show."""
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
        """The path of that register. It is also the context of the seal."""
        return KEYS_START + self.name


class AccessKey(msgspec.Struct, frozen=True):
    """What signs requests to an origin."""

    access_key_id: str
    secret: str
    session_token: str | None = None

    def __repr__(self) -> str:
        return f"AccessKey({self.access_key_id})"


class Origin(msgspec.Struct, frozen=True, omit_defaults=True):
    """An origin: where it is, how the cluster uses it, and what it was found to support."""

    id: str
    """Names what is cached from it. It is unique to one attachment of one location, and outlasts other changes."""
    location: Location
    credentials: StoredKey | Literal["environment", "configuration", "anonymous"] = "environment"
    """With `environment`, each node finds a key as any AWS client does. With `configuration`, its file has one."""
    scope: Literal["bucket", "all"] = "bucket"
    """The origin with the scope `all` is the *default origin*. It serves each bucket that has no origin of its own, and
    its keys begin with the name of their bucket."""
    mode: OriginMode = "shared"
    rules: tuple[ModeRule, ...] = ()
    """In an exclusive mode, other modes for the keys with certain prefixes. The longest matching prefix wins."""
    lookups: Literal["all", "own", "none"] = "all"
    """In an exclusive mode, which objects are imported when a key has no register: all of them, only those that this
    site or a predecessor has shipped, or none."""
    connect_timeout_s: float = 5.0
    read_timeout_s: float = 30.0
    """How long the origin may take to begin its response to a read. Any other silence may last twice as long."""
    is_read_only: bool = False
    ttl_s: float = 60.0
    """In shared mode, how long a response of the origin is trusted."""
    serves_stale: bool = False
    """In shared mode, whether expired entries are served while the origin is unreachable."""
    is_tested: bool = True
    """Whether the next three fields are results of a test (client/probe.py). Otherwise they are unknown."""
    ignored_conditions: tuple[str, ...] = ()
    """Conditions that the origin accepts without checking them, such as `DeleteObject If-Match`. They are refused."""
    merges_slashes: bool = False
    """Whether the origin may treat keys as paths: two slashes, or a backslash, are then one slash to it."""
    has_md5_etags: bool = False
    """Whether the ETag of a single PUT is the MD5 of its body, unless the origin encrypts it with a key of KMS."""
    upload_bytes_per_s: int = 0
    download_bytes_per_s: int = 0
    """The bandwidth of each node to and from the origin; 0 is unlimited."""
    pins: tuple[str, ...] = ()
    """The prefixes of keys that are evicted only if nothing else is left."""
    accepts_ignored_conditions: bool = False
    """Whether an operator has allowed an exclusive mode although the origin ignores conditions of shipments."""
    exclusive_since_ms: int = 0
    """By the origin's clock, the time after which only this cluster should have written there; 0 if unknown."""
    transfer: Transfer = ""
    previous: "Origin | None" = None
    """During a `move`, where the objects come from."""
    accepts_other_site: bool = False
    """Whether an operator has allowed reading the origin although another site owns it."""

    @property
    def is_detaching(self) -> bool:
        """Whether it is detached once its transfer is done."""
        return self.transfer in get_args(Detachment)

    @property
    def is_partial(self) -> bool:
        """Whether its bucket may have objects that are neither there nor queued for it."""
        return self.transfer not in ("", "move") or "none" in self.modes

    @property
    def modes(self) -> set[OriginMode]:
        """All modes that its keys can have."""
        return {self.mode, *(rule.mode for rule in self.rules)}

    @property
    def may_have_md5_etags(self) -> bool:
        """Whether an ETag that looks like an MD5 should be compared with the body's."""
        return self.has_md5_etags or not (self.is_tested or self.location.sse.startswith(KMS))

    @property
    def unsafe_conditions(self) -> list[str]:
        """The ignored conditions that its mode relies on."""
        return [name for name in self.ignored_conditions if name.startswith(SHIPPED_BY) and not self.is_shared]

    @property
    def is_shared(self) -> bool:
        """Whether the origin decides, and others may write there."""
        return self.mode == "shared"

    def may_mistake(self, key: str) -> bool:
        """Return whether the origin might take this key for another. Such keys would evade policies, and are refused.

        Only AWS, and an origin that has passed the test, is trusted with empty segments and backslashes.
        """
        is_literal = not self.merges_slashes and (self.is_tested or self.location.endpoint_url is None)
        return has_dot_segment(key) or (not is_literal and ("//" in f"/{key}" or "\\" in key))


def is_reserved(key: str) -> bool:
    """Whether a key is below RESERVED, or would be that folder or below it in a store that makes a path of it."""
    if RESERVED[:-1] not in key:
        return False
    return key.startswith(RESERVED) or (posixpath.normpath("./" + key.replace("\\", "/")) + "/").startswith(RESERVED)


def has_dot_segment(name: str) -> bool:
    """Whether a key or an id leads elsewhere in a store that makes a path of it."""
    return not {".", ".."}.isdisjoint(name.replace("\\", "/").split("/"))


def encode(origin: Origin) -> str:
    """The value of ATTRIBUTE."""
    return msgspec.json.encode(origin).decode()


def origin_of(head: Head | None) -> Origin | None:
    """The origin in the head of a bucket's register, if it has one."""
    text = "" if head is None or head.deleted else attribute(head.attributes, ATTRIBUTE)
    return _decode(text) if text else None


@lru_cache(maxsize=DECODED_MAX)
def _decode(text: str) -> Origin:
    return msgspec.json.decode(text, type=Origin)
