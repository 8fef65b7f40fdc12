"""The lower half of the composition root (impl/server/server.py): builds a node's parts in order of dependency."""

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec
from prometheus_client import Metric

from impl import metrics
from impl.background import BackgroundTask, JobGroup, every
from impl.cluster.serving import NodeHandlers, PeerServer
from impl.cluster.watermarks import WatermarkPacer
from impl.config.cluster import DiskSettings
from impl.config.settings import Settings
from impl.model import Head
from impl.node.cache.assigner import Assigner
from impl.node.cache.backfill import Backfill
from impl.node.cache.clean import Cache
from impl.node.cache.conflicts import Conflicts
from impl.node.cache.discovery import Discovery, OnBucket
from impl.node.cache.eviction.confirmation import Confirmation
from impl.node.cache.eviction.limit import CacheLimit
from impl.node.cache.eviction.rows import RowEvictor
from impl.node.cache.fetcher import Fetcher
from impl.node.cache.import_pass import ImportPass
from impl.node.cache.importer import Importer
from impl.node.cache.lookup import Lookup
from impl.node.cache.origins import Unseal
from impl.node.cache.paged import PagedBodies
from impl.node.cache.refusals import OriginQuarantine
from impl.node.cache.resolver import Resolver
from impl.node.cache.shipper import Shipper
from impl.node.cache.staging.records import StagingRecords
from impl.node.cache.staging.stager import Stager
from impl.node.cache.tier import OriginTier, open_tier
from impl.node.cache.tiering import Tiering
from impl.node.cache.transfer.transferrer import Transferrer
from impl.node.cache.versions.order import FlushAll
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import Reader
from impl.node.disks.operations import DiskOperations
from impl.node.disks.rebalancer import Rebalancer
from impl.node.limits import MemoryLimits
from impl.node.logged import LoggedNode
from impl.node.maintenance.garbage_collector import EndUploads, GarbageCollector
from impl.node.maintenance.healer import Healer
from impl.node.maintenance.read_repair import ReadRepair
from impl.node.maintenance.recoverer import Recoverer
from impl.node.maintenance.scrubber import RowScrubber, Scrubber
from impl.node.maintenance.striping import StripeStore, Striping
from impl.node.maintenance.tombstone_collector import TombstoneCollector
from impl.node.membership.calls import MoveCalls, MoveProgress
from impl.node.membership.inventory import Inventory
from impl.node.membership.moves import Moves
from impl.node.membership.register import Unfinished
from impl.node.membership.rejoiner import Rejoiner
from impl.node.node import Node, RequestHandlers
from impl.node.parts.uploads import Uploads
from impl.node.replica.deletions import DeletionAgreement
from impl.node.replica.grants import Grants
from impl.node.replica.local import LocalReplica
from impl.node.replica.part_pinning import PartPinning
from impl.node.replica.replica import Replica
from impl.node.site import SiteRegister
from impl.node.status import slots_without_quorum
from impl.node.upgrades import Upgrades
from impl.node.versions.job import VersionFlusher
from impl.protocol import events

if TYPE_CHECKING:
    from impl.logtier.service import LogService

WATERMARKS_EVERY_S: Final = 1.0
"""How often to record the watermarks of other nodes' disks."""
FREE_SPACE_EVERY_S: Final = 1.0
"""How often to check whether disks are full."""


async def build_node(
    context: NodeContext, on_bucket: OnBucket, end_uploads: EndUploads, unseal: Unseal
) -> "NodeRuntime":
    """Open the origin and the log tier if they are configured, and build the node. Raises ConfigError, DiskFull.

    The three functions are the node's only calls into the layers above it. It makes none before it is started.
    """
    settings, node_id = context.settings, context.topology.node_id
    site = SiteRegister(context, lambda: runtime.node)
    archive = await open_tier(context, site) if settings.archive.kind != "none" else None
    log_tier = None
    if settings.log.backend != "none":
        from impl.logtier.service import LogService  # lazy import: most nodes have no log

        around = await context.environment.open_log_tier(_on_first_disk(context), node_id, context.locks)
        assert archive is not None and archive.fence is not None, "a log needs an archive"
        around = replace(around, archive=around.archive.guarded(archive.fence.guard))
        time = context.liveness.clocks.quorum_time
        log_tier = LogService(node_id, settings.log, around, settings.limits.object_bytes_max, time)
    runtime: NodeRuntime = NodeRuntime(context, site, archive, log_tier, on_bucket, end_uploads, unseal)
    await runtime.rejoiner.trace_loss()
    await runtime.rebalancer.prepare()
    await runtime.disk_operations.add_configured(context.new_disks)
    return runtime


def _on_first_disk(context: NodeContext) -> Settings:
    """The settings, in which this node has only the disk for what it has once."""
    own = context.settings.node(context.topology.node_id)
    first = msgspec.structs.replace(own, disks=(DiskSettings(context.first_directory.path),))
    nodes = tuple(first if node is own else node for node in context.settings.nodes)
    return msgspec.structs.replace(context.settings, nodes=nodes)


