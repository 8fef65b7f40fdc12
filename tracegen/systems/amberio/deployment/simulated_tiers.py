"""The origin and the log behind a `SimDeployment`."""

import asyncio
import random
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from impl.components.logtier.cold.reader import ColdTier
from impl.components.logtier.recovery import reseed
from impl.components.logtier.settings import LogSettings
from impl.components.logtier.tier import LogEnvironment, LogSizes
from impl.config.settings import Settings
from impl.origin.bucket.directory import DirectoryBucket
from impl.origin.bucket.interface import OriginBucket
from impl.origin.bucket.remote import RemoteBucket
from impl.origin.bucket.retries import OriginLimits
from impl.origin.client.link import OriginLink
from impl.tracing.tracer import SharedTrace
from tracegen.core.cluster import OriginEntry
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.environment import SimRandom
from tracegen.systems.amberio.sim.memory_files import MemoryFiles
from tracegen.systems.amberio.sim.origin import DirectoryOrigin, entries_of
from tracegen.systems.amberio.sim.shared_log import SharedLog, SimLogClient
from tracegen.systems.amberio.sim.transport import open_bucket

SIZES: Final = LogSizes(part_bytes=60_000, block_bytes=8192)
FOLLOWER_LAG_S: Final = 0.2


class SimTiers:
    """Connects the nodes to one log; and, with a `directory`, to an origin there instead of the simulated S3."""

    def __init__(self, cluster: SimCluster, seed: int, directory: Path | None) -> None:
        self._cluster = cluster
        self._rng = random.Random(f"{seed}/log")
        self._hot: dict[str, MemoryFiles] = {}
        self.directory = DirectoryOrigin(directory, cluster.loop, seed) if directory else None
        self.log = SharedLog(cluster.loop, self._rng, latency_s=0.002)
        for node in map(cluster.sim_node, cluster.nodes):
            node.log_tier = self._open
            node.directory = self.directory.access if self.directory else None

    def archived(self) -> dict[str, OriginEntry]:
        """See `Deployment`."""
        origin = self.directory or self._cluster.origin
        return entries_of(origin.objects()) if origin else {}

    def lose_log(self) -> None:
        """See `Deployment`."""
        self.log = SharedLog(self._cluster.loop, self._rng, latency_s=0.002)

    def lose_hot_tier(self, node: str) -> None:
        """Its disks are lost."""
        self._hot.pop(node, None)

    async def reseed_log(self) -> None:
        """See `Deployment`."""
        node = self._cluster.sim_node(self._cluster.nodes[0])
        rng, prefix = SimRandom(self._rng), node.settings.archive.key_prefix + node.settings.of(LogSettings).prefix
        if self.directory is None:
            origin_bucket = open_bucket(self._cluster.sim_bucket, node.name, node.clock, self._rng)
        else:
            tree, link = self.directory.access("operator", True), OriginLink(node.clock)
            origin_bucket = RemoteBucket(DirectoryBucket(tree, link, node.clock), link, OriginLimits(), node.clock, rng)
        cold = ColdTier(origin_bucket, prefix, SharedTrace())
        await reseed(SimLogClient(self.log, node.name), cold, "operator", node.clock.now_ms())

    def close(self) -> None:
        if self.directory:
            self.directory.close()

    async def _open(
        self, settings: Settings, node: str, locks: ExitStack, origin: OriginBucket, prefix: str
    ) -> LogEnvironment:
        """A node finds its hot tier as it left it, as a power cut did, or not at all."""
        left = self._hot.get(node, MemoryFiles())
        files = self._hot[node] = self._rng.choice((left, left.after_power_cut(self._rng), MemoryFiles()))
        clock, rng = self._cluster.sim_node(node).clock, SimRandom(self._rng)
        prefix += settings.of(LogSettings).prefix
        client = _LaggingClient if node in settings.of(LogSettings).followers else SimLogClient
        return LogEnvironment(client(self.log, node), origin, prefix, files, clock, rng, sizes=SIZES)


class _LaggingClient(SimLogClient):
    async def wait(self, after: int, timeout_s: float) -> None:
        await super().wait(after, timeout_s)
        await asyncio.sleep(FOLLOWER_LAG_S)
