"""Garage with three nodes and three replicas, for `tracegen s3 --break garage`. See docs/verify/stores.md."""

import subprocess
import time
from urllib.request import urlopen

from tracegen.core.system import Node, System

TIMEOUT_S = 30.0
POLL_S = 0.5
CONFIGURATION = """
metadata_dir = "{node.data}/meta"
data_dir = "{node.data}/data"
db_engine = "{db_engine}"
metadata_fsync = {fsync}
data_fsync = {fsync}
replication_factor = 3
consistency_mode = "{consistency_mode}"
rpc_bind_addr = "{node.listen[rpc]}"
rpc_public_addr = "{node.advertised[rpc]}"
rpc_secret = "{rpc_secret}"
bootstrap_peers = {peers}
s3_api = {{ api_bind_addr = "{node.listen[s3]}", s3_region = "us-east-1" }}
admin = {{ api_bind_addr = "{node.listen[admin]}" }}
"""


class Garage(System):
    """The plug-in for Garage, with its defaults except `fsync`. `consistency_mode=dangerous` allows stale reads."""

    ports = ("s3", "rpc", "admin")
    same_ports = True
    workloads = ()
    faults = ("kill", "pause", "partition", "kill_all")
    options = {
        "consistency_mode": "consistent",
        "db_engine": "lmdb",
        "fsync": "true",
        "access_key": "GK" + "0a" * 12,
        "secret_key": "1b" * 32,
        "rpc_secret": "2c" * 32,
    }
    _peers: tuple[str, ...] = ()
    """The ID@ADDRESS of each node. It is empty until `set_up`, because a node chooses its id when it first starts."""

    def prepare(self, node: Node) -> None:
        (node.home / "garage.toml").write_text(CONFIGURATION.format(node=node, peers=[*self._peers], **self.options))

    def command(self, node: Node) -> list[object]:
        return ["garage", "--config", node.home / "garage.toml", "server"]

    def is_ready(self, node: Node) -> bool:
        if self._peers:  # before that, there is no layout, and so no quorum
            urlopen(f"http://{node.listen['admin']}/health", timeout=TIMEOUT_S).close()
        return super().is_ready(node)

    def set_up(self) -> None:
        self._peers = tuple(self._garage(name, "node", "id", "--quiet") for name in self.nodes)
        for at, name in enumerate(self.nodes):
            for peer in self._peers[:at]:
                self._garage(name, "node", "connect", peer)
        for name, peer in zip(self.nodes, self._peers, strict=True):
            self._garage("n1", "layout", "assign", f"--zone={name}", "--capacity=1G", peer.partition("@")[0])
        self._garage("n1", "layout", "apply", "--version=1")
        end_s = time.monotonic() + self.ready_s
        while not all("layout version: 1" in self._garage(name, "layout", "show") for name in self.nodes):
            if time.monotonic() > end_s:
                raise TimeoutError("the layout has not reached all nodes")
            time.sleep(POLL_S)
        self._garage("n1", "key", "import", "--yes", self.options["access_key"], self.options["secret_key"])
        self._garage("n1", "key", "allow", "--create-bucket", self.options["access_key"])

    def version(self) -> str:
        return self._garage("n1", "--version").removeprefix("garage ").partition(" [")[0]

    def _garage(self, name: str, *arguments: str) -> str:
        command = ["garage", "--config", str(self.cluster[name].home / "garage.toml"), *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        if done.returncode:
            raise OSError(f"garage {arguments[0]}: {done.stderr}")
        return done.stdout.strip()
