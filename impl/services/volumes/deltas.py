"""Deltas: the difference between two images of a volume, in pieces. Export, import and backup all consist of them."""

from typing import Final

import msgspec

from impl.errors import InvalidArgument
from impl.services.volumes.catalog import Snapshot
from impl.services.volumes.disk import Disk
from impl.services.volumes.log.objects import Ref
from impl.services.volumes.log.runs import alternating
from impl.services.volumes.log.tree import Tree

CONTENT_BYTES_MAX: Final = 512 * 1024
"""With this much content, a delta fits into a request of the admin API."""
PIECES_MAX: Final = 1024


class Piece(msgspec.Struct, frozen=True):
    """The bytes [start, end) of a volume; without content, they are zeros."""

    start: int
    end: int
    content: bytes = b""


class Delta(msgspec.Struct, frozen=True):
    """Pieces in ascending order. `next_start` is where the following delta begins; None after the last."""

    pieces: list[Piece]
    next_start: int | None = None


async def delta_of(tree: Tree, since: Ref, snapshot: Snapshot, start: int) -> Delta:
    """The first changes, from `start` on, that turn the image `since` into the snapshot."""
    pieces: list[Piece] = []
    room = CONTENT_BYTES_MAX
    async for changed in tree.differences(since, snapshot.root, start, snapshot.size_bytes):
        mapped = [(run.start, run.end) for run in await tree.runs(snapshot.root, *changed)]
        for low, high, is_mapped in alternating(mapped, *changed):
            end = min(high, low + room) if is_mapped else high
            pieces.append(Piece(low, end, await tree.read(snapshot.root, low, end) if is_mapped else b""))
            room -= len(pieces[-1].content)
            if not room or len(pieces) == PIECES_MAX:
                return Delta(pieces, end)
    return Delta(pieces)


async def apply(disk: Disk, pieces: list[Piece]) -> None:
    """Write pieces, and flush. Raises InvalidArgument if one's content is not as long as its range."""
    for piece in pieces:
        if not piece.content:
            await disk.discard(piece.start, piece.end)
        elif len(piece.content) == piece.end - piece.start:
            await disk.write(piece.start, piece.content)
        else:
            raise InvalidArgument(f"the piece from {piece.start} to {piece.end} has {len(piece.content)} bytes")
    await disk.flush()
