"""A `Deployment` of processes or containers."""

import asyncio
import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # the harness forks only to start programs

import grpc

from tracegen.backends.cluster import RealCluster
from tracegen.clients.http import HttpConnection
from tracegen.core.errors import Lost
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node
from tracegen.systems.amberio.scripting import expect
from tracegen.systems.amberio.sequences.clients.sender import ROOT_KEY, TIMEOUT_S, Sender
from tracegen.systems.amberio.sequences.deployment import Deployment, GrpcResult
from tracegen.systems.amberio.sequences.features import JOBS_EVERY_S, TARGETS, Sections, Setup, merged
from tracegen.systems.amberio.sequences.real_log import SingleEtcd

_CHANNEL: Final = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0))


class RealDeployment(Deployment):
    """Its cluster is not started yet."""

    cluster: RealCluster
    capabilities = (Capability.BASIC, Capability.PROXIES, Capability.ORIGIN)

    def __init__(self, setup: Setup, cluster: RealCluster, run_paths: RunPaths) -> None:
        self._run_paths = run_paths
        self.log = SingleEtcd(run_paths)
        super().__init__(setup, cluster)

    def now_s(self) -> float:
        return time.time() + self._skew_s

    def set_clock(self, node: str, ahead_s: int = 0) -> None:
        self.cluster.set_skew_ms(node, (self._skew_s + ahead_s) * 1000)

    def configure(self, node: str, sections: Sections) -> None:
        self.sections[node] = merged(self.sections[node], sections)
        self.cluster.system.prepare(self.cluster.system.cluster[node])

    async def call_grpc(self, node: str, method: str, metadata: Mapping[str, str], sent: Sequence[bytes]) -> GrpcResult:
        connection = self.cluster.connection(node)
        assert isinstance(connection, HttpConnection)
        async with grpc.aio.insecure_channel(connection.address, _CHANNEL) as channel:
            start = channel.stream_stream(f"/mems3.v1.ObjectStore/{method}")
            call = start(iter(sent), timeout=TIMEOUT_S, metadata=tuple(metadata.items()))
            try:
                received = [each async for each in call]
            except grpc.aio.AioRpcError as error:
                if "x-amberio-code" not in (trailers := dict(tuple(error.trailing_metadata() or ()))):
                    raise Lost(str(error)) from None
                return GrpcResult(error.code().name, trailers, ())
            return GrpcResult("OK", dict(tuple(await call.trailing_metadata())), received)

    async def backlog(self, node: str) -> int | None:
        await asyncio.sleep(JOBS_EVERY_S)  # the metric is from the last scan
        metrics = await Sender(self, node, ROOT_KEY, "bearer", "").send("GET", "/_metrics", {})
        return int(sum(map(float, re.findall(rb"(?m)^amberio_undelivered{.*} (.+)", metrics.body))))

    async def lose_log(self) -> None:
        await self.log.lose_data()

    async def reseed_log(self) -> None:
        await self._amberio(self.cluster.nodes[0], "log", "reseed")

    async def _amberio(self, node: str, *arguments: str | Path) -> None:
        """Run a command on this machine, with a node's configuration. Raises BrokenPromise."""
        config = self.cluster.system.cluster[node].home / "config.yaml"
        command = [sys.executable, "-m", "impl.server", *arguments, "--json", "--config", config]
        ended = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        expect(f"the exit code of `amberio {arguments[0]}`, which says {ended.stderr!r},", ended.returncode, 0)

    def sections_of(self, node: Node) -> Sections:
        """A node's `sections`, with real addresses and paths."""
        targets = [each | {"url": self.targets.url} for each in TARGETS if "targets" in self.setup.features]
        return merged(
            self.sections[node.name],
            {"s3": {"rules": {"targets": targets}}},
            {"log": {"etcd": {"endpoints": [self.log.url]}}} if "log_tier" in self.setup.features else {},
        )


class ProcessDeployment(RealDeployment):
    """Its disks are on this machine, so backups are made with the manual's commands."""

    def runs_tlc(self) -> bool:
        return not self.setup.sets_clocks  # under libfaketime, time.sleep fails with EINVAL

    async def _copy_disks(self, node: str) -> None:
        self._backup(node).unlink(missing_ok=True)
        await self._amberio(node, "backup", "node", self._backup(node), "--node", node, "--all-stopped")

    async def _restore_disks(self, node: str) -> None:
        await self.cluster.lose_disk(node)
        await self._amberio(node, "restore", "node", self._backup(node), "--node", node)

    def _backup(self, node: str) -> Path:
        return self._run_paths.root / f"{node}.zip"
