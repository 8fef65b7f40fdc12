"""The plain files that hold the cache's large items, each named by the id of its row in `file.py`. All calls block.

Only the files of pins are synced. After a power cut, any other file may be missing or torn, or may belong to an earlier
row with the same id. The checksums in the row reveal all of these cases.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import xxhash

from impl.base.environment import Disk

CHUNK_BYTES: Final = 64 * 1024
"""The number of bytes that each checksum covers, so that a small read need not verify a whole file."""
CHECKSUM_BYTES: Final = 8
DIRECTORIES: Final = 64
DISK_BLOCK_BYTES: Final = 4096


class ExtentFiles:
    """The files that hold the cache's large items below one directory. Methods other than `read` raise OSError."""

    def __init__(self, directory: Path, disk: Disk) -> None:
        self._directories = [directory / f"{number:02}" for number in range(DIRECTORIES)]
        self._disk = disk

    def write(self, item: int, content: bytes) -> None:
        """Create or replace the file of an item."""
        self._disk.write(self._path(item), content)

    def write_durably(self, item: int, content: bytes) -> None:
        """Create or replace the file of an item, so that it survives a power cut."""
        self._disk.write_durably(self._path(item), [content])

    def size_bytes(self, item: int) -> int | None:
        """Return the size of an item's file, or None if it is missing."""
        return self._disk.size_bytes(self._path(item))

    def read(self, item: int, spans: Sequence[range], checksums: bytes) -> list[bytes]:
        """Return some ranges of bytes from an item's file, or [] if any of them is unreadable or corrupt.

        `checksums` is the result of `checksums_of` for the file's whole content.
        """
        rounded = [range(span.start - span.start % CHUNK_BYTES, span.stop + -span.stop % CHUNK_BYTES) for span in spans]
        try:
            contents = self._disk.read_spans(self._path(item), rounded)
        except OSError:
            return []
        pieces = []
        for span, chunks, content in zip(spans, rounded, contents, strict=True):
            first, end = chunks.start // CHUNK_BYTES, chunks.stop // CHUNK_BYTES
            if checksums_of(content) != checksums[first * CHECKSUM_BYTES : end * CHECKSUM_BYTES]:
                return []
            pieces.append(content[span.start - chunks.start : span.stop - chunks.start])
        return pieces

    def remove(self, item: int) -> None:
        """Delete the file of an item, if there is one."""
        with suppress(FileNotFoundError):
            self._disk.remove(self._path(item))

    def items(self) -> Iterator[int]:
        """Yield the id of each item that has a file, and delete the temporary files of interrupted writes.

        Each directory is listed only when the iteration reaches it.
        """
        for directory in self._directories:
            for name in self._disk.names(directory):
                if name.isdecimal():
                    yield int(name)
                elif name.endswith(".tmp"):
                    self._disk.remove_all(directory / name)

    def _path(self, item: int) -> Path:
        return self._directories[item % DIRECTORIES] / str(item)


def checksums_of(content: bytes) -> bytes:
    """Return the concatenated 8-byte checksums of each CHUNK_BYTES of the content."""
    view = memoryview(content)
    return b"".join([xxhash.xxh3_64_digest(view[at : at + CHUNK_BYTES]) for at in range(0, len(view), CHUNK_BYTES)])


def disk_bytes(content: bytes) -> int:
    """Return the disk space that a file with this content takes, which is its size rounded up to whole blocks."""
    return len(content) + -len(content) % DISK_BLOCK_BYTES
