"""Turns the HTTP messages of S3's REST API into the records of a bucket's log. There is no I/O here."""

import hashlib
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote, unquote_plus
from xml.etree.ElementTree import Element, ParseError

from defusedxml.ElementTree import fromstring
from msgspec.structs import replace

from checker.systems.bucket.log import Reply, Request

BODY_BYTES_MAX: Final = 2048
"""The size of the largest body whose text is logged."""

_OPERATIONS: Final = {
    ("GET", "Object", ""): "GetObject",
    ("HEAD", "Object", ""): "HeadObject",
    ("PUT", "Object", ""): "PutObject",
    ("DELETE", "Object", ""): "DeleteObject",
    ("POST", "Object", "uploads"): "CreateMultipartUpload",
    ("PUT", "Object", "uploadId"): "UploadPart",
    ("POST", "Object", "uploadId"): "CompleteMultipartUpload",
    ("DELETE", "Object", "uploadId"): "AbortMultipartUpload",
    ("GET", "Bucket", ""): "ListObjects",
    ("HEAD", "Bucket", ""): "HeadBucket",
    ("GET", "Bucket", "location"): "GetBucketLocation",
    ("POST", "Bucket", "delete"): "DeleteObjects",
}
"""The specified operations, by method, target and subresource."""
_OTHER_NAMES: Final = {
    "PutBucket": "CreateBucket",
    "GetBucketUploads": "ListMultipartUploads",
    "GetBucketVersions": "ListObjectVersions",
    "GetObjectUploadId": "ListParts",
}
_COPIES: Final = {"PutObject": "CopyObject", "UploadPart": "UploadPartCopy"}
_PARAMETERS: Final = (
    *("list-type", "prefix", "delimiter", "marker", "start-after", "continuation-token", "encoding-type", "max-"),
    *("fetch-owner", "key-marker", "version-id-marker", "upload-id-marker", "part", "versionid", "metadata"),
    *("x-", "response-", "awsaccesskeyid", "signature", "expires"),
)
"""The beginnings of the query parameters that do not select a subresource."""
_UNSPECIFIED_HEADERS: Final = (
    *("if-modified-since", "if-unmodified-since", "x-amz-write-offset-bytes", "x-amz-copy-source-range"),
    *("x-amz-copy-source-if-modified-since", "x-amz-copy-source-if-unmodified-since"),
)


def parse_request(method: str, key: str, query: Mapping[str, str], headers: Mapping[str, str], body: bytes) -> Request:
    """Return the record of an HTTP request. A request that is unknown or malformed is marked as unspecified.

    Args:
        key: The decoded path after the bucket's name and its slash, or "" for a request to the bucket.
        query: The decoded query parameters.
        body: The payload, without any aws-chunked framing.
    """
    headers = _lowered(headers)
    target = "Object" if key else "Bucket"
    subresource = min((name for name in query if not name.lower().startswith(_PARAMETERS)), default="")
    operation = _OPERATIONS.get((method, target, subresource))
    if operation is None:
        name = method.title() + target + subresource[:1].upper() + subresource[1:]
        return Request(_OTHER_NAMES.get(name, name), key, unspecified="operation")
    source, _, source_version = headers.get("x-amz-copy-source", "").partition("?")
    features: list[str] = [name for name in _UNSPECIFIED_HEADERS if name in headers]
    if source_version:
        features.append("a version of its source")
    if "partNumber" in query and not subresource:
        features.append("partNumber")
    request = Request(
        _COPIES.get(operation, operation) if source else operation,
        key or query.get("prefix", ""),
        versions=_named(query.get("versionId", "")),
        if_match=_etag(headers.get("if-match")),
        if_none_match=_etag(headers.get("if-none-match")),
        source=unquote(source).lstrip("/").partition("/")[2],
        source_if_match=_etag(headers.get("x-amz-copy-source-if-match")),
        source_if_none_match=_etag(headers.get("x-amz-copy-source-if-none-match")),
        range=headers.get("range", ""),
        upload=query.get("uploadId", ""),
        delimiter=query.get("delimiter", ""),
        after=query.get("start-after") or query.get("marker", ""),
        token=query.get("continuation-token", ""),
        unspecified=", ".join(features),
    )
    try:
        request = replace(request, part=int(query.get("partNumber", 0)), limit=int(query.get("max-keys", 1000)))
        return _with_body(request, body)
    except ValueError:
        return replace(request, unspecified="malformed number")


