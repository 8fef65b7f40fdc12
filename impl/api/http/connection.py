"""One client connection: reads requests and answers them in order.

httptools parses (measured: 3 µs a request, against 18 for Tornado's headers alone). The requests of a connection are
answered one at a time; pipelined ones wait in a bounded queue. This module does not know what requests mean.
"""

import asyncio
from collections import deque
from collections.abc import Iterable
from typing import Final

import httptools
import structlog

from impl.api.http.admission import network_of
from impl.api.http.body import BodyStream
from impl.api.http.edge import Edge
from impl.api.http.exchange import UNKNOWN_LENGTH, BodyPieces, Operation, Request, Response, respond_to, tls_version_of
from impl.api.http.pace import Pace
from impl.api.http.parse import RequestReader
from impl.api.http.render import head_bytes
from impl.client import CLIENT, Client
from impl.errors import AmberioError, MalformedRequest, OutcomeUnknown, Overloaded, RequestTimeout
from impl.request_scope import FREE_BYTES, SCOPE, RequestScope

PIPELINE_MAX: Final = 32
PIPELINE_BYTES_MAX: Final = 128 * 1024
"""How much is parsed ahead while a request is being answered, in requests and in bytes."""
FEED_BYTES: Final = 8 * 1024
BODY_FEED_BYTES: Final = 64 * 1024
HTTP2_METHOD: Final = b"PRI "
"""How every HTTP/2 connection begins (RFC 9113 section 3.4)."""
LINGER_S: Final = 2.0
LINGER_MAX_S: Final = 15.0
"""How long a client may keep sending after its last answer: LINGER_S without new bytes, LINGER_MAX_S in all."""

log = structlog.get_logger(__name__)


