"""The log of what happens between the clients of one schedule and their bucket.

Each client has a port of its own at the proxy. The store executes one request at a time, so the log has the true order.
The recorder decides nothing: it passes each request to a handler (injection.py).
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

from msgspec.structs import replace

from checker.systems.bucket.log import LIFECYCLE, BucketLog, Event, Execute, GiveUp, Invoke, Request, Return
from checker.systems.bucket.wire import parse_request
from tracegen.backends.origin_responses import s3_error
from tracegen.backends.s3.effects import Execute as Send
from tracegen.backends.s3.messages import (
    BUCKET,
    Message,
    decode,
    is_quiet,
    only_errors,
    reply_of,
    without_quiet,
)
from tracegen.backends.s3.proxy import Connection, Received, S3Proxy
from tracegen.core.calling import describe
from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.systems.application.lane import Lane

REQUESTS_MAX: Final = 20_000
"""The maximum number of requests in one schedule."""


class BucketRecorder:
    """The listeners and the log of one schedule.

    Attributes:
        store_us: The time that clients have waited for the store.
        failure: The first error of the store or of a handler. The log is worthless after such an error.
    """

    def __init__(
        self,
        name: str,
        lane: Lane,
        clock: RunClock,
        handle: Callable[["Exchange"], Awaitable[None]],
    ) -> None:
        self.log = BucketLog(name, is_versioned=lane.is_versioned)
        self.invokes: list[Invoke] = []
        self.store_us = 0
        self.failure: HarnessError | None = None
        self._lane = lane
        self._clock = clock
        self._handle = handle
        self._one_at_a_time = asyncio.Lock()
        self._proxies: list[S3Proxy] = []

    async def listen(self, client: str, tls: ssl.SSLContext | None = None) -> str:
        """Open a port for a client, and return its URL. With `tls`, the port serves HTTPS."""
        self._proxies.append(proxy := S3Proxy(partial(self._serve, client)))
        await proxy.open(tls=tls)
        return "{}://{}:{}".format("https" if tls else "http", *proxy.address)

    async def drain(self) -> None:
        """Close all ports, and wait until the requests that have arrived are handled."""
        for proxy in self._proxies:
            proxy.close()
        if handlers := [handler for proxy in self._proxies for handler in proxy.handlers]:
            await asyncio.wait(handlers)

    def record(self, event: Event) -> None:
        """Append an event to the log, with the current time."""
        self.log.events.append(replace(event, time_us=self._clock.now_us()))

    async def execute(
        self, exchange: "Exchange", alter: Callable[[Message, Send], Awaitable[Response]] | None = None
    ) -> Response:
        """Have the store execute a request, and log its reply. `alter` may execute the request in another way.

        The log needs the id of each delete marker, which a client may later learn from a list. A bucket with versioning
        therefore gets a DeleteObjects without `Quiet`, and only the client's response is reduced to the errors.
        """
        message, hides_deleted = exchange.message, is_quiet(exchange.message)
        if hides_deleted and self._lane.is_versioned:
            message = without_quiet(message)
        async with self._one_at_a_time:
            start_us = self._clock.now_us()
            response = await (alter(exchange.message, self._lane.execute) if alter else self._lane.execute(message))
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

    async def _serve(self, client: str, received: Received, connection: Connection) -> None:
        try:
            message = decode(received.method, received.target, received.headers, bytes(received.body))
        except ValueError:
            connection.respond(s3_error(400, "IncompleteBody"))
            return
        if message is None:
            connection.respond(s3_error(404, "NoSuchBucket", f"Use the bucket '{BUCKET}'."))
            return
        try:
            if len(self.invokes) >= REQUESTS_MAX:
                raise HarnessError(f"the application sent over {REQUESTS_MAX:,} requests in '{self.log.name}'")
            invoke = self._invoke(client, message)
            await self._handle(Exchange(invoke.call, client, invoke.request, message, self, connection))
        except Exception as error:  # Nobody else would see it.
            known = error if isinstance(error, HarnessError) else HarnessError(f"the proxy raised {describe(error)}")
            self.failure = self.failure or known
            connection.reset()


@dataclass
class Exchange:
    """A request whose client is waiting. A handler must end it with one of `respond`, `truncate` and `disconnect`.

    If `fault` is set, the next event of the request is logged as the effect of that fault.
    """

    call: int
    client: str
    request: Request
    message: Message
    _recorder: BucketRecorder
    _connection: Connection
    fault: str = ""

    @property
    def is_connected(self) -> bool:
        """Whether the client still waits for the response."""
        return self._connection.is_open

    def take_fault(self) -> str:
        """Return the attribute `fault`, and clear it."""
        fault, self.fault = self.fault, ""
        return fault

    def respond(self, response: Response, *, is_error: bool = False) -> None:
        """Send a response. If `is_error` is true, the response is an injected error, and not the store's."""
        if not self.is_connected:
            self.disconnect("timeout")
            return
        reply = reply_of(self.request, response)
        event = GiveUp(self.call, "error", reply) if is_error else Return(self.call, reply)
        self._recorder.record(replace(event, fault=self.take_fault()))
        self._connection.respond(response)

    def truncate(self, response: Response) -> None:
        """Send a response's headers and the first half of its body, and close the connection."""
        self._recorder.record(GiveUp(self.call, "truncated", fault=self.take_fault()))
        self._connection.truncate(response)

    def disconnect(self, cause: Literal["reset", "timeout", "killed"]) -> None:
        """Reset the connection without any response."""
        self._recorder.record(GiveUp(self.call, cause, fault=self.take_fault()))
        self._connection.reset()
