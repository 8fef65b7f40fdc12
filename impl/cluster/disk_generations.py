"""Disk generations, as the links need them: which nodes to admit, and what to record before a link is used.

Both ends state their disk generation as a link opens (see impl/storage/records.py). Two rules follow:

- A node with an earlier generation than is known here is a lost disk that has come back: its messages are refused.
- A node's generation is recorded before its messages are accepted or requests are sent to it. So if its vote ever
  counted, some node knows its generation when it comes back empty. The first is learned from the link itself. A later
  one is learned only from FENCE_DISK, as the messages of earlier ones must be dropped at the same time.
"""

from collections.abc import Mapping
from typing import Protocol

from impl.cluster.handshake import LinkRefused


class DiskGenerationStore(Protocol):
    """What a node's disks know of disk generations (impl/storage/records.py)."""

    @property
    def disk_generation(self) -> int: ...
    @property
    def is_initialised(self) -> bool: ...
    @property
    def disk_generations(self) -> Mapping[str, int]: ...
    async def learn(self, node: str, disk_generation: int) -> None: ...


class DiskGenerations:
    """The disk generations of all nodes. This node has none while it is still asking others for it."""

    def __init__(self, known: DiskGenerationStore, is_asking: bool = False) -> None:
        self._known = known
        self._is_asking = is_asking

    @property
    def own(self) -> int:
        """The disk generation of this node; 0 until it is known."""
        return self._known.disk_generation if self._known.is_initialised and not self._is_asking else 0

    def of(self, node: str) -> int:
        """The latest known disk generation of another node; 0 if none is known."""
        return self._known.disk_generations.get(node, 0)

    def admit(self, node: str, disk_generation: int) -> None:
        """Raise LinkRefused if a later disk generation of the node is known; 0, an uninitialised node, is admitted."""
        known = self.of(node)
        if not 0 < disk_generation < known:
            return
        raise LinkRefused(
            "disk_generation",
            f"generation {disk_generation} is an earlier disk of {node}, which has generation {known}: "
            f"its messages are ignored; if "
            f"{node} has lost no disk, restart {node}, and it recovers from the other nodes (docs/operate/nodes.md)",
        )

    def must_record(self, node: str, disk_generation: int) -> bool:
        """Must this disk generation be recorded before the link is used?"""
        return self.own > 0 and disk_generation > 0 and self.of(node) == 0

    async def learn(self, node: str, disk_generation: int) -> None:
        """Record the disk generation durably; raises DiskFull.

        Raises LinkRefused as `admit` does, also if a later disk generation was learned meanwhile.
        """
        self.admit(node, disk_generation)
        if self.of(node) < disk_generation:
            await self._known.learn(node, disk_generation)
        self.admit(node, disk_generation)
