"""A persistent connection to another node, and the requests that wait for a response on it."""

import asyncio
from collections.abc import Callable, Sequence
from copy import copy
from typing import Any, Final, TypeVar, cast

import structlog

from impl.base.errors import AmberioError, DiskFull, NeverWritten, Overloaded, PeerError
from impl.cluster import wire
from impl.cluster.endpoint import Endpoint
from impl.cluster.handshake import Dialling, Hello, LinkRefused, Seals
from impl.cluster.link import Link
from impl.cluster.wire import Frame, FrameKind, record
from impl.protocol.messages import Failure
from impl.protocol.upgrade import OLDEST

PING_S: Final = 1.0
SILENCE_S: Final = {"control": 3.0, "bulk": 20.0}
"""The time after which a connection that stays silent despite pings is closed, by channel name.

The bulk channel gets longer, because parts may have to wait for a disk.
"""
BULK_PINGS: Final = 5
"""The divisor that gives the idle time after which a bulk link is pinged, from its limit in SILENCE_S.

Pings on a bulk link serve only to keep it open.
"""
HANDSHAKE_S: Final = 2.0
RECONNECT_FIRST_S: Final = 0.02
RECONNECT_MOST_S: Final = 1.0

T = TypeVar("T")
OnResponse = Callable[[Frame | AmberioError], None]
RENEW_POLL_S: Final = 0.002

log = structlog.get_logger(__name__)


