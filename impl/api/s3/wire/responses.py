"""The XML documents that only the server sends, with S3's order of elements, as `xml.py` writes them. Pure."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from email.utils import parsedate_to_datetime
from functools import lru_cache
from typing import Annotated, ClassVar, Literal

from msgspec import Meta

from impl.api.s3.wire import metadata
from impl.api.s3.wire.checksums import Algorithm, Checksum, ChecksumType
from impl.api.s3.wire.requests import ETag, Owner, Tags
from impl.api.s3.wire.text import PLAIN, iso_time, iso_times, url_encoded, xml_text
from impl.api.s3.wire.xml import Root, element
from impl.base.summary import RESTORE, Summary, attributes_in
from impl.services.rules.elements import Element

Key = Annotated[str, Meta(extra={"is_key": True})]
EncodingType = Literal["url"] | None
Time = Annotated[int, Meta(extra={"write": iso_time})]
"""The type of a time field, which holds milliseconds since the Unix epoch and is written in ISO 8601."""
AnyChecksum = Annotated[
    Checksum | None, Meta(extra={"markup": lambda its: element(f"Checksum{its.algorithm}", its.value)})
]


class BucketEntry(Element, frozen=True):
    name: str
    creation_date: Time
    bucket_region: str


class ListAllMyBucketsResult(Element, frozen=True):
    owner: Owner
    buckets: Annotated[list[BucketEntry], Meta(extra={"item": "Bucket"})]
    prefix: str | None
    continuation_token: str | None


class CommonPrefix(Element, frozen=True):
    prefix: Key


class ListBucketResult(Element, frozen=True, kw_only=True):
    """The response to ListObjects or ListObjectsV2.

    Only ListObjects has the markers, and only ListObjectsV2 has the tokens and the count. `contents` is XML that
    `contents_of` has already rendered.
    """

    name: str
    prefix: Key
    marker: Key | None = None
    next_marker: Key | None = None
    start_after: Key | None = None
    continuation_token: str | None = None
    next_continuation_token: str | None = None
    key_count: int | None = None
    max_keys: int
    delimiter: Key | None
    encoding_type: EncodingType
    is_truncated: bool
    contents: Annotated[str, Meta(extra={"markup": str})]
    common_prefixes: list[CommonPrefix]


class _Versioned(Element, frozen=True):
    key: Key
    version_id: str
    is_latest: bool
    last_modified: Time


class DeleteMarkerEntry(_Versioned, frozen=True, tag="DeleteMarker"):
    owner: Owner


class VersionEntry(_Versioned, frozen=True, tag="Version"):
    e_tag: ETag
    checksum_algorithm: Algorithm | None
    checksum_type: ChecksumType | None
    size: int
    storage_class: str
    owner: Owner


class ListVersionsResult(Element, frozen=True):
    name: str
    prefix: Key
    key_marker: Key
    version_id_marker: str
    next_key_marker: Key | None
    next_version_id_marker: str | None
    max_keys: int
    delimiter: Key | None
    encoding_type: EncodingType
    is_truncated: bool
    versions: list[VersionEntry | DeleteMarkerEntry]
    common_prefixes: list[CommonPrefix]


class UploadEntry(Element, frozen=True):
    key: Key
    upload_id: str
    initiator: Owner
    owner: Owner
    storage_class: str
    initiated: Time
    checksum_algorithm: Algorithm | None = None
    checksum_type: ChecksumType | None = None


class ListMultipartUploadsResult(Element, frozen=True):
    bucket: str
    key_marker: Key
    upload_id_marker: str
    next_key_marker: Key | None
    next_upload_id_marker: str | None
    prefix: Key
    max_uploads: int
    delimiter: Key | None
    encoding_type: EncodingType
    is_truncated: bool
    upload: list[UploadEntry]
    common_prefixes: list[CommonPrefix]


class PartEntry(Element, frozen=True):
    part_number: int
    last_modified: Time
    e_tag: ETag
    size: int
    checksum: AnyChecksum


class ListPartsResult(Element, frozen=True):
    bucket: str
    key: str
    upload_id: str
    initiator: Owner
    owner: Owner
    storage_class: str
    part_number_marker: int
    next_part_number_marker: int | None
    max_parts: int
    is_truncated: bool
    checksum_algorithm: Algorithm | None
    checksum_type: ChecksumType | None
    part: list[PartEntry]


class InitiateMultipartUploadResult(Element, frozen=True):
    bucket: str
    key: str
    upload_id: str


class _Created(Element, frozen=True):
    location: str
    bucket: str
    key: str
    e_tag: ETag


class CompleteMultipartUploadResult(_Created, frozen=True):
    checksum: AnyChecksum
    checksum_type: ChecksumType | None


class PostResponse(_Created, frozen=True):
    """The body of the response to a form upload whose success_action_status is 201."""

    root: ClassVar = Root(namespace="")


class CopyPartResult(Element, frozen=True):
    last_modified: Time
    e_tag: ETag
    checksum: AnyChecksum


class CopyObjectResult(Element, frozen=True):
    last_modified: Time
    e_tag: ETag
    checksum_type: ChecksumType | None
    checksum: AnyChecksum


class DeletedEntry(Element, frozen=True):
    """The entry for a successful deletion in the response to DeleteObjects.

    `version_id` is the version that the request named. If a delete marker was created or removed, its id is in
    `delete_marker_version_id`.
    """

    key: str
    version_id: str | None
    delete_marker: bool | None
    delete_marker_version_id: str | None


class NotDeleted(Element, frozen=True):
    key: str
    version_id: str | None
    code: str
    message: str


class DeleteResult(Element, frozen=True):
    deleted: list[DeletedEntry]
    error: list[NotDeleted]


class ObjectChecksum(Element, frozen=True):
    checksum: AnyChecksum
    checksum_type: ChecksumType


class ObjectPart(Element, frozen=True):
    part_number: int
    size: int
    checksum: AnyChecksum


class ObjectParts(Element, frozen=True):
    """A page of the parts that an object was uploaded in."""

    is_truncated: bool
    max_parts: int
    next_part_number_marker: int | None
    part_number_marker: int
    part: list[ObjectPart]
    parts_count: int


class GetObjectAttributesResponse(Element, frozen=True):
    """The response to GetObjectAttributes.

    A field is None if it was not requested or does not exist. This is the only document whose etag has no quotes.
    """

    e_tag: str | None
    checksum: ObjectChecksum | None
    object_parts: ObjectParts | None
    storage_class: str | None
    object_size: int | None


class PolicyStatus(Element, frozen=True):
    is_public: bool


class ListTagsForResourceResult(Element, frozen=True):
    root: ClassVar = Root(namespace="http://awss3control.amazonaws.com/doc/2018-08-20/")
    tags: Tags


def contents_of(
    objects: Sequence[tuple[str, Summary]],
    owner: Owner | None,
    encoding_type: EncodingType,
    *,
    with_restores: bool = False,
) -> str:
    """Return the XML of a listing's Contents elements, given pairs of (key, summary).

    A page has up to a thousand entries, so each is written with as few function calls as possible.
    """
    keys = _escaped([key for key, _ in objects], url_encoded if encoding_type else str)
    etags = _escaped([each.etag for _, each in objects], str)
    times = iso_times([each.updated_at_ms for _, each in objects])
    owned = element("Owner", owner)
    entries = [
        f"<Contents><Key>{key}</Key><LastModified>{time}</LastModified><ETag>&quot;{etag}&quot;</ETag>{checksum}"
        f"<Size>{each.size_bytes}</Size>{owned}{storage_class}</Contents>"
        for (_, each), key, etag, time in zip(objects, keys, etags, times, strict=True)
        for checksum, storage_class in (_label_elements(each.labels, with_restores),)
    ]
    return "".join(entries)


def _escaped(texts: list[str], encode: Callable[[str], str]) -> list[str]:
    return texts if PLAIN.fullmatch("".join(texts)) else [xml_text(encode(text)) for text in texts]


@lru_cache
def _label_elements(labels: str, with_restores: bool) -> tuple[str, str]:
    storage_class, algorithm, checksum_type = metadata.as_listed(attributes_in(labels))
    checksum = element("ChecksumAlgorithm", algorithm) + element("ChecksumType", checksum_type)
    restore = dict(attributes_in(labels)).get(RESTORE, "") if with_restores else ""
    return checksum, element("StorageClass", storage_class) + (restore and _restore_status(restore))


def _restore_status(header: str) -> str:
    """Return the element RestoreStatus for a value of the header x-amz-restore."""
    fields = element("IsRestoreInProgress", "true" if 'ongoing-request="true"' in header else "false")
    with suppress(ValueError, OverflowError):
        expires = parsedate_to_datetime(header.partition("expiry-date=")[2].strip('"'))
        fields += element("RestoreExpiryDate", iso_time(1000 * int(expires.timestamp())))
    return f"<RestoreStatus>{fields}</RestoreStatus>"
