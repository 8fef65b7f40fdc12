"""Functions that verify the write-ahead log left by a killed node, and make that log durable.

SQLite mistakes corruption in the log for the end of the log. Each entry (a *frame*: a header and a page) has a checksum
over everything before it, and SQLite stops at the first wrong frame, whether that frame is corrupt or belongs to a
commit that a power cut interrupted.

The two cases can be distinguished, because no commit begins before the previous one is on disk. If a frame beyond
SQLite's end continues from a complete commit, the log is corrupt. Counting the commits beyond the end is not enough,
because several may have been interrupted, at earlier starts or by failed syncs.

The format is described at https://sqlite.org/fileformat2.html#walformat
"""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import apsw

from impl.storage.sqlite.pages import PAGE_BYTES

HEADER_BYTES: Final = 32
"""The size of the log's header. The header lies within one sector, so a power cut cannot tear it."""
FRAME_HEADER_BYTES: Final = 24
FRAME_BYTES: Final = FRAME_HEADER_BYTES + PAGE_BYTES
BIG_ENDIAN: Final = 0x377F0683
CHUNK_BYTES: Final = 64 * 1024
"""The number of bytes rewritten in one call. SQLite reports a full disk if asked to write more than 128 KiB."""
Checksum = tuple[int, int]


def is_corrupt(log: Path, vfs: str | None, taken: int) -> bool:
    """Return whether corruption made SQLite ignore completed commits in a write-ahead log.

    `taken` is the number of frames that SQLite accepted. Call this function before any new commit. Corruption of the
    very last commit goes unnoticed, because it looks like a torn write. Raises apsw.Error if the log cannot be read.
    """
    with _opened(log, vfs, apsw.SQLITE_OPEN_READONLY) as file:
        return file is not None and file.xFileSize() >= HEADER_BYTES and _Frames(file).go_on_after(taken)


def write_again(log: Path, vfs: str | None) -> None:
    """Make the log that a killed node left durable, by writing it again.

    After a failed sync, the kernel still shows the pages that it could not write, but marks them as clean, so later
    syncs skip them. A power cut would then lose them, and with them everything committed after them. Raises apsw.Error.
    """
    with _opened(log, vfs, apsw.SQLITE_OPEN_READWRITE) as file:
        if file is None:
            return
        try:
            size_bytes = file.xFileSize()
            for offset in range(0, size_bytes, CHUNK_BYTES):
                file.xWrite(file.xRead(min(CHUNK_BYTES, size_bytes - offset), offset), offset)
            file.xSync(apsw.SQLITE_SYNC_NORMAL)
        except apsw.FullError:
            pass  # overwriting took new space, so the file system copies on write, and what the kernel shows is on disk


@contextmanager
def _opened(log: Path, vfs: str | None, access: int) -> Iterator[apsw.VFSFile | None]:
    """Return a context with the open log, or with None if there is no log, as after a clean stop."""
    try:
        file = apsw.VFSFile(vfs or "unix", str(log), [apsw.SQLITE_OPEN_MAIN_DB | access, 0])
    except apsw.CantOpenError:
        yield None
        return
    try:
        yield file
    finally:
        file.xClose()


class _Frames:
    """The frames of a log, numbered from 1."""

    def __init__(self, file: apsw.VFSFile) -> None:
        self._file = file
        self._count = (file.xFileSize() - HEADER_BYTES) // FRAME_BYTES
        self._header = file.xRead(HEADER_BYTES, 0)
        self._order = ">" if struct.unpack_from(">I", self._header)[0] == BIG_ENDIAN else "<"

    def go_on_after(self, taken: int) -> bool:
        """Return whether a frame continues a commit that ends after frame `taken`, or the log's header is corrupt."""
        if struct.unpack_from(">II", self._header, 24) != self._sum(self._header[:24], (0, 0)):
            return True
        salts = self._header[16:24]  # frames with other salts are left over from an earlier log
        ends_commit = False
        for number in range(taken + 1, self._count + 1):
            header = self._file.xRead(FRAME_HEADER_BYTES, _start(number))
            if ends_commit and header[8:16] == salts and self._continues(number):
                return True
            ends_commit = any(header[4:8])
        return False

    def _continues(self, number: int) -> bool:
        """Return whether a frame's checksum chains from the previous frame, whose page or checksum may be corrupt."""
        before = self._checksum(number - 1), self._calculated(number - 1, self._checksum(number - 2))
        return self._checksum(number) in (self._calculated(number, checksum) for checksum in before)

    def _checksum(self, number: int) -> Checksum:
        """Return the checksum stored in a frame's header, or in the log's header if `number` is 0."""
        first, second = struct.unpack(">II", self._file.xRead(8, _start(number) + 16 if number else 24))
        return first, second

    def _calculated(self, number: int, before: Checksum) -> Checksum:
        """Return the checksum that a frame should have if the previous frame has the checksum `before`."""
        frame = self._file.xRead(FRAME_BYTES, _start(number))
        return self._sum(frame[:8] + frame[FRAME_HEADER_BYTES:], before)

    def _sum(self, content: bytes, before: Checksum) -> Checksum:
        first, second = before
        for even, odd in struct.iter_unpack(f"{self._order}II", content):
            first = (first + even + second) & 0xFFFFFFFF
            second = (second + odd + first) & 0xFFFFFFFF
        return first, second


def _start(number: int) -> int:
    return HEADER_BYTES + (number - 1) * FRAME_BYTES
