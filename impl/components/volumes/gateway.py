"""Attaches volumes to this node while clients use them, and maintains them meanwhile. Spec: Claim of Volume.tla.

A node takes a volume over by itself only if the holder seems dead. That guess decides who gets to write, and no promise
depends on it: the new epoch stops the former holder's reads, and the journal stops its writes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Final

import structlog

from impl.base.errors import AmberioError
from impl.components.volumes.catalog import Volume, VolumeCatalog, VolumeHolder, Volumes
from impl.components.volumes.disk import Export, VolumeDevice, VolumeMeter, admits
from impl.components.volumes.errors import VolumeConflict, VolumeDenied
from impl.components.volumes.log import cleaning
from impl.components.volumes.log.journal import Journal
from impl.components.volumes.log.objects import MIB
from impl.components.volumes.log.writer import VolumeWriter

LIVE: Final = "live"
"""The reserved snapshot name in `NAME@live`, a read-only export of a volume's current content from any node."""
MAINTAIN_EVERY_S: Final = 0.5
LINGER_S: Final = 1.0
"""The time for which a volume stays attached after its last client has left."""
RESERVED_S: Final = 60.0
"""The time for which a volume that an operator has attached stays attached without a client."""
WAIT_S: Final = 5.0
"""The longest time that a client waits for another node to release a volume, or to be found dead."""
POLL_S: Final = 0.1
QUIET_S: Final = 5.0
"""The time without writes after which a volume gets a checkpoint."""
COMPACT_BYTES_MIN: Final = 64 * MIB
"""The minimum amount of changed data that triggers a compaction. A quarter of the used space must also have changed."""

log = structlog.get_logger(__name__)


@dataclass
class _Attachment:
    """The state of a volume that is attached, or being attached, to this node.

    If `is_claimed` is true, the catalog may name this node as the holder, even if there is no writer.
    """

    name: str
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    writer: VolumeWriter | None = None
    is_claimed: bool = False
    clients: int = 0
    kept_until_s: float = 0.0
    maintenance: asyncio.Task[None] | None = None
    changed: tuple[int, float] = (0, 0.0)
    """The writer's `changed_bytes`, and the monotonic time at which that value was first seen."""
    compacted_bytes: int = 0


