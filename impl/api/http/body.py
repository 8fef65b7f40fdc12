"""A request body while it arrives, in bounded memory, with back-pressure down to the socket."""

import asyncio
import hashlib
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from impl.base.errors import AmberioError, BodyCutShort, DigestMismatch, TooLarge

HIGH_BYTES: Final = 1024 * 1024
LOW_BYTES: Final = 256 * 1024
PIECE_BYTES: Final = 64
"""The memory overhead of a piece: a body may arrive byte by byte."""
JOINED_BYTES: Final = 64 * 1024
"""Waiting small pieces are joined in one read, up to this size."""


class Unread:
    """Counts the received but unread bytes of all bodies."""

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
    """Raises DigestMismatch unless the digest is the one that the header gives."""
    if found != expected:
        raise DigestMismatch(f"the body does not match {header}; nothing was done")


def require_digest(body: "bytes | BodyStream", algorithm: str, expected: str, header: str) -> None:
    """Require a body, complete or still arriving, to have this digest (lower-case hex).

    Raises DigestMismatch; for a stream, only when it has been read to its end.
    """
    if isinstance(body, BodyStream):
        body.require_digest(algorithm, expected, header)
    else:
        check_digest(hashlib.new(algorithm, body, usedforsecurity=False).hexdigest(), expected, header)


class BodyStream:
    """The bytes of one body, in order, for a single reader.

    `size_bytes` is the announced length, None for a chunked body. The connection feeds the stream. Above HIGH_BYTES
    unread it calls `on_full(True)` (stop reading the socket), and below LOW_BYTES `on_full(False)`. If the `unread`
    bytes of all bodies are over their limit, it does so from the first piece. `on_wanted` is called at the first read,
    which is when a waiting client is sent `100 Continue`. The stream must be closed with `close` once the request is
    done.
    """

    def __init__(
        self,
        size_bytes: int | None,
        limit_bytes: int,
        on_full: Callable[[bool], None],
        on_wanted: Callable[[], None] | None = None,
        unread: Unread | None = None,
    ) -> None:
        self.size_bytes = size_bytes
        self.received_bytes = 0
        self.ended = False
        self._limit_bytes = limit_bytes
        self._on_full = on_full
        self._on_wanted = on_wanted
        self._pieces: deque[bytes] = deque()
        self._unread_bytes = 0
        self._unread = unread or Unread()
        self._full = False
        self._failure: AmberioError | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._required: list[_Required] = []
        self._at_end: Callable[[], Awaitable[None]] | None = None

    def require_digest(self, algorithm: str, expected: str, header: str) -> None:
        """Require this digest (lower-case hex). Call it before reading: `read` raises DigestMismatch at the end."""
        self._required.append(_Required(hashlib.new(algorithm, usedforsecurity=False), expected, header))

    def before_end(self, check: Callable[[], Awaitable[None]]) -> None:
        """Make `read` await this check at the end of the body, before the reader can act on it."""
        self._at_end = check

    @property
    def waited_for(self) -> bool:
        """Is a reader waiting for bytes that the client has not sent?"""
        return self._waiter is not None

    async def read(self) -> bytes:
        """The next bytes; b"" at the end.

        Raises BodyCutShort if the client disconnected early, RequestTimeout if it stalled, and TooLarge if a body of
        unannounced size exceeds the limit. Also raises DigestMismatch, and the errors of the `before_end` check.
        """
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
        if self._full and (not self._pieces or (self._unread_bytes < LOW_BYTES and not self._unread.is_too_much)):
            self._full = False
            self._on_full(False)
        for required in self._required:
            required.digest.update(piece)
        return piece

    def _take(self) -> bytes:
        """The first piece, joined with the next ones if they are small."""
        pieces = [self._pieces.popleft()]
        size_bytes = len(pieces[0])
        while self._pieces and size_bytes + len(self._pieces[0]) <= JOINED_BYTES:
            pieces.append(self._pieces.popleft())
            size_bytes += len(pieces[-1])
        self._count(-size_bytes - PIECE_BYTES * len(pieces))
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _count(self, more_bytes: int) -> None:
        self._unread_bytes += more_bytes
        self._unread.bytes += more_bytes

    async def read_all(self, limit_bytes: int) -> bytes:
        """The whole body. Raises TooLarge above `limit_bytes`, and the errors of `read`."""
        whole = bytearray()  # one more copy, but no list of what may be single bytes
        while piece := await self.read():
            whole += piece
            if len(whole) > limit_bytes:
                raise TooLarge(f"the body has more than the {limit_bytes} bytes allowed here")
        return bytes(whole)

    def feed(self, piece: bytes) -> None:
        """Add bytes from the socket. After a failure they are dropped."""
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
        if not self._full and (self._unread_bytes > HIGH_BYTES or self._unread.is_too_much):
            self._full = True
            self._on_full(True)
        self._wake()

    def feed_end(self) -> None:
        """Mark the body as complete."""
        self.ended = True
        self._wake()

    def fail(self, error: AmberioError | None = None) -> None:
        """Give up on the rest of the body. Unread bytes are dropped, and `read` raises `error`, or BodyCutShort."""
        if self.ended or self._failure is not None:
            return
        self._failure = error or BodyCutShort(self._cut_text())
        self.close()
        self._wake()

    def close(self) -> None:
        """Drop the unread bytes, and let the connection read on."""
        self._pieces.clear()
        self._count(-self._unread_bytes)
        if self._full:
            self._full = False
            self._on_full(False)

    def _cut_text(self) -> str:
        promised = "an unannounced number of" if self.size_bytes is None else str(self.size_bytes)
        return f"the body ended after {self.received_bytes} of {promised} bytes; nothing was written"

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
