"""An HTTP proxy between one node and its origin, which injects faults into the requests.

The proxy reads a whole request, draws a fault for it, and forwards it on a separate connection. So a request survives
the node that sent it, and a delayed one may arrive when nobody waits for it any more.
"""

import asyncio
import random
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final, Literal, cast
from urllib.parse import unquote

import httptools

from tracegen.backends.origin_flaws import FLAWS, StoreRequest
from tracegen.backends.origin_responses import EndlessResponse, draw_response, padding, s3_error
from tracegen.backends.proxy import HOST, reset
from tracegen.core.cluster import OriginRoute, Response

REQUEST_BYTES_MAX: Final = 128 * 1024 * 1024
"""The largest request body that the proxy accepts. Nodes stay far below this, because they upload in parts."""
RESPONSE_S: Final = 60.0
FASTEST_LATE: Final = 0.3
"""The minimum delay of a late request, as a fraction of the fault's `late_s`."""
WRITES: Final = ("PUT", "POST", "DELETE")
_OF_A_HOP: Final = ("connection", "keep-alive", "expect", "transfer-encoding", "content-length")

Fate = Literal["cut request", "cut response", "throttle", "lose", "late"]


class Request:
    """An HTTP request from a node to its origin, as the proxy received it."""

    def __init__(self) -> None:
        self.method = ""
        self.target = b""
        self.headers: list[tuple[bytes, bytes]] = []
        self.body = bytearray()

    @property
    def is_write(self) -> bool:
        """Whether the request changes what others can read.

        Starting a multipart upload, uploading a part and aborting an upload do not count as writes.
        """
        query = self.target.partition(b"?")[2]
        is_of_a_part = query.startswith(b"uploads") or b"partNumber=" in query
        is_abort = self.method == "DELETE" and b"uploadId=" in query
        return self.method in WRITES and not is_of_a_part and not is_abort

    @property
    def stored(self) -> bytes | None:
        """The body if the request is a PutObject, and otherwise None."""
        is_copy = any(name.lower() == b"x-amz-copy-source" for name, _ in self.headers)
        return bytes(self.body) if self.method == "PUT" and b"?" not in self.target and not is_copy else None

    @property
    def key(self) -> str:
        """The object's key, from `/bucket/key?query`; "" if the request is for the bucket."""
        path = self.target.partition(b"?")[0]
        return unquote(path.decode("latin-1").lstrip("/").partition("/")[2])

    @property
    def signed_at(self) -> datetime | None:
        """The time at which the request was signed, to the second, or None without a valid `x-amz-date` header."""
        date = next((value for name, value in self.headers if name.lower() == b"x-amz-date"), b"")
        try:
            return datetime.strptime(date.decode("latin-1"), "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        except ValueError:
            return None

    def forwarded(self) -> StoreRequest:
        """Return the request without the headers that concern only the node's connection."""
        headers = {name.decode().lower(): value.decode("latin-1") for name, value in self.headers}
        kept = {name: value for name, value in headers.items() if name not in _OF_A_HOP}
        return StoreRequest(self.method, self.target.decode("latin-1"), kept, bytes(self.body))


class OriginProxy:
    """An HTTP proxy that injects faults into one node's requests to its origin, the S3 store behind the cluster.

    Args:
        node: The node's name.
        origin: The host and port of the real origin.
        way: The faults that currently apply, and the counts of their effects.
        request_lifetime_s: The age of a signature after which a request is refused, as by S3 after 15 minutes.
        seed: The seed for choosing the requests that faults affect.

    Attributes:
        address: The host and port that the node must use as its origin. `open` sets it.
        late: The number of requests that are currently held back.
        on_response: Called whenever the real origin has answered, with the node's name, the object's key, the request's
            headers and the response.
    """

    def __init__(
        self, node: str, origin: tuple[str, int], way: OriginRoute, request_lifetime_s: float, seed: str
    ) -> None:
        self.node = node
        self.way = way
        self.on_response: Callable[[str, str, Mapping[str, str], Response], None] = lambda *_: None
        self.late = 0
        self.address = ("", 0)
        self.origin = origin
        self._lifetime_s = request_lifetime_s
        self._draw = random.Random(f"{seed}/archive/{node}")
        self._server: asyncio.Server | None = None
        self._clients: set[_Client] = set()
        self._working: set[asyncio.Task[None]] = set()

    async def open(self, host: str = HOST) -> None:
        """Start to listen on a free port of the local IP address `host`, and set `address`."""
        self._server = await asyncio.get_running_loop().create_server(lambda: _Client(self), host, 0)
        self.address = self._server.sockets[0].getsockname()[:2]

    async def close(self) -> None:
        """Stop listening, and drop all connections and requests in flight."""
        if self._server is not None:
            self._server.close()
        self.break_connections()
        for task in self._working:
            task.cancel()
        await asyncio.gather(*self._working, return_exceptions=True)

    def break_connections(self, *, only_silent: bool = False) -> None:
        """Reset the node's connections to the proxy.

        If `only_silent` is true, reset only the connections that wait for a response that will never come.
        """
        for client in tuple(self._clients):
            if client.is_silent or not only_silent:
                client.end()

    # -- what becomes of a request

    def joined(self, client: "_Client") -> None:
        self._clients.add(client)
        if self.is_refusing():
            client.end()

    def is_refusing(self) -> bool:
        """Return whether an injected outage currently resets connections. If so, count one effect of the outage."""
        is_refusing = self.way.faults.outage == "refuses"
        self.way.done["outage"] += is_refusing
        return is_refusing

    def left(self, client: "_Client") -> None:
        self._clients.discard(client)

    def take(self, request: Request, client: "_Client") -> None:
        """Start a background task that forwards a request and answers the client, subject to the current faults."""
        task = asyncio.get_running_loop().create_task(self._execute(request, client))
        self._working.add(task)
        task.add_done_callback(self._working.discard)

    async def _delay(self, *, is_response: bool) -> None:
        faults = self.way.faults
        if faults.slow_s and faults.slows_responses == is_response:
            self.way.done["slow"] += 1
            await asyncio.sleep(faults.slow_s + self._draw.uniform(0, faults.slow_jitter_s))

    async def _execute(self, request: Request, client: "_Client") -> None:
        faults = self.way.faults
        fate, is_half = self._draw_fate(request), self._draw.random() < 0.5
        await self._delay(is_response=False)
        if self._is_kept_away(client):
            return
        if faults.refuses(request.key):
            self.way.done["refuse"] += 1
            client.respond(_failure(request, 403, "AccessDenied", "Access Denied"))
            return
        headers = request.forwarded().headers
        drawn = draw_response(self.way, self._draw, request.method, request.key, headers, request.stored)
        if drawn is not None:
            client.respond(_encode(request, drawn))
            if isinstance(drawn, EndlessResponse) and request.method != "HEAD":
                await client.stream(padding(self.way))
            return
        if fate is not None:
            self.way.done[fate.partition(" ")[0]] += 1
        match fate:
            case "throttle":
                client.respond(_failure(request, 503, "SlowDown", "please reduce your request rate"))
                return
            case "cut request":
                client.end()
                return
            case "late":
                if is_half:
                    client.end()
                await self._hold_back(self._draw.uniform(FASTEST_LATE, 1.0) * faults.late_s)
        response = await self._ask(request)
        await self._delay(is_response=True)
        if self._is_kept_away(client):
            return
        if fate == "cut response":
            client.respond(response[: len(response) // 2])
            client.end()
        elif fate == "lose" and (is_half or not faults.lose):
            client.end()  # even if the fault is over by now, as no response will follow
        elif fate == "lose":
            client.is_silent = True
        else:
            client.respond(response)

    async def _hold_back(self, seconds: float) -> None:
        self.late += 1
        try:
            await asyncio.sleep(seconds)
        finally:
            self.late -= 1

    def _draw_fate(self, request: Request) -> Fate | None:
        faults = self.way.faults
        shares: Sequence[tuple[float, Fate]] = (
            (faults.throttle, "throttle"),
            (faults.cut / 2, "cut request"),
            (faults.cut / 2, "cut response"),
            (faults.lose, "lose"),
            (faults.late if request.is_write else 0.0, "late"),
        )
        rng = self._draw.random()
        for share, fate in shares:
            if rng < share:
                return fate
            rng -= share
        return None

    def _is_kept_away(self, client: "_Client") -> bool:
        """Return whether there is an outage. If so, reset the client's connection or leave it without a response."""
        outage = self.way.faults.outage
        if outage is not None:
            self.way.done["outage"] += 1
        if outage == "refuses":
            client.end()
        elif outage == "silent":
            client.is_silent = True
        return outage is not None

    async def _ask(self, request: Request) -> bytes:
        """Forward a request to the origin, and return the bytes of the response without its `Connection` header.

        An expired request gets a 403 response instead, and an unreachable origin causes a 500 response.
        """
        signed_at = request.signed_at
        if signed_at is not None and (datetime.now(UTC) - signed_at).total_seconds() > self._lifetime_s:
            self.way.done["refused as old"] += 1
            return _failure(request, 403, "RequestTimeTooSkewed", "the request is too old")
        try:
            for attempt in FLAWS[self.way.flaw].attempts(request.forwarded()):
                response = await _exchange(self.origin, attempt)
                if not response.startswith(b"404", len(b"HTTP/1.1 ")):
                    break
        except (OSError, TimeoutError) as error:
            return _failure(request, 500, "InternalError", f"the origin does not answer: {error}")
        head, _, body = response.partition(b"\r\n\r\n")
        status, *lines = head.split(b"\r\n")
        if code := re.match(rb"\S+ (\d+)", status):
            headers = {name.lower(): value.strip() for name, _, value in (line.partition(b":") for line in lines)}
            self.on_response(self.node, request.key, request.forwarded().headers, Response(int(code[1]), headers, body))
        kept = [line for line in lines if line.partition(b":")[0].lower() != b"connection"]
        return b"\r\n".join([status, *kept]) + b"\r\n\r\n" + body


async def _exchange(address: tuple[str, int], request: StoreRequest) -> bytes:
    """Send a request on a new connection, and return the response's bytes. Raises OSError and TimeoutError."""
    headers = {**request.headers, "connection": "close", "content-length": len(request.body)}
    lines = [f"{request.method} {request.target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    async with asyncio.timeout(RESPONSE_S):
        reader, writer = await asyncio.open_connection(*address)
        try:
            writer.write("\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + request.body)
            return await reader.read(-1)
        finally:
            writer.close()


def _failure(request: Request, status: int, code: str, why: str) -> bytes:
    return _encode(request, s3_error(status, code, why))


def _encode(request: Request, response: Response) -> bytes:
    lines = [f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}".encode()]
    lines += [name + b": " + value for name, value in response.headers.items()]
    return b"\r\n".join(lines) + b"\r\n\r\n" + (b"" if request.method == "HEAD" else response.body)


class _Client(asyncio.Protocol):
    """A connection from the node to the proxy, which carries one request at a time.

    `is_silent` is true if a fault has dropped the response for which the node is waiting.
    """

    def __init__(self, proxy: OriginProxy) -> None:
        self.is_silent = False
        self._proxy = proxy
        self._parser = httptools.HttpRequestParser(self)
        self._request = Request()
        self._transport: asyncio.Transport | None = None
        self._may_write = asyncio.Event()
        self._may_write.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._proxy.joined(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._may_write.set()
        self._proxy.left(self)

    def pause_writing(self) -> None:
        self._may_write.clear()

    def resume_writing(self) -> None:
        self._may_write.set()

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError:
            self.end()

    def on_url(self, url: bytes) -> None:
        self._request.target += url

    def on_header(self, name: bytes, value: bytes) -> None:
        self._request.headers.append((name, value))

    def on_headers_complete(self) -> None:
        self._request.method = self._parser.get_method().decode()
        self._request.target = re.sub(b"^http://[^/]*", b"", self._request.target)  # as it is sent to an HTTP proxy
        expected = any(name.lower() == b"expect" for name, _ in self._request.headers)
        if self._proxy.is_refusing():
            self.end()
        elif expected and self._proxy.way.faults.outage is None:
            self.respond(b"HTTP/1.1 100 Continue\r\n\r\n")

    def on_body(self, body: bytes) -> None:
        self._request.body += body
        if len(self._request.body) > REQUEST_BYTES_MAX:
            self.end()

    def on_message_complete(self) -> None:
        request, self._request = self._request, Request()
        self._proxy.take(request, self)

    def respond(self, response: bytes) -> None:
        """Send the response, if the connection is still open."""
        if self._transport is not None:
            self._transport.write(response)

    async def stream(self, pieces: Iterable[bytes]) -> None:
        """Send pieces as fast as the node reads them, until it disconnects. After the last, reset the connection."""
        for piece in pieces:
            await self._may_write.wait()
            if self._transport is None or self._transport.is_closing():
                return
            self._transport.write(piece)
        self.end()

    def end(self) -> None:
        """Reset the connection."""
        if self._transport is not None:
            reset(self._transport)
