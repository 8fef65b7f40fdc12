"""Plugs volumes into a server: their service, their section of the checkpoint, and the ports of block protocols."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from impl.base.errors import ConfigError
from impl.base.request_scope import DocumentBudget
from impl.components.interface import Component, Host, Listening, Ports, RunningComponent
from impl.components.volumes.admin import VolumesAdmin
from impl.components.volumes.block.serving import MEMORY_WAIT_S, Connection, Port
from impl.components.volumes.catalog import VolumeCatalog
from impl.components.volumes.checkpoint import VolumesCut
from impl.components.volumes.log.objects import Backing
from impl.components.volumes.references import referrers
from impl.components.volumes.service import NodeStore, VolumeService
from impl.components.volumes.settings import VolumeSettings
from impl.config.cluster import WILDCARDS
from impl.config.schema import Address
from impl.config.tls import TlsContext, peer_context
from impl.services.recovery.layout import VOLUMES
from impl.services.recovery.sections import CheckpointSection, SectionSources
from impl.tracing.tracer import SharedTrace


class VolumesComponent(Component):
    """The component that provides block volumes over NBD, iSCSI and NVMe/TCP."""

    settings_sections = (VolumeSettings,)
    admin_sections = (VolumesAdmin,)
    commands = (("volumes", "components.volumes.commands:app"),)

    def checkpoint_sections(self, sources: SectionSources) -> Sequence[CheckpointSection]:
        context = sources.origins.context
        own = context.settings.of(VolumeSettings)
        store = NodeStore(sources.origins.node, context.clock, context.random, own.timeout_s, sources.extents.fetch)
        cut = VolumesCut(VolumeCatalog(Backing(store, context.random, own.cache_bytes), context.clock))
        return [CheckpointSection(VOLUMES, lambda _: cut)]

    def build(self, host: Host) -> RunningComponent:
        return RunningVolumes(host)


class RunningVolumes(RunningComponent):
    """The volume service of one node, with the listeners of its block protocols.

    The constructor raises ConfigError if `volumes.trace_file` cannot be opened.
    """

    def __init__(self, host: Host) -> None:
        self._settings = host.settings
        self._own = own = host.settings.of(VolumeSettings)
        self._node_id = host.node.node_id
        self._ports: list[Port] = []
        node, clock, random, fetch = host.node, host.clock, host.random, host.extents.fetch
        await_origin = partial(host.write_through.of_volumes, own.timeout_s, follows_mode=own.waits_for_origin)
        self.service = VolumeService(
            node, own, clock, random, fetch, _open_trace(host), await_origin, host.replacement.require_current
        )
        uncached = VolumeCatalog(Backing(NodeStore(node, clock, random, 0, fetch), random, 0), clock)
        admin = VolumesAdmin(self.service, host.relay)
        super().__init__(self.service, admin=[admin], referrers={"volumes": partial(referrers, uncached)})

    async def listen(self, ports: Ports) -> Listening:
        """Serve each block protocol for which this node has an address."""
        me = self._settings.node(self._node_id)
        certificates = {
            key: peer_context(files, is_server=True, section=key) for key, files in self._own.certificates(me).items()
        }
        budget = DocumentBudget(self._settings.limits.documents_bytes_max, MEMORY_WAIT_S, sys.maxsize)
        for protocol, address in me.block_bind_addrs:
            self._ports.append(Port(self._handler(protocol, certificates.get("volumes.tls")), budget))
            await self._ports[-1].listen(address)
        return Listening(self._drain, certificates=certificates)

    async def _drain(self, drain_s: float) -> None:
        """Disconnect all clients. Then flush and detach their volumes, as far as the time allows."""
        for port in self._ports:
            await port.close()
        with suppress(TimeoutError):
            await asyncio.wait_for(self.service.gateway.close(), drain_s)

    def _handler(self, protocol: str, tls: TlsContext | None) -> Callable[[Connection], Awaitable[None]]:
        from impl.components.volumes.block.iscsi.target import IscsiServer  # lazy import: most nodes serve no volumes
        from impl.components.volumes.block.nbd.handshake import NbdServer
        from impl.components.volumes.block.nvme.target import NvmeServer

        gateway, own = self.service.gateway, self._own
        if protocol == "nbd":
            return NbdServer(gateway, tls, "nbd" in own.anonymous).serve
        portals = {
            node.node_id: Address(node.advertise_addr.host, address.port) if address.host in WILDCARDS else address
            for node in self._settings.nodes
            if (address := dict(node.block_bind_addrs).get(protocol))
        }
        return IscsiServer(gateway, own, portals).serve if protocol == "iscsi" else NvmeServer(gateway, portals).serve


def _open_trace(host: Host) -> SharedTrace | None:
    if (file := host.settings.of(VolumeSettings).trace_file) is None:
        return None
    try:
        return SharedTrace(host.disk.open_to_append(file).write, host.node.node_id)
    except OSError as error:
        raise ConfigError(f"volumes.trace_file is {file}: {error.strerror}; name a writable file") from None


COMPONENT: Final = VolumesComponent()
