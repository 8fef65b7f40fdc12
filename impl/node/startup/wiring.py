"""Builds the parts of a node that serve requests, in order of dependency, and what they all share."""

from dataclasses import dataclass
from functools import partial

from impl.cluster.disk_generations import DiskGenerations
from impl.cluster.endpoint import Endpoint
from impl.cluster.liveness import Liveness
from impl.cluster.marks import Marks
from impl.cluster.peers import Peers
from impl.cluster.secret import Secret
from impl.cluster.wire import Hello
from impl.config.settings import Settings
from impl.environment import Clock
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import Reader
from impl.node.coordinator.rounds import Rounds
from impl.node.coordinator.uploads import Uploads
from impl.node.environment import NodeEnvironment
from impl.node.limits import Memory, Timing
from impl.node.membership.addresses import addresses
from impl.node.membership.record import Record
from impl.node.node import Requests
from impl.node.replica.grants import Grants
from impl.node.replica.part_pinning import PartPinning
from impl.node.replica.replica import Replica
from impl.node.startup.opening import Opened
from impl.node.topology import Topology
from impl.protocol.rejoining import may_count
from impl.storage.layout import MultiDiskLayout
from impl.storage.parts import PartStore, ShardStore
from impl.storage.store import Store
from impl.trace import Tracer


@dataclass(frozen=True)
class Common:
    """What nearly every part of a node needs."""

    settings: Settings
    topology: Topology
    timing: Timing
    environment: NodeEnvironment
    store: Store
    parts: PartStore
    shards: ShardStore
    tracer: Tracer
    endpoint: Endpoint
    marks: Marks
    peers: Peers
    record: Record

    @property
    def clock(self) -> Clock:
        return self.environment.clock

    @property
    def liveness(self) -> Liveness:
        return self.endpoint.liveness


def gather(settings: Settings, topology: Topology, opened: Opened, environment: NodeEnvironment) -> Common:
    node_id = topology.node_id
    dialled_at = addresses(settings, opened.record.epochs.current, topology.others)
    marks = Marks(
        node_id, dialled_at, opened.store.watermarks, environment.clock, partial(may_count, topology.groups, node_id)
    )
    endpoint = Endpoint(
        topology.identity,
        Secret(settings.auth.cluster_secret),
        DiskGenerations(opened.store.records),
        Liveness(Hello(node_id, topology.identity.incarnation), dialled_at, environment.clock, marks),
        clock=environment.clock,
        random=environment.random,
        network=environment.network,
        before_bytes=opened.tracer.flush,
    )
    endpoint.liveness.has_failed_disk = lambda: not all(opened.store.disks.health.values())
    endpoint.carry(opened.record.epochs)
    places = MultiDiskLayout(opened.directories)

    def has_free_space(slot: int) -> bool:
        return opened.room.has_space_for_parts(opened.directories[slot])

    return Common(
        settings=settings,
        topology=topology,
        timing=Timing(
            request_s=settings.limits.request_s,
            attempt_lifetime_s=max(settings.healing.tombstone_grace_s, settings.limits.request_s),
        ),
        environment=environment,
        store=opened.store,
        parts=PartStore(places, opened.bodies, has_free_space),
        shards=ShardStore(places, opened.bodies, has_free_space),
        tracer=opened.tracer,
        endpoint=endpoint,
        marks=marks,
        peers=Peers(endpoint, dialled_at),
        record=opened.record,
    )


@dataclass(frozen=True)
class Serving(Requests):
    """The parts that serve requests of clients, and those that also serve other nodes."""

    pinning: PartPinning
    replica: Replica


def build(common: Common, rounds: Rounds) -> Serving:
    topology, store, peers, tracer = common.topology, common.store, common.peers, common.tracer
    clock, timing, limits = common.clock, common.timing, common.settings.limits
    uploads = Uploads(
        topology.node_id,
        common.parts,
        peers,
        timing=timing,
        object_bytes_max=limits.object_bytes_max,
        memory=Memory(limits.uploads_bytes_max, limits.downloads_bytes_max),
        prefer=common.liveness.by_preference,
    )
    pinning = PartPinning(store.registers, common.parts, uploads, topology.locate, clock)
    replica = Replica(store, tracer, pinning, len(topology.groups))
    coordinator = Coordinator(
        topology,
        store.registers,
        replica,
        pinning,
        rounds,
        peers,
        tracer=tracer,
        clock=clock,
        random=common.environment.random,
        timing=timing,
    )
    reader = Reader(topology, replica, coordinator, peers, tracer, clock=clock, timing=timing)
    lister = Lister(topology, store.queries, reader, peers, tracer, timing=timing)
    leases = ReadLeases(partial(reader.known, with_lease=limits.read_leases), clock)
    grants = _grants(common, leases)
    # after a restart, a node recalls leases from the members of the epoch that it has recorded
    replica.grant = lambda path, holder: common.record.is_kept and grants.grant(path, holder)
    pinning.recalled = grants.recalled
    replica.is_foreign, pinning.epoch = topology.is_foreign, lambda: topology.epoch
    uploads.current = lambda slot, group: topology.groups[slot]
    common.record.epochs.follow(lambda membership: grants.admit(membership.nodes()))
    common.record.epochs.follow(lambda _: lister.follow())
    return Serving(coordinator, reader, lister, uploads, leases, pinning, replica)


def _grants(common: Common, own: ReadLeases) -> Grants:
    async def release(holder: str, path: str, timeout_s: float) -> None:
        if holder == common.topology.node_id:
            own.release(path)
        else:
            await common.peers.recall(holder, path, timeout_s)

    return Grants(common.topology.nodes, release, common.tracer, common.clock)
