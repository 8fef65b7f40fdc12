"""The bytes of a run: blocks of rows in the order of key and sequence number, and then an index. No I/O.

A block, and the index, is a CRC32C and a zstd frame of MessagePack. All versions of a key are in order, but may span
blocks. The index also has a hash of every key, so that a key which is not there costs no request.
"""

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, TypeVar

import msgspec
import xxhash
import zstandard
from awscrt.checksums import crc32c

from impl.base.errors import OriginCorrupted
from impl.components.logtier.hot.engine import LogRow

FORMAT: Final = 1
ROW_OVERHEAD_BYTES: Final = 24
BLOCK_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest block or index that is read, compressed or not. An index of this size has about 60 million keys."""
_CHECKSUM: Final = struct.Struct("<I")
_HASH_BYTES: Final = 4
Decoded = TypeVar("Decoded")


class Block(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where a block is in its run, the key and sequence number of its first row, and the key of its last."""

    key: str
    seq: int
    last_key: str
    start: int
    end: int


class RunIndex(msgspec.Struct, frozen=True, array_like=True):
    """`hashes` are those of all keys, four bytes each, sorted."""

    format: int
    blocks: list[Block]
    hashes: bytes

    def block_of(self, key: str, at: int) -> Block | None:
        """The block with the newest version of a key up to `at`, if there may be one."""
        wanted, count = _hash(key), len(self.hashes) // _HASH_BYTES
        if self._hash_at(bisect_left(range(count), wanted, key=self._hash_at)) != wanted:
            return None
        before = bisect_right(self.blocks, (key, at), key=lambda block: (block.key, block.seq))
        return self.blocks[before - 1] if before else None

    def blocks_of(self, start: str, end: str | None) -> Sequence[Block]:
        """The blocks that may have keys from `start` to just below `end`."""
        first = bisect_left(self.blocks, start, key=lambda block: block.last_key)
        return self.blocks[first : None if end is None else bisect_left(self.blocks, end, key=lambda block: block.key)]

    def blocks_at(self, start: str, end: str | None, at: int) -> Sequence[Block]:
        """Those of them that may have the newest version of a key up to `at`: not most of a long history."""
        blocks, needed, place = self.blocks_of(start, end), [], 0
        while place < len(blocks):
            if (key := blocks[place].key) != blocks[place].last_key:
                needed.append(blocks[place])
                place += 1
                continue
            stop = bisect_right(blocks, key, place, key=lambda block: block.last_key)
            if (newest := bisect_right(blocks, at, place, stop, key=lambda block: block.seq)) > place:
                needed.append(blocks[newest - 1])
            place = stop
        return needed

    def _hash_at(self, place: int) -> bytes:
        return self.hashes[place * _HASH_BYTES : (place + 1) * _HASH_BYTES]


class Builder:
    """Encodes a run, from rows in order. Its calls take time: run them on a thread, one at a time."""

    def __init__(self, block_bytes: int) -> None:
        self.size_bytes = self.rows = self.index_bytes = 0
        self._block_bytes = block_bytes
        self._blocks: list[Block] = []
        self._hashes: set[bytes] = set()

    def add(self, rows: Sequence[LogRow]) -> bytes:
        """The blocks of the next rows."""
        pieces, first, size_bytes = [], 0, 0
        for end, row in enumerate(rows, 1):
            size_bytes += size_of(row)
            if size_bytes >= self._block_bytes or end == len(rows):
                pieces.append(_pack(rows[first:end]))
                start, self.size_bytes = self.size_bytes, self.size_bytes + len(pieces[-1])
                self._blocks.append(Block(rows[first].key, rows[first].seq, row.key, start, self.size_bytes))
                first, size_bytes = end, 0
        self._hashes.update(_hash(row.key) for row in rows)
        self.rows += len(rows)
        return b"".join(pieces)

    def finish(self) -> bytes:
        """The index."""
        index = _pack(RunIndex(FORMAT, self._blocks, b"".join(sorted(self._hashes))))
        self.index_bytes = len(index)
        self.size_bytes += len(index)
        return index


def size_of(row: LogRow) -> int:
    """About how many bytes a row takes."""
    return ROW_OVERHEAD_BYTES + len(row.key) + len(row.value)


def rows_of(block: bytes, name: str) -> list[LogRow]:
    """Raises OriginCorrupted."""
    return _unpack(block, list[LogRow], name)


def index_of(content: bytes, name: str) -> RunIndex:
    """Raises OriginCorrupted."""
    index = _unpack(content, RunIndex, name)
    if index.format != FORMAT:
        raise OriginCorrupted(f"{name} has format {index.format}, and this version reads {FORMAT}; upgrade")
    return index


def _hash(key: str) -> bytes:
    return xxhash.xxh32_digest(key.encode())


def _pack(value: object) -> bytes:
    frame = zstandard.compress(msgspec.msgpack.encode(value), 1)
    return _CHECKSUM.pack(crc32c(frame)) + frame


def _unpack(content: bytes, kind: type[Decoded], name: str) -> Decoded:
    frame = memoryview(content)[_CHECKSUM.size :]
    if not frame or _CHECKSUM.unpack_from(content)[0] != crc32c(frame):
        raise OriginCorrupted(f"a block of {name} does not match its checksum")
    with suppress(zstandard.ZstdError, msgspec.DecodeError):
        if zstandard.frame_content_size(frame) <= BLOCK_BYTES_MAX:
            return msgspec.msgpack.decode(zstandard.decompress(frame), type=kind)
    raise OriginCorrupted(f"a block of {name} is malformed, or has more than {BLOCK_BYTES_MAX} bytes")
