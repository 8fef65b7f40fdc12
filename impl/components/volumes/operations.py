"""Operations on volumes and snapshots. Each is one atomic change of the catalog, and works from any node.

The specification is Sharing.tla. Export, import and backup transfer *deltas*: the differences between two images of a
volume, in pieces.
"""

import re
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from impl.base.errors import InvalidArgument
from impl.components.volumes.catalog import Result, Snapshot, Volume, Volumes
from impl.components.volumes.disk import VolumeDevice, check_range
from impl.components.volumes.errors import VolumeConflict
from impl.components.volumes.gateway import LIVE, Gateway
from impl.components.volumes.log.journal import SAMPLED_BYTES, SECTOR_BYTES, Journal, JournalRecord, sampled
from impl.components.volumes.log.objects import EMPTY, Home, Ref, VolumeLayout
from impl.components.volumes.log.runs import BlockRun, alternating
from impl.components.volumes.log.tree import ExtentMap

NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,62}")
"""The pattern of volume and snapshot names, which is limited to what iSCSI allows in a target name."""
VOLUMES_MAX: Final = 1000
SNAPSHOTS_MAX: Final = 10_000
"""The maximum number of snapshots of one volume."""


class Operations:
    """Creates, changes and deletes volumes and snapshots, each by one atomic change of the volume catalog.

    The methods work from any node. They raise NeverWritten if a volume or snapshot does not exist, and pass on the
    errors of `VolumeCatalog.change` and `VolumeCatalog.await_origin`.
    """

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._catalog = gateway.catalog
        self._backing = gateway.catalog.backing

    async def create(
        self, name: str, size_bytes: int, layout: VolumeLayout | None = None, *, write_through: bool = True
    ) -> Volume:
        """Create an empty volume, which reads as zeros and takes no space, and return its entry.

        Raises:
            InvalidArgument: The name or the size is not valid. The size must be a multiple of 512 bytes.
            VolumeConflict: The name is taken, or there are VOLUMES_MAX volumes already.
        """
        home = Home(self._backing.new_id(), "", layout or VolumeLayout())
        _check_size(size_bytes, SECTOR_BYTES, home.layout)

        async def edit(volumes: Volumes) -> Volume:
            await self._add(volumes, name, size_bytes, home, EMPTY)
            return volumes.edit(name, write_through=write_through)

        return await self._change(edit)

    async def clone(self, source: str, snapshot: str, name: str) -> Volume:
        """Create the volume `name` from a snapshot of the volume `source`, and return its entry.

        The clone admits the same hosts as `source`, and is not affected if the snapshot is later deleted.
        """

        async def edit(volumes: Volumes) -> Volume:
            parent = volumes[source]
            found = await self._catalog.snapshot(parent, snapshot)
            await self._add(volumes, name, found.size_bytes, parent.home, found.root)
            return volumes.edit(name, origin=f"{source}@{snapshot}", hosts=parent.hosts)

        return await self._change(edit)

    async def configure(self, name: str, **fields: object) -> Volume:
        """Replace fields of a volume's entry, and return the new entry, which applies to all later requests.

        Raises InvalidArgument if the new size is not valid, or is smaller than the current size.
        """

        async def edit(volumes: Volumes) -> Volume:
            old, new = volumes[name], volumes.edit(name, **fields)
            _check_size(new.size_bytes, old.size_bytes, new.home.layout)
            return new

        return await self._change(edit)

    async def delete(self, name: str) -> None:
        """Delete a volume. Raises VolumeConflict if it is in use or has snapshots."""

        async def edit(volumes: Volumes) -> None:
            self._gateway.require_unused(volumes[name])
            if volumes.pop(name).snapshots:
                raise VolumeConflict(f"{name} has snapshots; delete them first")

        await self._gateway.await_unused(name)
        await self._change(edit)

    async def snapshot(self, volume: str, name: str) -> Snapshot:
        """Take and return a point-in-time snapshot, which includes at least all writes flushed before this call.

        Raises InvalidArgument for an invalid name, and VolumeConflict if the name is taken or the volume has
        SNAPSHOTS_MAX snapshots.
        """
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

        return await self._change(edit)

    async def delete_snapshot(self, volume: str, name: str) -> None:
        """Delete a snapshot. Its clones are not affected."""

        async def edit(volumes: Volumes) -> None:
            await self._catalog.snapshot(volumes[volume], name)
            snapshots = await self._catalog.snapshots(volumes[volume])
            del snapshots[name]
            volumes.edit(volume, snapshots=await self._catalog.store_snapshots(volumes[volume], snapshots))

        await self._change(edit)

    async def roll_back(self, name: str, snapshot: str) -> Volume:
        """Replace a volume's content with that of a snapshot, keeping its size and all its snapshots.

        Raises VolumeConflict if the volume is in use.
        """

        async def edit(volumes: Volumes) -> Volume:
            self._gateway.require_unused(volumes[name])
            found = await self._catalog.snapshot(volumes[name], snapshot)
            volumes.edit(name, home=await self._new_journal(volumes[name].home, found.root))
            return volumes.hand_over(name, None)

        await self._gateway.await_unused(name)
        return await self._change(edit)

    async def _change(self, edit: Callable[[Volumes], Awaitable[Result]]) -> Result:
        result = await self._catalog.change(edit)
        await self._catalog.await_origin()
        return result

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
        """Start a journal with the image `root` in the family of `beside`, and return the new home.

        This is `Create` in Volume.tla.
        """
        journal = Journal(self._backing, msgspec.structs.replace(beside, journal=self._backing.new_id()))
        journal.trace.emit("Create", slots=beside.layout.slots, values=await _sampled(journal, root))
        await journal.append(JournalRecord(1, 0, 0, root))
        return journal.home

    async def _capture(self, volume: Volume, name: str) -> Snapshot:
        """Store a volume's current image as a snapshot, without its writer (`BeginRead`, `Respond` in Volume.tla)."""
        journal, request = Journal(self._backing, volume.home), self._backing.new_id()
        journal.trace.emit("BeginRead", request=request)
        await journal.load()
        root = await journal.tree.fold(journal.root, journal.tail, journal.seq)
        journal.trace.emit("Respond", request=request, number=journal.seq, values=await _sampled(journal, root))
        return Snapshot(name, root, volume.size_bytes, self._catalog.clock.now_ms(), volume.home.journal, journal.seq)


