"""A file gets exactly its chunks, whatever part of them the file system takes with direct I/O."""

import errno
import fcntl
import os
import random
import tempfile
from collections.abc import Sequence
from itertools import pairwise
from typing import Final
from unittest.mock import patch

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.file_writes import DIRECT_BYTES, write_all

CONTENT: Final = random.Random(1).randbytes(3 * DIRECT_BYTES + 5000)
OFFSETS: Final = st.builds(lambda block, more: block * DIRECT_BYTES + more, st.integers(0, 3), st.integers(0, 5000))
real_writev: Final = os.writev


def written(chunks: Sequence[bytes], outcomes: list[str]) -> bytes:
    """Return the content of a file after `write_all`. Its first writes are "whole", "short", "refused" or "full"."""

    def writev(descriptor: int, buffers: list[memoryview]) -> int:
        outcome = outcomes.pop(0) if outcomes else "whole"
        if outcome == "full":
            raise OSError(errno.ENOSPC, "the disk is full")
        if outcome == "refused" and fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DIRECT:
            raise OSError(errno.EINVAL, "the file system needs another alignment")
        return real_writev(descriptor, [memoryview(buffers[0])[:4096]] if outcome == "short" else buffers)

    with tempfile.TemporaryFile() as file, patch("os.writev", writev):
        write_all(file.fileno(), chunks)
        return os.pread(file.fileno(), 2 * len(CONTENT), 0)


@settings(deadline=None)
@example([1, len(CONTENT)], ["whole", "short"])
@example([len(CONTENT)], ["whole", "refused"])
@given(st.lists(OFFSETS, max_size=5), st.lists(st.sampled_from(["whole", "short", "refused"]), max_size=3))
def test_a_file_consists_of_its_chunks(cuts: list[int], outcomes: list[str]) -> None:
    chunks = [CONTENT[start:stop] for start, stop in pairwise(sorted([0, *cuts]))]
    is_equal = written(chunks, list(outcomes)) == b"".join(chunks)
    assert is_equal


@pytest.mark.parametrize("earlier_writes", [0, 1])
def test_a_full_disk_is_reported(earlier_writes: int) -> None:
    with pytest.raises(OSError, match="full"):
        written([CONTENT], ["short"] * earlier_writes + ["full"])