class Connection(asyncio.Protocol):
    """The server's side of one client connection. `is_http2`: its port serves nothing else."""

    def __init__(self, edge: Edge, is_http2: bool = False) -> None:
        self._edge = edge
        self._is_http2 = is_http2
        self._opening = None if edge.http2 is None else b""  # the first bytes, until they show the protocol
        self._transport: asyncio.Transport = None  # type: ignore[assignment]  # set before anything else is called
        self._reader = RequestReader(edge, self._arrived, self._stream_full, self._send_continue)
        self._queue: deque[Request] = deque()
        self._ahead_bytes = 0  # parsed since the queue was last empty
        self._current: Request | None = None
        self._task: asyncio.Task[None] | None = None
        self._scope = RequestScope(edge.documents, None)
        self._started_s = 0.0
        self._status = 0
        self._sent_bytes = 0
        self._unparsed = b""
        self._full = 0  # how many streamed bodies have too many unread bytes; requests may be pipelined
        self._deaf = False  # ignore further input: the last answer is sent or decided
        self._eof = False
        self._lost = False
        self._writing_paused = False
        self._writable: asyncio.Future[None] | None = None
        self._progress_s = edge.now_s
        self._idle_since_s = edge.now_s
        self._written_bytes = 0
        self._pace = Pace()
        self._paced_stream: BodyStream | None = None
        self._ended_s = 0.0
        self.source_ip = ""
        self.client = Client()
        self._is_admitted = True  # false if there are too many connections: then only vital requests are served
        self._is_tls = False
        self._tls_version: str | None = None

    # -- called by the event loop

    def accepted(self, transport: asyncio.BaseTransport) -> None:
        """Apply the limits on connections. Until `connection_made`, `transport` can only be closed."""
        self._transport = transport  # type: ignore[assignment]  # a stream protocol gets a Transport
        peer = transport.get_extra_info("peername")
        self.source_ip = str(peer[0]) if isinstance(peer, tuple) and peer else ""
        self.client = Client(network_of(self.source_ip))
        self._idle_since_s = self._edge.clock.monotonic_s()
        self._is_admitted = self._edge.connections.admit(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if self._transport is None:
            self.accepted(transport)
        self._transport = transport  # type: ignore[assignment]  # as above
        self._tls_version = tls_version_of(transport)
        self._is_tls = self._tls_version is not None

    def connection_lost(self, exc: Exception | None) -> None:
        self._lost = self._deaf = True
        self._edge.connections.leave(self)
        self._forget_queue()
        self._reader.cut()
        self._make_writable()

    def eof_received(self) -> bool:
        """The client has stopped sending but can still read: answer pending requests. TLS has no half-close."""
        self._eof = True
        self._reader.cut()
        if self._reader.refusal is not None and not self._deaf:
            self._refuse(self._reader.refusal)
        return not self._is_tls and (self._current is not None or bool(self._queue))

    def data_received(self, data: bytes) -> None:
        self._progress_s = self._edge.now_s
        if self._deaf:
            return
        if self._opening is not None:
            self._choose_protocol(self._opening + data)
            return
        if self._unparsed or self._is_far_ahead:
            self._unparsed += data
            self._throttle()
            return
        self._parse(data)

    def pause_writing(self) -> None:
        self._writing_paused = True
        self._progress_s = self._edge.now_s
        self._pace.start(self._edge.now_s, self._read_bytes())

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._make_writable()
        if self._current is None and not self._lost:
            self._next()

    @property
    def idle_since_s(self) -> float | None:
        """Since when the connection is idle; None if it is busy. An incomplete request head counts as idle."""
        is_busy = self._current or self._queue or self._reader.in_body or self._transport.get_write_buffer_size()
        return None if is_busy else self._idle_since_s

    @property
    def waiting_since_s(self) -> float | None:
        """Since when the current request waits for its client to read or send more; None if it does not."""
        return self._progress_s if self._writing_paused or self._awaited_body is not None else None

    @property
    def is_cancelled(self) -> bool:
        """Has the client closed its end? A half-close cannot be told from that without writing."""
        return self._lost or self._eof

    @property
    def _awaited_body(self) -> BodyStream | None:
        body = None if self._current is None else self._current.body
        return body if isinstance(body, BodyStream) and body.waited_for else None

    def give_way(self) -> None:
        """End the current request, which waits for its client, as others need its place."""
        if self._awaited_body is not None:
            self._awaited_body.fail(Overloaded("too many requests at once at this node, and this one is slow"))
        else:
            self.abort()

    # -- reading

    def _choose_protocol(self, opening: bytes) -> None:
        assert self._edge.http2 is not None
        if self._is_http2 or opening.startswith(HTTP2_METHOD):
            self._edge.connections.leave(self)
            self._edge.http2(self._transport, self.source_ip, opening)
        elif HTTP2_METHOD.startswith(opening):
            self._opening = opening
        else:
            self._opening = None
            self._parse(opening)

    @property
    def _is_far_ahead(self) -> bool:
        """Has enough been parsed ahead? The body that is arriving does not count, as its request reads it."""
        return len(self._queue) >= PIPELINE_MAX or (
            self._ahead_bytes > PIPELINE_BYTES_MAX and self._reader.stream is None
        )

    def _parse(self, data: bytes) -> None:
        """Feed the parser in small steps, so that a full pipeline stops it soon. The rest waits in `_unparsed`."""
        reader = self._reader
        at = 0
        while at < len(data) and not self._deaf:
            if self._is_far_ahead:
                self._unparsed = data[at:]
                self._throttle()
                return
            step = data[at : at + (BODY_FEED_BYTES if reader.in_body else FEED_BYTES)]
            at += len(step)
            if self._queue:
                self._ahead_bytes += len(step)
            try:
                reader.feed(step)
            except httptools.HttpParserUpgrade as upgrade:
                at += upgrade.args[0] - len(step)
                if self._upgraded(data[at:]):
                    return
            except httptools.HttpParserError as error:
                reader.refusal = reader.refusal or MalformedRequest(f"this is not an HTTP/1.1 request: {error}")
            if reader.refusal is not None:
                reader.cut(reader.refusal)
                self._refuse(reader.refusal)

    def _upgraded(self, rest: bytes) -> bool:
        """Handle an HTTP Upgrade. True if HTTP ends here: the transport was handed over, or an error answered.

        Otherwise the upgrade is ignored, as RFC 9110 section 7.8 allows, and the connection continues with HTTP.
        """
        request, self._reader.upgrade = self._reader.upgrade, None
        if request is None:
            self._reader.parser = httptools.HttpRequestParser(self._reader)
            return False
        if self._is_tls and not self._edge.upgrades_tls:
            self._refuse(MalformedRequest("nodes do not meet by TLS; dial the other address of this node"))
            return True
        if self._current is not None or self._queue:
            self._refuse(MalformedRequest("an upgrade must be the only request on its connection"))
            return True
        try:
            self._edge.upgrades[request.path](request, self._transport, rest)
        except AmberioError as error:
            self._refuse(error)
        else:
            self._deaf = True
            self._edge.connections.leave(self)
        return True

    def _refuse(self, error: AmberioError) -> None:
        """Answer `error` after all earlier requests, then close."""
        if self._deaf:
            return
        self._deaf = True
        self._unparsed = b""
        refused = Request("", self._reader.path, "", self._reader.addressed, self._edge.next_request_id())
        refused.refusal = error
        refused.keep_alive = False
        self._arrived(refused)

    def _stream_full(self, full: bool) -> None:
        self._full = max(0, self._full + (1 if full else -1))
        self._throttle()

    def _throttle(self) -> None:
        """Read from the socket only while there is room."""
        if self._transport.is_closing():
            return
        if self._full or self._unparsed:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    # -- one request after the other

    def _arrived(self, request: Request) -> None:
        if self._current is None and not self._queue and not self._writing_paused:
            self._start(request)
        else:
            self._queue.append(request)

    def _next(self) -> None:
        """Continue with the next request, or close if the client has stopped sending."""
        if self._queue:
            self._start(self._queue.popleft())
            return
        self._ahead_bytes = 0
        if self._unparsed:
            data, self._unparsed = self._unparsed, b""
            self._throttle()
            self._parse(data)
        elif self._eof:
            self._transport.close()

    def _forget_queue(self) -> None:
        for request in self._queue:
            if isinstance(request.body, BodyStream):
                request.body.close()
        self._queue.clear()

    def _start(self, request: Request) -> None:
        edge = self._edge
        request.source_ip, request.is_tls, request.tls_version = self.source_ip, self._is_tls, self._tls_version
        if edge.proxies is not None:
            edge.proxies.resolve(request)
        self._current = request
        self._started_s = edge.clock.monotonic_s()
        self._status = self._sent_bytes = 0
        edge.requests.begin(self)
        if request.refusal is None and request.path not in edge.vital:
            self._refuse_beyond_limits(request)
        if request.refusal is not None:
            response = edge.refusal(request, request.refusal)
            assert isinstance(response.body, bytes)
            self.send_head(request, response.status, response.headers, response.length, response.body)
            self.finish(request, "refused")
            return
        CLIENT.set(self.client if request.source_ip == self.source_ip else Client(network_of(request.source_ip)))
        self._scope = RequestScope(edge.documents, self)
        SCOPE.set(self._scope)
        operation = edge.hot(request)
        if operation is None:
            edge.tornado.start(self, request)
        else:
            self._task = asyncio.get_running_loop().create_task(self._serve(request, operation))

    def _refuse_beyond_limits(self, request: Request) -> None:
        if not self._is_admitted:
            request.refusal = Overloaded("too many connections to this node; try again, or use another one")
            request.keep_alive = False
        elif not self._edge.requests.has_space_for(self):
            request.refusal = Overloaded("too many requests at once at this node; try again, or use another one")

    async def _serve(self, request: Request, operation: Operation) -> None:
        """Serve a request directly, without a Tornado handler."""
        response = self.within_budget(request, await respond_to(request, operation))
        if self._edge.gathers and isinstance(response.body, bytes):
            await asyncio.sleep(0)
        self._task = None
        if isinstance(response.body, bytes):
            self.send_head(request, response.status, response.headers, response.length, response.body)
        else:
            self.send_head(request, response.status, response.headers, response.length, b"")
            await self.send_pieces(request, response.body, response.length)
        self.finish(request, operation.name)

    # -- answering: used by the direct path and by the Tornado seam

    def within_budget(self, request: Request, answer: Response) -> Response:
        """The answer to send. A large document counts until the client has read it, or is replaced by an error."""
        if not isinstance(answer.body, bytes) or len(answer.body) <= FREE_BYTES or request.method == "HEAD":
            return answer
        if self._scope.keep_only(len(answer.body)):
            return Response(answer.status, answer.headers, _in_pieces(answer.body), answer.length)
        error = Overloaded if request.method == "GET" else OutcomeUnknown
        return self._edge.refusal(request, error("this client has too many unread responses; read those first"))

    def send_head(
        self, request: Request, status: int, headers: Iterable[tuple[str, str]], length: int | None, body: bytes
    ) -> None:
        """Send the head and the first bytes of the body in one write. `length` None: the close ends the body."""
        if self._body_missing(request) or self._edge.draining or length is None:
            request.keep_alive = False
        connection: str | None = "close"
        if request.keep_alive:
            connection = "keep-alive" if request.version == "1.0" else None
        head = head_bytes(status, headers, length, self._edge.common_headers, request.request_id, connection)
        self._status = status
        self._write(head if request.method == "HEAD" else head + body)

    async def send_pieces(self, request: Request, pieces: BodyPieces, length: int) -> None:
        """Send a body piece by piece, no faster than the client reads.

        The status has already been sent, so an error here can only be signalled by cutting the connection.
        """
        left = length
        try:
            async for piece in pieces:
                left -= len(piece)
                self._write(piece)
                if not await self.writable():
                    return
            if left != 0 and length != UNKNOWN_LENGTH:
                raise RuntimeError(f"the body of {request.path} has {length - left} bytes instead of {length}")
        except Exception as error:
            log.error("answer cut short", path=request.path, request_id=request.request_id, error=repr(error))
            self.abort()
        finally:
            if length == UNKNOWN_LENGTH:  # how long a client listens is no latency
                self._started_s = self._edge.clock.monotonic_s()
            await pieces.aclose()  # type: ignore[attr-defined]  # all our iterators are generators

    async def writable(self) -> bool:
        """Wait until the client has read enough of what was sent. False if it has disconnected."""
        if self._writing_paused and not self._lost:
            self._writable = asyncio.get_running_loop().create_future()
            await self._writable
            self._writable = None
        return not self._lost

    def send_body(self, piece: bytes | memoryview) -> None:
        """Send more of a body; await `writable` before the next piece."""
        self._write(piece)

    def finish(self, request: Request, operation: str) -> None:
        """The answer is complete: record it, then start the next request or close the connection."""
        edge = self._edge
        edge.requests.end(self)
        self._scope.close()
        self._idle_since_s = edge.clock.monotonic_s()
        latency_s = self._idle_since_s - self._started_s
        edge.observer.answered(request, request.operation or operation, self._status, latency_s, self._sent_bytes)
        if isinstance(request.body, BodyStream):
            request.body.close()
        request.body = b""  # the request may be part of a reference cycle
        self._current = self._task = None
        self._progress_s = edge.now_s
        if self._lost:
            return
        if not request.keep_alive:
            self._end()
        elif not self._writing_paused:  # else continue once the client has read its answer
            self._next()

    def abort(self) -> None:
        """Cut the connection without sending anything more."""
        self._deaf = True
        if self._current is not None:
            self._current.keep_alive = False
        self._transport.abort()

    def _write(self, piece: bytes | memoryview) -> None:
        if self._lost or self._transport.is_closing():
            return
        self._edge.before_bytes()
        self._sent_bytes += len(piece)
        self._written_bytes += len(piece)
        self._transport.write(piece)

    def _send_continue(self) -> None:
        self._write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def _make_writable(self) -> None:
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)

    def _body_missing(self, request: Request) -> bool:
        body = request.body
        return isinstance(body, BodyStream) and not body.ended

    def _end(self) -> None:
        """Close, but let a client that is still sending read the answer first: closing now would reset it."""
        self._forget_queue()
        self._unparsed = b""
        self._progress_s = self._ended_s = self._edge.now_s
        if self._eof or not (self._deaf or self._reader.in_body):
            self._transport.close()
            return
        self._deaf = True
        self._reader.cut()
        self._full = 0
        self._throttle()
        if self._transport.can_write_eof():
            self._transport.write_eof()

    # -- time

    def check_deadlines(self) -> None:
        """Called by Edge.tick: times out clients that are idle, stalled or too slow."""
        edge, reader = self._edge, self._reader
        limits = edge.limits
        quiet_s = edge.now_s - self._progress_s
        if self._writing_paused:
            if self._pace.is_slow(edge.now_s, self._read_bytes(), limits.slow_bytes_min, limits.write_stall_s):
                self.abort()
        elif self._deaf:
            if self._current is None and (quiet_s > LINGER_S or edge.now_s - self._ended_s > LINGER_MAX_S):
                self._transport.abort()
        elif reader.stream is not None:
            self._check_sending_client(reader.stream, quiet_s)
        elif reader.in_head or reader.in_body:
            allowed_s = limits.header_s if reader.in_head else limits.header_s + limits.body_stall_s
            if edge.now_s - reader.began_s > allowed_s:
                self._refuse(RequestTimeout(f"the request was not complete after {allowed_s:.0f} s"))
        elif self._current is None and edge.now_s - self._idle_since_s > limits.idle_s:
            self._transport.close()

    def _check_sending_client(self, stream: BodyStream, quiet_s: float) -> None:
        limits, now_s = self._edge.limits, self._edge.now_s
        if stream is not self._paced_stream or not stream.waited_for:
            self._paced_stream = stream
            self._pace.start(now_s, stream.received_bytes)
        if not stream.waited_for:
            return
        if quiet_s > limits.body_stall_s:
            stream.fail(RequestTimeout(f"no byte of the body came for {limits.body_stall_s:g} s"))
        elif self._pace.is_slow(now_s, stream.received_bytes, limits.slow_bytes_min, limits.body_stall_s):
            stream.fail(
                RequestTimeout(
                    f"fewer than {limits.slow_bytes_min} bytes of the body came in {limits.body_stall_s:g} s"
                )
            )

    def _read_bytes(self) -> int:
        """How many of the bytes ever written have left the send buffer."""
        return self._written_bytes - self._transport.get_write_buffer_size()

    def drain(self) -> None:
        """The node is stopping: close now if idle, otherwise after the pending answers."""
        if self._current is None and not self._queue and not self._reader.in_head and not self._reader.in_body:
            self._transport.close()


async def _in_pieces(document: bytes) -> BodyPieces:
    """Copies, not views: a view in the transport's buffer would keep the whole document in memory."""
    for start in range(0, len(document), FREE_BYTES):
        yield document[start : start + FREE_BYTES]
