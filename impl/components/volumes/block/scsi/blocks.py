"""The commands that read and write blocks (SBC-3, clause 5). Each returns its bytes for the initiator, if any."""

import struct
from typing import Final

from impl.components.volumes.block.scsi.task import (
    COMPARE_BLOCKS_MAX,
    UNMAP_BLOCKS_MAX,
    UNMAP_DESCRIPTORS_MAX,
    WRITE_SAME_BLOCKS_MAX,
    ScsiError,
    Sense,
    Task,
    require,
)
from impl.components.volumes.disk import STATUS_BYTES_MAX
from impl.components.volumes.log.journal import SECTOR_BYTES
from impl.components.volumes.log.objects import MIB
from impl.components.volumes.log.runs import BlockRun, alternating

BYTCHK, NDOB, UNMAP = 0x02, 0x01, 0x08
ANY_COUNT: Final = 2**32


async def read(task: Task) -> bytes:
    """Execute a SCSI READ command, and return the content of the requested blocks."""
    return await task.disk.read(*task.blocks())


async def write(task: Task) -> None:
    """Execute a SCSI WRITE or WRITE AND VERIFY command, and return once the data is durable.

    If the initiator sent too few bytes, only the complete blocks are written, and the residual count reports the
    shortfall.
    """
    start, end = task.blocks()
    content = task.take(end - start)
    await task.disk.write(start, content[: len(content) - len(content) % SECTOR_BYTES], is_durable=True)


async def verify(task: Task) -> None:
    """Execute SCSI VERIFY: check that the blocks can be read and, if BYTCHK is set, that they equal the sent data."""
    stored = await read(task)
    if task.cdb[1] & BYTCHK:
        _compare(stored, _exactly(task, len(stored)))


async def synchronize_cache(task: Task) -> None:
    """Execute SCSI SYNCHRONIZE CACHE, by flushing all writes to the volume, whatever range the command names."""
    task.blocks(ANY_COUNT)
    await task.disk.flush()


async def prefetch(task: Task) -> None:
    """Execute SCSI PRE-FETCH, by loading the beginning of the range into the node's read cache."""
    await task.disk.prefetch(*task.blocks(ANY_COUNT))


async def compare_and_write(task: Task) -> None:
    """Execute SCSI COMPARE AND WRITE atomically. Raises ScsiError (MISCOMPARE) if the stored blocks differ."""
    start, end = task.blocks(COMPARE_BLOCKS_MAX)
    both = _exactly(task, 2 * (end - start))

    def swap(stored: bytes) -> bytes:
        _compare(stored, both[: end - start])
        return both[end - start :]

    if both:
        await task.disk.modify(start, end, swap)


async def or_write(task: Task) -> None:
    """Execute SCSI ORWRITE, which atomically combines the sent data with the stored blocks by bitwise OR."""
    start, end = task.blocks()
    if bits := int.from_bytes(_exactly(task, end - start)):
        await task.disk.modify(start, end, lambda stored: (int.from_bytes(stored) | bits).to_bytes(len(stored)))


async def write_same(task: Task) -> None:
    """Execute SCSI WRITE SAME, which fills a range with copies of one block.

    A block of zeros unmaps the range, and any other block is written, regardless of the UNMAP bit.
    """
    start, end = task.blocks(WRITE_SAME_BLOCKS_MAX)
    require(start < end)
    block = _exactly(task, 0 if task.cdb[1] & NDOB else SECTOR_BYTES)
    pieces = ((at, min(at + MIB, end)) for at in range(start, end, MIB))
    copies = (BlockRun(low, high, block * ((high - low) // SECTOR_BYTES)) for low, high in pieces)
    await task.disk.write_all(copies if any(block) else [BlockRun(start, end)])


async def unmap(task: Task) -> None:
    """Execute SCSI UNMAP, which durably frees the listed ranges. They then read as zeros."""
    parameters = task.take(task.number(7, 9))
    require(not parameters or len(parameters) >= 8, Sense.PARAMETER_LIST_LENGTH)
    listed = parameters[8 : 8 + int.from_bytes(parameters[2:4])]
    descriptors = list(struct.iter_unpack(">QI4x", listed[: len(listed) - len(listed) % 16]))
    ranges = [task.range_of(block, count) for block, count in descriptors]
    require(len(ranges) <= UNMAP_DESCRIPTORS_MAX, Sense.INVALID_PARAMETER)
    require(sum(count for _, count in descriptors) <= UNMAP_BLOCKS_MAX, Sense.INVALID_PARAMETER)
    await task.disk.write_all(BlockRun(start, end) for start, end in ranges)


async def get_lba_status(task: Task) -> bytes:
    """Execute SCSI GET LBA STATUS, and return descriptors of the mapped and unmapped ranges from the given block."""
    start, _ = task.range_of(task.number(2, 10), 1)
    end, allocation_bytes = min(start + STATUS_BYTES_MAX, task.disk.size_bytes), task.number(10, 14)
    pieces = list(alternating(await task.disk.allocated(start, end), start, end))[
        : max((allocation_bytes - 8) // 16, 1)
    ]
    descriptors = b"".join(
        struct.pack(">QIB3x", low // SECTOR_BYTES, (high - low) // SECTOR_BYTES, not is_mapped)
        for low, high, is_mapped in pieces
    )
    return (struct.pack(">I4x", len(descriptors) + 4) + descriptors)[:allocation_bytes]


def _exactly(task: Task, size_bytes: int) -> bytes:
    require(len(task.received) == size_bytes)
    return task.take(size_bytes)


def _compare(stored: bytes, expected: bytes) -> None:
    if stored != expected:
        differing_bits = (int.from_bytes(stored) ^ int.from_bytes(expected)).bit_length()
        raise ScsiError(Sense.MISCOMPARE, len(stored) - (differing_bits + 7) // 8)
