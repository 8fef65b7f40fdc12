"""Real nodes as processes, for the tests in this folder: start, query over HTTP, kill, restart, stop."""

import hashlib
import hmac
import http.client
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

from impl.model import slot_of
from tracegen.backends.spawning import free_ports

SECRET = "integration-secret"
START_S = 60.0
STOP_S = 60.0
WAIT_S = 60.0
BLOBS = "/_/api/v1/blobs"


@dataclass(frozen=True)
class Reply:
    """An HTTP answer; header names are lower-case."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def code(self) -> str:
        """The code in an error's body."""
        return str(self.json["error"]["code"])


@dataclass
class Nodes:
    """A cluster under `root`. Nodes are named n1, n2…; `options` are passed at each start of a node."""

    root: Path
    count: int
    options: tuple[str, ...] = ()
    limits: Mapping[str, object] = field(default_factory=dict)
    routes: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    replication: Mapping[str, int] = field(default_factory=dict)
    disks: Mapping[str, Path] = field(default_factory=dict)
    trace: bool = False
    environment: Mapping[str, str] = field(default_factory=dict)
    healing: Mapping[str, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.names = [f"n{number}" for number in range(1, self.count + 1)]
        self.ports = dict(zip(self.names, free_ports(self.count), strict=True))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def config(self, node: str) -> Path:
        """Write the node's configuration file again. Each node has its own, because routes differ."""
        nodes = [
            {
                "node_id": name,
                "bind_addr": f"127.0.0.1:{self.ports[name]}",
                "disks": self.node_disks(name),
            }
            for name in self.names
        ]
        tree: dict[str, object] = {
            "initial_cluster": {"nodes": nodes, "replication": dict(self.replication)},
            "auth": {"cluster_secret": SECRET},
            "limits": {"lame_duck_s": 0, **self.limits},
            "logging": {"format": "json"},
            "native": {"anonymous": True},
            "monitoring": {"anonymous": ["healthz", "metrics"]},
            "routes": dict(self.routes.get(node, {})),
            "healing": dict(self.healing),
        }
        if self.trace:
            tree["trace"] = {"enabled": True, "directory": str(self.root / "traces")}
        tree |= self.sections()
        file = self.root / f"{node}.yaml"
        self.root.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(tree))  # JSON is YAML
        file.chmod(0o600)
        return file

    def command(self, node: str) -> list[str]:
        """The command that starts a node."""
        return [sys.executable, "-m", "impl.server", "--config", str(self.config(node)), "--node", node]

    def sections(self) -> dict[str, object]:
        """Further sections for every node's file, for subclasses to override."""
        return {}

    def node_disks(self, node: str) -> list[dict[str, object]]:
        """The disks of a node, in the form of its configuration."""
        return [{"path": str(self.disk(node))}]

    def disk(self, node: str) -> Path:
        return self.disks.get(node, self.root / "disks" / node)

    def log(self, node: str) -> str:
        return (self.root / f"{node}.log").read_text(errors="replace")

    def start(self, *nodes: str) -> None:
        """Start these nodes (all of them if none is named), and wait until each answers."""
        started = nodes or tuple(self.names)
        for node in started:
            command = self.command(node)
            with (self.root / f"{node}.log").open("ab") as log:
                self._processes[node] = subprocess.Popen(
                    [*command, *self.options], stdout=log, stderr=log, env={**os.environ, **self.environment}
                )
        for node in started:
            self._wait_until(node, lambda node=node: self._answers(node), "does not answer")
        for node in started:
            self._wait_until(node, lambda node=node: self._reaches_others(node), "does not reach the others")

    def stop(self, node: str) -> int:
        """Send SIGTERM and wait; return the exit code."""
        process = self._processes.pop(node)
        process.send_signal(signal.SIGTERM)
        return process.wait(STOP_S)

    def kill(self, node: str) -> None:
        """SIGKILL."""
        process = self._processes.pop(node)
        process.kill()
        process.wait(STOP_S)

    def close(self) -> None:
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait(STOP_S)
        self._processes.clear()

    def pid(self, node: str) -> int:
        return self._processes[node].pid

    def ask(
        self,
        node: str,
        method: str,
        target: str,
        body: bytes | Iterator[bytes] | None = None,
        headers: Mapping[str, str] | None = None,
        timeout_s: float = WAIT_S,
    ) -> Reply:
        """Send one request on a new connection."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=timeout_s)
        try:
            connection.request(method, target, body=body, headers=dict(headers or {}))
            response = connection.getresponse()
            named = {name.lower(): value for name, value in response.getheaders()}
            return Reply(response.status, named, response.read())
        finally:
            connection.close()

    def ask_as_node(self, node: str, method: str, target: str, body: bytes = b"", secret: str = SECRET) -> Reply:
        """A request to the internal API, with a proof computed independently, from docs/operate/nodes.md."""
        challenge = self.ask(node, method, target).headers["x-amberio-challenge"]
        digest = hashlib.sha256(body).hexdigest()
        text = "\n".join((method, target, challenge, digest)).encode()
        headers = {
            "x-amberio-challenge": challenge,
            "x-amberio-content-sha256": digest,
            "x-amberio-proof": hmac.new(secret.encode(), text, hashlib.sha256).hexdigest(),
        }
        return self.ask(node, method, target, body, headers)

    def measure(self, node: str, target: str, timeout_s: float) -> int:
        """The number of bytes that a GET returns, without keeping them."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=timeout_s)
        try:
            connection.request("GET", target)
            response = connection.getresponse()
            received = 0
            while piece := response.read(1024 * 1024):
                received += len(piece)
            return received
        finally:
            connection.close()

    def put(self, node: str, path: str, body: bytes = b"", **headers: str) -> Reply:
        return self.ask(node, "PUT", blob(path), body, _headers(headers))

    def get(self, node: str, path: str, **headers: str) -> Reply:
        return self.ask(node, "GET", blob(path), headers=_headers(headers))

    def delete(self, node: str, path: str, **headers: str) -> Reply:
        return self.ask(node, "DELETE", blob(path), headers=_headers(headers))

    def page(self, node: str, **query: str) -> Any:
        parameters = "&".join(f"{name}={quote(value)}" for name, value in query.items())
        reply = self.ask(node, "GET", f"{BLOBS}?{parameters}")
        assert reply.status == 200, reply
        return reply.json

    def replicas(self, path: str) -> list[str]:
        """The nodes that hold a path, preferred coordinator first."""
        reply = self.ask(self.names[0], "GET", f"/_/api/v1/slots/resolve?path={quote(path)}")
        return list(reply.json["replicas"])

    def record(self, node: str, path: str) -> Any:
        """What a node itself has accepted for a path, or None. For clusters with the default number of slots."""
        reply = self.ask_as_node(node, "GET", f"/internal/v1/slots/{slot_of(path)}/heads/{quote(path)}")
        if reply.status == 404:
            return None
        return {name: reply.json[name] for name in ("accepted", "generation", "digest", "kind")}

    def wait_until_replicated(self, *paths: str) -> None:
        """Wait until all running nodes have the last write of each path: a client waits only for a quorum."""

        def is_replicated(path: str) -> bool:
            first, *others = (self.record(node, path) for node in self._processes)
            return first is not None and all(other == first for other in others)

        wait_until(lambda: all(map(is_replicated, paths)), f"a node lacks one of {paths}")

    def _answers(self, node: str) -> bool:
        try:
            health = self.ask(node, "GET", "/_/api/v1/healthz", timeout_s=2)
        except OSError:
            return False
        # the others may be down, or start later; and tests look at nodes that are catching up
        return health.status == 200 or health.code == "NoQuorum" or b"catching up: " in health.body

    def _reaches_others(self, node: str) -> bool:
        statuses = {item["node_id"]: item["status"] for item in self.ask(node, "GET", "/_/api/v1/nodes").json["nodes"]}
        return all(statuses[other] == "healthy" for other in self._processes)

    def _wait_until(self, node: str, holds: Any, otherwise: str) -> None:
        end_s = time.monotonic() + START_S
        while not holds():
            ended = self._processes[node].poll()
            if ended is not None or time.monotonic() > end_s:
                raise AssertionError(f"{node} {otherwise} (exit code {ended}):\n{self.log(node)}")
            time.sleep(0.05)


@contextmanager
def running(nodes: Nodes) -> Iterator[Nodes]:
    """Start all nodes, and kill them at the end whatever happens."""
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.close()


def wait_until(
    condition: Callable[[], object], failure: str = "it did not become true", *, timeout_s: float = WAIT_S
) -> None:
    """Wait until the condition is true; after `timeout_s`, raise AssertionError with the text `failure`."""
    end_s = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < end_s, f"after {timeout_s:g} s: {failure}"
        time.sleep(0.02)


def read_files(directory: Path, pattern: str = "**/*") -> dict[Path, bytes]:
    """The contents of the matching files, except those that a running node renames or deletes meanwhile."""
    contents = {}
    for file in filter(Path.is_file, directory.glob(pattern)):
        with suppress(FileNotFoundError):
            contents[file] = file.read_bytes()
    return contents


def blob(path: str) -> str:
    return f"{BLOBS}/{quote(path)}"


def _headers(given: Mapping[str, str]) -> dict[str, str]:
    return {name.replace("_", "-"): value for name, value in given.items()}
