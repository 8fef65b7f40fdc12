"""Writes S3's XML answers, with S3's element order and namespace. `xml_requests.py` parses requests.

The XML is built as text, escaped by the standard library: a page of a listing has thousands of elements, and building a
tree of them costs several times as much.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from impl.access.acl import GROUPS, OWNER, Acl, Grant
from impl.api.s3.wire.checksums import Algorithm, Checksum, ChecksumType
from impl.api.s3.wire.shapes import (
    AttributeParts,
    BucketEntry,
    CompletedUpload,
    Copied,
    CorsRule,
    Deleted,
    DeleteResult,
    ListedBuckets,
    ListedObjects,
    ListedObjectsV2,
    ListedParts,
    ListedUploads,
    ListedVersions,
    NewUpload,
    NotDeleted,
    ObjectAttributes,
    ObjectEntry,
    Owner,
    PartEntry,
    PostedObject,
    Tag,
    UploadEntry,
    VersionEntry,
    VersioningStatus,
)
from impl.api.s3.wire.text import PLAIN, iso_time, iso_times, xml_text

NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
CONTENT_TYPE: Final = "application/xml"

_Encode = Callable[[str], str]


def list_buckets(listed: ListedBuckets) -> bytes:
    return document_of(
        "ListAllMyBucketsResult",
        _owner(listed.owner),
        f"<Buckets>{''.join(map(_bucket, listed.buckets))}</Buckets>",
        _text("Prefix", listed.prefix),
        _text("ContinuationToken", listed.continuation_token),
    )


def list_objects(listed: ListedObjects) -> bytes:
    """As in S3, NextMarker is present only with a delimiter; otherwise clients use the last key."""
    name = _name_encoding(listed.url_encoded)
    return document_of(
        "ListBucketResult",
        _text("Name", listed.bucket),
        _text("Prefix", name(listed.prefix)),
        _text("Marker", name(listed.marker)),
        _text("NextMarker", name(listed.next_marker)) if listed.next_marker and listed.delimiter else "",
        f"<MaxKeys>{listed.max_keys}</MaxKeys>",
        _delimiter_and_encoding(listed.delimiter, listed.url_encoded),
        _flag("IsTruncated", listed.next_marker is not None),
        *_objects(listed.objects, name),
        *_common_prefixes(listed.common_prefixes, name),
    )


def list_objects_v2(listed: ListedObjectsV2) -> bytes:
    name = _name_encoding(listed.url_encoded)
    return document_of(
        "ListBucketResult",
        _text("Name", listed.bucket),
        _text("Prefix", name(listed.prefix)),
        _text("StartAfter", name(listed.start_after)) if listed.start_after else "",
        _text("ContinuationToken", listed.continuation_token),
        _text("NextContinuationToken", listed.next_continuation_token),
        f"<KeyCount>{len(listed.objects) + len(listed.common_prefixes)}</KeyCount>",
        f"<MaxKeys>{listed.max_keys}</MaxKeys>",
        _delimiter_and_encoding(listed.delimiter, listed.url_encoded),
        _flag("IsTruncated", listed.next_continuation_token is not None),
        *_objects(listed.objects, name),
        *_common_prefixes(listed.common_prefixes, name),
    )


def list_versions(listed: ListedVersions) -> bytes:
    name = _name_encoding(listed.url_encoded)
    return document_of(
        "ListVersionsResult",
        _text("Name", listed.bucket),
        _text("Prefix", name(listed.prefix)),
        _text("KeyMarker", name(listed.key_marker)),
        _text("VersionIdMarker", listed.version_id_marker),
        _text("NextKeyMarker", name(listed.next_key_marker)) if listed.next_key_marker else "",
        _text("NextVersionIdMarker", listed.next_version_id_marker),
        f"<MaxKeys>{listed.max_keys}</MaxKeys>",
        _delimiter_and_encoding(listed.delimiter, listed.url_encoded),
        _flag("IsTruncated", listed.next_key_marker is not None),
        *(_version(entry, name) for entry in listed.versions),
        *_common_prefixes(listed.common_prefixes, name),
    )


def new_upload(upload: NewUpload) -> bytes:
    return document_of(
        "InitiateMultipartUploadResult",
        _text("Bucket", upload.bucket),
        _text("Key", upload.key),
        _text("UploadId", upload.upload_id),
    )


def completed_upload(completed: CompletedUpload) -> bytes:
    return document_of(
        "CompleteMultipartUploadResult",
        _text("Location", completed.location),
        _text("Bucket", completed.bucket),
        _text("Key", completed.key),
        _etag(completed.etag),
        _checksum(completed.checksum),
        _text("ChecksumType", completed.checksum.type) if completed.checksum else "",
    )


def posted_object(posted: PostedObject) -> bytes:
    return document_of(
        "PostResponse",
        _text("Location", posted.location),
        _text("Bucket", posted.bucket),
        _text("Key", posted.key),
        _etag(posted.etag),
        namespace=None,
    )


def list_parts(listed: ListedParts) -> bytes:
    following = listed.next_part_number_marker
    return document_of(
        "ListPartsResult",
        _text("Bucket", listed.bucket),
        _text("Key", listed.key),
        _text("UploadId", listed.upload_id),
        _owner(listed.initiator, "Initiator"),
        _owner(listed.owner),
        _text("StorageClass", listed.storage_class),
        f"<PartNumberMarker>{listed.part_number_marker}</PartNumberMarker>",
        "" if following is None else f"<NextPartNumberMarker>{following}</NextPartNumberMarker>",
        f"<MaxParts>{listed.max_parts}</MaxParts>",
        _flag("IsTruncated", following is not None),
        _checksum_kind(listed.checksum_algorithm, listed.checksum_type),
        *map(_part, listed.parts),
    )


def object_attributes(attributes: ObjectAttributes) -> bytes:
    """Only here does S3 write an etag without quotes, and a composite checksum without its number of parts."""
    checksum = attributes.checksum
    if checksum is not None:
        checksum = replace(checksum, value=checksum.value.partition("-")[0])
    return document_of(
        "GetObjectAttributesResponse",
        _text("ETag", attributes.etag),
        f"<Checksum>{_checksum(checksum)}{_text('ChecksumType', checksum.type)}</Checksum>" if checksum else "",
        _attribute_parts(attributes.parts) if attributes.parts else "",
        _text("StorageClass", attributes.storage_class),
        "" if attributes.size_bytes is None else f"<ObjectSize>{attributes.size_bytes}</ObjectSize>",
    )


def _attribute_parts(parts: AttributeParts) -> str:
    following = parts.next_part_number_marker
    listed = (
        f"<Part><PartNumber>{number}</PartNumber><Size>{size}</Size>{_checksum(parts.checksums.get(number))}</Part>"
        for number, size in parts.parts
    )
    return (
        f"<ObjectParts>{_flag('IsTruncated', following is not None)}<MaxParts>{parts.max_parts}</MaxParts>"
        f"{'' if following is None else f'<NextPartNumberMarker>{following}</NextPartNumberMarker>'}"
        f"<PartNumberMarker>{parts.part_number_marker}</PartNumberMarker>{''.join(listed)}"
        f"<PartsCount>{parts.count}</PartsCount></ObjectParts>"
    )


def list_uploads(listed: ListedUploads) -> bytes:
    name = _name_encoding(listed.url_encoded)
    return document_of(
        "ListMultipartUploadsResult",
        _text("Bucket", listed.bucket),
        _text("KeyMarker", name(listed.key_marker)),
        _text("UploadIdMarker", listed.upload_id_marker),
        _text("NextKeyMarker", name(listed.next_key_marker)) if listed.next_key_marker else "",
        _text("NextUploadIdMarker", listed.next_upload_id_marker),
        _text("Prefix", name(listed.prefix)),
        f"<MaxUploads>{listed.max_uploads}</MaxUploads>",
        _delimiter_and_encoding(listed.delimiter, listed.url_encoded),
        _flag("IsTruncated", listed.next_key_marker is not None),
        *(_upload(entry, name) for entry in listed.uploads),
        *_common_prefixes(listed.common_prefixes, name),
    )


def copied_object(copied: Copied) -> bytes:
    return _copied("CopyObjectResult", copied, with_type=True)


def copied_part(copied: Copied) -> bytes:
    return _copied("CopyPartResult", copied, with_type=False)


def _copied(root: str, copied: Copied, with_type: bool) -> bytes:
    return document_of(
        root,
        _time("LastModified", copied.modified_at_ms),
        _etag(copied.etag),
        _text("ChecksumType", copied.checksum.type) if copied.checksum and with_type else "",
        _checksum(copied.checksum),
    )


def delete_result(result: DeleteResult) -> bytes:
    return document_of("DeleteResult", *map(_deleted, result.deleted), *map(_not_deleted, result.errors))


def location_constraint(region: str) -> bytes:
    """The location of a bucket; empty for us-east-1."""
    return document_of("LocationConstraint", "" if region == "us-east-1" else xml_text(region))


def versioning_configuration(status: VersioningStatus | None) -> bytes:
    """The versioning of a bucket; `status` is None if it was never set."""
    return document_of("VersioningConfiguration", _text("Status", status))


def tagging(tags: Iterable[Tag]) -> bytes:
    return document_of("Tagging", f"<TagSet>{_tags(tags)}</TagSet>")


def resource_tags(tags: Iterable[Tag]) -> bytes:
    namespace = "http://awss3control.amazonaws.com/doc/2018-08-20/"
    return document_of("ListTagsForResourceResult", f"<Tags>{_tags(tags)}</Tags>", namespace=namespace)


def _tags(tags: Iterable[Tag]) -> str:
    return "".join(f"<Tag>{_text('Key', tag.key)}{_text('Value', tag.value)}</Tag>" for tag in tags)


def nothing_set(root: str, content: str) -> bytes:
    """The document for a configuration that is not set, with its default content."""
    return document_of(root, content)


def policy_status(is_public: bool) -> bytes:
    return document_of("PolicyStatus", _flag("IsPublic", is_public))


def cors_configuration(rules: Iterable[CorsRule]) -> bytes:
    return document_of("CORSConfiguration", *map(_cors_rule, rules))


def access_control_policy(owner: Owner, acl: Acl) -> bytes:
    grants = "".join(_grant(grant, owner) for grant in acl.grants)
    return document_of("AccessControlPolicy", _owner(owner), f"<AccessControlList>{grants}</AccessControlList>")


def document_of(root: str, *inner: str, namespace: str | None = NAMESPACE) -> bytes:
    """A document whose root has this content, which is escaped already."""
    declared = f' xmlns="{namespace}"' if namespace else ""
    return "".join((f'<?xml version="1.0" encoding="UTF-8"?>\n<{root}{declared}>', *inner, f"</{root}>")).encode()


def _text(name: str, text: str | None) -> str:
    return "" if text is None else f"<{name}>{xml_text(text)}</{name}>"


def _flag(name: str, value: bool) -> str:
    return f"<{name}>{'true' if value else 'false'}</{name}>"


def _time(name: str, at_ms: int) -> str:
    return f"<{name}>{iso_time(at_ms)}</{name}>"


def _etag(etag: str) -> str:
    return f"<ETag>&quot;{xml_text(etag)}&quot;</ETag>"


def _name_encoding(url_encoded: bool) -> _Encode:
    return _url_encode if url_encoded else str


def _url_encode(name: str) -> str:
    """A space becomes `%20`, which form decoders and path decoders both understand."""
    return name if PLAIN.fullmatch(name) else quote(name, safe="/")


def _delimiter_and_encoding(delimiter: str, url_encoded: bool) -> str:
    name = _name_encoding(url_encoded)
    shown = _text("Delimiter", name(delimiter)) if delimiter else ""
    return shown + ("<EncodingType>url</EncodingType>" if url_encoded else "")


def _common_prefixes(prefixes: Iterable[str], name: _Encode) -> Iterable[str]:
    return (f"<CommonPrefixes>{_text('Prefix', name(prefix))}</CommonPrefixes>" for prefix in prefixes)


def _identity(owner: Owner) -> str:
    return _text("ID", owner.id) + _text("DisplayName", owner.display_name)


def _owner(owner: Owner | None, name: str = "Owner") -> str:
    return f"<{name}>{_identity(owner)}</{name}>" if owner else ""


def _bucket(bucket: BucketEntry) -> str:
    created = _time("CreationDate", bucket.created_at_ms)
    return f"<Bucket>{_text('Name', bucket.name)}{created}{_text('BucketRegion', bucket.region)}</Bucket>"


@lru_cache
def _checksum_kind(algorithm: Algorithm | None, checksum_type: ChecksumType | None) -> str:
    return _text("ChecksumAlgorithm", algorithm) + _text("ChecksumType", checksum_type)


def _checksum(checksum: Checksum | None) -> str:
    return _text(f"Checksum{checksum.algorithm}", checksum.value) if checksum else ""


def _objects(entries: Sequence[ObjectEntry], name: _Encode) -> list[str]:
    """A page has a thousand of these, so each costs as few calls as it can."""
    keys, etags = _escaped([entry.key for entry in entries], name), _escaped([entry.etag for entry in entries], str)
    times = iso_times([entry.modified_at_ms for entry in entries])
    return [
        f"<Contents><Key>{key}</Key><LastModified>{time}</LastModified>"
        f"<ETag>&quot;{etag}&quot;</ETag>{_checksum_kind(entry.checksum_algorithm, entry.checksum_type)}"
        f"<Size>{entry.size_bytes}</Size>{_owner_and_class(entry.owner, entry.storage_class)}</Contents>"
        for entry, key, etag, time in zip(entries, keys, etags, times, strict=True)
    ]


def _escaped(texts: list[str], encode: _Encode) -> list[str]:
    return texts if PLAIN.fullmatch("".join(texts)) else [xml_text(encode(text)) for text in texts]


@lru_cache
def _owner_and_class(owner: Owner | None, storage_class: str) -> str:
    return _owner(owner) + _text("StorageClass", storage_class)


def _version(entry: VersionEntry, name: _Encode) -> str:
    named = (
        f"{_text('Key', name(entry.key))}{_text('VersionId', entry.version_id)}{_flag('IsLatest', entry.is_latest)}"
        f"{_time('LastModified', entry.modified_at_ms)}"
    )
    if entry.is_delete_marker:
        return f"<DeleteMarker>{named}{_owner(entry.owner)}</DeleteMarker>"
    return (
        f"<Version>{named}{_etag(entry.etag)}{_checksum_kind(entry.checksum_algorithm, entry.checksum_type)}"
        f"<Size>{entry.size_bytes}</Size>{_text('StorageClass', entry.storage_class)}{_owner(entry.owner)}</Version>"
    )


def _part(part: PartEntry) -> str:
    return (
        f"<Part><PartNumber>{part.number}</PartNumber>{_time('LastModified', part.modified_at_ms)}"
        f"{_etag(part.etag)}<Size>{part.size_bytes}</Size>{_checksum(part.checksum)}</Part>"
    )


def _upload(upload: UploadEntry, name: _Encode) -> str:
    return (
        f"<Upload>{_text('Key', name(upload.key))}{_text('UploadId', upload.upload_id)}"
        f"{_owner(upload.initiator, 'Initiator')}{_owner(upload.owner)}"
        f"{_text('StorageClass', upload.storage_class)}{_time('Initiated', upload.initiated_at_ms)}"
        f"{_checksum_kind(upload.checksum_algorithm, upload.checksum_type)}</Upload>"
    )


def _deleted(deleted: Deleted) -> str:
    marker = _flag("DeleteMarker", True) if deleted.delete_marker else ""
    return (
        f"<Deleted>{_text('Key', deleted.key)}{_text('VersionId', deleted.version_id)}{marker}"
        f"{_text('DeleteMarkerVersionId', deleted.delete_marker_version_id)}</Deleted>"
    )


def _not_deleted(failed: NotDeleted) -> str:
    return (
        f"<Error>{_text('Key', failed.key)}{_text('VersionId', failed.version_id)}{_text('Code', failed.code)}"
        f"{_text('Message', failed.message)}</Error>"
    )


def _cors_rule(rule: CorsRule) -> str:
    return "".join(
        (
            "<CORSRule>",
            _text("ID", rule.id),
            *(_text("AllowedOrigin", origin) for origin in rule.allowed_origins),
            *(_text("AllowedMethod", method) for method in rule.allowed_methods),
            *(_text("AllowedHeader", header) for header in rule.allowed_headers),
            *(_text("ExposeHeader", header) for header in rule.expose_headers),
            "" if rule.max_age_s is None else f"<MaxAgeSeconds>{rule.max_age_s}</MaxAgeSeconds>",
            "</CORSRule>",
        )
    )


def _grant(grant: Grant, owner: Owner) -> str:
    if grant.grantee in GROUPS:
        kind, grantee = "Group", _text("URI", grant.grantee)
    else:
        kind, grantee = "CanonicalUser", _identity(owner if grant.grantee == OWNER else Owner(grant.grantee))
    return (
        f'<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="{kind}">{grantee}</Grantee>'
        f"<Permission>{grant.permission}</Permission></Grant>"
    )
