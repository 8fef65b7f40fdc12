"""An origin as the cluster records it: in an attribute of the bucket's register, so that both change atomically. Pure.

See docs/operate/cache.md for what the modes promise.
"""

from functools import lru_cache
from typing import Final, Literal

import msgspec

from impl.model import Head, attribute

ATTRIBUTE: Final = "origin"
DECODED_MAX: Final = 1024
"""How many origins are kept decoded: every request needs that of its bucket."""
SECRET_CONTEXT: Final = "origin credentials"
"""What secrets are sealed for (`ClusterKeys.seal`)."""

OriginMode = Literal["shared", "write_through", "write_back"]
"""In `shared`, the origin decides the order of writes. The other two are exclusive: this cluster's registers decide."""

Transfer = Literal["", "attach", "move", "fetch", "leave"]
"""What is being done with the objects of an exclusive bucket. `attach`: those that it had are shipped. `move`: all
go from the previous location to the new one. The last two detach the origin: they fetch what is only there, or remove
from the cluster what is there."""


class Location(msgspec.Struct, frozen=True, omit_defaults=True):
    """An S3 bucket, and the prefix in it that precedes our keys. Without `endpoint_url`, it is at AWS."""

    bucket: str
    prefix: str = ""
    endpoint_url: str | None = None
    region: str = "us-east-1"
    addressing: Literal["auto", "path", "virtual"] = "auto"

    @property
    def url(self) -> str:
        """The location as S3 tools write it."""
        return f"s3://{self.bucket}/{self.prefix}"


class SealedKey(msgspec.Struct, frozen=True, omit_defaults=True):
    """An access key. `secret` and `session_token` are sealed with SECRET_CONTEXT; the latter may be empty."""

    access_key_id: str
    secret: str
    session_token: str = ""


class Origin(msgspec.Struct, frozen=True, omit_defaults=True):
    """The origin of one bucket."""

    id: str
    """Names what is cached from it. It is unique to one attachment of one location, and outlasts other changes."""
    location: Location
    credentials: SealedKey | Literal["environment", "anonymous"] = "environment"
    """With `environment`, each node finds credentials as any AWS client does."""
    mode: OriginMode = "shared"
    is_read_only: bool = False
    ttl_s: float = 60.0
    """In shared mode, how long a response of the origin is trusted."""
    serves_stale: bool = False
    """In shared mode, whether expired entries are served while the origin is unreachable."""
    ignored_conditions: tuple[str, ...] = ()
    """Conditions that the origin accepts without checking them, such as `DeleteObject If-Match`. They are refused."""
    upload_bytes_per_s: int = 0
    download_bytes_per_s: int = 0
    """The bandwidth of each node to and from the origin; 0 is unlimited."""
    pins: tuple[str, ...] = ()
    """The prefixes of keys that are evicted only if nothing else is left."""
    attached_ms: int = 0
    """When this location was attached."""
    transfer: Transfer = ""
    previous: "Origin | None" = None
    """During a `move`, where the objects come from."""

    @property
    def is_shared(self) -> bool:
        """Whether the origin decides, and others may write there."""
        return self.mode == "shared"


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
