"""Sends the requests of one node to one origin: signed, counted, and within its bandwidth.

Reads are retried. Writes never are: that is up to the client, which learns that the outcome is unknown.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Final

import msgspec
import structlog

from impl.base.environment import Clock
from impl.base.errors import AmberioError, OriginUnavailable
from impl.base.requester import current_read, if_missed
from impl.origin.client.requests import OriginRequest, error_of, failure_of, root_of, signed, text_of
from impl.origin.client.transport import HttpResponse, Transport, TransportError
from impl.origin.definition import SITE_START, AccessKey, Origin

RETRY_DELAYS_S: Final = (0.0, 0.1)
SILENT_AFTER_S: Final = 5.0
"""After this long without an answer, a read is not retried."""
UNANSWERED_MAX: Final = 16
PROBE_EVERY_S: Final = 1.0
DOCUMENT_BYTES_MAX: Final = 8 * 1024 * 1024
"""More than a page of a list with the longest keys."""
BURST_S: Final = 0.1
PIECE_BYTES: Final = 64 * 1024
OBJECT_BYTES_MAX: Final = 2**60
_SUCCESSES: Final = (200, 201, 202, 204, 206)
_LATE_STATUSES: Final = {"PreconditionFailed": 412, "ConditionalRequestConflict": 409, "InvalidPart": 400}

log = structlog.get_logger(__name__)


class Traffic(msgspec.Struct):
    """What one node has done for one bucket since it started. See the metrics of the same names."""

    reads: int = 0
    read_bytes: int = 0
    misses: int = 0
    missed_bytes: int = 0
    stale_reads: int = 0
    fetches: int = 0
    fetched_bytes: int = 0
    requests: int = 0
    sent_bytes: int = 0
    trouble: str | None = None
    """Why the last request to the origin failed; None if it was answered."""

    def count(self, *, reads: int = 0, size_bytes: int = 0) -> None:
        """Count what the current request reads; also as missed, if it waits for the origin at any time."""

        def count_miss() -> None:
            self.misses += reads
            self.missed_bytes += size_bytes

        self.reads += reads
        self.read_bytes += size_bytes
        if_missed(count_miss)

    def add(self, other: "Traffic", sign: int = 1) -> None:
        """Add the counts of another, or with a `sign` of -1 subtract them."""
        for name in self.__struct_fields__:
            if isinstance(count := getattr(other, name), int):
                setattr(self, name, getattr(self, name) + sign * count)

    def since(self, earlier: "Traffic") -> "Traffic":
        """What was counted after an earlier copy was made."""
        (new := msgspec.structs.replace(self)).add(earlier, -1)
        return new


class Bandwidth:
    """Limits the rate of all transfers in one direction."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._free_at_s = 0.0

    async def spend(self, size_bytes: int, bytes_per_s: int) -> None:
        """Wait until this rate allows these bytes; 0 is unlimited."""
        if bytes_per_s:
            now_s = self._clock.monotonic_s()
            self._free_at_s = max(self._free_at_s, now_s - BURST_S) + size_bytes / bytes_per_s
            await self._clock.sleep(max(self._free_at_s - now_s, 0))


class Breaker:
    """A circuit breaker, so that reads which wait for a silent origin do not take all of the node's request slots."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiting = 0
        self._silent_since_s = self._sent_s = 0.0
        self._has_timed_out = False

    @property
    def is_silent(self) -> bool:
        """Has the origin left a request unanswered for long, and answered none since?"""
        is_overdue = self._waiting > 0 and self._clock.monotonic_s() - self._silent_since_s > SILENT_AFTER_S
        return self._has_timed_out or is_overdue

    def answered(self) -> None:
        """The origin has answered a request."""
        self._silent_since_s, self._has_timed_out = self._clock.monotonic_s(), False

    def unanswered(self, sent_s: float) -> None:
        """A request has failed without an answer."""
        self._has_timed_out |= self._clock.monotonic_s() - max(sent_s, self._silent_since_s) > SILENT_AFTER_S

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Surrounds the wait for a response. Raises TransportError while many wait in vain, except for a few probes."""
        now_s = self._clock.monotonic_s()
        if not self._waiting:
            self._silent_since_s = now_s
        is_open = self._waiting >= UNANSWERED_MAX and now_s - self._silent_since_s > SILENT_AFTER_S
        if is_open and now_s - self._sent_s < PROBE_EVERY_S:
            raise TransportError(f"it has answered none of {self._waiting} reads", was_sent=False)
        self._waiting, self._sent_s = self._waiting + 1, now_s
        try:
            yield
        finally:
            self._waiting -= 1


