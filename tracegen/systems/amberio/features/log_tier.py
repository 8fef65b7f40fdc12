"""Gives the nodes of a simulated cluster a log tier, for the drill of logged buckets, and disturbs its log."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

from impl.archive.remote import RemoteArchive
from impl.archive.retries import ArchiveLimits
from impl.config.settings import Settings
from impl.config.tiers import LogSettings
from impl.logtier.tier import LogEnvironment, LogSizes
from tracegen.systems.amberio.features.logged_buckets import MARK, PLAIN, RETENTION_S, VERSIONED, LoggedBucketsWorkload
from tracegen.systems.amberio.sim.archive import SimBucket
from tracegen.systems.amberio.sim.environment import SimRandom
from tracegen.systems.amberio.sim.memory_files import MemoryFiles
from tracegen.systems.amberio.sim.shared_log import Link, SharedLog

if TYPE_CHECKING:
    from tracegen.systems.amberio.sim.cluster import SimCluster

SETTINGS: Final = LogSettings(
    backend="server",
    buckets=(PLAIN, VERSIONED),
    timeout_s=1.0,
    followers=("n3",),
    follower_lag_s=1.0,
    lease_s=1.0,
    ship_every_s=0.5,
    trim_after_s=0.5,
    fanout=2,
    retention_s=RETENTION_S,
    hot_bytes=300_000,
)
SIZES: Final = LogSizes(part_bytes=30_000)
FAULT_SHARE: Final = 0.1
FAULT_S: Final = 0.3


class LogTierWorkload(LoggedBucketsWorkload):
    """Has the log and its archive, which is not that of the other buckets."""

    _cluster: "SimCluster"

    def __init__(self, cluster: "SimCluster", seed: str, now_ms: Callable[[], int]) -> None:
        super().__init__(cluster, seed, now_ms)
        self._log = SharedLog(cluster.loop, self.rng)
        self._bucket = SimBucket(cluster.loop, self.rng)
        self._hot: dict[str, MemoryFiles] = {}
        for node in cluster.nodes:
            cluster.sim_node(node).log_tier = self._open

    async def _open(self, settings: Settings, node: str, locks: ExitStack) -> LogEnvironment:
        """A node finds its hot tier as a kill left it, as a power cut did, or not at all."""
        left = self._hot.get(node, MemoryFiles())
        files = self._hot[node] = self.rng.choice((left, left.after_power_cut(self.rng), MemoryFiles()))
        clock, random = self._cluster.sim_node(node).clock, SimRandom(self.rng)
        archive = RemoteArchive(self._bucket.access(node), ArchiveLimits(), clock, random)
        return LogEnvironment(Link(self._log, node), archive, "", files, clock, random, sizes=SIZES)

    async def story(self, number: int) -> None:
        """See `FeatureWorkload`."""
        if self.rng.random() < FAULT_SHARE:
            await self._disturb_the_log()
        await super().story(number)

    async def outstanding(self) -> list[str]:
        """Also, no node has a logged object as a register or a part, and the log gets trimmed."""
        for node in map(self._cluster.sim_node, self._cluster.nodes):
            rows = inside.rows if (inside := node.inside()) else []
            self.wrong += [f"{node.name} has a register of {row.path}" for row in rows if SETTINGS.decides(row.path)]
            if any(part.startswith(MARK) for part in node.parts().values()):
                self.wrong.append(f"{node.name} has a part of a logged body")
        marks = await self._log.marks()
        return await super().outstanding() or ([] if marks.trimmed == marks.last else [f"the log stays at {marks}"])

    async def _disturb_the_log(self) -> None:
        self._log.loss, self._log.cut_off = self.rng.choice(((0.3, set()), (0.0, {self._cluster.nodes[0]})))
        await asyncio.sleep(FAULT_S)
        self._log.loss, self._log.cut_off = 0.0, set()
        self._log.cut_power()
