"""One Amberio node as a throwaway S3 store, for runs that test something else."""

import secrets
from collections.abc import Mapping
from pathlib import Path

from tracegen.amberio.cluster.node_config import NodeSite, node_config, open_to_clients, write_config
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.system import Amberio, require_ready
from tracegen.core.system import Node, System


class SingleNode(System):
    """The plug-in for one node that keeps its objects in memory, serves anonymous clients, and writes no trace."""

    nodes = ("n1",)
    workloads = faults = ()
    ready_s = Amberio.ready_s

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__("amberio", folder, options)  # reports name the server, not the entry point

    def prepare(self, node: Node) -> None:
        site = NodeSite(node.name, *node.address, [str(node.data)], str(node.traces))
        shape = ClusterShape(nodes=1, factor=1, min_write_replicas=1, heal_every_s=0, slots=1, engine="memory")
        config = node_config(site, [site], shape, secrets.token_hex(16), routes={})
        own = {
            "trace": {"enabled": False},
            "logging": {"level": "warning"},
            "limits": {"lame_duck_s": 0},
            "s3": {"anonymous": True},
        }
        write_config(node.home / "config.yaml", {**config, **own, **open_to_clients([site])})

    def command(self, node: Node) -> list[object]:
        return [*Amberio.program, "--config", node.home / "config.yaml", "--node", node.name]

    def is_ready(self, node: Node) -> bool:
        require_ready(node)
        return True
