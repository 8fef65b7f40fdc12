"""A `Deployment` in the simulator. Its nodes read the same configuration as real ones, and check all access."""

import asyncio
import random
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from impl.access.credentials import Credential, Credentials, Identity
from impl.api.admin.relay import RELAY
from impl.base.errors import AmberioError, ConfigError, PeerError
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.node.startup.opening import accept_copies
from impl.server.config_file import settings_of
from impl.server.server import Server
from tracegen.core.cluster import OriginEntry, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.node_config import NO_SECTIONS, NodeSite, disks_below, node_config
from tracegen.systems.amberio.scripting import expect, send_once
from tracegen.systems.amberio.sequences import simulated_cloud
from tracegen.systems.amberio.sequences.clients.internal import send_proved
from tracegen.systems.amberio.sequences.deployment import Deployment, GrpcResult
from tracegen.systems.amberio.sequences.features import ACCESS_KEYS, Sections, Setup, merged
from tracegen.systems.amberio.sequences.simulated_tiers import SimTiers
from tracegen.systems.amberio.sim.audits.copies import short_of_copies
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.deliveries import SimDeliveryClient
from tracegen.systems.amberio.sim.grpc import SimCall
from tracegen.systems.amberio.sim.settings import ORIGIN_PLACES, SECRET
from tracegen.systems.amberio.sim.simulation import Simulation

CORRUPT_FILES: Final = 3
RELAY_S: Final = 5.0
LATE_S_MAX: Final = 1.0
"""Most late deliveries still arrive after their retry. The next step waits for them."""


class SimDeployment(Deployment):
    """Its cluster is not started yet."""

    cluster: SimCluster
    cluster_secret = SECRET

    def __init__(self, setup: Setup, sim: Simulation, run_paths: RunPaths) -> None:
        self.setup, self.shape = setup, setup.shape
        self._run_paths = run_paths
        # before the cluster, as the last one that is made times the loop's work
        self._cloud = _cloud(setup, sim, run_paths) if {"origins", "exclusive_origins"} & {*setup.features} else None
        settings = self._settings(setup.sections)
        cluster = SimCluster(setup.shape, run_paths, sim.loop, str(setup.seed), origin=setup.origin, settings=settings)
        sim.at_exit(cluster.close)
        directory = run_paths.disks.with_name("archive") if setup.origin.kind == "directory" else None
        self.tiers = SimTiers(cluster, setup.seed, directory)
        sim.at_exit(self.tiers.close)
        super().__init__(setup, cluster)
        self._deliveries = SimDeliveryClient(
            self.targets, str(setup.seed), is_lossy=setup.nodes > 1, late_s_max=LATE_S_MAX
        )
        for node in map(cluster.sim_node, cluster.nodes):
            node.delivery_client = self._deliveries
            node.relay = partial(self._relay, node.name)
            node.reread = partial(self._reread, node.name)
            node.is_guarded = True
            node.client_ip = "127.0.0.1"
            node.access_keys = Credentials(map(_credential, ACCESS_KEYS))
        if self._cloud:
            cluster.has_origin_faults = "origin_faults" in setup.features
            self._cloud.connect(cluster, random.Random(f"{setup.seed}/cloud"))

    def now_s(self) -> float:
        return self.cluster.now_ms() / 1000 + self._skew_s

    def set_clock(self, node: str, ahead_s: int = 0) -> None:
        self.cluster.set_skew_ms(node, (self._skew_s + ahead_s) * 1000)

    def pass_days(self, days: int) -> None:
        super().pass_days(days)
        if self._cloud:
            self._cloud.cluster.set_skew_ms(simulated_cloud.NODE, self._skew_s * 1000)

    async def send_to_origin(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        assert self._cloud is not None
        return await self._cloud.send(method, target, headers, body)

    async def follower_headers(self) -> Mapping[str, str]:
        has_follower = "log_follower" in self.setup.features
        return {"x-amberio-min-seq": str((await self.tiers.log.marks()).last)} if has_follower else {}

    def resize(self, count: int) -> None:
        factor, spares = min(count, 3), self.shape.nodes - count
        self.shape = replace(self.shape, factor=factor, min_write_replicas=factor // 2 + 1, spares=spares)
        self.cluster.reshape(self.shape)

    def unplug_disk(self, node: str, path: str) -> None:
        self.cluster.disk(node).at(Path(path)).unplug()

    def plug_in_empty_disk(self, node: str, path: str) -> None:
        disk = self.cluster.disk(node).at(Path(path))
        disk.empty()
        disk.is_failing = False

    async def lose_log(self) -> None:
        self.tiers.lose_log()

    async def reseed_log(self) -> None:
        await self.tiers.reseed_log()

    async def lose_all_disks(self, node: str) -> None:
        await super().lose_all_disks(node)  # which may spare some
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

    async def back_up(self) -> None:
        self.cluster.flush_traces()
        await super().back_up()

    async def _restore_disks(self, node: str) -> None:
        self.cluster.flush_traces()
        for disk in self.cluster.numbered_disks(node).values():
            disk.put_back()
        if not (one := self.cluster.sim_node(node)).settings.trace.enabled:  # it is optional, and ends a trace
            expect(f"the refusal of --restored on {node}", one.command(accept_copies), "")

    def corrupt_bodies(self, node: str) -> int:
        return sum(bool(self.cluster.disk(node).flip_bit()) for _ in range(CORRUPT_FILES))

    def short_of_copies(self, state: State) -> set[str] | None:
        if self.setup.shape.engine == "memory":
            return None
        paths = {f"{name}/{key}" for name, bucket in state.buckets.items() for key in bucket.objects}
        return paths.intersection(short_of_copies(map(self.cluster.sim_node, state.nodes), state.factor))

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
        return self._settings(self.sections[node])

    def _settings(self, sections: Sections) -> Settings:
        shape, origin, paths = self.shape, self.setup.origin, self._run_paths
        sites = [
            NodeSite(node, node, 1, disks_below(str(paths.disks / node), shape.disks_per_node), str(paths.traces))
            for node in shape.node_ids
        ]
        place = {origin.kind: ORIGIN_PLACES.get(origin.kind)}
        of_origin = origin.sections(place) if origin.is_there else NO_SECTIONS
        config = node_config(sites[0], sites, shape, SECRET, routes={}, origin=of_origin)
        return settings_of(merged(config, {"trace": {"enabled": self.setup.is_traced}}, sections), {}, "the sequence")


def _cloud(setup: Setup, sim: Simulation, run_paths: RunPaths) -> simulated_cloud.SimCloud:
    deployment = SimDeployment(Setup(setup.seed), sim, RunPaths(run_paths.root / "cloud"))
    deployment.configure(simulated_cloud.NODE, simulated_cloud.SECTIONS)
    return simulated_cloud.SimCloud(deployment.cluster, "native_versions" in setup.features)


async def _backlog(server: Server) -> int | None:
    with suppress(AmberioError):
        return sum([each.changes async for _, _, each in server.services.buckets.writers.outboxes.waiting()])
    return None


def _credential(key: Sections) -> Credential:
    return Credential(Identity(key["access_key_id"], key["access_key_id"], key["root"]), key["secret"], key["token"])
