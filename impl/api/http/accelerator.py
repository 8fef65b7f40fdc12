"""The default HTTP/1 server: a faster replacement for `tornado.httpserver.HTTPServer`, for the same delegates.

httptools parses (measured: 3 µs a request, against 18 for Tornado's headers alone). Every state of the parser is
bounded, including those in which it makes no callback: blank lines before a request, an endless header line, and the
framing of a chunked body. A body with a Content-Length has no framing, so once its head is parsed, it bypasses
httptools, which would copy it.

Trailers of a chunked body are dropped (RFC 9110 section 6.5.1): they arrive after the headers were verified, and no
signature covers them. The trailing checksums of an S3 body are inside it, in its aws-chunked encoding.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import httptools
from tornado.httputil import (
    HTTPConnection,
    HTTPHeaders,
    HTTPMessageDelegate,
    HTTPServerConnectionDelegate,
    RequestStartLine,
    ResponseStartLine,
)

from impl.api.http.connection import BYTES_PER_CHUNK, HEADERS_MAX, SMALL_CHUNKS_MAX, TINY_CHUNKS, Connection, HttpServer
from impl.api.http.headers import BODILESS, ParsedHeaders, head_bytes
from impl.api.http.keep_alive import CONTINUE
from impl.api.http.router import LENGTH_DIGITS_MAX
from impl.base.errors import AmberioError, MalformedRequest
from impl.base.framing import FrameAllowance

FEED_BYTES: Final = 8 * 1024
CHUNKED_FEED_BYTES: Final = 64 * 1024
"""The number of bytes of a chunked body that are parsed in one step. FEED_BYTES is the step for request heads.

Pipelined requests are parsed at most one step ahead.
"""
OWS: Final = b" \t"
"""Optional whitespace around a header's value (RFC 9110 section 5.5); httptools leaves some of it in place."""
CHUNK_FRAMING_BYTES: Final = 20
"""The allowance for the framing of each chunk: a size of 16 digits, and two line ends."""
FRAMING_BYTES_MAX: Final = 16 * 1024
"""The limit on a chunked body's framing beyond the allowance per chunk: extensions, leading zeros and trailers."""
BLANK_BYTES_MAX: Final = 1024
"""The maximum size of the blank lines between two requests, which a server should skip (RFC 9112 section 2.2)."""


def accelerator(delegate: HTTPServerConnectionDelegate) -> HttpServer:
    """Return an HTTP/1 server that parses requests with httptools, and passes them to a Tornado delegate."""
    return partial(_Stream, delegate)


class _Message(HTTPConnection):
    """A request's parsed but undelivered input, and the `HTTPConnection` to which its response is written."""

    def __init__(self, stream: "_Stream", start_line: RequestStartLine, headers: dict[bytes, bytes], keep_alive: bool):
        self.stream = stream
        self.start_line = start_line
        self.headers = headers
        self.keep_alive = keep_alive
        self.pieces: list[bytes] = []
        self.body_bytes = 0
        self.delegate: HTTPMessageDelegate | None = None
        self.on_close: Callable[[], None] | None = None
        self.is_parsed = False
        self.is_delivered = False
        self.has_responded = False
        self._is_chunked = False

    @property
    def expects_continue(self) -> bool:
        return self.headers.get(b"expect", b"").lower() == b"100-continue" and self.start_line.version == "HTTP/1.1"

    @property
    def missing_bytes(self) -> int:
        """The number of body bytes still to be parsed, or 0 if the request has no plain Content-Length."""
        length = self.headers.get(b"content-length", b"")
        is_plain = length.isdigit() and len(length) <= LENGTH_DIGITS_MAX and b"transfer-encoding" not in self.headers
        return int(length) - self.body_bytes if is_plain else 0

    def set_close_callback(self, callback: Callable[[], None] | None) -> None:
        self.on_close = callback

    def write_headers(
        self, start_line: RequestStartLine | ResponseStartLine, headers: HTTPHeaders, chunk: bytes | None = None
    ) -> "asyncio.Future[None]":
        assert isinstance(start_line, ResponseStartLine)
        head = head_bytes(start_line, headers)
        self.has_responded = True
        if head.find(b"\nContent-Length: ") < 0 and start_line.code not in BODILESS:
            self.keep_alive = False
            self._is_chunked = self.start_line.version == "HTTP/1.1" and self.start_line.method != "HEAD"
            if self._is_chunked:  # Otherwise the client could not tell a lost connection from the end of the body.
                head = head[:-2] + b"Transfer-Encoding: chunked\r\n\r\n"
        return self.stream.client_socket.write(head + self._framed(chunk) if chunk else head)

    def write(self, chunk: bytes) -> "asyncio.Future[None]":
        return self.stream.client_socket.write(self._framed(chunk))

    def finish(self) -> None:
        if self._is_chunked:
            self.stream.client_socket.write(b"0\r\n\r\n")
        self.delegate = self.on_close = None
        self.stream.end_message(self)

    def _framed(self, chunk: bytes) -> bytes:
        return b"%x\r\n%b\r\n" % (len(chunk), chunk) if self._is_chunked and chunk else chunk


