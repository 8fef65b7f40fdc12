"""The cluster that a sequence runs on, with what an operator can do to its machines."""

import os
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from tracegen.core.cluster import Cluster, OriginEntry, Response
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import DAY_S, Moment
from tracegen.systems.amberio.sequences.features import Sections, Setup
from tracegen.systems.amberio.sequences.targets import Targets


class GrpcResult(NamedTuple):
    """The end of a call. `status` is a name such as NOT_FOUND."""

    status: str
    trailers: Mapping[str, str]
    messages: Sequence[bytes]


class Deployment(ABC):
    """`sections` is the part of each node's configuration that sequences choose, as it is in its file now."""

    capabilities: Collection[Capability] = tuple(Capability)
    """Faults that need any other are left out."""

    cluster_secret: str
    _run_paths: RunPaths
    _skew_s = 0

    def __init__(self, setup: Setup, cluster: Cluster) -> None:
        self.setup = setup
        self.shape = setup.shape
        self.recoveries = 0
        self.cluster = cluster
        self.targets = Targets(cluster)
        self.sections = dict.fromkeys(cluster.nodes, setup.sections)
        self._backed_up = dict(self.sections)
        self._messages_backed_up = 0
        self._trace_sizes: dict[Path, int] = {}
        self._day_zero_s = self.now_s() // DAY_S * DAY_S

    @abstractmethod
    def now_s(self) -> float:
        """The time on the nodes' wall clocks, in seconds since 1970."""

    @abstractmethod
    def set_clock(self, node: str, ahead_s: int = 0) -> None:
        """Set a node's wall clock to `now_s`, or ahead of it."""

    @abstractmethod
    def configure(self, node: str, sections: Sections) -> None:
        """Change these settings in a node's file, which it reads when it next starts or reloads."""

    @abstractmethod
    async def call_grpc(self, node: str, method: str, metadata: Mapping[str, str], sent: Sequence[bytes]) -> GrpcResult:
        """Call a method of the object store with these messages. Raises NotSent, Lost."""

    @abstractmethod
    async def backlog(self, node: str) -> int | None:
        """The number of deliveries in all outboxes; None if this node cannot tell now."""

    @abstractmethod
    async def lose_log(self) -> None:
        """Empty the log. All nodes are stopped."""

    @abstractmethod
    async def reseed_log(self) -> None:
        """Do what `amberio log reseed` does."""

    def resize(self, count: int) -> None:
        """From the next `configure` on, so many of the machines found the cluster. All disks are empty."""
        raise NotImplementedError("only the simulator has the feature `resizing`")

    async def send_to_origin(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Send a request past the cluster, with the origin's key."""
        raise NotImplementedError("only the simulator has the feature `origins`")

    def unplug_disk(self, node: str, path: str) -> None:
        """All calls to the disk of this data directory fail from now on."""
        raise NotImplementedError("only the simulator has the feature `disk_changes`")

    def plug_in_empty_disk(self, node: str, path: str) -> None:
        """Put an empty disk in the place of one that the node does not use."""
        raise NotImplementedError("only the simulator has the feature `disk_changes`")

    def runs_tlc(self) -> bool:
        """Can its nodes check their own traces?"""
        return False

    def pass_days(self, days: int) -> None:
        """Set all wall clocks ahead."""
        self._skew_s += days * DAY_S
        for node in self.cluster.nodes:
            self.set_clock(node)

    async def follower_headers(self) -> Mapping[str, str]:
        """What makes a follower of the log read the present."""
        return {}

    async def lose_all_disks(self, node: str) -> None:
        """Empty every disk of a stopped node. Its traces go, too: those of a new cluster do not continue them."""
        await self.cluster.lose_disk(node)
        for file in list(self._run_paths.traces.glob(f"{node}.*.ndjson")):
            file.unlink()

    async def archived(self) -> dict[str, OriginEntry]:
        """What the origin holds, by key."""
        return await self.cluster.origin.contents() if self.cluster.origin else {}

    async def cut_power(self, node: str) -> None:
        """Kill a node. In the simulator, it also loses the writes that it has not synced."""
        await self.cluster.kill(node)

    async def back_up(self) -> None:
        """Copy the disks, traces and configurations of all nodes, which are stopped."""
        for node in self.cluster.nodes:
            await self._copy_disks(node)
        self._backed_up = dict(self.sections)
        self._messages_backed_up = len(self.targets.messages)
        self._trace_sizes = {file: file.stat().st_size for file in self._run_paths.traces.glob("*.ndjson")}

    async def restore(self) -> None:
        """Take all disks and master keys back to that time. So, too, the traces, which thus remain one behaviour."""
        del self.targets.messages[self._messages_backed_up :]  # their sequencers will be used again
        for node in self.cluster.nodes:
            self.configure(node, {"encryption": {"keys": self._backed_up[node]["encryption"]["keys"]}})
            await self._restore_disks(node)
        for file in list(self._run_paths.traces.glob("*.ndjson")):
            if file in self._trace_sizes:
                os.truncate(file, self._trace_sizes[file])
            else:
                file.unlink()

    async def _copy_disks(self, node: str) -> None:
        await self.cluster.copy_disk(node)

    async def _restore_disks(self, node: str) -> None:
        await self.cluster.restore_disk(node)

    def corrupt_bodies(self, node: str) -> int:
        """Flip bits in some parts and shards of a node, if the backend can. Returns how many."""
        return 0

    def short_of_copies(self, state: State) -> set[str] | None:
        """The paths of the objects that lack an intact copy or shard on running members; None if that is unknown."""
        return None

    def time_of(self, day: int, second: int) -> datetime:
        """The time that a `Moment` stands for."""
        return datetime.fromtimestamp(self._day_zero_s + day * DAY_S + second, UTC)

    def moment_of(self, time: datetime) -> Moment:
        """The reverse, without fractions of a second."""
        return Moment(*divmod(int(time.timestamp() - self._day_zero_s), DAY_S))
