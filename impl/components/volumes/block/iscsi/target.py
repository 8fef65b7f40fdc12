"""iSCSI targets: their names, discovery, and the lifecycle of a session."""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager
from typing import Final

from impl.base.errors import AmberioError, NeverWritten
from impl.components.volumes.block.iscsi.login import PORTAL_GROUP, Login, LoginRefused, Status
from impl.components.volumes.block.iscsi.session import IscsiSession
from impl.components.volumes.block.iscsi.wire import Link, render_keys
from impl.components.volumes.block.scsi.task import Nexus, Unit
from impl.components.volumes.block.serving import HANDSHAKE_S, Connection
from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.errors import VolumeDenied
from impl.components.volumes.gateway import Gateway
from impl.components.volumes.settings import VolumeSettings
from impl.config.schema import Address

PREFIX: Final = "iqn.2026-12.io.amberio:"
"""The prefix of every iSCSI target name, which is followed by `VOLUME` or `VOLUME:SNAPSHOT`."""
_STATUSES: Final[dict[type, Status]] = {NeverWritten: Status.NOT_FOUND, VolumeDenied: Status.FORBIDDEN}


class IscsiServer:
    """The iSCSI server of a node, which offers each volume as a target.

    `portals` maps node ids to their iSCSI addresses. A login to a writable volume that is attached to another node is
    redirected to that node's address.
    """

    def __init__(self, gateway: Gateway, settings: VolumeSettings, portals: Mapping[str, Address]) -> None:
        self._gateway = gateway
        self._settings = settings
        self._portals = portals
        self._units: dict[bytes, Unit] = {}

    async def serve(self, connection: Connection) -> None:
        """Serve one iSCSI connection, from its login until the initiator logs out or disconnects."""
        link = Link(connection)
        login = Login(link, self._settings, self._gateway.catalog.backing.random)
        nexus: Nexus | None = None

        async def admit() -> None:
            nonlocal nexus
            if login.declared["SessionType"] != "Discovery":
                nexus = opened.enter_context(self._joined(login.port, await self._open(login, opened), connection))
                connection.logged_in()

        async def targets(wanted: str) -> bytes:
            names = [PREFIX + volume.name for volume in await self._gateway.visible(login.client)]
            chosen = [name for name in names if (wanted or login.declared["TargetName"]) in ("All", name)]
            address = ("TargetAddress", f"{connection.local},{PORTAL_GROUP}")
            return b"".join(render_keys((("TargetName", name), address)) for name in chosen)

        async with AsyncExitStack() as opened:
            async with asyncio.timeout(HANDSHAKE_S):
                await login.run(admit)
            await IscsiSession(link, nexus, targets).run()

    async def _open(self, login: Login, opened: AsyncExitStack) -> VolumeDevice:
        target = login.declared["TargetName"]
        if not target.startswith(PREFIX):
            raise LoginRefused(Status.NOT_FOUND, f"the target is {target[:80]!r}; use {PREFIX}VOLUME")
        try:
            export = await self._gateway.find(target.removeprefix(PREFIX).replace(":", "@"), login.client)
            holder = export.volume.holder
            portal = holder and self._portals.get(holder.node)
            if portal and not export.is_read_only and self._gateway.is_elsewhere(export.volume):
                raise LoginRefused(Status.MOVED, f"{target} is at {portal}", TargetAddress=f"{portal},{PORTAL_GROUP}")
            return await opened.enter_async_context(self._gateway.open(export))
        except AmberioError as error:
            raise LoginRefused(_STATUSES.get(type(error), Status.UNAVAILABLE), str(error)) from None

    @contextmanager
    def _joined(self, port: str, disk: VolumeDevice, connection: Connection) -> Iterator[Nexus]:
        """Register an initiator port with a disk for the duration of the context, and yield their nexus.

        An older session of the same port is disconnected (session reinstatement).
        """
        unit = self._units.setdefault(disk.uid, Unit())
        if port in unit.nexuses:
            unit.nexuses[port].disconnect()
        nexus = unit.nexuses[port] = Nexus(port, unit, disk, disk.size_bytes, connection.abort, connection.close)
        try:
            yield nexus
        finally:
            connection.abort()
            if unit.reserved_by == port:
                unit.reserved_by = ""
            if unit.nexuses.get(port) is nexus:
                del unit.nexuses[port]
                if not unit.nexuses:
                    del self._units[disk.uid]
