"""Bounds and classifies the responses of origins. Every response passes through `receive`.

A request to an origin ends in one of four ways, which `OriginError.classification` names:

- An *answer* says what the origin has, or what it has done. It is a success, or one of the errors NotAtOrigin,
  OriginChanged and RangeNotAtOrigin.
- A *refusal* means that the origin has not executed the request, and says nothing about the object. The errors are
  OriginThrottled, OriginCorrupted and OriginRefused.
- An *outage* leaves a request without a usable response, and certainly without effect: OriginUnavailable.
- An *unknown outcome* is the same for a write that was sent, and so may take effect: OriginOutcomeUnknown.

An origin may be behind gateways that respond in its place. A status such as 403 or 404 therefore counts only if it has
an error document of S3, and is an outage otherwise. The response to a HEAD has no document, so `OriginClient` confirms
its error with a GET.

The codes are from the list of error responses in the S3 API reference, and from MinIO's cmd/api-errors.go.
"""

import asyncio
import re
from base64 import b64encode
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing, suppress
from copy import copy
from typing import Final, TypeVar

from impl.base.errors import (
    NotAtOrigin,
    ObjectArchived,
    ObjectRefused,
    OriginChanged,
    OriginCorrupted,
    OriginDenied,
    OriginError,
    OriginOutcomeUnknown,
    OriginRefused,
    OriginReply,
    OriginThrottled,
    OriginUnavailable,
    OriginUnusable,
    OtherBytesStored,
    Overloaded,
    RangeNotAtOrigin,
)
from impl.base.request_scope import parsed
from impl.base.s3_errors import S3Error
from impl.origin.remote.client.link import KEY_CODES, OriginLink, bursts
from impl.origin.remote.client.requests import ACCEPT_ENCODING, OBJECT_BYTES_MAX, SSE, OriginRequest, root_of, text_of
from impl.origin.remote.client.transport import HttpResponse, TransportError
from impl.origin.remote.validation import is_etag
from impl.protocol.lineage import is_md5

DOCUMENT_BYTES_MAX: Final = 8 * 1024 * 1024
"""The maximum size of a response body that is not streamed. It exceeds a page of a list with the longest keys."""
PROGRESS_BYTES: Final = 16 * 1024
READ_PROGRESS_S: Final = 60.0
WRITE_PROGRESS_S: Final = 1800.0
"""The maximum time for each PROGRESS_BYTES of a write's response. During a long copy, S3 sends only a few spaces."""
BY_CODE: Final[Mapping[str, type[OriginError]]] = {
    # nothing was done, and a retry may succeed
    "SlowDown": OriginThrottled,
    "Throttling": OriginThrottled,
    "ThrottlingException": OriginThrottled,
    "RequestLimitExceeded": OriginThrottled,
    "TooManyRequests": OriginThrottled,
    "BandwidthLimitExceeded": OriginThrottled,
    "OperationAborted": OriginThrottled,
    "ConditionalRequestConflict": OriginThrottled,
    # S3 gave up on a request without reporting how far it got
    "InternalError": OriginUnavailable,
    "ServiceUnavailable": OriginUnavailable,
    "RequestTimeout": OriginUnavailable,
    # about the object
    "NoSuchKey": NotAtOrigin,
    "NoSuchVersion": NotAtOrigin,
    "NoSuchUpload": NotAtOrigin,
    "PreconditionFailed": OriginChanged,
    "InvalidRange": RangeNotAtOrigin,
    "InvalidObjectState": ObjectArchived,
    "BadDigest": OriginCorrupted,
    "InvalidDigest": OriginCorrupted,
    "XAmzContentSHA256Mismatch": OriginCorrupted,
    "XAmzContentChecksumMismatch": OriginCorrupted,
    "IncompleteBody": OriginCorrupted,
    # the origin is fine, but will never accept this object
    "KeyTooLongError": ObjectRefused,
    "KeyTooLong": ObjectRefused,
    "EntityTooLarge": ObjectRefused,
    "MetadataTooLarge": ObjectRefused,
    "InvalidURI": ObjectRefused,
    "InvalidObjectName": ObjectRefused,
    "XMinioInvalidObjectName": ObjectRefused,
    "XMinioInvalidResourceName": ObjectRefused,
    "XMinioObjectExistsAsDirectory": ObjectRefused,
    "XMinioParentIsObject": ObjectRefused,
    # about the cluster's key, clock or region
    **dict.fromkeys(KEY_CODES, OriginUnusable),
    "AuthorizationHeaderMalformed": OriginDenied,
    # a 404 that is not about the object
    "NoSuchBucket": OriginUnusable,
}
BY_STATUS: Final[Mapping[int, type[OriginError]]] = {
    401: OriginUnusable,
    403: OriginDenied,
    404: NotAtOrigin,
    408: OriginUnavailable,
    412: OriginChanged,
    416: RangeNotAtOrigin,
    429: OriginThrottled,
    501: OriginRefused,
}
"""The error for each HTTP status, used if a response has no error code (as for HEAD) or one that BY_CODE lacks."""
_CUSTOMER_KEY: Final = SSE + "-customer-key"
_SUCCESSES: Final = (200, 201, 202, 204, 206)
REDIRECTS: Final = (301, 307)
"""The statuses with which S3 names another endpoint. The request was not executed."""
BUCKET_REGION: Final = "x-amz-bucket-region"
NOT_S3: Final = "NotS3"
"""The `OriginReply.code` of a response that no S3 store would send."""
_SELF_EXPLANATORY: Final = (*REDIRECTS, 405, 412, 416, 429)
"""The statuses below 500 that need no error document, since they state neither an absence nor a permission."""
_LATE_STATUSES: Final = {error.code: error.status for error in S3Error.__subclasses__() if 400 <= error.status < 500}
"""The HTTP status that each error code stands for if it follows a 200. Any other code leaves the outcome unknown."""
_CODES: Final = {403: "AccessDenied", 404: "NoSuchKey", 412: "PreconditionFailed", 416: "InvalidRange"}
"""The error code that is assumed for each HTTP status if the response has no body."""
_OF_ERRORS: Final = ("x-amz-delete-marker", "x-amz-version-id", BUCKET_REGION, "content-range", "retry-after", "date")
_PLACE: Final = re.compile(r"(?:https?://)?([A-Za-z0-9_.:-]{1,255})(?:/|$)")
"""The pattern of a region or a host, which may be in a URL."""

