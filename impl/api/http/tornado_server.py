"""Serves a node's connections with `tornado.httpserver.HTTPServer`.

Tornado parses requests, frames responses and keeps connections alive. It reads from the node's `Connection` instead of
a socket of its own, so that TLS, the limits on connections, gRPC and the links between nodes share the port as they do
with the accelerator. Unlike that, Tornado rejects chunk extensions and trailers.
"""

import asyncio
import re
import sys
from collections.abc import Callable
from typing import Final, cast

from tornado.httpserver import HTTPServer
from tornado.httputil import HTTPServerConnectionDelegate
from tornado.ioloop import IOLoop
from tornado.iostream import IOStream, StreamClosedError

from impl.api.http.connection import BYTES_PER_CHUNK, SMALL_CHUNKS_MAX, TINY_CHUNKS, Connection, HttpServer
from impl.base.errors import MalformedRequest
from impl.base.framing import FrameAllowance
from impl.base.transport import BLOCK_BYTES

BUFFER_BYTES: Final = 64 * 1024
"""The amount of input waiting for Tornado above which reading from the socket is paused."""
_TARGET: Final = re.compile(rb"\s*\S* ?(\S*)")
_BLANK_LINES: Final = re.compile(rb"(?:\r\n)*")
_BARE_400: Final = b"HTTP/1.1 400 Bad Request\r\n\r\n"
"""The response that Tornado writes when it cannot parse its input, even in the middle of another response."""
_HOST: Final = re.compile(rb"(?i)\nhost:[ \t]*(\S*)")


def tornado_server(delegate: HTTPServerConnectionDelegate) -> HttpServer:
    """Return an HTTP/1 server that parses requests with Tornado, and passes them to the delegate.

    The node's size limits, which can be reloaded, apply instead of Tornado's.
    """
    server = HTTPServer(delegate, max_body_size=sys.maxsize, chunk_size=BLOCK_BYTES)

    def serve(connection: Connection) -> "_Stream":
        stream = _Stream(connection)
        server.handle_stream(cast(IOStream, stream), ())
        return stream

    server.conn_params.header_timeout = None  # the connection has its own
    return serve


class _Stream:
    """An adapter that is an `HttpStream` to the connection, and an `IOStream` to Tornado's HTTP server."""

    socket = None

    def __init__(self, connection: Connection) -> None:
        self.client_socket = self._connection = connection
        self.io_loop = IOLoop.current()
        self._buffer = bytearray()
        self._reading: tuple[asyncio.Future[bytes], Callable[[], int]] | None = None
        self._on_close: Callable[[], None] | None = None
        self._in_request = False
        self._chunks = FrameAllowance(SMALL_CHUNKS_MAX, BYTES_PER_CHUNK)
        self._stopped: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    # -- HttpStream

    @property
    def in_head(self) -> bool:
        return self._connection.exchange is None and bool(self._buffer.lstrip(b"\r\n"))

    @property
    def is_idle(self) -> bool:
        return not self._in_request and not self._buffer

    def addressed(self) -> tuple[bytes, bytes]:
        target, host = _TARGET.match(self._buffer), _HOST.search(self._buffer)
        return bytes(target[1]) if target else b"", bytes(host[1]) if host else b""

    def feed(self, received: bytes) -> None:
        self._buffer += received
        if self._reading is not None:
            future, available_bytes = self._reading
            if size_bytes := available_bytes():
                self._reading, self._in_request = None, True
                future.set_result(bytes(self._buffer[:size_bytes]))
                del self._buffer[:size_bytes]
            elif self._connection.is_half_closed and not self.closed():
                self._connection.input_ended()
        self._connection.pause_reading(self._reading is None and len(self._buffer) > BUFFER_BYTES)

    def unparsed(self) -> bytes:
        return bytes(self._buffer)

    def stop(self) -> None:
        reading, self._reading, self._buffer = self._reading, None, bytearray()
        if reading is not None and not reading[0].done():
            reading[0].set_exception(StreamClosedError())
        if not self._stopped.done():
            self._stopped.set_result(None)
        if self._on_close is not None:
            self._on_close()

    # -- IOStream

    def read_until_regex(self, regex: bytes, max_bytes: int) -> "asyncio.Future[bytes]":
        """Return a future for the input up to the end of `regex`. Tornado reads request heads this way.

        A head that exceeds the node's limits, or that has a bare LF, is refused. `max_bytes` is ignored.
        """

        def head_bytes() -> int:
            blank = _BLANK_LINES.match(self._buffer)
            found = re.compile(regex).search(self._buffer, blank.end() if blank else 0)
            end = found.end() if found else len(self._buffer)
            line, _, headers = self._buffer[:end].partition(b"\n")
            error = self._connection.head_error(len(line), len(headers) - 2, headers.count(b"\n"))
            if self._buffer.count(b"\n", 0, end) != self._buffer.count(b"\r\n", 0, end):
                # Tornado takes a bare LF for a line end, and a proxy in front of it may not.
                error = error or MalformedRequest("a line of the request ends without CR; use CRLF")
            if error:
                self._connection.refuse(error)
            return end if found and not error else 0

        self._in_request = False
        self._chunks = FrameAllowance(SMALL_CHUNKS_MAX, BYTES_PER_CHUNK)
        return self._read(head_bytes)

    def read_until(self, delimiter: bytes, max_bytes: int) -> "asyncio.Future[bytes]":
        """Return a future for the input up to and including `delimiter`. Tornado reads chunk sizes this way.

        The request is refused if the delimiter does not come within `max_bytes`, or if its chunks are too small.
        """
        is_allowed = self._chunks.take(1, 0)

        def line_bytes() -> int:
            if not is_allowed:
                self._connection.refuse(MalformedRequest(TINY_CHUNKS))
                self._buffer.clear()
            found = self._buffer.find(delimiter, 0, max_bytes)
            if found < 0 and len(self._buffer) >= max_bytes:
                self._connection.refuse(MalformedRequest(f"the size of a chunk has more than {max_bytes} bytes"))
                del self._buffer[max_bytes:]
            return 0 if found < 0 else found + len(delimiter)

        return self._read(line_bytes)

    def read_bytes(self, num_bytes: int, partial: bool = False) -> "asyncio.Future[bytes]":
        def content_bytes() -> int:
            self._chunks.take(0, size_bytes := min(num_bytes, len(self._buffer)))
            return size_bytes

        return self._read(content_bytes if partial else lambda: num_bytes if len(self._buffer) >= num_bytes else 0)

    def write(self, data: bytes) -> "asyncio.Future[None]":
        if not self._in_request or data != _BARE_400 or self.closed():
            return self._connection.write(data)
        self._connection.refuse(MalformedRequest("this is not an HTTP/1.1 request"))
        return self._stopped  # Tornado closes the connection next, and our response must be sent first

    def set_close_callback(self, callback: Callable[[], None] | None) -> None:
        self._on_close = callback
        if callback is not None:  # Tornado sets one when it has read the whole request
            self._in_request = False

    def set_nodelay(self, value: bool) -> None:
        """Do nothing, because the event loop's transports never delay small writes."""

    def close(self) -> None:
        self._connection.close()

    def closed(self) -> bool:
        return self._connection.is_closed

    def _read(self, available_bytes: Callable[[], int]) -> "asyncio.Future[bytes]":
        """Return a future for the next bytes, which completes once `available_bytes` returns a count above 0."""
        if self.closed():
            raise StreamClosedError
        future = asyncio.get_running_loop().create_future()
        self._reading = future, available_bytes
        self.feed(b"")
        return future
