"""Concurrent calls between a node and one of its HTTP workers, over one socket. Either side may begin a call.

A call begins with a message, and ends with the callee's last piece or an error. In between, each side may stream pieces
to the other, but only as the reader requests them. A slow client therefore delays no other call, and the socket never
holds more than WINDOW pieces of a stream. All frames from one iteration of the event loop are sent in one write.
"""

import asyncio
import pickle
import struct
from collections import deque
from collections.abc import Awaitable, Callable
from enum import IntEnum
from itertools import count
from typing import Final, cast

import structlog

from impl.base.errors import AmberioError, BodyCutShort, InternalError
from impl.job_processes.frames import pickled

Piece = bytes | memoryview
Serve = Callable[["Call", Piece], Awaitable[Piece]]
"""A handler that executes a call, given the call's first message, and returns the last piece of the response."""

HEADER: Final = struct.Struct("<QIB?")
"""The header of a frame: the call's number, the payload's size, the `Kind`, and the sender's `Call.has_missed`."""
BUFFER_BYTES: Final = 64 * 1024
"""The size of the receive buffer. A payload that does not fit is received into a buffer of its own."""
WINDOW: Final = 2

log = structlog.get_logger(__name__)


class NodeNeeded(BaseException):
    """The signal that an HTTP worker must forward the current request, which needs state that only the node has.

    The request must not have had any effect yet. Like a cancellation, this class is not an `Exception`, so that no
    error handler turns it into a response.
    """


class Kind(IntEnum):
    """The type of a frame on a channel."""

    BEGIN = 0
    PIECE = 1
    LAST_PIECE = 2
    ERROR = 3
    LAST_ERROR = 4
    WANT = 5
    CLOSE = 6
    CANCEL = 7


class Call:
    """The caller's or the callee's end of a call between a node and an HTTP worker.

    One task may read while another writes.

    Attributes:
        is_cancelled: Whether the HTTP client has disconnected, or the call was abandoned.
        has_missed: Whether the callee had to wait for an origin.
        waiting_since_s: The event loop's time at which a write began to wait for the reader, or None if no write is
            waiting.
    """

    __slots__ = (
        "_channel",
        "_credit",
        "_has_asked",
        "_readable",
        "_received",
        "_writable",
        "has_ended",
        "has_missed",
        "is_cancelled",
        "number",
        "waiting_since_s",
    )

    def __init__(self, channel: "Channel", number: int) -> None:
        self.number = number
        self.has_ended = self.has_missed = self.is_cancelled = False
        self.waiting_since_s: float | None = None
        self._channel = channel
        self._received: deque[Piece | BaseException] = deque()
        self._credit = 0
        self._has_asked = False
        self._readable: asyncio.Future[None] | None = None
        self._writable: asyncio.Future[None] | None = None

    async def result(self) -> Piece:
        """Wait for the next piece without requesting it, and return it. Raises any error that the other side sent.

        Use this method for a call with a single result, because the last piece is sent without a request.
        """
        if not self._received and not self.has_ended:
            self._readable = self._channel.loop.create_future()
            await self._readable
        received = self._received.popleft() if self._received else b""
        if isinstance(received, BaseException):
            raise received
        return received

    async def read(self) -> Piece:
        """Request and return the next piece of the other side's stream, or an empty piece at the stream's end.

        Raises any error that the other side sent.
        """
        for _ in range(1 if self._has_asked else WINDOW):
            self._send(Kind.WANT)
        self._has_asked = True
        return await self.result()

    async def is_wanted(self) -> bool:
        """Wait until the other side requests a piece, and return True. Return False if the call ends first."""
        if not self._credit and not self.has_ended:
            self.waiting_since_s, self._writable = self._channel.loop.time(), self._channel.loop.create_future()
            await self._writable
            self.waiting_since_s = None
        return not self.has_ended

    async def write(self, piece: Piece) -> None:
        """Send a piece as soon as the other side requests one. An empty piece ends the stream.

        Raises:
            BodyCutShort: The call has ended.
        """
        if not await self.is_wanted():
            raise _given_up()
        self._credit -= 1
        self._send(Kind.PIECE, piece)

    def note_miss(self) -> None:
        """Record that the callee must wait for an origin (see `impl.base.requester.note_miss`).

        The caller learns of the cache miss with the next frame.
        """
        self.has_missed = True

    def fail(self, error: AmberioError) -> None:
        """End this side's stream with an error."""
        self._send(Kind.ERROR, pickled(error))

    def cancel(self) -> None:
        """Notify the callee that the HTTP client has disconnected, without ending the call."""
        self._send(Kind.CANCEL)

    def close(self) -> None:
        """Abandon the call as its caller. The callee is not interrupted, but its reads and writes fail."""
        self._send(Kind.CLOSE)
        self._channel.calls.pop(self.number, None)
        self.end()

    def end(self) -> None:
        """End the call on this side only, so that its reads and writes raise BodyCutShort."""
        if not self.has_ended:
            self.is_cancelled = True
            self.receive(_given_up(), is_last=True)

    def give_way(self) -> None:
        """End the call because other requests need its resources. This implements `Peer.give_way`."""
        self.end()

    def receive(self, received: Piece | BaseException, *, is_last: bool) -> None:
        """Queue an incoming piece or error for the reader. If `is_last` is true, the call ends."""
        self._received.append(received)
        _wake(self._readable)
        if is_last:
            self.has_ended = True
            _wake(self._writable)

    def grant(self) -> None:
        """Allow one more write. The channel calls this method when the other side requests a piece."""
        self._credit += 1
        _wake(self._writable)

    def _send(self, kind: Kind, payload: Piece = b"") -> None:
        if not self.has_ended:
            self._channel.send(self, kind, payload)