T = TypeVar("T")


class OriginResponse:
    """An origin's response whose headers have arrived, and whose body may still have to be read.

    The names of `headers` are in lower case. `bytes_per_s` limits the rate at which the body is read; 0 is unlimited.
    `sent_s` is the event loop's time at which the request began.
    """

    def __init__(
        self, request: OriginRequest, response: HttpResponse, link: OriginLink, bytes_per_s: int, sent_s: float = 0.0
    ) -> None:
        self._sent_s = sent_s
        self._link = link
        self._bytes_per_s = bytes_per_s
        self._request = request
        self._response = response
        self.status = response.status
        self.headers = response.headers
        self.close = response.close
        self.document = b""
        self._waited_s, self._progress_bytes = 0.0, 0

    @property
    def etag(self) -> str:
        """The ETag without quotes; "" if there is none."""
        return self.headers.get("etag", "").strip('"')

    @property
    def is_decompressed(self) -> bool:
        """Whether the store has decompressed the object, so that the size or the ETag is not that of the body."""
        if self.status != 200 or not self._request.reads_object or ACCEPT_ENCODING in self._request.headers:
            return False
        is_transformed = self.etag.startswith("W/") or self.headers.get("warning", "").startswith("214")
        return is_transformed or (bool(self.etag) and "content-length" not in self.headers)

    def extent(self) -> tuple[range, int]:
        """Return the range of the object's bytes that this response covers, and the size of the whole object.

        If the headers state no valid size, closes the response and raises OriginUnavailable.
        """
        with suppress(KeyError, ValueError):
            if self.status != 206:
                span = range(size_bytes := int(self.headers["content-length"]))
            else:
                bounds, size = self.headers["content-range"].removeprefix("bytes ").split("/")
                first, last = bounds.split("-", 1)
                span, size_bytes = range(int(first), int(last) + 1), int(size)
            if span.start <= span.stop <= size_bytes <= OBJECT_BYTES_MAX:
                return span, size_bytes
        self.close()
        raise OriginUnavailable("the origin's response states no valid size")

    async def pieces(self) -> AsyncGenerator[bytes, None]:
        """Yield the body in pieces. Raises OriginUnavailable if it breaks off, or exceeds its Content-Range."""
        link, size_bytes = self._link, 0
        is_object = self._request.is_read and self._request.key is not None and self.status < 300
        bytes_per_s = self._bytes_per_s if self._request.is_read else 0
        left_bytes = len(self.extent()[0]) if self.status == 206 and self._request.method == "GET" else None
        body_bytes = left_bytes or _length_in(self.headers)
        try:
            while piece := await self._read_piece():
                if left_bytes is not None and (left_bytes := left_bytes - len(piece)) < 0:
                    break
                link.traffic.fetched_bytes += len(piece) if is_object else 0
                size_bytes += len(piece)
                link.breaker.answered()  # On a full link, a new request may wait long for its first byte.
                for burst in bursts(piece, bytes_per_s):
                    await link.down.spend(len(burst), bytes_per_s)
                    link.downloads.moved(body_bytes)
                    yield burst
            if left_bytes:
                raise TransportError("a body does not have the size of its Content-Range", was_sent=True)
            if is_object:
                link.downloads.measured(size_bytes, asyncio.get_running_loop().time() - self._sent_s)
        except TransportError as error:
            link.note_error(failure := failure_of(self._request, "the origin does not answer", str(error)))
            raise copy(failure) from None  # The original would form a cycle with this frame.
        finally:
            self.close()

    async def read_all(self, bytes_max: int = DOCUMENT_BYTES_MAX) -> bytes:
        """Return the whole body. Raises OriginUnavailable if it breaks off, or has more than `bytes_max` bytes."""
        body = bytearray()
        async with aclosing(self.pieces()) as pieces:
            async for piece in pieces:
                body += piece
                if len(body) > bytes_max:
                    raise failure_of(self._request, "the origin's response is too large")
        return bytes(body)

    async def parsed(self, parse: Callable[[bytes], T]) -> T:
        """Return `parse(self.document)`, computed in a thread if the document is too large for the event loop.

        Raises:
            Overloaded, OriginUnavailable: The thread is busy, or `parse` has refused the document of a read.
            OriginOutcomeUnknown: Either has happened after a write, which the origin has already executed.
        """
        try:
            return await parsed(self.document, parse)
        except (Overloaded, OriginUnavailable) as error:
            if self._request.is_read:
                raise
            text = "the node is too busy to read the origin's response" if isinstance(error, Overloaded) else str(error)
            raise failure_of(self._request, text) from error

    async def _read_piece(self) -> bytes:
        """Return the next bytes of the body, or raise TransportError if the body is arriving too slowly.

        The transport detects only a complete silence, and not a body that arrives a byte at a time.
        """
        if self._waited_s > (READ_PROGRESS_S if self._request.is_read else WRITE_PROGRESS_S):
            raise TransportError(f"it has sent {self._progress_bytes} bytes in {self._waited_s:.0f} s", was_sent=True)
        began_s = asyncio.get_running_loop().time()
        piece = await self._response.read()
        self._waited_s += asyncio.get_running_loop().time() - began_s
        self._progress_bytes += len(piece)
        if self._progress_bytes >= PROGRESS_BYTES:
            self._waited_s, self._progress_bytes = 0.0, 0
        return piece


