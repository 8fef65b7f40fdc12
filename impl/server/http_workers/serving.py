"""Executes the calls of HTTP workers in the node, each in the context of the client request that caused it."""

import asyncio
import pickle
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from functools import partial
from typing import cast

from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request, Response, respond_to
from impl.api.http.router import Router
from impl.base.errors import AmberioError, Overloaded
from impl.base.request_scope import request_scope
from impl.base.requester import ARRIVAL, CLIENT, CLIENT_REQUEST, Arrival, Client, ClientRequest
from impl.job_processes.frames import pickled
from impl.node.interface import Written
from impl.server.http_workers import messages
from impl.server.http_workers.channel import Call, NodeNeeded, Piece
from impl.server.http_workers.messages import (
    RELEASES,
    SUBLEASE_S,
    Caller,
    Configuration,
    ResponseHead,
    ToNode,
    decoder,
    encode,
)
from impl.server.server import Server
from impl.storage.engines import ENGINES


class WorkerCalls:
    """The node's handler of the calls from its HTTP workers.

    Forwarded requests are served by `router`, the node's own router for clients, and are counted in `forwarded`.
    """

    def __init__(
        self, server: Server, router: Router, counters: memoryview, configuration: Callable[[], Configuration]
    ) -> None:
        self._server = server
        self._node = server.node
        self._router = router
        self._counters = counters
        self._configuration = configuration
        self._decode = decoder(tuple[Caller, ToNode])
        self.forwarded = 0

    async def serve(self, call: Call, encoded: Piece) -> Piece:
        """Execute a worker's encoded call, and return the encoded result. This implements `channel.Serve`."""
        caller, message = self._decode(encoded)
        CLIENT.set(Client(caller.address, caller.account, caller.origin))
        arrival = Arrival(caller.arrived_ms, caller.method, caller.reads_all, caller.max_age_s, caller.list_began_ms)
        ARRIVAL.set(arrival)
        arrival.on_miss, arrival.copy_target = (call.note_miss,), caller.copy_target
        if named := ClientRequest(caller.client_request_id) if caller.client_request_id else None:
            CLIENT_REQUEST.set(named)
        try:
            with request_scope(self._router.frontend.documents, call):
                result = await self._execute(call, message)
        finally:
            arrival.at_ms = 0
            if named is not None:
                named.is_finished = True
        return result if isinstance(result, bytes) else encode(result)

    async def _execute(self, call: Call, message: ToNode) -> object:
        node, cache = self._node, self._server.origins.cache
        match message:
            case messages.ReadHead():
                return await node.head(message.path)
            case messages.LookUpShared():
                return await cache.shared(message.bucket, message.origin).lookup(
                    message.key, message.wanted, message.max_age_s, needs_checksum=message.needs_checksum
                )
            case messages.Write() | messages.Delete() | messages.Mark():
                return await self._change(message)
            case messages.Forward():
                self.forwarded += 1
                return await _Forwarded(self._router, call, message).serve()
            case messages.LocatePart():
                return self._locate(message)
            case messages.ReadLeased():
                return await self._leased(message.path)
            case messages.ListObjects():
                return await node.list_objects(message.prefix, message.limit, message.after, message.is_grouped)
            case messages.ReadBody():
                await _stream(call, node.body(message.path, message.head, message.start, message.end))
            case messages.ReadShared():
                shared = cache.shared(message.bucket, message.origin)
                await _stream(call, shared.read(message.key, message.found, message.start, message.stop))
            case messages.Audit():
                await self._server.audit_log.add(message.events)
            case messages.LogAccess():
                self._server.services.access_logs.add(pickle.loads(message.bucket), message.line)
            case messages.CheckSite():
                return not await self._server.replacement.is_replaced()
            case messages.GetConfiguration():
                return pickled(self._configuration())
        return b""

    async def _leased(self, path: str) -> messages.Leased:
        """Read a head, and return it with the time for which a worker may cache it.

        Raises:
            NodeNeeded: The path is in the log tier, and only the node has the log's viewpoint. Every request reads its
                bucket first, so all requests for logged buckets are forwarded at this point.
        """
        if self._node.is_logged(path):
            raise NodeNeeded
        head = await self._node.head(path)
        head, valid_s = self._server.runtime.leases.held(path) or (head, 0.0)
        return messages.Leased(head, min(valid_s, SUBLEASE_S), self._counters[RELEASES])

    def _locate(self, part: messages.LocatePart) -> messages.LocalPart | None:
        context = self._server.runtime.context
        slot, group = self._node.locate(part.path)
        has_files = ENGINES[context.settings.storage.engine].is_durable and self._node.node_id in group.nodes
        found = context.parts.locate(slot, part.digest) if has_files else None
        return None if found is None else messages.LocalPart(slot, str(found[0]), found[1])

    async def _change(self, change: messages.Write | messages.Delete | messages.Mark) -> Written:
        node, path, condition, write_id = self._node, change.path, change.condition, change.write_id
        if isinstance(change, messages.Delete):
            return await node.delete(
                path, condition=condition, write_id=write_id, version=change.version, bypass=change.bypass
            )
        if isinstance(change, messages.Mark):
            return await node.mark(
                path, condition=condition, write_id=write_id, versioned=change.versioned, attributes=change.attributes
            )
        return await node.write(
            path,
            change.stored,
            condition=condition,
            write_id=write_id,
            content_type=change.content_type,
            attributes=change.attributes,
            versioned=change.versioned,
        )


