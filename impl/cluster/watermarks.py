"""Exchanges disk watermarks between nodes, to detect a disk that was rolled back to an earlier state.

A watermark is a rising counter on each disk (impl/storage/watermarks.py). Every ping and its response, which are the
first messages on a link, carry all watermarks that the sender knows. Even a node that was down therefore learns a
higher value than a rolled-back disk has. A watermark that has risen is also reported immediately, ahead of all votes
that depend on the same commit. That report goes to every node up to 200 times a second, so it contains only the
sender's own watermarks. The watermarks of other nodes are written to disk about once a second.

A starting node first asks its peers whether its own disks were rolled back (impl/node/startup/bootstrap.py). If no peer
could respond then, the node finds out here, and takes those disks out of service. Until enough peers have reported, the
node claims no path. It also raises no watermark, because that could hide the rollback.

Each disk also has a *needed watermark*, which is exchanged and stored in the same way. A copy of the disk with a lower
watermark may lack a deletion that the cluster has forgotten (impl/node/startup/restored_epoch.py).
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from math import inf
from typing import Final, Protocol

from impl.base.environment import Clock
from impl.base.errors import DiskFull

RISE_EVERY_S: Final = 0.005
"""The minimum interval between two increases of a disk's watermark.

Writes within the interval are covered by the next increase, which comes with a commit or from `Watermarks.keep`.
"""
NEEDED: Final = "needed "
"""The prefix that turns a disk's name into the key of its needed watermark, as in "needed n1/1"."""


class WatermarkStore(Protocol):
    """The durable record of the watermarks of this node's disks and of its peers' (impl/storage/watermarks.py)."""

    @property
    def own(self) -> Mapping[int, int]: ...
    @property
    def known(self) -> Mapping[str, int]: ...
    @property
    def restored_at(self) -> int: ...
    async def persist(self, known: Mapping[str, int]) -> None: ...


class Watermarks:
    """A node's knowledge of all disks' watermarks, the rising counters that reveal a rolled-back disk.

    Args:
        are_enough: Returns whether reports from the given peers suffice to trust this node's disks. Once they do,
            `is_confirmed` becomes true.
        on_rolled_back: Called with the numbers of this node's disks that turn out to be rolled back.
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
        self._requiring = asyncio.Lock()

    def follow(self, others: Collection[str]) -> None:
        """Add nodes to the set of peers whose watermarks are tracked."""
        self._others = self._others.union(others)

    def own(self) -> dict[str, int]:
        """Return the watermarks of this node's disks, by disk name, such as "n1/0"."""
        return {f"{self._node_id}/{disk}": watermark for disk, watermark in self._kept.own.items()}

    def all(self) -> dict[str, int]:
        """Return all known watermarks, including this node's own and the needed ones, by keys such as "n1/0"."""
        return self._known | self.own()

    def of(self, node: str) -> dict[str, int]:
        """Return the known watermarks of a peer's disks, by disk name, such as "n1/0"."""
        return {disk: watermark for disk, watermark in self._known.items() if _node_of(disk) == node}

    def learn(self, reported: Mapping[str, int]) -> None:
        """Record any higher watermarks of peers' disks. Unlike `merge`, this does not check this node's own disks."""
        for disk, watermark in reported.items():
            if watermark > self._known.get(disk, 0) and self._is_tracked(disk):
                self._known[disk] = watermark

    def merge(self, node: str, reported: Mapping[str, int]) -> None:
        """Record all the watermarks that a peer knows, and check this node's own disks against them.

        If a disk is behind, `on_rolled_back` is called. Otherwise the peer counts towards `is_confirmed`.
        """
        self.learn(reported)
        old = rolled_back_disks(self._node_id, self._kept, reported)
        if old:
            self._on_rolled_back(old)
        elif not self.is_confirmed:
            self._reported.add(node)
            self.is_confirmed = self._are_enough(self._reported)

    async def keep(self) -> None:
        """Persist the peers' watermarks, and increase this node's own if that is due.

        A full disk is ignored. Other failures raise AmberioError.
        """
        with suppress(DiskFull):  # reported by storage/reserve.py; a full disk does not vote meanwhile
            await self._kept.persist(self._known)

    async def require(self, watermarks: Mapping[str, int]) -> None:
        """Durably raise the needed watermarks to an earlier result of `all`. Raises AmberioError if a write fails."""
        needed = {NEEDED + disk: watermark for disk, watermark in watermarks.items() if not disk.startswith(NEEDED)}
        self.learn(needed)
        async with self._requiring:  # so that concurrent callers share one commit
            stored = self._kept.known
            if any(stored.get(key, 0) < watermark for key, watermark in needed.items()):
                await self._kept.persist(self._known)

    def _is_tracked(self, key: str) -> bool:
        return key.startswith(NEEDED) or _node_of(key) in self._others


class WatermarkPacer:
    """The policy that decides which commits increase the watermark of a disk (impl/storage/watermarks.py).

    `report` is called after each increase, because the peers must learn of it before they get a vote that depends on
    the same commit.
    """

    def __init__(self, watermarks: Watermarks, clock: Clock, report: Callable[[], None]) -> None:
        self._watermarks = watermarks
        self._clock = clock
        self._report = report
        self._risen_s: dict[int, float] = {}

    def is_due(self, disk: int) -> bool:
        """Return whether the next commit on a disk should increase the disk's watermark."""
        return (
            self._watermarks.is_confirmed and self._clock.monotonic_s() >= self._risen_s.get(disk, -inf) + RISE_EVERY_S
        )

    def has_risen(self, disk: int) -> None:
        """Report immediately that the watermark of this disk has risen."""
        self._risen_s[disk] = self._clock.monotonic_s()
        self._report()


def rolled_back_disks(node_id: str, kept: WatermarkStore, reported: Mapping[str, int]) -> frozenset[int]:
    """Return the numbers of a node's disks whose watermark is lower than a peer has reported for them.

    After a restore of the whole cluster, a disk also counts if the reported watermark is from an earlier disk
    generation. The reporting peer was then not restored with the others.
    """
    past = kept.restored_at
    seen = {disk: reported.get(f"{node_id}/{disk}", 0) for disk in kept.own}
    return frozenset(disk for disk, watermark in kept.own.items() if watermark < seen[disk] or 0 < seen[disk] < past)


def _node_of(disk: str) -> str:
    return disk.rpartition("/")[0]
