"""The catalog: one register that lists all volumes. Spec: `catalog` of Sharing.tla, and `epoch` of Volume.tla.

It is a control register, so reading it costs no message, and every request to a volume does. That is how a former
writer stops serving reads, and how sizes, limits and permissions change under running clients.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Annotated, Final, TypeVar

import msgspec

from impl.base.environment import Clock
from impl.base.errors import ChecksumMismatch, NeverWritten, Overloaded
from impl.base.model import VOLUME_CATALOG
from impl.components.volumes.log.objects import Backing, Home, Ref, TaggedValue, VolumeObjects

TRIES_MAX: Final = 20
BACKOFF_S: Final = 0.02

Result = TypeVar("Result")
Rate = Annotated[int, msgspec.Meta(ge=0, le=2**50)]


class Qos(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Limits on a volume's requests at each node; 0 means none. An idle volume saves up `burst_s` seconds of each."""

    iops: Rate = 0
    bytes_per_s: Rate = 0
    burst_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 1.0


class VolumeHolder(msgspec.Struct, frozen=True):
    """The process that a volume is attached to."""

    node: str
    incarnation: int


class Reservations(msgspec.Struct, frozen=True, omit_defaults=True):
    """SCSI's persistent reservations: the key of each registered initiator port, and who holds which type (0: none)."""

    generation: int = 0
    keys: dict[str, int] = {}
    holder: str = ""
    type: int = 0


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The image of a volume after record `seq` of `journal`."""

    name: str
    root: Ref
    size_bytes: int
    created_ms: int
    journal: str
    seq: int


class Volume(msgspec.Struct, frozen=True, omit_defaults=True):
    """An entry of the catalog. `id` never changes; `epoch` rises whenever `holder` does, and fences the former one.

    `snapshots` names the object that lists them. `origin` is the snapshot that a clone shares bytes with. `hosts` are
    the clients that may open it; without any, all may. With `write_through`, NBD answers a write only once it is
    durable; if it is `resizable`, an NBD client may grow it.
    """

    name: str
    id: str
    home: Home
    size_bytes: int
    created_ms: int
    epoch: int = 0
    holder: VolumeHolder | None = None
    snapshots: str = ""
    origin: str = ""
    hosts: tuple[str, ...] = ()
    qos: Qos = Qos()
    write_through: bool = False
    resizable: bool = False
    reservations: Reservations = Reservations()


class Volumes(dict[str, Volume]):
    """All volumes, by name. Looking up another name raises NeverWritten."""

    def __missing__(self, name: str) -> Volume:
        raise NeverWritten(f"there is no volume {name[:80]!r}; `amberio volumes list` shows all")

    def edit(self, name: str, **fields: object) -> Volume:
        """Change fields of a volume, and return it."""
        self[name] = msgspec.structs.replace(self[name], **fields)
        return self[name]

    def hand_over(self, name: str, holder: VolumeHolder | None) -> Volume:
        """Begin a volume's next epoch (spec: Claim)."""
        return self.edit(name, holder=holder, epoch=self[name].epoch + 1)


class VolumeCatalog:
    """One node's access to the catalog."""

    def __init__(self, backing: Backing, clock: Clock) -> None:
        self.backing = backing
        self.clock = clock
        self._known: tuple[TaggedValue | None, Volumes] = None, Volumes()
        self._turn = asyncio.Lock()

    async def read(self) -> Volumes:
        """The volumes as they are now, linearizably. The result must not be changed."""
        return (await self._read())[1]

    async def read_with_revision(self) -> tuple[int, Volumes]:
        """The same after the number of changes so far."""
        return await self._read()

    async def change(self, edit: Callable[[Volumes], Awaitable[Result]]) -> Result:
        """Let `edit` change the volumes atomically, and return its result. Raises Overloaded, and what it raises.

        It is called again if anything else changed the catalog meanwhile. The collector does so before it deletes, so
        whatever `edit` has read or stored is still there when its change takes effect.
        """
        async with self._turn:
            for attempt in range(TRIES_MAX):
                revision, volumes = await self._read()
                edited = Volumes(volumes)
                try:
                    result = await edit(edited)
                except ChecksumMismatch:
                    if (await self._read())[0] == revision:
                        raise
                    continue
                value = TaggedValue(revision + 1, msgspec.json.encode(list(edited.values())))
                if await self.backing.store.put(VOLUME_CATALOG, value, expected=revision):
                    return result
                await self.clock.sleep(BACKOFF_S * attempt * self.backing.random.uniform())
        raise Overloaded("the catalog of volumes keeps changing; try again")

    async def snapshots(self, volume: Volume) -> dict[str, Snapshot]:
        """The snapshots of a volume by name, oldest first."""
        if not volume.snapshots:
            return {}
        body = await VolumeObjects(self.backing, volume.home).extent(volume.snapshots)
        return {each.name: each for each in msgspec.msgpack.decode(body, type=list[Snapshot])}

    async def snapshot(self, volume: Volume, name: str) -> Snapshot:
        """One snapshot. Raises NeverWritten."""
        found = (await self.snapshots(volume)).get(name)
        if found is None:
            raise NeverWritten(
                f"{volume.name} has no snapshot {name[:80]!r}; `amberio volumes snapshots list` shows all"
            )
        return found

    async def store_snapshots(self, volume: Volume, snapshots: dict[str, Snapshot]) -> str:
        """Store a list of snapshots, and return the value for `Volume.snapshots`."""
        body = msgspec.msgpack.encode(list(snapshots.values()))
        return await VolumeObjects(self.backing, volume.home).put(0, body) if snapshots else ""

    async def _read(self) -> tuple[int, Volumes]:
        known, volumes = self._known
        found = await self.backing.store.get(VOLUME_CATALOG, known)
        if found is None:
            return 0, Volumes()
        if found is not known:
            volumes = Volumes((each.name, each) for each in msgspec.json.decode(found.body, type=list[Volume]))
            self._known = found, volumes
        return found.tag, volumes