class _Stream:
    """The `HttpStream` of one connection: gives its requests to delegates, one at a time."""

    def __init__(self, delegate: HTTPServerConnectionDelegate, connection: Connection) -> None:
        self.client_socket = self._connection = connection
        self._delegate = delegate
        self._parser = _Parser(self, connection)
        self._messages = self._parser.messages
        self._received = b""
        self._parsed_bytes = 0
        self._is_waiting = False

    @property
    def in_head(self) -> bool:
        return self._messages[0].delegate is None if self._messages else self._parser.in_head

    @property
    def is_idle(self) -> bool:
        parser = self._parser
        return not (self._received or parser.in_head or parser.message or parser.error)

    def addressed(self) -> tuple[bytes, bytes]:
        return self._parser.target, self._parser.headers.get(b"host", b"")

    def feed(self, received: bytes) -> None:
        self._received += received
        self._advance()

    def unparsed(self) -> bytes:
        return self._received[self._parsed_bytes :]

    def stop(self) -> None:
        if self._messages and (message := self._messages[0]).delegate is not None:
            if not message.is_delivered:
                message.delegate.on_connection_close()
            elif message.on_close is not None:
                message.on_close()
        self._messages.clear()
        self._received = b""
        self._delegate.on_close(self)

    def end_message(self, message: _Message) -> None:
        """Finish a request whose response is complete, and close the connection unless it can be reused.

        The next request begins once the client has read enough of this response.
        """
        connection = self._connection
        if connection.is_closed or not message.keep_alive or not message.is_delivered:
            connection.close()
            return
        self._messages.popleft()
        if self._messages or not self.is_idle or connection.is_half_closed or not connection.writable.done():
            self._wait_for(connection.writable)

    def _advance(self) -> None:
        """Parse input and deliver it until progress depends on the delegate, the response or the client."""
        connection, messages = self._connection, self._messages
        while not self._is_waiting and not connection.is_closed:
            if messages and messages[0].is_delivered:
                break
            if messages and self._deliver(messages[0]):
                continue
            if self._parser.error is not None:
                connection.refuse(self._parser.error)
            elif self._received:
                self._parse()
                continue
            elif connection.is_half_closed:
                connection.input_ended()
            break
        is_body_held_back = self._is_waiting and self._parser.message is not None and self._parser.message.body_bytes
        connection.pause_reading(bool(self._received or is_body_held_back))

    def _deliver(self, message: _Message) -> bool:
        """Make the next call to the request's delegate. Return False if more input must be parsed first."""
        pending = None
        if message.delegate is None:
            message.delegate = self._delegate.start_request(self, message)
            pending = message.delegate.headers_received(message.start_line, ParsedHeaders(message.headers))
        elif message.pieces:
            pieces, message.pieces = message.pieces, []
            pending = message.delegate.data_received(b"".join(pieces))
        elif message.is_parsed:
            message.is_delivered = True
            message.delegate.finish()
        elif message.expects_continue and not message.has_responded:
            message.has_responded = True
            self._connection.write(CONTINUE)
        else:
            return False
        if pending is not None:
            self._wait_for(pending)
        return True

    def _parse(self) -> None:
        parser, start = self._parser, self._parsed_bytes
        if parser.message is None:
            self._parsed_bytes += parser.feed(self._received[start : start + FEED_BYTES])
        elif missing_bytes := parser.message.missing_bytes:
            self._parsed_bytes += parser.bypass(self._received[start : start + missing_bytes])
        else:
            self._parse_chunks(parser.message)
        if self._parsed_bytes == len(self._received):
            self._received, self._parsed_bytes = b"", 0

    def _parse_chunks(self, message: _Message) -> None:
        """Parse all that was received of a chunked body, so that the delegate gets it as one block."""
        parser, received = self._parser, memoryview(self._received)
        while parser.message is message and parser.error is None and (start := self._parsed_bytes) < len(received):
            earlier = len(message.pieces)
            self._parsed_bytes += parser.feed(received[start : start + CHUNKED_FEED_BYTES])
            if len(message.pieces) > earlier + 1:  # Each chunk may have just one byte.
                message.pieces[earlier:] = [b"".join(message.pieces[earlier:])]

    def _wait_for(self, pending: Awaitable[None]) -> None:
        self._is_waiting = True
        asyncio.ensure_future(pending).add_done_callback(self._resume)

    def _resume(self, _: object) -> None:
        self._is_waiting = False
        self._advance()


