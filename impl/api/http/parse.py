"""Builds requests from what httptools parses, within limits. No I/O.

A request is refused only where RFC 9112 says MUST, or beyond HttpLimits. Every parser state is bounded, including those
in which httptools makes no callback: blank lines before a request, an endless header line, the framing of a chunked
body.

Trailers of a chunked body are dropped (RFC 9110 section 6.5.1): they arrive after the headers were verified, and no
signature covers them. The trailing checksums of an S3 body are inside it, in its aws-chunked encoding.
"""

import re
from collections.abc import Callable
from typing import Final

import httptools

from impl.api.http.body import BodyStream
from impl.api.http.edge import Edge
from impl.api.http.exchange import METHODS, Request
from impl.errors import (
    AmberioError,
    BodyCutShort,
    HeaderTooLarge,
    InvalidArgument,
    MalformedRequest,
    MethodNotAllowed,
    NotYetBuilt,
    TooLarge,
)
from impl.model import INLINE_BODY_BYTES_MAX

OWS: Final = b" \t"
"""Optional whitespace around a header's value (RFC 9110 section 5.5); httptools leaves some of it in place."""
CHUNK_FRAMING_BYTES: Final = 20
"""The framing that each chunk may have: a size of 16 digits and two line ends."""
FRAMING_BYTES_MAX: Final = 16 * 1024
"""The framing that all chunks of a body may have beyond that: extensions, leading zeros, trailers."""
BLANK_BYTES_MAX: Final = 1024
"""Blank lines between two requests, which a server should skip (RFC 9112 section 2.2)."""
SMALL_PIECES_MAX: Final = 64
"""The pieces of a small body are joined beyond this number, as each costs 40 bytes of memory on top of its own."""
HEADERS_MAX: Final = 1000
"""Headers of one request: the shortest take twenty times their size in memory."""
HOST: Final = re.compile(rb"[A-Za-z0-9\-._~%!$&'()*+;=:\[\]]*")


