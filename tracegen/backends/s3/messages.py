"""The HTTP messages that pass the proxy, and the altered ones that faults need. No I/O."""

import base64
import hashlib
import io
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, quote, unquote, urlencode
from xml.sax.saxutils import escape

from defusedxml.ElementTree import fromstring

from checker.systems.bucket.log import Reply, Request
from checker.systems.bucket.wire import parse_reply
from tracegen.backends.origin_flaws import StoreRequest
from tracegen.core.cluster import Response

BUCKET: Final = "bucket"
"""The name under which every client sees its bucket."""
_NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
_SIGNATURE_PARAMETERS: Final = ("x-amz-", "awsaccesskeyid", "signature", "expires")
_FORWARDED: Final = ("x-amz-", "content-", "if-", "range", "cache-control", "expires")
"""The beginnings of the headers that the store gets.

amz-sdk-invocation-id is not among them. Amberio would recognise a retry by that header, which Amazon does not.
"""
_OF_TRANSFER: Final = (
    *("content-length", "x-amz-decoded-content-length", "x-amz-trailer", "x-amz-trailer-signature"),
    *("x-amz-date", "x-amz-content-sha256", "x-amz-security-token"),
)
_QUIET: Final = re.compile(rb"<((?:\w+:)?Quiet)>\s*(?:true|1)\s*</\1>")
_DELETED: Final = re.compile(rb"<Deleted>.*?</Deleted>", re.DOTALL)


class Message(NamedTuple):
    """An S3 request without its bucket. The names of headers are in lower case."""

    method: str
    key: str = ""
    query: Mapping[str, str] = {}
    headers: Mapping[str, str] = {}
    body: bytes = b""


def decode(method: str, target: str, headers: Mapping[str, str], body: bytes) -> Message | None:
    """Return the message of a path-style HTTP request, or None if the request could reach beyond `BUCKET`.

    The message has no signature and no encodings, so that it can be signed again for another bucket.

    Raises:
        ValueError: The body claims to be aws-chunked, but is not.
    """
    path, _, query = target.partition("?")
    fields = {name.lower(): value for name, value in headers.items()}
    if fields.get("x-amz-content-sha256", "").startswith("STREAMING-"):
        body, trailers = _unchunked(body)
        fields |= trailers
        if encoding := fields.pop("content-encoding", "").replace("aws-chunked", "").strip(", "):
            fields["content-encoding"] = encoding
    own, source = (unquote(each).lstrip("/").split("/") for each in (path, fields.get("x-amz-copy-source", BUCKET)))
    if own[0] != BUCKET or source[0] != BUCKET or ".." in own + source:
        return None
    parameters = parse_qsl(query, keep_blank_values=True)
    return Message(
        method,
        "/".join(own[1:]),
        {name: value for name, value in parameters if not name.lower().startswith(_SIGNATURE_PARAMETERS)},
        {name: value for name, value in fields.items() if name.startswith(_FORWARDED) and name not in _OF_TRANSFER},
        body,
    )


def message_of(request: StoreRequest) -> Message:
    """Return the message of a path-style request to any bucket, with its headers and its body as they were sent."""
    path, _, query = request.target.partition("?")
    key = unquote(path.lstrip("/").partition("/")[2])
    return Message(request.method, key, dict(parse_qsl(query, keep_blank_values=True)), request.headers, request.body)


def in_place_of(request: StoreRequest, message: Message) -> StoreRequest:
    """Return the request that sends a message for the same key as `request`. An altered one has no valid signature."""
    if message._replace(key="") == message_of(request)._replace(key=""):
        return request
    target = f"{request.target.partition('?')[0]}?{urlencode(message.query, quote_via=quote)}"
    identity = {name: value for name, value in request.headers.items() if name in ("host", "authorization")}
    return StoreRequest(message.method, target, {**identity, **message.headers}, message.body)


def headers_of(response: Response) -> dict[str, str]:
    """Return the headers of a response as text."""
    return {name.decode(): value.decode(errors="backslashreplace") for name, value in response.headers.items()}


def reply_of(request: Request, response: Response) -> Reply:
    """Return the log's record of a response."""
    return parse_reply(request, response.status, headers_of(response), response.body)


