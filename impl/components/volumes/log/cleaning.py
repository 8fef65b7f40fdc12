"""Copies live bytes out of extents, which can then be deleted (Rosenblum and Ousterhout's cleaner, 1992)."""

import math
from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import Final

from impl.components.volumes.log.objects import MIB, origin_of
from impl.components.volumes.log.runs import BlockRun
from impl.components.volumes.log.writer import VolumeWriter

BATCH_BYTES: Final = 16 * MIB
"""The approximate amount of data that one checkpoint moves to new extents."""
FLATTEN_BYTES_MAX: Final = 1024 * MIB


async def compact(writer: VolumeWriter, shared_seq: int) -> int:
    """Move a volume's live data out of the extents that are at most half in use, and return the bytes moved.

    Extents of other journals, and extents written up to the journal record `shared_seq`, are left alone, because a
    snapshot may keep them anyway.
    """
    await writer.checkpoint()
    live = Counter[str]()
    async for run in _mapped(writer):
        origin = origin_of(run.extent)
        if origin.journal == writer.journal.home.journal and origin.seq > shared_seq:
            live[run.extent] += run.size_bytes
            if live[run.extent] == origin.size_bytes:
                del live[run.extent]
    sparse = {name for name, live_bytes in live.items() if 2 * live_bytes <= origin_of(name).size_bytes}
    return await _move(writer, sparse.__contains__) if sparse else 0


async def flatten(writer: VolumeWriter) -> int:
    """Copy the data that a clone still shares with its source, stopping after about FLATTEN_BYTES_MAX.

    Returns the number of bytes copied. Call this function repeatedly until it returns 0.
    """
    await writer.checkpoint()
    return await _move(
        writer, lambda extent: origin_of(extent).journal != writer.journal.home.journal, FLATTEN_BYTES_MAX
    )


async def _move(writer: VolumeWriter, is_given_up: Callable[[str], bool], bytes_max: float = math.inf) -> int:
    batch: list[BlockRun] = []
    found_bytes = moved_bytes = 0
    async for run in _mapped(writer):
        if is_given_up(run.extent):
            batch.append(run)
            found_bytes += run.size_bytes
        if found_bytes - moved_bytes >= BATCH_BYTES:
            await writer.checkpoint(batch)
            batch, moved_bytes = [], found_bytes
        if moved_bytes >= bytes_max:
            break
    if batch:
        await writer.checkpoint(batch)
    return found_bytes


async def _mapped(writer: VolumeWriter) -> AsyncIterator[BlockRun]:
    async for _, page in writer.journal.tree.pages(writer.journal.root, set()):
        for run in page.runs:
            yield run
