"""The Tornado router on which every HTTP API is mounted, and the delegate that takes one request to its response.

Both use only the interfaces of `tornado.httputil`, so any server that implements those can run them: Tornado's
`HTTPServer`, the accelerator (`accelerator.py`), or the simulator. A request is refused here only where RFC 9112 says
MUST, or beyond `HttpLimits`.
"""

import asyncio
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final

import structlog
from tornado import routing
from tornado.http1connection import HTTP1Connection
from tornado.httputil import (
    HTTPConnection,
    HTTPHeaders,
    HTTPMessageDelegate,
    HTTPServerRequest,
    RequestStartLine,
    ResponseStartLine,
)
from tornado.iostream import SSLIOStream

from impl.api.http.admission import Pace, network_of
from impl.api.http.body import BodyStream
from impl.api.http.exchange import METHODS, UNKNOWN_LENGTH, BodyPieces, Request, Response, error_response, respond_to
from impl.api.http.frontend import Frontend
from impl.api.http.headers import BODILESS, STATUS_LINES, HeaderList, raw_headers, sendable
from impl.api.http.keep_alive import (
    BUFFERED_BYTES_MAX,
    SILENCE_S,
    UNASKED_SILENCE_S,
    XML_DECLARATION,
    without_declaration,
)
from impl.api.http.routes import Route, RouteTable
from impl.base.errors import (
    AmberioError,
    MalformedRequest,
    MethodNotAllowed,
    NotYetBuilt,
    OutcomeUnknown,
    Overloaded,
    RequestTimeout,
    TooLarge,
)
from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.base.request_scope import FREE_BYTES, SCOPE, RequestScope
from impl.base.requester import CLIENT, Client

HOST: Final = re.compile(rb"[A-Za-z0-9\-._~%!$&'()*+;=:\[\]]*")
LENGTH_DIGITS_MAX: Final = 20
STARVED_CHECKS_MAX: Final = 3
"""The number of checks in a row that must find a throttled body's reader waiting, before its buffer may grow again."""

RenderError = Callable[[Request, AmberioError], Response]
Upgrade = Callable[[Request, asyncio.Transport, bytes], None]

log = structlog.get_logger(__name__)


def error_in_json(request: Request, error: AmberioError) -> Response:
    """Return an error as a JSON response. This is a router's default `render_error`."""
    return error_response(error, request.request_id)


class Router(routing.Router):
    """A Tornado router that serves `routes` within the limits of `frontend`.

    Args:
        upgrades: For each URL path, the function that takes over the transport after an HTTP Upgrade.
        upgrades_tls: Whether upgrades are also allowed on TLS connections.
        render_error: The function that formats the errors of the HTTP layer itself.
        vital: The URL paths that are served even when there are too many clients. Upgrades always are.
        batches: Whether responses that become ready in one iteration of the event loop are sent in the next, so that
            one write of the trace serves them all.
    """

    def __init__(
        self,
        routes: Sequence[Route],
        frontend: Frontend,
        *,
        upgrades: Mapping[str, Upgrade] | None = None,
        upgrades_tls: bool = False,
        render_error: RenderError = error_in_json,
        vital: Collection[str] = (),
        batches: bool = False,
    ) -> None:
        self.routes = RouteTable(routes)
        self.frontend: Frontend = frontend
        self.upgrades = upgrades or {}
        self.upgrades_tls = upgrades_tls
        self.render_error = render_error
        self.vital = frozenset(vital)
        self.batches = batches

    def start_request(self, server_conn: object, request_conn: HTTPConnection) -> "Exchange":
        """Return the delegate for the next request. Unlike Tornado's default, build no `HTTPServerRequest`."""
        http: Any = request_conn
        socket = getattr(http.stream, "client_socket", None) or _TornadoSocket(http)
        return Exchange(self, http, socket)

    def find_handler(self, request: HTTPServerRequest, **kwargs: Any) -> "Exchange":
        """Return the delegate for a request that another Tornado router has passed to this one."""
        assert request.connection is not None
        return self.start_request(request.server_connection, request.connection)

    def within_budget(self, request: Request, scope: RequestScope, response: Response) -> Response:
        """Charge a large in-memory response to the memory budget, and return the response to send.

        The body counts until the client has read it. If it does not fit, the result is an error response: Overloaded
        for GET, and OutcomeUnknown for methods that may have had an effect. Other responses are returned unchanged.
        """
        body = response.body
        if not isinstance(body, bytes) or len(body) <= FREE_BYTES or request.method == "HEAD":
            return response
        if scope.keep_only(len(body)):
            return Response(response.status, response.headers, _in_pieces(body), response.length)
        error = Overloaded if request.method == "GET" else OutcomeUnknown
        return self.render_error(request, error("this client has too many unread responses; read those first"))

    def headers_of(self, request: Request, response: Response) -> HeaderList:
        """Return a response's headers together with the standard ones, such as Date and Content-Length."""
        fields = [
            *self.frontend.common_headers,
            ("x-amberio-request-id", request.request_id),
            *sendable(response.headers),
        ]
        if response.length != UNKNOWN_LENGTH and response.status not in BODILESS:
            fields.append(("Content-Length", str(response.length)))
        if not request.keep_alive:
            fields.append(("Connection", "close"))
        elif request.version == "1.0":
            fields.append(("Connection", "keep-alive"))
        return HeaderList(fields)


