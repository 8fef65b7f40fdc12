"""Version ids of objects in the S3 API, and the headers that report them. Pure.

The ids are those of impl/services/objects/versions.py. `null` is for versions written while the bucket's versioning was
not enabled.
"""

from typing import Final

from impl.api.http.exchange import HeaderPairs
from impl.api.s3.call import http_time
from impl.base.model import NULL_VERSION, Head
from impl.base.s3_errors import InvalidArgument, MethodNotAllowed, NoSuchKey, NoSuchVersion
from impl.node.interface import Written
from impl.services.objects.versions import NULL, Found, id_of, is_version_id
from impl.services.rules.bucket import Bucket

ID: Final = "x-amz-version-id"
SOURCE_ID: Final = "x-amz-copy-source-version-id"
MARKER: Final = "x-amz-delete-marker"
GENERATION: Final = "x-amberio-generation"


def read(text: str) -> str:
    """Return a client's version id unchanged, or raise InvalidArgument if it does not have Amberio's format."""
    if not is_version_id(text):
        raise InvalidArgument(
            "Invalid version id specified", ArgumentName="versionId", ArgumentValue=text[:200] or "(empty)"
        )
    return text


def requested(arguments: dict[str, str]) -> str | None:
    """Return the query argument `versionId`, or None if it is absent. Raise InvalidArgument if it is malformed."""
    return read(arguments["versionId"]) if "versionId" in arguments else None


def headers_of_head(bucket: Bucket, head: Head) -> HeaderPairs:
    """Return the response headers for a version that was read: its id, generation and delete marker flag."""
    return (*_id(bucket, id_of(head)), *(((MARKER, "true"),) if head.marker else ()), _generation(head.generation))


def headers_of_write(bucket: Bucket, version_id: str, generation: int) -> HeaderPairs:
    """Return the response headers with the id and the generation of a version that was written.

    The id "null" is left out if the bucket's versioning was never configured.
    """
    return (*_id(bucket, version_id), _generation(generation))


def headers_of_delete(bucket: Bucket, written: Written, requested: str | None) -> HeaderPairs:
    """Return the response headers that name the version that a delete removed, or the marker that it created.

    `requested` is the version id in the request, or None if it named none.
    """
    is_marker = marker_of(written, requested) is not None
    version = requested or id_of(written)
    return (*(((MARKER, "true"),) if is_marker else ()), *_id(bucket, version), _generation(written.generation))


def headers_of_source(source: Head) -> HeaderPairs:
    """Return the header x-amz-copy-source-version-id for the source of a copy, or () for the null version."""
    return () if source.version == NULL_VERSION else ((SOURCE_ID, id_of(source)),)


def marker_of(written: Written, requested: str | None) -> str | None:
    """Return the id of the delete marker that a delete created or removed, or None if it did neither."""
    return (requested or id_of(written)) if written.marker and written.outcome != "unchanged" else None


def _id(bucket: Bucket, version_id: str) -> HeaderPairs:
    return () if not bucket.versioning and version_id == NULL else ((ID, version_id),)


def _generation(generation: int) -> tuple[str, str]:
    return (GENERATION, str(generation))


def named(bucket: Bucket, key: str, lookup: Found, version_id: str | None) -> Head:
    """Return the version to read from the result of a lookup, which is the current one if `version_id` is None.

    Raises:
        NoSuchKey: The object does not exist, or its current version is a delete marker.
        NoSuchVersion: The named version does not exist.
        MethodNotAllowed: The named version is a delete marker.
    """
    head, found = lookup
    if version_id is None:
        if head is None or head.current is None:
            raise NoSuchKey(headers=(_generation(head.generation if head else 0),), Key=key)
        if head.marker:
            raise NoSuchKey(headers=headers_of_head(bucket, head), Key=key)
        return head
    if found is None:
        now = _generation(head.generation if head else 0)
        raise NoSuchVersion(headers=(now,), Key=key, VersionId=version_id)
    if found.marker:
        made_at = ("last-modified", http_time(found.modified_ms))
        about = (*headers_of_head(bucket, found), ("allow", "DELETE"), made_at)
        raise MethodNotAllowed(headers=about, Method="GET", ResourceType="DeleteMarker")
    return found
