"""Versions, for all APIs: their ids, and deletes.

Below the APIs, a version has a *number*: the generation that made it. That is also its id, unless it is replicated.
Each cluster counts generations by itself, so such a version gets a *global id*, `NUMBER.TOKEN`, which its replica keeps
although it has another number. A version has one id only, because bucket policies compare the text.

A blob id (docs/reference/native-api.md) identifies a version of a path. It is a ULID: 48 bits of time in milliseconds
and 80 bits of anything, in Crockford's base 32, so its 26 characters sort by time (github.com/ulid/spec). The time is
that of the version, and the rest is a digest of its identity. So every node computes the same id, and none is stored.
"""

import hashlib
import re
from contextlib import aclosing
from typing import Final, NamedTuple

import xxhash
from msgspec.structs import replace
from ulid import ULID

from impl.base.errors import AmberioError, OutcomeUnknown
from impl.base.model import (
    NULL_VERSION,
    ORIGINAL_MS,
    STATE_START,
    VERSION_ID_MAX,
    WHOLE_OBJECT,
    Attributes,
    Head,
    Version,
    attribute,
)
from impl.node.interface import ObjectNode, ObjectWriter, Written
from impl.node.versions.reading import head_with, version_of, versions_of
from impl.protocol.change import recorded
from impl.protocol.operations import Condition
from impl.services.rules.bucket import Bucket

NULL: Final = "null"
GLOBAL_ID: Final = STATE_START + "global-id"
"""The attribute with a replica's id, or with `.TOKEN` at its source, where the number is not known before the write."""
_HIGHEST: Final = STATE_START + "highest-id"
"""The attribute of a replica with the highest NUMBER in its id and those of older replicas. It ends searches early."""
_NUMBER: Final = "[1-9][0-9]{0,17}"
_TOKEN: Final = r"\.[0-9a-f]{16}"
_ID_FORMAT: Final = re.compile(f"{NULL}|{_NUMBER}({_TOKEN})?")
_ORIGINAL_FORMAT: Final = re.compile(f"({_NUMBER}{_TOKEN}) ([0-9]{{1,13}})")
_RANDOM_BITS: Final = 80
_TIME_BITS: Final = 48


class Original(NamedTuple):
    """What a replica keeps of its source: the global id, and the time."""

    id: str
    modified_ms: int

    def __str__(self) -> str:
        return f"{self.id} {self.modified_ms}"

    @classmethod
    def of(cls, text: str) -> "Original | None":
        """The value that is written like this, or None."""
        found = _ORIGINAL_FORMAT.fullmatch(text)
        return cls(found[1], int(found[2])) if found else None


class Found(NamedTuple):
    """The head of a path, and the version that was asked for, as `Head.at` returns it."""

    head: Head | None
    version: Head | None


def is_version_id(text: str) -> bool:
    """Can a version have this id?"""
    return _ID_FORMAT.fullmatch(text) is not None


def version_text(number: int, global_id: str) -> str:
    """A version's id as clients see it, given its attribute GLOBAL_ID."""
    if number == NULL_VERSION:
        return NULL
    return global_id if global_id[:1].isdigit() else f"{number}{global_id}"


def id_of(version: Head | Version | Written) -> str:
    """The id of a version, of a head's current one, or of the one that a write has made."""
    if isinstance(version, Written):
        return version_text(version.version, version.global_id)
    number = version.version if isinstance(version, Head) else version.id
    return version_text(number, attribute(version.attributes, GLOBAL_ID)) if number else NULL


def number_in(version_id: str) -> int:
    """The number that the version with this id has in the cluster that made it."""
    return NULL_VERSION if version_id == NULL else int(version_id.partition(".")[0])


def new_global_id(cluster_id: str, write_id: str) -> str:
    """The attribute GLOBAL_ID for a new version. It is the same in all attempts of a write."""
    return "." + hashlib.sha256(f"{cluster_id} {write_id}".encode()).hexdigest()[:16]


def original_of(version: Head) -> Original | None:
    """What the replica of a version should keep; None if it has no global id."""
    return Original.of(f"{id_of(version)} {version.modified_ms}")


