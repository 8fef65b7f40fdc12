"""A write-ahead log: records in segment files, each named by its log sequence number (LSN), which is its position.

A record is its length, a flag, a CRC32C and its bytes, compressed by zstd if that saves space. The checksum covers the
LSN, so a record is valid in one place only. A segment is synced before the next one exists: only the last can be torn.

A torn record and a corrupt one look alike. A log that is the only copy of its records therefore also keeps its synced
end in a file of its own, which it syncs after each record and before the record is acknowledged. A bad record below
that end is corrupt, and one above it was never acknowledged. If a crash tears that file, no record is torn.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterator
from itertools import islice
from typing import Final

import structlog
import zstandard
from awscrt.checksums import crc32c

from impl.components.logtier.hot.files import Corrupt, LogFiles

MAGIC: Final = b"AMBWAL01"
SYNCED_END: Final = "synced-end"
"""The name of the file with the LSN up to which the log is known to be synced. Logs of earlier releases lack it."""
COMPRESSED_BYTES_MIN: Final = 512
BUFFER_BYTES_MAX: Final = 1024 * 1024
CANDIDATES_MAX: Final = 1024
"""The maximum number of offsets tried in the search for a segment's last record.

A limit is needed because client data can make every offset look like the start of a record.
"""
_HEADER: Final = struct.Struct("<I?I")
_COVERED: Final = struct.Struct("<QI?")

log = structlog.get_logger(__name__)


class Wal:
    """A write-ahead log in segment files. Each record is identified by its byte position, the LSN.

    Opening the log truncates a torn end. `end` is the LSN of the next record, and all records below `durable` are
    synced. Any call may raise Corrupt or OSError, after which the log must be opened again.

    Args:
        is_only_copy: Whether the records exist nowhere else. If so, the loss of a durable record raises Corrupt,
            instead of being taken for a torn end. The caller must then force each record before it appends the next.
    """

    def __init__(
        self, files: LogFiles, segment_bytes: int, *, compresses: bool = True, is_only_copy: bool = False
    ) -> None:
        self._files = files
        self._segment_bytes = segment_bytes
        self._is_only_copy = is_only_copy
        self._compressor = zstandard.ZstdCompressor(level=1) if compresses else None
        self._decompressor = zstandard.ZstdDecompressor()
        self._buffer = bytearray()
        self._bases = [int(name[4:-4]) for name in files.names() if name.startswith("wal-")] or [0]
        self.end = self._find_end()
        # what a killed process wrote may be in the kernel's cache only
        files.sync(_name(self._bases[-1]))
        files.sync_names()
        if is_only_copy:
            self._record_end()
            files.sync_names()
        self.durable = self.end

    @property
    def start(self) -> int:
        """The LSN of the oldest record that is kept."""
        return self._bases[0] + len(MAGIC)

    @property
    def segments(self) -> int:
        return len(self._bases)

    def missing_files(self) -> list[str]:
        """Return the names of the log's files that have disappeared from the directory."""
        names = {*map(_name, self._bases), *([SYNCED_END] if self._is_only_copy else [])}
        return sorted(names.difference(self._files.names()))

    def append(self, record: bytes) -> int:
        """Add a record to the log's buffer, and return its LSN. Call `force` to make the record durable."""
        if self.end - self._bases[-1] >= self._segment_bytes:
            self._seal()
        is_compressed = False
        if self._compressor is not None and len(record) >= COMPRESSED_BYTES_MIN:
            compressed = self._compressor.compress(record)
            if len(compressed) < len(record):
                record, is_compressed = compressed, True
        lsn = self.end
        self._buffer += _HEADER.pack(len(record), is_compressed, _checksum(lsn, record, is_compressed))
        self._buffer += record
        self.end += _HEADER.size + len(record)
        if len(self._buffer) >= BUFFER_BYTES_MAX:
            self.write()
        return lsn

    def write(self) -> None:
        """Write the buffered records without syncing. They then survive a killed process, but not a power cut."""
        if self._buffer:
            base = self._bases[-1]
            self._files.write(_name(base), self.end - len(self._buffer) - base, bytes(self._buffer))
            self._buffer.clear()

    def force(self) -> None:
        """Make all records durable, with one sync, or with two if the log is their only copy."""
        if self.durable < self.end:
            self.write()
            self._files.sync(_name(self._bases[-1]))
            if self._is_only_copy:
                self._record_end()
            self.durable = self.end

    def read(self, lsn: int) -> bytes:
        """Return the record that begins at `lsn`. Raises Corrupt if the record is damaged or no longer kept."""
        return next(self.records(lsn))[1]

    def records(self, lsn: int) -> Iterator[tuple[int, bytes]]:
        """Yield the LSN and the content of each record from `lsn` to the current end of the log.

        Raises Corrupt if `lsn` is outside the log, or a record is damaged.
        """
        self.write()
        end = self.end
        if not self._bases[0] <= lsn <= end:
            raise Corrupt(f"the WAL has {self.start} to {end}, but {lsn} is needed")
        while lsn < end:
            base = self._bases[bisect_right(self._bases, lsn) - 1]
            if lsn == base:
                lsn += len(MAGIC)
                continue
            record, after = self._at(base, lsn)
            if record is None:
                raise Corrupt(f"{_name(base)} has a bad record at {lsn - base}")
            yield lsn, record
            lsn = after

    def drop_before(self, lsn: int) -> None:
        """Delete the segments that end at or before this LSN."""
        while len(self._bases) > 1 and self._bases[1] <= lsn:
            self._files.remove(_name(self._bases.pop(0)))
            self._files.sync_names()  # or a power cut might bring back one and not the next

    def _seal(self) -> None:
        self.force()
        self._files.write(_name(self.end), 0, MAGIC)
        self._files.sync(_name(self.end))
        self._files.sync_names()
        self._bases.append(self.end)
        self.durable = self.end = self.end + len(MAGIC)

    def _record_end(self) -> None:
        self._files.write(SYNCED_END, 0, _encode_end(self.end))
        self._files.sync(SYNCED_END)

    def _find_end(self) -> int:
        base = self._bases[-1]
        name, lsn = _name(base), base + len(MAGIC)
        begin = self._files.read(name, 0, len(MAGIC) + 1)
        if len(begin) > len(MAGIC) and not begin.startswith(MAGIC):
            raise Corrupt(f"{name} begins with {begin[:-1]!r}, and this version reads {MAGIC!r}")
        record, after = self._at(base, lsn)
        while record is not None:
            lsn = after
            record, after = self._at(base, lsn)
        if self._is_only_copy:
            self._check_end(base, lsn, after)
        if len(begin) <= len(MAGIC):
            self._files.write(name, 0, MAGIC)
        self._files.truncate(name, lsn - base)
        return lsn

    def _check_end(self, base: int, end: int, after: int) -> None:
        """Raise Corrupt if a durable record may lie beyond `end`, the LSN at which the valid records end.

        `after` is the LSN at which the header of the bad record at `end`, if there is one, says that it ends.
        """
        name, stored = _name(base), self._files.read(SYNCED_END, 0, len(_encode_end(0)))
        synced = int.from_bytes(stored[:8], "little")
        is_intact = stored == _encode_end(synced)
        if is_intact and end < synced:
            raise Corrupt(f"{name} has a missing or bad record at {end - base}, and what follows was acknowledged")
        if is_intact or not self._files.read(name, end - base, 1):
            return
        if SYNCED_END in self._files.names():
            raise Corrupt(f"{name} has a bad record at {end - base}, and {SYNCED_END} is corrupt")
        if self._at(base, after)[0] is not None or self._ends_with_a_record(base, end):
            raise Corrupt(f"{name} has a bad record at {end - base}")
        log.warning("the log of an earlier release is cut at a torn or corrupt record", file=name, offset=end - base)

    def _ends_with_a_record(self, base: int, bad: int) -> bool:
        """Return whether the segment ends with a valid record that lies after the bad record at the LSN `bad`.

        The search runs backwards from the end, because the bad record's length may itself be corrupt.
        """
        name = _name(base)
        rest = self._files.read(name, bad - base, self._files.size_bytes(name) - (bad - base))
        last = len(rest) - _HEADER.size
        starts = (at for at in range(last - 1, 0, -1) if _HEADER.unpack_from(rest, at)[0] == last - at)
        return any(self._at(base, bad + at)[0] is not None for at in islice(starts, CANDIDATES_MAX))

    def _at(self, base: int, lsn: int) -> tuple[bytes | None, int]:
        """Return the record at `lsn` (None if it is invalid), and the LSN at which its header says that it ends."""
        name, offset = _name(base), lsn - base + _HEADER.size
        header = self._files.read(name, lsn - base, _HEADER.size)
        if len(header) < _HEADER.size:
            return None, lsn
        size_bytes, is_compressed, checksum = _HEADER.unpack(header)
        if size_bytes > BUFFER_BYTES_MAX and offset + size_bytes > self._files.size_bytes(name):
            return None, lsn
        record, after = self._files.read(name, offset, size_bytes), base + offset + size_bytes
        if len(record) < size_bytes or checksum != _checksum(lsn, record, is_compressed):
            return None, after
        return (self._decompressor.decompress(record) if is_compressed else record), after


def _name(base: int) -> str:
    return f"wal-{base:020}.log"


def _encode_end(lsn: int) -> bytes:
    return struct.pack("<QI", lsn, _checksum(lsn, b"", False))


def _checksum(lsn: int, record: bytes, is_compressed: bool) -> int:
    checksum: int = crc32c(record, crc32c(_COVERED.pack(lsn, len(record), is_compressed)))
    return checksum
