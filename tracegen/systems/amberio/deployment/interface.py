"""The interface to the machines of a cluster: their configuration files, disks, clocks and backups."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from tracegen.core.cluster import Cluster, Connection, OriginEntry, Response
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.deployment.targets import Targets
from tracegen.systems.amberio.deployment.traces import TracePart, Traces
from tracegen.systems.amberio.model.steps import DAY_S, Moment
from tracegen.systems.amberio.node_config import Sections
from tracegen.systems.amberio.scenario import ClusterShape


class GrpcResult(NamedTuple):
    """The end of a call. `status` is a name such as NOT_FOUND."""

    status: str
    trailers: Mapping[str, str]
    messages: Sequence[bytes]


class _Backup(NamedTuple):
    """What a backup has besides the disks. `traces` is None unless all disks were copied while no node ran."""

    sections: Mapping[str, Sections]
    messages: int
    recoveries: int
    traces: TracePart | None


class Deployment(ABC):
    """The machines of one run. `cluster` starts, stops and connects their nodes, and is not started yet.

    `sections` has, for each node, the settings in its file beyond those that follow from `shape`. `recoveries` counts
    how often the site was recovered. Actions that leave the assumptions of the spec tell `traces` so.
    """

    capabilities: Collection[Capability] = tuple(Capability)
    """Faults that need any other are left out."""

    cluster_secret: str
    _skew_s = 0

    def __init__(self, cluster: Cluster, shape: ClusterShape, sections: Sections, run_paths: RunPaths) -> None:
        self.cluster = cluster
        self.shape = shape
        self.recoveries = 0
        self.targets = Targets(cluster)
        self.sections = dict.fromkeys(cluster.nodes, sections)
        self.traces = Traces(run_paths, shape.founders, self.flush_traces)
        self._run_paths = run_paths
        self._backup: _Backup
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

    @abstractmethod
    def origin_connection(self) -> Connection:
        """Open a connection to the run's S3 that no fault hits."""

    @abstractmethod
    def flush_traces(self) -> None:
        """Write the nodes' buffered trace events to their files."""

    def running(self) -> list[str]:
        """Return the nodes that run, whether or not they are members."""
        return [node for node in self.cluster.nodes if self.cluster.state(node) == "running"]

    def ready(self) -> list[str]:
        """Return the nodes that are worth a request, as far as that is known without sending one."""
        return self.running()

    def resize(self, count: int) -> None:
        """From the next `configure` on, so many of the machines found the cluster. All disks are empty."""
        raise NotImplementedError("only the simulator can change the founders")

    async def send_to_origin(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Send a request past the cluster, with the origin's key."""
        raise NotImplementedError("only the simulator has a cloud")

    def unplug_disk(self, node: str, path: str) -> None:
        """All calls to the disk of this data directory fail from now on."""
        raise NotImplementedError("only the simulator can exchange single disks")

    def plug_in_empty_disk(self, node: str, path: str) -> None:
        """Put an empty disk in the place of one that the node does not use."""
        raise NotImplementedError("only the simulator can exchange single disks")

    def watch_holds(self, on_hold: Callable[[str, str], None]) -> None:
        """Call a function with the node and the path of each event at which the fault `rivals` holds a task."""
        raise NotImplementedError("only the simulator can act at trace events")

    async def await_events(self, kinds: int, timeout_s: float, path: str = "", hold_s: float = 0) -> None:
        """Wait until nodes have logged so many different kinds of events, or for `timeout_s`.

        With a `path`, only its events count. The task that logs the last event is held for `hold_s`.
        """
        raise NotImplementedError("only the simulator can act at trace events")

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

    async def lose_disk(self, node: str) -> None:
        """Replace a disk of a stopped node, or all its disks, by empty ones."""
        await self.cluster.lose_disk(node)

    async def lose_site(self) -> None:
        """Kill all nodes, and replace their machines by new ones with empty disks. A new trace begins."""
        for node in self.running():
            await self.cluster.kill(node)
        for node in self.cluster.nodes:
            await self._empty_disks(node)
        self.traces.begin()

    async def archived(self) -> dict[str, OriginEntry]:
        """What the origin holds, by key."""
        return await self.cluster.origin.contents() if self.cluster.origin else {}

    async def cut_power(self, node: str) -> None:
        """Kill a node. In the simulator, it also loses the writes that it has not synced."""
        await self.cluster.kill(node)

    async def back_up(self, *nodes: str) -> None:
        """Copy the disks and configurations of these nodes, by default of all."""
        for node in nodes or self.cluster.nodes:
            await self._copy_disks(node)
        traces = None if nodes or self.running() else self.traces.current()
        self._backup = _Backup(dict(self.sections), len(self.targets.messages), self.recoveries, traces)

    async def restore(self) -> None:
        """Take the disks and master keys of all nodes, which are stopped, back to their last copies.

        The trace ends. A new one continues that of the backup, unless nodes ran while it was taken, or another site has
        used the origin since.
        """
        backup = self._backup
        del self.targets.messages[backup.messages :]  # their sequencers will be used again
        self.traces.end()
        if backup.traces and backup.recoveries == self.recoveries:
            self.traces.begin(backup.traces)
        for node, sections in backup.sections.items():
            self.configure(node, {"encryption": {"keys": sections.get("encryption", {}).get("keys", [])}})
            await self._restore_disks(node)

    async def _empty_disks(self, node: str) -> None:
        await self.cluster.lose_disk(node)

    async def _copy_disks(self, node: str) -> None:
        await self.cluster.copy_disk(node)

    async def _restore_disks(self, node: str) -> None:
        await self.cluster.restore_disk(node)

    def corrupt_bodies(self, node: str) -> int:
        """Flip bits in some parts and shards of a node, if the backend can. Returns how many."""
        return 0

    def short_of_copies(self, members: Sequence[str], factor: int) -> set[str] | None:
        """The paths of the objects that lack an intact copy or shard on running members; None if that is unknown."""
        return None

    def time_of(self, day: int, second: int) -> datetime:
        """The time that a `Moment` stands for."""
        return datetime.fromtimestamp(self._day_zero_s + day * DAY_S + second, UTC)

    def moment_of(self, time: datetime) -> Moment:
        """The reverse, without fractions of a second."""
        return Moment(*divmod(int(time.timestamp() - self._day_zero_s), DAY_S))
