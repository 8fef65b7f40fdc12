"""The base of all calls, and the types that several kinds of call share."""

from typing import Literal

import msgspec

from impl.protocol.cache import NO_INSTALLER, Description


class Key(msgspec.Struct, frozen=True, array_like=True):
    """The name of an object in the cache: the cluster's bucket, the `Origin.id` of its origin, and the key."""

    bucket: str
    origin_id: str
    key: str


class Body(Key, frozen=True):
    """The name of one version of an object's bytes in the page cache: its key, the origin's ETag, and its size.

    `path` is the path in the cluster if the origin is exclusive, and otherwise "". If `is_labelled` is true, `etag` is
    instead an identifier from the metadata that the cluster shipped: `labels.body_id` for an object, or
    `records.name_of` for a version.

    A label changes with the object's tags. If the cluster knows the digests of a body's parts, `digest` combines them,
    and takes the place of `etag` in the names of the pages, which therefore outlast such a change.
    """

    etag: str
    size_bytes: int
    path: str = ""
    is_labelled: bool = False
    digest: str = ""

    @property
    def version(self) -> str:
        """The identifier under which this body's pages are cached. Other bodies of the key have other ones."""
        return self.digest or self.etag


class Wanted(msgspec.Struct, frozen=True, array_like=True):
    """The range of bytes that a reader wants of an object whose size it does not know yet.

    As in a slice, a negative `start` counts from the end, and a `stop` of None means the end. If `is_one_block` is
    true, a list has shown that the object fits into a block. It is then fetched without a range, for its checksum.
    """

    start: int = 0
    stop: int | None = None
    is_one_block: bool = False


class MaxAges(msgspec.Struct, frozen=True, array_like=True):
    """The ages up to which a reader uses the index: normally, and while the origin is unavailable."""

    ttl_s: float
    outage_s: float


CacheStatus = Literal["hit", "miss", "stale"]
"""The source of a response: the index within the TTL, the origin, or the index after the TTL."""


class Found(msgspec.Struct, frozen=True, array_like=True):
    """The result of looking up a key of an origin.

    Attributes:
        description: The object's ETag, size and headers. The ETag is None if the key has no object.
        body: The whole body of a small object if it is readily available, and otherwise None.
        age_s: The age of the entry that was used.
        is_only_listed: Whether only lists have shown this state. Reads accept that only in an outage.
        installer: The exchange that installed the entry, at a replica or at a majority of them, or NO_INSTALLER.
    """

    description: Description
    body: bytes | None = None
    age_s: float = 0.0
    status: CacheStatus = "hit"
    is_only_listed: bool = False
    installer: int = NO_INSTALLER


class BaseCall(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """The base of all calls between caches. A call's field `request`, if it has one, is its id in traces."""
