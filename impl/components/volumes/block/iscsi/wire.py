"""iSCSI's protocol data units: framing, digests and sequence numbers (RFC 7143, sections 4.2.2 and 11)."""

import struct
from collections.abc import Iterable
from enum import IntEnum
from typing import Final, NamedTuple

from impl.components.volumes.block.serving import Connection, ProtocolViolation, digest

HEADER_BYTES: Final = 48
SEGMENT_BYTES_MAX: Final = 256 * 1024
WINDOW: Final = 64
"""The maximum number of commands that an initiator may have in progress."""
FINAL, CONTINUE, IMMEDIATE = 0x80, 0x40, 0x40
NO_TAG: Final = 0xFFFFFFFF
SERIAL: Final = 2**32


class Opcode(IntEnum):
    """The opcodes of iSCSI PDUs. The initiator sends those below 0x20, and the target sends the others."""

    NOP_OUT = 0x00
    COMMAND = 0x01
    TASK_MANAGEMENT = 0x02
    LOGIN = 0x03
    TEXT = 0x04
    DATA_OUT = 0x05
    LOGOUT = 0x06
    NOP_IN = 0x20
    RESPONSE = 0x21
    TASK_MANAGEMENT_RESPONSE = 0x22
    LOGIN_RESPONSE = 0x23
    TEXT_RESPONSE = 0x24
    DATA_IN = 0x25
    LOGOUT_RESPONSE = 0x26
    R2T = 0x31
    REJECT = 0x3F


class Pdu(NamedTuple):
    """An iSCSI protocol data unit from an initiator: its 48-byte header, and its data segment without padding."""

    header: bytes
    segment: bytes

    @property
    def opcode(self) -> int:
        return self.header[0] & 0x3F

    @property
    def flags(self) -> int:
        return self.header[1]

    @property
    def lun(self) -> bytes:
        return self.header[8:16]

    @property
    def tag(self) -> int:
        return self.word(16)

    def word(self, offset: int) -> int:
        """Return the big-endian 32-bit field at a byte offset of the header."""
        return int.from_bytes(self.header[offset : offset + 4])


class Header(NamedTuple):
    """The header of a PDU to send, without lengths and sequence numbers. `tail` holds its last three 32-bit words."""

    opcode: Opcode
    tag: int
    flags: int = FINAL
    response: int = 0
    status: int = 0
    lun: bytes = b""
    transfer_tag: int = 0
    tail: tuple[int, int, int] = (0, 0, 0)


class Link:
    """An iSCSI connection that sends and receives PDUs, with its sequence numbers and negotiated parameters."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.has_header_digest = self.has_data_digest = False
        self.segment_bytes = 8192
        self.burst_bytes = 256 * 1024
        self.expected = 0
        """The command sequence number that the target expects next (ExpCmdSN)."""
        self._status_number = 0

    async def receive(self) -> Pdu:
        """Read the initiator's next PDU. Raises ProtocolViolation if the PDU is too large or has a wrong digest."""
        receive = self.connection.receive
        await self.connection.writer.drain()
        header = await receive(HEADER_BYTES)
        additional = await receive(4 * header[4])
        if self.has_header_digest and await receive(4) != digest(header, additional):
            raise ProtocolViolation("an iSCSI header digest is wrong")
        length = int.from_bytes(header[5:8])
        if length > SEGMENT_BYTES_MAX:
            raise ProtocolViolation(f"an iSCSI segment of {length} bytes; at most {SEGMENT_BYTES_MAX} are allowed")
        padded = await receive(length + -length % 4)
        if padded and self.has_data_digest and await receive(4) != digest(padded):
            raise ProtocolViolation("an iSCSI data digest is wrong")
        return Pdu(header, padded[:length])

    def is_in_order(self, pdu: Pdu) -> bool:
        """Return whether a request has the expected CmdSN, and if so, advance the expected number.

        Immediate requests and Data-Out PDUs always pass, and advance nothing. The caller must ignore a request that
        does not pass, because a session has only one connection.
        """
        if pdu.header[0] & IMMEDIATE or pdu.opcode == Opcode.DATA_OUT:
            return True
        if pdu.word(24) != self.expected:
            return False
        self.expected = (self.expected + 1) % SERIAL
        return True

    def send(self, fields: Header, segment: bytes = b"") -> None:
        """Queue a PDU for sending, adding its lengths, sequence numbers, padding and any negotiated digests."""
        window_end = (self.expected + max(WINDOW - len(self.connection.requests), 0) - 1) % SERIAL
        header = struct.pack(
            ">4BI8s8I",
            *(fields.opcode, fields.flags, fields.response, fields.status, len(segment), fields.lun),
            *(fields.tag, fields.transfer_tag, self._status_number, self.expected, window_end, *fields.tail),
        )
        if fields.opcode not in (Opcode.DATA_IN, Opcode.R2T):
            self._status_number = (self._status_number + 1) % SERIAL
        padding = bytes(-len(segment) % 4)
        self.connection.send(
            header + (digest(header) if self.has_header_digest else b""),
            segment,
            padding + (digest(segment, padding) if segment and self.has_data_digest else b""),
        )


def parse_keys(segment: bytes) -> dict[str, str]:
    """Parse the NUL-terminated `key=value` pairs in the data segment of a login or text request.

    Raises ProtocolViolation if they are not UTF-8.
    """
    try:
        pairs = (pair.partition("=") for pair in segment.decode().split("\0") if pair)
    except UnicodeDecodeError:
        raise ProtocolViolation("iSCSI keys that are not UTF-8") from None
    return {key: value for key, _, value in pairs}


def render_keys(pairs: Iterable[tuple[str, object]]) -> bytes:
    """Encode keys and values as the NUL-terminated `key=value` pairs of a login or text response."""
    return "".join(f"{key}={value}\0" for key, value in pairs).encode()
