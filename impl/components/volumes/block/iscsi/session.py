"""iSCSI's full feature phase: commands with their data, task management, text and logout (RFC 7143, section 11).

If this node cannot serve a command, the connection ends. The initiator then logs in again, or takes another path, and
repeats it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from enum import IntEnum
from typing import Final

from impl.components.volumes.block.iscsi.wire import (
    CONTINUE,
    FINAL,
    NO_TAG,
    WINDOW,
    Header,
    Link,
    Opcode,
    Pdu,
    parse_keys,
)
from impl.components.volumes.block.scsi.commands import execute
from impl.components.volumes.block.scsi.task import GOOD, TRANSFER_BLOCKS_MAX, Nexus, ScsiError, Sense, Task
from impl.components.volumes.block.serving import Misnumbered, ProtocolViolation, Transfers
from impl.components.volumes.log.journal import SECTOR_BYTES

READS, WRITES = 0x40, 0x20
OVERFLOW, UNDERFLOW = 0x04, 0x02
COMPLETE, NO_SUCH_TASK, NO_SUCH_LUN, NOT_SUPPORTED = 0, 1, 2, 5
TRANSFER_BYTES_MAX: Final = TRANSFER_BLOCKS_MAX * SECTOR_BYTES


class Function(IntEnum):
    """The function codes of iSCSI task management requests."""

    ABORT_TASK = 1
    ABORT_TASK_SET = 2
    CLEAR_TASK_SET = 4
    LOGICAL_UNIT_RESET = 5
    TARGET_WARM_RESET = 6
    TARGET_COLD_RESET = 7


class IscsiSession:
    """An iSCSI session after its login, which executes the initiator's requests.

    Args:
        nexus: The initiator's access to a volume, or None for a discovery session.
        targets: Takes the value of a SendTargets key, and returns the encoded list of matching targets.
    """

    def __init__(self, link: Link, nexus: Nexus | None, targets: Callable[[str], Awaitable[bytes]]) -> None:
        self._link = link
        self._requests = link.connection.requests
        self._nexus = nexus
        self._targets = targets
        self._transfers = Transfers()
        self._unsent_text = b""

    async def run(self) -> None:
        """Answer requests until the initiator logs out."""
        while True:
            request = await self._link.receive()
            if not self._link.is_in_order(request):
                continue
            if request.opcode == Opcode.LOGOUT:
                self._link.connection.abort()
                self._link.send(Header(Opcode.LOGOUT_RESPONSE, request.tag))
                return
            await self._dispatch(request)

    async def _dispatch(self, request: Pdu) -> None:
        match request.opcode:
            case Opcode.COMMAND if self._nexus is not None:
                if len(self._requests) > WINDOW:
                    raise ProtocolViolation("more iSCSI commands than MaxCmdSN allows")
                self._link.connection.start(request.tag, self._command(self._nexus, request))
            case Opcode.DATA_OUT:
                self._transfers.arrived(request.word(20), request.word(40), request.segment, number=request.word(36))
            case Opcode.TASK_MANAGEMENT if self._nexus is not None:
                response = await self._manage(self._nexus, request)
                self._link.send(Header(Opcode.TASK_MANAGEMENT_RESPONSE, request.tag, response=response))
            case Opcode.TEXT:
                await self._text(request)
            case Opcode.NOP_OUT:
                if request.tag != NO_TAG:
                    echo = request.segment[: self._link.segment_bytes]
                    self._link.send(Header(Opcode.NOP_IN, request.tag, lun=request.lun, transfer_tag=NO_TAG), echo)
            case _:
                self._link.send(Header(Opcode.REJECT, NO_TAG, response=NOT_SUPPORTED), request.header)

    async def _command(self, nexus: Nexus, request: Pdu) -> None:
        async with self._link.connection.reserved(min(request.word(20), TRANSFER_BYTES_MAX)):
            await self._execute(nexus, request)

    async def _execute(self, nexus: Nexus, request: Pdu) -> None:
        expected = request.word(20)
        task = Task(nexus, int.from_bytes(request.lun), request.header[32:], b"")
        status, sense, response = GOOD, b"", b""
        try:
            if request.flags & WRITES:
                task.received = await self._collect(request, min(expected, TRANSFER_BYTES_MAX))
            response = await execute(task)
        except ScsiError as failure:
            status, sense = failure.status, failure.sense
        del self._requests[request.tag]  # now, so that the response opens the window
        sent = self._send_data(request, response[:expected] if request.flags & READS else b"")
        residual = (len(response) or task.wanted_bytes) - expected
        flags = FINAL | (OVERFLOW if residual > 0 else UNDERFLOW if residual else 0)
        header = Header(Opcode.RESPONSE, request.tag, flags, status=status, tail=(sent, 0, abs(residual)))
        self._link.send(header, sense and len(sense).to_bytes(2) + sense)

    async def _collect(self, request: Pdu, size_bytes: int) -> bytes:
        """Return all data of a write command: its immediate data, and the rest in bursts requested by R2T."""
        pieces = [request.segment[:size_bytes]]
        for number, offset in enumerate(range(len(pieces[0]), size_bytes, self._link.burst_bytes)):
            length = min(self._link.burst_bytes, size_bytes - offset)
            with self._transfers.expect(offset, length) as (tag, burst):
                tail = number, offset, length
                self._link.send(Header(Opcode.R2T, request.tag, lun=request.lun, transfer_tag=tag, tail=tail))
                try:
                    pieces.append(await burst)
                except Misnumbered:  # RFC 7143, 7.9
                    raise ScsiError(Sense.PROTOCOL_CRC_ERROR) from None
        return b"".join(pieces)

    def _send_data(self, request: Pdu, content: bytes) -> int:
        """Send the data of a read in Data-In PDUs, each as its own sequence, and return the number of PDUs."""
        step = min(self._link.segment_bytes, self._link.burst_bytes)
        offsets = range(0, len(content), step)
        for number, offset in enumerate(offsets):
            header = Header(Opcode.DATA_IN, request.tag, transfer_tag=NO_TAG, tail=(number, offset, 0))
            self._link.send(header, content[offset : offset + step])
        return len(offsets)

    async def _manage(self, nexus: Nexus, request: Pdu) -> int:
        function = request.flags & ~FINAL
        if any(request.lun) and function <= Function.LOGICAL_UNIT_RESET:
            return NO_SUCH_LUN
        if function >= Function.CLEAR_TASK_SET:
            await nexus.disk.refresh()  # these affect other hosts, so this one must still be admitted
        match function:
            case Function.ABORT_TASK:
                if request.word(20) not in self._requests:
                    return NO_SUCH_TASK
                self._requests.pop(request.word(20)).cancel()
            case Function.ABORT_TASK_SET:
                nexus.abort()
            case Function.CLEAR_TASK_SET:
                for each in nexus.unit.nexuses.values():
                    each.abort()
            case Function.LOGICAL_UNIT_RESET | Function.TARGET_WARM_RESET:
                nexus.unit.reset()
            case Function.TARGET_COLD_RESET:
                for each in nexus.unit.nexuses.values():
                    asyncio.get_running_loop().call_soon(each.disconnect)
            case _:
                return NOT_SUPPORTED
        return COMPLETE

    async def _text(self, request: Pdu) -> None:
        if request.word(20) == NO_TAG:
            wanted = parse_keys(request.segment).get("SendTargets")
            self._unsent_text = b"" if wanted is None else await self._targets(wanted)
        size_bytes = self._link.segment_bytes
        text, self._unsent_text = self._unsent_text[:size_bytes], self._unsent_text[size_bytes:]
        flags, tag = (CONTINUE, 1) if self._unsent_text else (FINAL, NO_TAG)
        self._link.send(Header(Opcode.TEXT_RESPONSE, request.tag, flags, transfer_tag=tag), text)
