"""SeaweedFS with three nodes, for `tracegen s3 --break seaweedfs`. See docs/verify/stores.md#test-an-s3-store.

Each node is a master, a volume server, a filer and an S3 gateway. Each volume has two replicas.
"""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from urllib.request import urlopen

from tracegen.core.errors import HarnessError
from tracegen.core.system import Node, System

TIMEOUT_S = 30.0
SERVICES = ("s3", "master", "volume", "filer")


class SeaweedFS(System):
    """The plug-in for SeaweedFS. Filers share a Redis that no fault hits; `store=embedded` gives each a LevelDB."""

    ports = (*SERVICES, *(f"{service}_grpc" for service in SERVICES))
    same_ports = True
    workloads = ()
    faults = ("kill", "pause", "partition", "kill_all")
    options = {"store": "redis", "access_key": "harness", "secret_key": "seaweedfs-example-key"}
    ready_s = 120.0

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        if self.options["store"] not in ("redis", "embedded"):
            raise HarnessError(f"store is {self.options['store']!r}; use redis or embedded")
        self.helpers = ("redis",) if self.options["store"] == "redis" else ()

    def prepare(self, node: Node) -> None:
        if self.helpers:
            store = f'[redis2]\naddress = "{self.cluster["redis"].advertised["s3"]}"'
        else:
            store = f'[leveldb2]\ndir = "{node.data}/filer"'
        (node.home / "filer.toml").write_text(f"{store}\nenabled = true\n")

    def command(self, node: Node) -> list[object]:
        if node.name in self.helpers:
            return ["redis-server", "--bind", node.address.host, "--port", node.address.port, "--save", ""]
        masters = [self.cluster[name].advertised for name in self.nodes]
        # A new filer exits if a peer that it would copy from is not listening yet, so the first start is repeated.
        again = () if node.log.exists() else ("sh", "-c", '"$@" || "$@" || exec "$@"', "sh")
        return [
            *again,
            *("weed", "server", "-filer", "-s3", f"-dir={node.data}"),
            f"-ip={node.advertised['s3'].host}",
            f"-ip.bind={node.address.host}",
            *(f"-{service}.port={node.listen[service].port}" for service in SERVICES),
            *(f"-{service}.port.grpc={node.listen[f'{service}_grpc'].port}" for service in SERVICES),
            "-master.peers=" + ",".join(f"{each['master']}.{each['master_grpc'].port}" for each in masters),
            "-master.defaultReplication=001",
            "-master.electionTimeout=2s",
            "-master.volumeSizeLimitMB=100",
            "-volume.max=100",
            "-s3.port.iceberg=0",
        ]

    def environment(self, node: Node) -> Mapping[str, str]:
        return {"AWS_ACCESS_KEY_ID": self.options["access_key"], "AWS_SECRET_ACCESS_KEY": self.options["secret_key"]}

    def is_ready(self, node: Node) -> bool:
        if node.name not in self.helpers:
            with urlopen(f"http://{node.listen['master']}/dir/status", timeout=TIMEOUT_S) as response:
                centres = json.load(response)["Topology"]["DataCenters"]
            if sum(len(rack["DataNodes"]) for centre in centres for rack in centre["Racks"]) < 2:
                return False  # a write needs two volume servers
        return super().is_ready(node)

    def version(self) -> str:
        output = subprocess.check_output(["weed", "version"], stderr=subprocess.DEVNULL, text=True, timeout=TIMEOUT_S)
        return output.split()[2]
