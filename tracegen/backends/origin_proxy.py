"""A real node's route to its origin: the handler behind an `S3Proxy` that draws a fault for each request.

Each request is forwarded on a connection of its own, so it survives the node that sent it.
"""

import asyncio
import random
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import partial
from typing import Final

from tracegen.backends.origin_flaws import FLAWS, StoreRequest
from tracegen.backends.origin_responses import EndlessResponse, padding, s3_error
from tracegen.backends.proxy import HOST
from tracegen.backends.s3.effects import draw_fault, error_of, made_up, response_under
from tracegen.backends.s3.messages import Message, in_place_of, message_of
from tracegen.backends.s3.proxy import Connection, Received, S3Proxy
from tracegen.clients.http import HttpConnection
from tracegen.core.cluster import OriginRoute, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.faults.s3 import ALL_FAULTS, FASTEST_LATE

RESPONSE_S: Final = 60.0


class OriginProxy:
    """The route from one node to its origin, the S3 store behind the cluster.

    Args:
        node: The node's name.
        origin: The host and port of the real origin.
        way: The faults that currently apply, and the counts of their effects.
        request_lifetime_s: The age of a signature after which a request is refused, as by S3 after 15 minutes.
        seed: The seed for choosing the requests that faults affect.

    Attributes:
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
        self.origin = origin
        self.listener = S3Proxy(self._handle, self._admits, lambda: self.way.faults.link)
        self._lifetime_s = request_lifetime_s
        self._draw = random.Random(f"{seed}/archive/{node}")

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the node must use as its origin, after `open`."""
        return self.listener.address

    async def open(self, host: str = HOST) -> None:
        """Start to listen on a free port of the local IP address `host`."""
        await self.listener.open(host)

    async def close(self) -> None:
        """Stop listening, and drop all connections and requests in flight."""
        self.listener.close()
        for task in self.listener.handlers:
            task.cancel()
        await asyncio.gather(*self.listener.handlers, return_exceptions=True)

    def break_connections(self, *, only_silent: bool = False) -> None:
        """Reset the node's connections to the proxy.

        If `only_silent` is true, reset only the connections that wait for a response that will never come.
        """
        for client in tuple(self.listener.connections):
            if client.is_silent or not only_silent:
                client.reset()

    def _admits(self) -> bool:
        is_refusing = self.way.faults.outage == "refuses"
        self.way.done["outage"] += is_refusing
        return not is_refusing

    async def _handle(self, received: Received, client: Connection) -> None:
        request = StoreRequest(received.method, received.target, received.headers, bytes(received.body))
        faults, message = self.way.faults, message_of(request)
        await self._delay(is_response=False)
        if self._is_kept_away(client):
            return
        if faults.refuses(message.key):
            self.way.done["refuse"] += 1
            client.respond(error_of(ALL_FAULTS["denied"]))
            return
        fault = draw_fault(self.way, self._draw, message)
        if fault and (response := made_up(fault, self._draw, message)):
            if isinstance(response, EndlessResponse) and request.method != "HEAD":
                await client.stream(response, padding(self.way))
            else:
                client.respond(response)
            return
        if fault and fault.effect == "reset" and not fault.is_applied:
            client.reset()
            return
        if fault and fault.effect == "late":
            if self._draw.random() < 0.5:
                client.reset()
            await self._hold_back(self._draw.uniform(FASTEST_LATE, 1.0) * faults.late_s)
        response = await response_under(fault, message, partial(self._ask, request))
        await self._delay(is_response=True)
        if self._is_kept_away(client):
            return
        match fault.effect if fault else None:
            case "timeout" if faults.lose:
                client.is_silent = True
            case "reset" | "timeout":  # A fault that is over by now would not end the silence.
                client.reset()
            case "truncate":
                client.truncate(response)
            case _:
                client.respond(response)

    async def _delay(self, *, is_response: bool) -> None:
        faults = self.way.faults
        if faults.link:
            await asyncio.sleep(faults.link.round_trip_s / 2)
        if faults.slow_s and faults.slows_responses == is_response:
            self.way.done["slow"] += 1
            await asyncio.sleep(faults.slow_s + self._draw.uniform(0, faults.slow_jitter_s))

    async def _hold_back(self, seconds: float) -> None:
        self.late += 1
        try:
            await asyncio.sleep(seconds)
        finally:
            self.late -= 1

    def _is_kept_away(self, client: Connection) -> bool:
        """Return whether there is an outage. If so, reset the client's connection or leave it without a response."""
        outage = self.way.faults.outage
        if outage is not None:
            self.way.done["outage"] += 1
        if outage == "refuses":
            client.reset()
        elif outage == "silent":
            client.is_silent = True
        return outage is not None

    async def _ask(self, received: StoreRequest, message: Message) -> Response:
        """Send the origin a message in place of the received request, and return the response.

        An expired request gets a 403 response instead, and an unreachable origin causes a 500 response.
        """
        if _age_s(received) > self._lifetime_s:
            self.way.done["refused as old"] += 1
            return s3_error(403, "RequestTimeTooSkewed", "the request is too old")
        request = in_place_of(received, message)
        try:
            for attempt in FLAWS[self.way.flaw].attempts(request):
                response = await _exchange(self.origin, attempt)
                if response.status != 404:
                    break
        except (Lost, NotSent) as error:
            return s3_error(500, "InternalError", f"the origin does not answer: {error}")
        self.on_response(self.node, message.key, request.headers, response)
        return response


def _age_s(request: StoreRequest) -> float:
    """Return the time since a request was signed, or 0 without a valid `x-amz-date` header."""
    try:
        signed_at = datetime.strptime(request.headers.get("x-amz-date", ""), "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except ValueError:
        return 0.0
    return (datetime.now(UTC) - signed_at).total_seconds()


async def _exchange(address: tuple[str, int], request: StoreRequest) -> Response:
    """Send a request on a new connection, and return the response. Raises NotSent and Lost."""
    headers = [(name, value) for name, value in request.headers.items() if name != "content-length"]
    connection = HttpConnection(*address)
    try:
        return await connection.request(request.method, request.target, headers, request.body, RESPONSE_S)
    finally:
        connection.close()
