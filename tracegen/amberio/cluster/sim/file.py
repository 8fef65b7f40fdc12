"""A file on a simulated disk, and what a power cut or a failed sync leaves of it."""

import random
from typing import Final

SECTOR_BYTES: Final = 512


class SimFile:
    """An in-memory file that records its unsynced writes, so that a simulated power cut can lose or tear them.

    Attributes:
        content: The bytes that programs read.
        undo: The writes since the last sync, with the bytes that they replaced.
        backing_store: The bytes that are really on the disk after a failed sync, which may differ from `content`.
            Otherwise None.
        is_unreadable: Whether the file, a part of an object's body, is on a bad sector.
        corrupt: The byte range of a database page with a wrong checksum, or an empty range.
    """

    __slots__ = ("backing_store", "content", "corrupt", "is_unreadable", "undo")

    def __init__(self) -> None:
        self.content = bytearray()
        self.is_unreadable = False
        self.backing_store: bytearray | None = None
        self.corrupt = range(0)
        self.undo: list[tuple[int, bytes | bytearray, int, bytes]] = []  # offset, bytes before, size before, written

    def write(self, data: bytes, offset: int) -> None:
        content = self.content
        size_bytes = len(content)
        if offset == size_bytes:  # as a log is written
            self.undo.append((offset, b"", size_bytes, data))
            content += data
            return
        self.undo.append((offset, content[offset : offset + len(data)], size_bytes, data))
        if offset > size_bytes:
            content.extend(bytes(offset - size_bytes))
        content[offset : offset + len(data)] = data

    def truncate(self, size_bytes: int) -> None:
        self.undo.append((size_bytes, bytes(self.content[size_bytes:]), len(self.content), b""))
        del self.content[size_bytes:]

    def sync(self) -> None:
        if self.backing_store is not None:
            for offset, _, _, data in self.undo:
                if not data:
                    del self.backing_store[offset:]
                    continue
                self.backing_store.extend(bytes(max(0, offset - len(self.backing_store))))
                self.backing_store[offset : offset + len(data)] = data
        self.undo.clear()

    def fail_to_sync(self, draw: random.Random) -> None:
        """Simulate a failed sync, in which unsynced writes may be lost or torn but are treated as written.

        Programs can still read the data until the next power cut, as from a page cache.
        """
        seen = bytearray(self.content)
        self.lose(draw)
        self.backing_store, self.content = self.content, seen

    def lose(self, draw: random.Random) -> None:
        """Simulate a power cut: each write since the last sync is lost, torn or kept at random."""
        written = self.undo
        self.undo = []
        if self.backing_store is not None:
            self.content, self.backing_store = self.backing_store, None
        else:
            self._undo(written)
        for offset, _, _, data in written:
            fate = draw.random()
            if fate < 0.5 or not data:
                continue
            if fate < 0.7:
                data = data[: draw.randrange(0, len(data) + 1, SECTOR_BYTES) if len(data) > SECTOR_BYTES else 0]
            self.write(data, offset)
        self.undo = []

    def _undo(self, written: list[tuple[int, bytes | bytearray, int, bytes]]) -> None:
        for offset, before, size_before, _ in reversed(written):
            self.content[offset:] = self.content[offset:][: max(0, size_before - offset)]
            self.content[offset : offset + len(before)] = before
            del self.content[size_before:]
            self.content.extend(bytes(size_before - len(self.content)))
