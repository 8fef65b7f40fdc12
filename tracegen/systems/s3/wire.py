"""The conversion of recorded S3 requests into HTTP, and of HTTP responses into recorded replies, without I/O.

Bodies are not signed, as is usual over TLS. A signed hash would hide whether a store notices a partial body.
"""

import base64
import hashlib
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote, unquote_plus, urlencode
from xml.etree.ElementTree import Element, ParseError
from xml.sax.saxutils import escape

from defusedxml.ElementTree import fromstring
from msgspec.structs import replace

from checker.systems.s3.calls import LISTS, READS, ListedItem, Reply, Request, content, digest
from tracegen.core.cluster import Response

DEFAULT_REGION: Final = "us-east-1"
SENDS_BODY: Final = ("PutObject", "UploadPart")
MALFORMED: Final = "MalformedResponse"
_LABEL: Final = re.compile(rb"body\d{6,}(?=\n)")
_LABEL_WINDOW_BYTES: Final = 24
_METADATA: Final = ("x-amz-meta-", "content-type", "cache-control", "content-disposition")
_NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
_ROUTES: Final[dict[str, tuple[str, dict[str, str]]]] = {
    "PutObject": ("PUT", {}),
    "GetObject": ("GET", {}),
    "HeadObject": ("HEAD", {}),
    "DeleteObject": ("DELETE", {}),
    "DeleteObjects": ("POST", {"delete": ""}),
    "CopyObject": ("PUT", {}),
    "CreateMultipartUpload": ("POST", {"uploads": ""}),
    "UploadPart": ("PUT", {}),
    "UploadPartCopy": ("PUT", {}),
    "CompleteMultipartUpload": ("POST", {}),
    "AbortMultipartUpload": ("DELETE", {}),
    "ListObjects": ("GET", {"encoding-type": "url"}),
    "ListObjectsV2": ("GET", {"encoding-type": "url", "list-type": "2"}),
    "ListObjectVersions": ("GET", {"versions": ""}),
    "ListMultipartUploads": ("GET", {"uploads": ""}),
    "CreateBucket": ("PUT", {}),
    "DeleteBucket": ("DELETE", {}),
    "PutBucketVersioning": ("PUT", {"versioning": ""}),
}
_PAGING: Final = {
    "ListObjects": ("marker", "marker"),
    "ListObjectsV2": ("start-after", "continuation-token"),
    "ListObjectVersions": ("key-marker", "version-id-marker"),
    "ListMultipartUploads": ("key-marker", "upload-id-marker"),
}
"""The names of the query parameters for `Request.after` and `Request.token`, for each list operation."""


def label(number: int) -> str:
    """Return the text, such as "body000007", that is repeated on each line of the test body with this number.

    A line has 11 bytes with its newline, so content that is shifted by a block size differs from the original.
    """
    return f"body{number:06}"