class RequestReader:
    """The parser callbacks of one connection.

    `arrived(request)` is called once a request can be answered: when it is complete, or, if its body is streamed, when
    its headers are. `refusal` is set at the first error; everything after it is ignored.
    """

    def __init__(
        self,
        edge: Edge,
        arrived: Callable[[Request], None],
        stream_full: Callable[[bool], None],
        send_continue: Callable[[], None],
    ) -> None:
        self.refusal: AmberioError | None = None
        self.upgrade: Request | None = None
        self.parser = httptools.HttpRequestParser(self)
        self._edge = edge
        self._arrived = arrived
        self._stream_full = stream_full
        self._send_continue = send_continue
        self._host_seen = b""
        self._url = b""
        self._headers: dict[bytes, bytes] = {}
        self._head_bytes = 0
        self._in_head = False
        self._fed_in_head_bytes = 0
        self._blank_bytes = 0
        self._framing_bytes = 0
        self._request: Request | None = None
        self._stream: BodyStream | None = None
        self._pieces: list[bytes] = []
        self.began_s = 0.0

    @property
    def in_head(self) -> bool:
        """Has a request begun whose headers are still incomplete?"""
        return self._in_head

    @property
    def in_body(self) -> bool:
        """Are the headers of a request complete, but not its body?"""
        return self._request is not None

    @property
    def path(self) -> str:
        """The path of the latest request, as far as it was received; "" before any."""
        return self._url.decode("latin-1").partition("?")[0]

    @property
    def addressed(self) -> dict[bytes, bytes]:
        """The Host header of the latest request, if it was received, and no others."""
        return {name: value for name, value in self._headers.items() if name == b"host"}

    @property
    def stream(self) -> BodyStream | None:
        """The body that is arriving, if it is streamed."""
        return self._stream

    def feed(self, piece: bytes) -> None:
        """Parse the next bytes. Raises the errors of httptools."""
        stream = self._stream
        received_bytes = 0 if stream is None else stream.received_bytes
        self._blank_bytes += len(piece)
        self.parser.feed_data(piece)
        if self._in_head:
            self._bound_head(len(piece))
        elif stream is not None:
            if stream is self._stream and stream.size_bytes is None:
                self._bound_framing(len(piece) - (stream.received_bytes - received_bytes))
        elif self._blank_bytes > BLANK_BYTES_MAX and self._request is None and self.refusal is None:
            self.refusal = MalformedRequest(f"more than {BLANK_BYTES_MAX} bytes of line ends came instead of a request")

    def _bound_head(self, size_bytes: int) -> None:
        """Limit a head that httptools has not reported yet, such as one endless header line."""
        limits = self._edge.limits
        self._fed_in_head_bytes += size_bytes
        if self._fed_in_head_bytes > 2 * limits.header_bytes_max + limits.request_line_bytes_max:
            self._head_too_long()

    def _bound_framing(self, size_bytes: int) -> None:
        """Limit the framing of a chunked body. `on_chunk_header` allows some for each chunk."""
        self._framing_bytes += size_bytes
        if self._framing_bytes > FRAMING_BYTES_MAX and self.refusal is None:
            self.refusal = MalformedRequest(
                f"the chunked body has more than {FRAMING_BYTES_MAX} bytes of chunk extensions and trailers; send fewer"
            )

    def cut(self, error: AmberioError | None = None) -> None:
        """The client has stopped sending, or must: fail the incomplete request."""
        if self._stream is not None:
            self._stream.fail(error)
        elif self._request is not None:
            self.refusal = error or BodyCutShort("the body ended before its announced length; nothing was written")
        elif self._in_head:
            self.refusal = error or MalformedRequest("the request ended before its headers did")

    # -- httptools' callbacks, in the order in which they come

    def on_message_begin(self) -> None:
        self._url = b""
        self._headers = {}
        self._head_bytes = self._fed_in_head_bytes = 0
        self._framing_bytes = 0
        self._in_head = True
        self.began_s = self._edge.now_s

    def on_url(self, piece: bytes) -> None:
        self._url += piece
        if len(self._url) > self._edge.limits.request_line_bytes_max and self.refusal is None:
            self.refusal = InvalidArgument(
                f"the request line has more than {self._edge.limits.request_line_bytes_max} bytes; shorten the URL"
            )

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self._in_head:
            return  # a trailer
        self._head_bytes += len(name) + len(value) + 4
        if self._head_bytes > self._edge.limits.header_bytes_max or len(self._headers) >= HEADERS_MAX:
            self._head_too_long()
            return
        name = name.lower()
        value = value.strip(OWS)
        earlier = self._headers.get(name)
        self._headers[name] = value if earlier is None else earlier + b"," + value

    def on_headers_complete(self) -> None:
        self._in_head = False
        if self.refusal is not None:
            return
        request = self._new_request()
        if self.refusal is None:
            self._request = request
            self._expect_body(request)

    def on_chunk_header(self) -> None:
        self._framing_bytes -= CHUNK_FRAMING_BYTES

    def on_body(self, piece: bytes) -> None:
        if self._stream is not None:
            self._stream.feed(piece)
        elif self._request is not None:
            self._pieces.append(piece)
            if len(self._pieces) > SMALL_PIECES_MAX:
                self._pieces = [b"".join(self._pieces)]

    def on_message_complete(self) -> None:
        self._blank_bytes = 0
        request, self._request = self._request, None
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.feed_end()
        elif request is not None and self.refusal is None:
            if self._pieces:
                request.body = b"".join(self._pieces)
                self._pieces = []
            if self.upgrade is None:
                self._arrived(request)

    # -- the rules

    def _new_request(self) -> Request:
        parser = self.parser
        target = self._url.decode("latin-1")
        if not target.startswith("/"):
            target = self._origin_form(target)
        path, _, query = target.partition("#")[0].partition("?")
        request = Request(parser.get_method().decode(), path, query, self._headers, self._edge.next_request_id())
        request.received_ms = self._edge.clock.now_ms()
        request.version = parser.get_http_version()
        request.keep_alive = parser.should_keep_alive()
        self._check(request)
        if parser.should_upgrade() and path in self._edge.upgrades and self.refusal is None:
            self.upgrade = request
        return request

    def _origin_form(self, target: str) -> str:
        """RFC 9112 section 3.2: absolute form is for proxies, but servers must accept it; `*` is for OPTIONS."""
        scheme, colons, rest = target.partition("://")
        if colons and scheme.lower() in ("http", "https"):
            return "/" + rest.partition("/")[2]
        if target != "*":
            self.refusal = MalformedRequest(f"the request target {target[:80]!r} is no path; it must begin with '/'")
        return "/"

    def _check(self, request: Request) -> None:
        host = self._headers.get(b"host")
        if request.version not in ("1.1", "1.0"):
            self.refusal = MalformedRequest(f"HTTP/{request.version} is not spoken here; use HTTP/1.1")
        elif host is None and request.version == "1.1":
            self.refusal = MalformedRequest("the Host header is missing (RFC 9112 section 3.2)")
        elif host is not None and host != self._host_seen and not HOST.fullmatch(host):
            self.refusal = MalformedRequest("the Host header is not one host name")
        elif request.method not in METHODS:
            self.refusal = MethodNotAllowed(f"the method {request.method} is not served", METHODS)
        else:
            self._host_seen = host or b""

    def _expect_body(self, request: Request) -> None:
        headers = self._headers
        coding = headers.get(b"transfer-encoding")
        if coding is not None and coding.strip().lower() != b"chunked":
            self.refusal = NotYetBuilt(f"transfer-encoding {coding.decode('latin-1')!r} is not supported; use chunked")
            return
        size_bytes = None if coding is not None else int(headers.get(b"content-length", b"0") or b"0")
        limit_bytes = self._edge.limits.object_bytes_max
        if size_bytes is not None and size_bytes > limit_bytes:
            self.refusal = TooLarge(
                f"the body has {size_bytes} bytes; at most {limit_bytes} are allowed (limits.object_bytes_max)"
            )
            return
        waits = request.version == "1.1" and headers.get(b"expect", b"").lower() == b"100-continue" and size_bytes != 0
        if size_bytes is not None and size_bytes <= INLINE_BODY_BYTES_MAX and not waits:
            return
        send_continue = self._send_continue if waits else None
        self._stream = request.body = BodyStream(
            size_bytes, limit_bytes, self._stream_full, send_continue, self._edge.unread
        )
        self._arrived(request)

    def _head_too_long(self) -> None:
        if self.refusal is None:
            limit = self._edge.limits.header_bytes_max
            self.refusal = HeaderTooLarge(
                f"the headers have more than {limit} bytes, or {HEADERS_MAX} names; send fewer or shorter ones"
            )