class Channel:
    """An outgoing connection to one peer that reconnects automatically, and matches responses to requests.

    `name` is "control" for small messages, or "bulk" for parts and listings.
    """

    def __init__(self, node: str, address: tuple[str, int], name: str, endpoint: Endpoint) -> None:
        self._node = node
        self._address = address
        self._name = name
        self._endpoint = endpoint
        self._link: Link | None = None
        self._disk_generation = 0
        self._incarnation = 0
        self._lost: asyncio.Event = asyncio.Event()
        self._is_back: asyncio.Event = asyncio.Event()
        self._pending: dict[int, tuple[float, OnResponse]] = {}
        self._taken_bytes = 0
        self._last_id = 0
        self._asked_s = 0.0
        self.last_error = "it was not dialled yet"
        self.has_refused = False
        self.newest_version = OLDEST
        """The newest cluster version that the peer supported when the last link was opened."""

    def ask(self, kind: FrameKind, payload: bytes, deadline_s: float, on_response: OnResponse) -> int | None:
        """Send a request without waiting, and return its id, or None if it cannot be sent.

        `on_response` is called exactly once, with the response frame or with an error. If there is no link or the queue
        is full, that happens immediately. `deadline_s` is a monotonic time. A PUT_PART request is only registered, and
        the caller must send it.
        """
        link = self._link
        if link is None:
            on_response(PeerError(f"{self._node} cannot be reached at {self._address[0]}:{self._address[1]}"))
            return None
        if len(self._pending) >= self._endpoint.advanced.peer_queue_max:
            on_response(Overloaded(f"{len(self._pending)} requests to {self._node} are already outstanding"))
            return None
        request_id = self._next_id()
        self._pending[request_id] = (deadline_s, on_response)
        if link.received_s >= self._asked_s:
            self._asked_s = self._endpoint.clock.monotonic_s()
        if kind is not FrameKind.PUT_PART:
            link.send(kind, request_id, payload)
        return request_id

    async def converse(
        self, kind: FrameKind, payload: bytes, timeout_s: float, chunks: Sequence[bytes | memoryview] = ()
    ) -> Frame:
        """Send a request, and return the response frame. For PUT_PART, `chunks` are the bytes of the part.

        Raises:
            PeerError: The peer is unreachable, failed, or did not respond in time.
            Overloaded: A queue is full, here or at the peer.
            DiskFull: The peer has no space.
            NeverWritten: The peer does not have the requested data.
        """
        response: asyncio.Future[Frame | AmberioError] = asyncio.get_running_loop().create_future()

        def resolve(received: Frame | AmberioError) -> None:
            if not response.done():
                response.set_result(received)

        link = self._link
        request_id = self.ask(kind, payload, self._endpoint.clock.monotonic_s() + timeout_s, resolve)
        if kind is FrameKind.PUT_PART and request_id is not None and link is not None:
            sending = asyncio.ensure_future(link.send_part(kind, request_id, payload, chunks))
            # a node that stops reading must not hold the part for longer than the response may take
            await asyncio.wait((sending, response), return_when=asyncio.FIRST_COMPLETED)
            if not sending.done():
                sending.cancel()
        received = await response
        if isinstance(received, AmberioError):
            raise copy(received)  # The original would form a cycle with this frame, which holds the chunks.
        if received[0] is FrameKind.FAILED:
            raise _as_error(self._node, wire.decode(received[2], type=Failure))
        return received

    async def call(self, kind: FrameKind, request: object, response_type: type[T], timeout_s: float) -> T:
        """Encode and send a request, and return the decoded response. Raises the same errors as `converse`."""
        return wire.decode((await self.converse(kind, wire.encode(request), timeout_s))[2], type=response_type)

    def notify(self, kind: FrameKind, payload: bytes) -> None:
        """Send a message that needs no response, if there is a connection."""
        if self._link is not None:
            self._link.send(kind, 0, payload)

    @property
    def is_silent(self) -> bool:
        """Whether there is no link, or nothing has arrived on it for two intervals of pings."""
        return self._link is None or self._endpoint.clock.monotonic_s() - self._link.received_s > 2 * PING_S

    @property
    def peer_process(self) -> tuple[int, int] | None:
        """The disk generation and incarnation of the process at the other end of the link, or None without a link."""
        return None if self._link is None else (self._disk_generation, self._incarnation)

    def silent_s(self) -> float:
        """Return the age of the first request sent since the peer's last message, or 0 if there is none or no link."""
        if self._link is None or self._link.received_s >= self._asked_s:
            return 0.0
        return self._endpoint.clock.monotonic_s() - self._asked_s

    @property
    def is_connected(self) -> bool:
        """Whether a link is open, and the peer has sent at least one frame on it."""
        return self._link is not None and self._link.has_received

    @property
    def link(self) -> Link | None:
        """The current link, if there is one."""
        return self._link

    def sweep(self, now_s: float) -> None:
        """Fail the requests whose deadline has passed."""
        if not self._pending:
            return
        late = [request_id for request_id, (deadline_s, _) in self._pending.items() if deadline_s <= now_s]
        for request_id in late:
            # answering one request may have ended others
            waiting = self._pending.pop(request_id, None)
            if waiting is not None:
                self._respond(waiting[1], PeerError(f"{self._node} did not answer in time"))

    def ping(self, now_s: float) -> None:
        """Ping the node, or close the connection if it has been silent for too long."""
        link = self._link
        if link is None:
            return
        # a slow node still takes bytes; one that has lost its power does not, however many wait for it
        taken_bytes, before_bytes = link.taken_bytes, self._taken_bytes
        self._taken_bytes = taken_bytes
        is_taking = link.waiting_bytes > 0 and taken_bytes != before_bytes
        if now_s - link.received_s > SILENCE_S[self._name] and not is_taking:
            link.close("it is silent")
            return
        if self._name == "bulk" and link.has_received and now_s - link.received_s < SILENCE_S["bulk"] / BULK_PINGS:
            return
        link.send(FrameKind.PING, 0, self._endpoint.liveness.pulse())

    def is_back(self) -> None:
        """End the wait before the next connection attempt, because the peer has just connected to this node."""
        if self._link is None:
            self._is_back.set()

    def leave_earlier(self, disk_generation: int) -> None:
        """Close the link if the peer had a lower disk generation than the given one when the link was opened."""
        if self._link is not None and self._disk_generation < disk_generation:
            self._link.close(f"it had disk generation {self._disk_generation}, and now has {disk_generation}")

    async def renew(self, timeout_s: float) -> None:
        """Replace the link: wait until no request is pending, close the link, and wait for a new one.

        Each of the two waits ends without an error after `timeout_s`.
        """
        before = self._link

        async def until(holds: Callable[[], bool]) -> None:
            end_s = self._endpoint.clock.monotonic_s() + timeout_s
            while not holds() and self._endpoint.clock.monotonic_s() < end_s:
                await self._endpoint.clock.sleep(RENEW_POLL_S)

        await until(lambda: not self._pending)
        if before is not None:
            before.close("this node has begun a disk generation")
            self._is_back.set()
        await until(lambda: self._link not in (None, before))

    def leave_if_older(self, other: "Channel") -> None:
        """Close the link if another channel has reached a newer process of the same peer.

        A power cut does not close connections, so the link to the old process could still appear open.
        """
        if self._link is not None and (self._disk_generation, self._incarnation) < (
            other._disk_generation,
            other._incarnation,
        ):
            self._link.close("it has restarted")

    def distrust(self, reason: str) -> None:
        """Close the link because corrupt or forged bytes have arrived on it."""
        if self._link is not None:
            self._link.distrust(reason)

    def hang_up(self, reason: str) -> None:
        """Close the link, and fail all pending requests with PeerError."""
        if self._link is not None:
            self._link.close(reason)
        self._fail_all(reason)

    async def keep(self) -> None:
        """Keep the channel connected until this coroutine is cancelled, reconnecting with exponential backoff."""
        backoff_s = RECONNECT_FIRST_S
        while True:
            try:
                link = await self._dial()
            except LinkRefused as refused:
                self.last_error, self.has_refused = str(refused), True
                self._endpoint.refusals.add("cannot link to a node", self._node, refused)
            except (OSError, AmberioError, TimeoutError) as error:
                self.has_refused = not isinstance(error, TimeoutError)
                # health checks report the error to any client, so it must not contain addresses
                self.last_error = str(error) if isinstance(error, PeerError) else "it cannot be reached"
                log.debug("cannot reach node", peer=self._node, channel=self._name, error=str(error) or repr(error))
            except Exception:  # whatever it was, the next attempt may succeed
                self.last_error = "it cannot be reached"
                log.exception("cannot reach node", peer=self._node, channel=self._name)
            else:
                log.info("connected", peer=self._node, channel=self._name)
                await self._lost.wait()
                if link.has_received:  # else it accepted and hung up immediately: a fast redial would not help
                    backoff_s = RECONNECT_FIRST_S
            wait_s = backoff_s * (0.5 + self._endpoint.random.uniform())
            backoff_s = min(2 * backoff_s, RECONNECT_MOST_S)
            try:
                async with asyncio.timeout(wait_s):
                    await self._is_back.wait()
                backoff_s = RECONNECT_FIRST_S
            except TimeoutError:
                pass
            self._is_back.clear()

    async def _dial(self) -> Link:
        """Connect and run the handshake; raises OSError, TimeoutError, LinkRefused, PeerError."""
        endpoint, own = self._endpoint, self._endpoint.identity
        nonce = endpoint.random.token()
        hello = Hello(
            own.cluster_digest,
            own.node_id,
            self._node,
            self._name,
            own.incarnation,
            endpoint.disk_generations.own,
            nonce,
            endpoint.epoch,
            own.settings,
            endpoint.version.current,
            own.cluster_token,
        )
        dialling = Dialling(endpoint.secret, hello)
        dialled = Dialled(dialling, self._address[0])
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                await endpoint.network.dial(lambda: dialled, *self._address)
                response, seals = await dialled.done
                endpoint.disk_generations.admit(self._node, response.disk_generation)
                if endpoint.disk_generations.must_record(self._node, response.disk_generation):
                    await endpoint.disk_generations.learn(self._node, response.disk_generation)
                await endpoint.version.admit(response.version)
                if dialled.transport.is_closing():
                    # the finished handshake got the close event, so the link would never see it
                    raise PeerError("it closed the connection right after the handshake")
        except BaseException:
            dialled.abandon()
            raise
        link = Link(endpoint, self._received, self._gone, seals, (hello.version, response.version))
        self.newest_version = dialling.newest_version
        self._lost = asyncio.Event()
        self._link, self._disk_generation, self._incarnation = link, response.disk_generation, response.incarnation
        dialled.confirm(seals)
        dialled.transport.set_protocol(link)
        link.opened(dialled.transport, dialled.leftover)
        self.ping(endpoint.clock.monotonic_s())
        return link

    def _received(self, link: Link, received: Frame) -> None:
        if received[0] is FrameKind.WATERMARKS:
            self._endpoint.liveness.receive_watermarks(received[2])
        elif received[0] is FrameKind.PONG:
            self._endpoint.liveness.receive(received[2])
        waiting = self._pending.pop(received[1], None)
        if waiting is not None:  # else it is late: the request has already failed
            self._respond(waiting[1], received)

    def _gone(self, link: Link, reason: str) -> None:
        log.info("connection lost", peer=self._node, channel=self._name, reason=reason)
        self._link, self.last_error = None, f"the connection is gone: {reason}"
        self._endpoint.liveness.lost(self._node)
        self._lost.set()
        self._fail_all(reason)

    def _fail_all(self, reason: str) -> None:
        pending, self._pending = self._pending, {}
        for _, on_response in pending.values():
            self._respond(on_response, PeerError(f"the connection to {self._node} is gone: {reason}"))

    def _respond(self, on_response: OnResponse, response: Frame | AmberioError) -> None:
        """Call a response callback, and log any exception from it, so that other requests are not affected."""
        try:
            on_response(response)
        except Exception:
            log.exception("a response could not be processed", peer=self._node, channel=self._name)

    def _next_id(self) -> int:
        while True:
            self._last_id = self._last_id % 0xFFFF_FFFF + 1
            if self._last_id not in self._pending:
                return self._last_id