def empty_page(request: Request, token: str) -> Response:
    """Return a page of ListObjectsV2 that has no entries, and continues with this token."""
    return _ok(
        "ListBucketResult",
        f"<Name>{BUCKET}</Name><Prefix>{escape(request.key)}</Prefix><KeyCount>0</KeyCount>"
        f"<MaxKeys>{request.limit}</MaxKeys><IsTruncated>true</IsTruncated>"
        f"<NextContinuationToken>{token}</NextContinuationToken>",
    )


def batch_delete(targets: Iterable[tuple[str, str]]) -> Message:
    """Return a DeleteObjects for these keys, each with a version id or ""."""
    entries = (
        f"<Object><Key>{escape(key)}</Key>{f'<VersionId>{escape(version)}</VersionId>' if version else ''}</Object>"
        for key, version in targets
    )
    return _with_document("POST", "delete", _document("Delete", "".join(entries)))


def enable_versioning() -> Message:
    """Return the PutBucketVersioning that enables versioning."""
    return _with_document("PUT", "versioning", _document("VersioningConfiguration", "<Status>Enabled</Status>"))


def listed_versions(response: Response) -> list[tuple[str, str]]:
    """Return the key and the id of each version and delete marker in a page of ListObjectVersions."""
    root = fromstring(response.body)
    entries = (*root.iterfind("{*}Version"), *root.iterfind("{*}DeleteMarker"))
    return [(each.findtext("{*}Key", ""), each.findtext("{*}VersionId", "")) for each in entries]


def delete_result(keys: Sequence[str], failed: Sequence[str], markers: Mapping[str, str]) -> Response:
    """Return the response to a DeleteObjects that has deleted all `keys` except for those in `failed`.

    `markers` has the id of each new delete marker, by key.
    """

    def entry(key: str) -> str:
        name = f"<Key>{escape(key)}</Key>"
        if key in failed:
            return f"<Error>{name}<Code>InternalError</Code><Message>Please try again.</Message></Error>"
        marker = "<DeleteMarker>true</DeleteMarker><DeleteMarkerVersionId>{}</DeleteMarkerVersionId>"
        return f"<Deleted>{name}{marker.format(escape(markers[key])) if key in markers else ''}</Deleted>"

    return _ok("DeleteResult", "".join(map(entry, keys)))


def is_quiet(message: Message) -> bool:
    """Return whether a request is a DeleteObjects whose response must list only the errors."""
    return message.method == "POST" and "delete" in message.query and bool(_QUIET.search(message.body))


def without_quiet(message: Message) -> Message:
    """Return a DeleteObjects without its element `Quiet`, and with a new MD5 in place of its checksums."""
    verbose = _with_document("POST", "delete", _QUIET.sub(b"", message.body))
    kept = {name: value for name, value in message.headers.items() if "checksum" not in name}
    return message._replace(headers={**kept, **verbose.headers}, body=verbose.body)


def only_errors(response: Response) -> Response:
    """Return the response to a DeleteObjects as it would have been with `Quiet`."""
    return replace(response, body=_DELETED.sub(b"", response.body))


def _document(root: str, content: str) -> bytes:
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<{root} xmlns="{_NAMESPACE}">{content}</{root}>'.encode()


def _with_document(method: str, subresource: str, body: bytes) -> Message:
    digest = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    return Message(method, "", {subresource: ""}, {"content-md5": digest, "content-type": "application/xml"}, body)


def _ok(root: str, content: str) -> Response:
    return Response(200, {b"content-type": b"application/xml"}, _document(root, content))


def _unchunked(body: bytes) -> tuple[bytes, dict[str, str]]:
    """Return the payload and the trailing headers of an aws-chunked body."""
    stream, chunks = io.BytesIO(body), []
    while size_bytes := int(stream.readline().partition(b";")[0], 16):
        chunks.append(stream.read(size_bytes))
        stream.readline()
    trailers = (line.decode().partition(":") for line in stream if line.strip())
    return b"".join(chunks), {name.lower(): value.strip() for name, _, value in trailers}
