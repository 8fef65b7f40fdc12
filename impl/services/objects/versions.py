"""Versions, for all APIs: their ids, their limits, and deletes that name none.

A blob id (docs/reference/native-api.md) identifies a version of a path. It is a ULID: 48 bits of time in milliseconds
and 80 bits of anything, in Crockford's base 32, so its 26 characters sort by time (github.com/ulid/spec). The time is
that of the version, and the rest is a digest of its identity. So every node computes the same id, and none is stored.
"""

from typing import Final

import xxhash
from ulid import ULID

from impl.errors import InvalidArgument
from impl.model import NULL_VERSION, STATE_START, WHOLE_OBJECT, Attributes, Head
from impl.node.interface import ObjectWriter, Written
from impl.protocol.change import Condition, recorded
from impl.services.rules.bucket import Bucket

NULL: Final = "null"
VERSIONS_MAX: Final = 1000
"""The most versions that a path may have: its register holds them all."""
PARTS_MAX: Final = 20_000
"""The most parts that all versions of a path may have together."""
METADATA_BYTES_MAX: Final = 4 * 1024 * 1024
"""A path whose versions have more takes no further one: each change sends them all over links that all paths share."""
_RANDOM_BITS: Final = 80
_TIME_BITS: Final = 48


def version_text(version: int) -> str:
    """A version's id as clients see it: the generation that created it, or `null`."""
    return NULL if version == NULL_VERSION else str(version)


def blob_id(path: str, version: Head) -> str:
    """The blob id of a version of the path."""
    what = f"{version.version} {version.etag or ''} {path}"
    rest = xxhash.xxh3_128_intdigest(what.encode()) >> (128 - _RANDOM_BITS)
    number = (version.updated_at_ms % 2**_TIME_BITS) << _RANDOM_BITS | rest
    return str(ULID.from_int(number))


def why_full(head: Head | None, parts: int, write_id: str | None) -> str | None:
    """Why the path cannot take another version with this many parts, or None if it can.

    A retry needs no space: its version is there already.
    """
    if head is None or recorded(head, write_id) is not None:
        return None
    if len(head.versions) >= VERSIONS_MAX:
        return f"The object has {VERSIONS_MAX} versions, which is the limit; delete some of them first."
    count = parts + sum(len(version.parts) for version in head.versions)
    if count > PARTS_MAX:
        return f"The object's versions would have {count} parts together, of at most {PARTS_MAX}; delete some of them."
    return why_metadata_full(head)


def why_metadata_full(head: Head | None) -> str | None:
    """Why the path can take no more metadata, or None if it can."""
    if head is None or sum(metadata_bytes(version.attributes) for version in head.versions) <= METADATA_BYTES_MAX:
        return None
    return f"The object's versions have over {METADATA_BYTES_MAX} bytes of metadata together; delete some of them."


def metadata_bytes(attributes: Attributes) -> int:
    """The size of a version's headers, tags and ACL. Its state does not count, so that it can always be locked."""
    return sum(len(name) + len(value) for name, value in attributes if name[0] != STATE_START)


async def delete_current(
    node: ObjectWriter, bucket: Bucket, path: str, *, condition: Condition, write_id: str | None
) -> Written:
    """Delete the current object: with a delete marker if the bucket has versioning, otherwise permanently.

    Even without versioning a path may have versions, written through the native API before the bucket existed. Removing
    the null version would then expose an older one, and nobody asked to destroy those. So the path gets a delete
    marker, as in S3 when versioning is suspended. Raises what `add_delete_marker` does.
    """
    if bucket.versioning:
        return await add_delete_marker(
            node, path, condition=condition, write_id=write_id, versioned=bucket.is_versioned
        )
    return await node.delete(path, condition=condition, write_id=write_id, version=WHOLE_OBJECT)


async def add_delete_marker(
    node: ObjectWriter, path: str, *, condition: Condition, write_id: str | None, versioned: bool
) -> Written:
    """Write a delete marker, as a new version if `versioned`.

    An object can always be deleted. Raises InvalidArgument for another marker on top of a marker where there are
    VERSIONS_MAX versions.
    """
    if versioned:
        head = await node.head(path)
        if head is not None and head.marker and (problem := why_full(head, 0, write_id)) is not None:
            raise InvalidArgument(problem)
    return await node.mark(path, condition=condition, write_id=write_id, versioned=versioned)
