"""A `Deployment` in the simulator. Only here can a driver look into nodes, and damage single rows and files."""

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from impl.api.admin.relay import RELAY
from impl.base.errors import AmberioError, ConfigError, PeerError
from impl.base.request_scope import SCOPE
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.node.runtime import NodeRuntime
from impl.node.startup.opening import accept_copies, initialise
from impl.server.config_file import settings_of
from impl.server.server import Server
from tracegen.amberio.cluster.client.sender import send_once, send_proved
from tracegen.amberio.cluster.deployment import simulated_cloud
from tracegen.amberio.cluster.deployment.interface import Deployment, GrpcResult
from tracegen.amberio.cluster.deployment.simulated_tiers import SimTiers
from tracegen.amberio.cluster.node_config import (
    NO_SECTIONS,
    NodeSite,
    Sections,
    disks_below,
    merged,
    node_config,
)
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.cluster.sim.audits.copies import short_of_copies
from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.cluster.sim.deliveries import SimDeliveryClient
from tracegen.amberio.cluster.sim.event_queue import SimQueue
from tracegen.amberio.cluster.sim.inside import Inside
from tracegen.amberio.cluster.sim.settings import ORIGIN_PLACES, SECRET, with_sections
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.cluster.sim.transport import DirectConnection
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape, SharedOriginShape
from tracegen.backends.sim.glitch import GLITCH, Glitch, Kind
from tracegen.backends.sim.loop import OWNER
from tracegen.core.cluster import OriginEntry, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.core.run_paths import RunPaths

CORRUPT_FILES: Final = 3
RELAY_S: Final = 5.0
LATE_S_MAX: Final = 1.0
"""The maximum delay of a late delivery to a notification or replication target.

Most late deliveries still arrive after their retry. The next step of a test waits for them.
"""

Result = TypeVar("Result")