async def receive(request: OriginRequest, response: OriginResponse, *, is_streamed: bool) -> OriginResponse:
    """Return a response if it is a success, and otherwise raise the OriginError that it stands for.

    If `is_streamed` is true, the body of a success is an object, which the caller must read or close. Any other body
    is read here into `response.document`, up to DOCUMENT_BYTES_MAX. A response that has been decompressed is returned
    closed, for `fallbacks.py` to ask again.
    """
    if response.is_decompressed:
        response.close()
        return response
    is_success = response.status in _SUCCESSES or (response.status == 304 and request.is_read)
    if response.status in _SUCCESSES and request.reads_object:
        response.extent()  # It raises an error unless the sizes are valid.
        if not (is_etag(response.etag) and "last-modified" in response.headers):
            response.close()
            raise not_from_s3(request)
    if is_success and is_streamed:
        return response
    document = response.document = await response.read_all()
    if not is_success:
        raise _error_of(request, response.status, response.headers, document)
    if (root := root_of(document)) == "Error":  # S3 sends 200 before a long copy has ended
        raise _error_of(request, _LATE_STATUSES.get(text_of("Code", document), 500), {}, document)
    is_foreign = root.lower() == "html" or (document.strip() and not root and not request.is_read)
    if is_foreign or (request.creates_etag and not (response.etag or text_of("ETag", document))):
        raise not_from_s3(request)
    return response


def check_stored(request: OriginRequest, response: OriginResponse, *, has_md5_etags: bool) -> None:
    """Raise OtherBytesStored if the response to a write contradicts the request's `digests`.

    A checksum is compared if the origin returns it. The ETag is compared only where it is known to be an MD5, which it
    is not for the parts of an upload, nor for an object that is encrypted with a key of KMS or of the client.
    """
    if request.digests is None:
        return
    sent, headers = request.digests(), response.headers
    stored = {name: value for name, value in headers.items() if name.startswith("x-amz-checksum-") and value}
    is_plain = headers.get(SSE, "AES256") == "AES256" and _CUSTOMER_KEY not in request.headers
    if has_md5_etags and is_plain and not request.query and is_md5(response.etag):
        stored["content-md5"] = b64encode(bytes.fromhex(response.etag)).decode()
    if any(sent.get(name, value) != value for name, value in stored.items()):
        raise OtherBytesStored(
            "the origin has stored other bytes than it was sent; write the object again",
            OriginReply(headers=(("etag", response.etag),)),
        )


