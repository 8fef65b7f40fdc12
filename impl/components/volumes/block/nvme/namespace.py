"""A volume as an NVMe namespace: its accessibility at this node, and its I/O commands (NVM Express 1.3, section 6)."""

import asyncio
import struct
from contextlib import AsyncExitStack
from typing import Final

from impl.base.errors import AmberioError, ChecksumMismatch, RangeNotSatisfiable
from impl.components.volumes.block.nvme.pages import INACCESSIBLE, NAMESPACE, OPTIMIZED
from impl.components.volumes.block.nvme.wire import Command, NvmeError, Status
from impl.components.volumes.disk import Export, VolumeDevice
from impl.components.volumes.errors import VolumeDenied, VolumeLost
from impl.components.volumes.gateway import Gateway
from impl.components.volumes.log.journal import SECTOR_BYTES
from impl.components.volumes.log.runs import BlockRun

FLUSH, WRITE, READ, COMPARE, WRITE_ZEROES, DATASET_MANAGEMENT = 0, 1, 2, 5, 8, 9
DEALLOCATE: Final = 4
ALL_NAMESPACES: Final = 0xFFFFFFFF
CUT_OFF_S: Final = 3.0
"""The time after which a node that cannot read the volume catalog reports its path as inaccessible."""
_STATUSES: Final[dict[type, Status]] = {
    RangeNotSatisfiable: Status.OUT_OF_RANGE,
    ChecksumMismatch: Status.UNRECOVERED_READ_ERROR,
    VolumeDenied: Status.ACCESS_DENIED,
}
"""The NVMe status for each error type. Other errors become ANA_INACCESSIBLE, so that the host tries another path."""


class Namespace:
    """A volume or snapshot as the NVMe namespace of one controller. The first I/O command opens the volume."""

    def __init__(self, gateway: Gateway, name: str, export: Export) -> None:
        self.export = export
        self._gateway = gateway
        self._name = name
        self._opening = asyncio.Lock()
        self._opened = AsyncExitStack()
        self._disk: VolumeDevice | None = None

    async def access(self) -> int:
        """Refresh `export`, and return the ANA (multipath) state of this node's path: OPTIMIZED or INACCESSIBLE.

        The path is inaccessible if the refresh fails, or if a writable volume is attached to another live node.
        """
        try:
            async with asyncio.timeout(CUT_OFF_S):
                await self._refresh()
        except (AmberioError, TimeoutError):
            return INACCESSIBLE
        is_elsewhere = not self.export.is_read_only and self._gateway.is_elsewhere(self.export.volume)
        return INACCESSIBLE if is_elsewhere else OPTIMIZED

    async def execute(self, command: Command) -> int | bytes:
        """Execute an NVMe I/O command, and return the data of a read, or 0 for any other command.

        Raises NvmeError with the status of a command that fails.
        """
        if command.namespace != NAMESPACE and (command.opcode, command.namespace) != (FLUSH, ALL_NAMESPACES):
            raise NvmeError(Status.INVALID_NAMESPACE)
        disk = self._disk
        try:
            disk = disk or await self._open()
            return await _execute(disk, command) or 0
        except AmberioError as error:
            if isinstance(error, VolumeLost) and disk is self._disk:
                await self.close()
            raise NvmeError(_STATUSES.get(type(error), Status.ANA_INACCESSIBLE)) from None

    async def close(self) -> None:
        """Close the volume, so that this node can detach it. A later command opens it again."""
        self._disk = None
        await self._opened.aclose()

    async def _refresh(self) -> None:
        export = await self._gateway.find(self._name, self.export.client)
        if (export.uid, export.volume.home) != (self.export.uid, self.export.volume.home):
            raise VolumeDenied(f"{self._name} was replaced or rolled back under its host; connect again")
        self.export = export

    async def _open(self) -> VolumeDevice:
        async with self._opening:
            if self._disk is None:
                await self._refresh()
                self._disk = await self._opened.enter_async_context(self._gateway.open(self.export, wait_s=0))
            return self._disk


async def _execute(disk: VolumeDevice, command: Command) -> bytes | None:
    opcode, start = command.opcode, command.number(40, 8) * SECTOR_BYTES
    end = start + (command.number(48, 2) + 1) * SECTOR_BYTES
    if opcode in (WRITE, WRITE_ZEROES, DATASET_MANAGEMENT) and disk.is_read_only:
        raise NvmeError(Status.WRITE_PROTECTED)
    size_bytes = command.size_bytes if opcode == READ else len(command.received)
    if opcode in (READ, WRITE, COMPARE) and size_bytes != end - start:
        raise NvmeError(Status.INVALID_DATA_LENGTH)
    if opcode == READ:
        return await disk.read(start, end)
    if opcode == WRITE:
        await disk.write(start, command.received, is_durable=True)
    elif opcode == WRITE_ZEROES:
        await disk.discard(start, end, is_durable=True)
    elif opcode == DATASET_MANAGEMENT:
        await _deallocate(disk, command)
    elif opcode == FLUSH:
        await disk.flush()
    elif opcode != COMPARE:
        raise NvmeError(Status.INVALID_OPCODE)
    elif await disk.read(start, end) != command.received:
        raise NvmeError(Status.COMPARE_FAILURE)
    return None


async def _deallocate(disk: VolumeDevice, command: Command) -> None:
    size_bytes = 16 * (command.number(40, 1) + 1)
    if len(command.received) < size_bytes:
        raise NvmeError(Status.INVALID_DATA_LENGTH)
    if command.dword(11) & DEALLOCATE:
        ranges = struct.iter_unpack("<4xIQ", command.received[:size_bytes])
        await disk.write_all(BlockRun(block * SECTOR_BYTES, (block + count) * SECTOR_BYTES) for count, block in ranges)
