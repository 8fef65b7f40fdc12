"""The rules by which peer links check and record disk generations.

A node's disk generation increases when it loses a disk (impl/storage/records.py). Both ends of a link state theirs in
the handshake, and two rules apply:

- A peer that states a lower generation than is known here is refused, because its lost disk has come back.
- A peer's generation is recorded before any messages are exchanged with it. If its vote has ever counted, some node
  therefore knows its generation when it returns with an empty disk. The first generation is learned from the handshake.
  A later one is learned only from FENCE_DISK, because the messages of earlier generations must be dropped at the same
  time.
"""

from collections.abc import Mapping
from typing import Protocol

from impl.cluster.handshake import LinkRefused


class DiskGenerationStore(Protocol):
    """The durable record of this node's disk generation and those of its peers (impl/storage/records.py)."""

    @property
    def disk_generation(self) -> int: ...
    @property
    def is_initialised(self) -> bool: ...
    @property
    def disk_generations(self) -> Mapping[str, int]: ...
    async def learn(self, node: str, disk_generation: int) -> None: ...


class DiskGenerations:
    """The known disk generations of all nodes, which decide whether a peer may open a link.

    A node's disk generation increases each time it loses a disk. If `is_asking` is true, this node is still asking its
    peers for its own generation, and states 0.
    """

    def __init__(self, known: DiskGenerationStore, is_asking: bool = False) -> None:
        self._known = known
        self._is_asking = is_asking

    @property
    def own(self) -> int:
        """The disk generation of this node; 0 until it is known."""
        return self._known.disk_generation if self._known.is_initialised and not self._is_asking else 0

    def of(self, node: str) -> int:
        """Return the latest known disk generation of a peer, or 0 if none is known."""
        return self._known.disk_generations.get(node, 0)

    def admit(self, node: str, disk_generation: int) -> None:
        """Raise LinkRefused if a peer states an outdated disk generation. 0, an uninitialised peer, is accepted."""
        known = self.of(node)
        if not 0 < disk_generation < known:
            return
        raise LinkRefused(
            "disk_generation",
            f"generation {disk_generation} is an earlier disk of {node}, which has generation {known}: "
            f"its messages are ignored; if "
            f"{node} has lost no disk, restart {node}, and it recovers from the other nodes (docs/operate/security.md)",
        )

    def must_record(self, node: str, disk_generation: int) -> bool:
        """Return whether a peer's disk generation is the first seen here, and must be saved before its link is used."""
        return self.own > 0 and disk_generation > 0 and self.of(node) == 0

    async def learn(self, node: str, disk_generation: int) -> None:
        """Record a peer's disk generation durably.

        Raises:
            LinkRefused: A higher generation is known, or became known during the call.
            DiskFull: The record cannot be written.
        """
        self.admit(node, disk_generation)
        if self.of(node) < disk_generation:
            await self._known.learn(node, disk_generation)
        self.admit(node, disk_generation)