class ClientSocket:
    """The features of a client connection that an `Exchange` needs beyond Tornado's interfaces.

    A server's stream provides an instance in its attribute `client_socket`. Subclasses must implement `close` and
    `abort`.
    """

    source_ip = ""
    client = Client()
    tls_version: str | None = None
    is_admitted = True
    """Whether the connection is within the limits. If not, only vital requests such as health checks are served."""
    is_half_closed = False
    """Whether the client has stopped sending. Only a write can reveal whether it still reads."""

    def set_exchange(self, exchange: "Exchange | None") -> None:
        """Note that a request has begun on this connection or, if `exchange` is None, that it has ended."""

    def hand_over(self, take: Callable[[asyncio.Transport, bytes], None]) -> None:
        """Stop serving HTTP, and pass the transport and its unparsed bytes to `take`.

        If `take` raises, the connection stays as it was. The default implementation raises NotYetBuilt.
        """
        raise NotYetBuilt("this connection cannot be upgraded")

    def send_sign_of_life(self, *, may_be_interim: bool) -> None:
        """Send one byte ahead of the next response, if the server can (`keep_alive.py`).

        If `may_be_interim` is false, nothing is sent that would commit the server to an interim response.
        """

    def shrink_input(self, is_shrunk: bool) -> None:
        """Keep the socket's receive buffer small if `is_shrunk` is true, and otherwise let the system size it again."""

    def close(self) -> None:
        """Close the connection once everything written has been sent."""
        raise NotImplementedError

    def abort(self) -> None:
        """Close the connection without sending anything more."""
        raise NotImplementedError


class _TornadoSocket(ClientSocket):
    """A connection that Tornado has accepted itself. Its time limits are those of the `HTTPServer`."""

    def __init__(self, http: Any) -> None:
        self._stream = http.stream
        self.source_ip = http.context.remote_ip
        self.client = Client(network_of(self.source_ip))

    def set_exchange(self, exchange: "Exchange | None") -> None:
        if isinstance(self._stream, SSLIOStream) and not self._stream.closed():
            self.tls_version = str(self._stream.socket.version()).removeprefix("TLSv")

    def close(self) -> None:
        if self._stream.writing():
            self._stream.write(b"").add_done_callback(lambda _: self.abort())
        else:
            self.abort()

    def abort(self) -> None:
        self._stream.close()


