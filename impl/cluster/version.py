"""The cluster version as one node knows it, and how it spreads. The rules are in impl/protocol/upgrade.py.

Each end of a link states its version in the handshake, and again ahead of its first frame in a later one (link.py). A
node reads no such frame before its disks have the format of that version.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from impl.base.errors import NotFinalized
from impl.protocol import site_events as events
from impl.protocol.upgrade import OLDEST, Feature, first_with


class VersionStore(Protocol):
    """What a node's disks record of the version (impl/storage/records.py)."""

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
    """`current` is the version whose formats this node uses. It is durable, and never falls.

    `heard` is the latest that any node is known to have entered. Coroutines raise DiskFull and DiskFailed.
    """

    def __init__(self, store: VersionStore, emit: Callable[[events.SiteEvent], str] = lambda event: "") -> None:
        self._emit = emit
        self._store = store
        self.current = self.heard = store.version
        self.has_news = asyncio.Event()
        """Set when the node has prepared, or heard of, a version that it has not entered."""
        self._followers: list[Callable[[int], None]] = []

    @property
    def prepared(self) -> int:
        """The version whose format the disks have. No release that lacks it can open them."""
        return self._store.prepared_version

    def has(self, feature: Feature) -> bool:
        """May this node write and send what the feature adds? It must always be able to read it."""
        return self.current >= first_with(feature)

    def require(self, feature: Feature) -> None:
        """Raises NotFinalized unless it `has` the feature."""
        if not self.has(feature):
            raise NotFinalized(
                f"cluster version {first_with(feature)} is needed for {feature.value}, and this cluster has version "
                f"{self.current}; upgrade all nodes, then run `amberio cluster finalize`"
            )

    def follow(self, follower: Callable[[int], None]) -> None:
        """Call `follower` with each later version, when the node has entered it."""
        self._followers.append(follower)

    async def prepare(self, version: int) -> None:
        """Give the disks the format of a version (spec: PrepareVersion)."""
        if version > self.prepared:
            await self._store.raise_version(prepared=version, entered=self.current)
            self.has_news.set()

    def confirm(self, node_id: str, version: int) -> str:
        """Trace this node's answer to a request to prepare. Return the event's id, or "" if tracing is off."""
        return self._emit(events.ConfirmVersion(version, node_id, self._store.disk_version))

    async def enter(self, version: int) -> None:
        """Use a version that all nodes have prepared, or that any has entered (spec: EnterVersion, LearnVersion)."""
        if version > self.current:
            await self._store.raise_version(prepared=version, entered=version)
        if version > self.current:  # another call may have come first
            self._emit(events.UseVersion(version, self._store.disk_version))
            self.current, self.heard = version, max(self.heard, version)
            for follower in self._followers:
                follower(version)

    def hear(self, version: int) -> None:
        """Note that another node has entered a version. This one follows in the background (impl/node/upgrades.py)."""
        if version > self.heard:
            self._emit(events.LearnVersion(version))
            self.heard = version
            self.has_news.set()

    async def admit(self, version: int) -> None:
        """Return when this node may read the frames of one that has entered this version."""
        if version > self.prepared:
            self._emit(events.LearnVersion(version))
            await self.enter(version)
        self.hear(version)