class _Forwarded:
    """A request that the node executes for an HTTP worker. The object also acts as the request's `Peer`.

    The worker applies the limits on the client, and counts the request. The worker may not know the request's account
    and origin, so their fair shares are also applied here.
    """

    def __init__(self, router: Router, call: Call, forward: messages.Forward) -> None:
        self._router = router
        self._call = call
        self.client = CLIENT.get()
        self._request = request = Request(
            forward.method, forward.path, forward.query, forward.headers, forward.request_id
        )
        request.received_ms, request.version = forward.received_ms, forward.version
        request.source_ip, request.is_tls, request.tls_version = forward.source_ip, forward.is_tls, forward.tls_version
        self._stream: BodyStream | None = None
        self._receiving: asyncio.Task[None] | None = None
        if forward.body is None:
            self._may_read = asyncio.Event()
            self._received_s = router.frontend.now_s
            limit_bytes, unread = router.frontend.limits.object_bytes_max, router.frontend.unread
            self._stream = BodyStream(forward.size_bytes, limit_bytes, self._pause, self._begin_receiving, unread)
        request.body = self._stream or forward.body or b""

    @property
    def waiting_since_s(self) -> float | None:
        return self._received_s if self._stream and self._stream.waited_for else self._call.waiting_since_s

    @property
    def is_cancelled(self) -> bool:
        return self._call.is_cancelled

    def give_way(self) -> None:
        if self._stream and self._stream.waited_for:
            self._stream.fail(Overloaded("too many concurrent requests on this node, and this one is slow"))
        else:
            self._call.end()

    async def serve(self) -> ResponseHead | bytes:
        """Execute the request, and return the whole response, or empty bytes if the response has been streamed."""
        request, router = self._request, self._router
        operation = router.routes.find(request)
        try:
            with request_scope(router.frontend.documents, self, partial(router.frontend.requests.claim, self)) as scope:
                response = router.within_budget(request, scope, await respond_to(request, operation))
                return await self._send(response, request.operation or operation.name)
        finally:
            router.frontend.requests.end(self)
            if self._receiving is not None:
                self._receiving.cancel()
            if self._stream is not None:
                self._stream.close()
            self._stream, request.body = None, b""  # both are part of reference cycles

    async def _send(self, response: Response, operation: str) -> ResponseHead | bytes:
        request, body = self._request, response.body
        if request.span is not None:
            request.span.end(request, operation, response.status)
        whole = None if not isinstance(body, bytes) else b"" if request.method == "HEAD" else body
        head = ResponseHead(
            response.status, response.headers, whole, response.length, operation, request.error_code, request.keep_alive
        )
        if isinstance(body, bytes):
            return head
        await _stream(self._call, body, encode(head))
        return b""

    def _pause(self, is_paused: bool) -> None:
        (self._may_read.clear if is_paused else self._may_read.set)()

    def _begin_receiving(self) -> None:
        """Start to receive the body. This waits for the first read, since the worker then sends `100 Continue`."""
        assert self._stream is not None
        self._may_read.set()
        self._receiving = asyncio.create_task(self._receive(self._stream))

    async def _receive(self, stream: BodyStream) -> None:
        try:
            while await self._may_read.wait() and (piece := await self._call.read()):
                self._received_s = self._router.frontend.now_s
                stream.feed(bytes(piece))
        except AmberioError as error:
            stream.fail(error)
        else:
            (stream.feed_end if stream.size_bytes in (None, stream.received_bytes) else stream.fail)()


async def _stream(call: Call, pieces: AsyncIterator[Piece], first: bytes = b"") -> None:
    async with aclosing(cast(AsyncGenerator[Piece, None], pieces)):  # all our iterators are generators
        if first:
            await call.write(first)
        async for piece in pieces:
            if piece:
                await call.write(piece)
