"""The buffer pool: pages in memory under a byte budget, evicted by the clock algorithm unless they are pinned.

A dirty page may be written before its transaction commits (steal), and need not be when it does (no force). The one
rule is that of the write-ahead log: a page is written only once its last record is durable (Recovery.tla: Flush).
"""

import struct
from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

from awscrt.checksums import crc32c

from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.wal import Wal

_HEADER: Final = struct.Struct("<IQ")
_COVERED: Final = struct.Struct("<QQ")
FRAMES_MIN: Final = 2


@dataclass(slots=True)
class PoolFrame:
    """A page in the buffer pool. `lsn` is the position of the last WAL record that changed the page."""

    content: bytearray
    lsn: int = 0
    pins: int = 0
    is_referenced: bool = True


class Pool:
    """The buffer pool, which caches up to `budget_bytes` of pages and writes them back to their files.

    Page 0 has a file of its own, and the other pages are stored `file_pages` to a file. `dirty` maps each page that
    differs from the disk to the LSN from which it must be redone. The methods raise Corrupt for a damaged page, and
    OSError.
    """

    def __init__(self, files: LogFiles, wal: Wal, page_bytes: int, file_pages: int, budget_bytes: int) -> None:
        self.content_bytes = page_bytes - _HEADER.size
        self.dirty: dict[int, int] = {}
        self.hits = self.misses = self.evictions = 0
        self._files = files
        self._wal = wal
        self._page_bytes = page_bytes
        self._file_pages = file_pages
        self._frames_max = max(FRAMES_MIN, budget_bytes // page_bytes)
        self._frames: OrderedDict[int, PoolFrame] = OrderedDict()
        self._unsynced = set(self._names())  # a killed process may not have synced them

    @property
    def size_bytes(self) -> int:
        return len(self._frames) * self._page_bytes

    def frame(self, page: int) -> PoolFrame:
        """Return the frame of a page, reading it from disk if necessary. The next call may evict an unpinned frame."""
        frame = self._frames.get(page)
        if frame is None:
            self.misses += 1
            return self._admit(page, self._load(page))
        self.hits += 1
        frame.is_referenced = True
        return frame

    def blank(self, page: int) -> PoolFrame:
        """Return a frame for a page without reading the disk: the cached frame, or else a new one full of zeros."""
        return self._frames.get(page) or self._admit(page, PoolFrame(bytearray(self.content_bytes)))

    def flush(self, page: int) -> None:
        """Write a dirty page to its file, first syncing the WAL if needed.

        The page is durable after the next `sync`.
        """
        frame = self._frames[page]
        if frame.lsn >= self._wal.durable:
            self._wal.force()
        name, offset = self._place(page)
        content = bytes(frame.content)
        self._files.write(name, offset, _HEADER.pack(_checksum(page, frame.lsn, content), frame.lsn) + content)
        self._unsynced.add(name)
        del self.dirty[page]

    def sync(self) -> None:
        """Sync the page files, so that every page that has been flushed is durable."""
        for name in sorted(self._unsynced):
            self._files.sync(name)
        if self._unsynced:
            self._files.sync_names()
        self._unsynced.clear()

    def forget(self, below: int) -> None:
        """Drop the pages from 1 to `below` - 1 from memory, without writing the dirty ones."""
        for page in [page for page in self._frames if 0 < page < below]:
            del self._frames[page]
            self.dirty.pop(page, None)

    def remove_files(self, below: int) -> None:
        """Delete the files that hold only pages from 1 to `below` - 1."""
        for name in self._names():
            if self._place(0)[0] < name < self._place(below)[0]:
                self._files.remove(name)
                self._unsynced.discard(name)

    def _names(self) -> list[str]:
        return [name for name in self._files.names() if name.startswith("pages-")]

    def _place(self, page: int) -> tuple[str, int]:
        file, index = divmod(page - 1, self._file_pages) if page else (-1, 0)
        return f"pages-{file + 1:012}.dat", index * self._page_bytes

    def _load(self, page: int) -> PoolFrame:
        name, offset = self._place(page)
        stored = self._files.read(name, offset, self._page_bytes).ljust(self._page_bytes, b"\0")
        (checksum, lsn), content = _HEADER.unpack_from(stored), stored[_HEADER.size :]
        if checksum != _checksum(page, lsn, content):
            raise Corrupt(f"page {page} in {name} does not match its checksum")
        if lsn >= self._wal.end:
            raise Corrupt(f"page {page} in {name} was changed at {lsn}, but the WAL ends at {self._wal.end}")
        return PoolFrame(bytearray(content), lsn)

    def _admit(self, page: int, frame: PoolFrame) -> PoolFrame:
        while len(self._frames) >= self._frames_max:
            self._evict()
        self._frames[page] = frame
        return frame

    def _evict(self) -> None:
        for _ in range(2 * len(self._frames)):
            page, frame = next(iter(self._frames.items()))
            if not (frame.pins or frame.is_referenced):
                if page in self.dirty:
                    self.flush(page)
                del self._frames[page]
                self.evictions += 1
                return
            frame.is_referenced = False
            self._frames.move_to_end(page)
        raise AssertionError("all pages are pinned")


def _checksum(page: int, lsn: int, content: bytes) -> int:
    checksum: int = crc32c(content, crc32c(_COVERED.pack(page, lsn)))
    return checksum
