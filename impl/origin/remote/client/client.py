"""The client that sends all requests to S3 origins: signed, counted, and within their bandwidth."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeVar

import msgspec

from impl.base.environment import Clock
from impl.base.errors import (
    AmberioError,
    NotAtOrigin,
    OriginError,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
    RangeNotAtOrigin,
)
from impl.base.requester import current_read
from impl.origin.definition.origin import SITE_START, AccessKey, Location, Origin
from impl.origin.remote.client.endpoints import STANDARD, Variant, may_have_region
from impl.origin.remote.client.exchange import EXCHANGE
from impl.origin.remote.client.fallbacks import read_with_fallbacks
from impl.origin.remote.client.link import PROBE, SILENT_AFTER_S, OriginLink, Traffic, bursts
from impl.origin.remote.client.requests import FIRST_BYTE, OriginRequest, signed
from impl.origin.remote.client.responses import (
    BUCKET_REGION,
    REDIRECTS,
    OriginResponse,
    check_stored,
    failure_of,
    not_from_s3,
    receive,
)
from impl.origin.remote.client.transport import HttpResponse, Transport, TransportError

RETRY_DELAYS_S: Final = (0.0, 0.1)
HEADS_MAX: Final = 3
DENIALS: Final = (401, 403)
PIECE_BYTES: Final = 64 * 1024
THROTTLED_DELAYS_S: Final = (0.2, 0.5, 1.0, 2.0, 4.0, 8.0)
TALLY: Final[ContextVar[Traffic | None]] = ContextVar("tally", default=None)
"""Further counters, if any, to whose `sent_bytes` the requests of the current task add."""

T = TypeVar("T")


@dataclass(frozen=True)
class OriginClient:
    """A client that signs, throttles, counts and sends requests to an S3 origin.

    It keeps the origin's record and access key from when it was made, so use it for only a few requests. If `key` is
    None, requests are anonymous.
    """

    origin: Origin
    key: AccessKey | None
    link: OriginLink
    transport: Transport
    clock: Clock
    variant: Variant = STANDARD

    @property
    def location(self) -> Location:
        """The origin's location, with the region to which it has redirected requests, if it has."""
        location = self.origin.location
        region = self.link.regions.get((location.endpoint_url, location.bucket))
        return msgspec.structs.replace(location, region=region) if region else location

    async def send(self, request: OriginRequest, *, is_streamed: bool = False) -> OriginResponse:
        """Send a request once, and return its response if that is a success.

        If `is_streamed` is true, the caller must read the response to its end, or close it. Otherwise the body is in
        the response's `document`. A request that the origin redirects to another region is sent again there.

        Raises:
            OriginError: The request has not succeeded. responses.py explains the subclasses.
            AmberioError: Reading the request's own body has failed.
        """
        if request.is_read:
            unsupported = self.link.unsupported_headers[self.origin.id]
            return await read_with_fallbacks(partial(self._read, is_streamed=is_streamed), request, unsupported)
        response = await self._send(request, is_streamed=is_streamed)
        check_stored(request, response, has_md5_etags=self.origin.has_md5_etags)
        return response

    async def _read(self, request: OriginRequest, *, is_streamed: bool) -> OriginResponse:
        if request.method == "HEAD" and request.key is not None:
            return await self._head(request)
        return await self._send(request, is_streamed=is_streamed)

    async def _head(self, request: OriginRequest) -> OriginResponse:
        """Send the HEAD of an object. If it gets a 404 or is refused, raise the error that a GET gets.

        The response to a HEAD has no error code. Its 404 may come from a gateway, or mean that the bucket is missing.
        """
        get = msgspec.structs.replace(
            request,
            method="GET",
            headers=request.headers if "partNumber" in request.query else {**request.headers, "range": FIRST_BYTE},
            operation=request.operation.replace("Head", "Get"),
        )
        for _ in range(HEADS_MAX):
            with suppress(NotAtOrigin, OriginRefused):
                return await self._send(request, is_streamed=False)
            with suppress(RangeNotAtOrigin):  # If the GET finds an object, so should the next HEAD.
                (await self._send(get, is_streamed=True)).close()
        raise not_from_s3(request)

    async def _send(self, request: OriginRequest, *, is_streamed: bool) -> OriginResponse:
        if not await self.link.breaker.admits(self._probe):
            self.link.note_outage("it leaves all requests unanswered")
            raise failure_of(request, "the origin does not answer", self.link.outage or "", was_sent=False)
        tried = self.location
        try:
            return await self._send_admitted(request, is_streamed=is_streamed)
        except OriginError as error:
            # As in AWS's SDKs, only the region of a redirect counts. A host that it names could be anyone's.
            region = dict(error.reply.headers).get(BUCKET_REGION, "")
            is_redirect = error.reply.status in (*REDIRECTS, 400) and error.classification != "unknown"
            if not is_redirect or region == tried.region or not may_have_region(tried, region):
                raise
            self.link.regions[tried.endpoint_url, tried.bucket] = region
            if not isinstance(request.body, bytes):  # A stream cannot be repeated, so its client must try again.
                raise failure_of(request, "the origin is in another region", was_sent=False) from None
        return await self._send_admitted(request, is_streamed=is_streamed)

    async def _probe(self) -> None:
        EXCHANGE.set("")  # The probe has its own task, and is no part of the exchange that has started it.
        with suppress(OriginError):
            await self._send_admitted(OriginRequest("HEAD", operation=PROBE), is_streamed=False)

    async def _send_admitted(self, request: OriginRequest, *, is_streamed: bool) -> OriginResponse:
        with self.link.request(request.operation or request.method, shows_absence=request.method != "HEAD"):
            sent_s = asyncio.get_running_loop().time()
            exchanged = await self._exchange(request)
            response = OriginResponse(request, exchanged, self.link, self.origin.download_bytes_per_s, sent_s)
            if response.status < 300 and request.method == "PUT" and isinstance(request.body, bytes):
                self.link.uploads.measured(len(request.body), asyncio.get_running_loop().time() - sent_s)
            self.link.traffic.fetches += response.status < 500 and self._is_fetch(request)
            if response.status < 300 and request.key and not request.query and request.method != "DELETE":
                self.link.last_allowed = self.origin, request.key
            if response.status < 300 and request.creates_etag:
                self.link.note_writes(None)
                if request.key and request.operation != PROBE:
                    self.link.last_written = self.origin, request.key
            elif response.status in DENIALS and request.creates_etag and self.origin.is_shared:
                self.link.is_write_denied = True
            return await receive(request, response, is_streamed=is_streamed)

    async def open(self, request: OriginRequest, *, is_streamed: bool = True) -> OriginResponse:
        """Send a request as `send` does, but briefly retry a failed read unless an outage is already known.

        Writes are never repeated. If `is_streamed` is true, the caller must read the response to its end, or close it.
        Raises OriginError unless the response is a success.
        """
        began_s = self.clock.monotonic_s()
        for delay_s in RETRY_DELAYS_S if request.is_read and self.link.outage is None else ():
            try:
                return await self.send(request, is_streamed=is_streamed)
            except OriginUnavailable:
                if self.clock.monotonic_s() - began_s > SILENT_AFTER_S:
                    raise
                self.link.retries += 1
                await self.clock.sleep(delay_s)
        return await self.send(request, is_streamed=is_streamed)

    async def call(self, request: OriginRequest) -> tuple[OriginResponse, bytes]:
        """Send a request as `open` does, and return its response together with the whole body.

        Use this where the response has an XML document or no body. Raises OriginError unless it is a success.
        """
        response = await self.open(request, is_streamed=False)
        return response, response.document

    async def _exchange(self, request: OriginRequest) -> HttpResponse:
        origin = msgspec.structs.replace(self.origin, location=self.location)
        sent = signed(request, origin, self.key, self.clock.now_ms(), self.variant)
        body_errors: list[AmberioError] = []
        if isinstance(sent.body, bytes) and len(sent.body) <= PIECE_BYTES:
            await self._before_sending(sent.body)
        else:
            sent = msgspec.structs.replace(sent, body=self._metered(sent.body, body_errors))
        breaker, sent_s = self.link.breaker, self.clock.monotonic_s()
        try:
            with breaker.reading() if request.is_read else nullcontext():
                response = await self.transport.send(sent)
        except TransportError as error:
            if body_errors:
                raise body_errors[0] from None
            breaker.unanswered(sent_s)
            raise failure_of(request, "the origin does not answer", str(error), was_sent=error.was_sent) from None
        breaker.answered()
        for limit in (self.link.uploads, self.link.downloads) if request.is_read else ():
            limit.responded(self.clock.monotonic_s() - sent_s)
        return response

    def _is_fetch(self, request: OriginRequest) -> bool:
        """Return whether a request reads an object for the cache, and not for a shipment or the checkpoint."""
        if request.operation == PROBE:
            return False
        asks_for_metadata = request.method == "HEAD" or request.headers.get("range") == FIRST_BYTE
        is_probe = asks_for_metadata and not self.origin.is_shared and current_read() is None
        return request.is_read and request.key is not None and SITE_START not in request.key and not is_probe

    async def _metered(self, body: bytes | AsyncIterator[bytes], errors: list[AmberioError]) -> AsyncIterator[bytes]:
        try:
            async for piece in _in_pieces(body) if isinstance(body, bytes) else body:
                for burst in bursts(piece, self.origin.upload_bytes_per_s):
                    await self._before_sending(burst)
                    yield burst
                    self.link.uploads.moved()
        except AmberioError as error:
            errors.append(error)
            raise

    async def _before_sending(self, piece: bytes) -> None:
        if piece:
            await self.link.up.spend(len(piece), self.origin.upload_bytes_per_s)
            self.link.traffic.sent_bytes += len(piece)
            if (tally := TALLY.get()) is not None:
                tally.sent_bytes += len(piece)


async def patiently(work: Callable[[], Awaitable[T]]) -> T:
    """Return the result of some work, which is repeated after each of THROTTLED_DELAYS_S while the origin throttles it.

    This is for an operator's commands. A client gets the origin's SlowDown, and backs off by itself.
    """
    for delay_s in THROTTLED_DELAYS_S:
        with suppress(OriginThrottled):
            return await work()
        await asyncio.sleep(delay_s)
    return await work()


async def _in_pieces(body: bytes) -> AsyncIterator[bytes]:
    for at in range(0, len(body), PIECE_BYTES):
        yield body[at : at + PIECE_BYTES]
