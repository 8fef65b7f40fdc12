"""A SCSI command in progress, where it comes from, and the ways in which it can fail."""

import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.log.journal import SECTOR_BYTES

GOOD, CHECK_CONDITION, RESERVATION_CONFLICT = 0x00, 0x02, 0x18
TRANSFER_BLOCKS_MAX: Final = 2048
WRITE_SAME_BLOCKS_MAX: Final = 32_768
UNMAP_BLOCKS_MAX: Final = 1024 * 1024
UNMAP_DESCRIPTORS_MAX: Final = 256
COMPARE_BLOCKS_MAX: Final = 255


class Sense(Enum):
    """The SCSI error conditions, each as sense key, additional sense code and qualifier (SPC-4, 4.5.6)."""

    NONE = (0x0, 0x00, 0x00)
    UNRECOVERED_READ_ERROR = (0x3, 0x11, 0x00)
    PARAMETER_LIST_LENGTH = (0x5, 0x1A, 0x00)
    INVALID_OPCODE = (0x5, 0x20, 0x00)
    OUT_OF_RANGE = (0x5, 0x21, 0x00)
    INVALID_FIELD = (0x5, 0x24, 0x00)
    NO_SUCH_UNIT = (0x5, 0x25, 0x00)
    INVALID_PARAMETER = (0x5, 0x26, 0x00)
    INVALID_RELEASE = (0x5, 0x26, 0x04)
    SAVING_NOT_SUPPORTED = (0x5, 0x39, 0x00)
    TOO_MANY_REGISTRATIONS = (0x5, 0x55, 0x04)
    RESET_OCCURRED = (0x6, 0x29, 0x03)
    RESERVATIONS_PREEMPTED = (0x6, 0x2A, 0x03)
    RESERVATIONS_RELEASED = (0x6, 0x2A, 0x04)
    REGISTRATIONS_PREEMPTED = (0x6, 0x2A, 0x05)
    CAPACITY_CHANGED = (0x6, 0x2A, 0x09)
    WRITE_PROTECTED = (0x7, 0x27, 0x00)
    PROTOCOL_CRC_ERROR = (0xB, 0x47, 0x05)
    MISCOMPARE = (0xE, 0x1D, 0x00)

    def encoded(self, information: int | None = None, cdb_byte: int = 0) -> bytes:
        """Return this condition as fixed-format sense data.

        Args:
            information: The value of the INFORMATION field, such as the offset of a miscompare, or None to omit it.
            cdb_byte: The index of the invalid byte in the command, or 0 to point at none.
        """
        key, code, qualifier = self.value
        first = 0x70 if information is None else 0xF0
        pointer = 0xC00000 | cdb_byte if cdb_byte else 0
        return struct.pack(">BxBIB4xBBI", first, key, information or 0, 10, code, qualifier, pointer)


class ScsiError(Exception):
    """The failure of a SCSI command: CHECK CONDITION with `sense`, or RESERVATION CONFLICT if `sense` is None."""

    def __init__(self, sense: Sense | None = None, information: int | None = None, cdb_byte: int = 0) -> None:
        self.status = RESERVATION_CONFLICT if sense is None else CHECK_CONDITION
        self.sense = b"" if sense is None else sense.encoded(information, cdb_byte)


def require(condition: object, sense: Sense = Sense.INVALID_FIELD) -> None:
    """Raise ScsiError with the given sense unless `condition` is true."""
    if not condition:
        raise ScsiError(sense)


@dataclass
class Unit:
    """The state of a SCSI logical unit that all its initiators at this node share.

    `nexuses` holds each initiator's session, by port name. `reserved_by` is the port that holds a RESERVE(6), or "".
    """

    nexuses: dict[str, "Nexus"] = field(default_factory=dict)
    reserved_by: str = ""

    def reset(self) -> None:
        """Reset the logical unit: abort all commands, release any RESERVE(6), and notify every initiator."""
        self.reserved_by = ""
        for nexus in self.nexuses.values():
            nexus.abort()
            nexus.attention = Sense.RESET_OCCURRED


@dataclass
class Nexus:
    """The session of one initiator port with a logical unit (an I_T nexus).

    Attributes:
        size_bytes: The disk size that the initiator last learned of, used to report a change of capacity.
        abort: Cancels the session's commands in progress.
        attention: A pending unit attention, which the initiator's next command reports.
    """

    port: str
    unit: Unit
    disk: VolumeDevice
    size_bytes: int
    abort: Callable[[], None]
    disconnect: Callable[[], None]
    attention: Sense | None = None


@dataclass
class Task:
    """A SCSI command in progress: its command descriptor block (`cdb`), and the data `received` with it.

    `take` sets `wanted_bytes` to the amount of data that the command needed, for the residual count.
    """

    nexus: Nexus
    lun: int
    cdb: bytes
    received: bytes
    wanted_bytes: int = 0

    @property
    def disk(self) -> VolumeDevice:
        return self.nexus.disk

    def number(self, start: int, end: int) -> int:
        """Return the big-endian integer in the bytes [start, end) of the command descriptor block."""
        return int.from_bytes(self.cdb[start:end])

    def take(self, size_bytes: int) -> bytes:
        """Return up to `size_bytes` of the received data, and record that size as the amount that the command needs."""
        self.wanted_bytes = size_bytes
        return self.received[:size_bytes]

    def range_of(self, block: int, count: int) -> tuple[int, int]:
        """Return the byte range [start, end) of `count` blocks from `block`.

        Raises ScsiError if it exceeds the disk.
        """
        require((block + count) * SECTOR_BYTES <= self.disk.size_bytes, Sense.OUT_OF_RANGE)
        return block * SECTOR_BYTES, (block + count) * SECTOR_BYTES

    def blocks(self, count_max: int = TRANSFER_BLOCKS_MAX) -> tuple[int, int]:
        """Return the byte range [start, end) that the command addresses, if its CDB is laid out like that of READ.

        Raises ScsiError if the range exceeds the disk, or has more than `count_max` blocks.
        """
        match cdb_bytes(self.cdb[0]):
            case 6:
                block, count = self.number(1, 4) & 0x1FFFFF, self.cdb[4] or 256
            case 10:
                block, count = self.number(2, 6), self.number(7, 9)
            case 12:
                block, count = self.number(2, 6), self.number(6, 10)
            case _:
                block, count = self.number(2, 10), self.number(10, 14)
        span = self.range_of(block, count)
        require(count <= count_max)
        return span


def cdb_bytes(opcode: int) -> int:
    """Return the length of the command descriptor block for a SCSI opcode, which follows from its group code."""
    return {0: 6, 4: 16, 5: 12}.get(opcode >> 5, 10)
