"""A file on a simulated disk, and what a power cut or a failed sync leaves of it."""

import random
from typing import Final

SECTOR_BYTES: Final = 512


class SimFile:
    """A file's bytes as programs read them, and how to undo each write since the last sync.

    After a failed sync, programs may read data that is not on the disk: `backing_store` then has what is there.
    Otherwise it is None. A part that `is_unreadable` is on a bad sector. In a database, the page at `corrupt` has a
    wrong checksum.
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
        """The unsynced data is lost or torn, but still readable until the power fails, and treated as written."""
        seen = bytearray(self.content)
        self.lose(draw)
        self.backing_store, self.content = self.content, seen

    def lose(self, draw: random.Random) -> None:
        """A power cut: go back to the last sync, then apply those later writes that happened to reach the disk."""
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