async def attributes_of_replica(node: ObjectNode, path: str, head: Head | None, original: Original) -> Attributes:
    """The attributes by which the version that follows this head keeps the id and the time of its source."""
    highest = number_in(original.id)
    if head is not None:
        async with aclosing(versions_of(node, path, head, wanted=1)) as versions:
            async for version in versions:
                if before := attribute(version.attributes, _HIGHEST):
                    highest = max(highest, int(before))
                    break
    return (GLOBAL_ID, original.id), (ORIGINAL_MS, str(original.modified_ms)), (_HIGHEST, str(highest))


async def find_version(node: ObjectNode, path: str, version_id: str | None) -> Found:
    """The version with an id, or else the current one. Raises what reads and lists do.

    A replica is searched for, newest first, so that takes time in proportion to the number of newer versions.
    """
    if version_id is None:
        return Found(head := await node.head(path), head)
    head = await head_with(node, path, number := number_in(version_id))
    if head is None:
        return Found(None, None)
    if (version := head.at(number)) is not None and id_of(version) == version_id:
        return Found(head, version)
    if "." not in version_id or (replica := await _find_replica(node, path, head, version_id)) is None:
        return Found(head, None)
    if replica.id not in head.version_ids:
        head = await head_with(node, path, replica.id)
    return Found(head, head and head.at(replica.id))


async def number_to_delete(node: ObjectNode, path: str, version_id: str, write_id: str | None) -> int:
    """The number that a delete of this id must name. Raises what reads and lists do."""
    if version_id == NULL:
        return NULL_VERSION
    head, version = await find_version(node, path, version_id)
    if version is not None:
        return version.version
    if "." in version_id:  # an earlier attempt may have removed it
        return earlier.version if (earlier := recorded(head, write_id)) else VERSION_ID_MAX
    number = number_in(version_id)
    return VERSION_ID_MAX if head is not None and number in head.version_ids else number


async def global_id_of(node: ObjectWriter, path: str, number: int) -> str | None:
    """The attribute GLOBAL_ID of a version; None if that is gone. Raises what reads do."""
    if number == NULL_VERSION:
        return ""
    version = await version_of(node, path, number)
    return None if version is None else attribute(version.attributes, GLOBAL_ID)


async def as_first_written(node: ObjectWriter, path: str, written: Written) -> Written:
    """The result of a put or a mark. A retry gets the id of the first attempt, even if rules have changed since."""
    if written.outcome != "replayed":
        return written
    try:
        global_id = await global_id_of(node, path, written.version)
    except AmberioError as error:
        raise OutcomeUnknown(f"{path!r} was written, but its version cannot be read: {error}") from error
    return written if global_id is None else replace(written, global_id=global_id)


def blob_id(path: str, version: Head) -> str:
    """The blob id of a version of the path."""
    what = f"{version.version} {version.etag or ''} {path}"
    rest = xxhash.xxh3_128_intdigest(what.encode()) >> (128 - _RANDOM_BITS)
    number = (version.updated_at_ms % 2**_TIME_BITS) << _RANDOM_BITS | rest
    return str(ULID.from_int(number))


def metadata_bytes(attributes: Attributes) -> int:
    """The size of a version's headers, tags and ACL."""
    return sum(len(name) + len(value) for name, value in attributes if name[0] != STATE_START)


async def delete_current(
    node: ObjectWriter, bucket: Bucket, path: str, *, condition: Condition, write_id: str | None
) -> Written:
    """Delete the current object: with a delete marker if the bucket has versioning, otherwise permanently.

    Even without versioning a path may have versions, written through the native API before the bucket existed. Removing
    the null version would then expose an older one, and nobody asked to destroy those. So the path gets a delete
    marker, as in S3 when versioning is suspended.
    """
    if bucket.versioning:
        written = await node.mark(path, condition=condition, write_id=write_id, versioned=bucket.is_versioned)
        return await as_first_written(node, path, written)
    return await node.delete(path, condition=condition, write_id=write_id, version=WHOLE_OBJECT)


async def _find_replica(node: ObjectNode, path: str, head: Head, version_id: str) -> Version | None:
    number = number_in(version_id)
    async with aclosing(versions_of(node, path, head, wanted=node.advanced.seek_page_paths)) as versions:
        async for version in versions:
            if id_of(version) == version_id:
                return version
            if int(attribute(version.attributes, _HIGHEST) or number) < number:
                break
    return None
