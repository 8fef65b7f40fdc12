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
    """Sense key, additional sense code and its qualifier (SPC-4, 4.5.6)."""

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
        """Sense data in the fixed format, which may point at the byte of the command that is wrong."""
        key, code, qualifier = self.value
        first = 0x70 if information is None else 0xF0
        pointer = 0xC00000 | cdb_byte if cdb_byte else 0
        return struct.pack(">BxBIB4xBBI", first, key, information or 0, 10, code, qualifier, pointer)


class ScsiError(Exception):
    """A command ends with CHECK CONDITION and this sense; without one, with RESERVATION CONFLICT."""

    def __init__(self, sense: Sense | None = None, information: int | None = None, cdb_byte: int = 0) -> None:
        self.status = RESERVATION_CONFLICT if sense is None else CHECK_CONDITION
        self.sense = b"" if sense is None else sense.encoded(information, cdb_byte)


def require(condition: object, sense: Sense = Sense.INVALID_FIELD) -> None:
    """Fail the command unless a condition holds."""
    if not condition:
        raise ScsiError(sense)


@dataclass
class Unit:
    """What the initiators of a logical unit share at this node: each other, by port name, and a RESERVE(6)."""

    nexuses: dict[str, "Nexus"] = field(default_factory=dict)
    reserved_by: str = ""

    def reset(self) -> None:
        """Abort all commands, and release a reservation that is not persistent."""
        self.reserved_by = ""
        for nexus in self.nexuses.values():
            nexus.abort()
            nexus.attention = Sense.RESET_OCCURRED


@dataclass
class Nexus:
    """One initiator port's use of a unit. `attention` is what its next command reports; `size_bytes` what it knows."""

    port: str
    unit: Unit
    disk: VolumeDevice
    size_bytes: int
    abort: Callable[[], None]
    disconnect: Callable[[], None]
    attention: Sense | None = None


@dataclass
class Task:
    """A command, with the bytes that came with it. `wanted_bytes` is how many it should have had."""

    nexus: Nexus
    lun: int
    cdb: bytes
    received: bytes
    wanted_bytes: int = 0

    @property
    def disk(self) -> VolumeDevice:
        return self.nexus.disk

    def number(self, start: int, end: int) -> int:
        """The field in these bytes of the command."""
        return int.from_bytes(self.cdb[start:end])

    def take(self, size_bytes: int) -> bytes:
        """The received bytes, up to the expected count; there may be fewer."""
        self.wanted_bytes = size_bytes
        return self.received[:size_bytes]

    def range_of(self, block: int, count: int) -> tuple[int, int]:
        """These blocks in bytes, if the disk has them."""
        require((block + count) * SECTOR_BYTES <= self.disk.size_bytes, Sense.OUT_OF_RANGE)
        return block * SECTOR_BYTES, (block + count) * SECTOR_BYTES

    def blocks(self, count_max: int = TRANSFER_BLOCKS_MAX) -> tuple[int, int]:
        """The range of a command that is laid out like READ, in bytes."""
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
    """The length of a command, which follows from its group code."""
    return {0: 6, 4: 16, 5: 12}.get(opcode >> 5, 10)
