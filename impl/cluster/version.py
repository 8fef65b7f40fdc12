"""Tracks the cluster version, which selects the formats on disks and links (rules: impl/protocol/upgrade.py).

Each end of a link states its version in the handshake, and again before its first frame in a later version (link.py). A
node reads no such frame until its own disks have the format of that version.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from impl.protocol import site_events as events
from impl.protocol.upgrade import OLDEST


class VersionStore(Protocol):
    """The durable record of the cluster versions that a node has prepared and entered (impl/storage/records.py)."""

    @property
    def version(self) -> int: ...
    @property
    def prepared_version(self) -> int: ...
    @property
    def disk_version(self) -> int: ...
    async def raise_version(self, *, prepared: int, entered: int) -> None: ...


class Unrecorded:
    """A `VersionStore` in memory, for a node that does not write to its disks yet."""

    def __init__(self, version: int = OLDEST) -> None:
        self.version = self.prepared_version = version

    @property
    def disk_version(self) -> int:
        return self.prepared_version

    async def raise_version(self, *, prepared: int, entered: int) -> None:
        self.version, self.prepared_version = max(self.version, entered), max(self.prepared_version, prepared)


class ClusterVersion:
    """A node's view of the cluster version, which selects the formats on disks and links during an upgrade.

    The async methods write to disk, and may raise DiskFull or DiskFailed.

    Attributes:
        current: The version whose formats this node uses. It is durable, and never decreases.
        heard: The highest version that any node is known to have entered.
    """

    def __init__(self, store: VersionStore, emit: Callable[[events.SiteEvent], str] = lambda event: "") -> None:
        self._emit = emit
        self._store = store
        self.current = self.heard = store.version
        self.has_news = asyncio.Event()
        """An event that is set when the node has prepared, or learned of, a version that it has not entered."""
        self._followers: list[Callable[[int], None]] = []

    @property
    def prepared(self) -> int:
        """The version whose format the disks have. No release that lacks it can open them."""
        return self._store.prepared_version

    def follow(self, follower: Callable[[int], None]) -> None:
        """Register a callback that is called with each new cluster version once this node has entered it."""
        self._followers.append(follower)

    async def prepare(self, version: int) -> None:
        """Convert the disks to the format of a cluster version, without using it yet (spec: `PrepareVersion`)."""
        if version > self.prepared:
            await self._record(prepared=version, entered=self.current)
            self.has_news.set()

    def confirm(self, node_id: str, version: int) -> str:
        """Trace that this node has prepared a version, and return the event's id, or "" if tracing is off."""
        return self._emit(events.ConfirmVersion(version, node_id, self._store.disk_version))

    async def enter(self, version: int) -> None:
        """Durably switch this node to a cluster version, if it is higher (spec: `EnterVersion`, `LearnVersion`).

        The caller must know that all nodes have prepared the version, or that some node has entered it.
        """
        if version > self.current:
            await self._record(prepared=version, entered=version)
        if version > self.current:  # another call may have come first
            self._emit(events.UseVersion(version, self._store.disk_version))
            self.current, self.heard = version, max(self.heard, version)
            for follower in self._followers:
                follower(version)

    def hear(self, version: int) -> None:
        """Record that a peer has entered a version. This node follows in the background (impl/node/upgrades.py)."""
        if version > self.heard:
            self._emit(events.LearnVersion(version))
            self.heard = version
            self.has_news.set()

    async def admit(self, version: int) -> None:
        """Get ready to read frames from a peer at a cluster version, entering that version if it is not prepared."""
        if version > self.prepared:
            self._emit(events.LearnVersion(version))
            await self.enter(version)
        self.hear(version)

    async def _record(self, *, prepared: int, entered: int) -> None:
        if prepared > self.prepared:
            self._emit(events.RaiseFormat(prepared))
        await self._store.raise_version(prepared=prepared, entered=entered)
