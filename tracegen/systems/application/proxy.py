"""The S3 endpoints that clients see during one schedule, and the log of what happens there.

Each client has a port of its own. The store executes one request at a time, so the log has the true order. The proxy
decides nothing: it passes each request to a handler (injection.py).
"""

import asyncio
import socket
import ssl
import struct
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

from aiohttp import web
from msgspec.structs import replace

from checker.bucket.log import LIFECYCLE, BucketLog, Event, Execute, GiveUp, Invoke, Request, Return
from checker.bucket.wire import parse_request
from tracegen.backends.origin_responses import s3_error
from tracegen.core.calling import describe
from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.messages import (
    BUCKET,
    Message,
    decode,
    headers_of,
    is_quiet,
    only_errors,
    reply_of,
    without_quiet,
)

REQUESTS_MAX: Final = 20_000
"""The maximum number of requests in one schedule."""
_HOP_BY_HOP: Final = ("connection", "keep-alive", "transfer-encoding")


class Proxy:
    """The listeners and the log of one schedule.

    Attributes:
        store_us: The time that clients have waited for the store.
        failure: The first error of the store or of a handler. The log is worthless after such an error.
    """

    def __init__(self, name: str, lane: Lane, clock: RunClock, handle: Callable[["Exchange"], Awaitable[None]]) -> None:
        self.log = BucketLog(name, is_versioned=lane.is_versioned)
        self.invokes: list[Invoke] = []
        self.store_us = 0
        self.failure: HarnessError | None = None
        self._lane = lane
        self._clock = clock
        self._handle = handle
        self._one_at_a_time = asyncio.Lock()
        self._listeners: dict[str, tuple[asyncio.Server, web.Server]] = {}
        self._handlers: set[asyncio.Future[None]] = set()

    async def listen(self, client: str, tls: ssl.SSLContext | None = None) -> str:
        """Open a port for a client, and return its URL. With `tls`, the port serves HTTPS."""
        server = web.Server(partial(self._serve, client), access_log=None, auto_decompress=False)
        listener = await asyncio.get_running_loop().create_server(server, "127.0.0.1", 0, ssl=tls)
        self._listeners[client] = listener, server
        return f"{'https' if tls else 'http'}://127.0.0.1:{listener.sockets[0].getsockname()[1]}"

    async def drain(self) -> None:
        """Close all ports, and wait until the requests that have arrived are handled."""
        listeners, self._listeners = self._listeners, {}
        for listener, server in listeners.values():
            listener.close()
            for connection in server.connections:
                connection.force_close()
        if self._handlers:
            await asyncio.wait(self._handlers)

    def record(self, event: Event) -> None:
        """Append an event to the log, with the current time."""
        self.log.events.append(replace(event, time_us=self._clock.now_us()))

    async def execute(
        self, exchange: "Exchange", send: Callable[[Lane], Awaitable[Response]] | None = None
    ) -> Response:
        """Have the store execute a request, and log its reply. `send` may execute the request in another way.

        The log needs the id of each delete marker, which a client may later learn from a list. A bucket with versioning
        therefore gets a DeleteObjects without `Quiet`, and only the client's response is reduced to the errors.
        """
        message, hides_deleted = exchange.message, is_quiet(exchange.message)
        if hides_deleted and self._lane.is_versioned:
            message = without_quiet(message)
        async with self._one_at_a_time:
            start_us = self._clock.now_us()
            response = await (send(self._lane) if send else self._lane.execute(message))
            self.record(Execute(exchange.call, reply_of(exchange.request, response), fault=exchange.take_fault()))
            self.store_us += self._clock.now_us() - start_us
        return only_errors(response) if hides_deleted else response

    async def abort_upload(self, request: Request, fault: str) -> bool:
        """Abort the upload of a request as a lifecycle rule does, log that, and return whether the store has agreed."""
        message = Message("DELETE", request.key, {"uploadId": request.upload})
        invoke = self._invoke(LIFECYCLE, message)
        async with self._one_at_a_time:
            reply = reply_of(invoke.request, await self._lane.execute(message))
            self.record(Execute(invoke.call, reply, fault=fault))
        self.record(Return(invoke.call, reply))
        return reply.is_ok

    def _invoke(self, client: str, message: Message) -> Invoke:
        invoke = Invoke(len(self.invokes) + 1, client, parse_request(*message), time_us=self._clock.now_us())
        self.log.events.append(invoke)
        self.invokes.append(invoke)
        return invoke

    async def _serve(self, client: str, http: web.BaseRequest) -> web.StreamResponse:
        try:
            if http.headers.get("expect", "").lower() == "100-continue":
                await http.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            message = decode(http.method, http.raw_path, http.headers, await http.content.read())
        except (ConnectionError, ValueError, web.RequestPayloadError):
            return web.Response(status=400, body=s3_error(400, "IncompleteBody").body)
        if message is None or client not in self._listeners:
            return web.Response(status=404, body=s3_error(404, "NoSuchBucket", f"Use the bucket '{BUCKET}'.").body)
        stream = web.StreamResponse()
        handler = asyncio.create_task(self._admit(client, message, http, stream))
        self._handlers.add(handler)
        await asyncio.shield(handler)
        return stream

    async def _admit(self, client: str, message: Message, http: web.BaseRequest, stream: web.StreamResponse) -> None:
        try:
            if len(self.invokes) >= REQUESTS_MAX:
                raise HarnessError(f"the application sent over {REQUESTS_MAX:,} requests in '{self.log.name}'")
            invoke = self._invoke(client, message)
            await self._handle(Exchange(invoke.call, client, invoke.request, message, self, http, stream))
        except Exception as error:  # aiohttp would answer 500, which the log would not show
            known = error if isinstance(error, HarnessError) else HarnessError(f"the proxy raised {describe(error)}")
            self.failure = self.failure or known
            if http.transport:
                http.transport.abort()