def _as_error(node: str, failure: Failure) -> AmberioError:
    """Translate another node's failure into one of our errors."""
    kinds: dict[str, Any] = {"disk_full": DiskFull, "overloaded": Overloaded, "not_found": NeverWritten}
    error: AmberioError = kinds.get(failure.reason, PeerError)(f"{node}: {failure.detail}")
    return error


RESPONSE_BYTES_MAX: Final = 8192


class Dialled(asyncio.Protocol):
    """The asyncio protocol of an outgoing peer connection during its handshake.

    The future `done` resolves to the peer's Hello and the session's seals once the peer has proved that it knows the
    cluster secret. Otherwise the future fails with LinkRefused or PeerError.
    """

    def __init__(self, dialling: Dialling, host: str) -> None:
        self.done: asyncio.Future[tuple[Hello, Seals]] = asyncio.get_running_loop().create_future()
        self.leftover = b""
        self.transport: asyncio.Transport
        self._dialling = dialling
        self._host = host
        self._is_connected = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's own class, which is not asyncio's
        self._is_connected = True
        self.transport.write(self._dialling.request(self._host))

    def data_received(self, data: bytes) -> None:
        self.leftover += data
        if self.done.done():
            return
        head, end, leftover = self.leftover.partition(b"\r\n\r\n")
        if not end:
            if len(self.leftover) > RESPONSE_BYTES_MAX:
                self.done.set_exception(PeerError(f"its response is incomplete after {RESPONSE_BYTES_MAX} bytes"))
            return
        self.leftover = leftover
        try:
            self.done.set_result(self._dialling.check_response(head))
        except LinkRefused as refused:
            self.done.set_exception(refused)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(PeerError("it closed the connection during the handshake"))

    def confirm(self, seals: Seals) -> None:
        """Prove to the other end that this greeting is not a replay; only then does it open the link."""
        self.transport.write(record(seals.sending, b""))

    def abandon(self) -> None:
        """Drop the connection, as it is no longer needed."""
        if self.done.done() and not self.done.cancelled():
            self.done.exception()  # mark a late error as retrieved
        if self._is_connected:
            self.transport.abort()