class OriginLink:
    """What all requests of a node to the origin of one bucket share."""

    def __init__(self, clock: Clock) -> None:
        self.traffic = Traffic()
        self.up, self.down = Bandwidth(clock), Bandwidth(clock)
        self.breaker = Breaker(clock)


@dataclass(frozen=True)
class OriginClient:
    """Requests to an origin as it is defined now. Without a `key`, they are anonymous."""

    origin: Origin
    key: AccessKey | None
    link: OriginLink
    transport: Transport
    clock: Clock

    async def open(self, request: OriginRequest) -> "OriginResponse":
        """Send a request, and return a response of status 2xx or 304, which must be read to its end or closed.

        Raises OriginRefusal, OriginUnavailable, OutcomeUnknown (only for writes), and what reading the body raises.
        """
        if not request.is_read and self.link.breaker.is_silent:
            await self._require_answer()
        began_s = self.clock.monotonic_s()
        for delay_s in RETRY_DELAYS_S if request.is_read and self.link.traffic.trouble is None else ():
            try:
                return await self._attempt(request)
            except OriginUnavailable:
                if self.clock.monotonic_s() - began_s > SILENT_AFTER_S:
                    raise
                await self.clock.sleep(delay_s)
        return await self._attempt(request)

    async def call(self, request: OriginRequest) -> tuple["OriginResponse", bytes]:
        """The same for a response with an XML document or nothing, and that document."""
        response = await self.open(request)
        document = await response.read_all()
        if (root := root_of(document)) == "Error":  # S3 sends 200 before a long copy has ended
            raise error_of(request, _LATE_STATUSES.get(text_of("Code", document), 500), {}, document)
        if root.lower() == "html" or (request.creates_etag and not (response.etag or text_of("ETag", document))):
            self.link.traffic.trouble = "its answers are not those of S3; is there a proxy in between?"
            raise failure_of(request, "the origin's response is not one of S3", was_sent=True)
        return response, document

    async def _require_answer(self) -> None:
        """Test a silent origin with a read. A write would wait for a minute, and then have an unknown outcome."""
        with suppress(AmberioError, TimeoutError):
            async with asyncio.timeout(SILENT_AFTER_S):
                (await self._attempt(OriginRequest("HEAD"))).close()
        if self.link.breaker.is_silent:
            raise OriginUnavailable("the origin does not answer; nothing was written; try again")

    async def _attempt(self, request: OriginRequest) -> "OriginResponse":
        traffic = self.link.traffic
        sent = signed(request, self.origin.location, self.key, self.clock.now_ms())
        body_errors: list[AmberioError] = []
        if isinstance(sent.body, bytes) and len(sent.body) <= PIECE_BYTES:
            await self._before_sending(sent.body)
        else:
            sent = msgspec.structs.replace(sent, body=self._metered(sent.body, body_errors))
        sent_s = self.clock.monotonic_s()
        try:
            with self.link.breaker.waiting() if request.is_read else nullcontext():
                traffic.requests += 1
                response = OriginResponse(self, request, await self.transport.send(sent))
        except TransportError as error:
            if body_errors:
                raise body_errors[0] from None
            self.link.breaker.unanswered(sent_s)
            raise self.failed(request, error) from None
        self.link.breaker.answered()
        has_failed = response.status >= 500 and response.status != 501
        is_probe = request.method == "HEAD" and not self.origin.is_shared and current_read() is None
        is_of_object = request.key is not None and SITE_START not in request.key
        traffic.fetches += request.is_read and is_of_object and not (has_failed or is_probe)
        traffic.trouble = f"it answers {response.status}" if has_failed else None
        if response.status not in _SUCCESSES and not (response.status == 304 and request.is_read):
            raise error_of(request, response.status, response.headers, await response.read_all())
        return response

    def failed(self, request: OriginRequest, error: TransportError) -> AmberioError:
        """Record a failure for operators, and return the error for clients, who must not learn addresses."""
        if self.link.traffic.trouble is None:
            log.warning("the origin does not answer", origin=self.origin.location.url, reason=str(error))
        self.link.traffic.trouble = str(error)
        return failure_of(request, "the origin does not answer", was_sent=error.was_sent)

    async def _metered(self, body: bytes | AsyncIterator[bytes], errors: list[AmberioError]) -> AsyncIterator[bytes]:
        try:
            async for piece in _in_pieces(body) if isinstance(body, bytes) else body:
                for burst in _bursts(piece, self.origin.upload_bytes_per_s):
                    await self._before_sending(burst)
                    yield burst
        except AmberioError as error:
            errors.append(error)
            raise

    async def _before_sending(self, piece: bytes) -> None:
        if piece:
            await self.link.up.spend(len(piece), self.origin.upload_bytes_per_s)
            self.link.traffic.sent_bytes += len(piece)


