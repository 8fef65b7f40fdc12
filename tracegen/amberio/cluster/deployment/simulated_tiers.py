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
from impl.origin.remote.bucket.directory import DirectoryBucket
from impl.origin.remote.bucket.interface import OriginBucket
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.client.link import OriginLink
from impl.tracing.tracer import SharedTrace
from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.cluster.sim.environment import SimRandom
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles
from tracegen.amberio.cluster.sim.origin import DirectoryOrigin, entries_of
from tracegen.amberio.cluster.sim.shared_log import SharedLog, SimLogClient
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.core.cluster import OriginEntry

SIZES: Final = LogSizes(part_bytes=60_000, block_bytes=8192)
FOLLOWER_LAG_S: Final = 0.2


class SimTiers:
    """The shared log and the origin to which the nodes of a simulated cluster are connected.

    If `directory` is given, the origin is that directory instead of the simulated S3 bucket.
    """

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
        """Return a description of each object in the origin by key, or an empty mapping if there is no origin."""
        origin = self.directory or self._cluster.origin
        return entries_of(origin.objects()) if origin else {}

    def lose_log(self) -> None:
        """Replace the shared log by an empty one. All nodes must be stopped."""
        self.log = SharedLog(self._cluster.loop, self._rng, latency_s=0.002)

    def lose_hot_tier(self, node: str) -> None:
        """Discard a node's local files of the log tier, as the loss of its disks would."""
        self._hot.pop(node, None)

    async def reseed_log(self) -> None:
        """Reinitialise the erased log from the origin, as `amberio log reseed` does."""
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
        """Return the log tier's environment for a starting node.

        The node's local files are, at random, intact, damaged as by a power cut, or gone.
        """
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