class NodeRuntime(JobGroup):
    """A node with its background jobs. `failed` is set when its disks have failed, and it must stop."""

    def __init__(
        self,
        context: NodeContext,
        site: SiteRegister,
        archive: OriginTier | None,
        log_tier: "LogService | None",
        on_bucket: OnBucket,
        end_uploads: EndUploads,
        unseal: Unseal,
    ) -> None:
        limits, healing, clock = context.settings.limits, context.settings.healing, context.clock
        self.context = context
        self.log_tier = log_tier
        self.liveness = context.liveness
        self.failed = context.store.disks.failed
        self.flush = context.tracer.flush
        self.replica = LocalReplica(context.store, context.parts, context.settings.advanced)
        self._striping: Striping
        self.node: Node

        # Bodies. A node's calls about shards may go to itself, so they lead back up, as those of other nodes do.
        stripes = StripeStore(context, lambda call: self._striping.respond(call))
        memory = MemoryLimits(limits.uploads_bytes_max, limits.downloads_bytes_max)
        self._uploads = uploads = Uploads(
            context, stripes.stripes, object_bytes_max=limits.object_bytes_max, memory=memory
        )
        self.cache = Cache(
            context, lambda: self.node, unseal, uploads.read_budget, lambda *asked: fetcher.fetch_range(*asked)
        )
        self.leases = ReadLeases(clock, context.settings.advanced)
        resolver = Resolver(
            context, archive, lambda path: self.node.leased(path), self.cache.origins.client, site, self.leases.holds
        )
        fetcher: Fetcher = Fetcher(resolver)

        # The replica
        pinning, replica = self._build_replica(stripes, fetcher)
        progress = MoveProgress()
        calls = MoveCalls(context.topology.node_id, context.peers, Inventory(context, replica, progress).respond)

        # Requests
        deletions, unfinished = DeletionAgreement(context), Unfinished(context, calls)
        coordinator = Coordinator(
            context, replica, pinning, check_unfinished=unfinished.check, on_deleted=deletions.chosen
        )
        self._attempts = coordinator.metrics
        self.healer = Healer(context, pinning, coordinator)
        read_repair = ReadRepair(context, self.healer, is_enabled=healing.enabled)
        reader = Reader(context, replica, coordinator, read_repair.is_behind)
        self.lister = lister = Lister(context, reader)
        context.epochs.follow(lambda _: lister.follow())
        requests = RequestHandlers(coordinator, reader, lister, uploads, self.leases)
        self.tiering = tiering = _build_tiering(
            context, resolver, fetcher, requests, on_bucket, self.cache, self._flush_all
        )
        self.import_pass = ImportPass(context, resolver, tiering.lookup, coordinator)
        self.node = LoggedNode(context, requests, tiering, log_tier) if log_tier else Node(context, requests, tiering)
        self.transferrer = Transferrer(context, tiering, self.node, reader, lister, coordinator)
        self.cache.exclusive = tiering

        # Maintenance and membership
        gc = GarbageCollector(context, uploads, lister, grace_s=healing.parts_grace_s, end_uploads=end_uploads)
        self._striping = Striping(context, stripes, coordinator, lister, uploads, gc)
        self.moves = Moves(context, self.node, requests, pinning, self._striping, tiering, calls, progress)
        self.upgrades = Upgrades(context, self.moves.register)
        self.recoverer = Recoverer(context, self.moves.rejoin)
        self.rejoiner = Rejoiner(context, requests, calls, unfinished, self.moves.rejoin)
        self.rebalancer = Rebalancer(context)
        self.disk_operations = DiskOperations(context, self.rebalancer, self.rejoiner)

        # Links from other nodes
        self._peer_server = self._build_peer_server(replica, read_repair, calls)
        self.rpc = self._peer_server.upgrade
        context.store.watermarks.follow(WatermarkPacer(context.marks, clock, self._peer_server.report_watermarks))

        maintenance = self._build_maintenance(replica, deletions, gc)
        super().__init__(
            BackgroundTask("watermarks", context.marks.keep, every(clock, WATERMARKS_EVERY_S), waits_first=True),
            BackgroundTask(
                "free space", context.free_space.measure, every(clock, FREE_SPACE_EVERY_S), waits_first=True
            ),
            self.cache,
            tiering,
            replica,
            self.leases,
            read_repair,
            self.recoverer,
            self.rejoiner,
            self.rebalancer,
            self.disk_operations,
            maintenance,
            self._striping,
            self.moves,
            self.upgrades,
            log_tier,
            tiering.discovery,
            self.import_pass,
            Backfill(context, tiering, reader),
        )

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
        """How much requests hold of each limited resource. Whatever an idle node still holds has leaked."""
        return {
            **self._uploads.in_use(),
            **self._striping.in_use(),
            "held_parts": self.context.parts.uses.held,
            "parts_for_nodes": self._peer_server.parts_in_progress,
            "ships": self.tiering.ships(),
        }

    def collect(self) -> Iterator[Metric]:
        context = self.context
        yield from super().collect()
        storage = (context.store.registers, context.parts, context.free_space)
        for each in (*storage, self._attempts, context.endpoint.counters, context.liveness.clocks):
            yield from each.collect()
        yield metrics.SLOTS_WITHOUT_QUORUM.of(slots_without_quorum(context))
        yield metrics.IN_USE.by({(name,): used for name, used in self.in_use().items()})

    def _build_replica(self, stripes: StripeStore, fetcher: Fetcher) -> tuple[PartPinning, Replica]:
        context, clock = self.context, self.context.clock
        grants = Grants(context.topology.nodes, self._recall_lease, context.tracer, clock, context.settings.advanced)
        context.epochs.follow(lambda membership: grants.admit(membership.nodes()))
        pinning = PartPinning(
            context,
            self._uploads,
            stripes.names,
            grants,
            in_archive=fetcher.source,
            on_accepted=lambda path, head: self._striping.on_accepted(path, head),
        )
        return pinning, Replica(context, pinning, grants)

    def _build_peer_server(self, replica: Replica, read_repair: ReadRepair, calls: MoveCalls) -> PeerServer:
        context = self.context
        handlers = NodeHandlers(
            self._fence_disk, read_repair.on_report, self.leases.release, calls.serve, self._striping, self.cache.serve
        )
        return PeerServer(context.endpoint, context.peers, replica, context.parts, handlers)

    def _build_maintenance(self, replica: Replica, deletions: DeletionAgreement, gc: GarbageCollector) -> JobGroup:
        context, healing = self.context, self.context.settings.healing
        return JobGroup(
            self.healer,
            deletions,
            TombstoneCollector(
                context, replica, grace_s=healing.tombstone_grace_s, may_forget=self.tiering.lookup.may_forget
            ),
            VersionFlusher(context, [store.flusher for store in self.node.stores()], self.tiering),
            gc,
            Scrubber(context, self._uploads, bytes_per_s=healing.scrub_bytes_per_s),
            RowScrubber(context, healing.scrub_row_bytes_per_s),
            is_enabled=healing.enabled,
        )

    async def _flush_all(self, path: str, head: Head) -> None:
        await self.node.stores()[0].flusher.flush_all(path, head)

    async def _recall_lease(self, holder: str, path: str, timeout_s: float) -> None:
        if holder == self.context.topology.node_id:
            self.leases.release(path)
        else:
            await self.context.peers.recall(holder, path, timeout_s)

    def _fence_disk(self, node: str, cause: str, slots: tuple[int, ...] | None) -> str:
        """Another node has lost its disk: void all replies so far, and trace that (spec: FenceDisk)."""
        self.context.fence.advance()
        causes, total_slots = (cause,) if cause else (), len(self.context.topology.groups)
        return self.context.tracer.emit(events.FenceDisk(cause=causes, of=node, slots=slots, total_slots=total_slots))


