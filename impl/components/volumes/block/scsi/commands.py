"""The table of SCSI commands, and the checks that come before each."""

import struct
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from impl.base.errors import ChecksumMismatch
from impl.components.volumes.block.scsi import blocks, identity, reservations
from impl.components.volumes.block.scsi.reservations import Access, Action
from impl.components.volumes.block.scsi.task import ScsiError, Sense, Task, cdb_bytes, require

ACTION_BITS: Final = 0x1F
DPO, FUA, FUA_NV, IMMED, RCTD = 0x10, 0x08, 0x02, 0x02, 0x80
NO_TIMEOUTS: Final = struct.pack(">H10x", 10)
BY_OPCODE, BY_ACTION = 1, 2
NOT_SUPPORTED, SUPPORTED = 1, 3


class ScsiCommand(NamedTuple):
    """An entry of the SCSI command table: a handler, and the kind of access that reservations may forbid.

    `flags` is the mask of the bits that may be set in the second byte of the CDB.
    """

    run: Callable[[Task], Awaitable[bytes | None]]
    access: Access
    flags: int = ACTION_BITS


async def execute(task: Task) -> bytes:
    """Check and execute a SCSI command, and return its data for the initiator, or b"" if it has none.

    Raises:
        ScsiError: The command fails with a SCSI status, for example because of a reservation or a unit attention.
        AmberioError: This node cannot serve the volume.
    """
    nexus, opcode = task.nexus, task.cdb[0]
    await task.disk.refresh()
    row = COMMANDS.get((opcode, task.cdb[1] & ACTION_BITS if opcode in WITH_ACTIONS else None))
    if row is None or row.access is not Access.ALWAYS:
        require(not task.lun, Sense.NO_SUCH_UNIT)
        if nexus.attention is None and nexus.size_bytes != task.disk.size_bytes:
            nexus.attention, nexus.size_bytes = Sense.CAPACITY_CHANGED, task.disk.size_bytes
        attention, nexus.attention = nexus.attention, None
        if attention is not None:
            raise ScsiError(attention)
    if row is None:
        raise ScsiError(Sense.INVALID_FIELD if opcode in WITH_ACTIONS else Sense.INVALID_OPCODE)
    require(not task.cdb[1] & ~row.flags)
    reservations.check(nexus, row.access)
    require(row.access is not Access.WRITES or not task.disk.is_read_only, Sense.WRITE_PROTECTED)
    try:
        return await row.run(task) or b""
    except ChecksumMismatch:
        raise ScsiError(Sense.UNRECOVERED_READ_ERROR) from None


async def _report_opcodes(task: Task) -> bytes:
    timeouts = NO_TIMEOUTS if task.cdb[2] & RCTD else b""
    response = _one_opcode(task, timeouts) if task.cdb[2] & 7 else _all_opcodes(timeouts)
    return response[: task.number(6, 10)]


def _all_opcodes(timeouts: bytes) -> bytes:
    listed = b"".join(
        struct.pack(">BxHxBH", opcode, action or 0, 2 * bool(timeouts) + (action is not None), cdb_bytes(opcode))
        + timeouts
        for opcode, action in COMMANDS
    )
    return struct.pack(">I", len(listed)) + listed


def _one_opcode(task: Task, timeouts: bytes) -> bytes:
    opcode = task.cdb[3]
    action = task.number(4, 6) if opcode in WITH_ACTIONS else None
    if task.cdb[2] & 7 == (BY_ACTION if action is None else BY_OPCODE):
        raise ScsiError(Sense.INVALID_FIELD, cdb_byte=2)
    if (row := COMMANDS.get((opcode, action))) is None:
        return struct.pack(">xB2x", NOT_SUPPORTED)
    usage = bytes((opcode, row.flags if action is None else action)).ljust(cdb_bytes(opcode) - 1, b"\xff") + b"\0"
    return struct.pack(">xBH", SUPPORTED | (RCTD if timeouts else 0), len(usage)) + usage + timeouts


