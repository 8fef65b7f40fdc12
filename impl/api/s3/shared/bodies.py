"""Streams a client's body to the origin while it arrives.

The last bytes are held back until the body has passed its digests and signatures, so the origin never stores one that
has not. A checksum that the client sends in a trailer, or wants for a copy, goes on in a trailer.
"""

from base64 import b64encode
from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Digests
from impl.base.request_scope import reserve
from impl.node.interface import BodySource
from impl.origin.cache.pages.written import WrittenBody
from impl.origin.remote.client.requests import PAYLOAD_HASH, OriginRequest

CHUNK_BYTES: Final = 256 * 1024
"""The size of the chunks sent to the origin. A body up to this size is sent whole, with its digests in headers."""
PIECE_BYTES: Final = 64 * 1024
"""The most that is handed to the origin's connection at once. It divides CHUNK_BYTES."""


class OutgoingBody:
    """A client's request body that is being forwarded to an origin.

    If the body's size was not announced, `spool` must be a complete buffered copy of it. If `written` is given, it gets
    all bytes that are sent, so that they can be cached.
    """

    def __init__(self, body: CheckedBody, written: WrittenBody | None, spool: BodySource | None = None) -> None:
        self._body = body
        self._source = spool or body
        self.size_bytes = self._source.size_bytes or 0
        self._written = written

    async def attached_to(self, request: OriginRequest) -> OriginRequest:
        """Return a copy of an origin request with this body, and with the headers for its length and digests.

        A body of up to CHUNK_BYTES is read here, which may raise its errors. A larger one is streamed later.

        Raises:
            Overloaded: The node has no memory left for the buffers.
        """
        await reserve("body", 2 * min(CHUNK_BYTES, self.size_bytes))
        request = replace(request, digests=self._digests)
        if self.size_bytes <= CHUNK_BYTES:
            whole = b"".join([piece async for piece in self._pieces()])
            return replace(request, headers={**request.headers, **self._digests()}, body=whole)
        headers = {**request.headers, **self._digests(), "content-length": str(self.size_bytes)}
        if (algorithm := self._body.late_algorithm) is None:
            return replace(request, headers=headers, body=self._pieces())
        chunks, rest_bytes = divmod(self.size_bytes, CHUNK_BYTES)
        framing_bytes = chunks * len(f"{CHUNK_BYTES:x}\r\n\r\n") + (rest_bytes and len(f"{rest_bytes:x}\r\n\r\n"))
        trailer_bytes = len(_trailer(algorithm.header, Digests({algorithm}).checksum(algorithm).value))
        headers |= {
            PAYLOAD_HASH: "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
            "content-encoding": ",".join(filter(None, (headers.get("content-encoding"), "aws-chunked"))),
            "content-length": str(self.size_bytes + framing_bytes + trailer_bytes),
            "x-amz-decoded-content-length": str(self.size_bytes),
            "x-amz-sdk-checksum-algorithm": str(algorithm),
            "x-amz-trailer": algorithm.header,
        }
        return replace(request, headers=headers, body=self._with_trailer())

    def _digests(self) -> dict[str, str]:
        """Return the Content-MD5 and checksum headers for the digests that are known so far."""
        body, headers = self._body, {}
        if md5 := bytes.fromhex(body.md5) or body.declared.md5:
            headers["content-md5"] = b64encode(md5).decode()
        if checksum := body.checksum or body.declared.checksum:
            headers[checksum.algorithm.header] = checksum.value
            headers["x-amz-sdk-checksum-algorithm"] = str(checksum.algorithm)
        return headers

    async def _pieces(self) -> AsyncIterator[bytes]:
        """Yield the body as it arrives, in pieces that cross no multiple of PIECE_BYTES.

        The last piece is yielded only after the source has reported its end, and so has passed its checks.
        """
        offset, last = 0, b""
        while received := await self._source.read():
            if self._written is not None:
                await self._written.add(received)
            at = 0
            while piece := received[at : at + PIECE_BYTES - offset % PIECE_BYTES]:
                at, offset = at + len(piece), offset + len(piece)
                if offset < self.size_bytes:
                    yield piece
                else:
                    last += piece
        yield last

    async def _with_trailer(self) -> AsyncIterator[bytes]:
        offset = 0
        async for piece in self._pieces():
            header = b"" if offset % CHUNK_BYTES else b"%x\r\n" % min(CHUNK_BYTES, self.size_bytes - offset)
            offset += len(piece)
            yield header + piece + (b"" if offset % CHUNK_BYTES and offset < self.size_bytes else b"\r\n")
        checksum = self._body.checksums[0]
        yield _trailer(checksum.algorithm.header, checksum.value)


def _trailer(name: str, value: str) -> bytes:
    return f"0\r\n{name}:{value}\r\n\r\n".encode()
