"""The responses of an origin that misbehaves. The simulator and the proxy both draw from them.

A request that gets one of these responses is not executed. A node must not take any of them for a success, or for a
statement about an object.
"""

import hashlib
from base64 import b64encode
from collections.abc import Iterator, Mapping
from typing import Final

from tracegen.core.cluster import OriginRoute, Response

READ_BYTES_MAX: Final = 32 * 1024 * 1024
"""The number of bytes of an endless response after which the node is considered to have read too much.

This exceeds the largest document that a node accepts plus what the buffers of a connection hold.
"""
OVERREAD: Final = "overread"
"""The key in `OriginRoute.done` that counts endless responses of which the node has read `READ_BYTES_MAX`."""
_CHECKSUM: Final = "x-amz-checksum-sha256"
_PADDING: Final = b" " * (256 * 1024)


class EndlessResponse(Response):
    """An origin's response whose body is followed by spaces while the node reads, to test the node's size limits."""


def padding(route: OriginRoute) -> Iterator[bytes]:
    """Yield the chunks of spaces that follow the body of an endless response, up to `READ_BYTES_MAX` in total.

    If all chunks are consumed, the route's `OVERREAD` counter is incremented, and the caller must disconnect.
    """
    for _ in range(READ_BYTES_MAX // len(_PADDING)):
        yield _PADDING
    route.done[OVERREAD] += 1


def _response(status: int, body: str, headers: Mapping[str, str] | None = None) -> Response:
    complete = {"content-length": str(len(body)), **(headers or {})}
    return Response(status, {name.encode(): value.encode() for name, value in complete.items()}, body.encode())


def s3_error(status: int, code: str, message: str = "") -> Response:
    """Return an error response as S3 itself sends it."""
    document = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
    return _response(status, document, {"content-type": "application/xml", "x-amz-request-id": "1"})


GATEWAY_PAGES: Final = (
    _response(404, "404 page not found"),
    _response(404, "<html><h1>Not Found</h1></html>"),
    _response(404, ""),
    _response(200, "<html>Please sign in</html>"),
    _response(200, "OK"),
    _response(302, "", {"location": "/maintenance"}),
    _response(400, "Bad Request"),
    _response(502, "<html><h1>Bad Gateway</h1></html>"),
)
DENIALS: Final = (
    s3_error(403, "InvalidAccessKeyId"),
    s3_error(400, "ExpiredToken"),
    s3_error(404, "NoSuchBucket"),
)
_MODIFIED: Final = {"last-modified": "Wed, 01 Jan 2025 00:00:00 GMT"}
MALFORMED_OBJECTS: Final = (
    _response(206, "x", {"etag": '"e"', "content-range": f"bytes 0-0/{2**70}", **_MODIFIED}),
    _response(206, "x", {"etag": '"e"', "content-range": "bytes 0-0/*"}),
    _response(206, "x", {"etag": '"e"', "content-range": "bytes 0-0/1"}),
    _response(206, "x", {"content-range": "bytes 0-0/1"}),
)
MALFORMED_LISTS: Final = (
    _response(200, "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>k"),
    _response(200, ""),
    _response(200, "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"),  # It never advances.
)
ENDLESS_DOCUMENTS: Final[tuple[Response, ...]] = (
    EndlessResponse(200, {b"content-length": b"%d" % (6 << 30)}, b"<ListBucketResult>"),
    EndlessResponse(500, {}, b"<Error><Code>InternalError</Code><Message>"),
)


def confirmations_of_other_bytes(headers: Mapping[str, str], stored: bytes) -> tuple[Response, ...]:
    """Return the responses to a PutObject that a faulty origin accepts, but stores with other bytes.

    Under SSE-KMS, the ETag says nothing about the bytes, so only the checksum can show that. The result is empty if
    such a request has no checksum, because any response would then look like a true success.
    """
    other = stored + b"?"
    digests = {"etag": f'"{hashlib.md5(other, usedforsecurity=False).hexdigest()}"'}
    if headers.get("x-amz-server-side-encryption", "").startswith("aws:kms"):
        if _CHECKSUM not in headers:
            return ()
        digests[_CHECKSUM] = b64encode(hashlib.sha256(other).digest()).decode()
    return (_response(200, "", digests),)
