"""Wires the volumes of a running node, and the ports at which it serves them."""

import asyncio
import contextlib
import sys
from collections.abc import Awaitable, Callable

from impl.api.block.serving import MEMORY_WAIT_S, Connection, Port
from impl.config.cluster import WILDCARDS
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.config.tls import peer_context
from impl.environment import RealClock, RealDisk, RealRandom
from impl.errors import ConfigError
from impl.node.interface import ObjectNode
from impl.request_scope import DocumentBudget
from impl.services.volumes.log.trace import Trace
from impl.services.volumes.service import VolumeService


class BlockServer:
    """The block service of one node. The tasks of its `service` must be started, and `close` called."""

    def __init__(self, settings: Settings, node: ObjectNode) -> None:
        self._budget = DocumentBudget(settings.limits.documents_bytes_max, MEMORY_WAIT_S, sys.maxsize)
        self._settings = settings
        self._me = settings.node(node.node_id)
        self._ports: list[Port] = []
        self.service = VolumeService(node, settings.volumes, RealClock(), RealRandom(), self._trace())

    async def listen(self) -> None:
        """Serve each protocol that this node has an address for. Raises ConfigError."""
        for protocol, address in self._me.block_bind_addrs:
            self._ports.append(Port(self._handler(protocol), self._budget))
            await self._ports[-1].listen(address)

    async def close(self, wait_s: float) -> None:
        """Disconnect all clients; then flush and detach their volumes, as far as that is possible in this time."""
        for port in self._ports:
            await port.close()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.service.gateway.close(), wait_s)

    def _handler(self, protocol: str) -> Callable[[Connection], Awaitable[None]]:
        from impl.api.block.iscsi.target import IscsiServer  # late: most nodes serve no volumes
        from impl.api.block.nbd.handshake import NbdServer
        from impl.api.block.nvme.target import NvmeServer

        gateway, volumes = self.service.gateway, self._settings.volumes
        if protocol == "nbd":
            tls = None if volumes.tls is None else peer_context(volumes.tls, is_server=True, section="volumes.tls")
            return NbdServer(gateway, tls, "nbd" in volumes.anonymous).serve
        portals = {
            node.node_id: Address(node.advertise_addr.host, address.port) if address.host in WILDCARDS else address
            for node in self._settings.nodes
            if (address := dict(node.block_bind_addrs).get(protocol))
        }
        return (
            IscsiServer(gateway, volumes, portals).serve if protocol == "iscsi" else NvmeServer(gateway, portals).serve
        )

    def _trace(self) -> Trace | None:
        if (file := self._settings.volumes.trace_file) is None:
            return None
        try:
            return Trace(RealDisk().open_to_append(file).write, self._me.node_id)
        except OSError as error:
            raise ConfigError(f"volumes.trace_file is {file}: {error.strerror}; name a writable file") from None