class Channel(asyncio.BufferedProtocol):
    """An endpoint of the socket that carries all calls between a node and one HTTP worker.

    Args:
        serve: The handler of calls that the other end begins.
        first_number: 0 at one end and 1 at the other, so that their call numbers never collide.
        on_lost: Called when the socket has closed.
        before_bytes: Called before each write to the socket.
    """

    def __init__(
        self,
        serve: Serve,
        *,
        first_number: int,
        on_lost: Callable[[], None],
        before_bytes: Callable[[], None] = lambda: None,
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.calls: dict[int, Call] = {}
        self._is_lost = False
        self._on_lost = on_lost
        self._serve = serve
        self._before_bytes = before_bytes
        self._numbers = count(first_number, 2)
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._transport: asyncio.Transport
        self._unsent: list[Piece] = []
        self._buffer = memoryview(bytearray(BUFFER_BYTES))
        self._filled_bytes = 0  # of the buffer, or of the long payload
        self._long: tuple[int, int, bool, memoryview] | None = None

    def begin(self, message: bytes) -> Call:
        """Send the first message of a new call, and return the call. Read it to its end, or close it."""
        call = Call(self, next(self._numbers))
        if self._is_lost:
            call.end()
        else:
            self.calls[call.number] = call
            self.send(call, Kind.BEGIN, message)
        return call

    def send(self, call: Call, kind: Kind, payload: Piece) -> None:
        """Queue a frame, to be written in the next iteration of the event loop."""
        if not self._unsent:
            self.loop.call_soon(self._flush)
        self._unsent.append(HEADER.pack(call.number, len(payload), kind, call.has_missed))
        if payload:
            self._unsent.append(payload)

    def close(self) -> None:
        """Close the socket. The calls that this side executes continue, but their streams fail."""
        self._transport.abort()

    # -- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_lost = True
        self._on_lost()
        while self.calls:
            self.calls.popitem()[1].end()

    def get_buffer(self, sizehint: int) -> memoryview:
        return (self._buffer if self._long is None else self._long[3])[self._filled_bytes :]

    def buffer_updated(self, nbytes: int) -> None:
        self._filled_bytes += nbytes
        if self._long is None:
            self._take_frames()
        elif self._filled_bytes == len(self._long[3]):
            frame, self._long, self._filled_bytes = self._long, None, 0
            self._receive(*frame)

    def _take_frames(self) -> None:
        buffer, filled_bytes, start = self._buffer, self._filled_bytes, 0
        while filled_bytes - start >= HEADER.size:
            number, size_bytes, kind, has_missed = HEADER.unpack_from(buffer, start)
            start += HEADER.size
            if start + size_bytes > filled_bytes:
                payload, self._filled_bytes = memoryview(bytearray(size_bytes)), filled_bytes - start
                payload[: self._filled_bytes] = buffer[start:filled_bytes]
                self._long = number, kind, has_missed, payload
                return
            self._receive(number, kind, has_missed, bytes(buffer[start : start + size_bytes]))
            start += size_bytes
        self._filled_bytes = filled_bytes - start
        buffer[: self._filled_bytes] = buffer[start:filled_bytes]

    def _receive(self, number: int, kind: int, has_missed: bool, payload: Piece) -> None:
        if kind == Kind.BEGIN:
            self.calls[number] = begun = Call(self, number)
            self._tasks[number] = self.loop.create_task(self._execute(begun, payload))
            return
        is_last = kind in _LAST
        if (call := self.calls.pop(number, None) if is_last else self.calls.get(number)) is None:
            return  # this side has ended it meanwhile
        call.has_missed |= has_missed
        if kind in _PIECES:
            call.receive(payload, is_last=is_last)
        elif kind == Kind.WANT:
            call.grant()
        elif kind == Kind.CLOSE:
            call.end()
        elif kind == Kind.CANCEL:
            call.is_cancelled = True
        else:
            call.receive(pickle.loads(payload), is_last=is_last)

    async def _execute(self, call: Call, message: Piece) -> None:
        try:
            kind, payload = Kind.LAST_PIECE, await self._serve(call, message)
        except (AmberioError, NodeNeeded) as error:
            kind, payload = Kind.LAST_ERROR, pickled(error)
        except (Exception, asyncio.CancelledError):
            log.exception("a call between the node and an HTTP worker failed")
            unexpected = InternalError("an unexpected error; see the log for the traceback")
            kind, payload = Kind.LAST_ERROR, pickled(unexpected)
        del self._tasks[call.number]
        if self.calls.pop(call.number, None) is not None:
            self.send(call, kind, payload)

    def _flush(self) -> None:
        self._before_bytes()
        unsent, self._unsent = self._unsent, []
        if not self._transport.is_closing():
            self._transport.writelines(unsent)


_LAST: Final = frozenset((Kind.LAST_PIECE, Kind.LAST_ERROR))
_PIECES: Final = frozenset((Kind.PIECE, Kind.LAST_PIECE))


def _given_up() -> AmberioError:
    return BodyCutShort("the request was given up before its end")


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
