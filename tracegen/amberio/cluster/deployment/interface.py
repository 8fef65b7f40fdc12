"""The interface to the machines of a cluster: their configuration files, disks, clocks and backups."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime
from typing import NamedTuple, Protocol

from tracegen.amberio.cluster.deployment.targets import Targets
from tracegen.amberio.cluster.deployment.traces import TracePart, Traces
from tracegen.amberio.cluster.node_config import Sections
from tracegen.amberio.model.steps import DAY_S, Moment
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.backends.sim.glitch import Kind
from tracegen.core.cluster import Cluster, Connection, OriginEntry, Response
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths


class GrpcResult(NamedTuple):
    """The result of a gRPC call: a status name such as "NOT_FOUND", the trailers, and the serialized responses."""

    status: str
    trailers: Mapping[str, str]
    messages: Sequence[bytes]


class EventQueue(Protocol):
    """An SQS queue that the nodes can reach at `url`."""

    url: str

    async def deliver(self, body: str) -> None:
        """Add a message to the queue, and return once a node has deleted it."""


class _Backup(NamedTuple):
    """The harness's own state at the time of a backup, which is needed to restore the disks.

    `traces` is None unless all disks were copied while no node was running.
    """

    sections: Mapping[str, Sections]
    messages: int
    recoveries: int
    traces: TracePart | None


class Deployment(ABC):
    """The machines of a test cluster, real or simulated, with their configuration files, disks, clocks and backups.

    Constructing a deployment does not start its nodes. An action for which the spec has no step, such as restoring a
    backup, must end the current part of `traces`. Methods that only the simulator supports raise `NotImplementedError`
    elsewhere.

    Attributes:
        cluster: The backend that starts, stops and connects the nodes.
        sections: The settings in each node's file beyond those that follow from `shape`, by node name.
        recoveries: The number of times that the whole site has been recovered from its origin.
        targets: The receivers of the cluster's notifications and replicated objects.
        traces: The run's traces, in parts that are checked separately.
    """

    capabilities: Collection[Capability] = tuple(Capability)
    """The capabilities for injecting faults that this deployment has. Faults that need others are left out."""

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
        """Return the time on the nodes' wall clocks in seconds since 1970, including days that `pass_days` skipped."""

    @abstractmethod
    def set_clock(self, node: str, ahead_s: int = 0) -> None:
        """Set a node's wall clock to the deployment's current time (`now_s`) plus `ahead_s`."""

    @abstractmethod
    def configure(self, node: str, sections: Sections) -> None:
        """Merge settings into a node's configuration file. They take effect when the node next starts or reloads."""

    @abstractmethod
    async def call_grpc(self, node: str, method: str, metadata: Mapping[str, str], sent: Sequence[bytes]) -> GrpcResult:
        """Call a method of a node's gRPC service `ObjectStore` with the serialized request messages in `sent`.

        An error that the server reports is returned as the result's status.

        Raises:
            NotSent: The call certainly did not reach the node.
            Lost: No response arrived, so the call may have taken effect.
        """

    @abstractmethod
    async def backlog(self, node: str) -> int | None:
        """Return the number of changes that still await delivery to notification and replication targets.

        The count comes from the given node. The result is None if that node cannot determine it now.
        """

    @abstractmethod
    async def lose_log(self) -> None:
        """Erase the external log of the log tier, such as etcd. All nodes must be stopped."""

    @abstractmethod
    def delete_hot_tier(self, node: str) -> None:
        """Delete a stopped node's local files of the log tier, as an operator does who gives the log up."""

    @abstractmethod
    async def reseed_log(self) -> None:
        """Reinitialise the log tier's erased log from the origin, as `amberio log reseed` does."""

    @abstractmethod
    def origin_connection(self) -> Connection:
        """Return a direct connection to the run's S3 origin, which bypasses all injected faults."""

    @abstractmethod
    def flush_traces(self) -> None:
        """Write the nodes' buffered trace events to their files."""

    def create_event_queue(self, name: str) -> EventQueue | None:
        """Create a queue for the events of the run's origin. Return None if this deployment has no SQS."""
        return None

    def running(self) -> list[str]:
        """Return the nodes that run, whether or not they are members."""
        return [node for node in self.cluster.nodes if self.cluster.state(node) == "running"]

    def ready(self) -> list[str]:
        """Return the nodes that can probably serve requests, without contacting them. The default is all that run."""
        return self.running()

    def resize(self, count: int) -> None:
        """Make the first `count` machines the initial members of a new cluster, and the others spares.

        All disks must be empty. The change takes effect at the next `configure`. Only the simulator supports this.
        """
        raise NotImplementedError("only the simulator can change the founders")

    def declare_new(self, node: str) -> str:
        """Initialise a stopped node's disks as `amberio start --init` does. Return the refusal, or "" on success.

        Only the simulator supports this.
        """
        raise NotImplementedError("only the simulator can declare disks new")

    async def send_to_origin(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Send a request directly to the simulated S3 origin, with the origin's access key, and return the response."""
        raise NotImplementedError("only the simulator has a cloud")

    def without_cloud(self) -> AbstractContextManager[None]:
        """Return a context in which the simulated S3 origin refuses the nodes' connections."""
        raise NotImplementedError("only the simulator has a cloud")

    def unplug_disk(self, node: str, path: str) -> None:
        """Make all operations fail on the disk of a node's data directory `path`. Only the simulator supports this."""
        raise NotImplementedError("only the simulator can exchange single disks")

    def plug_in_empty_disk(self, node: str, path: str) -> None:
        """Replace the disk of a node's data directory `path` by an empty one that works.

        The node must not be using the old disk. Only the simulator supports this.
        """
        raise NotImplementedError("only the simulator can exchange single disks")

    def watch_holds(self, on_hold: Callable[[str, str], None]) -> None:
        """Register a callback for each time that the fault `rivals` suspends a node's task at a trace event.

        The callback receives the node's name and the event's object path. Only the simulator supports this.
        """
        raise NotImplementedError("only the simulator can act at trace events")

    async def await_events(self, kinds: int, timeout_s: float, path: str = "", hold_s: float = 0) -> None:
        """Wait until the nodes have logged `kinds` different kinds of trace event, or return silently at the timeout.

        If `path` is not empty, only events of that object count. The task that logs the last event is suspended for
        `hold_s`. Only the simulator supports this.
        """
        raise NotImplementedError("only the simulator can act at trace events")

    def stalling(self, stalls: Mapping[int, tuple[Kind, float]]) -> AbstractContextManager[None]:
        """Return a context in which clients' requests stall inside the nodes. Real nodes are not affected.

        The waits of these requests are numbered from 0. With `{4: ("late_call", 0.9)}`, the task that begins wait 4
        reaches no peer, origin or pool of threads for 0.9 s, while other tasks continue.
        """
        return nullcontext()

    def runs_tlc(self) -> bool:
        """Return whether the nodes of this deployment can run TLC to check their own traces."""
        return False

    def pass_days(self, days: int) -> None:
        """Advance the wall clocks of all nodes by a number of days, without waiting."""
        self._skew_s += days * DAY_S
        for node in self.cluster.nodes:
            self.set_clock(node)

    async def follower_headers(self) -> Mapping[str, str]:
        """Return request headers that make a follower of the log tier catch up before it reads. The default is none."""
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
        """Return a description of each object in the origin by key, or an empty mapping if there is no origin."""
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
        """Roll the disks and master encryption keys of all nodes back to the last backup. The nodes must be stopped.

        The current part of the trace ends. A new part continues the trace as it was at the backup. No new part begins
        if nodes were running during the backup, or if another site has used the origin since.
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
        """Flip a bit in a few of a node's part and shard files. Return their number, or 0 if unsupported."""
        return 0

    def short_of_copies(self, members: Sequence[str], factor: int) -> set[str] | None:
        """Return the paths of the objects that lack an intact copy or shard on the running `members`.

        `factor` is the replication factor. The result is None if this deployment cannot inspect the disks.
        """
        return None

    def time_of(self, day: int, second: int) -> datetime:
        """Return the time that is `day` days and `second` seconds after midnight UTC of the run's first day."""
        return datetime.fromtimestamp(self._day_zero_s + day * DAY_S + second, UTC)

    def moment_of(self, time: datetime) -> Moment:
        """Convert a time to days and whole seconds since midnight UTC of the run's first day."""
        return Moment(*divmod(int(time.timestamp() - self._day_zero_s), DAY_S))
