"""The state that all components of a node share: its settings, its open disks, and its links to other nodes.

This module also has the readiness checks that depend on nothing but that state.
"""

from contextlib import ExitStack
from functools import partial
from typing import Final

from impl.base.background import InProgress
from impl.base.environment import Clock, Disk
from impl.base.model import site_name
from impl.cluster.disk_generations import DiskGenerations
from impl.cluster.endpoint import Endpoint
from impl.cluster.handshake import NodeIdentity
from impl.cluster.liveness import Liveness
from impl.cluster.peers import Peers
from impl.cluster.secret import Secret
from impl.cluster.version import ClusterVersion
from impl.cluster.watermarks import Watermarks
from impl.cluster.wire import NodeFacts, Sender
from impl.config.settings import Settings
from impl.host.release import release
from impl.node.environment import NodeEnvironment
from impl.node.limits import Timing
from impl.node.rounds import Rounds
from impl.node.topology import MembershipRecord, addresses, topology_of
from impl.protocol.rejoining import may_count
from impl.storage.multidisk.databases import Databases
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.discovery import FoundDisks
from impl.storage.multidisk.files import SpreadFiles, SpreadShards
from impl.storage.parts import PartStore, ShardStore
from impl.storage.records import FIRST
from impl.storage.reserve import FreeSpace
from impl.storage.store import Store
from impl.tracing.tracer import Tracer

LOAD_WINDOW_S: Final = 0.25
"""The shortest time over which the load is averaged."""
ROLLED_BACK: Final = (
    "it was rolled back, according to a node that was unreachable when this one started; restart this node, and it "
    "catches up"
)


class NodeContext:
    """The open resources that all components of one node share, such as its disks, its links and its trace.

    `open_node` creates the context. The argument `bodies` is the file system in which parts and shards are stored.
    """

    def __init__(
        self,
        settings: Settings,
        environment: NodeEnvironment,
        identity: NodeIdentity,
        *,
        store: Store,
        directories: Directories,
        found: FoundDisks,
        databases: Databases,
        bodies: Disk,
        free_space: FreeSpace,
        rounds: Rounds,
        record: MembershipRecord,
        tracer: Tracer,
        locks: ExitStack,
    ) -> None:
        self.settings = settings
        self.environment = environment
        self.clock = clock = environment.clock
        self.random = environment.random
        self.store = store
        self.directories = directories
        self.new_disks = found.new
        """The disks that the configuration lists, but that have not been added to the node yet."""
        self.found_table = found.table
        """The table of disks as the node found it at its start, or None if there was none."""
        self.found_labels = found.labels
        self.databases = databases
        self.free_space = free_space
        self.rounds = rounds
        self.record = record
        self.epochs = record.epochs
        self.version = ClusterVersion(store.records, tracer.emit)
        self.release = release()
        self.tracer = tracer
        self.locks = locks
        self.topology = topology = topology_of(identity, self.epochs)
        self.site_name = site_name(identity.cluster_id, settings.site.epoch)
        self.fence = Fence()
        self.epochs.follow(lambda _: self.fence.advance())
        self.load = LoadMeter(clock)
        request_s = settings.limits.request_s
        self.timing = Timing(request_s, attempt_lifetime_s=max(settings.healing.tombstone_grace_s, request_s))

        self.part_files = SpreadFiles(directories, bodies)
        self.shard_files = SpreadShards(directories, bodies, lambda: len(self.epochs.current.nodes("active")))
        self.parts = PartStore(self.part_files, settings.advanced)
        self.shards = ShardStore(self.shard_files, directories, bodies, settings.advanced)

        node_id, others = identity.node_id, addresses(settings, self.epochs.current, topology.others)
        are_enough = partial(may_count, topology.groups, node_id)
        self.marks = Watermarks(
            node_id, others, store.watermarks, are_enough, partial(store.disks.fail, reason=ROLLED_BACK)
        )
        hello = Sender(node_id, identity.incarnation)
        self.liveness = Liveness(
            hello, others, clock, self.marks, lambda: not all(self.disk_health().values()), self.facts
        )
        self.endpoint = Endpoint(
            identity,
            Secret(*settings.auth.secrets),
            DiskGenerations(store.records),
            self.liveness,
            clock=clock,
            random=self.random,
            network=environment.network,
            before_bytes=tracer.flush,
            advanced=settings.advanced,
            version=self.version,
        )
        self.endpoint.carry(self.epochs)
        self.peers = Peers(self.endpoint, others)

    def facts(self) -> NodeFacts:
        """Return this node's release and its number of failed disks, which its pings report to other nodes."""
        return NodeFacts(self.release, list(self.disk_health().values()).count(False))

    @property
    def first_directory(self) -> DataDirectory:
        """The data directory for files of which a node has only one, such as its audit log.

        This is the first disk that is in service and not draining. If there is none, a draining disk is preferred to a
        failed one.
        """
        table, each = self.directories.table, self.directories.by_number.values()
        active = dict(table.weights)
        return min(each, key=lambda directory: (bool(directory.failure), directory.number not in active))

    def disk_health(self) -> dict[int, bool]:
        """Return, for each disk number, whether both the disk and its database are in service."""
        databases, directories = self.store.disks.health, sorted(self.directories.by_number.items())
        return {number: not each.failure and databases.get(number, True) for number, each in directories}

    def not_ready(self, slot: int | None = None) -> str | None:
        """Return the reason why this node must not coordinate operations now, or None if it may.

        A node must be a member of the cluster. After it has lost a disk, all other nodes must also have confirmed that
        they know of the loss.

        Args:
            slot: The slot of the operation, or None to ask about all slots. If a disk was replaced while the node
                served, only the slots of that disk wait for the confirmations.
        """
        if not self.topology.is_serving:
            node_id = self.topology.node_id
            return f"{node_id} is not a member of the cluster; use another node, or run `amberio members add`"
        if not self.store.disks.behind:
            return None
        if not (missing := [node for node in self.topology.others if node not in self.fence.confirmations]):
            return None
        if self.fence.is_partial and slot is not None and slot not in self.store.disks.behind:
            return None
        return f"it lost its disk, and {', '.join(missing)} must learn of that first; start any that is stopped"

    def is_replica(self, slot: int) -> bool:
        """Return whether this node is a replica of the slot, and the slot's disk is in service."""
        return self.topology.node_id in self.topology.groups[slot].nodes and self.store.disks.is_serving(slot)

    def knows_its_claims(self) -> bool:
        """Return whether this node is certain to have a record of every path that it has ever claimed.

        A claim is the first proposal of a register, and must never be made twice. The result is False if a disk was
        ever lost, and until other nodes have confirmed that no disk was rolled back.
        """
        return self.store.records.disk_generation == FIRST and self.marks.is_confirmed

    def is_epoch_final(self) -> bool:
        """Return whether the current membership epoch is durable here, and no move of slots can begin in it.

        If the result is False, the caller must assume that any node may hold any path.
        """
        return self.record.is_kept and self.epochs.current.is_stable

    def slots_behind(self) -> int:
        """Return the number of this node's slots that it lost with a disk, and has not recovered yet."""
        return len(self.store.disks.behind.intersection(self.topology.slots))

    async def quiesce(self) -> None:
        """Wait until the membership epoch is durable, and no tombstone is in the middle of being collected.

        Call this before reporting this node's contents to another node, because collecting a tombstone raises the floor
        of its slot. Raises NotReady if the epoch cannot be written.
        """
        await self.record.keep()
        await self.fence.forgetting.idle.wait()

    async def close(self) -> None:
        """Close all links, finish pending disk writes, end the trace, and unlock the directories."""
        await self.peers.close()
        await self.parts.close()
        await self.shards.close()
        await self.store.close()
        self.tracer.close()
        self.locks.close()

    def abandon(self) -> None:
        """Close all files without writing anything more, to simulate a killed process."""
        self.tracer.abandon()
        self.store.abandon()
        self.locks.close()