class Exchange(HTTPMessageDelegate):
    """The Tornado delegate that receives one request, runs its operation, and sends the response.

    If the body is small, the operation starts when the body is complete. Any other body is streamed: the operation
    starts after the headers, and the server reads no faster than the operation does.
    """

    request: Request

    def __init__(self, router: Router, http: HTTP1Connection, socket: ClientSocket) -> None:
        self.client = socket.client
        self._router = router
        self._frontend = router.frontend
        self._http = http
        self._socket = socket
        self.stream: BodyStream | None = None
        self._small_body: bytearray | None = None  # while it is arriving
        self._may_read: asyncio.Future[None] | None = None  # the server waits for it
        self._may_write: asyncio.Future[None] | None = None  # the response waits for it
        self._task: asyncio.Task[None] | None = None
        self._pace: Pace | None = None
        self._is_closed = False
        self._sent_bytes = 0
        self._has_responded = False
        self._checked_bytes = 0  # of the body, at the last check of the deadlines
        self._starved_checks = 0

    # -- called by the server

    def headers_received(
        self, start_line: RequestStartLine | ResponseStartLine, headers: HTTPHeaders
    ) -> "asyncio.Future[None] | None":
        assert isinstance(start_line, RequestStartLine)
        frontend, socket = self._frontend, self._socket
        socket.set_exchange(self)
        self._http.set_close_callback(self.on_connection_close)
        self._arrived_s = self._progress_s = self._silent_since_s = frontend.now_s
        self.request = request = _request_of(start_line, raw_headers(headers), frontend.next_request_id())
        request.received_ms = frontend.clock.now_ms()
        request.source_ip, request.tls_version = socket.source_ip, socket.tls_version
        request.is_tls = socket.tls_version is not None
        if b"expect" in request.headers:  # Tornado replies only to this spelling, but in any version of HTTP
            headers["Expect"] = headers["Expect"].lower() if request.version == "1.1" else ""
        try:
            _check_head(request)
            self._expect_body(_body_size_bytes(request, frontend.limits.object_bytes_max))
        except AmberioError as error:
            self._refuse(error)
        return self._may_read

    def data_received(self, chunk: bytes) -> "asyncio.Future[None] | None":
        self._progress_s = self._frontend.now_s
        if self._small_body is not None:
            self._small_body += chunk
        elif self.stream is not None:
            self.stream.feed(chunk)
            if self.stream.received_bytes == self.stream.size_bytes:
                return None  # nothing is left to hold back
        return self._may_read

    def finish(self) -> None:
        request = self.request
        if self.stream is not None:
            if _missing_bytes(request, self.stream):  # The rest of its last block would stay in memory, uncounted.
                request.keep_alive = False
            self.stream.feed_end()
        elif self._small_body is not None:
            request.body, self._small_body = bytes(self._small_body), None
            if request.path in self._router.upgrades and b"upgrade" in request.headers:
                self._upgrade()
            else:
                self._start()

    def on_connection_close(self) -> None:
        self._is_closed, self._small_body = True, None
        if self.stream is not None:
            self.stream.fail()
        self._pause_reading(False)
        if self._may_write is not None and not self._may_write.done():
            self._may_write.set_result(None)  # Tornado abandons it

    # -- called by the connection, and by the limits on requests and memory

    @property
    def waiting_since_s(self) -> float | None:
        """The monotonic time since which the request has waited for its client to read or send, or else None."""
        is_waiting = self._may_write is not None or (self.stream is not None and self.stream.waited_for)
        return self._progress_s if is_waiting else None

    @property
    def is_cancelled(self) -> bool:
        """Whether the connection has ended, or the client has closed its sending side."""
        return self._is_closed or self._socket.is_half_closed

    def expected_bytes(self) -> int:
        """Return how many more bytes of the body the connection should receive in blocks, or 0 for none."""
        return _missing_bytes(self.request, self.stream) if self.stream and self.stream.takes_blocks else 0

    def give_way(self) -> None:
        """End this request, which waits for its client, because others need its resources."""
        if self.stream is not None and self.stream.waited_for:
            self.fail_body(Overloaded("too many concurrent requests on this node, and this one is slow"))
        else:
            self._socket.abort()

    def fail_body(self, error: AmberioError) -> None:
        """Fail the request with an error because the rest of its body will not arrive."""
        if self.stream is not None:
            self.stream.fail(error)
        elif self._small_body is not None:
            self._refuse(error)

    def check_deadlines(self) -> None:
        """Fail the request if its body arrives too slowly. Time spent waiting for this node does not count.

        A client that has waited long for this node gets a sign of life.
        """
        if self._task is not None and not self._is_closed:
            self._keep_client_waiting()
        limits, now_s, stream = self._frontend.limits, self._frontend.now_s, self.stream
        stall_s, bytes_min = limits.body_stall_s, limits.slow_bytes_min
        if stream is None:
            if now_s - self._arrived_s > (allowed_s := limits.header_s + stall_s):
                self.fail_body(RequestTimeout(f"the request was not complete after {allowed_s:.0f} s"))
            return
        if stream.is_throttled:
            self._check_input_buffer(stream)
        if self.waiting_since_s is None:  # TCP may hold a client back for a while after this node was busy.
            self._progress_s = now_s
        if self._pace is None or not stream.waited_for:
            self._pace = Pace(now_s, stream.received_bytes)
        if stream.waited_for and now_s - self._progress_s > stall_s:
            stream.fail(RequestTimeout(f"no body data arrived for {stall_s:g} s"))
        elif self._pace.is_slow(now_s, stream.received_bytes, bytes_min, stall_s):
            stream.fail(RequestTimeout(f"fewer than {bytes_min} bytes of the body arrived in {stall_s:g} s"))

    # -- the request

    def _expect_body(self, size_bytes: int | None) -> None:
        request, frontend = self.request, self._frontend
        waits = size_bytes != 0 and request.headers.get(b"expect", b"").lower() == b"100-continue"
        if size_bytes is not None and size_bytes <= INLINE_BODY_BYTES_MAX and not waits:
            self._small_body = bytearray()
            return
        self._pause_reading(waits)  # the server sends `100 Continue` when it may read
        on_wanted = partial(self._pause_reading, False) if waits else None
        on_throttled = partial(self._socket.shrink_input, True)
        self.stream = request.body = BodyStream(
            size_bytes, frontend.limits.object_bytes_max, self._pause_reading, on_wanted, frontend.unread, on_throttled
        )
        self._start()

    def _check_input_buffer(self, stream: BodyStream) -> None:
        """Let the receive buffer grow if the reader of a throttled body keeps waiting, as for a distant client.

        The buffer is not shrunk a second time, because the client could send nothing until the excess has been read.
        """
        is_starved = stream.waited_for and stream.received_bytes > self._checked_bytes
        self._checked_bytes, self._starved_checks = stream.received_bytes, self._starved_checks + 1 if is_starved else 0
        if self._starved_checks >= STARVED_CHECKS_MAX:
            self._socket.shrink_input(False)

    def _pause_reading(self, is_paused: bool) -> None:
        if is_paused:
            self._may_read = self._may_read or asyncio.get_running_loop().create_future()
        elif (may_read := self._may_read) is not None:
            self._may_read, self._progress_s = None, self._frontend.now_s
            if not may_read.cancelled():
                may_read.set_result(None)

    def _upgrade(self) -> None:
        try:
            if self.request.is_tls and not self._router.upgrades_tls:
                raise MalformedRequest("this port has TLS for clients only; connect to the node's other address")
            self._socket.hand_over(partial(self._router.upgrades[self.request.path], self.request))
        except AmberioError as error:
            self._refuse(error)

    def _refuse(self, error: AmberioError) -> None:
        """Respond with this error, read nothing more, and close the connection."""
        self.request.refusal, self.request.keep_alive, self._small_body = error, False, None
        self._pause_reading(True)
        self._start()

    def _start(self) -> None:
        self._started_s = self._frontend.clock.monotonic_s()
        self._task = asyncio.get_running_loop().create_task(self._serve())

    def _admit(self) -> None:
        """Count the request as in progress, and set its `refusal` if it is beyond a limit."""
        frontend, request = self._frontend, self.request
        frontend.requests.begin(self)
        if frontend.proxies is not None:
            frontend.proxies.resolve(request)
        if request.refusal is not None or request.path in self._router.vital:
            return
        if not self._socket.is_admitted:
            request.refusal = Overloaded("too many connections to this node; try again, or use another one")
            request.keep_alive = False
        elif not frontend.requests.has_space_for(self):
            request.refusal = Overloaded("too many concurrent requests on this node; try again, or use another one")

    async def _serve(self) -> None:
        router, request = self._router, self.request
        name, status = "refused", 500
        SCOPE.set(scope := RequestScope(self._frontend.documents, self, partial(self._frontend.requests.claim, self)))
        try:
            self._admit()
            is_direct = request.source_ip == self._socket.source_ip
            CLIENT.set(self.client if is_direct else Client(network_of(request.source_ip)))
            if request.refusal is not None:
                response = router.render_error(request, request.refusal)
            else:
                operation = router.routes.find(request)
                name, response = operation.name, await respond_to(request, operation)
                request.early_headers = None
                response = router.within_budget(request, scope, response)
            status = response.status
            if not isinstance(response.body, bytes):
                await self._send_stream(response, response.body)
            else:
                if router.batches and request.refusal is None:
                    await asyncio.sleep(0)
                if self._has_responded:
                    await self._send_piece(without_declaration(response.body))
                else:
                    self._send_head(response, response.body)
        except Exception as error:  # the status may have been sent, so only a reset can report it
            if not (self.is_cancelled and isinstance(error, Overloaded)):
                log.error("response cut short", path=request.path, request_id=request.request_id, error=repr(error))
            if not isinstance(error, AmberioError | OSError):
                asyncio.get_running_loop().call_exception_handler({"message": "a response failed", "exception": error})
            self._is_closed = True
            self._socket.abort()
        scope.close()
        self._end(request.operation or name, status)

    # -- the response

    def _keep_client_waiting(self) -> None:
        """Send what keeps the client from timing out, if anything is due (`keep_alive.py`)."""
        request, now_s = self.request, self._frontend.now_s
        silent_s = now_s - self._silent_since_s
        if self._has_responded:
            if request.early_headers is not None:
                self._http.write(b" ")
                self._sent_bytes += 1
        elif self._is_client_sending:
            self._silent_since_s = now_s
        elif request.early_headers is not None:
            if silent_s >= SILENCE_S:
                self._send_head(Response(200, request.early_headers, length=UNKNOWN_LENGTH), XML_DECLARATION)
        elif request.method == "PUT" or self.stream is not None:
            has_asked = b"expect" in request.headers
            if silent_s >= (SILENCE_S if has_asked else UNASKED_SILENCE_S):
                self._silent_since_s = now_s
                request.keep_alive &= has_asked  # After an interim response, nginx relays until the connection ends.
                self._socket.send_sign_of_life(may_be_interim=request.version == "1.1")

    @property
    def _is_client_sending(self) -> bool:
        """Whether the client is still busy with its body. The end of a throttled body may already be in its socket."""
        if (stream := self.stream) is None or stream.ended:
            return False
        is_held_back = stream.is_throttled and stream.received_bytes > 0 and not stream.waited_for
        return not is_held_back or _missing_bytes(self.request, stream) > BUFFERED_BYTES_MAX

    def _send_head(self, response: Response, body: bytes) -> None:
        request = self.request
        self._has_responded = True
        if (self.stream and not self.stream.ended) or self._frontend.draining or response.length == UNKNOWN_LENGTH:
            request.keep_alive = False
        if request.method == "HEAD":
            body = b""
        if not self._is_closed:
            self._frontend.before_bytes()
            self._sent_bytes += len(body)
            self._http.write_headers(STATUS_LINES[response.status], self._router.headers_of(request, response), body)

    async def _send_stream(self, response: Response, pieces: BodyPieces) -> None:
        """Send a body piece by piece, no faster than the client reads."""
        try:
            self._send_head(response, b"")
            async for piece in pieces:
                await self._send_piece(piece)
                if self._is_closed:
                    return
            if response.length not in (self._sent_bytes, UNKNOWN_LENGTH):
                raise RuntimeError(f"the body has {self._sent_bytes} bytes instead of {response.length}")
        finally:
            if response.length == UNKNOWN_LENGTH:  # how long a client listens is not latency
                self._started_s = self._frontend.clock.monotonic_s()
            await pieces.aclose()  # type: ignore[attr-defined]  # all our iterators are generators

    async def _send_piece(self, piece: bytes | memoryview) -> None:
        if self._is_closed:
            return
        self._frontend.before_bytes()
        self._sent_bytes += len(piece)
        self._progress_s = self._frontend.now_s
        self._may_write = self._http.write(piece)  # type: ignore[arg-type]  # streams take views, too
        if not self._is_closed:
            await self._may_write
        self._may_write = None

    def _end(self, operation: str, status: int) -> None:
        frontend, request = self._frontend, self.request
        frontend.requests.end(self)
        frontend.observer.responded(
            request, operation, status, frontend.clock.monotonic_s() - self._started_s, self._sent_bytes
        )
        if self.stream is not None:
            self._socket.shrink_input(False)
            self.stream.fail()
            self.stream.close()
            self.stream = None
        request.body, self._task = b"", None  # both are part of reference cycles
        if not self._is_closed:
            self._http.finish()
        self._socket.set_exchange(None)
        if not request.keep_alive:
            self._socket.close()
        self._pause_reading(False)