class HttpRequest(NamedTuple):
    """An HTTP request to an S3 store. `target` is the percent-encoded path and query."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes


def encode(request: Request, bucket: str, region: str) -> HttpRequest:
    """Convert an S3 request into an unsigned HTTP request, with the bucket in the path.

    The query is in canonical form, which curl before 8.3 needs for signing.
    """
    method, fixed = _ROUTES[request.action]
    path = f"/{bucket}" if request.action in _PAGING or not request.key else f"/{bucket}/{quote(request.key)}"
    query = urlencode(sorted({**fixed, **_parameters(request)}.items()), quote_via=quote)
    body = content(request.body) if request.action in SENDS_BODY else _document(request, region).encode()
    return HttpRequest(method, f"{path}?{query}" if query else path, _headers(request, bucket, body), body)


def _parameters(request: Request) -> dict[str, str]:
    every = {"versionId": request.version, "uploadId": request.upload, "partNumber": str(request.part or "")}
    if request.action in _PAGING:
        after, token = _PAGING[request.action]
        every = {"prefix": request.key, "delimiter": request.delimiter, "max-keys": str(request.limit or "")}
        every[after] = "" if request.token and request.action in LISTS else request.after
        if request.token:
            every[token] = request.token
    return {name: value for name, value in every.items() if value}


def _document(request: Request, region: str) -> str:
    match request.action:
        case "CompleteMultipartUpload":
            part = '<Part><PartNumber>{}</PartNumber><ETag>"{}"</ETag></Part>'
            root = "CompleteMultipartUpload"
            inner = "".join(part.format(number, escape(etag)) for number, etag in enumerate(request.parts, 1))
        case "DeleteObjects":
            root, inner = "Delete", "".join(f"<Object><Key>{escape(key)}</Key></Object>" for key in request.keys)
        case "PutBucketVersioning":
            root, inner = "VersioningConfiguration", "<Status>Enabled</Status>"
        case "CreateBucket" if region != DEFAULT_REGION:
            root, inner = "CreateBucketConfiguration", f"<LocationConstraint>{escape(region)}</LocationConstraint>"
        case _:
            return ""
    return f'<{root} xmlns="{_NAMESPACE}">{inner}</{root}>'


def _headers(request: Request, bucket: str, body: bytes) -> dict[str, str]:
    headers = {
        "if-match": request.if_match and f'"{request.if_match}"',
        "if-none-match": "*" if request.if_none_match else "",
        "range": request.range and f"bytes={request.range}",
        "x-amz-copy-source": request.source and f"/{bucket}/{quote(request.source)}",
        "content-type": "application/octet-stream" if body else "",
        **request.metadata,
    }
    checksum = "md5" if request.action in ("DeleteObjects", "PutBucketVersioning") else request.checksum
    if checksum and request.action in READS:
        headers["x-amz-checksum-mode"] = "ENABLED"
    elif checksum:
        summed = hashlib.new(checksum, b"other" if request.delivery == "damaged" else body, usedforsecurity=False)
        name = "content-md5" if checksum == "md5" else f"x-amz-checksum-{checksum}"
        headers[name] = base64.b64encode(summed.digest()).decode()
        headers["x-amz-sdk-checksum-algorithm"] = "" if checksum == "md5" else checksum.upper()
    return {name: value for name, value in headers.items() if value}


def decode(request: Request, response: Response) -> Reply:
    """Parse the HTTP response to an S3 request into the reply that the history records.

    A success whose body cannot be understood gets the code `MALFORMED`, which makes its outcome unknown.
    """
    headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in response.headers.items()}
    body = response.body
    if response.status >= 300:
        error = _parse(body)
        return Reply(response.status, "" if error is None else _text(error, "Code"))
    version = headers.get("x-amz-version-id", "")
    reply = Reply(
        response.status,
        etag=headers.get("etag", "").strip('"'),
        version="" if version == "null" else version,
        sha256=_hex(headers.get("x-amz-checksum-sha256", "")),
    )
    if request.action in READS:
        metadata = {name: value for name, value in headers.items() if name.startswith(_METADATA)}
        reply = replace(reply, metadata=metadata, content_range=headers.get("content-range", ""))
        return _with_body(reply, body) if request.action == "GetObject" else reply
    has_document = request.action in _PAGING or request.source or _ROUTES[request.action][0] == "POST"
    return _with_document(request, reply, _parse(body)) if has_document else reply


def _hex(checksum: str) -> str:
    try:
        return base64.b64decode(checksum, validate=True).hex()
    except ValueError:
        return checksum


def _with_body(reply: Reply, body: bytes) -> Reply:
    found = _LABEL.findall(body[:_LABEL_WINDOW_BYTES] + b" " + body[-_LABEL_WINDOW_BYTES:])
    labels = tuple(dict.fromkeys(each.decode() for each in found))
    return replace(reply, digest=digest(body), size_bytes=len(body), labels=labels)


def _parse(body: bytes) -> Element | None:
    try:
        root = fromstring(body.strip())  # white space keeps the connection of a long completion alive
    except (ParseError, ValueError, LookupError):
        return None
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
    return root


def _text(element: Element, path: str) -> str:
    return element.findtext(path) or ""


def _with_document(request: Request, reply: Reply, root: Element | None) -> Reply:
    if root is None:
        return Reply(reply.status, MALFORMED)
    if root.tag == "Error":
        return Reply(reply.status, _text(root, "Code") or MALFORMED)
    if request.action in _PAGING:
        # A store that does not know ?uploads may answer with a list of objects.
        is_other = request.action == "ListMultipartUploads" and root.tag == "ListBucketResult"
        return _page(root) if root.tag.startswith("List") and not is_other else Reply(reply.status, MALFORMED)
    if request.keys:
        gone = {_text(each, "Key") for each in root if each.tag == "Deleted" or _text(each, "Code") == "NoSuchKey"}
        return reply if gone >= set(request.keys) else Reply(reply.status, _text(root, "Error/Code") or MALFORMED)
    reply = replace(reply, etag=_text(root, "ETag").strip('"') or reply.etag, upload=_text(root, "UploadId"))
    return reply if reply.upload or request.action != "CreateMultipartUpload" else Reply(reply.status, MALFORMED)


def _page(root: Element) -> Reply:
    name: Callable[[str], str] = unquote_plus if _text(root, "EncodingType") == "url" else str
    entries = tuple(
        ListedItem(
            key=name(_text(each, "Key")),
            etag=_text(each, "ETag").strip('"'),
            id=_text(each, "VersionId") or _text(each, "UploadId"),
            is_marker=each.tag == "DeleteMarker",
            is_latest=_text(each, "IsLatest").lower() == "true",
        )
        for each in root
        if each.tag in ("Contents", "Version", "DeleteMarker", "Upload")
    )
    tokens = ("NextContinuationToken", "NextVersionIdMarker", "NextUploadIdMarker")
    return Reply(
        200,
        entries=entries,
        prefixes=tuple(name(each.text or "") for each in root.iterfind("CommonPrefixes/Prefix")),
        is_truncated=_text(root, "IsTruncated").lower() == "true",
        next_after=name(_text(root, "NextKeyMarker")),
        next_token="".join(_text(root, each) for each in tokens) or name(_text(root, "NextMarker")),
    )
