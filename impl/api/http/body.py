"""Streaming of request bodies in bounded memory, with back-pressure down to the socket."""

import asyncio
import hashlib
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from impl.base.errors import AmberioError, BodyCutShort, DigestMismatch, TooLarge, drop_tracebacks
from impl.base.threads import computed
from impl.base.transport import BLOCK_BYTES, SMALL_BYTES_MAX

HIGH_BYTES: Final = BLOCK_BYTES + SMALL_BYTES_MAX
LOW_BYTES: Final = 256 * 1024
PIECE_BYTES: Final = 64
"""The memory overhead that is counted for each buffered piece, because a body may arrive byte by byte."""
JOINED_BYTES: Final = 64 * 1024
"""The size up to which one read joins small buffered pieces."""


class Unread:
    """A shared counter of the bytes of all request bodies that were received but not yet read, and its limit.

    The largest block that a request has read counts until the request ends, because it may keep one while it waits.
    """

    def __init__(self, bytes_max: int = HIGH_BYTES) -> None:
        self.bytes = 0
        self.bytes_max = bytes_max

    @property
    def is_too_much(self) -> bool:
        return self.bytes > self.bytes_max


class _Required(NamedTuple):
    """A digest that the complete body must have, and the header that requires it."""

    digest: "hashlib._Hash"
    expected: str
    header: str


def check_digest(found: str, expected: str, header: str) -> None:
    """Raise DigestMismatch unless two digests are equal. `header` names the source of the expected one."""
    if found != expected:
        raise DigestMismatch(f"the body does not match {header}; nothing was done")


def require_digest(body: "bytes | BodyStream", algorithm: str, expected: str, header: str) -> None:
    """Require a complete or streamed body to have the digest `expected`, given in lower-case hex.

    `algorithm` is a name from hashlib, and `header` names the digest's source in the error message.

    Raises:
        DigestMismatch: A complete body has another digest. A stream raises this later, when it is read to its end.
    """
    if isinstance(body, BodyStream):
        body.require_digest(algorithm, expected, header)
    else:
        check_digest(hashlib.new(algorithm, body, usedforsecurity=False).hexdigest(), expected, header)


