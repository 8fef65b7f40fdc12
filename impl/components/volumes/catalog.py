"""The volume catalog, one register that lists all volumes. Spec: `catalog` of Sharing.tla, `epoch` of Volume.tla.

Every request to a volume reads the catalog, which costs no message because it is a control register. That read stops a
former writer from serving reads, and lets sizes, limits and permissions change while clients are running.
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
AwaitOrigin = Callable[[], Awaitable[None]]
Rate = Annotated[int, msgspec.Meta(ge=0, le=2**50)]


class Qos(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The rate limits of a volume at each node, in requests and bytes per second. A limit of 0 means unlimited.

    An idle volume accumulates credit for up to `burst_s` seconds at each rate.
    """

    iops: Rate = 0
    bytes_per_s: Rate = 0
    burst_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 1.0


class VolumeHolder(msgspec.Struct, frozen=True):
    """The node to which a volume is attached, and the incarnation (the run) of that node's process."""

    node: str
    incarnation: int


class Reservations(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of a volume's SCSI persistent reservations.

    Attributes:
        keys: The reservation key of each registered initiator port, by port name.
        holder: The port that holds the reservation, or "" if there is none or all registered ports hold it.
        type: The SCSI reservation type, or 0 if the volume is not reserved.
    """

    generation: int = 0
    keys: dict[str, int] = {}
    holder: str = ""
    type: int = 0


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """An immutable image of a volume, as of the record `seq` of the journal `journal`. `root` is its extent map."""

    name: str
    root: Ref
    size_bytes: int
    created_ms: int
    journal: str
    seq: int


class Volume(msgspec.Struct, frozen=True, omit_defaults=True):
    """The catalog's entry for one block volume.

    Attributes:
        id: A random id that never changes.
        epoch: A counter that increases whenever `holder` changes, and so fences the former holder.
        holder: The node process to which the volume is attached, or None.
        snapshots: The name of the object that lists the snapshots, or "" if there are none.
        origin: The VOLUME@SNAPSHOT with which a clone shares data, or "".
        hosts: The clients that may open the volume. If there are none, all clients may.
        write_through: Whether NBD acknowledges a write only once it is durable. Releases before 1.5 stored this field
            only if it was true, so their volumes all write through.
        resizable: Whether an NBD client may grow the volume.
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
    write_through: bool = True
    resizable: bool = False
    reservations: Reservations = Reservations()


class Volumes(dict[str, Volume]):
    """The entries of all volumes, by name. Looking up a missing name raises NeverWritten instead of KeyError."""

    def __missing__(self, name: str) -> Volume:
        raise NeverWritten(f"there is no volume {name[:80]!r}; `amberio volumes list` shows all")

    def edit(self, name: str, **fields: object) -> Volume:
        """Replace fields of a volume's entry in this dictionary, and return the new entry."""
        self[name] = msgspec.structs.replace(self[name], **fields)
        return self[name]

    def hand_over(self, name: str, holder: VolumeHolder | None) -> Volume:
        """Assign a volume to `holder`, or to no node if that is None, and return the new entry.

        The volume's epoch is incremented, which fences the former holder (`Claim` in Volume.tla).
        """
        return self.edit(name, holder=holder, epoch=self[name].epoch + 1)


async def without_origin() -> None:
    """Return at once, as the `AwaitOrigin` of volumes that are saved at no origin."""


class VolumeCatalog:
    """Reads and atomically changes the cluster's list of volumes, and the lists of their snapshots.

    `await_origin` must be awaited before a change is acknowledged as durable. It waits until a write-through origin has
    all earlier changes of volumes, and raises OutcomeUnknown if that takes too long. `require_current_site` raises
    Fenced if a recovery has replaced the site.
    """

    def __init__(
        self,
        backing: Backing,
        clock: Clock,
        await_origin: AwaitOrigin = without_origin,
        require_current_site: AwaitOrigin = without_origin,
    ) -> None:
        self._require_current_site = require_current_site
        self.await_origin = await_origin
        self.backing = backing
        self.clock = clock
        self._known: tuple[TaggedValue | None, Volumes] = None, Volumes()
        self._turn = asyncio.Lock()

    async def read(self) -> Volumes:
        """Return the current entries of all volumes, read linearizably. The caller must not modify the result."""
        return (await self._read())[1]

    async def read_for(self, client: str | None) -> Volumes:
        """Return the result of `read` for a request of a host, or of an administrator if `client` is None.

        Raises Fenced for a host if the site has been replaced.
        """
        if client is not None:
            await self._require_current_site()
        return await self.read()

    async def read_with_revision(self) -> tuple[int, Volumes]:
        """Return the catalog's revision (its number of changes so far) and its volumes, which must not be modified."""
        return await self._read()

    async def change(self, edit: Callable[[Volumes], Awaitable[Result]]) -> Result:
        """Let `edit` modify a copy of the volumes in place, store the copy atomically, and return `edit`'s result.

        `edit` is called again if the catalog has changed meanwhile. The garbage collector changes the catalog before it
        deletes anything, so the objects that `edit` has read or stored still exist when its change takes effect. Errors
        of `edit` are passed on.

        Raises:
            Overloaded: Every attempt conflicted with another change.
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
        """Return the snapshots of a volume, keyed by name, oldest first."""
        if not volume.snapshots:
            return {}
        body = await VolumeObjects(self.backing, volume.home).extent(volume.snapshots)
        return {each.name: each for each in msgspec.msgpack.decode(body, type=list[Snapshot])}

    async def snapshot(self, volume: Volume, name: str) -> Snapshot:
        """Return the volume's snapshot with this name. Raises NeverWritten if there is none."""
        found = (await self.snapshots(volume)).get(name)
        if found is None:
            raise NeverWritten(
                f"{volume.name} has no snapshot {name[:80]!r}; `amberio volumes snapshots list` shows all"
            )
        return found

    async def store_snapshots(self, volume: Volume, snapshots: dict[str, Snapshot]) -> str:
        """Store a list of snapshots as a new object, and return its name for `Volume.snapshots` ("" if it is empty)."""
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
