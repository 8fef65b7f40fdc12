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
from impl.base.formats import require_known
from impl.components.logtier.hot.engine import LogRow

FORMAT: Final = 1
ROW_OVERHEAD_BYTES: Final = 24
BLOCK_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest block or index that is read, compressed or not. An index of this size has about 60 million keys."""
_CHECKSUM: Final = struct.Struct("<I")
_HASH_BYTES: Final = 4
Decoded = TypeVar("Decoded")


class Block(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The index entry of a block of rows, which occupies the bytes [start, end) of its run.

    `key` and `seq` belong to the block's first row, and `last_key` to its last row.
    """

    key: str
    seq: int
    last_key: str
    start: int
    end: int


class RunIndex(msgspec.Struct, frozen=True, array_like=True):
    """The index of a sorted run: the position of each block, and the sorted four-byte hashes of all keys."""

    format: int
    blocks: list[Block]
    hashes: bytes

    def block_of(self, key: str, at: int) -> Block | None:
        """Return the only block that can hold a key's newest row up to the sequence number `at`.

        None means that the run has no such row. A returned block may still lack the row.
        """
        wanted, count = _hash(key), len(self.hashes) // _HASH_BYTES
        if self._hash_at(bisect_left(range(count), wanted, key=self._hash_at)) != wanted:
            return None
        before = bisect_right(self.blocks, (key, at), key=lambda block: (block.key, block.seq))
        return self.blocks[before - 1] if before else None

    def blocks_of(self, start: str, end: str | None) -> Sequence[Block]:
        """Return the blocks that may hold keys in [start, end). An `end` of None means no upper bound."""
        first = bisect_left(self.blocks, start, key=lambda block: block.last_key)
        return self.blocks[first : None if end is None else bisect_left(self.blocks, end, key=lambda block: block.key)]

    def blocks_at(self, start: str, end: str | None, at: int) -> Sequence[Block]:
        """Return the blocks that may hold the newest row up to the sequence number `at` of any key in [start, end).

        Unlike `blocks_of`, this method skips most blocks of a key that has a long history.
        """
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
    """An encoder of a sorted run. The run consists of the results of all `add` calls, followed by that of `finish`.

    The calls are slow, so run them on a thread, one at a time.
    """

    def __init__(self, block_bytes: int) -> None:
        self.size_bytes = self.rows = self.index_bytes = 0
        self._block_bytes = block_bytes
        self._blocks: list[Block] = []
        self._hashes: set[bytes] = set()

    def add(self, rows: Sequence[LogRow]) -> bytes:
        """Encode the next rows, sorted by key and sequence number, and return the bytes of their blocks."""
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
        """Return the encoded index of all added rows, which forms the end of the run."""
        index = _pack(RunIndex(FORMAT, self._blocks, b"".join(sorted(self._hashes))))
        self.index_bytes = len(index)
        self.size_bytes += len(index)
        return index


def size_of(row: LogRow) -> int:
    """Return the approximate uncompressed size of a row in bytes."""
    return ROW_OVERHEAD_BYTES + len(row.key) + len(row.value)


def rows_of(block: bytes, name: str) -> list[LogRow]:
    """Decode a block of the run `name` into rows. Raises OriginCorrupted if the block is damaged."""
    return _unpack(block, list[LogRow], name)


def index_of(content: bytes, name: str) -> RunIndex:
    """Decode the index of the run `name`. Raises OriginCorrupted if it is damaged, and NewerFormat if it is too new."""
    index = _unpack(content, RunIndex, name)
    require_known(name, index.format, FORMAT)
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
