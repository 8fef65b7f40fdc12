"""A controller: one host's association with a subsystem, and its admin commands (NVM Express 1.3, section 5)."""

import asyncio
import struct
from collections.abc import Awaitable, Callable
from enum import IntEnum
from typing import Final

from impl.components.volumes.block.nvme import pages
from impl.components.volumes.block.nvme.namespace import Namespace
from impl.components.volumes.block.nvme.wire import QUEUE_ENTRIES, Command, NvmeError, Queue, Status

IO_QUEUES_MAX: Final = 4
POLL_S: Final = 0.25
"""The interval at which a controller checks whether its volume has moved or grown, in order to notify the host."""
PROPERTY_SET, CONNECT, PROPERTY_GET = 0, 1, 4
CAP, VS, CC, CSTS = 0x00, 0x08, 0x14, 0x1C
CAPABILITIES: Final = QUEUE_ENTRIES - 1 | 1 << 16 | 30 << 24 | 1 << 37
"""The value of the CAP property: the queue size, contiguous queues, readiness within 15 s, and the NVM command set."""
ENABLED, SHUTDOWN_WANTED, SHUTDOWN_COMPLETE = 1, 3 << 14, 2 << 2
QUEUE_COUNTS, EVENT_MASK, KEEP_ALIVE_MS = 0x07, 0x0B, 0x0F
NOTICE, NAMESPACE_CHANGED, ANA_CHANGED = 2, 0, 3
NOT_ABORTED: Final = 1


class Admin(IntEnum):
    """The opcodes of the admin queue."""

    GET_LOG_PAGE = 0x02
    IDENTIFY = 0x06
    ABORT = 0x08
    SET_FEATURES = 0x09
    GET_FEATURES = 0x0A
    ASYNCHRONOUS_EVENT = 0x0C
    KEEP_ALIVE = 0x18
    FABRICS = 0x7F


class Log(IntEnum):
    """The identifiers of the log pages that the NVMe command Get Log Page can return."""

    ERRORS = 0x01
    HEALTH = 0x02
    FIRMWARE = 0x03
    CHANGED_NAMESPACES = 0x04
    ANA = 0x0C
    DISCOVERY = 0x70


class Structure(IntEnum):
    """The CNS values that select the data structure which the NVMe command Identify returns."""

    NAMESPACE = 0
    CONTROLLER = 1
    NAMESPACES = 2
    NAMESPACE_NAMES = 3


class Controller:
    """An NVMe controller, which represents one host's association with a subsystem and executes its admin commands.

    Args:
        number: The controller id.
        names: The NQN of the subsystem and the NQN of the host.
        namespace: The volume, or None for a discovery controller.
        discover: Returns the discovery log page.
    """

    def __init__(
        self, number: int, names: tuple[str, str], namespace: Namespace | None, discover: Callable[[], Awaitable[bytes]]
    ) -> None:
        self.number = number
        self.names = names
        self.namespace = namespace
        self.queues: dict[int, Queue] = {}
        self.features = {QUEUE_COUNTS: (IO_QUEUES_MAX - 1) * 0x10001, EVENT_MASK: 0, KEEP_ALIVE_MS: 0}
        self._discover = discover
        self._properties = {CAP: CAPABILITIES, VS: pages.VERSION, CC: 0, CSTS: 0}
        self._reported_access = self._access_changes = 0
        self._reported_bytes = namespace.export.size_bytes if namespace else 0

    async def execute(self, command: Command) -> int | bytes:
        """Execute an admin command, and return either the result value for its completion or its data.

        Raises NvmeError with the status of a command that fails.
        """
        match command.opcode:
            case Admin.FABRICS:
                return self._property(command)
            case Admin.IDENTIFY:
                return self._identify(command)
            case Admin.GET_LOG_PAGE:
                return (await self._log(command))[command.number(48, 8) :]
            case Admin.SET_FEATURES | Admin.GET_FEATURES:
                return self._feature(command)
            case Admin.ASYNCHRONOUS_EVENT if self.namespace is not None:
                return await self._next_event(self.namespace)
            case Admin.KEEP_ALIVE:
                return 0
            case Admin.ABORT:
                return NOT_ABORTED
        raise NvmeError(Status.INVALID_OPCODE)

    def _property(self, command: Command) -> int:
        kind, offset, value = command.entry[4], command.dword(11), command.dword(12)
        if kind == PROPERTY_GET and offset in self._properties:
            return self._properties[offset]
        if (kind, offset) != (PROPERTY_SET, CC):
            raise NvmeError(Status.INVALID_FIELD)
        self._properties |= {CC: value, CSTS: value & ENABLED | (SHUTDOWN_COMPLETE if value & SHUTDOWN_WANTED else 0)}
        return 0

    def _feature(self, command: Command) -> int:
        feature = command.entry[40]
        if feature not in self.features:
            raise NvmeError(Status.INVALID_FIELD)
        if command.opcode == Admin.SET_FEATURES and feature != QUEUE_COUNTS:
            self.features[feature] = command.dword(11)
        return self.features[feature]

    def _identify(self, command: Command) -> bytes:
        export = self.namespace.export if self.namespace else None
        match command.entry[40]:
            case Structure.CONTROLLER:
                return pages.controller(self.names[0], self.number, export)
            case Structure.NAMESPACES if export:
                return struct.pack("<I", pages.NAMESPACE) if command.namespace < pages.NAMESPACE else b""
            case Structure.NAMESPACE | Structure.NAMESPACE_NAMES if command.namespace != pages.NAMESPACE:
                raise NvmeError(Status.INVALID_NAMESPACE)
            case Structure.NAMESPACE if export:
                return pages.namespace(export)
            case Structure.NAMESPACE_NAMES if export:
                return pages.namespace_names(export)
        raise NvmeError(Status.INVALID_FIELD)

    async def _log(self, command: Command) -> bytes:
        match command.entry[40]:
            case Log.DISCOVERY if self.namespace is None:
                return await self._discover()
            case Log.ANA if self.namespace is not None:
                self._report(await self.namespace.access())
                return pages.access_log(self._reported_access, self._access_changes, not command.entry[41] & 1)
            case Log.CHANGED_NAMESPACES:
                return struct.pack("<I", pages.NAMESPACE)
            case Log.HEALTH:
                return pages.health_log()
            case Log.ERRORS | Log.FIRMWARE:
                return b""
        raise NvmeError(Status.INVALID_LOG_PAGE)

    async def _next_event(self, namespace: Namespace) -> int:
        """Wait until the volume's ANA state or size changes, and return the asynchronous event that reports it."""
        while True:
            access, wanted = await namespace.access(), self.features[EVENT_MASK]
            if wanted & pages.ANA_NOTICES and access != self._reported_access:
                self._report(access)
                return NOTICE | ANA_CHANGED << 8 | Log.ANA << 16
            if wanted & pages.NAMESPACE_NOTICES and namespace.export.size_bytes != self._reported_bytes:
                self._reported_bytes = namespace.export.size_bytes
                return NOTICE | NAMESPACE_CHANGED << 8 | Log.CHANGED_NAMESPACES << 16
            await asyncio.sleep(POLL_S)

    def _report(self, access: int) -> None:
        self._access_changes += access != self._reported_access
        self._reported_access = access
