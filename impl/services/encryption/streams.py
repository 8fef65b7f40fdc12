"""Streams that encrypt a body while it arrives and decrypt it while it is sent, in constant memory."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import NamedTuple, Protocol, cast

from impl.base.errors import BadSeal
from impl.base.model import Head
from impl.base.threads import computed
from impl.node.interface import BodySource
from impl.services.encryption import frames
from impl.services.encryption.envelope import DataKey

Pieces = AsyncGenerator[bytes | memoryview, None]


class Encrypting:
    """A `BodySource` that reads a plaintext body and returns it encrypted, as one segment (see frames.py).

    `size_bytes` is the size of the ciphertext, or None if it is unknown. `plaintext_bytes` counts the bytes that have
    been read from the source so far.
    """

    def __init__(self, source: BodySource, key: DataKey, segment: int, first_nonce: int) -> None:
        self.size_bytes = None if source.size_bytes is None else frames.stored_bytes(source.size_bytes)
        self.plaintext_bytes = 0
        self._source = source
        self._cipher = key.cipher
        self._segment = segment
        self._first_nonce = first_nonce
        self._position = 0
        self._pending = bytearray()
        self._has_ended = False

    async def read(self) -> bytes:
        """Return the next encrypted frames, or b"" at the end. Errors of the source propagate."""
        encrypted = b""
        while not encrypted and not self._has_ended:
            piece = await self._source.read()
            self._has_ended = not piece
            self.plaintext_bytes += len(piece)
            encrypted = await computed(len(piece), self._encrypt, piece)
        return encrypted

    def _encrypt(self, piece: bytes) -> bytes:
        """Return the frames that a piece completes, and keep the rest. An empty piece completes the last frame."""
        if piece and len(self._pending) + len(piece) < frames.FRAME_BYTES:
            self._pending += piece
            return b""
        view = memoryview(b"".join((bytes(self._pending), piece)))
        ready = len(view) - len(view) % frames.FRAME_BYTES if piece else len(view)
        self._pending = bytearray(view[ready:])
        return b"".join([self._frame(view[at : at + frames.FRAME_BYTES]) for at in range(0, ready, frames.FRAME_BYTES)])

    def _frame(self, plaintext: memoryview) -> bytes:
        self._position += 1
        return frames.encrypt(self._cipher, self._first_nonce, self._segment, self._position - 1, plaintext)


class BodyReader(Protocol):
    """A source of the stored bytes of objects: the node itself, or the cache of a shared bucket."""

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the stored bytes [start, end) of the version that `head` describes, without decrypting them."""


class Content(NamedTuple):
    """A reader for the plaintext of one version of an object. `key` is None if the version is not encrypted."""

    node: BodyReader
    path: str
    head: Head
    key: DataKey | None

    def pieces(self, start: int, end: int) -> Pieces:
        """Return a stream of the plaintext bytes [start, end).

        The stream raises `BadSeal` instead of yielding bytes whose ciphertext was altered. Read errors propagate.
        """
        if start == end:
            return _one(b"")
        return self._stored(start, end) if self.key is None else self._decrypted(self.key, start, end)

    async def read(self, start: int, end: int) -> bytes:
        """Return the plaintext bytes [start, end) in one piece. The range must fit in memory."""
        return b"".join([piece async for piece in self.pieces(start, end)])

    async def for_response(self, start: int, end: int) -> bytes | AsyncIterator[bytes | memoryview]:
        """Return the plaintext [start, end) as a response body: bytes if it is stored inline, otherwise a stream.

        The first piece of a stream is read at once, so that an early error can still determine the HTTP status.
        """
        if self.head.body is not None:
            return await self.read(start, end)
        return await begun(self.pieces(start, end))

    def _stored(self, start: int, end: int) -> Pieces:
        if self.head.body is not None:
            return _one(self.head.body[start:end])
        return cast(Pieces, self.node.body(self.path, self.head, start, end))

    async def _decrypted(self, key: DataKey, start: int, end: int) -> Pieces:
        layout = key.envelope.layout
        if key.envelope.size_bytes != self.head.size_bytes:
            raise BadSeal(f"the envelope of {self.path!r} does not match the size of the body")
        first, last = next(frames.covering(layout, start, end)), next(frames.covering(layout, end - 1, end))
        pending = memoryview(b"")
        async with aclosing(self._stored(first.stored_start, last.stored_end)) as stored:
            for frame in frames.covering(layout, start, end):
                size_bytes = frame.stored_end - frame.stored_start
                while len(pending) < size_bytes:
                    if (piece := await anext(stored, None)) is None:
                        raise BadSeal(f"the encrypted body of {self.path!r} ends early")
                    pending = memoryview(b"".join((pending, piece)) if pending else piece)
                plaintext = frames.decrypt(key.cipher, frame, pending[:size_bytes])
                pending = pending[size_bytes:]
                yield plaintext[max(start - frame.start, 0) : end - frame.start]


async def begun(pieces: Pieces) -> Pieces:
    """Read the first piece of a stream now, so that early errors are raised, and return the whole stream."""
    return _after(await anext(pieces), pieces)


async def _one(body: bytes) -> Pieces:
    yield body


async def _after(first: bytes | memoryview, rest: Pieces) -> Pieces:
    async with aclosing(rest):
        yield first
        async for piece in rest:
            yield piece
