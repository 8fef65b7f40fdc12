"""An in-memory cache of verified byte ranges of parts, which serves popular objects without a read, hash or copy.

A part is named by the digest of its content, so an entry is never stale. A piece is cached only when it is read for the
second time within `bytes_max` of other reads. A scan, or a working set that does not fit, therefore evicts nothing.
"""

from collections import OrderedDict
from typing import Final

COUNTED_BYTES_MIN: Final = 16 * 1024
"""The minimum size that is charged for a cached piece, which bounds the number of entries."""

PieceName = tuple[str, range]
"""The key of a cached piece: the digest of a part, and a range of byte offsets within the part."""


class HotPieces:
    """An LRU cache of up to `bytes_max` of verified byte ranges of parts. Use it only on the event loop."""

    def __init__(self, bytes_max: int) -> None:
        self._kept = _Recent(bytes_max)
        self._read_once = _Recent(bytes_max)

    def get(self, name: PieceName) -> bytes | None:
        """Return the bytes of a piece, or None if it is not cached."""
        return self._kept.get(name)

    def offer(self, name: PieceName, piece: bytes) -> None:
        """Record that a piece was just read and verified, and cache it if it was also read recently before."""
        if self._read_once.get(name) is None:
            self._read_once.put(name, b"")
        else:
            self._kept.put(name, piece)

    def forget(self, digest: str) -> None:
        """Drop the pieces of a part that was deleted, which would otherwise stay until all memory is used."""
        self._kept.remove(digest)
        self._read_once.remove(digest)


class _Recent:
    """An LRU map of pieces, which limits the total length of the ranges in its keys to `bytes_max`."""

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
