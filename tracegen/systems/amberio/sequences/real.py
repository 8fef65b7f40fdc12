"""A `Deployment` of processes or containers."""

import asyncio
import shutil
import subprocess
import sys
import time

from tracegen.backends.cluster import RealCluster
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node
from tracegen.systems.amberio.sequences.deployment import DAY_S, Deployment
from tracegen.systems.amberio.sequences.features import Sections, Setup, merged


class RealDeployment(Deployment):
    """Its cluster is not started yet."""

    cluster: RealCluster
    capabilities = (Capability.BASIC, Capability.PROXIES, Capability.ARCHIVE)

    def __init__(self, setup: Setup, cluster: RealCluster, run_paths: RunPaths) -> None:
        self._run_paths = run_paths
        self._skew_s = 0
        super().__init__(setup, cluster)

    def now_s(self) -> float:
        return time.time() + self._skew_s

    def pass_days(self, days: int) -> None:
        self._skew_s += days * DAY_S
        for node in self.cluster.nodes:
            self.cluster.set_skew_ms(node, self._skew_s * 1000)

    def configure(self, node: str, sections: Sections) -> None:
        self.sections[node] = merged(self.sections[node], sections)
        self.cluster.system.prepare(self.cluster.system.cluster[node])

    async def reseed_log(self) -> None:
        home = self.cluster.system.cluster[self.cluster.nodes[0]].home
        shutil.rmtree(home / self.setup.sections["log"]["directory"])
        command = ("-m", "impl.server", "log", "reseed", "--json", "--config", str(home / "config.yaml"))
        await asyncio.to_thread(subprocess.run, [sys.executable, *command], check=True, capture_output=True)

    def sections_of(self, node: Node) -> Sections:
        """A node's `sections`, with real addresses and paths."""
        has_own_log = "log_tier" in self.setup.features and self.setup.nodes == 1
        return merged(self.sections[node.name], {"log": {"backend": "file"}} if has_own_log else {})