def _request_of(start_line: RequestStartLine, headers: dict[bytes, bytes], request_id: str) -> Request:
    method, target, version = start_line
    if not target.startswith("/"):
        target = _origin_form(target)
    path, _, query = target.partition("#")[0].partition("?")
    request = Request(method, path, query, headers, request_id)
    request.version = version.removeprefix("HTTP/")
    request.keep_alive = version == "HTTP/1.1"
    if options := headers.get(b"connection"):
        named = options.decode("latin-1").lower()
        request.keep_alive = "close" not in named and (request.keep_alive or "keep-alive" in named)
    return request


def _origin_form(target: str) -> str:
    """Reduce a request target to its path and query (RFC 9112 section 3.2).

    An absolute URL is meant for proxies, but servers must accept it. The target `*` of OPTIONS becomes "/".
    """
    scheme, colons, rest = target.partition("://")
    if colons and scheme.lower() in ("http", "https"):
        return "/" + rest.partition("/")[2]
    return "/" if target == "*" else target


def _check_head(request: Request) -> None:
    host = request.headers.get(b"host")
    if not request.path.startswith("/"):
        raise MalformedRequest(f"the request target {request.path[:80]!r} is not a path; it must begin with '/'")
    if request.version not in ("1.1", "1.0"):
        raise MalformedRequest(f"HTTP/{request.version} is not supported; use HTTP/1.1")
    if host is None and request.version == "1.1":
        raise MalformedRequest("the Host header is missing (RFC 9112 section 3.2)")
    if host is not None and not HOST.fullmatch(host):
        raise MalformedRequest("the Host header is not one host name")
    if request.method not in METHODS:
        raise MethodNotAllowed(f"the method {request.method[:20]} is not served", METHODS)


