"""Makes S3 requests for gRPC calls, with the caller's credentials and address, and without a privilege of its own.

They take the same route as requests from HTTP, and are reported to the same observer. So whatever S3 enforces or
records applies to gRPC, too.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Final
from urllib.parse import quote, urlencode

import msgspec
from defusedxml.ElementTree import fromstring

from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request, Response, respond_to
from impl.api.http.frontend import Frontend
from impl.api.http.routes import Route
from impl.api.s3.wire.metadata import header_text
from impl.api.s3.wire.names import check_key
from impl.base.errors import BodyCutShort, InvalidArgument, TooLarge
from impl.components.grpc.call import USER_METADATA, Call
from impl.components.grpc.statuses import Refused
from impl.services.rules.bucket import check_bucket_name

PIECE_BYTES_MAX: Final = 256 * 1024
_FORWARDED: Final = (
    "authorization", "x-access-key", "x-secret-key", "x-amz-", "content-md5", "user-agent", "traceparent", "tracestate",
    "x-amberio-client-request-id", "x-amberio-min-seq",
    "forwarded", "x-forwarded-",
)  # fmt: skip
"""The metadata that become headers, by the beginnings of their names."""
_REFUSED: Final = ("x-amz-account-id", "x-amz-copy-source", "x-amz-decoded-content-length", USER_METADATA)
"""These would make the request differ from what the message describes."""


class S3Request(msgspec.Struct, frozen=True):
    """A request on an object, or on the bucket if `key` is None. Arguments with empty values are left out."""

    method: str
    bucket: str
    key: str | None = None
    arguments: Mapping[str, str] = {}
    headers: Mapping[str, str] = {}
    body: bytes | BodyStream = b""


class Reply:
    """A successful response. `headers` have lower-case names."""

    def __init__(self, request: Request, response: Response) -> None:
        self.status = response.status
        self.length = response.length
        self.written = request.written
        self.headers = {
            name.lower(): value.encode("latin-1").decode(errors="replace") for name, value in response.headers
        }
        self.read_bytes = 0
        self._body = response.body

    async def pieces(self) -> AsyncIterator[bytes]:
        """The body, in pieces that fit in a message."""
        async for whole in _once(self._body) if isinstance(self._body, bytes) else self._body:
            for start in range(0, len(whole), PIECE_BYTES_MAX):
                piece = bytes(whole[start : start + PIECE_BYTES_MAX])
                self.read_bytes += len(piece)
                yield piece

    async def read(self) -> bytes:
        """The whole body."""
        return b"".join([piece async for piece in self.pieces()])

    async def close(self) -> None:
        """Release the memory of what was not read."""
        if isinstance(self._body, bytes):
            return
        try:
            if not self.read_bytes:  # a generator that has not started would skip its clean-up
                await anext(self._body, None)
        finally:
            await self._body.aclose()  # type: ignore[attr-defined]  # all our iterators are generators


class Gateway:
    """Sends requests to the route `s3`."""

    def __init__(self, s3: Route, frontend: Frontend) -> None:
        self._s3 = s3
        self._frontend = frontend

    @asynccontextmanager
    async def open(self, call: Call, wanted: S3Request) -> AsyncIterator[Reply]:
        """The response, whose body can be read in the context. Raises Refused, or AmberioError for bad arguments."""
        request, operation = self._request(call, wanted), self._s3.operations[wanted.method]
        began_s = self._frontend.clock.monotonic_s()
        reply = Reply(request, await respond_to(request, operation))
        try:
            if reply.status >= 400:
                error = fromstring(await reply.read())
                raise Refused(reply.status, error.findtext("Code", ""), error.findtext("Message", ""), reply.headers)
            yield reply
        finally:
            latency_s = self._frontend.clock.monotonic_s() - began_s
            name = request.operation or operation.name
            self._frontend.observer.responded(request, name, reply.status, latency_s, reply.read_bytes)
            await reply.close()

    async def send(self, call: Call, wanted: S3Request) -> Reply:
        """The response, without its body; its headers become the call's trailers. Raises as `open` does."""
        async with self.open(call, wanted) as reply:
            call.report(reply.headers)
            return reply

    def _request(self, call: Call, wanted: S3Request) -> Request:
        path = f"/{check_bucket_name(wanted.bucket)}"
        if wanted.key is not None:
            path += f"/{quote(check_key(wanted.key))}"
        size_bytes = len(wanted.body) if isinstance(wanted.body, bytes) else wanted.body.size_bytes or 0
        if size_bytes > (limit_bytes := self._frontend.limits.object_bytes_max):
            raise TooLarge(f"the object has {size_bytes} bytes; limits.object_bytes_max allows {limit_bytes}")
        headers = {**_forwarded(call), **wanted.headers, "content-length": str(size_bytes)}
        encoded = {name.encode(): header_text(value).encode("latin-1") for name, value in headers.items()}
        query = urlencode({name: value for name, value in wanted.arguments.items() if value}, quote_via=quote)
        if len(query) + sum(map(len, (*encoded, *encoded.values()))) > self._frontend.limits.header_bytes_max:
            raise InvalidArgument(
                f"the fields other than data have more than {self._frontend.limits.header_bytes_max} bytes"
            )
        request = Request(wanted.method, path, query, encoded, call.request_id)
        request.body, request.source_ip, request.is_tls = wanted.body, call.relay.source_ip, call.relay.is_tls
        request.version, request.tls_version = "2", call.relay.tls_version
        request.received_ms = call.received_ms
        if self._frontend.proxies is not None:
            self._frontend.proxies.resolve(request)
        if request.refusal is not None:
            raise request.refusal
        return request


class StreamedBody(BodyStream):
    """A body of `size_bytes` that begins with `first`. It receives a message only when its reader wants more."""

    def __init__(self, call: Call, first: bytes, size_bytes: int) -> None:
        super().__init__(size_bytes, size_bytes, on_full=lambda _: None)
        self._call = call
        self._rest = memoryview(first)
        self._missing_bytes = size_bytes

    async def read(self) -> bytes:
        """See BodyStream. Also raises the errors of `Call.receive`."""
        if not self.ended:
            piece = await self._receive()
            self._missing_bytes -= len(piece)
            if self._missing_bytes < 0:
                raise InvalidArgument(f"size is {self.size_bytes}, but there are more bytes; nothing was written")
            if piece:
                self.feed(piece)
            elif self._missing_bytes:
                raise BodyCutShort(self._cut_text())
            else:
                self.feed_end()
        return await super().read()

    async def _receive(self) -> bytes:
        """A copy of the next piece, so that no reader keeps a whole message while the next one is awaited."""
        while not self._rest and (message := await self._call.receive()) is not None:
            if any(field.name != "data" for field, _ in message.ListFields()):
                raise InvalidArgument("only the first message may have fields other than data; nothing was written")
            self._rest = memoryview(message.data)
        piece, self._rest = bytes(self._rest[:PIECE_BYTES_MAX]), self._rest[PIECE_BYTES_MAX:] or memoryview(b"")
        return piece


def _forwarded(call: Call) -> dict[str, str]:
    for name in call.metadata:
        if name.startswith(_REFUSED):
            raise InvalidArgument(f"the metadata {name[:80]} is not supported by gRPC; omit it")
    return {name: value for name, value in call.metadata.items() if name.startswith(_FORWARDED)}


async def _once(body: bytes) -> AsyncIterator[bytes | memoryview]:
    yield body
