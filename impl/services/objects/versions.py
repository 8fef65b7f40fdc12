"""The ids of object versions, and the lookup and deletion of versions, for all APIs.

Below the APIs, a version has a *number*: the generation that created it. The number is also the id that clients see,
unless the version is replicated to another bucket. Each cluster counts generations independently, so a replicated
version gets a *global id*, `NUMBER.TOKEN`, which its replica keeps although the replica has another number. A version
has only one id, because bucket policies compare ids as text.

A blob id (docs/reference/apis.md) also identifies a version of a path. It is a ULID: 48 bits of time in
milliseconds and 80 further bits, in Crockford's base 32, so its 26 characters sort by time (github.com/ulid/spec). The
time is the version's, and the other bits are a digest of the version's identity. Every node therefore computes the same
blob id, and it need not be stored.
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
"""The name of the attribute that holds the global id of a replicated version.

A replica stores the whole id, `NUMBER.TOKEN`. The source stores only `.TOKEN`, because the number is not known before
the write.
"""
_HIGHEST: Final = STATE_START + "highest-id"
"""The name of the attribute that holds the highest NUMBER in the ids of a replica and all older replicas.

The attribute lets a search for an id stop early.
"""
_NUMBER: Final = "[1-9][0-9]{0,17}"
_TOKEN: Final = r"\.[0-9a-f]{16}"
_ID_FORMAT: Final = re.compile(f"{NULL}|{_NUMBER}({_TOKEN})?")
_ORIGINAL_FORMAT: Final = re.compile(f"({_NUMBER}{_TOKEN}) ([0-9]{{1,13}})")
_RANDOM_BITS: Final = 80
_TIME_BITS: Final = 48


class Original(NamedTuple):
    """The global version id and the modification time that a replica inherits from its source version."""

    id: str
    modified_ms: int

    def __str__(self) -> str:
        return f"{self.id} {self.modified_ms}"

    @classmethod
    def of(cls, text: str) -> "Original | None":
        """Parse the text "ID MILLISECONDS" that `str` produces, or return None if it is malformed."""
        found = _ORIGINAL_FORMAT.fullmatch(text)
        return cls(found[1], int(found[2])) if found else None


class Found(NamedTuple):
    """The result of a version lookup: the path's head, and the requested version as `Head.at` returns it.

    Either is None if it does not exist.
    """

    head: Head | None
    version: Head | None


def is_version_id(text: str) -> bool:
    """Return whether a text has the form of a version id: "null", `NUMBER` or `NUMBER.TOKEN`."""
    return _ID_FORMAT.fullmatch(text) is not None


def version_text(number: int, global_id: str) -> str:
    """Return the version id that clients see, given the version's number and its attribute `GLOBAL_ID` (or "")."""
    if number == NULL_VERSION:
        return NULL
    return global_id if global_id[:1].isdigit() else f"{number}{global_id}"


def id_of(version: Head | Version | Written) -> str:
    """Return the id that clients see for a version, a head's current version, or the version that a write made."""
    if isinstance(version, Written):
        return version_text(version.version, version.global_id)
    number = version.version if isinstance(version, Head) else version.id
    return version_text(number, attribute(version.attributes, GLOBAL_ID)) if number else NULL


def number_in(version_id: str) -> int:
    """Return the number in a version id, which is the version's number in the cluster that created it.

    The id "null" gives `NULL_VERSION`.
    """
    return NULL_VERSION if version_id == NULL else int(version_id.partition(".")[0])


def new_global_id(cluster_id: str, write_id: str) -> str:
    """Return `.TOKEN`, the attribute `GLOBAL_ID` of a new version. All attempts of a write get the same value."""
    return "." + hashlib.sha256(f"{cluster_id} {write_id}".encode()).hexdigest()[:16]


def original_of(version: Head) -> Original | None:
    """Return the id and time that a replica of this version must keep, or None if the version has no global id."""
    return Original.of(f"{id_of(version)} {version.modified_ms}")


async def attributes_of_replica(node: ObjectNode, path: str, head: Head | None, original: Original) -> Attributes:
    """Return the attributes that give a new replica the version id and modification time of its source.

    `head` is the path's head before the replica is written, or None if there is none.
    """
    highest = number_in(original.id)
    if head is not None:
        async with aclosing(versions_of(node, path, head, wanted=1)) as versions:
            async for version in versions:
                if before := attribute(version.attributes, _HIGHEST):
                    highest = max(highest, int(before))
                    break
    return (GLOBAL_ID, original.id), (ORIGINAL_MS, str(original.modified_ms)), (_HIGHEST, str(highest))


def attributes_of_newest(version_id: str) -> Attributes:
    """Return the attributes that give a new version a global id whose number exceeds those of all older versions."""
    return (GLOBAL_ID, version_id), (_HIGHEST, str(number_in(version_id)))


async def find_version(node: ObjectNode, path: str, version_id: str | None) -> Found:
    """Return a path's head and its version with the given id, or its current version if `version_id` is None.

    The result's `version` is None if there is no such version. A replica is searched for from the newest version on,
    which takes time in proportion to the number of newer versions. Errors of reads and listings propagate.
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
    """Return the internal version number to pass to a delete of the version with this id.

    If no version has the id, the result is a number whose deletion removes nothing. A retry with the same `write_id`
    gets the number of the first attempt. Errors of reads and listings propagate.
    """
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
    """Return a version's attribute `GLOBAL_ID`, "" if it has none, or None if the version no longer exists.

    The null version always gives "". Errors of reads propagate.
    """
    if number == NULL_VERSION:
        return ""
    version = await version_of(node, path, number)
    return None if version is None else attribute(version.attributes, GLOBAL_ID)


async def as_first_written(node: ObjectWriter, path: str, written: Written) -> Written:
    """Return the result of writing a version or delete marker, with the version id of the write's first attempt.

    Only a replayed write is adjusted. A retry thus reports the same id even if the replication rules have changed.

    Raises:
        OutcomeUnknown: The write was replayed, but its version cannot be read.
    """
    if written.outcome != "replayed":
        return written
    try:
        global_id = await global_id_of(node, path, written.version)
    except AmberioError as error:
        raise OutcomeUnknown(f"{path!r} was written, but its version cannot be read: {error}") from error
    return written if global_id is None else replace(written, global_id=global_id)


def blob_id(path: str, version: Head) -> str:
    """Return the native API's id for a version: a 26-character ULID that is the same on every node."""
    what = f"{version.version} {version.etag or ''} {path}"
    rest = xxhash.xxh3_128_intdigest(what.encode()) >> (128 - _RANDOM_BITS)
    number = (version.updated_at_ms % 2**_TIME_BITS) << _RANDOM_BITS | rest
    return str(ULID.from_int(number))


def metadata_bytes(attributes: Attributes) -> int:
    """Return the total size of a version's headers, tags and ACL, without the server's internal attributes."""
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
