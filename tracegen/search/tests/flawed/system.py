"""The plug-in for server.py. A file `bug` beside it overrides the option, as a change of the server's code would."""

import json
import socket
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tracegen.core.system import Call, Client, ClientSession, Generator, Node, System


def step(session: ClientSession) -> None:
    session.invoke("read", session.key("k"))
    session.invoke("write", session.key("k"), session.unique())


def last(session: ClientSession) -> None:
    session.insist("read", session.key("k"))


class Flawed(System):
    nodes = ("n1",)
    faults = ("kill_all", "pause")
    workloads = (Generator("one-key", "register", step, last),)
    options: Mapping[str, str] = {"bug": "none", "size": "large", "manifest": "", "ready_s": "30"}
    variable_options = {"size": ("large", "small")}

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        self.manifest = self.options["manifest"] or None

    def command(self, node: Node) -> list[object]:
        bug = (self.folder / "bug").read_text() if (self.folder / "bug").exists() else self.options["bug"]
        return [sys.executable, "-S", self.folder / "server.py", node.address.port, node.data, node.traces, bug]

    def set_up(self) -> None:
        self.ready_s = float(self.options["ready_s"])  # only now, because the first start may be slow

    def client(self, node: Node) -> Client:
        return FlawedClient(node)


class FlawedClient(Client):
    def __init__(self, node: Node) -> None:
        self._node = node

    def invoke(self, call: Call) -> Any:
        with socket.create_connection(self._node.address, 10) as peer:
            peer.sendall(json.dumps([call.function, call.key, call.argument]).encode())
            return json.loads(peer.recv(99))