def not_from_s3(request: OriginRequest, status: int = 0) -> OriginUnavailable:
    """Return the error for a response that no S3 store would send, such as a gateway's own page with this `status`."""
    detail = f"its answers are not those of S3{f' (status {status})' if status else ''}; is there a proxy in between?"
    reply = OriginReply(code=NOT_S3, message=detail, is_relayed=request.is_relayed)
    return _unavailable(request, "the origin's response is not one of S3", reply, was_sent=True)


def failure_of(request: OriginRequest, text: str, detail: str = "", *, was_sent: bool = True) -> OriginUnavailable:
    """Return the error for a request without a usable response. Clients may see `text`, but not `detail`.

    The error is OriginOutcomeUnknown for a write that was sent, and otherwise a plain OriginUnavailable.
    """
    reply = OriginReply(message=detail or text, is_relayed=request.is_relayed)
    return _unavailable(request, text, reply, was_sent=was_sent)


def _unavailable(request: OriginRequest, text: str, reply: OriginReply, *, was_sent: bool) -> OriginUnavailable:
    if request.is_read:
        return OriginUnavailable(f"{text}; try again" if request.is_relayed else text, reply)
    if not was_sent:
        return OriginUnavailable(f"{text}; nothing was written; try again" if request.is_relayed else text, reply)
    advice = ", and the write may have taken effect there; read the object to find out" if request.is_relayed else ""
    return OriginOutcomeUnknown(text + advice, reply)


def _error_of(request: OriginRequest, status: int, headers: Mapping[str, str], document: bytes) -> OriginError:
    has_document = root_of(document) == "Error" and bool(text_of("Code", document))
    if not has_document and status < 500 and status not in _SELF_EXPLANATORY and request.method != "HEAD":
        return not_from_s3(request, status)
    code = text_of("Code", document) if has_document else _CODES.get(status, f"Status{status}")
    kind = _kind_of(request, status, code)
    if kind in (OriginRefused, OriginDenied) and status < 500 and not has_document:
        kind = OriginUnusable
    # the message of a denial may name the cluster's credentials
    message = "" if kind in (OriginDenied, OriginUnusable) or status == 403 else text_of("Message", document)
    if kind is ObjectArchived:
        message = "the object is in an archival storage class at the origin; send RestoreObject first"
    if region := text_of("Region", document):
        headers = {BUCKET_REGION: region, **headers}
    if status < 400:
        message = f"it answers {status} {code}{_redirection(headers, document)}"
    shown = tuple((name, headers[name]) for name in _OF_ERRORS if name in headers)
    reply = OriginReply(status, code, message, shown, request.is_relayed)
    text = f"the origin answers {status} {code}" + ("" if request.is_relayed else f" to {request.operation}")
    if kind is OriginUnavailable:
        return _unavailable(request, text, reply, was_sent=status not in REDIRECTS)
    if request.is_relayed:
        return kind(message or text, reply)
    return kind(f"{text}: {message}" if message else text, reply)


def _length_in(headers: Mapping[str, str]) -> int:
    """Return the Content-Length, or 0 if there is no valid one."""
    with suppress(KeyError, ValueError):
        return int(headers["content-length"])
    return 0


def _redirection(headers: Mapping[str, str], document: bytes) -> str:
    """Return the end of a message that names the region and the endpoint to which a redirect points, if any."""
    named = {
        "region": headers.get(BUCKET_REGION, ""),
        "endpoint": text_of("Endpoint", document) or headers.get("location", ""),
    }
    places = [f"the {kind} {found[1]}" for kind, text in named.items() if (found := _PLACE.match(text))]
    return f", which names {' and '.join(places)}" if places else ""


def _kind_of(request: OriginRequest, status: int, code: str) -> type[OriginError]:
    if status in (401, 429):  # Stores differ in the codes that they send with these.
        return BY_STATUS[status]
    if status == 503 and (BY_CODE.get(code) is OriginThrottled or request.method == "HEAD"):
        return OriginThrottled  # the response to a HEAD has no code, and nearly every 503 of S3 is SlowDown
    if status == 404 and code not in BY_CODE and request.query.keys() <= {"versionId"}:
        return OriginUnusable  # Something other than the object is missing, such as an access point.
    if not 400 <= status < 500:
        return BY_STATUS.get(status, OriginUnavailable)
    return BY_CODE.get(code) or BY_STATUS.get(status, OriginRefused)
