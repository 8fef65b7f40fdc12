"""Builds a node's parts in order of dependency, in two steps.

`RequestPath` has all that reads and writes of registers need. The server (impl/server/server.py) builds its stores and
services on that. `NodeRuntime` then adds the maintenance and the links from other nodes, which use those stores.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, JobGroup, every
from impl.base.model import Head
from impl.cluster.serving import NodeHandlers, PeerServer
from impl.cluster.watermarks import WatermarkPacer
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import Reader
from impl.node.disks.operations import DiskOperations
from impl.node.disks.rebalancer import Rebalancer, Relocate
from impl.node.interface import Source
from impl.node.limits import MemoryLimits
from impl.node.maintenance.garbage_collector import CollectionSchedule, EndUploads, GarbageCollector
from impl.node.maintenance.healer import Healer
from impl.node.maintenance.read_repair import ReadRepair
from impl.node.maintenance.recoverer import Recoverer
from impl.node.maintenance.scrubber import RowScrubber, Scrubber
from impl.node.maintenance.striping import StripeStore, Striping
from impl.node.maintenance.tombstone_collector import TombstoneCollector
from impl.node.maintenance.version_flusher import VersionFlusher
from impl.node.membership.calls import MoveCalls, MoveProgress
from impl.node.membership.inventory import Inventory
from impl.node.membership.moves import Moves
from impl.node.membership.register import Unfinished
from impl.node.membership.rejoiner import Rejoiner
from impl.node.node import Node
from impl.node.parts.uploads import Uploads
from impl.node.register_store import RegisterStore, RequestHandlers
from impl.node.replica.deletions import DeletionAgreement
from impl.node.replica.grants import Grants
from impl.node.replica.local import LocalReplica
from impl.node.replica.part_pinning import PartPinning
from impl.node.replica.replica import Replica
from impl.node.status import slots_without_quorum
from impl.node.store import ExternalCopies
from impl.node.upgrades import Upgrades
from impl.protocol import events

WATERMARKS_EVERY_S: Final = 1.0
"""The interval at which the node records the watermarks of other nodes' disks."""
FREE_SPACE_EVERY_S: Final = 1.0
"""The interval at which the node checks whether its disks are full."""


class RequestPath:
    """The components of a node that serve requests: its replica, its coordinator, and the store that uses them.

    `external_source` returns a function that fetches the parts of a head from outside the cluster, or None
    (`ExternalCopies.source`). The replica uses it if no other replica has a part that it needs.
    """

    def __init__(self, context: NodeContext, external_source: Callable[[str, Head], Source | None]) -> None:
        settings, clock = context.settings, context.clock
        self.context = context

        # Bodies
        stripes = StripeStore(context)
        memory = MemoryLimits(settings.limits.uploads_bytes_max, settings.limits.downloads_bytes_max)
        uploads = Uploads(context, stripes.stripes, object_bytes_max=settings.limits.object_bytes_max, memory=memory)

        # The replica
        self.leases = ReadLeases(clock, settings.advanced)
        grants = Grants(context.topology.nodes, self._recall_lease, context.tracer, clock, settings.advanced)
        context.epochs.follow(lambda membership: grants.admit(membership.nodes()))
        self.pinning = pinning = PartPinning(
            context, uploads, stripes.names, grants, at_origin=external_source, on_accepted=stripes.hints.add
        )
        self.replica = replica = Replica(context, pinning, grants)
        self.progress = MoveProgress()
        inventory = Inventory(context, replica, self.progress)
        self.calls = MoveCalls(context.topology.node_id, context.peers, inventory.respond)

        # Requests
        self.deletions, self.unfinished = DeletionAgreement(context), Unfinished(context, self.calls)
        coordinator = Coordinator(
            context, replica, pinning, check_unfinished=self.unfinished.check, on_deleted=self.deletions.chosen
        )
        self.healer = Healer(context, pinning, coordinator)
        self.read_repair = ReadRepair(context, self.healer, is_enabled=settings.healing.enabled)
        reader = Reader(context, replica, coordinator, self.read_repair.is_behind)
        lister = Lister(context, reader)
        context.epochs.follow(lambda _: lister.follow())
        self.registers = RegisterStore(context, RequestHandlers(coordinator, reader, lister, uploads, self.leases))
        schedule = CollectionSchedule(context, settings.healing.parts_grace_s)
        self.striping = Striping(context, stripes, coordinator, lister, uploads, schedule)

    async def _recall_lease(self, holder: str, path: str, timeout_s: float) -> None:
        if holder == self.context.topology.node_id:
            self.leases.release(path)
        else:
            await self.context.peers.recall(holder, path, timeout_s)


@dataclass(frozen=True, kw_only=True)
class Extensions:
    """The hooks and jobs that higher layers, such as origins and the cache, supply to a `NodeRuntime`."""

    views: Sequence[Node]
    """A `Node` for each store that has heads. The first must be that of the register store."""
    copies: ExternalCopies
    end_uploads: EndUploads
    relocations: Sequence[Relocate]
    serve_cache: Callable[[bytes], Awaitable[tuple[bytes, bytes]]]
    """The handler of other nodes' calls to the cache, which the node passes on without interpreting them."""
    jobs: Job
    """The background jobs of the stores. They start before the node's maintenance, and close after it."""


