"""NVMe subsystems: their names, Connect, and the lifecycle of queues (NVMe over Fabrics 1.1, sections 3.3 and 5)."""

import asyncio
import struct
from collections.abc import Mapping
from functools import partial
from itertools import cycle
from typing import Final

from impl.base.errors import AmberioError, NeverWritten
from impl.components.volumes.block.nvme import pages
from impl.components.volumes.block.nvme.controller import CONNECT, IO_QUEUES_MAX, KEEP_ALIVE_MS, Admin, Controller
from impl.components.volumes.block.nvme.namespace import Namespace
from impl.components.volumes.block.nvme.wire import QUEUE_ENTRIES, TRANSFER_BYTES_MAX, Command, NvmeError, Queue, Status
from impl.components.volumes.block.serving import HANDSHAKE_S, Connection, ProtocolViolation
from impl.components.volumes.errors import VolumeDenied
from impl.components.volumes.gateway import Gateway
from impl.config.schema import Address

PREFIX: Final = "nqn.2026-12.io.amberio:"
"""The prefix of every subsystem NQN, which is followed by `VOLUME` or `VOLUME:SNAPSHOT`."""
DISCOVERY: Final = "nqn.2014-08.org.nvmexpress.discovery"
NUMBERS_PER_NODE: Final = 1000
"""The size of each node's own range of controller ids, which must differ between nodes.

The range is larger than the maximum number of connections to a port.
"""
KEEP_ALIVE_GRACE_S: Final = 5.0
_STATUSES: Final[dict[type, Status]] = {
    NeverWritten: Status.CONNECT_INVALID_PARAMETERS,
    VolumeDenied: Status.CONNECT_INVALID_HOST,
}


class NvmeServer:
    """The NVMe/TCP server of a node, which offers each volume as a subsystem.

    `portals` maps the id of every node that serves NVMe, including this one, to its address.
    """

    def __init__(self, gateway: Gateway, portals: Mapping[str, Address]) -> None:
        self._gateway = gateway
        self._portals = portals
        self._controllers: dict[int, Controller] = {}
        first = sorted(portals).index(gateway.me.node) * NUMBERS_PER_NODE + 1
        self._numbers = cycle(range(first, first + NUMBERS_PER_NODE))

    async def serve(self, connection: Connection) -> None:
        """Serve one NVMe/TCP connection, which carries one queue, until it ends.

        When an admin queue ends, its controller and that controller's I/O queues are closed too.
        """
        queue = Queue(connection)
        async with asyncio.timeout(HANDSHAKE_S):
            await queue.initialise()
            command = await queue.next_command()
            try:
                controller = await self._connect(queue, command)
            except NvmeError as failure:
                queue.complete(command, status=failure.status)
                raise ProtocolViolation(f"NVMe Connect: {failure.status.name}") from None
        controller.queues[queue.id] = queue
        try:
            if controller.namespace is not None:
                connection.logged_in()
            queue.complete(command, controller.number)
            await _run(controller, queue)
        finally:
            del controller.queues[queue.id]
            if not queue.id:
                del self._controllers[controller.number]
                for other in controller.queues.values():
                    other.connection.close()
                if controller.namespace is not None:
                    await controller.namespace.close()

    async def _connect(self, queue: Queue, command: Command) -> Controller:
        if (command.opcode, command.entry[4]) != (Admin.FABRICS, CONNECT):
            raise ProtocolViolation("an NVMe command before Connect")
        queue.id, queue.entries = command.number(42, 2), command.number(44, 2) + 1
        number, *padded = struct.unpack("<16xH238x256s256s256x", command.received)
        try:
            subsystem, host = (name.partition(b"\0")[0].decode() for name in padded)
        except UnicodeDecodeError:
            raise NvmeError(Status.CONNECT_INVALID_PARAMETERS) from None
        if not queue.id:
            created = await self._create(subsystem, host)
            created.features[KEEP_ALIVE_MS] = command.dword(12)
            return created
        controller = self._controllers.get(number)
        if controller is None or controller.names != (subsystem, host) or controller.namespace is None:
            raise NvmeError(Status.CONNECT_INVALID_PARAMETERS)
        if queue.id in controller.queues or queue.id > IO_QUEUES_MAX:
            raise NvmeError(Status.CONNECT_INVALID_PARAMETERS)
        return controller

    async def _create(self, subsystem: str, host: str) -> Controller:
        client, namespace = f"nvme:{host}", None
        if subsystem != DISCOVERY:
            name = subsystem.removeprefix(PREFIX).replace(":", "@")
            try:
                namespace = Namespace(self._gateway, name, await self._gateway.find(name, client))
            except AmberioError as error:
                raise NvmeError(_STATUSES.get(type(error), Status.CONTROLLER_BUSY)) from None
        number = next(each for each in self._numbers if each not in self._controllers)
        self._controllers[number] = Controller(number, (subsystem, host), namespace, partial(self._discover, client))
        return self._controllers[number]

    async def _discover(self, client: str) -> bytes:
        names = [PREFIX + volume.name for volume in await self._gateway.visible(client)]
        return pages.discovery_log(names, list(self._portals.values()))


async def _run(controller: Controller, queue: Queue) -> None:
    """Start each command of a queue. Raises TimeoutError if the host stops sending keep-alives."""
    execute = controller.namespace.execute if queue.id and controller.namespace else controller.execute

    async def respond(command: Command) -> None:
        try:
            async with queue.connection.reserved(min(command.size_bytes, TRANSFER_BYTES_MAX)):
                queue.complete(command, await execute(await queue.with_data(command)))
        except NvmeError as failure:
            queue.complete(command, status=failure.status)

    while True:
        silence_s = 0 if queue.id else controller.features[KEEP_ALIVE_MS] / 1000
        async with asyncio.timeout(silence_s + KEEP_ALIVE_GRACE_S if silence_s else None):
            command = await queue.next_command()
        if len(queue.connection.requests) > 2 * QUEUE_ENTRIES:
            raise ProtocolViolation("more NVMe commands than the queue has entries")
        if controller.namespace is not None:
            queue.connection.start(command.id, respond(command))
        elif command.lacks_data:
            queue.complete(command, status=Status.INVALID_FIELD)
        else:
            await respond(command)  # anybody may discover, so only one response is held at a time
