"""Calls between two processes of one node, many at a time on one socket. Either side may begin one.

A call begins with a message, and ends with the callee's last piece or an error. In between, each side may stream pieces
to the other, but only as the reader asks for them. So a slow client delays no other call, and the socket never holds
more than WINDOW pieces of a stream. What is sent in one iteration of the event loop leaves in one write.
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
"""Executes a call, given its first message, and returns its last piece."""

HEADER: Final = struct.Struct("<QIB?")
"""The number of the call, the size of the payload, the `Kind`, and the sender's `Call.has_missed`."""
BUFFER_BYTES: Final = 64 * 1024
"""Frames are received into a buffer of this size; the rest of a longer payload goes directly into its own."""
WINDOW: Final = 2

log = structlog.get_logger(__name__)


class NodeNeeded(BaseException):
    """This request needs state that only the node's process has. It has had no effect so far, and is to be forwarded.

    Like a cancellation, it is no `Exception`, so that no handler of errors makes a response of it.
    """


class Kind(IntEnum):
    """What a frame says."""

    BEGIN = 0
    PIECE = 1
    LAST_PIECE = 2
    ERROR = 3
    LAST_ERROR = 4
    WANT = 5
    CLOSE = 6
    CANCEL = 7


class Call:
    """One side of a call. One task may read while another writes.

    `is_cancelled`: the caller's client has left. `waiting_since_s` is since when a write waits for the reader.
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
        """The next piece, without asking for one: the last piece needs no request. Raises the other side's error."""
        if not self._received and not self.has_ended:
            self._readable = self._channel.loop.create_future()
            await self._readable
        received = self._received.popleft() if self._received else b""
        if isinstance(received, BaseException):
            raise received
        return received

    async def read(self) -> Piece:
        """The next piece of the other side's stream; an empty one at its end. Raises the other side's error."""
        for _ in range(1 if self._has_asked else WINDOW):
            self._send(Kind.WANT)
        self._has_asked = True
        return await self.result()

    async def is_wanted(self) -> bool:
        """Wait until the other side asks for a piece; False if the call ends first."""
        if not self._credit and not self.has_ended:
            self.waiting_since_s, self._writable = self._channel.loop.time(), self._channel.loop.create_future()
            await self._writable
            self.waiting_since_s = None
        return not self.has_ended

    async def write(self, piece: Piece) -> None:
        """Send a piece once it is wanted; an empty one ends the stream. Raises BodyCutShort if the call has ended."""
        if not await self.is_wanted():
            raise _given_up()
        self._credit -= 1
        self._send(Kind.PIECE, piece)

    def note_miss(self) -> None:
        """The callee has to wait for an origin (`impl.base.requester.note_miss`). Its next frame tells the caller."""
        self.has_missed = True

    def fail(self, error: AmberioError) -> None:
        """End this side's stream with an error."""
        self._send(Kind.ERROR, pickled(error))

    def cancel(self) -> None:
        """Tell the callee that the client has left. The call goes on."""
        self._send(Kind.CANCEL)

    def close(self) -> None:
        """The caller wants nothing more. The callee is not interrupted, but its streams fail."""
        self._send(Kind.CLOSE)
        self._channel.calls.pop(self.number, None)
        self.end()

    def end(self) -> None:
        """Make the streams fail on this side."""
        if not self.has_ended:
            self.is_cancelled = True
            self.receive(_given_up(), is_last=True)

    def give_way(self) -> None:
        """End the call, because others need its resources. With this method, a call is the `Peer` of a request."""
        self.end()

    def receive(self, received: Piece | BaseException, *, is_last: bool) -> None:
        """For the channel: a piece or an error has arrived."""
        self._received.append(received)
        _wake(self._readable)
        if is_last:
            self.has_ended = True
            _wake(self._writable)

    def grant(self) -> None:
        """For the channel: the other side asks for one more piece."""
        self._credit += 1
        _wake(self._writable)

    def _send(self, kind: Kind, payload: Piece = b"") -> None:
        if not self.has_ended:
            self._channel.send(self, kind, payload)


class Channel(asyncio.BufferedProtocol):
    """One end of the socket. The two ends differ in `first_number`, 0 or 1. `before_bytes` runs before each write."""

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
        """Begin a call. It must be read to its end, or closed."""
        call = Call(self, next(self._numbers))
        if self._is_lost:
            call.end()
        else:
            self.calls[call.number] = call
            self.send(call, Kind.BEGIN, message)
        return call

    def send(self, call: Call, kind: Kind, payload: Piece) -> None:
        """Queue a frame."""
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
