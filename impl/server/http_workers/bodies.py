"""Lets an HTTP worker read bodies directly from the node's disks, so that the bytes bypass the node's process.

The node supplies the location of a part and the checksums of its blocks, which it has verified against the part's
digest. The worker checks its reads against those checksums, and never changes a file. If a part is on another node,
missing or corrupt, the node streams the rest of the body, and repairs the part as usual.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path
from typing import NoReturn, cast

from msgspec.structs import replace

from impl.base.budget import Budget
from impl.base.environment import RealDisk
from impl.base.errors import ChecksumMismatch
from impl.base.model import Head, PartRef
from impl.config.settings import Settings
from impl.node.parts.uploads import MID_STREAM_WAIT_S, LentPart, overlapping, split
from impl.server.http_workers import messages
from impl.server.http_workers.channel import Piece
from impl.server.http_workers.link import NodeLink
from impl.storage.parts import PartStore
from impl.storage.slot_files import SlotFiles

_LOCATED = cast("type[messages.LocalPart | None]", messages.LocalPart | None)


class _Layout:
    """A `PartLayout` that knows only the slot directories which the node has reported to this worker."""

    def __init__(self) -> None:
        self.directories: dict[int, str] = {}

    def parts(self, slot: int) -> Path:
        return Path(self.directories[slot])

    def corrupt(self, slot: int, digest: str) -> NoReturn:
        raise AssertionError("only the node quarantines parts")


class Bodies:
    """An HTTP worker's reader of object bodies.

    The node's memory limits for downloads and for cached pieces are divided by `workers`, the number of workers.
    """

    def __init__(self, link: NodeLink, settings: Settings, workers: int) -> None:
        advanced = replace(settings.advanced, hot_pieces_bytes_max=settings.advanced.hot_pieces_bytes_max // workers)
        self._link = link
        self._layout = _Layout()
        self._piece_bytes = advanced.piece_bytes
        self._request_s = settings.limits.request_s
        self.parts = PartStore(SlotFiles(self._layout, RealDisk()), advanced=advanced)
        self.budget = Budget(
            max(settings.limits.downloads_bytes_max // workers, advanced.part_bytes), "bytes for downloads"
        )

    async def read(self, path: str, head: Head, start: int, end: int) -> AsyncGenerator[Piece, None]:
        """Yield the bytes of a body from `start` up to but excluding `end`, like `ObjectNode.body`.

        The bytes are read directly from disk for as long as possible, and the node streams the rest.
        """
        is_plain = not (head.is_indexed or head.is_imported or head.origin)
        first = start
        with suppress(ChecksumMismatch):
            for ref, span in overlapping(head.parts, start, end) if is_plain else ():
                wait_s = self._request_s if start == first else MID_STREAM_WAIT_S
                async with aclosing(self._from_disk(path, ref, span, wait_s)) as pieces:
                    async for piece in pieces:
                        start += len(piece)
                        yield piece
        if start < end:
            async with aclosing(self._link.stream(messages.ReadBody(path, head, start, end))) as rest:
                async for each in rest:
                    yield each

    async def _from_disk(self, path: str, ref: PartRef, span: range, wait_s: float) -> AsyncGenerator[bytes, None]:
        """Yield a byte range of a part from the node's disks. Raises ChecksumMismatch if it is absent or corrupt."""
        local = None if ref.code else await self._link.ask(messages.LocatePart(path, ref.digest), _LOCATED)
        if local is None:
            raise ChecksumMismatch(f"part {ref.digest} is not verified on this node")
        self._layout.directories[local.slot] = local.directory
        self.parts.verified.keep((local.slot, ref.digest), local.checksums)
        spans = split(span, self._piece_bytes)
        while spans and (hot := self.parts.hot_piece(local.slot, ref.digest, spans[0])) is not None:
            del spans[0]
            yield hot
        if spans:
            lent = LentPart(self.budget, range(spans[0].start, span.stop), partial(self._pieces, local, ref, spans))
            try:
                for each in spans:
                    yield await lent.piece(each.start, each.stop, wait_s)
                    wait_s = MID_STREAM_WAIT_S
            finally:
                lent.close()

    async def _pieces(self, local: messages.LocalPart, ref: PartRef, spans: list[range]) -> dict[range, bytes]:
        if (pieces := await self.parts.get_pieces(local.slot, ref.digest, spans)) is None:
            raise ChecksumMismatch(f"part {ref.digest} is gone or corrupt")
        return pieces