async def _sampled(journal: Journal, root: Ref) -> list[int]:
    """Read the sampled sectors of a stored image, and return their checksums for the trace."""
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
"""The maximum amount of data in one delta, chosen so that a delta fits into a request of the admin API."""
PIECES_MAX: Final = 1024


class DeltaPiece(msgspec.Struct, frozen=True):
    """The content of the bytes [start, end) of a volume. If `content` is empty, the range is zeros."""

    start: int
    end: int
    content: bytes = b""


class Delta(msgspec.Struct, frozen=True):
    """A page of the differences between two images of a volume, as pieces in ascending order.

    `next_start` is the byte offset at which the next page begins, or null on the last page.
    """

    pieces: list[DeltaPiece]
    next_start: int | None = None


async def delta_of(tree: ExtentMap, since: Ref, snapshot: Snapshot, start: int) -> Delta:
    """Return one page of the changes that turn the image `since` into a snapshot, from the byte offset `start`.

    If `since` is EMPTY, the pages make up the snapshot's whole content.
    """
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
    """Check that each piece consists of whole sectors within the volume, and that any content has the right length.

    Raises RangeNotSatisfiable for a piece outside the volume, and InvalidArgument for the other mistakes.
    """
    for piece in pieces:
        if len(piece.content) not in (0, piece.end - piece.start):
            raise InvalidArgument(f"the piece from {piece.start} to {piece.end} has {len(piece.content)} bytes")
        check_range((piece.start, piece.end), volume.name, volume.size_bytes)


async def apply_delta(disk: VolumeDevice, pieces: list[DeltaPiece]) -> None:
    """Write pieces to a volume and flush them, discarding the ranges without content. Call `check_delta` first."""
    await disk.write_all(BlockRun(piece.start, piece.end, piece.content) for piece in pieces)
