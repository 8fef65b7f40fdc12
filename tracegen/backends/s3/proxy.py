"""The HTTP side of the S3 proxy: a listener that reads whole requests, and the ways in which an answer can go wrong.

The proxy decides nothing. It passes each request to a handler, which chooses a fault and asks the store. `tracegen app`
chooses by a schedule, and a node's route to its origin at random (origin_proxy.py). A handler survives the client that
sent its request, so a delayed request may arrive when nobody waits for it any more.
"""

import asyncio
import re
import ssl
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, field
from email.utils import formatdate
from functools import partial
from http.client import responses
from typing import Final, cast

import httptools

from tracegen.backends.proxy import HOST, reset, shrink_buffer
from tracegen.core.bandwidth import PIECE_BYTES, SharedLink, in_pieces
from tracegen.core.cluster import Response

REQUEST_BYTES_MAX: Final = 5 * 2**30
"""The size of the largest request body, as in S3."""
_OF_A_HOP: Final = ("connection", "keep-alive", "expect", "transfer-encoding")


@dataclass
class Received:
    """An HTTP request. The names of `headers` are in lower case, and those that concern only this hop are left out."""

    method: str = ""
    target: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytearray = field(default_factory=bytearray)


class S3Proxy:
    """A port at which S3 clients connect.

    Args:
        handle: Answers a request over its connection, or ends the connection. It runs as a task of its own.
        admits: Returns whether the proxy accepts a new connection, or the headers of a request. If not, it resets.
        link: Returns the limited link that the connections' bytes must cross at present, if any.

    Attributes:
        address: The host and port, which `open` sets.
        handlers: The tasks of the requests that are being handled.
    """

    def __init__(
        self,
        handle: Callable[[Received, "Connection"], Coroutine[None, None, None]],
        admits: Callable[[], bool] = lambda: True,
        link: Callable[[], SharedLink | None] = lambda: None,
    ) -> None:
        self.handle, self.admits, self.link = handle, admits, link
        self.address = ("", 0)
        self.connections: set[Connection] = set()
        self.handlers: set[asyncio.Task[None]] = set()
        self.is_closed = False
        self._server: asyncio.Server | None = None

    async def open(self, host: str = HOST, tls: ssl.SSLContext | None = None) -> None:
        """Start to listen on a free port of the local IP address `host`. With `tls`, the port serves HTTPS."""
        self._server = await asyncio.get_running_loop().create_server(lambda: Connection(self), host, 0, ssl=tls)
        self.address = self._server.sockets[0].getsockname()[:2]

    def close(self) -> None:
        """Stop listening, and reset all connections. The handlers go on, but no further one starts."""
        self.is_closed = True
        if self._server is not None:
            self._server.close()
        for connection in tuple(self.connections):
            connection.reset()