class _Parser:
    """A parser that turns a connection's bytes into requests, and queues them in `messages`.

    `message` is the request whose body is arriving, if any. Once `error` is set, no more requests are added.
    """

    def __init__(self, stream: _Stream, connection: Connection) -> None:
        self.messages: deque[_Message] = deque()
        self.message: _Message | None = None
        self.error: AmberioError | None = None
        self.in_head = False
        self.target = b""
        self.headers: dict[bytes, bytes] = {}
        self._stream = stream
        self._connection = connection
        self._parser = httptools.HttpRequestParser(self)
        self._header_bytes = 0
        self._overhead_bytes = 0  # fed in the current state, except for the body itself
        self._has_changed_state = False
        self._chunks: FrameAllowance | None = None
        self._counted_bytes = 0  # of the current body, at the header of its last chunk

    def feed(self, piece: bytes | memoryview) -> int:
        """Parse bytes, and return how many were consumed. Invalid input sets `error`.

        All bytes are consumed unless a request asks to upgrade to another protocol.
        """
        self._has_changed_state = False
        try:
            self._parser.feed_data(piece)
        except httptools.HttpParserUpgrade as upgrade:
            self._continue_with_http()
            return int(upgrade.args[0])
        except httptools.HttpParserError as error:
            self.error = self.error or MalformedRequest(f"this is not an HTTP/1.1 request: {error}")
        self._overhead_bytes = 0 if self._has_changed_state else self._overhead_bytes + len(piece)
        if self._overhead_bytes and self.error is None:
            self.error = self._overhead_error()
        return len(piece)

    def bypass(self, piece: bytes) -> int:
        """Append bytes to the current request's body without parsing them, and return their number.

        The piece must not be longer than `message.missing_bytes`.
        """
        assert self.message is not None
        self.on_body(piece)
        self._overhead_bytes = 0
        if not self.message.missing_bytes:
            self.on_message_complete()
            self._parser = httptools.HttpRequestParser(self)  # the old one still waits for these bytes
        return len(piece)

    def _overhead_error(self) -> AmberioError | None:
        if self.in_head:
            header_bytes = (self._overhead_bytes - len(self.target)) // 2  # the other half may be whitespace
            return self._connection.head_error(len(self.target), header_bytes, len(self.headers))
        if self.message is None and self._overhead_bytes > BLANK_BYTES_MAX:
            return MalformedRequest(f"more than {BLANK_BYTES_MAX} bytes of line ends came instead of a request")
        if self._overhead_bytes > FRAMING_BYTES_MAX:
            return MalformedRequest(
                f"the body has more than {FRAMING_BYTES_MAX} bytes of chunk extensions and trailers"
            )
        return None

    def _continue_with_http(self) -> None:
        """Resume parsing HTTP after the head of a request that asks for an upgrade.

        A delegate may ignore the upgrade (RFC 9110 section 7.8), but httptools has stopped before the body. A new
        parser is therefore given a dummy head with the same framing headers, and then reads the body.
        """
        if self.error is not None:
            return
        message = self.messages[-1]
        framing = (name for name in (b"content-length", b"transfer-encoding") if name in message.headers)
        lines = b"".join(b"%b: %b\r\n" % (name, message.headers[name]) for name in framing)
        self._parser = httptools.HttpRequestParser(self)
        self.feed(b"PUT / HTTP/1.1\r\n%b\r\n" % lines)
        message.is_parsed = self.messages[-1] is not message and self.messages.pop().is_parsed
        self.message = None if message.is_parsed else message

    # -- httptools' callbacks, in the order in which they come

    def on_message_begin(self) -> None:
        if self.error is None:
            self.target, self.headers, self._header_bytes = b"", {}, 0
            self.in_head = self._has_changed_state = True

    def on_url(self, piece: bytes) -> None:
        if self.in_head:
            self.target += piece

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self.in_head:  # It is a trailer.
            return
        self._header_bytes += len(name) + len(value) + 4
        # A head past a limit will be refused, and joining its repeated headers would take quadratic time.
        if len(self.headers) <= HEADERS_MAX and self._header_bytes <= self._connection.frontend.limits.header_bytes_max:
            name, value = name.lower(), value.strip(OWS)
            earlier = self.headers.get(name)
            self.headers[name] = value if earlier is None else earlier + b"," + value

    def on_headers_complete(self) -> None:
        self.in_head, self._has_changed_state = False, True
        self.error = self.error or self._connection.head_error(len(self.target), self._header_bytes, len(self.headers))
        if self.error is None:
            parser = self._parser
            method, version = parser.get_method().decode(), "HTTP/" + parser.get_http_version()
            start_line = RequestStartLine(method, self.target.decode("latin-1"), version)
            self.message = _Message(self._stream, start_line, self.headers, parser.should_keep_alive())
            self.messages.append(self.message)
            self._chunks, self._counted_bytes = None, 0

    def on_chunk_header(self) -> None:
        self._overhead_bytes -= CHUNK_FRAMING_BYTES
        if self.message is not None:
            self._chunks = self._chunks or FrameAllowance(SMALL_CHUNKS_MAX, BYTES_PER_CHUNK)
            if not self._chunks.take(1, self.message.body_bytes - self._counted_bytes):
                self.error = MalformedRequest(TINY_CHUNKS)
                raise ValueError(TINY_CHUNKS)  # This stops httptools, which raises HttpParserError.
            self._counted_bytes = self.message.body_bytes

    def on_body(self, piece: bytes) -> None:
        self._overhead_bytes -= len(piece)
        if self.message is not None:
            self.message.pieces.append(piece)
            self.message.body_bytes += len(piece)

    def on_message_complete(self) -> None:
        self._has_changed_state = True
        if self.message is not None:
            self.message.is_parsed, self.message = True, None
