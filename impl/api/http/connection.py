"""A client's connection below the level of HTTP: admission, flow control, time limits, closing and handover.

The connection parses nothing. It passes its bytes to the `HttpStream` of a server, which calls the router for one
request at a time.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from impl.api.http.admission import Pace, network_of
from impl.api.http.exchange import Request, tls_version_of
from impl.api.http.headers import STATUS_LINES, head_bytes
from impl.api.http.keep_alive import COMMON_START, after_signs_of_life, sign_of_life
from impl.api.http.router import ClientSocket, Exchange, Router
from impl.base.errors import (
    AmberioError,
    BodyCutShort,
    HeaderTooLarge,
    InvalidArgument,
    MalformedRequest,
    RequestTimeout,
)
from impl.base.requester import Client
from impl.base.sockets import shrink_receive_buffer
from impl.base.transport import BlockProtocol

HTTP2_METHOD: Final = b"PRI "
"""The first bytes of every HTTP/2 connection (RFC 9113 section 3.4)."""
HEADERS_MAX: Final = 1000
"""The maximum number of headers in a request. The shortest headers take twenty times their size in memory."""
SMALL_CHUNKS_MAX: Final = 8192
BYTES_PER_CHUNK: Final = 128
"""The average size that the HTTP chunks of a body must have, apart from SMALL_CHUNKS_MAX of them."""
TINY_CHUNKS: Final = f"the body has too many chunks of fewer than {BYTES_PER_CHUNK} bytes; send larger chunks"
LINGER_S: Final = 2.0
LINGER_MAX_S: Final = 15.0
"""The longest time that a client may keep sending after its last response. A pause of LINGER_S ends it sooner."""


class HttpStream(Protocol):
    """An HTTP/1 server's state for one connection.

    The `Connection` feeds it the received bytes. An implementation parses them, passes one request at a time to the
    router, and writes the responses to the connection.
    """

    @property
    def in_head(self) -> bool:
        """Whether a request has begun to arrive whose head has not been passed to the router yet."""

    @property
    def is_idle(self) -> bool:
        """Whether every byte received so far belongs to a request that was read to its end."""

    def addressed(self) -> tuple[bytes, bytes]:
        """Return the target and the Host header of the incoming request, as far as they have arrived."""

    def feed(self, received: bytes) -> None:
        """Accept bytes from the client. The argument is b"" when the client has stopped sending."""

    def unparsed(self) -> bytes:
        """Return the bytes that were received after the current request."""

    def stop(self) -> None:
        """Drop all input because the connection has ended, and notify anything that waits for more."""


HttpServer = Callable[["Connection"], HttpStream]
"""A function that starts serving HTTP/1 on a connection, and returns the stream to feed with its bytes."""
Http2Server = Callable[[asyncio.Transport, str, bytes], None]
"""A function that takes over an HTTP/2 connection, given its transport, client address and first bytes."""


class _LostTransport(asyncio.Transport):
    """A placeholder for a transport that has ended.

    A reference cycle would otherwise keep the real transport's buffers until a full garbage collection.
    """

    def is_closing(self) -> bool:
        return True

    def get_write_buffer_size(self) -> int:
        return 0

    def close(self) -> None:
        """Do nothing, because the transport is already closed."""

    def abort(self) -> None:
        """Do nothing, because the transport is already closed."""


class Connection(BlockProtocol, ClientSocket):
    """The node's side of one client connection, which applies flow control and time limits.

    Received bytes go to `server`. If `http2` is given, it takes over a connection that begins with the HTTP/2 preface.
    `is_http2` is true if the port serves only HTTP/2.
    """

    def __init__(
        self, router: Router, server: HttpServer, http2: Http2Server | None = None, is_http2: bool = False
    ) -> None:
        self.frontend = frontend = router.frontend
        self.exchange: Exchange | None = None
        self.is_closed = False
        self.writable: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """A future that is done while more may be written, and pending while the client must first read."""
        self.writable.set_result(None)
        self._router = router
        self._http2 = http2
        self._is_http2 = is_http2
        self._opening = None if http2 is None else b""  # the first bytes, until they show the protocol
        self._transport: asyncio.Transport = None  # type: ignore[assignment]  # set before anything else is called
        self._is_paused = self._is_input_shrunk = False
        self._received_s = self._head_since_s = self._idle_since_s = self._closed_s = frontend.now_s
        self._written_bytes = 0
        self._signs_of_life = 0  # since the last write
        self._pace = Pace(frontend.now_s, 0)
        self.stream = server(self)

    # -- called by the event loop

    def accepted(self, transport: asyncio.BaseTransport) -> None:
        """Record the client's address, and count the connection against the limits, before any TLS handshake.

        Until `connection_made` is called, `transport` can only be closed.
        """
        self._transport = transport  # type: ignore[assignment]  # a stream protocol gets a Transport
        peer = transport.get_extra_info("peername")
        self.source_ip = str(peer[0]) if isinstance(peer, tuple) and peer else ""
        self.client = Client(network_of(self.source_ip))
        self._idle_since_s = self.frontend.clock.monotonic_s()
        self.is_admitted = self.frontend.connections.admit(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if self._transport is None:
            self.accepted(transport)
        self._transport = transport  # type: ignore[assignment]  # as above
        self.tls_version = tls_version_of(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.frontend.connections.leave(self)
        self._stop()
        self.resume_writing()
        self._transport = _LostTransport()

    def expected_bytes(self) -> int:
        return 0 if self.exchange is None else self.exchange.expected_bytes()

    def data_received(self, data: bytes) -> None:
        self._received_s = self.frontend.now_s
        if self.is_closed:
            return
        if not self.stream.in_head:
            self._head_since_s = self._received_s
        if self._opening is None:
            self.stream.feed(data)
        else:
            self._choose_protocol(self._opening + data)

    def eof_received(self) -> bool:
        """Note that the client has stopped sending, and return whether to keep the connection open.

        The client can still read, so its pending requests are served. TLS connections are closed, because they have no
        half-close.
        """
        self.is_half_closed = True
        if not self.is_closed:
            self.stream.feed(b"")
        return not self.is_closed and self.tls_version is None

    def pause_writing(self) -> None:
        if self.writable.done():
            self.writable = asyncio.get_running_loop().create_future()
        self._pace = Pace(self.frontend.now_s, self._sent_bytes())

    def resume_writing(self) -> None:
        if not self.writable.done():
            self.writable.set_result(None)
            if self.exchange is None:
                self._head_since_s = self.frontend.now_s  # a pipelined request had to wait until now

    # -- called by the server and the exchange

    def set_exchange(self, exchange: Exchange | None) -> None:
        self.exchange = exchange
        if exchange is None:
            self._idle_since_s = self._head_since_s = self.frontend.clock.monotonic_s()

    def write(self, piece: bytes | memoryview) -> "asyncio.Future[None]":
        """Send bytes, unless the connection has ended. Return a future that is done when more may be written."""
        if self._signs_of_life:
            piece, self._signs_of_life = after_signs_of_life(self._signs_of_life, bytes(piece)), 0
        return self._write(piece)

    def send_sign_of_life(self, *, may_be_interim: bool) -> None:
        if may_be_interim or self._signs_of_life < len(COMMON_START):
            self._write(sign_of_life(self._signs_of_life))
            self._signs_of_life += 1

    def _write(self, piece: bytes | memoryview) -> "asyncio.Future[None]":
        if self._transport.is_closing():
            self._stop()
        elif not self.is_closed:
            self._written_bytes += len(piece)
            self._transport.write(piece)
        return self.writable

    def shrink_input(self, is_shrunk: bool) -> None:
        if is_shrunk != self._is_input_shrunk and not self._transport.is_closing():
            self._is_input_shrunk = is_shrunk
            if (connected := self._transport.get_extra_info("socket")) is not None:
                shrink_receive_buffer(connected, is_shrunk)

    def pause_reading(self, is_paused: bool) -> None:
        """Stop reading from the socket if `is_paused` is true, and resume reading otherwise."""
        if is_paused != self._is_paused and not self._transport.is_closing():
            self._is_paused = is_paused
            if is_paused:
                self._transport.pause_reading()
            else:
                self._transport.resume_reading()

    def head_error(self, target_bytes: int, header_bytes: int, headers: int) -> AmberioError | None:
        """Return the error for a request head that exceeds the limits, or None if it is within them.

        The arguments are the size of the request target, the total size of the headers, and the number of headers.
        """
        target_max, header_max = self.frontend.limits.request_line_bytes_max, self.frontend.limits.header_bytes_max
        if target_bytes > target_max:
            return InvalidArgument(f"the request line has more than {target_max} bytes; shorten the URL")
        if header_bytes > header_max or headers > HEADERS_MAX:
            limit = f"{header_max} bytes, or {HEADERS_MAX} names"
            return HeaderTooLarge(f"the headers have more than {limit}; send fewer or shorter ones")
        return None

    def input_ended(self) -> None:
        """Refuse an incomplete request, or close the connection if there is none.

        The server calls this when it needs more bytes and the client has stopped sending.
        """
        if self.exchange is not None:
            self.refuse(BodyCutShort("the body ended before its announced length; nothing was written"))
        elif self.stream.in_head:
            self.refuse(MalformedRequest("the request ended before its headers did"))
        else:
            self.close()

    def refuse(self, error: AmberioError) -> None:
        """Respond with an error to an incoming request that cannot be read, and then close the connection."""
        if self.exchange is not None:
            self.exchange.fail_body(error)
            return
        target, host = self.stream.addressed()
        path = target.decode("latin-1").partition("?")[0]
        request = Request("", path, "", {b"host": host}, self.frontend.next_request_id())
        request.source_ip, request.refusal, request.keep_alive = self.source_ip, error, False
        response = self._router.render_error(request, error)
        assert isinstance(response.body, bytes)
        self.frontend.before_bytes()
        self.write(
            head_bytes(STATUS_LINES[response.status], self._router.headers_of(request, response)) + response.body
        )
        self.frontend.observer.responded(request, "refused", response.status, 0.0, response.length)
        self.close()

    def hand_over(self, take: Callable[[asyncio.Transport, bytes], None]) -> None:
        self.pause_reading(False)
        take(self._transport, self.stream.unparsed())
        self.connection_lost(None)

    def close(self) -> None:
        """Close the connection gracefully.

        If the client is still sending, its input is discarded for a while. Closing at once would reset the connection
        before the client has read the response.
        """
        if self.is_closed:
            return
        is_sending = not self.is_half_closed and not self.stream.is_idle
        self._stop()
        if not is_sending or self._transport.is_closing():
            self._transport.close()
            return
        self.pause_reading(False)
        if self._transport.can_write_eof():
            self._transport.write_eof()

    def abort(self) -> None:
        self._stop()
        self._transport.abort()

    # -- called by the frontend (`OpenConnection`)

    @property
    def idle_since_s(self) -> float | None:
        """The monotonic time at which the connection became idle, or None if it is busy.

        A connection with an incomplete request head counts as idle.
        """
        return None if self.exchange or self._transport.get_write_buffer_size() else self._idle_since_s

    def check_deadlines(self) -> None:
        """Time out a client that is idle, stalled or too slow."""
        now_s, limits = self.frontend.now_s, self.frontend.limits
        if not self.writable.done():
            if self._pace.is_slow(now_s, self._sent_bytes(), limits.slow_bytes_min, limits.write_stall_s):
                self.abort()
        elif self.is_closed and (self._transport.is_closing() or self._transport.get_write_buffer_size()):
            if now_s - self._closed_s > limits.write_stall_s:
                self.abort()
        elif self.is_closed:
            if now_s - self._received_s > LINGER_S or now_s - self._closed_s > LINGER_MAX_S:
                self.abort()
        elif self.exchange is not None:
            self.exchange.check_deadlines()
        elif self.stream.in_head:
            if now_s - self._head_since_s > limits.header_s:
                self.refuse(RequestTimeout(f"the request was not complete after {limits.header_s:.0f} s"))
        elif now_s - self._idle_since_s > limits.idle_s:
            self.close()

    def drain(self) -> None:
        """Close the connection for a shutdown if it is idle. A busy connection closes after its next response."""
        if self.exchange is None and not self.stream.in_head:
            self.close()

    def _choose_protocol(self, opening: bytes) -> None:
        assert self._http2 is not None
        if self._is_http2 or opening.startswith(HTTP2_METHOD):
            transport = self._transport
            self.connection_lost(None)
            self._http2(transport, self.source_ip, opening)
        elif HTTP2_METHOD.startswith(opening):
            self._opening = opening
        else:
            self._opening = None
            self.stream.feed(opening)

    def _stop(self) -> None:
        if self.is_closed:
            return
        self.is_closed = True
        self._received_s = self._closed_s = self.frontend.now_s
        self.stream.stop()
        if self.exchange is not None:
            self.exchange.on_connection_close()

    def _sent_bytes(self) -> int:
        """Return the total number of written bytes that have left the send buffer."""
        return self._written_bytes - self._transport.get_write_buffer_size()
