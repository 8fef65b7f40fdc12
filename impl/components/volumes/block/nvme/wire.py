"""The TCP transport of NVMe: PDUs, digests, commands and completions (NVMe over Fabrics 1.1, section 7.4)."""

import struct
from enum import IntEnum
from typing import Final, NamedTuple

from impl.components.volumes.block.serving import Connection, ProtocolViolation, Transfers, digest

IC_REQUEST, IC_RESPONSE, COMMAND, RESPONSE, H2C_DATA, C2H_DATA, R2T = 0, 1, 4, 5, 6, 7, 9
HEADER_BYTES: Final = {IC_REQUEST: 128, COMMAND: 72, H2C_DATA: 24}
HEADER_DIGEST, DATA_DIGEST, LAST = 1, 2, 4
SEGMENT_BYTES_MAX: Final = 128 * 1024
IN_CAPSULE_BYTES: Final = 16 * 1024
TRANSFER_BYTES_MAX: Final = 1024 * 1024
QUEUE_ENTRIES: Final = 64
DO_NOT_RETRY: Final = 0x4000
_COMMON: Final = struct.Struct("<BBBBI")


class Status(IntEnum):
    """The status of an NVMe completion, which combines status code type, status code and the Do Not Retry bit."""

    SUCCESS = 0
    INVALID_OPCODE = DO_NOT_RETRY | 0x001
    INVALID_FIELD = DO_NOT_RETRY | 0x002
    INVALID_NAMESPACE = DO_NOT_RETRY | 0x00B
    INVALID_DATA_LENGTH = DO_NOT_RETRY | 0x00F
    WRITE_PROTECTED = DO_NOT_RETRY | 0x020
    OUT_OF_RANGE = DO_NOT_RETRY | 0x080
    INVALID_LOG_PAGE = DO_NOT_RETRY | 0x109
    CONTROLLER_BUSY = 0x181
    CONNECT_INVALID_PARAMETERS = DO_NOT_RETRY | 0x182
    CONNECT_INVALID_HOST = DO_NOT_RETRY | 0x184
    UNRECOVERED_READ_ERROR = DO_NOT_RETRY | 0x281
    COMPARE_FAILURE = DO_NOT_RETRY | 0x285
    ACCESS_DENIED = DO_NOT_RETRY | 0x286
    ANA_INACCESSIBLE = 0x302


class NvmeError(Exception):
    """The failure of an NVMe command, with the status to send in its completion."""

    def __init__(self, status: Status) -> None:
        self.status = status


class Command(NamedTuple):
    """A submission queue entry, and the data that the host has sent for it."""

    entry: bytes
    received: bytes

    @property
    def opcode(self) -> int:
        return self.entry[0]

    @property
    def id(self) -> int:
        return self.number(2, 2)

    @property
    def namespace(self) -> int:
        return self.dword(1)

    @property
    def size_bytes(self) -> int:
        """The length of the data that the command transfers, to or from the controller."""
        return self.dword(8)

    @property
    def lacks_data(self) -> bool:
        """Whether the command has data for the controller that was not in its capsule, and must be requested by R2T."""
        return self.opcode & 3 == 1 and self.size_bytes > 0 and not self.received

    def dword(self, index: int) -> int:
        """Return the command's 32-bit word with this index, from 0 to 15."""
        return self.number(4 * index, 4)

    def number(self, offset: int, size_bytes: int) -> int:
        """Return the little-endian integer of `size_bytes` at a byte offset of the submission queue entry."""
        return int.from_bytes(self.entry[offset : offset + size_bytes], "little")


