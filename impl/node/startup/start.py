"""Wires one node: builds its parts in order of dependency, then starts its background tasks.

`opening.py` opens what they rest on, and `running.py` shuts them down.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Final

from prometheus_client.registry import Collector

from impl.background import BackgroundTask, Wait, every
from impl.cluster.epochs import Epochs
from impl.cluster.handshake import NodeIdentity
from impl.cluster.metrics import LinkMetrics
from impl.cluster.registry.embedded import Cluster
from impl.cluster.serving import PeerServer
from impl.config.agreed import agreed_values
from impl.config.settings import Settings
from impl.node.cache.evictor import EVERY_S as EVICT_EVERY_S
from impl.node.cache.evictor import Evictor
from impl.node.cache.fetcher import Fetcher
from impl.node.cache.importer import Importer
from impl.node.cache.reach import EVERY_S as REACH_EVERY_S
from impl.node.cache.reach import Reach, key_of
from impl.node.cache.refusals import Refusals
from impl.node.cache.shipper import Shipper
from impl.node.cache.tier import Tier
from impl.node.cache.tiering import Exchange, Tiering
from impl.node.cache.write_back import WriteBackScheduler
from impl.node.coordinator.read_repair import ReadRepair
from impl.node.environment import NodeEnvironment
from impl.node.erasure.wiring import Striping
from impl.node.in_use import InUse
from impl.node.logged import LoggedNode
from impl.node.maintenance.garbage_collector import GarbageCollector
from impl.node.maintenance.healer import Healer, HealingMetrics
from impl.node.maintenance.recoverer import Recoverer
from impl.node.maintenance.scrubber import RowScrubber, Scrubber
from impl.node.maintenance.tombstone_collector import CollectorMetrics, TombstoneCollector
from impl.node.membership.moves import Moves
from impl.node.node import Node
from impl.node.quorums import Quorums
from impl.node.replica.deletions import EVERY_S as AGREE_EVERY_S
from impl.node.replica.deletions import DeletionAgreement
from impl.node.replica.records import Records
from impl.node.startup.opening import Receive, open_node
from impl.node.startup.rejoiner import EVERY_S as REJOIN_EVERY_S
from impl.node.startup.rejoiner import Rejoiner
from impl.node.startup.running import NodeRuntime
from impl.node.startup.uploaded_parts import fetch_uploaded
from impl.node.startup.wiring import Common, Serving, build, gather
from impl.node.status import Status
from impl.node.topology import topology_of
from impl.protocol import events
from impl.storage.records import FIRST
from impl.storage.reserve import Room

MARKS_EVERY_S: Final = 1.0
"""How often to write down how far the disks of other nodes have come."""
ROOM_EVERY_S: Final = 1.0
"""How often to check whether disks are full."""
FULL_PARTS_EVERY_S: Final = 60.0
"""How often to look for unreferenced parts while a disk is full."""
OLD_COPY: Final = (
    "it is an old copy, put back, as a node says that could not be reached when this one was started; start it again, "
    "and it catches up"
)


async def start_node(
    settings: Settings,
    cluster: Cluster,
    node_id: str,
    environment: NodeEnvironment,
    receive: Receive,
    may_migrate: bool,
) -> NodeRuntime:
    """Start one node, which dials the others in the background. Data of an older format is migrated if `may_migrate`.

    Raises ConfigError if its disk cannot be used, DiskFull.
    """
    opened = await open_node(settings, cluster, node_id, environment, receive, may_migrate)
    identity = NodeIdentity(node_id, opened.store.records.incarnation, cluster.cluster_id, agreed_values(settings))
    epochs = opened.record.epochs
    common = gather(settings, topology_of(identity, epochs), opened, environment)
    serving = build(common, opened.rounds)
    quorums = Quorums(common.topology, common.peers)
    tiering = await _tiering(common, serving) if settings.archive.kind != "none" else None
    rejoiner = _rejoiner(common, serving)
    status = _status(common, opened.room, quorums, epochs, rejoiner)
    maintenance = _maintenance(common, serving, tiering, opened.room)
    server = _peer_server(common, serving, maintenance)
    striping = server.shards = Striping(common, serving, lambda: maintenance.gc.grace_s, maintenance.until_collection)
    recoverer = Recoverer(common.store.registers, serving.coordinator, common.clock)
    recovering = BackgroundTask("recovering", recoverer.look, recoverer.until_more, waits_first=True)
    rejoining = BackgroundTask("rejoining", rejoiner.look, every(common.clock, REJOIN_EVERY_S), waits_first=False)
    marking = _marking(common, serving, server)
    seeing_room = BackgroundTask("room", opened.room.look, every(common.clock, ROOM_EVERY_S), waits_first=True)
    await rejoiner.trace_loss()
    node = await _node(common, serving, tiering, status, opened.locks)
    moves = _moves(common, serving, maintenance, striping, tiering, node)
    server.on_call = moves.calls.serve
    rejoiner.fetch_uploaded = partial(fetch_uploaded, common, serving, moves.calls)
    common.peers.open()
    marking.start()
    seeing_room.start()
    if tiering is not None:
        serving.pinning.source = tiering.source
        tiering.start()
    recovering.start()
    if common.store.disks.behind:
        rejoining.start()
    if settings.healing.enabled:
        for task in maintenance.tasks:
            task.start()
    striping.start()
    in_use = _in_use(common, serving, server, striping, tiering)
    tasks = (recovering, rejoining, marking, seeing_room, *maintenance.tasks)
    of_archive = (*tiering.tasks, tiering.importer.task) if tiering is not None else ()
    collectors = _collectors(common, serving, maintenance, tiering)
    return NodeRuntime(
        common,
        node,
        server,
        maintenance.healer,
        maintenance.gc,
        tiering,
        moves=moves,
        tasks=(moves, striping, *tasks, maintenance.repair, serving.leases, serving.replica),
        in_use=in_use,
        collectors=(rejoiner, recoverer, quorums, opened.room, in_use, moves, striping.totals, *collectors),
        background=(*tasks, *of_archive, *moves.tasks, *striping.tasks),
        locks=opened.locks,
    )


async def _node(common: Common, serving: Serving, tiering: Tiering | None, status: Status, locks: ExitStack) -> Node:
    """What the APIs talk to; with a log tier if one is configured, which is not started yet."""
    kind = Node if common.settings.log.backend == "none" else LoggedNode
    node = kind(
        common.topology, serving, tiering, status, common.tracer, clock=common.clock, random=common.environment.random
    )
    if isinstance(node, LoggedNode):
        from impl.logtier.service import LogService

        around = await common.environment.open_log_tier(common.settings, node.node_id, locks)
        node.log = LogService(node.node_id, common.settings.log, around, common.settings.limits.object_bytes_max)
        node.log.shipper.time = node.quorum_time
    return node


def _status(common: Common, room: Room, quorums: Quorums, epochs: Epochs, rejoiner: Rejoiner) -> Status:
    behind = rejoiner.slots_behind
    return Status(
        common.settings,
        common.store.disks,
        room,
        common.liveness,
        common.peers,
        quorums,
        epochs=epochs,
        slots_behind=behind,
    )


def _peer_server(common: Common, serving: Serving, maintenance: "_Maintenance") -> PeerServer:
    server = PeerServer(common.endpoint, common.peers, serving.replica, common.parts)
    server.on_recall = serving.leases.release
    server.on_fence_disk = _on_fence_disk(common, serving, maintenance)
    serving.reader.on_behind, server.on_behind = maintenance.repair.is_behind, maintenance.repair.on_report
    return server


def _marking(common: Common, serving: Serving, server: PeerServer) -> BackgroundTask:
    """Wire up the marks that give away an old copy of a disk; returns the task that records those of other nodes."""
    common.marks.on_risen = server.report_marks
    common.store.watermarks.follow(common.marks)
    common.marks.on_old_copies = partial(common.store.disks.fail, reason=OLD_COPY)
    # not on a replaced disk, nor on an old copy of one
    serving.coordinator.knows_its_claims = lambda: (
        common.store.records.disk_generation == FIRST and common.marks.is_confirmed
    )
    return BackgroundTask("marks", common.marks.keep, every(common.clock, MARKS_EVERY_S), waits_first=True)


def _in_use(common: Common, serving: Serving, server: PeerServer, striping: Striping, tiering: Tiering | None) -> InUse:
    resources: dict[str, Callable[[], int]] = {
        **serving.uploads.in_use(),
        **striping.in_use(),
        "held_parts": lambda: common.parts.uses.held,
        "parts_for_nodes": lambda: server.parts_in_progress,
    }
    if tiering is not None:
        resources["ships"] = tiering.ships
    return InUse(resources)


def _rejoiner(common: Common, serving: Serving) -> Rejoiner:
    """The recovery after a lost disk; until it is done, this node coordinates nothing."""
    rejoiner = Rejoiner(
        common.topology, common.store, serving.coordinator, common.peers, common.tracer, timing=common.timing
    )
    serving.coordinator.not_ready = rejoiner.not_ready
    rejoiner.keep_epoch = common.record.keep
    return rejoiner


async def _tiering(common: Common, serving: Serving) -> Tiering:
    """The archive, and everything that works with it."""
    topology, wanted, store, parts = common.topology, common.settings.archive, common.store, common.parts
    reader, liveness, clock = serving.reader, common.liveness, common.clock
    was_there = bool(await store.records.counter(key_of(wanted)))
    if not was_there and (store.disks.behind or not topology.is_serving):  # only a founding node begins an archive
        await store.records.set_counter(key_of(wanted), 1)
        was_there = True
    tier = Tier(await common.environment.open_archive(wanted, was_there), wanted)
    reach = Reach(tier, store.records, was_there)
    fetcher = Fetcher(tier, store.queries, parts, reach)
    shipper = Shipper(
        topology,
        tier,
        store.registers,
        reader,
        serving.uploads,
        fetcher,
        peers=common.peers,
        tracer=common.tracer,
        clock=clock,
    )
    refusals = Refusals(topology, tier, store, shipper, common.peers, liveness=liveness, clock=clock)
    records = Records(topology, store.registers, common.peers, common.timing)
    write_back = WriteBackScheduler(
        topology, wanted, store, shipper, refusals, records, reach=reach, liveness=liveness, clock=clock
    )
    evictor = Evictor(
        topology,
        store,
        parts,
        serving.lister,
        common.tracer,
        clock=clock,
        above_bytes=wanted.evict_above_bytes,
        is_held=shipper.is_held,
    )
    importer = Importer(
        topology,
        tier,
        reader,
        serving.coordinator,
        scan=common.settings.init_scan,
        liveness=liveness,
        clock=clock,
        reserved=() if common.settings.log.backend == "none" else (common.settings.log.prefix,),
    )
    tasks = [
        BackgroundTask("shipping", write_back.ship_due, write_back.until_more, waits_first=False),
        BackgroundTask("reaching the archive", reach.look, every(clock, REACH_EVERY_S), waits_first=False),
        BackgroundTask("refused", refusals.retry_due, every(clock, wanted.refused_again_s), waits_first=True),
        BackgroundTask(
            "settling", write_back.finalize_due, every(clock, write_back.finalize_every_s), waits_first=True
        ),
    ]
    if wanted.evict_above_bytes:
        tasks.append(BackgroundTask("evicting", evictor.look_if_stored, every(clock, EVICT_EVERY_S), waits_first=True))
    exchange = Exchange(shipper, write_back, refusals, reach, fetcher, evictor, importer, tasks)
    return Tiering(tier, exchange, store.queries, parts, topology.locate)


@dataclass(frozen=True)
class _Maintenance:
    """The background tasks that maintain this node's data."""

    healer: Healer
    repair: ReadRepair
    collector: TombstoneCollector
    agreement: DeletionAgreement
    gc: GarbageCollector
    scrubber: Scrubber
    row_scrubber: RowScrubber
    until_collection: Wait
    tasks: Sequence[BackgroundTask]


