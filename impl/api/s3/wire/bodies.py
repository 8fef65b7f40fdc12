"""Decodes a request body while it arrives, and verifies it against its declared size, digests and signatures.

Each required digest reads every byte once; large bodies are hashed off the event loop.
"""

import asyncio
from collections.abc import Mapping
from typing import Final

from impl.access.auth import Payload, PayloadKind
from impl.api.s3.wire.checksums import Algorithm, Checksum, Declared, Digests, trailing_checksum
from impl.api.s3.wire.chunked import ChunkDecoder, decoder_for
from impl.api.s3.wire.forms import FormFile
from impl.base.errors import AmberioError
from impl.base.request_scope import reserve
from impl.base.s3_errors import EntityTooLarge, MaxMessageLengthExceeded, MissingContentLength
from impl.base.threads import computed, in_thread
from impl.node.interface import BodySource, HashedSource

HASHED_INLINE_BYTES: Final = 256 * 1024
"""The minimum size of the batches that a thread hashes while the next bytes arrive.

Each upload holds this much memory outside any budget.
"""

PIECES_MAX: Final = 1024
"""The number of pieces at which they are hashed or joined, whatever their size: a body may come byte by byte."""

UNANNOUNCED: Final = 2**63 - 1
"""The size assumed for a body whose length is not announced. It exceeds every limit."""


class CheckedBody(HashedSource):
    """A reader that decodes an S3 request's body, and verifies its declared size, digests and signatures.

    Read the body to its end before acting on it: `read` returns b"" only after all checks have passed. `md5` (in hex)
    and `checksums` are set from then on. `size_bytes` is the size of the decoded body.

    The constructor raises MissingContentLength if the request does not announce a length. Only the file of a form may
    omit it. Such a file enforces its own limit, and its `announced_bytes` is UNANNOUNCED.
    """

    def __init__(
        self,
        body: bytes | BodySource,
        payload: Payload,
        headers: Mapping[bytes, bytes],
        declared: Declared,
        algorithm: Algorithm | None = None,
        also: Algorithm | None = None,
    ) -> None:
        """Prepare to read a body.

        Args:
            algorithm: The checksum to compute if the request declares none.
            also: A checksum to compute in any case.
        """
        self._body = body
        self._payload = payload
        self.declared = declared
        self._decoder: ChunkDecoder | None = decoder_for(payload, headers) if payload.kind.chunked else None
        size_bytes = len(body) if isinstance(body, bytes) else body.size_bytes
        if self._decoder is not None:
            size_bytes = self._decoder.size_bytes
        if size_bytes is None and not isinstance(body, FormFile):
            raise MissingContentLength()
        self.size_bytes: int | None = size_bytes
        self.announced_bytes = UNANNOUNCED if size_bytes is None else size_bytes
        self._algorithms = tuple(dict.fromkeys(filter(None, (declared.algorithm or algorithm, also))))
        wanted = set(self._algorithms)
        if payload.kind is PayloadKind.EXACT:
            wanted.add(Algorithm.SHA256)
        self._digests = Digests(wanted)
        self._unhashed: list[bytes] = []
        self._unhashed_bytes = 0
        self._hashing: asyncio.Future[None] | None = None
        self._ended = False
        self._failure: Exception | None = None
        self.md5 = ""
        self.checksums: tuple[Checksum, ...] = ()

    @property
    def late_algorithm(self) -> Algorithm | None:
        """The algorithm of `checksum` if its value is known only after the body has been read, or else None."""
        return self._algorithms[0] if self._algorithms and self.declared.checksum is None else None

    @property
    def checksum(self) -> Checksum | None:
        """The body's main checksum, which uses the request's algorithm if it declared one.

        The value is None until the body has been read, and if no checksum was asked for.
        """
        return self.checksums[0] if self.checksums else None

    async def read(self) -> bytes:
        """Return the next decoded bytes, or b"" once the body has ended and has passed all checks.

        The errors of the aws-chunked decoder and of the connection are passed on. After an error, every call raises it
        again.

        Raises:
            BadDigest: The body does not match its Content-MD5 or its checksum.
            XAmzContentSHA256Mismatch: The body does not match the signed SHA-256.
        """
        if self._failure is not None:
            raise self._failure
        try:
            return await self._next()
        except AmberioError as error:
            self._failure = error
            raise

    async def _next(self) -> bytes:
        while not self._ended:
            if not (piece := await self._raw()):
                await self._finish()
            elif self._decoder is None or (piece := await computed(len(piece), self._decoder.feed, piece)):
                await self._hash(piece)
                return piece
        return b""

    async def read_all(self, bytes_max: int) -> bytes:
        """Read and verify the whole body, and return it. The errors of `read` are passed on.

        Raises:
            MaxMessageLengthExceeded: The announced size exceeds `bytes_max`.
            Overloaded: The node's memory budget has no space for the body.
        """
        if self.announced_bytes > bytes_max:
            raise MaxMessageLengthExceeded(MaxMessageLengthBytes=bytes_max)
        await reserve("body", 2 * self.announced_bytes)  # and what is parsed from it
        pieces = []
        while piece := await self.read():
            pieces.append(piece)
            pieces = _joined(pieces)
        return b"".join(pieces)

    def check_size(self, bytes_max: int) -> None:
        """Raise EntityTooLarge if the announced size exceeds `bytes_max`. Nothing is read."""
        if self.announced_bytes > bytes_max:
            raise EntityTooLarge(ProposedSize=self.announced_bytes, MaxSizeAllowed=bytes_max)

    async def _raw(self) -> bytes:
        if isinstance(self._body, bytes):
            piece, self._body = self._body, b""
            return piece
        return await self._body.read()

    async def _hash(self, piece: bytes) -> None:
        self._unhashed.append(piece)
        self._unhashed_bytes += len(piece)
        if self._unhashed_bytes < HASHED_INLINE_BYTES and len(self._unhashed) < PIECES_MAX:
            return
        await self._hashed()
        pieces, self._unhashed, self._unhashed_bytes = self._unhashed, [], 0
        self._hashing = in_thread(self._update, pieces)

    async def _hashed(self) -> None:
        if self._hashing is not None:
            hashing, self._hashing = self._hashing, None
            await hashing

    def _update(self, pieces: list[bytes]) -> None:
        for piece in pieces:
            self._digests.update(piece)

    async def _finish(self) -> None:
        self._ended = True
        await self._hashed()
        await computed(self._unhashed_bytes, self._update, self._unhashed)
        self._unhashed = []
        trailers = self._decoder.finish() if self._decoder is not None else {}
        trailer = self.declared.trailer
        trailing = trailing_checksum(trailer, trailers) if trailer is not None else None
        self._digests.check(self.declared, trailing)
        if self._payload.kind is PayloadKind.EXACT or Algorithm.SHA256 in self._algorithms:
            self.sha256 = self._digests.checksum(Algorithm.SHA256).raw.hex()
            self._payload.check_digest(self.sha256)
        self.md5 = (self._digests.md5 or b"").hex()
        self.checksums = tuple(map(self._digests.checksum, self._algorithms))


def _joined(pieces: list[bytes]) -> list[bytes]:
    return pieces if len(pieces) < PIECES_MAX else [b"".join(pieces)]
