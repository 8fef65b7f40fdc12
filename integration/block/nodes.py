"""Real nodes that serve volumes by all three protocols, and a way to run their clients."""

import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from impl.components.volumes.block.iscsi.target import PREFIX
from impl.components.volumes.settings import PROTOCOLS
from integration.support import presets
from integration.support.cluster import Nodes
from integration.support.presets import Preset

MIB = 1024 * 1024


@dataclass
class BlockNodes(Nodes):
    """`volumes` is added to that section, in which all protocols are anonymous."""

    preset: Preset = presets.ADMINISTERED
    listeners: tuple[str, ...] = PROTOCOLS
    waits_for_peers: bool = False
    volumes: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        return {"volumes": {"anonymous": PROTOCOLS, **self.volumes}}

    def nbd(self, export: str, node: str = "n1") -> str:
        return f"nbd://127.0.0.1:{self.listener_ports[node, 'nbd']}/{export}"

    def iscsi(self, export: str, node: str = "n1", login: str = "") -> str:
        return f"iscsi://{login}127.0.0.1:{self.listener_ports[node, 'iscsi']}/{PREFIX}{export}/0"

    def do(self, line: str, node: str = "n1") -> Any:
        """The result of an `amberio` command, which must succeed."""
        return self.amberio(*line.split(), "--json", at=node).json


def run(*words: object, codes: tuple[int, ...] = (0,)) -> str:
    """What a program prints, which must end with one of these codes."""
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode in codes, done.stdout + done.stderr
    return done.stdout + done.stderr


def qemu_io(uri: str, *commands: str) -> None:
    run("qemu-io", "-f", "raw", *(word for command in commands for word in ("-c", command)), uri)


def assert_identical(one: object, other: object) -> None:
    run("qemu-img", "compare", "-f", "raw", "-F", "raw", one, other)
