"""The commands by which a disk describes itself (SPC-4, clauses 6 and 7; SBC-3, clause 6)."""

import struct
from typing import Final

from impl.components.volumes.block.scsi import task as limits
from impl.components.volumes.block.scsi.task import Sense, Task, require
from impl.components.volumes.log.journal import BLOCK_BYTES, SECTOR_BYTES

NO_DEVICE: Final = 0x7F
SPC_4, HISUP_FORMAT_2, CMDQUE = 6, 0x12, 0x02
STANDARDS: Final = (0x00A0, 0x0960, 0x0460, 0x04C0)
"""The version descriptors of SAM-5, iSCSI, SPC-4 and SBC-3."""
WRITE_PROTECT, DPOFUA = 0x80, 0x10
ALL_PAGES, CHANGEABLE, SAVED = 0x3F, 1, 3
MODE_PAGES: Final = {
    0x01: bytes(10),  # error recovery
    0x08: bytes(18),  # caching: WCE is off
    0x0A: struct.pack(">xB4xH2x", 0x10, 0xFFFF),  # control: commands may be reordered, and be busy without limit
}


async def nothing(task: Task) -> None:
    """Execute SCSI TEST UNIT READY or START STOP UNIT by doing nothing, because the disk is always ready."""


async def request_sense(task: Task) -> bytes:
    """Execute SCSI REQUEST SENSE: return and clear the pending unit attention, if there is one.

    No other sense data can be pending, because it is sent with the status of its command.
    """
    if task.lun:
        return Sense.NO_SUCH_UNIT.encoded()[: task.cdb[4]]
    sense, task.nexus.attention = task.nexus.attention or Sense.NONE, None
    return sense.encoded()[: task.cdb[4]]


async def report_luns(task: Task) -> bytes:
    """Execute SCSI REPORT LUNS. Each target has only LUN 0, and no well-known logical units."""
    luns = b"" if task.cdb[2] == 1 else bytes(8)
    return (struct.pack(">I4x", len(luns)) + luns)[: task.number(6, 10)]


async def inquiry(task: Task) -> bytes:
    """Execute SCSI INQUIRY, and return the standard data or the requested page of vital product data."""
    kind, code = NO_DEVICE if task.lun else 0, task.cdb[2]
    if task.cdb[1] & 1:
        pages = _vital_pages(task.disk.uid)
        require(code in pages)
        response = struct.pack(">BBH", kind, code, len(pages[code])) + pages[code]
    else:
        require(not code)
        rest = struct.pack(">2xB8s16s4s22x4H8x", CMDQUE, b"AMBERIO ", b"Volume".ljust(16), b"1   ", *STANDARDS)
        response = struct.pack(">BxBBB", kind, SPC_4, HISUP_FORMAT_2, len(rest)) + rest
    return response[: task.number(3, 5)]


async def read_capacity_10(task: Task) -> bytes:
    """Execute SCSI READ CAPACITY(10), and return the last block address (capped at 32 bits) and the block size."""
    return struct.pack(">II", min(task.disk.size_bytes // SECTOR_BYTES - 1, 2**32 - 1), SECTOR_BYTES)


async def read_capacity_16(task: Task) -> bytes:
    """Execute SCSI READ CAPACITY(16), and return the last block address and the block size.

    The response also reports thin provisioning (LBPME), and that unmapped blocks read as zeros (LBPRZ).
    """
    last = task.disk.size_bytes // SECTOR_BYTES - 1
    return struct.pack(">QI2xB17x", last, SECTOR_BYTES, 0xC0)[: task.number(10, 14)]


async def mode_sense_6(task: Task) -> bytes:
    """Execute SCSI MODE SENSE(6), and return the requested mode pages with their header."""
    flags, pages = _modes(task)
    return (struct.pack(">BxBx", len(pages) + 3, flags) + pages)[: task.cdb[4]]


async def mode_sense_10(task: Task) -> bytes:
    """Execute SCSI MODE SENSE(10), and return the requested mode pages with their header."""
    flags, pages = _modes(task)
    return (struct.pack(">HxB4x", len(pages) + 6, flags) + pages)[: task.number(7, 9)]


def _modes(task: Task) -> tuple[int, bytes]:
    """Return the device-specific flags and the mode pages for a MODE SENSE. No parameter is changeable."""
    control, wanted = divmod(task.cdb[2], 64)
    require(control != SAVED, Sense.SAVING_NOT_SUPPORTED)
    require(wanted in (*MODE_PAGES, ALL_PAGES) and task.cdb[3] in (0, 0xFF))
    pages = b"".join(
        bytes((code, len(page))) + (bytes(len(page)) if control == CHANGEABLE else page)
        for code, page in MODE_PAGES.items()
        if wanted in (code, ALL_PAGES)
    )
    return DPOFUA | (WRITE_PROTECT if task.disk.is_read_only else 0), pages


def _vital_pages(uid: bytes) -> dict[int, bytes]:
    granularity = BLOCK_BYTES // SECTOR_BYTES
    block_limits = struct.pack(
        ">BBHII4xIII4xQ20x",
        1,  # WSNZ: WRITE SAME needs a length
        limits.COMPARE_BLOCKS_MAX,
        granularity,
        limits.TRANSFER_BLOCKS_MAX,
        limits.TRANSFER_BLOCKS_MAX,
        limits.UNMAP_BLOCKS_MAX,
        limits.UNMAP_DESCRIPTORS_MAX,
        granularity,
        limits.WRITE_SAME_BLOCKS_MAX,
    )
    pages = {
        0x80: uid.hex().encode(),  # serial number
        0x83: bytes((1, 3, 0, 8, 0x30 | uid[0] & 0xF)) + uid[1:8],  # a locally assigned NAA name
        0xB0: block_limits,
        0xB1: struct.pack(">H58x", 1),  # it does not rotate
        0xB2: bytes((0, 0xE4, 2, 0)),  # thin; unmaps by UNMAP and both WRITE SAMEs, to zeros
    }
    return {0: bytes((0, *pages)), **pages}