def _in_all_lengths(row: ScsiCommand, *opcodes: int) -> dict[tuple[int, int | None], ScsiCommand]:
    return {(opcode, None): row for opcode in opcodes}


COMMANDS: Final[dict[tuple[int, int | None], ScsiCommand]] = {
    (0x00, None): ScsiCommand(identity.nothing, Access.DESCRIBES),
    (0x03, None): ScsiCommand(identity.request_sense, Access.ALWAYS, 0),
    (0x08, None): ScsiCommand(blocks.read, Access.READS),
    (0x0A, None): ScsiCommand(blocks.write, Access.WRITES),
    (0x12, None): ScsiCommand(identity.inquiry, Access.ALWAYS, 1),
    (0x16, None): ScsiCommand(reservations.reserve, Access.DESCRIBES, 0),
    (0x17, None): ScsiCommand(reservations.release, Access.ALWAYS, 0),
    (0x1A, None): ScsiCommand(identity.mode_sense_6, Access.READS),
    (0x1B, None): ScsiCommand(identity.nothing, Access.DESCRIBES),
    (0x25, None): ScsiCommand(identity.read_capacity_10, Access.DESCRIBES),
    (0x41, None): ScsiCommand(blocks.write_same, Access.WRITES, blocks.UNMAP),
    (0x42, None): ScsiCommand(blocks.unmap, Access.WRITES, 0),
    (0x5A, None): ScsiCommand(identity.mode_sense_10, Access.READS),
    (0x5E, 0): ScsiCommand(reservations.read_keys, Access.DESCRIBES),
    (0x5E, 1): ScsiCommand(reservations.read_reservation, Access.DESCRIBES),
    (0x5E, 2): ScsiCommand(reservations.report_capabilities, Access.DESCRIBES),
    (0x5E, 3): ScsiCommand(reservations.read_full_status, Access.DESCRIBES),
    **{(0x5F, int(action)): ScsiCommand(reservations.reserve_out, Access.DESCRIBES) for action in Action},
    (0x89, None): ScsiCommand(blocks.compare_and_write, Access.WRITES, DPO | FUA | FUA_NV),
    (0x8B, None): ScsiCommand(blocks.or_write, Access.WRITES, DPO | FUA | FUA_NV),
    (0x93, None): ScsiCommand(blocks.write_same, Access.WRITES, blocks.UNMAP | blocks.NDOB),
    (0x9E, 0x10): ScsiCommand(identity.read_capacity_16, Access.DESCRIBES),
    (0x9E, 0x12): ScsiCommand(blocks.get_lba_status, Access.READS),
    (0xA0, None): ScsiCommand(identity.report_luns, Access.ALWAYS),
    (0xA3, 0x0C): ScsiCommand(_report_opcodes, Access.DESCRIBES),
    **_in_all_lengths(ScsiCommand(blocks.read, Access.READS, DPO | FUA | FUA_NV), 0x28, 0xA8, 0x88),
    **_in_all_lengths(ScsiCommand(blocks.write, Access.WRITES, DPO | FUA | FUA_NV), 0x2A, 0xAA, 0x8A),
    **_in_all_lengths(ScsiCommand(blocks.write, Access.WRITES, DPO | blocks.BYTCHK), 0x2E, 0xAE, 0x8E),
    **_in_all_lengths(ScsiCommand(blocks.verify, Access.READS, DPO | blocks.BYTCHK), 0x2F, 0xAF, 0x8F),
    **_in_all_lengths(ScsiCommand(blocks.prefetch, Access.READS, IMMED), 0x34, 0x90),
    **_in_all_lengths(ScsiCommand(blocks.synchronize_cache, Access.READS), 0x35, 0x91),
}
"""The supported SCSI commands, keyed by operation code and service action (None if the command has none)."""
WITH_ACTIONS: Final = frozenset(opcode for opcode, action in COMMANDS if action is not None)
