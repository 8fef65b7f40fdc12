"""The harness's HTTP/1.1 connection: persistent, one request at a time, parsed by httptools.

Client libraries cost CPU time that the cluster needs, cannot pause in mid-body or hang up early, and may repeat a
request, which would falsify the history. Errors state exactly what the history needs: the request was certainly never
sent (NotSent), or may have arrived (Lost).
"""

import asyncio
import math
import ssl
from collections.abc import Sequence
from typing import Final, cast

import httptools

from tracegen.core.cluster import Response
from tracegen.core.errors import Lost, NotSent

PAUSE_S: Final = 0.2
"""The length of the pause in the middle of a body that is sent with the delivery "slow"."""


class HttpConnection:
    """A persistent HTTP/1.1 connection that connects on demand, and never repeats a request.

    It implements `Connection`, and carries one request at a time.

    Args:
        tls: The TLS context, or None for plain HTTP.
        is_wary: Whether to distrust the server. Connecting is then limited to `CONNECT_S`, and a response to
            `RESPONSE_BYTES_MAX`. The connection is also closed after a refused upload, because the server may take the
            unread body for the next request.
    """

    CONNECT_S: Final = 5.0
    RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None = None, *, is_wary: bool = False) -> None:
        self.address = f"{host}:{port}"
        self._host = host
        self._port = port
        self._tls = tls
        self._is_wary = is_wary
        self._stream: _Stream | None = None

    async def request(
        self,
        method: str,
        target: str,
        headers: Sequence[tuple[str, str]],
        body: bytes | None,
        deadline_s: float,
        delivery: str = "",
    ) -> Response:
        """Send one request, connecting first if necessary, and return the response, whatever its status.

        Args:
            target: The path and the query, already URL-encoded.
            headers: The (name, value) pairs. `host` is added unless it is given in lower case.
            body: The body, for which `content-length` is added, or None for no body.
            deadline_s: The number of seconds for the whole request, including the time to connect.
            delivery: A deliberate disturbance. "slow" pauses in the middle of the body, "cut" closes the connection
                there, and "unheard" closes it after the body. Any other value sends the request normally.

        Raises:
            NotSent: There was no connection, so the server certainly never got the request.
            Lost: No complete, valid response came in time. The server may have executed the request, or may do so
                later.
        """
        end_s = asyncio.get_running_loop().time() + deadline_s
        stream = await self._connected(min(deadline_s, self.CONNECT_S) if self._is_wary else deadline_s)
        reader = stream.reader = _Reader(method == "HEAD", self.RESPONSE_BYTES_MAX if self._is_wary else math.inf)
        try:
            async with asyncio.timeout_at(end_s):
                await stream.send(self._head(method, target, headers, body), body or b"", delivery)
                await reader.ended.wait()
        except TimeoutError:
            raise Lost(f"no response within {deadline_s:g} s") from None
        finally:
            stream.reader = None
            if not reader.is_complete or not reader.keeps_alive or (self._is_wary and body and reader.status >= 300):
                self.close()
        is_event_stream = reader.headers.get(b"content-type") == b"text/event-stream"  # it ends with its connection
        if not reader.is_complete and not is_event_stream:
            raise Lost("the connection broke")
        return Response(reader.status, reader.headers, b"".join(reader.body))

    def close(self) -> None:
        """Abort the TCP connection, if there is one. A later request connects again."""
        if self._stream is not None:
            self._stream.close()

    async def _connected(self, timeout_s: float) -> "_Stream":
        if self._stream is None or not self._stream.is_open:
            try:
                async with asyncio.timeout(timeout_s):
                    loop = asyncio.get_running_loop()
                    _, self._stream = await loop.create_connection(_Stream, self._host, self._port, ssl=self._tls)
            except OSError as error:
                raise NotSent(str(error) or f"no connection within {timeout_s:g} s") from None
        if not self._stream.is_open:
            raise NotSent("the connection broke before anything was sent")
        return self._stream

    def _head(self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None) -> bytes:
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers)]
        if all(name != "host" for name, _ in headers):
            lines.insert(1, f"host: {self.address}")
        if body is not None:
            lines.append(f"content-length: {len(body)}")
        return "\r\n".join((*lines, "", "")).encode()


class _Stream(asyncio.Protocol):
    """A TCP connection that feeds received bytes to the current request, and closes if there is none."""

    _transport: asyncio.Transport
    reader: "_Reader | None" = None

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    async def send(self, head: bytes, body: bytes, delivery: str) -> None:
        first = len(body) // 2 if delivery in ("slow", "cut") else len(body)
        self._transport.write(head + body[:first])
        if delivery == "slow":
            await asyncio.sleep(PAUSE_S)
            if self.is_open:
                self._transport.write(body[first:])
        elif delivery in ("cut", "unheard"):
            self._transport.close()

    def close(self) -> None:
        if self.is_open or self._transport.get_write_buffer_size():
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self.reader is None or not self.reader.feed(data):
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.reader is not None:
            self.reader.ended.set()


class _Reader:
    """The parser of one HTTP response.

    A response that only the end of the connection delimits never counts as complete, because it may have been cut
    short.
    """

    def __init__(self, is_head: bool, bytes_max: float) -> None:
        self.status = 0
        self.headers: dict[bytes, bytes] = {}
        self.body: list[bytes] = []
        self.ended = asyncio.Event()
        self.is_complete = self.keeps_alive = False
        self._is_head = is_head
        self._bytes_left = bytes_max
        self._parser = httptools.HttpResponseParser(self)

    def feed(self, received: bytes) -> bool:
        """Parse received bytes, and return whether the response is still valid and within the size limit."""
        self._bytes_left -= len(received)
        try:
            self._parser.feed_data(received)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            return False
        return self._bytes_left >= 0

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise httptools.HttpParserError("a second response")

    def on_header(self, name: bytes, value: bytes) -> None:
        self.headers[name.lower()] = value.strip()

    def on_headers_complete(self) -> None:
        self.status = self._parser.get_status_code()
        self.keeps_alive = self._parser.should_keep_alive()
        if self._is_head:
            self.on_message_complete()

    def on_body(self, body: bytes) -> None:
        self.body.append(body)

    def on_message_complete(self) -> None:
        if self.status >= 200:
            self.is_complete = True
            self.ended.set()
