"""Writes the content of a new file that will be synced at once, past the kernel's page cache if it is large.

Such a file must go to the disk in any case. Filling the page cache on the way costs half as much CPU time as MD5, and
displaces data that is being read. Direct I/O (O_DIRECT) avoids both, but needs aligned buffers, offsets and lengths.
"""

import ctypes
import errno
import fcntl
import mmap
import os
import threading
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

DIRECT_BYTES: Final = 1024 * 1024
"""The size of each direct write. The remainder of a file, and so all of a small file, goes through the page cache."""
BUFFERS_MAX: Final = 1024
"""The maximum number of buffers in one call of writev (IOV_MAX)."""


class _AlignedBuffer(threading.local):
    """A buffer of DIRECT_BYTES for each thread, which begins at a page boundary."""

    def __init__(self) -> None:
        self.memory = mmap.mmap(-1, DIRECT_BYTES, flags=mmap.MAP_PRIVATE)
        self._address = ctypes.addressof(ctypes.c_char.from_buffer(self.memory))

    def copy(self, chunk: bytes, start: int, to: int) -> int:
        """Copy as much of `chunk[start:]` as fits at the offset `to`, and return the number of bytes.

        Unlike an assignment to a slice, `memmove` releases the interpreter lock.
        """
        size_bytes = min(len(chunk) - start, DIRECT_BYTES - to)
        source = ctypes.c_void_p.from_buffer(ctypes.c_char_p(chunk)).value
        assert source is not None and min(start, to, size_bytes) >= 0
        ctypes.memmove(self._address + to, source + start, size_bytes)
        return size_bytes


_buffer: Final = _AlignedBuffer()


def write_all(descriptor: int, chunks: Sequence[bytes]) -> None:
    """Write the chunks to an empty file. The caller must still sync the file. Raises OSError."""
    is_direct = hasattr(os, "O_DIRECT") and sum(map(len, chunks)) >= DIRECT_BYTES
    written_bytes = _write_directly(descriptor, chunks) if is_direct else 0
    left = deque(memoryview(chunk) for chunk in chunks)
    while True:
        while left and written_bytes >= len(left[0]):
            written_bytes -= len(left.popleft())
        if not left:
            return
        left[0] = left[0][written_bytes:]
        written_bytes = os.writev(descriptor, list(islice(left, BUFFERS_MAX)))


def _write_directly(descriptor: int, chunks: Sequence[bytes]) -> int:
    """Write the start of the chunks with direct I/O, as far as the file system allows, and return its size in bytes."""
    total_bytes = 0
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_DIRECT)
        for block in _aligned_blocks(chunks):
            total_bytes += (written_bytes := os.writev(descriptor, [block]))
            if written_bytes < len(block):
                break
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    fcntl.fcntl(descriptor, fcntl.F_SETFL, 0)
    return total_bytes


def _aligned_blocks(chunks: Sequence[bytes]) -> Iterator[mmap.mmap]:
    """Copy the chunks to the thread's buffer, and yield the buffer each time that it is full."""
    filled_bytes = 0
    for chunk in map(bytes, chunks):
        start = 0
        while start < len(chunk):
            copied_bytes = _buffer.copy(chunk, start, filled_bytes)
            start += copied_bytes
            filled_bytes = (filled_bytes + copied_bytes) % DIRECT_BYTES
            if not filled_bytes:
                yield _buffer.memory