def _maintenance(common: Common, serving: Serving, tiering: Tiering | None, room: Room) -> _Maintenance:
    topology, healing, clock, timing = common.topology, common.settings.healing, common.clock, common.timing
    healer = Healer(topology, common.store, serving.pinning, serving.coordinator, common.peers, timing=timing)
    collector = _tombstone_collector(common, serving, tiering)
    agreement = DeletionAgreement(topology, common.store.queries, common.peers, clock=clock, timing=timing)
    serving.coordinator.on_deleted = agreement.chosen
    repair = ReadRepair(topology, healer, common.peers, clock=clock, timing=timing, is_enabled=healing.enabled)
    gc = GarbageCollector(
        topology,
        common.store,
        common.parts,
        serving.uploads,
        serving.lister,
        clock=clock,
        grace_s=healing.parts_grace_s,
        evicts=common.settings.archive.evict_above_bytes > 0,
        is_full=lambda: bool(room.full),
    )

    async def rest() -> None:
        """Sleep until the next look for unreferenced parts; less long if a disk is or becomes full."""
        left_s = healing.parts_every_s
        while left_s > FULL_PARTS_EVERY_S:
            await clock.sleep(FULL_PARTS_EVERY_S)
            left_s -= FULL_PARTS_EVERY_S
            if room.full:
                return
        await clock.sleep(left_s)

    scrubber = Scrubber(
        topology,
        common.store,
        common.parts,
        serving.uploads,
        clock=clock,
        bytes_per_s=healing.scrub_bytes_per_s,
    )
    row_scrubber = RowScrubber(common.store, clock, healing.scrub_row_bytes_per_s)
    tasks = (
        BackgroundTask("healing", healer.look, every(clock, healing.every_s), waits_first=False),
        BackgroundTask("agreement", agreement.look, every(clock, AGREE_EVERY_S), waits_first=False),
        BackgroundTask("chosen deletions", agreement.send, agreement.until_chosen, waits_first=True),
        BackgroundTask("tombstones", collector.collect, every(clock, healing.tombstones_every_s), waits_first=False),
        BackgroundTask("parts", gc.look, rest, waits_first=True),
        BackgroundTask("scrubbing", scrubber.scrub, every(clock, healing.parts_every_s), waits_first=False),
        BackgroundTask("scrubbing rows", row_scrubber.scrub, every(clock, healing.parts_every_s), waits_first=False),
    )
    return _Maintenance(healer, repair, collector, agreement, gc, scrubber, row_scrubber, rest, tasks)