@dataclass
class Exchange:
    """A request whose client is waiting. A handler must end it with one of `respond`, `truncate` and `disconnect`.

    If `fault` is set, the next event of the request is logged as the effect of that fault.
    """

    call: int
    client: str
    request: Request
    message: Message
    _proxy: Proxy
    _http: web.BaseRequest
    _stream: web.StreamResponse
    fault: str = ""

    @property
    def is_connected(self) -> bool:
        """Whether the client still waits for the response."""
        return self._http.transport is not None and not self._http.transport.is_closing()

    def take_fault(self) -> str:
        """Return the attribute `fault`, and clear it."""
        fault, self.fault = self.fault, ""
        return fault

    async def respond(self, response: Response, *, is_error: bool = False) -> None:
        """Send a response. If `is_error` is true, the response is an injected error, and not the store's."""
        if not self.is_connected:
            self.disconnect("timeout")
            return
        reply = reply_of(self.request, response)
        event = GiveUp(self.call, "error", reply) if is_error else Return(self.call, reply)
        self._proxy.record(replace(event, fault=self.take_fault()))
        await self._write(response, len(response.body))

    async def truncate(self, response: Response) -> None:
        """Send a response's headers and the first half of its body, and close the connection."""
        self._proxy.record(GiveUp(self.call, "truncated", fault=self.take_fault()))
        await self._write(response, len(response.body) // 2)
        if self._http.transport:
            self._http.transport.close()

    def disconnect(self, cause: Literal["reset", "timeout", "killed"]) -> None:
        """Reset the connection without any response."""
        self._proxy.record(GiveUp(self.call, cause, fault=self.take_fault()))
        if self.is_connected and (transport := self._http.transport):
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            transport.abort()

    async def _write(self, response: Response, size_bytes: int) -> None:
        stream, has_body = self._stream, self.message.method != "HEAD"
        stream.set_status(response.status)
        # Only the names of metadata are in lower case at Amazon, and simple clients rely on "ETag".
        for name, value in headers_of(response).items():
            if name not in _HOP_BY_HOP:
                stream.headers["ETag" if name == "etag" else name if name.startswith("x-") else name.title()] = value
        if has_body:
            stream.content_length = len(response.body)
        with suppress(ConnectionError):
            await stream.prepare(self._http)
            await stream.write_eof(response.body[:size_bytes] if has_body else b"")
