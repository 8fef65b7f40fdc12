"""The plug-in for node.py, a key-value server on the Raft library PySyncObj: `tracegen run --system pysyncobj`."""

import json
import socket
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from importlib.resources import files
from typing import Any

from tracegen.core.errors import HarnessError
from tracegen.core.system import Call, Client, Node, System
from tracegen.systems.dependencies import python_for

VERSIONS = ("0.3.17", "0.3.11")
LIMITS = {
    "batch_bytes": range(100, 2**24 + 1),  # the library would fragment an entry that fills a batch
    "election_timeout_ms": range(50, 1001),  # the longest timeout must not exceed the library's connectionTimeout
}
TIMEOUT_S = 1.5
LEADER_TIMEOUT_S = 0.3


class PySyncObj(System):
    """The plug-in for three nodes. It installs the library into the user's cache on first use."""

    ports = ("client", "peer")
    workloads = ("register",)
    # Power cuts are left out, because the library is known not to sync its journal (its issue 84).
    faults = (
        *("kill", "kill_all", "restart", "pause"),
        *("partition", "partition_bridge", "partition_all", "one_way", "flap", "drop", "delay"),
    )
    options: Mapping[str, str] = {"version": VERSIONS[0], "batch_bytes": "65536", "election_timeout_ms": "400"}
    variable_options: Mapping[str, Sequence[str]] = {
        "batch_bytes": ("65536", "100"),
        "election_timeout_ms": ("400", "150"),
    }
    manifest = "manifest.toml"
    ready_s = 10.0

    def configure(self, *_: object) -> None:
        if self.version() not in VERSIONS:
            raise HarnessError(f"version is {self.version()!r}; use {' or '.join(VERSIONS)}")
        for name, allowed in LIMITS.items():
            if not self.options[name].isdecimal() or int(self.options[name]) not in allowed:
                raise HarnessError(f"{name} is {self.options[name]!r}; use {allowed[0]} to {allowed[-1]}")
        self._python = python_for(self.folder / "node.py", {"pysyncobj": self.version()})

    def command(self, node: Node) -> list[object]:
        settings = {
            "name": node.name,
            "client_address": node.listen["client"],
            "peer_address": str(node.listen["peer"]),
            "cluster": {name: str(each.advertised["peer"]) for name, each in self.cluster.items()},
            "journal": str(node.data / "journal"),
            "traces": str(node.traces),
            **{name: int(self.options[name]) for name in LIMITS},
        }
        return [self._python, self.folder / "node.py", json.dumps(settings)]

    def environment(self, node: Node) -> Mapping[str, str]:
        return {"PYTHONPATH": str(files("checker") / "emitters" / "python")}

    def client(self, node: Node) -> Client:
        return LineClient(node, TIMEOUT_S)

    def leader(self) -> str | None:
        leaders = {}
        for node in self.cluster.values():
            with suppress(OSError), closing(LineClient(node, LEADER_TIMEOUT_S)) as client:
                if term := client.invoke(Call("leader_term")):
                    leaders[term] = node.name
        return leaders[max(leaders)] if leaders else None

    def version(self) -> str:
        return self.options["version"]


class LineClient(Client):
    """A client of one node. The library forwards each command to the leader."""

    def __init__(self, node: Node, timeout_s: float) -> None:
        self._socket = socket.create_connection(node.address, timeout_s)
        self._responses = self._socket.makefile()

    def invoke(self, call: Call) -> Any:
        self._socket.sendall(f"{json.dumps([call.function, call.key, call.argument])}\n".encode())
        response = self._responses.readline()
        if not response.endswith("\n"):
            raise ConnectionResetError("the node closed the connection without a result")
        return json.loads(response)

    def close(self) -> None:
        self._responses.close()
        self._socket.close()
