"""A `Deployment` of processes or containers."""

import asyncio
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender
from tracegen.amberio.cluster.deployment.interface import Deployment, GrpcResult
from tracegen.amberio.cluster.deployment.real_log import SingleEtcd
from tracegen.amberio.cluster.node_config import Sections, merged
from tracegen.amberio.cluster.origin.s3 import ProxiedOrigin
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.backends.cluster import RealCluster
from tracegen.clients.http import HttpConnection
from tracegen.core.errors import Lost
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node

os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # the harness forks only to start programs

TIMEOUT_S: Final = 20.0
_CHANNEL: Final = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0))


class RealDeployment(Deployment):
    """A `Deployment` whose nodes are real processes or containers.

    The cluster's plug-in must merge the result of `sections_of` into each configuration file that it writes.
    """

    cluster: RealCluster
    capabilities = (Capability.BASIC, Capability.PROXIES, Capability.ORIGIN)

    def __init__(
        self, cluster: RealCluster, shape: ClusterShape, sections: Sections, run_paths: RunPaths, secret: str
    ) -> None:
        super().__init__(cluster, shape, sections, run_paths)
        self.cluster_secret = secret
        self.log = SingleEtcd(run_paths)

    def origin_connection(self) -> HttpConnection:
        assert isinstance(self.cluster.origin, ProxiedOrigin)
        return self.cluster.origin.connection()

    def flush_traces(self) -> None:
        """Do nothing, because real nodes write each trace event before they act on it."""

    def now_s(self) -> float:
        return time.time() + self._skew_s

    def set_clock(self, node: str, ahead_s: int = 0) -> None:
        self.cluster.set_skew_ms(node, (self._skew_s + ahead_s) * 1000)

    def configure(self, node: str, sections: Sections) -> None:
        self.sections[node] = merged(self.sections[node], sections)
        self.cluster.system.prepare(self.cluster.system.cluster[node])

    async def call_grpc(self, node: str, method: str, metadata: Mapping[str, str], sent: Sequence[bytes]) -> GrpcResult:
        import grpc  # late: it is an extra, which scenarios do not need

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
        await asyncio.sleep(
            2 * self.sections[node]["s3"]["rules"]["deliver_every_s"]
        )  # the metric is from the last scan
        metrics = await Sender(self.cluster, node, ROOT_KEY, timeout_s=TIMEOUT_S).send("GET", "/_metrics", {})
        return int(sum(map(float, re.findall(rb"(?m)^amberio_undelivered{.*} (.+)", metrics.body))))

    async def lose_log(self) -> None:
        await self.log.lose_data()

    def delete_hot_tier(self, node: str) -> None:
        data = self.cluster.system.cluster[node].data
        for directory in (*data.glob("hot"), *data.glob("*/hot")):
            shutil.rmtree(directory)

    async def reseed_log(self) -> None:
        await self._amberio(self.cluster.nodes[0], "log", "reseed")

    async def _amberio(self, node: str, *arguments: str | Path) -> None:
        """Run an `amberio` command locally with a node's configuration, and raise `BrokenPromise` if it fails."""
        config = self.cluster.system.cluster[node].home / "config.yaml"
        command = [sys.executable, "-P", "-m", "impl.server", *arguments, "--json", "--config", config]
        ended = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        output = ended.stderr or ended.stdout
        expect(f"the exit code of `amberio {arguments[0]}`, which says {output!r},", ended.returncode, 0)

    def sections_of(self, node: Node) -> Sections:
        """Return a node's additional settings, with the real URLs of the delivery targets and of etcd filled in."""
        sections = self.sections[node.name]
        targets = [
            each | {"url": self.targets.url} for each in sections.get("s3", {}).get("rules", {}).get("targets", ())
        ]
        return merged(
            sections,
            {"s3": {"rules": {"targets": targets}}} if targets else {},
            {"log": {"etcd": {"endpoints": [self.log.url]}}} if "log" in sections else {},
        )


class ProcessDeployment(RealDeployment):
    """A `Deployment` of local processes, whose disks are backed up and restored with the real `amberio` commands."""

    def runs_tlc(self) -> bool:
        return True

    async def examine_machine(self, node: str) -> None:
        """Run `amberio doctor` on a node's configuration file, and raise `BrokenPromise` if it finds an error."""
        await self._amberio(node, "doctor", "--node", node)

    async def _copy_disks(self, node: str) -> None:
        self._backup_file(node).unlink(missing_ok=True)
        await self._amberio(node, "backup", "node", self._backup_file(node), "--node", node, "--all-stopped")

    async def _restore_disks(self, node: str) -> None:
        await self.cluster.lose_disk(node)
        await self._amberio(node, "restore", "node", self._backup_file(node), "--node", node)

    def _backup_file(self, node: str) -> Path:
        return self._run_paths.root / f"{node}.zip"
