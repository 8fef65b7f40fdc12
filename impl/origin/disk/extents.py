"""The plain files that hold the large items of `cache_file.py`, each named by the id of its row. Blocking.

Nothing here is synced. After a power cut a file may be missing, torn, or that of an earlier row with the same id; the
checksums in the row reveal all of these.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import xxhash

from impl.base.environment import Disk

CHUNK_BYTES: Final = 64 * 1024
"""Each chunk has a checksum, so that a small read need not verify a whole file."""
CHECKSUM_BYTES: Final = 8
DIRECTORIES: Final = 64
DISK_BLOCK_BYTES: Final = 4096


class ExtentFiles:
    """The files below one directory. Methods raise OSError unless they say otherwise."""

    def __init__(self, directory: Path, disk: Disk) -> None:
        self._directories = [directory / f"{number:02}" for number in range(DIRECTORIES)]
        self._disk = disk

    def write(self, item: int, content: bytes) -> None:
        """Create or replace the file of an item."""
        self._disk.write(self._path(item), content)

    def read(self, item: int, span: range, checksums: bytes) -> bytes | None:
        """These bytes of a file with these `checksums_of`; None if they are unreadable or corrupt."""
        first, end = span.start // CHUNK_BYTES, -(-span.stop // CHUNK_BYTES)
        offset = first * CHUNK_BYTES
        try:
            chunks = self._disk.read(self._path(item), range(offset, end * CHUNK_BYTES))
        except OSError:
            return None
        is_intact = checksums_of(chunks) == checksums[first * CHECKSUM_BYTES : end * CHECKSUM_BYTES]
        return chunks[span.start - offset : span.stop - offset] if is_intact else None

    def remove(self, item: int) -> None:
        """Delete the file of an item, if there is one."""
        with suppress(FileNotFoundError):
            self._disk.remove(self._path(item))

    def items(self) -> Iterator[int]:
        """The items that have a file. Directories are listed one at a time, as they are reached."""
        for directory in self._directories:
            yield from (int(name) for name in self._disk.names(directory) if name.isdecimal())

    def _path(self, item: int) -> Path:
        return self._directories[item % DIRECTORIES] / str(item)


def checksums_of(content: bytes) -> bytes:
    """The checksums of all chunks, joined."""
    view = memoryview(content)
    return b"".join([xxhash.xxh3_64_digest(view[at : at + CHUNK_BYTES]) for at in range(0, len(view), CHUNK_BYTES)])


def disk_bytes(content: bytes) -> int:
    """The space that its file takes."""
    return len(content) + -len(content) % DISK_BLOCK_BYTES