def parse_reply(request: Request, status: int, headers: Mapping[str, str], body: bytes) -> Reply:
    """Return the record of the HTTP response to a request."""
    headers = _lowered(headers)
    etag = _etag(headers.get("etag"))
    if request.operation == "GetObject" and status < 300:
        return Reply(status, etag=etag, digest=_digest(body) if status == 200 else "", body=_short_text(body))
    root = _xml(body)
    if status >= 300 or root.tag.rpartition("}")[2] == "Error":
        return Reply(status, _text(root, "Code"))
    if request.operation == "ListObjects":
        decode = unquote_plus if _text(root, "EncodingType") == "url" else str
        contents = root.iterfind("{*}Contents")
        return Reply(
            status,
            entries=tuple((decode(_text(entry, "Key")), _etag(_text(entry, "ETag"))) for entry in contents),
            prefixes=tuple(decode(_text(entry, "Prefix")) for entry in root.iterfind("{*}CommonPrefixes")),
            is_truncated=_text(root, "IsTruncated") == "true",
            token=_text(root, "NextContinuationToken") or decode(_text(root, "NextMarker")),
        )
    failed = tuple(_text(error, "Key") for error in root.iterfind("{*}Error"))
    markers = (each for each in root.iterfind("{*}Deleted") if not _text(each, "VersionId"))
    versions = [(_text(each, "Key"), _text(each, "DeleteMarkerVersionId")) for each in markers]
    versions += [(request.key, headers.get("x-amz-version-id", ""))] if request.written_keys else []
    return Reply(
        status,
        etag=_etag(_text(root, "ETag")) or etag,
        upload=_text(root, "UploadId"),
        failed=failed,
        versions=tuple((key, version) for key, version in versions if _named(version)),
    )


def _with_body(request: Request, body: bytes) -> Request:
    match request.operation:
        case "PutObject" | "UploadPart":
            return replace(request, digest=_digest(body), body=_short_text(body))
        case "CompleteMultipartUpload":
            parts = _xml(body).iterfind("{*}Part")
            return replace(request, parts=tuple((int(_text(p, "PartNumber")), _etag(_text(p, "ETag"))) for p in parts))
        case "DeleteObjects":
            objects = _xml(body).findall("{*}Object")
            if any(_text(each, "ETag") for each in objects):
                request = replace(request, unspecified="ETag")
            versions = _named(*(_text(each, "VersionId") for each in objects))
            return replace(request, keys=tuple(_text(each, "Key") for each in objects), versions=versions)
    return request


def _named(*versions: str) -> tuple[str, ...]:
    """Return version ids as `Request.versions` has them. Without versioning, "null" means the only version."""
    ids = tuple("" if each == "null" else each for each in versions)
    return ids if any(ids) else ()


def _lowered(headers: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): value for name, value in headers.items()}


def _xml(body: bytes) -> Element:
    """Return the root of an XML document, or an empty element if the body is not XML."""
    try:
        return fromstring(body.lstrip())
    except (ParseError, ValueError):
        return Element("")


def _text(parent: Element, name: str) -> str:
    return parent.findtext("{*}" + name, "")


def _etag(quoted: str | None) -> str:
    return (quoted or "").strip('"')


def _digest(body: bytes) -> str:
    return hashlib.md5(body, usedforsecurity=False).hexdigest()


def _short_text(body: bytes) -> str:
    try:
        return body.decode() if len(body) <= BODY_BYTES_MAX else ""
    except UnicodeDecodeError:
        return ""
