"""Watermarks of all nodes' disks, as known here: they reveal a disk that was rolled back.

impl/storage/watermarks.py explains watermarks. Nodes exchange all watermarks that they know with each ping and its
answer, which are the first messages on a link. So even a node that was down knows more than a rolled-back disk. A
watermark that has risen is also reported immediately, ahead of all votes that depend on the same commit. That report
goes to every node, up to 200 times a second, so it has only the sender's own. Watermarks of other nodes are written to
disk about once a second.

A node asks the others whether its own disks were rolled back before it does anything else
(impl/node/startup/bootstrap.py). If none could answer then, it finds out here, and takes those disks out of service. So
until enough other nodes have reported their watermarks it raises no watermark, which would hide what they know, and
claims no path.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from math import inf
from typing import Final, Protocol

from impl.base.environment import Clock
from impl.base.errors import DiskFull

RISE_EVERY_S: Final = 0.005
"""The least interval between two rises. Writes within it are covered by the next rise: with a commit, or by `keep`."""


class WatermarkStore(Protocol):
    """What a node's disks know of watermarks (impl/storage/watermarks.py)."""

    @property
    def own(self) -> Mapping[int, int]: ...
    @property
    def known(self) -> Mapping[str, int]: ...
    @property
    def restored_at(self) -> int: ...
    async def persist(self, known: Mapping[str, int]) -> None: ...


class Watermarks:
    """The watermarks that one node knows.

    `on_rolled_back` is called with its own disks that turn out to be rolled back. `are_enough`
    decides whether these other nodes suffice to confirm the disks; once they have, `is_confirmed` is true.
    """

    def __init__(
        self,
        node_id: str,
        others: Collection[str],
        kept: WatermarkStore,
        are_enough: Callable[[Collection[str]], bool],
        on_rolled_back: Callable[[Collection[int]], None],
    ) -> None:
        self._on_rolled_back = on_rolled_back
        self.is_confirmed = are_enough(())
        self._are_enough = are_enough
        self._reported: set[str] = set()
        self._node_id = node_id
        self._others = frozenset(others)
        self._kept = kept
        self._known = dict(kept.known)

    def follow(self, others: Collection[str]) -> None:
        """Keep the watermarks of these nodes, too."""
        self._others = self._others.union(others)

    def own(self) -> dict[str, int]:
        """The watermarks of this node's disks, by disk name."""
        return {f"{self._node_id}/{disk}": watermark for disk, watermark in self._kept.own.items()}

    def all(self) -> dict[str, int]:
        """All watermarks by disk name, including this node's own."""
        return self._known | self.own()

    def of(self, node: str) -> dict[str, int]:
        """The watermarks of another node's disks."""
        return {disk: watermark for disk, watermark in self._known.items() if _node_of(disk) == node}

    def learn(self, reported: Mapping[str, int]) -> None:
        """Note the watermarks of some disks. Such a report says nothing of this node's own, so it confirms none."""
        for disk, watermark in reported.items():
            if watermark > self._known.get(disk, 0) and _node_of(disk) in self._others:
                self._known[disk] = watermark

    def merge(self, node: str, reported: Mapping[str, int]) -> None:
        """Process a report of all the watermarks that another node knows."""
        self.learn(reported)
        old = rolled_back_disks(self._node_id, self._kept, reported)
        if old:
            self._on_rolled_back(old)
        elif not self.is_confirmed:
            self._reported.add(node)
            self.is_confirmed = self._are_enough(self._reported)

    async def keep(self) -> None:
        """Persist the watermarks of other nodes, and raise this node's own if due; raises AmberioError."""
        with suppress(DiskFull):  # reported by storage/reserve.py; a full disk does not vote meanwhile
            await self._kept.persist(self._known)


class WatermarkPacer:
    """Decides when the watermarks of this node's disks rise (impl/storage/watermarks.py).

    `report` is called when one has: the others must learn of it before they get a vote that depends on the same commit.
    """

    def __init__(self, watermarks: Watermarks, clock: Clock, report: Callable[[], None]) -> None:
        self._watermarks = watermarks
        self._clock = clock
        self._report = report
        self._risen_s: dict[int, float] = {}

    def is_due(self, disk: int) -> bool:
        """Should the next commit on this disk of the node raise its watermark?"""
        return (
            self._watermarks.is_confirmed and self._clock.monotonic_s() >= self._risen_s.get(disk, -inf) + RISE_EVERY_S
        )

    def has_risen(self, disk: int) -> None:
        """Report immediately that the watermark of this disk has risen."""
        self._risen_s[disk] = self._clock.monotonic_s()
        self._report()


def rolled_back_disks(node_id: str, kept: WatermarkStore, reported: Mapping[str, int]) -> frozenset[int]:
    """Which of a node's disks have a lower watermark than another node has seen.

    After a restore of the whole cluster, any watermark from an earlier disk generation counts too: the node that knows
    it was not restored with the others.
    """
    past = kept.restored_at
    seen = {disk: reported.get(f"{node_id}/{disk}", 0) for disk in kept.own}
    return frozenset(disk for disk, watermark in kept.own.items() if watermark < seen[disk] or 0 < seen[disk] < past)


def _node_of(disk: str) -> str:
    return disk.rpartition("/")[0]
