"""The operations of the admin API on block volumes and their snapshots."""

from typing import Annotated, Final

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import Relay
from impl.base.concurrency import each
from impl.components.volumes.catalog import Qos, Snapshot, Volume
from impl.components.volumes.collector import Collected
from impl.components.volumes.log import cleaning
from impl.components.volumes.log.journal import Journal
from impl.components.volumes.log.objects import EMPTY, VolumeObjects
from impl.components.volumes.log.tree import ExtentMap
from impl.components.volumes.operations import Delta, DeltaPiece, apply_delta, check_delta, delta_of
from impl.components.volumes.service import VolumeService

_SNAPSHOT: Final = "/volumes/{volume}/snapshots/{snapshot}"
Host = Annotated[str, msgspec.Meta(pattern="^(anonymous$|(tls|chap|nvme):.)", max_length=256)]


class OfVolume(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of the block volume to which an operation applies."""

    volume: str


class VolumeAtNode(OfVolume, frozen=True):
    """The name of a volume, and the id of the node at which the operation runs."""

    node: str


class OfSnapshot(OfVolume, frozen=True):
    """The names of a volume and of the snapshot to which an operation applies."""

    snapshot: str


class NewVolume(OfVolume, frozen=True):
    """A request to create a volume. The size must be a multiple of 512 bytes."""

    size_bytes: int


class NewClone(OfSnapshot, frozen=True):
    """A request to create the new volume `name` from a snapshot of `volume`."""

    name: str


class VolumeChange(OfVolume, frozen=True):
    """A request to change a volume's size, limits, allowed hosts or options. Omitted fields keep their values.

    Each host is `tls:COMMON_NAME`, `chap:USER`, `nvme:HOST_NQN` or `anonymous`. An empty list allows all clients.
    """

    size_bytes: int | None = None
    qos: Qos | None = None
    hosts: Annotated[tuple[Host, ...], msgspec.Meta(max_length=64)] | None = None
    write_through: bool | None = None
    resizable: bool | None = None


class WantedDelta(OfSnapshot, frozen=True):
    """A request for a page of a snapshot's content, beginning at the byte offset `start`.

    If `since` names another snapshot, only the differences from that snapshot are returned.
    """

    since: str | None = None
    start: Annotated[int, msgspec.Meta(ge=0, le=2**62)] = 0


class NewPieces(OfVolume, frozen=True):
    """A request to write byte ranges to a volume. A piece without content is set to zeros."""

    pieces: list[DeltaPiece]


class VolumeView(msgspec.Struct, frozen=True):
    """A block volume, as the admin API reports it.

    `used_bytes` is the allocated space at the volume's last checkpoint, including space that it shares with snapshots
    and clones. `node` is the node to which the volume is attached, and `origin` is the snapshot of which it is a clone.
    Either may be null.
    """

    name: str
    id: str
    size_bytes: int
    used_bytes: int
    created_ms: int
    node: str | None
    origin: str | None
    snapshots: int
    hosts: tuple[str, ...]
    qos: Qos
    write_through: bool
    resizable: bool


class SnapshotView(msgspec.Struct, frozen=True):
    """A snapshot, as the admin API reports it. `used_bytes` includes space shared with other snapshots and volumes."""

    name: str
    size_bytes: int
    used_bytes: int
    created_ms: int


class VolumeTraffic(msgspec.Struct, frozen=True):
    """The statistics of one kind of request to a volume, such as reads.

    `requests`, `size_bytes` and `total_s` are the number, total size and total duration of the successful requests.
    `errors` is the number of failed requests.
    """

    requests: int
    size_bytes: int
    total_s: float
    errors: int


class VolumeStatistics(msgspec.Struct, frozen=True):
    """The requests that one node has served for a volume since it started, by kind, and the time spent throttled."""

    operations: dict[str, VolumeTraffic]
    throttled_s: float


class Moved(msgspec.Struct, frozen=True):
    """The result of compacting or flattening a volume: the number of bytes that were copied to new extents."""

    moved_bytes: int


class VolumesAdmin:
    """The admin API's operations on block volumes and their snapshots.

    An operation that writes to an attached volume must be sent to the node to which the volume is attached.
    """

    def __init__(self, service: VolumeService, relay: Relay) -> None:
        self._gateway = service.gateway
        self._catalog = service.gateway.catalog
        self._operations = service.operations
        self._collector = service.collector
        self._relay = relay

    @endpoint("GET", "/volumes", "ListVolumes")
    async def list_volumes(self) -> list[VolumeView]:
        """List all block volumes, sorted by name."""
        volumes = await self._catalog.read()
        return await each(self._view, [volumes[name] for name in sorted(volumes)])

    @endpoint("GET", "/volumes/{volume}", "GetVolume")
    async def get(self, params: OfVolume) -> VolumeView:
        """Show a volume's size, usage and options, and the node to which it is attached."""
        return await self._view(await self._volume(params))

    @endpoint("PUT", "/volumes/{volume}", "CreateVolume")
    async def create(self, params: NewVolume) -> VolumeView:
        """Create an empty volume, which reads as zeros and takes space only as it is written."""
        return await self._view(await self._operations.create(params.volume, params.size_bytes))

    @endpoint("POST", "/volumes/{volume}", "UpdateVolume")
    async def update(self, params: VolumeChange) -> VolumeView:
        """Grow a volume, or change its limits, hosts or options, also while it is in use."""
        fields = {name: value for name, value in msgspec.structs.asdict(params).items() if value is not None}
        return await self._view(await self._operations.configure(fields.pop("volume"), **fields))

    @endpoint("DELETE", "/volumes/{volume}", "DeleteVolume")
    async def delete(self, params: OfVolume) -> OfVolume:
        """Delete a volume that is not in use, and has no snapshots."""
        await self._operations.delete(params.volume)
        return params

    @endpoint("POST", "/nodes/{node}/volumes/{volume}/attach", "AttachVolume")
    async def attach(self, params: VolumeAtNode) -> VolumeView:
        """Attach a volume to a node, even if it is in use at another, whose clients lose their unflushed writes."""
        await self._gateway.attach(params.volume)
        return await self.get(params)

    @endpoint("POST", "/volumes/{volume}/detach", "DetachVolume")
    async def detach(self, params: OfVolume) -> VolumeView:
        """Detach a volume from its node, even if it is in use. Its clients lose their unflushed writes."""
        await self._gateway.detach(params.volume)
        return await self.get(params)

    @endpoint("POST", "/volumes/{volume}/flatten", "FlattenVolume")
    async def flatten(self, params: OfVolume) -> Moved:
        """Copy the next part of the data that a clone shares with its source. Repeat until `moved_bytes` is 0."""
        async with self._gateway.open(await self._gateway.find(params.volume, None)) as disk:
            moved_bytes = await cleaning.flatten(disk.writer)
        if not moved_bytes:
            await self._operations.configure(params.volume, origin="")
        return Moved(moved_bytes)

    @endpoint("POST", "/volumes/{volume}/compact", "CompactVolume")
    async def compact(self, params: OfVolume) -> Moved:
        """Move a volume's live data out of mostly overwritten or discarded extents, so that they can be deleted."""
        async with self._gateway.open(await self._gateway.find(params.volume, None)) as disk:
            return Moved(await self._gateway.compact(disk.volume, disk.writer))

    @endpoint("POST", "/volumes/{volume}/delta", "WriteVolume")
    async def write(self, params: NewPieces) -> OfVolume:
        """Write byte ranges to a volume, and respond once they are durable."""
        export = await self._gateway.find(params.volume, None)
        check_delta(export.volume, params.pieces)
        async with self._gateway.open(export) as disk:
            await apply_delta(disk, params.pieces)
        return OfVolume(params.volume)

    @endpoint("GET", "/volumes/{volume}/statistics", "GetVolumeStatistics")
    async def statistics(self, params: OfVolume) -> dict[str, VolumeStatistics]:
        """Show the statistics of the requests to a volume, for each node that responds."""
        await self._volume(params)
        return (await self._relay.call_all(self.statistics_at, lambda node: VolumeAtNode(params.volume, node)))[0]

    @endpoint("GET", "/nodes/{node}/volumes/{volume}/statistics", "GetNodeVolumeStatistics")
    async def statistics_at(self, params: VolumeAtNode) -> VolumeStatistics:
        """Show the statistics of the requests that one node has served for a volume since it started."""
        meter = self._gateway.meter_of(await self._volume(params))
        times = {kind: meter.times[kind] for kind in sorted({*meter.times, *meter.errors})}
        operations = {
            kind: VolumeTraffic(sum(of.buckets), meter.size_bytes[kind], of.total, meter.errors[kind])
            for kind, of in times.items()
        }
        return VolumeStatistics(operations, meter.throttled_s)

    @endpoint("DELETE", "/volume-garbage", "CollectVolumeGarbage")
    async def collect(self) -> Collected:
        """Delete the stored extents, maps and journals that no volume or snapshot needs any more."""
        return await self._collector.collect()

    @endpoint("GET", "/volumes/{volume}/snapshots", "ListSnapshots")
    async def list_snapshots(self, params: OfVolume) -> list[SnapshotView]:
        """List the snapshots of a volume, oldest first."""
        return list(map(_shown, (await self._catalog.snapshots(await self._volume(params))).values()))

    @endpoint("GET", _SNAPSHOT, "GetSnapshot")
    async def get_snapshot(self, params: OfSnapshot) -> SnapshotView:
        """Show a snapshot's size, usage and creation time."""
        return _shown(await self._catalog.snapshot(await self._volume(params), params.snapshot))

    @endpoint("PUT", _SNAPSHOT, "CreateSnapshot")
    async def create_snapshot(self, params: OfSnapshot) -> SnapshotView:
        """Take a point-in-time snapshot of a volume."""
        return _shown(await self._operations.snapshot(params.volume, params.snapshot))

    @endpoint("DELETE", _SNAPSHOT, "DeleteSnapshot")
    async def delete_snapshot(self, params: OfSnapshot) -> OfSnapshot:
        """Delete a snapshot; its clones stay."""
        await self._operations.delete_snapshot(params.volume, params.snapshot)
        return params

    @endpoint("POST", _SNAPSHOT + "/clone", "CloneSnapshot")
    async def clone(self, params: NewClone) -> VolumeView:
        """Create a writable volume whose initial content is that of a snapshot."""
        return await self._view(await self._operations.clone(params.volume, params.snapshot, params.name))

    @endpoint("POST", _SNAPSHOT + "/rollback", "RollBackVolume")
    async def roll_back(self, params: OfSnapshot) -> VolumeView:
        """Replace a volume's content with that of one of its snapshots. The volume must not be in use."""
        return await self._view(await self._operations.roll_back(params.volume, params.snapshot))

    @endpoint("GET", _SNAPSHOT + "/delta", "ReadSnapshot")  # not Get…, which read-only administrators may all call
    async def read(self, params: WantedDelta) -> Delta:
        """Read one page of a snapshot's content, or of its differences from another snapshot."""
        volume = await self._volume(params)
        snapshot = await self._catalog.snapshot(volume, params.snapshot)
        since = EMPTY if params.since is None else (await self._catalog.snapshot(volume, params.since)).root
        return await delta_of(
            ExtentMap(VolumeObjects(self._catalog.backing, volume.home)), since, snapshot, params.start
        )

    async def _volume(self, params: OfVolume) -> Volume:
        return (await self._catalog.read())[params.volume]

    async def _view(self, volume: Volume) -> VolumeView:
        return VolumeView(
            name=volume.name,
            id=volume.id,
            size_bytes=volume.size_bytes,
            used_bytes=(await Journal(self._catalog.backing, volume.home).last()).root.used_bytes,
            created_ms=volume.created_ms,
            node=volume.holder.node if volume.holder and self._gateway.is_used(volume) else None,
            origin=volume.origin or None,
            snapshots=len(await self._catalog.snapshots(volume)),
            hosts=volume.hosts,
            qos=volume.qos,
            write_through=volume.write_through,
            resizable=volume.resizable,
        )


def _shown(snapshot: Snapshot) -> SnapshotView:
    return SnapshotView(snapshot.name, snapshot.size_bytes, snapshot.root.used_bytes, snapshot.created_ms)
