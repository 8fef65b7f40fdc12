"""An HTTP/1.1 connection that can misbehave on purpose: pause in mid-body, or hang up early.

Client libraries offer neither, and some repeat a request on a broken connection, which would falsify the history.
"""

import asyncio
import os
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Final, NamedTuple, cast
from urllib.parse import SplitResult

import httptools

from tracegen.core.errors import Lost, NotSent

CONNECT_S: Final = 5.0
PAUSE_S: Final = 0.2
"""How long a slow body pauses after its first half."""
RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024


class HttpRequest(NamedTuple):
    """`target` is the path and the query, percent-encoded."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes


@dataclass
class HttpResponse:
    """Header names are in lower case."""

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytearray = field(default_factory=bytearray)


async def connect(address: SplitResult) -> "Connection":
    """Open a connection, with TLS for https. Raises NotSent."""
    port, tls = (443, _tls_context(os.environ.get("AWS_CA_BUNDLE"))) if address.scheme == "https" else (80, None)
    try:
        async with asyncio.timeout(CONNECT_S):
            loop = asyncio.get_running_loop()
            return (await loop.create_connection(Connection, address.hostname or "", address.port or port, ssl=tls))[1]
    except OSError as error:
        raise NotSent(str(error) or f"no connection within {CONNECT_S:g} s") from None


@cache
def _tls_context(authorities: str | None) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=authorities)


class Connection(asyncio.Protocol):
    """Carries one request at a time."""

    _transport: asyncio.Transport
    _reader: "_Reader | None" = None

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    async def exchange(self, request: HttpRequest, delivery: str, timeout_s: float) -> HttpResponse:
        """Send a request as `Request.delivery` says, and return the complete response. Raises Lost."""
        reader = self._reader = _Reader(request.method == "HEAD")
        try:
            async with asyncio.timeout(timeout_s):
                await self._send(request, delivery)
                await reader.ended.wait()
        except TimeoutError:
            raise Lost("Timeout") from None
        finally:
            self._reader = None
            # A server that refuses a request may not have read its body, and would take that for the next request.
            if not reader.is_complete or not reader.keeps_alive or (request.body and reader.response.status >= 300):
                self.close()
        if not reader.is_complete:
            raise Lost("ConnectionClosed")
        return reader.response

    def close(self) -> None:
        if self.is_open or self._transport.get_write_buffer_size():
            self._transport.abort()

    async def _send(self, request: HttpRequest, delivery: str) -> None:
        if not self.is_open:
            raise Lost("ConnectionClosed")
        lines = [f"{request.method} {request.target} HTTP/1.1", *map(": ".join, request.headers.items())]
        if request.method in ("PUT", "POST"):
            lines.append(f"Content-Length: {len(request.body)}")
        first = len(request.body) // 2 if delivery in ("slow", "cut") else len(request.body)
        self._transport.write("\r\n".join((*lines, "", "")).encode() + request.body[:first])
        if delivery == "slow":
            await asyncio.sleep(PAUSE_S)
            if self.is_open:
                self._transport.write(request.body[first:])
        elif delivery in ("cut", "unheard"):
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._reader is None or not self._reader.feed(data):
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._reader is not None:
            self._reader.ended.set()


class _Reader:
    """Parses one response. One that only the connection's end delimits is never complete: it may have been cut."""

    def __init__(self, is_head: bool) -> None:
        self.response = HttpResponse()
        self.ended = asyncio.Event()
        self.is_complete = self.keeps_alive = False
        self._is_head = is_head
        self._received_bytes = 0
        self._parser = httptools.HttpResponseParser(self)

    def feed(self, received: bytes) -> bool:
        """False if the bytes are not part of a valid response."""
        self._received_bytes += len(received)
        try:
            self._parser.feed_data(received)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            return False
        return self._received_bytes <= RESPONSE_BYTES_MAX

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise httptools.HttpParserError("a second response")

    def on_header(self, name: bytes, value: bytes) -> None:
        self.response.headers[name.decode("latin-1").lower()] = value.decode("latin-1").strip()

    def on_headers_complete(self) -> None:
        self.response.status = self._parser.get_status_code()
        self.keeps_alive = self._parser.should_keep_alive()
        if self._is_head:
            self.on_message_complete()

    def on_body(self, body: bytes) -> None:
        self.response.body += body

    def on_message_complete(self) -> None:
        if self.response.status >= 200:
            self.is_complete = True
            self.ended.set()
