"""The life of each node, as the links need it: which nodes to admit, and what to record durably before a link is used.

Both ends state their lives as a link opens (impl/storage/records.py explains lives). Two rules follow:

- A node in an earlier life than is known here is a lost disk that has come back: none of its messages are accepted.
- A node's life is recorded before its messages are accepted or requests are sent to it. So if its vote ever counted,
  some node knows of its life when it comes back empty. The first life is learned from the link itself. A later one is
  learned only when the node introduces itself (FENCE_DISK), as messages from earlier lives must be dropped with it.
"""

from collections.abc import Mapping
from typing import Protocol

from impl.cluster.handshake import LinkRefused


class DiskGenerationStore(Protocol):
    """What a node's disks know of lives (impl/storage/records.py)."""

    @property
    def disk_generation(self) -> int: ...
    @property
    def is_initialised(self) -> bool: ...
    @property
    def disk_generations(self) -> Mapping[str, int]: ...
    async def learn(self, node: str, disk_generation: int) -> None: ...


class DiskGenerations:
    """The lives of this node and the others. A node that is still asking others for its own life has none."""

    def __init__(self, known: DiskGenerationStore, is_asking: bool = False) -> None:
        self._known = known
        self._is_asking = is_asking

    @property
    def own(self) -> int:
        """The life of this node; 0 until it is known."""
        return self._known.disk_generation if self._known.is_initialised and not self._is_asking else 0

    def of(self, node: str) -> int:
        """The latest known life of another node; 0 if none is known."""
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
            f"{node} has lost no disk, restart {node}, and it takes over what the others have (docs/operate/nodes.md)",
        )

    def must_record(self, node: str, disk_generation: int) -> bool:
        """Must this life be recorded before the link is used?"""
        return self.own > 0 and disk_generation > 0 and self.of(node) == 0

    async def learn(self, node: str, disk_generation: int) -> None:
        """Record the life durably; raises DiskFull.

        Raises LinkRefused as `admit` does, also if a later life was learned meanwhile.
        """
        self.admit(node, disk_generation)
        if self.of(node) < disk_generation:
            await self._known.learn(node, disk_generation)
        self.admit(node, disk_generation)
