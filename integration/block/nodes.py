"""Test clusters that serve volumes over NBD, iSCSI and NVMe/TCP, and functions that run their clients."""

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
    """A cluster of real nodes that serve volumes over all block protocols, by default without authentication.

    `volumes` holds additional settings for the configuration section of that name.
    """

    preset: Preset = presets.ADMINISTERED
    listeners: tuple[str, ...] = PROTOCOLS
    waits_for_peers: bool = False
    volumes: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        return {"volumes": {"anonymous": PROTOCOLS, **self.volumes}}

    def nbd(self, export: str, node: str = "n1") -> str:
        """Return the NBD URI of an export at a node."""
        return f"nbd://127.0.0.1:{self.listener_ports[node, 'nbd']}/{export}"

    def iscsi(self, export: str, node: str = "n1", login: str = "") -> str:
        """Return the iSCSI URI of an export at a node. `login` is "" or a prefix such as `user%secret@`."""
        return f"iscsi://{login}127.0.0.1:{self.listener_ports[node, 'iscsi']}/{PREFIX}{export}/0"

    def do(self, line: str, node: str = "n1") -> Any:
        """Run an `amberio` command against a node, assert that it succeeds, and return its parsed JSON output."""
        return self.amberio(*line.split(), "--json", at=node).json


def run(*words: object, codes: tuple[int, ...] = (0,)) -> str:
    """Run a program, assert that its exit code is in `codes`, and return its stdout followed by its stderr."""
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode in codes, done.stdout + done.stderr
    return done.stdout + done.stderr


def qemu_io(uri: str, *commands: str) -> None:
    run("qemu-io", "-f", "raw", *(word for command in commands for word in ("-c", command)), uri)


def assert_identical(one: object, other: object) -> None:
    """Assert that two raw disk images, given as paths or URIs, have the same contents."""
    run("qemu-img", "compare", "-f", "raw", "-F", "raw", one, other)