def _forget_replies(serving: Serving, maintenance: _Maintenance) -> None:
    for counting in (serving.coordinator, serving.reader, serving.lister, maintenance.collector, maintenance.agreement):
        counting.forget_replies()


def _moves(
    common: Common, serving: Serving, maintenance: _Maintenance, striping: Striping, tiering: Tiering | None, node: Node
) -> Moves:
    """The changes of membership; from here on, the node follows them."""

    async def before_reporting() -> None:
        await common.record.keep()
        await maintenance.collector.quiet()

    serving.replica.before_reporting = before_reporting
    maintenance.collector.is_finalized = lambda: common.record.is_kept and common.record.epochs.current.is_finalized
    moves = Moves(common, serving, node, striping, tiering, before_reporting)
    moves.epochs.follow(lambda _: _forget_replies(serving, maintenance))
    moves.epochs.follow(moves.follow)
    return moves


def _on_fence_disk(
    common: Common, serving: Serving, maintenance: _Maintenance
) -> Callable[[str, str, tuple[int, ...] | None], str]:
    """The handler for another node's lost disk: discard all replies so far, and trace it (spec: FenceDisk)."""

    def discard_replies(node: str, cause: str, slots: tuple[int, ...] | None) -> str:
        _forget_replies(serving, maintenance)
        causes = (cause,) if cause else ()
        return common.tracer.emit(
            events.FenceDisk(cause=causes, of=node, slots=slots, total_slots=len(common.topology.groups))
        )

    return discard_replies


def _tombstone_collector(common: Common, serving: Serving, tiering: Tiering | None) -> TombstoneCollector:
    archive = common.settings.archive
    return TombstoneCollector(
        common.topology,
        common.store,
        serving.replica,
        common.peers,
        clock=common.clock,
        timing=common.timing,
        grace_s=common.settings.healing.tombstone_grace_s,
        is_tiered=lambda path: archive.mode_of(path) != "none",
        # the import cannot tell a forgotten deletion from a path never written, and would bring the object back
        may_forget=lambda: tiering is None or tiering.importer.progress.is_done,
    )


def _collectors(
    common: Common, serving: Serving, maintenance: _Maintenance, tiering: Tiering | None
) -> tuple[Collector, ...]:
    """All Prometheus collectors of this node."""
    return (
        serving.coordinator.metrics,
        common.store.registers,
        common.store.disks,
        common.parts,
        LinkMetrics(common.endpoint.counters),
        common.liveness.clocks,
        HealingMetrics(maintenance.healer.total),
        CollectorMetrics(maintenance.collector.total),
        maintenance.gc,
        maintenance.scrubber,
        maintenance.row_scrubber,
        maintenance.repair,
        *(tiering.collectors if tiering is not None else ()),
    )
