"""Sends S3 requests on behalf of gRPC calls, with the caller's credentials and address.

The gateway has no privileges of its own. Its requests take the same route as HTTP requests, and are reported to the
same observer. Therefore everything that the S3 API enforces or records also applies to gRPC.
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
"""The name prefixes of the gRPC metadata that is forwarded as S3 request headers."""
_REFUSED: Final = ("x-amz-account-id", "x-amz-copy-source", "x-amz-decoded-content-length", USER_METADATA)
"""The name prefixes of metadata that is refused, because it would make the S3 request differ from the message."""


class S3Request(msgspec.Struct, frozen=True):
    """An S3 request on an object, or on the bucket itself if `key` is None.

    `arguments` holds the query parameters. Parameters with empty values are not sent.
    """

    method: str
    bucket: str
    key: str | None = None
    arguments: Mapping[str, str] = {}
    headers: Mapping[str, str] = {}
    body: bytes | BodyStream = b""


class Reply:
    """A response of the S3 API to a request of the gateway. The names in `headers` are in lower case."""

    def __init__(self, request: Request, response: Response) -> None:
        self.status = response.status
        self.length = response.length
        self.written = request.written
        self.headers = {
            name.lower(): value.encode("latin-1").decode(errors="backslashreplace") for name, value in response.headers
        }
        self.read_bytes = 0
        self._body = response.body

    async def pieces(self) -> AsyncIterator[bytes]:
        """Yield the response body in pieces of at most PIECE_BYTES_MAX bytes, each of which fits in a message."""
        async for whole in _once(self._body) if isinstance(self._body, bytes) else self._body:
            for start in range(0, len(whole), PIECE_BYTES_MAX):
                piece = bytes(whole[start : start + PIECE_BYTES_MAX])
                self.read_bytes += len(piece)
                yield piece

    async def read(self) -> bytes:
        """Read the whole response body into memory, and return it."""
        return b"".join([piece async for piece in self.pieces()])

    async def close(self) -> None:
        """Close the response body, and release the memory of any part that was not read."""
        if isinstance(self._body, bytes):
            return
        try:
            if not self.read_bytes:  # a generator that has not started would skip its clean-up
                await anext(self._body, None)
        finally:
            await self._body.aclose()  # type: ignore[attr-defined]  # all our iterators are generators


class Gateway:
    """An in-process S3 client, which sends requests to the route `s3` on behalf of gRPC calls."""

    def __init__(self, s3: Route, frontend: Frontend) -> None:
        self._s3 = s3
        self._frontend = frontend

    @asynccontextmanager
    async def open(self, call: Call, wanted: S3Request) -> AsyncIterator[Reply]:
        """Send an S3 request with the call's credentials, and yield the response, whose body is closed on exit.

        Raises:
            Refused: The S3 API responded with a status of 400 or more.
            AmberioError: The request has an invalid name or metadata, or exceeds a size limit.
        """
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
        """Send an S3 request, and return the response with its body discarded.

        The response's headers are added to the call's trailers (see `Call.report`). Raises the errors of `open`.
        """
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
    """The body of an S3 request, read on demand from the messages of a streaming gRPC call.

    Args:
        first: The data of the first message, which has been received already.
        size_bytes: The declared size of the whole body. Exactly that many bytes must arrive.
    """

    def __init__(self, call: Call, first: bytes, size_bytes: int) -> None:
        super().__init__(size_bytes, size_bytes, on_full=lambda _: None)
        self._call = call
        self._rest = memoryview(first)
        self._missing_bytes = size_bytes

    async def read(self) -> bytes:
        """Return the next piece of the body, or b"" at its end.

        Raises InvalidArgument if the client sends more than the declared size, BodyCutShort if it sends less, and the
        errors of `Call.receive`.
        """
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
        """Return the next piece of data from the call's messages, or b"" after the last message.

        The piece is a copy, so that no reader keeps a whole message in memory while the next one is awaited.
        """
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