class Fence:
    """A counter that invalidates the replies which this node has received from replicas (spec: FenceDisk).

    The counter `epoch` advances when a node loses a disk, and when the membership changes. A caller notes `epoch`
    before it sends a request, and may count the reply only while the value is unchanged.
    """

    def __init__(self) -> None:
        self.epoch = 0
        self.confirmations: dict[str, str] = {}
        """The nodes that have confirmed the loss of this node's disk, each with the id of its FenceDisk event."""
        self.is_partial = False
        """True if this node's lost disk was replaced while the node served.

        In that case, only the slots of that disk wait for the confirmations.
        """
        self.forgetting = InProgress()
        """The collections of tombstones that are in progress. They may rely on replies that are invalid by now."""

    def advance(self) -> None:
        """Invalidate the replies to all requests that have been sent so far."""
        self.epoch += 1


class LoadMeter:
    """Measures how busy the node is with client requests, so that background work can yield to them.

    Enter the meter as a context manager for the duration of each request.
    """

    def __init__(self, clock: Clock) -> None:
        self._now_s = clock.monotonic_s
        self._requests = 0
        self._busy_s = 0.0
        self._busy_since_s = self._window_began_s = self._now_s()
        self._share = 0.0

    def __enter__(self) -> None:
        if not self._requests:
            self._busy_since_s = self._now_s()
        self._requests += 1

    def __exit__(self, *_: object) -> None:
        self._requests -= 1
        if not self._requests:
            self._busy_s += self._now_s() - self._busy_since_s

    def share(self) -> float:
        """Return the recent fraction of time, from 0 to 1, in which at least one request was in progress.

        The value is computed at most once in LOAD_WINDOW_S, and covers the time since the previous computation.
        """
        now_s = self._now_s()
        if now_s - self._window_began_s >= LOAD_WINDOW_S:
            busy_s = self._busy_s + (now_s - self._busy_since_s if self._requests else 0.0)
            self._share = min(1.0, busy_s / (now_s - self._window_began_s))
            self._busy_s, self._busy_since_s, self._window_began_s = 0.0, now_s, now_s
        return self._share
