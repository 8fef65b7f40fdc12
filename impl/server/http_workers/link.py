"""The calls that an HTTP worker makes to its node. Each call identifies the client request that it serves."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Final, TypeVar

from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request, Response
from impl.base.errors import AmberioError
from impl.base.request_scope import SCOPE, ClientWatch
from impl.base.requester import ARRIVAL, CLIENT, CLIENT_REQUEST, Arrival, note_miss
from impl.server.http_workers import messages
from impl.server.http_workers.channel import Call, Channel, Piece
from impl.server.http_workers.messages import Caller, ResponseHead, ToNode, decoder, encode

T = TypeVar("T")
_NO_ARRIVAL: Final = Arrival(0)


class NodeLink:
    """An HTTP worker's client for calling its node on behalf of the current request.

    An error in the node is raised again in the worker.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel

    def begin(self, message: ToNode) -> Call:
        """Send a message to the node, and return the new call without waiting. The result may be ignored."""
        client, arrival, named = CLIENT.get(), ARRIVAL.get() or _NO_ARRIVAL, CLIENT_REQUEST.get()
        name = "" if named is None or named.is_finished else named.id
        caller = Caller(
            client.address,
            client.account,
            client.origin,
            arrival.at_ms,
            arrival.method,
            arrival.reads_all,
            arrival.max_age_s,
            arrival.list_began_ms,
            name,
            arrival.copy_target,
        )
        return self._channel.begin(encode((caller, message)))

    async def ask(self, message: ToNode, kind: type[T]) -> T:
        """Call the node, and return its result decoded as the type `kind`."""
        call = self.begin(message)
        watch = _watch(call)
        try:
            result: T = decoder(kind)(await call.result())
            return result
        finally:
            watch.end()
            if call.has_missed:
                note_miss()

    async def stream(self, message: ToNode) -> AsyncGenerator[Piece, None]:
        """Call the node, and yield the pieces that it streams in response."""
        call = self.begin(message)
        watch = _watch(call)
        try:
            while piece := await call.read():
                if call.has_missed:
                    note_miss()
                yield piece
        finally:
            watch.end()
            call.close()

    async def forward(self, request: Request) -> Response:
        """Forward a whole HTTP request to the node, and return the node's response."""
        body = request.body
        call = self.begin(_forward(request))
        sending = asyncio.create_task(_send_body(call, body)) if isinstance(body, BodyStream) else None
        watch = _watch(call)
        try:
            head: ResponseHead = decoder(ResponseHead)(await call.read())
        except BaseException:
            call.close()
            raise
        finally:
            watch.end()
            if sending is not None:
                sending.cancel()
        request.operation, request.error_code = head.operation, head.error_code
        request.keep_alive &= head.keep_alive
        return Response(head.status, head.headers, _rest_of(call) if head.body is None else head.body, head.length)


def _forward(request: Request) -> messages.Forward:
    body = request.body
    return messages.Forward(
        request.method,
        request.path,
        request.query,
        request.headers,
        request.request_id,
        request.received_ms,
        request.version,
        request.source_ip,
        request.is_tls,
        request.tls_version,
        *((body, len(body)) if isinstance(body, bytes) else (None, body.size_bytes)),
    )


async def _send_body(call: Call, body: BodyStream) -> None:
    try:
        while await call.is_wanted():
            await call.write(piece := await body.read())
            if not piece:
                return
    except AmberioError as error:
        call.fail(error)


async def _rest_of(call: Call) -> AsyncGenerator[Piece, None]:
    watch = _watch(call)
    try:
        while piece := await call.read():
            yield piece
    finally:
        watch.end()
        call.close()


def _watch(call: Call) -> ClientWatch:
    """Notify the node if the client of a long call leaves, so that it can end a job or a wait for an origin."""
    scope = SCOPE.get()
    return ClientWatch(lambda: scope is not None and scope.is_cancelled, call.cancel)
