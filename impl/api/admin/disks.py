"""The admin operations that add, drain and replace a node's disks.

The node's report (`nodes.py`) lists the disks, and shows the progress of these operations.
"""

from collections.abc import Callable

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode
from impl.config.cluster import NodeSettings
from impl.node.disks.operations import DiskOperations


class NewDisk(OfNode, frozen=True):
    """A request to add a disk to a node.

    `path` is the absolute path of an empty directory on the node. The disk's share of the data is proportional to
    `weight`.
    """

    path: str
    weight: float = 1.0


class DrainedDisk(OfNode, frozen=True):
    """A request to move all data off the disk with the number `disk`.

    If `force` is true, the disk is drained even if the other disks lack space or redundancy.
    """

    disk: int
    force: bool = False


class ReplacedDisk(OfNode, frozen=True):
    """A request to replace the disk with the number `disk`, which is out of service.

    `path` is the empty directory that takes the disk's place. It defaults to the old disk's path.
    """

    disk: int
    path: str | None = None


class DiskNumber(msgspec.Struct, frozen=True):
    """The number of the disk that is now being added, drained or replaced."""

    disk: int


class DisksAdmin:
    """The section of the admin API that adds, drains and replaces this node's disks.

    `configured` returns the node's current settings.
    """

    def __init__(self, operations: DiskOperations, configured: Callable[[], NodeSettings]) -> None:
        self._operations = operations
        self._configured = configured

    @endpoint("POST", "/nodes/{node}/disks", "AddDisk")
    async def add(self, params: NewDisk) -> DiskNumber:
        """Add a disk to a node, or stop draining a disk. Its share of the data moves to it in the background."""
        return DiskNumber(await self._operations.add(params.path, params.weight))

    @endpoint("POST", "/nodes/{node}/disks/{disk}/drain", "DrainDisk")
    async def drain(self, params: DrainedDisk) -> DiskNumber:
        """Start moving all data from a disk to the node's other disks. The disk is detached when it is empty."""
        await self._operations.drain(params.disk, [disk.path for disk in self._configured().disks], force=params.force)
        return DiskNumber(params.disk)

    @endpoint("POST", "/nodes/{node}/disks/{disk}/replace", "ReplaceDisk")
    async def replace(self, params: ReplacedDisk) -> DiskNumber:
        """Replace a failed or missing disk by an empty one, which is rebuilt in the background."""
        await self._operations.replace(params.disk, params.path)
        return DiskNumber(params.disk)
