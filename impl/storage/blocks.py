"""Checksums of the blocks of parts that were verified before, kept in memory.

A part is named by its SHA-256, so verifying a few bytes of it means reading and hashing all 8 MiB. That is done once.
From then on, a read fetches only the blocks that it needs, and compares their XXH3, which is twenty times as fast. The
bytes still come from the disk each time, and rot is still noticed.
"""

import threading
from collections import OrderedDict
from typing import Final

import xxhash

BLOCK_BYTES: Final = 64 * 1024
PARTS_MAX: Final = 8192
"""The most parts whose checksums are kept: about 10 MiB for 64 GiB."""
_CHECKSUM_BYTES: Final = 8


def covering(span: range) -> range:
    """The bytes of the blocks that contain these bytes."""
    return range(span.start - span.start % BLOCK_BYTES, span.stop + -span.stop % BLOCK_BYTES)


class BlockChecksums:
    """By the digest of the part; the least recently used are dropped. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._of_parts: OrderedDict[str, bytes] = OrderedDict()

    def __contains__(self, digest: str) -> bool:
        return digest in self._of_parts

    def learn(self, digest: str, part: bytes) -> None:
        """Keep the checksums of a part that matches its digest."""
        checksums = _checksums(part)
        with self._lock:
            self._of_parts[digest] = checksums
            if len(self._of_parts) > PARTS_MAX:
                self._of_parts.popitem(last=False)

    def confirm(self, digest: str, blocks: range, content: bytes) -> bool:
        """Is this the content of these whole blocks? If not, the part must be verified anew."""
        found = _checksums(content)
        first, end = (place // BLOCK_BYTES * _CHECKSUM_BYTES for place in (blocks.start, blocks.stop))
        with self._lock:
            known = self._of_parts.pop(digest, None)
            if known is None or known[first:end] != found:
                return False
            self._of_parts[digest] = known
            return True


def _checksums(content: bytes) -> bytes:
    view = memoryview(content)
    return b"".join(xxhash.xxh3_64_digest(view[at : at + BLOCK_BYTES]) for at in range(0, len(view), BLOCK_BYTES))
