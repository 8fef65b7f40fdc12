"""The plug-in for node.rs: `tracegen run --system consensus`, and with the planted bug `--set bug=forget-vote`."""

import json
import shutil
import socket
import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tracegen.clients.generators import GENERATORS
from tracegen.core.errors import HarnessError
from tracegen.core.system import Call, Client, ClientSession, Node, Refused, System

BUGS = ("none", "forget-vote")
THINK_S = 0.5
TIMEOUT_S = 2.0


def slowly(session: ClientSession) -> None:
    """Do one register operation and pause: TLC's time is quadratic in operations, as each state holds the logs."""
    GENERATORS["register"].step(session)
    time.sleep(THINK_S)


class Consensus(System):
    """The plug-in for a three-node cluster of node.rs, which is compiled in each run before the first node starts."""

    workloads = (replace(GENERATORS["register"], step=slowly),)
    faults = ("kill", "kill_all", "pause", "partition")
    options: Mapping[str, str] = {"bug": "none"}
    manifest = "manifest.toml"
    starts_in_order = True

    @property
    def program(self) -> Path:
        return self.cluster["n1"].home / "node"

    def prepare(self, node: Node) -> None:
        if self.options["bug"] not in BUGS:
            raise HarnessError(f"bug is {self.options['bug']!r}; use {' or '.join(BUGS)}")
        if shutil.which("rustc") is None:
            raise HarnessError("rustc is not installed; install Rust 1.100 or later with rustup")
        if not self.program.exists():
            command = ["rustc", "--edition=2024", str(self.folder / "node.rs"), "-o", str(self.program)]
            built = subprocess.run(command, capture_output=True, text=True)
            if built.returncode != 0:
                raise HarnessError(f"node.rs does not compile:\n{built.stderr}")

    def command(self, node: Node) -> list[object]:
        peers = [f"{name}={peer.advertised['client']}" for name, peer in self.cluster.items() if peer != node]
        return [self.program, node.name, node.address, node.data, node.traces, *peers]

    def environment(self, node: Node) -> Mapping[str, str]:
        return {"BUG": self.options["bug"]}

    def client(self, node: Node) -> Client:
        return LeaderClient(sorted(self.cluster.values(), key=lambda other: other != node))

    def leader(self) -> str | None:
        for node in self.cluster.values():
            with suppress(Refused, OSError):
                request(node, "any-key")
                return node.name
        return None


class LeaderClient(Client):
    """A client that tries the next node after a refusal, but not after a timeout, as the command may be in a log."""

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes

    def invoke(self, call: Call) -> object:
        for node in self._nodes:
            with suppress(Refused, ConnectionRefusedError):
                return request(node, f"{call.key}={call.argument}" if call.function == "write" else call.key)
        raise Refused("there is no leader")


def request(node: Node, command: str) -> object:
    """Send a command and return the key's value after it. Raises Refused if the node is not the leader, or OSError."""
    with socket.create_connection(node.address, TIMEOUT_S) as connection, connection.makefile() as responses:
        connection.sendall(f"{command}\n".encode())
        response = responses.readline()
    if response == "refused\n":
        raise Refused(f"{node.name} is not the leader")
    if not response.endswith("\n"):
        raise ConnectionResetError(f"{node.name} closed the connection")
    return json.loads(response)