class Connection(asyncio.Protocol):
    """A client's connection, which carries one request at a time. Whatever is sent after its end is dropped.

    A handler sets `is_silent` if it leaves the client without a response.
    """

    def __init__(self, proxy: S3Proxy) -> None:
        self.is_silent = False
        self._proxy = proxy
        self._parser = httptools.HttpRequestParser(self)
        self._request = Received()
        self._is_head = False
        self._keeps_alive = True
        self._link: SharedLink | None = None
        self._transport: asyncio.Transport
        self._may_write = asyncio.Event()
        self._may_write.set()

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    def respond(self, response: Response) -> None:
        """Send a response."""
        self._write(self._encoded(response, len(response.body)))
        if not self._keeps_alive:
            self._after_writes(self._transport.close)

    def truncate(self, response: Response) -> None:
        """Send a response's headers and the first half of its body, and close the connection."""
        self._write(self._encoded(response, len(response.body) // 2))
        self._after_writes(self._transport.close)

    async def stream(self, response: Response, more: Iterable[bytes]) -> None:
        """Send a response with its own Content-Length, then more pieces as fast as the client reads, and then reset."""
        self._write(_head(response.status, response.headers) + response.body)
        for piece in more:
            written = asyncio.Event()
            self._after_writes(written.set)
            await written.wait()
            await self._may_write.wait()
            if not self.is_open:
                return
            self._write(piece)
        self.reset()

    def reset(self) -> None:
        """Break the connection."""
        reset(self._transport)

    def _encoded(self, response: Response, size_bytes: int) -> bytes:
        if self._is_head:
            return _head(response.status, response.headers)
        headers = response.headers | {b"content-length": b"%d" % len(response.body)}
        return _head(response.status, headers) + response.body[:size_bytes]

    def _current_link(self) -> SharedLink | None:
        link = self._proxy.link()
        if link is not self._link and self._link is not None:
            self._link.lift()  # so that no later byte overtakes those that it still holds
        elif link is not self._link:
            shrink_buffer(self._transport)
        self._link = link
        return link

    def _write(self, content: bytes) -> None:
        if self.is_open and (link := self._current_link()):
            for piece in in_pieces(content):
                link.down.send(self, len(piece), partial(self._write_now, piece))
        else:
            self._write_now(content)

    def _write_now(self, content: bytes) -> None:
        if self.is_open:
            self._transport.write(content)

    def _after_writes(self, step: Callable[[], None]) -> None:
        if self._link and self.is_open:
            self._link.down.send(self, 0, step)
        else:
            step()

    def _parse(self, content: bytes) -> None:
        try:
            if self.is_open:
                self._parser.feed_data(content)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self.reset()

    # -- for asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._proxy.connections.add(self)
        if self._proxy.is_closed or not self._proxy.admits():  # It may have been accepted just before the closing.
            self.reset()

    def connection_lost(self, exc: Exception | None) -> None:
        self._may_write.set()
        self._proxy.connections.discard(self)
        if self._link:
            self._link.up.drop(self)
            self._link.down.drop(self)

    def pause_writing(self) -> None:
        self._may_write.clear()

    def resume_writing(self) -> None:
        self._may_write.set()

    def data_received(self, data: bytes) -> None:
        if (link := self._current_link()) is None:
            self._parse(data)
            return
        self._transport.pause_reading()
        link.up.send(self, max(len(data) - PIECE_BYTES, 0), self._transport.resume_reading)  # before the link is idle
        link.up.send(self, min(len(data), PIECE_BYTES), partial(self._parse, data))

    # -- for the parser

    def on_url(self, url: bytes) -> None:
        self._request.target += url.decode(errors="surrogateescape")

    def on_header(self, name: bytes, value: bytes) -> None:
        self._request.headers[name.decode().lower()] = value.decode(errors="surrogateescape")

    def on_headers_complete(self) -> None:
        request = self._request
        request.method = self._parser.get_method().decode()
        request.target = re.sub("^http://[^/]*", "", request.target)  # as it is sent to an HTTP proxy
        self._is_head, self._keeps_alive = request.method == "HEAD", self._parser.should_keep_alive()
        if not self._proxy.admits():
            self.reset()
        elif "expect" in request.headers:
            self._write(b"HTTP/1.1 100 Continue\r\n\r\n")
        request.headers = {name: value for name, value in request.headers.items() if name not in _OF_A_HOP}

    def on_body(self, body: bytes) -> None:
        self._request.body += body
        if len(self._request.body) > REQUEST_BYTES_MAX:
            self.reset()

    def on_message_complete(self) -> None:
        request, self._request = self._request, Received()
        if self.is_open:
            task = asyncio.get_running_loop().create_task(self._proxy.handle(request, self))
            self._proxy.handlers.add(task)
            task.add_done_callback(self._proxy.handlers.discard)


def _head(status: int, headers: dict[bytes, bytes]) -> bytes:
    lines = [f"HTTP/1.1 {status} {responses.get(status, '')}".encode()]
    for name, value in ({b"date": formatdate(usegmt=True).encode()} | headers).items():
        # Only the names of metadata are in lower case at Amazon, and simple clients rely on "ETag".
        if name.decode() not in _OF_A_HOP:
            lines.append((b"ETag" if name == b"etag" else name if name[:2] == b"x-" else name.title()) + b": " + value)
    return b"\r\n".join(lines) + b"\r\n\r\n"