def _body_size_bytes(request: Request, limit_bytes: int) -> int | None:
    """Return the announced size of the body, or None if it is chunked (RFC 9112 section 6.3).

    Raises:
        NotYetBuilt: The transfer coding is not "chunked".
        MalformedRequest: Content-Length is invalid, or comes with Transfer-Encoding.
        TooLarge: The size exceeds `limit_bytes`.
    """
    coding, length = request.headers.get(b"transfer-encoding"), request.headers.get(b"content-length")
    if coding is not None and coding.lower() != b"chunked":
        raise NotYetBuilt(f"transfer-encoding {coding.decode('latin-1')!r} is not supported; use chunked")
    if length is None:
        return 0 if coding is None else None
    if coding is not None or not length.isdigit() or len(length) > LENGTH_DIGITS_MAX:
        raise MalformedRequest("Content-Length must be one number, and must not come with Transfer-Encoding")
    if (size_bytes := int(length)) > limit_bytes:
        raise TooLarge(f"the body has {size_bytes} bytes; at most {limit_bytes} are allowed (limits.object_bytes_max)")
    return size_bytes


def _missing_bytes(request: Request, stream: BodyStream) -> int:
    """Return how many of the announced bytes of a body have not arrived.

    A chunked body has no Content-Length, but S3 clients announce a lower bound of its size in another header.
    """
    size_bytes = stream.size_bytes
    if size_bytes is None:
        decoded = request.headers.get(b"x-amz-decoded-content-length", b"")
        size_bytes = int(decoded[:LENGTH_DIGITS_MAX]) if decoded.isdigit() else 0
    return max(size_bytes - stream.received_bytes, 0)


async def _in_pieces(document: bytes) -> BodyPieces:
    """Yield a document in pieces of up to FREE_BYTES.

    The pieces are copies, because a view in the transport's buffer would keep the whole document in memory.
    """
    for start in range(0, len(document), FREE_BYTES):
        yield document[start : start + FREE_BYTES]
