"""Keeps verified pieces of parts in memory, so that popular objects are sent without a read, a hash or a copy.

A part's name fixes its content, so nothing here is ever stale. A piece is kept only when it is read for the second
time within `bytes_max` of other reads: a scan, or a working set that does not fit, displaces nothing.
"""

from collections import OrderedDict
from typing import Final

COUNTED_BYTES_MIN: Final = 16 * 1024
"""A smaller piece counts as this much, which bounds the number of entries."""

PieceName = tuple[str, range]
"""The digest of a part, and some of its bytes."""


class HotPieces:
    """Holds up to `bytes_max`, and drops the least recently used. For the event loop only."""

    def __init__(self, bytes_max: int) -> None:
        self._kept = _Recent(bytes_max)
        self._read_once = _Recent(bytes_max)

    def get(self, name: PieceName) -> bytes | None:
        """The piece, if it is here."""
        return self._kept.get(name)

    def offer(self, name: PieceName, piece: bytes) -> None:
        """Record that this piece was just read and verified."""
        if self._read_once.get(name) is None:
            self._read_once.put(name, b"")
        else:
            self._kept.put(name, piece)

    def forget(self, digest: str) -> None:
        """Drop the pieces of a part that was deleted, which would otherwise stay until all memory is used."""
        self._kept.remove(digest)
        self._read_once.remove(digest)


class _Recent:
    """The values of the most recently used names whose ranges add up to `bytes_max`."""

    def __init__(self, bytes_max: int) -> None:
        self._free_bytes = bytes_max
        self._pieces: OrderedDict[PieceName, bytes] = OrderedDict()
        self._spans: dict[str, set[range]] = {}

    def get(self, name: PieceName) -> bytes | None:
        if (piece := self._pieces.get(name)) is not None:
            self._pieces.move_to_end(name)
        return piece

    def put(self, name: PieceName, piece: bytes) -> None:
        if name not in self._pieces:
            self._pieces[name] = piece
            self._spans.setdefault(name[0], set()).add(name[1])
            self._free_bytes -= _counted_bytes(name)
        while self._free_bytes < 0:
            self._drop(next(iter(self._pieces)))

    def remove(self, digest: str) -> None:
        for span in list(self._spans.get(digest, ())):
            self._drop((digest, span))

    def _drop(self, name: PieceName) -> None:
        digest, span = name
        del self._pieces[name]
        self._spans[digest].remove(span)
        if not self._spans[digest]:
            del self._spans[digest]
        self._free_bytes += _counted_bytes(name)


def _counted_bytes(name: PieceName) -> int:
    return max(len(name[1]), COUNTED_BYTES_MIN)
