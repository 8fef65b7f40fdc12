"""Operations on volumes and snapshots. Each is one atomic change of the catalog, and works from any node.

Spec: Sharing.tla. All raise NeverWritten for a name that does not exist, and the errors of `Catalog.change`.

Export, import and backup consist of *deltas*: the difference between two images of a volume, in pieces.
"""

import re
from typing import Final

import msgspec

from impl.base.errors import InvalidArgument
from impl.components.volumes.catalog import Snapshot, Volume, Volumes
from impl.components.volumes.disk import VolumeDevice, check_range
from impl.components.volumes.errors import VolumeConflict
from impl.components.volumes.gateway import LIVE, Gateway
from impl.components.volumes.log.journal import SAMPLED_BYTES, SECTOR_BYTES, Journal, JournalRecord, sampled
from impl.components.volumes.log.objects import EMPTY, Home, Ref, VolumeLayout
from impl.components.volumes.log.runs import alternating
from impl.components.volumes.log.tree import ExtentMap

NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,62}")
"""What iSCSI allows in the name of a target."""
VOLUMES_MAX: Final = 1000
SNAPSHOTS_MAX: Final = 10_000
"""Of each volume."""


class Operations:
    """The operations, as one node runs them."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._catalog = gateway.catalog
        self._backing = gateway.catalog.backing

    async def create(self, name: str, size_bytes: int, layout: VolumeLayout | None = None) -> Volume:
        """Create a volume of zeros, which takes no space."""
        home = Home(self._backing.new_id(), "", layout or VolumeLayout())
        _check_size(size_bytes, SECTOR_BYTES, home.layout)
        return await self._catalog.change(lambda volumes: self._add(volumes, name, size_bytes, home, EMPTY))

    async def clone(self, source: str, snapshot: str, name: str) -> Volume:
        """Create a volume that starts as a snapshot, and admits the same hosts. It outlives the snapshot."""

        async def edit(volumes: Volumes) -> Volume:
            parent = volumes[source]
            found = await self._catalog.snapshot(parent, snapshot)
            await self._add(volumes, name, found.size_bytes, parent.home, found.root)
            return volumes.edit(name, origin=f"{source}@{snapshot}", hosts=parent.hosts)

        return await self._catalog.change(edit)

    async def configure(self, name: str, **fields: object) -> Volume:
        """Change settings of a volume. They apply to every request that begins afterwards; the size can only grow."""

        async def edit(volumes: Volumes) -> Volume:
            old, new = volumes[name], volumes.edit(name, **fields)
            _check_size(new.size_bytes, old.size_bytes, new.home.layout)
            return new

        return await self._catalog.change(edit)

    async def delete(self, name: str) -> None:
        """Delete a volume. Raises VolumeConflict if it is in use or has snapshots."""

        async def edit(volumes: Volumes) -> None:
            self._gateway.require_unused(volumes[name])
            if volumes.pop(name).snapshots:
                raise VolumeConflict(f"{name} has snapshots; delete them first")

        await self._gateway.await_unused(name)
        await self._catalog.change(edit)

    async def snapshot(self, volume: str, name: str) -> Snapshot:
        """Take a point-in-time snapshot, with at least all writes that were flushed before this call."""
        _check_name(name)
        if name == LIVE:
            raise InvalidArgument(f"{volume}@{LIVE} stands for the volume itself; choose another name")

        async def edit(volumes: Volumes) -> Snapshot:
            snapshots = await self._catalog.snapshots(volumes[volume])
            if name in snapshots:
                raise VolumeConflict(f"{volume}@{name} already exists; choose another name")
            if len(snapshots) >= SNAPSHOTS_MAX:
                raise VolumeConflict(f"{volume} has {SNAPSHOTS_MAX} snapshots, which is the limit; delete some")
            snapshots[name] = await self._capture(volumes[volume], name)
            volumes.edit(volume, snapshots=await self._catalog.store_snapshots(volumes[volume], snapshots))
            return snapshots[name]

        return await self._catalog.change(edit)

    async def delete_snapshot(self, volume: str, name: str) -> None:
        """Delete a snapshot. Its clones are not affected."""

        async def edit(volumes: Volumes) -> None:
            await self._catalog.snapshot(volumes[volume], name)
            snapshots = await self._catalog.snapshots(volumes[volume])
            del snapshots[name]
            volumes.edit(volume, snapshots=await self._catalog.store_snapshots(volumes[volume], snapshots))

        await self._catalog.change(edit)

    async def roll_back(self, name: str, snapshot: str) -> Volume:
        """Give a volume the content of a snapshot; its size and all snapshots stay. Raises VolumeConflict if in use."""

        async def edit(volumes: Volumes) -> Volume:
            self._gateway.require_unused(volumes[name])
            found = await self._catalog.snapshot(volumes[name], snapshot)
            volumes.edit(name, home=await self._new_journal(volumes[name].home, found.root))
            return volumes.hand_over(name, None)

        await self._gateway.await_unused(name)
        return await self._catalog.change(edit)

    async def _add(self, volumes: Volumes, name: str, size_bytes: int, beside: Home, root: Ref) -> Volume:
        _check_name(name)
        if name in volumes:
            raise VolumeConflict(f"the volume {name} already exists; choose another name")
        if len(volumes) >= VOLUMES_MAX:
            raise VolumeConflict(f"there are {VOLUMES_MAX} volumes, which is the limit; delete some")
        home = await self._new_journal(beside, root)
        volumes[name] = Volume(name, self._backing.random.token(), home, size_bytes, self._catalog.clock.now_ms())
        return volumes[name]

    async def _new_journal(self, beside: Home, root: Ref) -> Home:
        """Start a journal in the same family, with this image (spec: Create)."""
        journal = Journal(self._backing, msgspec.structs.replace(beside, journal=self._backing.new_id()))
        journal.trace.emit("Create", slots=beside.layout.slots, values=await _sampled(journal, root))
        await journal.append(JournalRecord(1, 0, 0, root))
        return journal.home

    async def _capture(self, volume: Volume, name: str) -> Snapshot:
        """Make a checkpoint without involving the writer (spec: BeginRead, Respond)."""
        journal, request = Journal(self._backing, volume.home), self._backing.new_id()
        journal.trace.emit("BeginRead", request=request)
        await journal.load()
        root = await journal.tree.fold(journal.root, journal.tail, journal.seq)
        journal.trace.emit("Respond", request=request, number=journal.seq, values=await _sampled(journal, root))
        return Snapshot(name, root, volume.size_bytes, self._catalog.clock.now_ms(), volume.home.journal, journal.seq)


async def _sampled(journal: Journal, root: Ref) -> list[int]:
    """For the trace: what a stored map really holds."""
    if not journal.trace.is_on:
        return []
    return sampled(journal.trace, 0, SAMPLED_BYTES, await journal.tree.read(root, 0, SAMPLED_BYTES))


def _check_name(name: str) -> None:
    if not NAME.fullmatch(name):
        raise InvalidArgument(f"the name is {name[:80]!r}; use 1 to 63 lower-case letters, digits, '.' or '-'")


def _check_size(size_bytes: int, least_bytes: int, layout: VolumeLayout) -> None:
    most_bytes = layout.span_bytes(layout.height)
    if size_bytes % SECTOR_BYTES or not least_bytes <= size_bytes <= most_bytes:
        raise InvalidArgument(
            f"the size is {size_bytes} bytes; use a multiple of {SECTOR_BYTES} from {least_bytes} to {most_bytes}: "
            "a volume never shrinks"
        )


CONTENT_BYTES_MAX: Final = 512 * 1024
"""With this much content, a delta fits into a request of the admin API."""
PIECES_MAX: Final = 1024


class DeltaPiece(msgspec.Struct, frozen=True):
    """The bytes [start, end) of a volume; without content, they are zeros."""

    start: int
    end: int
    content: bytes = b""


class Delta(msgspec.Struct, frozen=True):
    """Pieces in ascending order. `next_start` is where the following delta begins; None after the last."""

    pieces: list[DeltaPiece]
    next_start: int | None = None


async def delta_of(tree: ExtentMap, since: Ref, snapshot: Snapshot, start: int) -> Delta:
    """The first changes, from `start` on, that turn the image `since` into the snapshot."""
    pieces: list[DeltaPiece] = []
    left_bytes = CONTENT_BYTES_MAX
    async for changed in tree.differences(since, snapshot.root, start, snapshot.size_bytes):
        mapped = [(run.start, run.end) for run in await tree.runs(snapshot.root, *changed)]
        for low, high, is_mapped in alternating(mapped, *changed):
            end = min(high, low + left_bytes) if is_mapped else high
            pieces.append(DeltaPiece(low, end, await tree.read(snapshot.root, low, end) if is_mapped else b""))
            left_bytes -= len(pieces[-1].content)
            if not left_bytes or len(pieces) == PIECES_MAX:
                return Delta(pieces, end)
    return Delta(pieces)


def check_delta(volume: Volume, pieces: list[DeltaPiece]) -> None:
    """Raises InvalidArgument or RangeNotSatisfiable if any piece does not fit the volume, or its content."""
    for piece in pieces:
        if len(piece.content) not in (0, piece.end - piece.start):
            raise InvalidArgument(f"the piece from {piece.start} to {piece.end} has {len(piece.content)} bytes")
        check_range((piece.start, piece.end), volume.name, volume.size_bytes)


async def apply_delta(disk: VolumeDevice, pieces: list[DeltaPiece]) -> None:
    """Write pieces that `check_delta` has accepted, and flush."""
    for piece in pieces:
        await (disk.write(piece.start, piece.content) if piece.content else disk.discard(piece.start, piece.end))
    await disk.flush()
