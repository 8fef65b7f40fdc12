"""Checks the log that a killed node left, and makes it durable. SQLite mistakes corruption for the log's end.

Each entry of the log (a frame: a header and a page) has a checksum over everything before it. So for SQLite the log
ends at the first wrong frame, whether that is corrupt, or belongs to a commit that a power cut interrupted. But no
commit begins before the last one is on disk. So if a frame beyond that end continues a whole commit, the log is
corrupt. It is not enough to count the commits there: several may have been interrupted, at earlier starts or by failed
syncs. Format: https://sqlite.org/fileformat2.html#walformat
"""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import apsw

from impl.storage.sqlite.pages import PAGE_BYTES

HEADER_BYTES: Final = 32
"""The header of the log. It is within one sector, so a power cut leaves the old one or the new one."""
FRAME_HEADER_BYTES: Final = 24
FRAME_BYTES: Final = FRAME_HEADER_BYTES + PAGE_BYTES
BIG_ENDIAN: Final = 0x377F0683
CHUNK_BYTES: Final = 64 * 1024
"""How much is rewritten at a time. SQLite never writes more than 128 KiB at once, and reports a full disk if asked to.
"""
Checksum = tuple[int, int]


def is_corrupt(log: Path, vfs: str | None, taken: int) -> bool:
    """Did SQLite ignore whole commits of this log, of which it accepted `taken` frames? Raises apsw.Error.

    Call it before anything is written. The very last commit may be corrupt unnoticed: it looks like a torn one.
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
    """The log; None if the last process was stopped, or there was none."""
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
        """Does a frame continue a commit that ends after frame `taken`? Also true if the log's header is corrupt."""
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
        """Was this frame written after the one before it? That one may be corrupt: its page, or its checksum."""
        before = self._checksum(number - 1), self._calculated(number - 1, self._checksum(number - 2))
        return self._checksum(number) in (self._calculated(number, checksum) for checksum in before)

    def _checksum(self, number: int) -> Checksum:
        """The checksum in the header of a frame, or of the log for 0."""
        first, second = struct.unpack(">II", self._file.xRead(8, _start(number) + 16 if number else 24))
        return first, second

    def _calculated(self, number: int, before: Checksum) -> Checksum:
        """The checksum that a frame should have, after a frame with that one."""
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
