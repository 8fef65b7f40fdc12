"""Real nodes that serve volumes by all three protocols, and a way to run their clients."""

import json
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from typing import Any

from impl.api.block.iscsi.target import PREFIX
from impl.config.apis import PROTOCOLS
from integration.support.amberio_command import Ended, amberio
from integration.support.closed_nodes import ClosedNodes
from tracegen.backends.spawning import free_ports

MIB = 1024 * 1024


@dataclass
class BlockNodes(ClosedNodes):
    """`volumes` is added to that section, in which all protocols are anonymous."""

    volumes: Mapping[str, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.root.mkdir(parents=True, exist_ok=True)
        ports = [port for port in free_ports(4 * self.count) if port not in self.ports.values()]
        self.block_ports = dict(zip(product(self.names, PROTOCOLS), ports, strict=False))

    def sections(self) -> dict[str, object]:
        return {"s3": super().sections()["s3"], "volumes": {"anonymous": PROTOCOLS, **self.volumes}}

    def config(self, node: str) -> Path:
        file = super().config(node)
        tree = json.loads(file.read_bytes())
        for each, protocol in product(tree["initial_cluster"]["nodes"], PROTOCOLS):
            each[f"{protocol}_bind_addr"] = f"127.0.0.1:{self.block_ports[each['node_id'], protocol]}"
        file.write_text(json.dumps(tree))
        return file

    def nbd(self, export: str, node: str = "n1") -> str:
        return f"nbd://127.0.0.1:{self.block_ports[node, 'nbd']}/{export}"

    def iscsi(self, export: str, node: str = "n1", login: str = "") -> str:
        return f"iscsi://{login}127.0.0.1:{self.block_ports[node, 'iscsi']}/{PREFIX}{export}/0"

    def amberio(self, line: str, node: str = "n1") -> Ended:
        return amberio(self.ports[node], *line.split())

    def do(self, line: str, node: str = "n1") -> Any:
        """The result of an `amberio` command, which must succeed."""
        return self.amberio(f"{line} --json", node).json


def run(*words: object, codes: tuple[int, ...] = (0,)) -> str:
    """What a program prints, which must end with one of these codes."""
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode in codes, done.stdout + done.stderr
    return done.stdout + done.stderr


def qemu_io(uri: str, *commands: str) -> None:
    run("qemu-io", "-f", "raw", *(word for command in commands for word in ("-c", command)), uri)


def assert_identical(one: object, other: object) -> None:
    run("qemu-img", "compare", "-f", "raw", "-F", "raw", one, other)
