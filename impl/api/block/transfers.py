"""The data of writes that a target has asked for with "ready to transfer" (R2T), as both iSCSI and NVMe/TCP do."""

import asyncio
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from impl.api.block.serving import Violation

TAGS: Final = 2**16


class Misnumbered(Exception):
    """All bytes of a transfer have come, but the numbers of its pieces are not 0, 1, 2…"""


@dataclass
class _Transfer:
    offset: int
    end: int
    whole: asyncio.Future[bytes] = field(default_factory=asyncio.Future)
    content: bytearray = field(default_factory=bytearray)
    pieces: int = 0
    is_misnumbered: bool = False


class Transfers:
    """The open transfers of one connection, by their tags."""

    def __init__(self) -> None:
        self._open: dict[int, _Transfer] = {}
        self._last_tag = 0

    @contextmanager
    def expect(self, offset: int, size_bytes: int) -> Iterator[tuple[int, Awaitable[bytes]]]:
        """Open a transfer of a command's data. Yields its tag, and its bytes once all have come, or Misnumbered."""
        later = ((self._last_tag + step) % TAGS for step in range(1, TAGS))
        tag = self._last_tag = next(each for each in later if each not in self._open)
        self._open[tag] = _Transfer(offset, offset + size_bytes)
        try:
            yield tag, self._open[tag].whole
        finally:
            del self._open[tag]

    def arrived(self, tag: int, offset: int, piece: bytes, number: int | None = None) -> None:
        """Take a piece, unless its command was aborted. Raises Violation if it is not the next one."""
        transfer = self._open.get(tag)
        if transfer is None or transfer.whole.done():
            return
        if offset != transfer.offset or offset + len(piece) > transfer.end:
            raise Violation(f"data out of sequence: {len(piece)} bytes at {offset}, where {transfer.offset} is next")
        transfer.content += piece
        transfer.offset += len(piece)
        transfer.is_misnumbered |= number not in (None, transfer.pieces)
        transfer.pieces += 1
        if transfer.offset < transfer.end:
            return
        if transfer.is_misnumbered:
            transfer.whole.set_exception(Misnumbered())
        else:
            transfer.whole.set_result(bytes(transfer.content))