class BodyStream:
    """A request body that a connection feeds while a single reader consumes it.

    Call `close` once the request is done.

    Args:
        size_bytes: The announced length, or None for a chunked body.
        limit_bytes: The size above which the body fails with TooLarge.
        on_full: Called with True when more than HIGH_BYTES are unread, so that the connection stops reading its socket.
            Called with False when fewer than LOW_BYTES are left.
        on_wanted: Called at the first read, which is when a waiting client is sent `100 Continue`.
        unread: The counter that all bodies share. While it is over its limit, one unread piece fills the stream.
        on_throttled: Called by `throttle`, so that the connection can shrink its own buffers.
    """

    def __init__(
        self,
        size_bytes: int | None,
        limit_bytes: int,
        on_full: Callable[[bool], None],
        on_wanted: Callable[[], None] | None = None,
        unread: Unread | None = None,
        on_throttled: Callable[[], None] = lambda: None,
    ) -> None:
        self.is_throttled = False
        self._on_throttled = on_throttled
        self.size_bytes = size_bytes
        self.received_bytes = 0
        self.ended = False
        self._limit_bytes = limit_bytes
        self._on_full = on_full
        self._on_wanted = on_wanted
        self._pieces: deque[bytes] = deque()
        self._unread_bytes = 0
        self._unread = unread or Unread()
        self._taken_bytes = 0
        self._has_reader = False
        self._full = False
        self._failure: AmberioError | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._required: list[_Required] = []
        self._at_end: Callable[[], Awaitable[None]] | None = None

    def require_digest(self, algorithm: str, expected: str, header: str) -> None:
        """Make `read` raise DigestMismatch at the end unless the body has the digest `expected` (lower-case hex).

        Call this before the first read. `header` names the digest's source in the error message.
        """
        self._required.append(_Required(hashlib.new(algorithm, usedforsecurity=False), expected, header))

    def before_end(self, check: Callable[[], Awaitable[None]]) -> None:
        """Make `read` await `check` before it reports the end of the body, so that the check can fail the read."""
        self._at_end = check

    def throttle(self) -> None:
        """Receive the body only as fast as it is read, because the reader passes it on over a link that may be slow.

        A client times out if it has sent its whole body long before the reader has taken it. So from now on, one unread
        piece fills the stream.
        """
        self.is_throttled = True
        self._on_throttled()

    @property
    def waited_for(self) -> bool:
        """Whether the reader is waiting for bytes that the client has not sent yet."""
        return self._waiter is not None

    @property
    def takes_blocks(self) -> bool:
        """Whether the body should be fed in large blocks: its request has begun to read it, and memory is free.

        A request gets its first block only while at most half of the memory is in use. The other half is kept for
        requests that already receive blocks.
        """
        has_memory = self._unread.bytes <= self._unread.bytes_max // (1 if self._taken_bytes else 2)
        return self._has_reader and has_memory and not (self.ended or self._failure or self._full or self.is_throttled)

    async def read(self) -> bytes:
        """Wait for the next bytes of the body and return them, or return b"" at its end.

        Any error that was passed to `fail`, or that the `before_end` check raises, is raised here too.

        Raises:
            BodyCutShort: The client disconnected early.
            RequestTimeout: The client stalled.
            TooLarge: A body of unannounced size exceeded the limit.
            DigestMismatch: The complete body does not have a required digest.
        """
        self._has_reader = True
        if self._on_wanted is not None:
            wanted, self._on_wanted = self._on_wanted, None
            wanted()
        while not self._pieces:
            if self._failure is not None:
                raise self._failure
            if self.ended:
                for required in self._required:
                    check_digest(required.digest.hexdigest(), required.expected, required.header)
                if self._at_end is not None:
                    await self._at_end()
                return b""
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        piece = self._take()
        if self._full and (not self._pieces or (self._unread_bytes < LOW_BYTES and self._reads_ahead)):
            self._full = False
            self._on_full(False)
        for required in self._required:
            await computed(len(piece), required.digest.update, piece)
        return piece

    @property
    def _reads_ahead(self) -> bool:
        return not (self.is_throttled or self._unread.is_too_much)

    def _take(self) -> bytes:
        """Remove and return the first buffered piece, joined with the following ones if they are small."""
        pieces = [self._pieces.popleft()]
        size_bytes = len(pieces[0])
        while self._pieces and size_bytes + len(self._pieces[0]) <= JOINED_BYTES:
            pieces.append(self._pieces.popleft())
            size_bytes += len(pieces[-1])
        self._count(-size_bytes - PIECE_BYTES * len(pieces))
        if size_bytes > max(self._taken_bytes, 2 * SMALL_BYTES_MAX):
            self._count_taken(size_bytes)
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _count_taken(self, size_bytes: int) -> None:
        self._unread.bytes += size_bytes - self._taken_bytes
        self._taken_bytes = size_bytes

    def _count(self, more_bytes: int) -> None:
        self._unread_bytes += more_bytes
        self._unread.bytes += more_bytes

    async def read_all(self, limit_bytes: int) -> bytes:
        """Read the body to its end, and return it. Raise TooLarge above `limit_bytes`, or an error of `read`."""
        whole = bytearray()  # one more copy, but no list of what may be single bytes
        while piece := await self.read():
            whole += piece
            if len(whole) > limit_bytes:
                raise TooLarge(f"the body has more than the {limit_bytes} bytes allowed here")
        return bytes(whole)

    def feed(self, piece: bytes) -> None:
        """Append bytes that arrived from the socket. They are dropped if the stream has failed."""
        self.received_bytes += len(piece)
        if self._failure is not None:
            return
        if self.received_bytes > self._limit_bytes:
            self.fail(
                TooLarge(f"the body has more than the {self._limit_bytes} bytes allowed (limits.object_bytes_max)")
            )
            return
        self._pieces.append(piece)
        self._count(len(piece) + PIECE_BYTES)
        if not self._full and (self._unread_bytes > HIGH_BYTES or not self._reads_ahead):
            self._full = True
            self._on_full(True)
        self._wake()

    def feed_end(self) -> None:
        """Mark the body as complete."""
        self.ended = True
        self._wake()

    def fail(self, error: AmberioError | None = None) -> None:
        """Drop the unread bytes, and make `read` raise `error`, which defaults to BodyCutShort.

        Nothing happens if the body has arrived completely, or has already failed.
        """
        if self.ended or self._failure is not None:
            return
        self._failure = error or BodyCutShort(self._cut_text())
        self.close()
        self._wake()

    def close(self) -> None:
        """Drop the unread bytes, and let the connection read on."""
        self._pieces.clear()
        drop_tracebacks(self._failure)
        self._count(-self._unread_bytes)
        self._count_taken(0)
        if self._full:
            self._full = False
            self._on_full(False)

    def _cut_text(self) -> str:
        promised = "an unannounced number of" if self.size_bytes is None else str(self.size_bytes)
        return f"the body ended after {self.received_bytes} of {promised} bytes; nothing was written"

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