class Queue:
    """An NVMe submission queue and its completion queue, which one TCP connection carries.

    The handler of the Connect command sets `id` (0 for the admin queue) and `entries` (the queue's size).
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.id, self.entries = 0, QUEUE_ENTRIES
        self._digests = self._taken = 0
        self._alignment = 4
        self._transfers = Transfers()

    async def initialise(self) -> None:
        """Receive and answer the host's connection request (ICReq), enabling the digests that the host asks for."""
        _, fields, _ = await self._receive(IC_REQUEST)
        version, alignment, digests = struct.unpack_from("<HBB", fields)
        if version or alignment > 31:
            raise ProtocolViolation(f"NVMe/TCP version {version} with alignment {alignment}")
        digests &= HEADER_DIGEST | DATA_DIGEST
        self._send(IC_RESPONSE, struct.pack("<3xBI112x", digests, SEGMENT_BYTES_MAX))
        self._digests, self._alignment = digests, 4 * (alignment + 1)

    async def next_command(self) -> Command:
        """Wait for the host's next command, and return it with its in-capsule data.

        Data that arrives meanwhile for earlier commands is delivered to their `with_data` calls.
        """
        while True:
            kind, fields, segment = await self._receive(COMMAND, H2C_DATA)
            if kind == COMMAND:
                self._taken += 1
                return Command(fields, segment)
            tag, offset = struct.unpack_from("<2xHI", fields)
            self._transfers.arrived(tag, offset, segment)

    async def with_data(self, command: Command) -> Command:
        """Return a command together with its write data, which is requested from the host by R2T if necessary.

        Raises NvmeError if the command announces more than TRANSFER_BYTES_MAX.
        """
        if command.size_bytes > TRANSFER_BYTES_MAX:
            raise NvmeError(Status.INVALID_FIELD)
        if not command.lacks_data:
            return command
        with self._transfers.expect(0, command.size_bytes) as (tag, received):
            self._send(R2T, struct.pack("<HHII4x", command.id, tag, 0, command.size_bytes))
            return Command(command.entry, await received)

    def complete(self, command: Command, result: int | bytes = 0, status: Status = Status.SUCCESS) -> None:
        """Send the completion of a command.

        An integer `result` goes into the completion entry. A `result` of bytes is sent first as the command's data,
        truncated or padded to the length that the host expects.
        """
        if isinstance(result, bytes):
            if content := result[: command.size_bytes].ljust(command.size_bytes, b"\0"):
                self._send(C2H_DATA, struct.pack("<H2xII4x", command.id, 0, len(content)), content)
            result = 0
        self._send(
            RESPONSE, struct.pack("<QHHHH", result, self._taken % self.entries, self.id, command.id, status << 1)
        )

    async def _receive(self, *kinds: int) -> tuple[int, bytes, bytes]:
        receive = self.connection.receive
        await self.connection.writer.drain()
        common = await receive(_COMMON.size)
        kind, _, header_bytes, offset, size_bytes = _COMMON.unpack(common)
        if kind not in kinds or header_bytes != HEADER_BYTES[kind]:
            raise ProtocolViolation(f"an unexpected NVMe/TCP PDU of type {kind}, with a header of {header_bytes} bytes")
        fields = await receive(header_bytes - _COMMON.size)
        if self._digests & HEADER_DIGEST:
            header_bytes += 4
            if await receive(4) != digest(common, fields):
                raise ProtocolViolation("an NVMe/TCP header digest is wrong")
        if size_bytes == header_bytes:
            return kind, fields, b""
        length = size_bytes - offset - (4 if self._digests & DATA_DIGEST else 0)
        if offset < header_bytes or not 0 < length <= SEGMENT_BYTES_MAX:
            raise ProtocolViolation(f"an NVMe/TCP PDU with {length} bytes of data at {offset}")
        await receive(offset - header_bytes)
        segment = await receive(length)
        if self._digests & DATA_DIGEST and await receive(4) != digest(segment):
            raise ProtocolViolation("an NVMe/TCP data digest is wrong")
        return kind, fields, segment

    def _send(self, kind: int, fields: bytes, content: bytes = b"") -> None:
        flags = self._digests | LAST if content else self._digests & HEADER_DIGEST
        header_bytes = _COMMON.size + len(fields)
        before = header_bytes + (4 if flags & HEADER_DIGEST else 0)
        before += -before % self._alignment if content else 0
        after = digest(content) if flags & DATA_DIGEST else b""
        size_bytes = before + len(content) + len(after)
        header = _COMMON.pack(kind, flags, header_bytes, before if content else 0, size_bytes) + fields
        header += digest(header) if flags & HEADER_DIGEST else b""
        self.connection.send(header.ljust(before, b"\0"), content, after)
