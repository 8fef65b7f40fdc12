"""Operations on the disks of one node. Its report (`nodes.py`) lists them, and shows the progress."""

from collections.abc import Callable

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode
from impl.config.cluster import NodeSettings
from impl.node.disks.operations import DiskOperations


class NewDisk(OfNode, frozen=True):
    """An empty directory on the node, by its absolute `path`. Its share of the data follows its `weight`."""

    path: str
    weight: float = 1.0


class DrainedDisk(OfNode, frozen=True):
    """A disk, by its number. With `force`, it is drained even if the other disks lack space or redundancy."""

    disk: int
    force: bool = False


class ReplacedDisk(OfNode, frozen=True):
    """A disk that is out of service, and the empty directory that takes its place; by default, at the same path."""

    disk: int
    path: str | None = None


class DiskNumber(msgspec.Struct, frozen=True):
    """The disk on which work has begun."""

    disk: int


class DisksAdmin:
    """The operations, on this node. `configured` returns the node as its configuration now describes it."""

    def __init__(self, operations: DiskOperations, configured: Callable[[], NodeSettings]) -> None:
        self._operations = operations
        self._configured = configured

    @endpoint("POST", "/nodes/{node}/disks", "AddDisk")
    async def add(self, params: NewDisk) -> DiskNumber:
        """Add a disk to a node, or end the drain of one. Its share of the data moves to it in the background."""
        return DiskNumber(await self._operations.add(params.path, params.weight))

    @endpoint("POST", "/nodes/{node}/disks/{disk}/drain", "DrainDisk")
    async def drain(self, params: DrainedDisk) -> DiskNumber:
        """Move all data from a disk to the node's others, and then detach it."""
        await self._operations.drain(params.disk, [disk.path for disk in self._configured().disks], force=params.force)
        return DiskNumber(params.disk)

    @endpoint("POST", "/nodes/{node}/disks/{disk}/replace", "ReplaceDisk")
    async def replace(self, params: ReplacedDisk) -> DiskNumber:
        """Replace a failed or missing disk by an empty one, which is rebuilt in the background."""
        await self._operations.replace(params.disk, params.path)
        return DiskNumber(params.disk)