class NodeRuntime(JobGroup):
    """A complete node, with its background jobs and the server for other nodes' requests.

    Call `prepare`, then `start`, and finally `close`. `failed` is set when the disks have failed, and the node must
    stop.
    """

    def __init__(self, path: RequestPath, node: Node, extensions: Extensions) -> None:
        self.context = context = path.context
        requests, clock = path.registers.requests, context.clock
        self.node = node
        self.liveness = context.liveness
        self.failed = context.store.disks.failed
        self.flush = context.tracer.flush
        self.replica = LocalReplica(context.store, context.parts, context.settings.advanced)
        self.leases, self.healer = path.leases, path.healer
        self._uploads, self._striping, self._attempts = requests.uploads, path.striping, requests.coordinator.metrics

        # Membership and disks
        self.moves = Moves(
            context, node, requests, path.pinning, path.striping, extensions.copies, path.calls, path.progress
        )
        self.upgrades = Upgrades(context, self.moves.register)
        self.recoverer = Recoverer(context, self.moves.rejoin)
        self.rejoiner = Rejoiner(context, requests, path.calls, path.unfinished, self.moves.rejoin)
        self.rebalancer = Rebalancer(context, extensions.relocations)
        self.disk_operations = DiskOperations(context, self.rebalancer, self.rejoiner)

        # Links from other nodes
        handlers = NodeHandlers(
            self._fence_disk,
            path.read_repair.on_report,
            path.leases.release,
            path.calls.serve,
            path.striping,
            extensions.serve_cache,
        )
        self._peer_server = PeerServer(context.endpoint, context.peers, path.replica, context.parts, handlers)
        self.rpc = self._peer_server.upgrade
        context.store.watermarks.follow(WatermarkPacer(context.marks, clock, self._peer_server.report_watermarks))

        super().__init__(
            BackgroundTask("watermarks", context.marks.keep, every(clock, WATERMARKS_EVERY_S), waits_first=True),
            BackgroundTask(
                "free space", context.free_space.measure, every(clock, FREE_SPACE_EVERY_S), waits_first=True
            ),
            extensions.jobs,
            path.replica,
            path.leases,
            path.read_repair,
            self.recoverer,
            self.rejoiner,
            self.rebalancer,
            self.disk_operations,
            _maintenance(path, extensions),
            path.striping,
            self.moves,
            self.upgrades,
        )

    async def prepare(self) -> None:
        """Bring the disks into service before `start`. Raises ConfigError, DiskFull."""
        await self.rejoiner.trace_loss()
        await self.rebalancer.prepare()
        await self.disk_operations.add_configured(self.context.new_disks)

    def start(self) -> None:
        """Enter the recorded epoch, dial the other nodes, and start the jobs."""
        self.context.epochs.follow(self.moves.follow)
        self.context.peers.open()
        super().start()

    async def close(self) -> None:
        """Stop serving other nodes, close the jobs, and then the disks."""
        self._peer_server.close()
        await super().close()
        await self.context.close()

    def in_use(self) -> dict[str, int]:
        """Return, by name, how much of each limited resource requests hold. On an idle node, any amount is a leak."""
        return {
            **self._uploads.in_use(),
            **self._striping.in_use(),
            "held_parts": self.context.parts.uses.held,
            "parts_for_nodes": self._peer_server.parts_in_progress,
        }

    def collect(self) -> Iterator[Metric]:
        context = self.context
        yield from super().collect()
        storage = (context.store.registers, context.parts, context.free_space)
        for each in (*storage, self._attempts, context.endpoint.counters, context.liveness.clocks):
            yield from each.collect()
        yield metrics.SLOTS_WITHOUT_QUORUM.of(slots_without_quorum(context))

    def _fence_disk(self, node: str, cause: str, slots: tuple[int, ...] | None) -> str:
        """Invalidate all replies because `node` has lost a disk, and return the id of the FenceDisk event."""
        self.context.fence.advance()
        causes, total_slots = (cause,) if cause else (), len(self.context.topology.groups)
        return self.context.tracer.emit(events.FenceDisk(cause=causes, of=node, slots=slots, total_slots=total_slots))


def _maintenance(path: RequestPath, extensions: Extensions) -> JobGroup:
    context, requests, healing = path.context, path.registers.requests, path.context.settings.healing
    return JobGroup(
        path.healer,
        path.deletions,
        TombstoneCollector(
            context, path.replica, grace_s=healing.tombstone_grace_s, may_forget=extensions.copies.may_forget
        ),
        VersionFlusher(context, extensions.views, extensions.copies),
        GarbageCollector(
            context,
            requests.uploads,
            requests.lister,
            grace_s=healing.parts_grace_s,
            end_uploads=extensions.end_uploads,
        ),
        Scrubber(context, requests.uploads, bytes_per_s=healing.scrub_bytes_per_s),
        RowScrubber(context, healing.scrub_row_bytes_per_s),
        is_enabled=healing.enabled,
    )