def _build_tiering(
    context: NodeContext,
    resolver: Resolver,
    fetcher: Fetcher,
    requests: RequestHandlers,
    on_bucket: OnBucket,
    cache: Cache,
    flush_all: FlushAll,
) -> Tiering:
    reader = requests.reader
    assigner = Assigner(context, resolver, reader, requests.coordinator, requests.uploads, fetcher)
    records = StagingRecords(context, reader, requests.coordinator, requests.lister)
    stager = Stager(context, resolver, records, reader, requests.uploads, fetcher)
    shipper = Shipper(context, resolver, assigner, reader, stager, flush_all)
    quarantine = OriginQuarantine(context, resolver, shipper)
    conflicts = Conflicts(
        context,
        resolver,
        shipper,
        quarantine,
        reader=reader,
        coordinator=requests.coordinator,
        uploads=requests.uploads,
    )
    discovery = Discovery(context, resolver.default, reader, requests.coordinator, on_bucket)
    confirmation = Confirmation(context, resolver, shipper)
    importer = Importer(context, resolver, reader, requests.coordinator, requests.uploads)
    lookup = Lookup(context, resolver, reader, requests.coordinator, cache.pages, importer)
    rows = RowEvictor(context, resolver, confirmation, reader, requests.coordinator)
    limit = CacheLimit(context, resolver, confirmation, rows, requests.lister)
    paged = PagedBodies(context, resolver, fetcher, requests.uploads, cache.pages)
    return Tiering(
        context,
        resolver,
        assigner,
        fetcher,
        shipper,
        discovery,
        lookup,
        requests.lister,
        conflicts,
        limit,
        paged,
    )