class SimDeployment(Deployment):
    """A `Deployment` in the simulator, which also lets a test inspect nodes and damage single rows and files.

    If `sections` has any settings, the nodes parse the same configuration as real nodes. Otherwise their limits are
    drawn from the seed (`sim/settings.py`), `advanced` applies, and their disks are audited when the cluster stops. If
    `is_guarded` is true, writes of the native API look up their bucket first, as on a real node.
    """

    cluster: SimCluster
    cluster_secret = SECRET

    def __init__(
        self,
        sim: Simulation,
        run_paths: RunPaths,
        shape: ClusterShape,
        origin: OriginShape,
        *,
        sections: Sections = NO_SECTIONS,
        shared_origin: SharedOriginShape | None = None,
        advanced: AdvancedSettings = ADVANCED_DEFAULTS,
        is_guarded: bool = True,
    ) -> None:
        seed, self._origin = str(sim.seed), origin
        parsed = _parsed(shape, origin, run_paths, sections) if sections else None
        cluster = SimCluster(
            shape,
            run_paths,
            sim.loop,
            seed,
            origin=origin,
            shared_origin=shared_origin,
            advanced=advanced,
            settings=parsed,
        )
        sim.at_exit(cluster.close)
        super().__init__(cluster, shape, sections, run_paths)
        self.cloud: simulated_cloud.SimCloud | None = None
        self.tiers = SimTiers(cluster, sim.seed, run_paths.origin if origin.kind == "directory" else None)
        sim.at_exit(self.tiers.close)
        self._parses = parsed is not None
        self._deliveries = SimDeliveryClient(self.targets, seed, is_lossy=shape.nodes > 1, late_s_max=LATE_S_MAX)
        for node in map(cluster.sim_node, cluster.nodes):
            node.delivery_client = self._deliveries
            node.relay = partial(self._relay, node.name)
            node.reread = partial(self._reread, node.name)
            node.is_guarded = is_guarded
            node.client_ip = "127.0.0.1"

    def origin_connection(self) -> DirectConnection:
        return DirectConnection(self.cluster.sim_bucket.fake_bucket)

    def create_event_queue(self, name: str) -> SimQueue:
        queue = SimQueue(name)
        self.cluster.sim_bucket.queues[queue.url] = queue
        return queue

    def flush_traces(self) -> None:
        self.cluster.flush_traces()

    def ready(self) -> list[str]:
        insides = ((node, self.cluster.sim_node(node).inside()) for node in self.cluster.nodes)
        return [node for node, inside in insides if inside and inside.running.node.not_ready() is None]

    def now_s(self) -> float:
        return self.cluster.now_ms() / 1000 + self._skew_s

    def set_clock(self, node: str, ahead_s: int = 0) -> None:
        self.cluster.set_skew_ms(node, (self._skew_s + ahead_s) * 1000)

    def pass_days(self, days: int) -> None:
        super().pass_days(days)
        if self.cloud:
            self.cloud.cluster.set_skew_ms(simulated_cloud.NODE, self._skew_s * 1000)

    async def send_to_origin(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        assert self.cloud is not None
        return await self.cloud.send(method, target, headers, body)

    def without_cloud(self) -> AbstractContextManager[None]:
        assert self.cloud is not None
        return self.cloud.unreachable()

    async def follower_headers(self) -> Mapping[str, str]:
        has_follower = self.sections[self.cluster.nodes[0]].get("log", {}).get("followers")
        return {"x-amberio-min-seq": str((await self.tiers.log.marks()).last)} if has_follower else {}

    def resize(self, count: int) -> None:
        factor, spares = min(count, 3), self.shape.nodes - count
        self.shape = replace(self.shape, factor=factor, min_write_replicas=factor // 2 + 1, spares=spares)
        self.cluster.reshape(self.shape)
        self.traces.founders = self.shape.founders

    def declare_new(self, node: str) -> str:
        return self.cluster.sim_node(node).command(initialise)

    def watch_holds(self, on_hold: Callable[[str, str], None]) -> None:
        self.cluster.triggers.on_hold = lambda event: on_hold(event.node, event.path or "")

    async def await_events(self, kinds: int, timeout_s: float, path: str = "", hold_s: float = 0) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.cluster.triggers.nth_kind(kinds, path, hold_s)

    @contextmanager
    def stalling(self, stalls: Mapping[int, tuple[Kind, float]]) -> Iterator[None]:
        loop, waits = self.cluster.loop, itertools.count()

        def on_wait(node: str) -> None:
            is_ours = OWNER.get() is self.cluster.sim_node(node).owner  # The cloud's node has the same name.
            if is_ours and (scope := SCOPE.get()) and not scope.is_closed and (stall := stalls.get(next(waits))):
                kind, stall_s = stall
                GLITCH.set(Glitch(kind, loop.time() + stall_s, self.cluster.nodes, nullcontext, spares_threads=True))

        loop.on_wait.append(on_wait)
        try:
            yield
        finally:
            loop.on_wait.remove(on_wait)

    def unplug_disk(self, node: str, path: str) -> None:
        self.cluster.disk(node).at(Path(path)).unplug()

    def plug_in_empty_disk(self, node: str, path: str) -> None:
        disk = self.cluster.disk(node).at(Path(path))
        disk.empty()
        disk.is_failing = False

    async def lose_log(self) -> None:
        self.tiers.lose_log()

    def delete_hot_tier(self, node: str) -> None:
        self.tiers.lose_hot_tier(node)

    async def reseed_log(self) -> None:
        await self.tiers.reseed_log()

    async def _empty_disks(self, node: str) -> None:
        await super()._empty_disks(node)  # which may spare some
        self.cluster.make_new(node)
        self.tiers.lose_hot_tier(node)

    async def archived(self) -> dict[str, OriginEntry]:
        return self.tiers.archived()

    def configure(self, node: str, sections: Sections) -> None:
        self.sections[node] = merged(self.sections[node], sections)
        one = self.cluster.sim_node(node)
        with suppress(ConfigError):  # the node reports it when it reloads
            one.settings = self._reread(node)
        one.later_bodies = one.settings.bodies

    async def call_grpc(self, node: str, method: str, metadata: Mapping[str, str], sent: Sequence[bytes]) -> GrpcResult:
        metadata = {**metadata, **await self.follower_headers()}
        if (one := self.cluster.sim_node(node)).is_dark or not one.is_serving:
            raise NotSent(f"{node} refuses connections")
        from tracegen.amberio.cluster.sim.grpc import SimCall  # It needs the optional extra `grpc`.

        one.accept(call := SimCall(one.server, method, metadata, sent))
        if not isinstance(await call.result, Response):
            raise Lost(f"the connection to {node} broke")
        return GrpcResult(call.status, call.trailers, call.received)

    async def backlog(self, node: str) -> int | None:
        one = self.cluster.sim_node(node)
        changes = await one.run(_backlog(one.server)) if one.is_serving else None
        await asyncio.gather(*(each for each in self._deliveries.under_way if not each.done()))
        return changes

    async def cut_power(self, node: str) -> None:
        await self.cluster.cut_power(node)

    async def _restore_disks(self, node: str) -> None:
        self.roll_back_disks(node)
        if not (self._backup.traces and self._backup.traces.files):  # otherwise it is optional, and would end the trace
            expect(f"the refusal of --restored on {node}", self.declare_restored(node), "")

    def corrupt_bodies(self, node: str) -> int:
        return sum(bool(self.cluster.disk(node).flip_bit()) for _ in range(CORRUPT_FILES))

    def short_of_copies(self, members: Sequence[str], factor: int) -> set[str] | None:
        if self.shape.engine == "memory":
            return None
        return set(short_of_copies(map(self.cluster.sim_node, members), factor))

    async def lose_disk(self, node: str) -> None:
        self._before_losing_registers()
        await super().lose_disk(node)

    # -- what only the simulator can do

    def declare_restored(self, node: str) -> str:
        """Make a stopped node accept its restored disks, as `amberio start --restored` does.

        The current part of the trace ends, because the spec never trusts a disk that was rolled back.

        Returns:
            The node's reason for refusing, or "" on success.
        """
        self.traces.end()
        return self.cluster.sim_node(node).command(accept_copies)

    def roll_back_disks(self, node: str) -> None:
        """Take the disks of one stopped node back to their last copies."""
        for disk in self.cluster.numbered_disks(node).values():
            disk.put_back()

    def repair_disks(self, node: str) -> None:
        """Let all failing disks of a node work again."""
        for disk in self.cluster.numbered_disks(node).values():
            disk.is_failing = False

    def corrupt_rows(self, node: str, *paths: str) -> None:
        """Corrupt the rows of these paths on a node with one SQLite database, which may be running."""
        self._before_losing_registers()
        self.cluster.corrupt_paths(node, *paths)

    def holders(self, digest: str) -> list[str]:
        """Return the nodes that store the part with this SHA-256, listing a node once for each copy or shard."""
        return [node for node in self.cluster.nodes for _ in self.cluster.disk(node).files(digest)]

    def lose_part(self, digest: str, *nodes: str) -> None:
        """Delete the copies or shards of a part on these nodes, by default on all."""
        for node in nodes or self.cluster.nodes:
            for disk in self.cluster.numbered_disks(node).values():
                for name, _ in list(disk.files(digest)):
                    disk.drop(name)

    def runtime(self, node: str) -> NodeRuntime:
        """Return the server's live components in a running node."""
        return self.inside(node).running

    def inside(self, node: str) -> Inside:
        """Return a view of a running node's internal state, such as its database rows and its components."""
        return self.cluster.sim_node(node).expect_inside()

    async def at(self, node: str, work: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine as a task of a simulated node, subject to that node's faults, and return its result."""
        return await self.cluster.sim_node(node).complete(work)

    def rows(self, node: str) -> dict[str, int]:
        """Return the generation that a running node stores for each object path, or 0 where the row is corrupt."""
        return {row.path: row.register.generation if row.register else 0 for row in self.inside(node).rows}

    def metric(self, name: str, *nodes: str) -> float:
        """Return the sum of all samples of the metric `amberio_NAME` on these nodes, by default on all ready nodes."""
        collectors = map(self.runtime, nodes or self.ready())
        samples = (sample for each in collectors for family in each.collect() for sample in family.samples)
        return sum(sample.value for sample in samples if sample.name == f"amberio_{name}")

    @contextmanager
    def cut_off(self, node: str) -> Iterator[None]:
        """Cut all links between a node and its peers, in both directions, for the duration of the `with` block."""
        wires = [self.cluster.wire(*link) for link in self.cluster.network.ways if node in link]
        for wire in wires:
            wire.cut()
        yield
        for wire in wires:
            wire.open()

    def _before_losing_registers(self) -> None:
        """End the trace if the replication factor is 1, as the spec recovers a register only from other replicas."""
        if self.cluster.latest_membership().factor == 1:
            self.traces.end()

    async def _relay(self, source: str, address: Address, call: bytes) -> bytes:
        async def send(method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
            is_open = (await self.cluster.probe_link(source, address.host, RELAY_S)).result == "answered"
            response = is_open and await send_once(self.cluster, address.host, method, target, body, headers, RELAY_S)
            return response or Response(503, {}, b"")

        response = await send_proved(send, SECRET, "POST", RELAY, call)
        if response.status != 200:
            raise PeerError(f"{address} does not answer")
        return response.body

    def _reread(self, node: str) -> Settings:
        if self._parses:
            return _parsed(self.shape, self._origin, self._run_paths, self.sections[node])
        return with_sections(self.cluster.sim_node(node).settings, self.sections[node])


def _parsed(shape: ClusterShape, origin: OriginShape, paths: RunPaths, sections: Sections) -> Settings:
    sites = [
        NodeSite(node, node, 1, disks_below(str(paths.disks / node), shape.disks_per_node), str(paths.traces))
        for node in shape.node_ids
    ]
    of_origin = origin.sections({origin.kind: ORIGIN_PLACES[origin.kind]}) if origin.is_there else NO_SECTIONS
    config = node_config(sites[0], sites, shape, SECRET, routes={}, origin=of_origin)
    return settings_of(merged(config, sections), {}, "the simulated configuration")


async def _backlog(server: Server) -> int | None:
    with suppress(AmberioError):
        return sum([each.changes async for _, _, each in server.services.buckets.writers.outboxes.waiting()])
    return None