class Gateway:
    """Opens volumes for the clients of the node `me`, and keeps each writable volume attached while it is in use.

    `is_alive` estimates whether the process to which a volume is attached is still running.
    """

    def __init__(self, catalog: VolumeCatalog, me: VolumeHolder, is_alive: Callable[[VolumeHolder], bool]) -> None:
        self.catalog = catalog
        self.me = me
        self.meters: dict[str, VolumeMeter] = {}
        self._is_alive = is_alive
        self._clock = catalog.clock
        self._attachments: dict[str, _Attachment] = {}

    @property
    def attached(self) -> int:
        """The number of volumes that are attached to this node and have a working writer."""
        return sum(each.writer is not None and not each.writer.failure for each in self._attachments.values())

    def meter_of(self, volume: Volume) -> VolumeMeter:
        """Return a volume's statistics and rate limiter, or a new empty one if this node has not served the volume.

        The meter of an earlier volume with the same name is not reused.
        """
        meter = self.meters.get(volume.name)
        return meter if meter and meter.volume_id == volume.id else VolumeMeter(self._clock, volume.id)

    async def visible(self, client: str | None) -> list[Volume]:
        """Return the volumes that a client may open. None stands for an administrator, who may open all."""
        return [volume for volume in (await self.catalog.read_for(client)).values() if admits(volume, client)]

    async def find(self, name: str, client: str | None) -> Export:
        """Resolve `VOLUME`, `VOLUME@SNAPSHOT` or `VOLUME@live` for a client, or for an administrator if it is None.

        Only the first form is writable.

        Raises:
            NeverWritten: The volume or snapshot does not exist.
            VolumeDenied: The client is not among the volume's hosts.
        """
        name, at, snapshot = name.partition("@")
        volumes = await self.catalog.read_for(client)
        for deleted in self.meters.keys() - volumes.keys():
            del self.meters[deleted]
        if not admits(volumes[name], client):
            raise VolumeDenied(f"{client} is not among the hosts of {name}; add it with `amberio volumes allow`")
        found = await self.catalog.snapshot(volumes[name], snapshot) if at and snapshot != LIVE else None
        return Export(volumes[name], client, bool(at), found)

    @contextlib.asynccontextmanager
    async def open(self, export: Export, wait_s: float = WAIT_S) -> AsyncIterator[VolumeDevice]:
        """Open a volume or snapshot, and yield its device. A writable volume is first attached to this node.

        Raises VolumeConflict if a writable volume is still attached to another live node after `wait_s` seconds.
        """
        volume, backing = export.volume, self.catalog.backing
        meter = self.meters[volume.name] = self.meter_of(volume)
        if export.snapshot is not None:
            yield VolumeDevice(self.catalog, export, Journal(backing, volume.home, export.snapshot.root), meter)
        elif export.is_read_only:
            journal = Journal(backing, volume.home)
            await journal.load()
            yield VolumeDevice(self.catalog, export, journal, meter)
        else:
            await self._wait(volume.name, self.is_elsewhere, wait_s)
            async with self._held(volume.name, LINGER_S, is_forced=False) as writer:
                yield VolumeDevice(self.catalog, export, writer, meter)

    async def attach(self, name: str) -> None:
        """Attach a volume to this node by force, and keep it for RESERVED_S seconds even without a client.

        Clients at the volume's former node lose their unflushed writes.
        """
        async with self._held(name, RESERVED_S, is_forced=True):
            return

    async def detach(self, name: str) -> None:
        """Detach a volume from its node, whose clients lose their unflushed writes."""

        async def edit(volumes: Volumes) -> None:
            volumes.hand_over(name, None)

        await self.catalog.change(edit)

    def is_elsewhere(self, volume: Volume) -> bool:
        """Return whether the volume is attached to another node that appears to be alive."""
        return volume.holder is not None and volume.holder.node != self.me.node and self._is_alive(volume.holder)

    def is_used(self, volume: Volume) -> bool:
        """Return whether the volume is attached to this node, or to another node that appears to be alive."""
        return volume.holder == self.me or self.is_elsewhere(volume)

    async def await_unused(self, name: str) -> None:
        """Wait until a volume is not attached to any live node, detaching it from this node if it has no clients.

        Raises VolumeConflict if the volume is still attached after WAIT_S seconds.
        """
        if name in self._attachments:
            await self._release(self._attachments[name])
        await self._wait(name, self.is_used, WAIT_S)

    def require_unused(self, volume: Volume) -> None:
        """Raise VolumeConflict if the volume is attached to a node that appears to be alive."""
        if self.is_used(volume):
            raise _in_use(volume)

    async def compact(self, volume: Volume, writer: VolumeWriter) -> int:
        """Move a volume's live data out of its mostly unused extents, and return the number of bytes moved.

        Extents that a snapshot may share are left alone.
        """
        snapshots = (await self.catalog.snapshots(volume)).values()
        shared = [snapshot.seq for snapshot in snapshots if snapshot.journal == volume.home.journal]
        return await cleaning.compact(writer, max(shared, default=0))

    async def maintain(self) -> None:
        """Start the due flush, checkpoint, compaction or detachment of each attached volume. Call this periodically.

        The work runs in the background, so that one volume cannot delay the others.
        """
        for attachment in list(self._attachments.values()):
            if attachment.writer is not None:
                attachment.writer.begin_flush()
            if attachment.maintenance is not None and not attachment.maintenance.done():
                continue
            if attachment.clients or attachment.is_claimed:
                attachment.maintenance = asyncio.create_task(self._maintain(attachment))
            else:
                del self._attachments[attachment.name]

    async def close(self) -> None:
        """Flush and detach all volumes of this node. Call this after their clients have been disconnected."""
        attachments = list(self._attachments.values())
        for attachment in attachments:
            attachment.kept_until_s = 0.0
            if attachment.maintenance is not None:
                attachment.maintenance.cancel()
        await asyncio.gather(*map(self._maintain, attachments))

    async def _wait(self, name: str, is_busy: Callable[[Volume], bool], wait_s: float) -> None:
        end_s = self._clock.monotonic_s() + wait_s
        while is_busy(volume := (await self.catalog.read())[name]):
            if self._clock.monotonic_s() >= end_s:
                raise _in_use(volume)
            await self._clock.sleep(POLL_S)

    @contextlib.asynccontextmanager
    async def _held(self, name: str, linger_s: float, *, is_forced: bool) -> AsyncIterator[VolumeWriter]:
        attachment = self._attachments.setdefault(name, _Attachment(name))
        attachment.clients += 1
        try:
            async with attachment.turn:
                writer = await self._writer(attachment, is_forced)
            yield writer
        finally:
            attachment.clients -= 1
            attachment.kept_until_s = self._clock.monotonic_s() + linger_s

    async def _writer(self, attachment: _Attachment, is_forced: bool) -> VolumeWriter:
        """Return the volume's writer at this node, claiming the volume for a new writer if there is no valid one."""
        name = attachment.name

        async def claim(volumes: Volumes) -> Volume:
            if self.is_elsewhere(volumes[name]) and not is_forced:
                raise _in_use(volumes[name])
            attachment.is_claimed = True
            return volumes.hand_over(name, self.me)

        if (old := attachment.writer) is not None:
            volume = (await self.catalog.read())[name]
            if not old.failure and (volume.epoch, volume.home) == (old.epoch, old.journal.home):
                return old
            old.fail(f"{name} was detached from this node")
        volume = await self.catalog.change(claim)
        writer = VolumeWriter(Journal(self.catalog.backing, volume.home), volume.epoch)
        writer.journal.trace.emit("Claim", epoch=volume.epoch)
        await writer.take_over()
        log.info("attached", volume=name, epoch=volume.epoch)
        attachment.writer, attachment.compacted_bytes = writer, 0
        return writer

    async def _maintain(self, attachment: _Attachment) -> None:
        try:
            if not attachment.clients and self._clock.monotonic_s() >= attachment.kept_until_s:
                await self._release(attachment)
            elif attachment.writer is not None and not attachment.writer.failure:
                await self._tidy(attachment, attachment.writer)
        except AmberioError as error:  # the next pass tries again
            log.warning("the maintenance of a volume failed", volume=attachment.name, reason=str(error))

    async def _tidy(self, attachment: _Attachment, writer: VolumeWriter) -> None:
        now_s, changed_bytes = self._clock.monotonic_s(), writer.changed_bytes
        if changed_bytes != attachment.changed[0]:
            attachment.changed = changed_bytes, now_s
        if changed_bytes - attachment.compacted_bytes >= max(COMPACT_BYTES_MIN, writer.journal.root.used_bytes // 4):
            attachment.compacted_bytes = changed_bytes
            await self.compact((await self.catalog.read())[attachment.name], writer)
        elif writer.journal.tail and now_s - attachment.changed[1] >= QUIET_S:
            await writer.checkpoint()

    async def _release(self, attachment: _Attachment) -> None:
        """Detach a volume, unless it has clients."""
        name = attachment.name

        async def give_up(volumes: Volumes) -> None:
            if name in volumes and volumes[name].holder == self.me:
                volumes.hand_over(name, None)

        async with attachment.turn:
            if attachment.clients or not attachment.is_claimed:
                return
            if (writer := attachment.writer) is not None:
                try:
                    await writer.flush()
                    if writer.journal.tail:
                        await writer.checkpoint()
                except AmberioError as error:
                    log.warning("detached without a checkpoint", volume=name, reason=str(error))
                writer.fail(f"{name} was detached from this node")
            await self.catalog.change(give_up)
            attachment.writer, attachment.is_claimed = None, False


def _in_use(volume: Volume) -> VolumeConflict:
    assert volume.holder is not None
    return VolumeConflict(
        f"{volume.name} is attached to {volume.holder.node}; use that node, disconnect its clients, or run "
        f"`amberio volumes detach {volume.name}`"
    )