class OriginResponse:
    """A response whose body is still arriving. Names of `headers` are in lower case."""

    def __init__(self, client: OriginClient, request: OriginRequest, response: HttpResponse) -> None:
        self._client = client
        self._request = request
        self._response = response
        self.status = response.status
        self.headers = response.headers
        self.close = response.close

    @property
    def etag(self) -> str:
        """The ETag without quotes; "" if there is none."""
        return self.headers.get("etag", "").strip('"')

    def extent(self) -> tuple[range, int]:
        """The bytes of the object that the response has, and the object's size. Raises OriginUnavailable."""
        with suppress(KeyError, ValueError):
            if self.status != 206:
                span = range(size_bytes := int(self.headers["content-length"]))
            else:
                bounds, size = self.headers["content-range"].removeprefix("bytes ").split("/")
                first, last = bounds.split("-", 1)
                span, size_bytes = range(int(first), int(last) + 1), int(size)
            if span.start <= span.stop <= size_bytes <= OBJECT_BYTES_MAX:
                return span, size_bytes
        self.close()
        raise OriginUnavailable("the origin's response states no valid size")

    async def pieces(self) -> AsyncGenerator[bytes, None]:
        """The body. Raises OriginUnavailable, or for a write OutcomeUnknown, if it breaks off."""
        link = self._client.link
        is_object = self._request.is_read and self._request.key is not None and self.status < 300
        bytes_per_s = self._client.origin.download_bytes_per_s if self._request.is_read else 0
        left_bytes = len(self.extent()[0]) if self.status == 206 and self._request.method == "GET" else None
        try:
            while piece := await self._response.read():
                if left_bytes is not None and (left_bytes := left_bytes - len(piece)) < 0:
                    break
                link.traffic.fetched_bytes += len(piece) if is_object else 0
                for burst in _bursts(piece, bytes_per_s):
                    await link.down.spend(len(burst), bytes_per_s)
                    yield burst
            if left_bytes:
                raise TransportError("a body does not have the size of its Content-Range", was_sent=True)
        except TransportError as error:
            raise self._client.failed(self._request, error) from None
        finally:
            self.close()

    async def read_all(self) -> bytes:
        """A body of up to DOCUMENT_BYTES_MAX. Raises what `pieces` does."""
        body = bytearray()
        async with aclosing(self.pieces()) as pieces:
            async for piece in pieces:
                body += piece
                if len(body) > DOCUMENT_BYTES_MAX:
                    raise failure_of(self._request, "the origin's response is too large", was_sent=True)
        return bytes(body)


def _bursts(piece: bytes, bytes_per_s: int) -> list[bytes]:
    """Under a cap, transfers take turns in small steps: an origin closes a connection that is idle for long."""
    step_bytes = int(bytes_per_s * BURST_S)
    return [piece[at : at + step_bytes] for at in range(0, len(piece), step_bytes)] if step_bytes else [piece]


async def _in_pieces(body: bytes) -> AsyncIterator[bytes]:
    for at in range(0, len(body), PIECE_BYTES):
        yield body[at : at + PIECE_BYTES]
