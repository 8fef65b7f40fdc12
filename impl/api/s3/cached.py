"""Access to the objects of a bucket in shared mode, as the target of an S3 request or as the source of a copy."""

from collections.abc import AsyncGenerator, Mapping
from typing import Final, NamedTuple

from impl.api.s3 import versions
from impl.api.s3.call import S3Call
from impl.api.s3.wire import metadata
from impl.base.errors import KeyTooLong, NegativeResponse, OriginUnavailable, OriginUnusable
from impl.base.model import Attributes, Head
from impl.base.s3_errors import InvalidArgument, NoSuchKey, NotImplementedByS3
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.cache.calls.common import Found
from impl.origin.definition.origin import RESERVED, Origin, has_dot_segment, is_hidden, is_reserved
from impl.origin.remote.client.requests import OriginRequest, parse
from impl.origin.remote.validation import CONTENT_TYPE_DEFAULT
from impl.origin.shared.bucket import SharedBucket
from impl.protocol.cache import Description
from impl.services.encryption.streams import Content
from impl.services.objects.versions import NULL
from impl.services.rules.bucket import Bucket, Tag, object_path

STATUS: Final = "x-amberio-cache"
"""The response header that says how the cache found an object's metadata or a list: hit, miss, stale, or bypass."""
COPIED: Final = ("cache-control", "content-", "expires", "x-amz-meta-")
ORIGIN_TAGS_MAX: Final = 1000
"""The maximum number of tags that an origin may report for an object. S3 allows 10, but other stores may differ."""


def shared_bucket(call: S3Call, bucket: Bucket | None = None) -> SharedBucket:
    """Return the cache's handle for a bucket in shared mode, by default for the call's own bucket."""
    bucket = bucket or call.found
    assert bucket.origin is not None
    return call.backend.cache.shared(bucket.name, bucket.origin)


def check_key(origin: Origin, key: str, *, is_write: bool = False) -> None:
    """Check that an object key can safely be sent to an origin, in a request that changes the object if `is_write`.

    Raises:
        KeyTooLong: The key is too long once the origin's prefix is added.
        InvalidArgument: The key is reserved, or the origin might interpret it as another key, which policies have not
            been checked for.
    """
    if (excess := len((origin.location.prefix + key).encode()) - KEY_BYTES_MAX) > 0:
        raise KeyTooLong(f"with the prefix of the bucket's origin, the key is too long by {excess} bytes")
    if is_reserved(key) if is_write else is_hidden(key):
        raise InvalidArgument(f"{RESERVED} is reserved at the origin of this bucket; use another key.")
    if origin.may_mistake(key):
        raise InvalidArgument(
            f"The origin could take {key[:200]!r} for another key; avoid backslashes, and empty, '.' or '..' segments."
        )


def check_id(name: str, value: str | None) -> None:
    """Raise InvalidArgument if an upload id or version id is blank or has a `.` or `..` segment.

    An origin might ignore such an id, or interpret it as a path. `name` is used in the message, and None passes.
    """
    if value is not None and (not value.strip() or has_dot_segment(value)):
        raise InvalidArgument(f"{name} is {value[:200]!r}; use one that this bucket has returned.", ArgumentName=name)


def head_of(description: Description, attributes: Attributes = ()) -> Head:
    """Convert the description of an object at an origin to a `Head`, for evaluating conditions and ranges."""
    headers, modified_ms = dict(description.headers or ()), description.modified_ms
    content_type = headers.get("content-type", CONTENT_TYPE_DEFAULT)
    return Head(0, False, description.etag, description.size_bytes, content_type, modified_ms, None, (), (), attributes)


async def content_of(call: S3Call, bucket: Bucket, key: str, version_id: str | None) -> Content:
    """Return the metadata and a reader for the current version of an object in a shared bucket.

    This serves operations in which this node processes the bytes, such as copies. The errors of `SharedBucket` are
    passed on.

    Raises:
        NoSuchKey: The object does not exist.
        NotImplementedByS3: `version_id` names a version other than the current one.
    """
    shared = shared_bucket(call, bucket)
    check_key(shared.origin, key)
    found = await shared.lookup(key, None, shared.origin.ttl_s)
    headers = dict(found.description.headers or ())
    if version_id not in (None, headers.get(versions.ID, NULL)):
        raise NotImplementedByS3("Older versions at an origin can only be read, or copied within that origin.")
    if found.description.etag is None:
        raise NoSuchKey(Key=key)
    kept = tuple(pair for pair in headers.items() if pair[0].startswith(COPIED) and pair[0] != "content-type")
    if "x-amz-copy-source" in call.headers and "uploadId" not in call.arguments and metadata.takes_tags(call.headers):
        kept = metadata.with_tags(kept, await tags_of(shared, key, {}))
    return Content(_Reader(shared, key, found), object_path(bucket.name, key), head_of(found.description, kept), None)


async def tags_of(shared: SharedBucket, key: str, query: Mapping[str, str]) -> tuple[Tag, ...]:
    """Fetch an object's tags from the origin. `query` holds further arguments, such as `versionId`.

    Return () if the origin does not support tags, or denies the cache access to them.
    """
    try:
        response, _ = await shared.call(OriginRequest("GET", key, {"tagging": "", **query}))
    except NegativeResponse as refusal:
        if isinstance(refusal, OriginUnusable) or refusal.reply.status not in (403, 501):
            raise
        return ()
    return await response.parsed(_tags_in)


def _tags_in(document: bytes) -> tuple[Tag, ...]:
    if len(tags := [*parse(document).iter("Tag")]) > ORIGIN_TAGS_MAX:
        raise OriginUnavailable(f"the origin reports {len(tags)} tags for one object; the limit is {ORIGIN_TAGS_MAX}")
    return tuple(Tag(tag.findtext("Key", ""), tag.findtext("Value", "")) for tag in tags)


class _Reader(NamedTuple):
    shared: SharedBucket
    key: str
    found: Found

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncGenerator[bytes, None]:
        self.shared.traffic.count(reads=1, size_bytes=end - start)
        return self.shared.read(self.key, self.found, start, end)
