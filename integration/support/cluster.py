"""The one cluster fixture of tests and benchmarks: real nodes as processes, and clients for their APIs."""

import hashlib
import hmac
import http.client
import json
import os
import re
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, ClassVar, TypeVar
from urllib.parse import quote, urlencode

import boto3.session
import botocore.config
from botocore.credentials import Credentials

from impl.base.model import slot_of
from integration.support import forking
from integration.support.amberio_command import CommandResult, amberio
from integration.support.presets import ACCOUNTS, NATIVE, Preset, Sections, merged, token
from tracegen.backends.spawning import free_ports

_SESSION_LOCK = threading.Lock()
PEAK_MIB = 200
"""A node stays below this while it streams a body of any size."""
SECRET = "integration-secret"
START_S = 60.0
STOP_S = 60.0
WAIT_S = 60.0
HEALTH = "/_/api/v1/healthz"
PROGRAM = forking.PROGRAM
BLOBS = "/_/api/v1/blobs"


@dataclass(frozen=True)
class Reply:
    """An HTTP response; header names are lower-case."""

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
    """A cluster of the nodes n1, n2… under `root`. Each start writes the node's configuration from these fields.

    `limits`, `replication`, `healing` and `s3` are those sections. `more` has any others, and `per_node` those of
    single nodes; all are merged into the `preset`. `options` go on the command line. Subclasses add the operations of
    one feature.
    """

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
    s3: Sections = field(default_factory=dict)
    preset: Preset = NATIVE
    more: Sections = field(default_factory=dict)
    per_node: dict[str, Sections] = field(default_factory=dict)
    disk_names: tuple[str, ...] = ("",)
    """Each node has a disk in each of these subdirectories."""
    listeners: tuple[str, ...] = ()
    """Further ports of each node, such as `tls` for `tls_bind_addr`. They are in `listener_ports`."""
    waits_for_peers: bool = True
    seed: str = "n1"
    """Nodes beyond `count` have no configuration file: they join through this one."""
    forks: ClassVar[bool] = False
    """Whether nodes are forked to save their imports (forking.py), as they are in `make test` and the gate."""

    def __post_init__(self) -> None:
        self.names = [f"n{number}" for number in range(1, self.count + 1)]
        self.ports = dict(zip(self.names, free_ports(self.count), strict=True))
        self.listener_ports = {(node, kind): free_ports(1)[0] for node in self.names for kind in self.listeners}
        self.keys_file = self.root / "keys.yaml"
        self.processes: dict[str, subprocess.Popen[bytes] | forking.ForkedNode] = {}

    def config(self, node: str) -> Path:
        """Write the node's configuration file, and create the credentials file and origin that it names."""
        self.root.mkdir(parents=True, exist_ok=True)
        if self.preset.keys and not self.keys_file.exists():
            self.write_keys(self.preset.keys)
        common = {
            "initial_cluster": {"nodes": list(map(self._node_entry, self.names)), "replication": self.replication},
            "auth": {"cluster_secret": SECRET},
            "limits": {"lame_duck_s": 0},
            "logging": {"format": "json"},
            "native": {"anonymous": True},
            "monitoring": {"anonymous": ["healthz", "metrics"]},
            "s3": {"credentials_file": self.keys_file if self.preset.keys else None},
            "trace": {"enabled": True, "directory": self.root / "traces"} if self.trace else None,
        }
        own = {"limits": self.limits, "healing": self.healing, "s3": self.s3, "routes": self.routes.get(node)}
        tree = merged(common, self.preset.sections, self.sections(), own, self.more, self.per_node.get(node, {}))
        text = json.dumps(tree, default=str)  # JSON is YAML
        if "archive" in self.preset.sections or "$ROOT/archive" in text:
            (self.root / "archive").mkdir(exist_ok=True)
        file = self.root / f"{node}.yaml"
        file.touch(0o600)
        file.write_text(text.replace("$ROOT", str(self.root)))
        return file

    def sections(self) -> Sections:
        """Settings that a subclass derives from its own fields."""
        return {}

    def write_keys(self, keys: Iterable[Mapping[str, object]]) -> None:
        """Replace the entries of the credentials file."""
        self.keys_file.touch(0o600)
        self.keys_file.write_text(json.dumps({"keys": list(keys)}))

    def command(self, node: str) -> list[str]:
        """The command that starts a node."""
        if node in self.names:
            return [*PROGRAM, "--config", str(self.config(node)), "--node", node]
        self.environment = {"AMBERIO_SECRET": SECRET}
        return [
            *PROGRAM,
            "join",
            f"cluster://{self.address(self.seed)}",
            "--node",
            node,
            "--data",
            str(self.disk(node)),
        ]

    def address(self, node: str = "n1") -> str:
        """Where a node listens, or will."""
        if node not in self.ports:
            (self.ports[node],) = free_ports(1)
        return f"127.0.0.1:{self.ports[node]}"

    def url(self, node: str = "n1") -> str:
        return f"http://{self.address(node)}"

    def disk(self, node: str) -> Path:
        return self.disks.get(node, self.root / "disks" / node)

    def log(self, node: str) -> str:
        return (self.root / f"{node}.log").read_text(errors="replace")

    def start(self, *nodes: str) -> None:
        """Start these nodes (all of them if none is named), and wait until each answers."""
        started = nodes or tuple(self.names)
        for node in started:
            self.launch(node)
        for node in started:
            self._wait_until(node, lambda node=node: self._responds(node), "does not answer")
        for node in started if self.waits_for_peers else ():
            self._wait_until(node, lambda node=node: self._reaches_others(node), "does not reach the others")

    def launch(self, node: str) -> None:
        """Start a node without waiting for it."""
        command = [*self.command(node), *self.options]
        environment, log = {**os.environ, **self.environment}, self.root / f"{node}.log"
        if self.forks and forking.can_fork(command, self.environment):
            self.processes[node] = forking.ForkedNode(command, environment, log)
        else:
            with log.open("ab") as file:
                self.processes[node] = subprocess.Popen(command, stdout=file, stderr=file, env=environment)

    def stop(self, node: str) -> int:
        """Send SIGTERM and wait; return the exit code."""
        process = self.processes.pop(node)
        process.send_signal(signal.SIGTERM)
        return process.wait(STOP_S)

    def kill(self, node: str) -> None:
        """SIGKILL."""
        process = self.processes.pop(node)
        process.kill()
        process.wait(STOP_S)

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait(STOP_S)
        self.processes.clear()

    def pid(self, node: str) -> int:
        return self.processes[node].pid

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
            first, *others = (self.record(node, path) for node in self.processes)
            return first is not None and all(other == first for other in others)

        wait_until(lambda: all(map(is_replicated, paths)), f"a node lacks one of {paths}")

    def ask_as(
        self,
        name: str,
        method: str,
        target: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Send a request as one of ACCOUNTS; with any other name, send it anonymously."""
        proof = {"Authorization": f"Bearer {token(f'AKIA{name.upper()}')}"} if name in ACCOUNTS else {}
        return self.ask("n1", method, target, body, {**proof, **(headers or {})})

    def amberio(self, *arguments: object, at: str = "n1", **key: str) -> CommandResult:
        """Run a command, by default with the root key."""
        return amberio(self.ports[at], *arguments, **key)

    def json(self, *arguments: object, at: str = "n1") -> Any:
        """The result of a command that must succeed."""
        ended = self.amberio(*arguments, "--json", at=at)
        assert ended.code == 0, ended
        return ended.json

    def request(self, line: str, body: bytes | None = None, by: str = "root", at: str = "n1", **headers: str) -> Reply:
        """Send a request such as `PUT /photos` with the key of an account."""
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        method, target = line.split()
        return self.ask(at, method, target, body, {"Authorization": f"Bearer {token(f'AKIA{by.upper()}')}", **named})

    def iam(self, action: str, by: str = "root", **parameters: str) -> Any:
        """The result of a call to IAM or STS that must succeed."""
        form = urlencode({"Action": action, **parameters}).encode()
        reply = self.request("POST /", form, by, accept="application/json")
        assert reply.status == 200, reply
        return reply.json

    def user(self, name: str, actions: list[str], resources: list[str], by: str = "root") -> dict[str, str]:
        """The key and secret of a new user with these rights."""
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": resources}]}
        self.iam("CreateUser", by, UserName=name)
        self.iam("PutUserPolicy", by, UserName=name, PolicyName="own", PolicyDocument=json.dumps(policy))
        made = self.iam("CreateAccessKey", by, UserName=name)["AccessKey"]
        return {"key": made["AccessKeyId"], "secret": made["SecretAccessKey"]}

    def wait_for(self, health: str, at: str = "n1") -> None:
        """Wait until a node reports this of the cluster."""
        wait_until(lambda: self.request("GET /_admin/v1/cluster", at=at).json.get("health") == health)

    def wait_until_moved(self, at: str = "n1") -> None:
        """Wait until all slots have moved."""
        ended = self.amberio("members", "wait", "--timeout", 300, at=at)
        assert ended.code == 0, self.amberio("members", "status", at=at)

    def client(self, node: str = "n1", key: str = "AKIAALICE", secret: str | None = None, **config: Any) -> Any:
        """A boto3 client of S3 for one node. The secret is that in the preset, unless another is given."""
        secret = secret or next(entry["secret"] for entry in self.preset.keys if entry["access_key_id"] == key)
        return boto_client(
            "s3", self.url(node), Credentials(key, secret), **{"s3": {"addressing_style": "path"}} | config
        )

    def scrape(self, node: str = "n1") -> bytes:
        """A node's metrics."""
        return self._monitor(node, "/_metrics").body

    def total(self, series: str, *nodes: str) -> float:
        """The sum of a series, without `amberio_`, over these nodes or all that run."""
        pattern = rf"^amberio_{re.escape(series)} (\S+)".encode()
        return sum(float(re.findall(pattern, self.scrape(node), re.M)[0]) for node in nodes or self.processes)

    def cpu_s(self) -> float:
        """The CPU time of all running nodes so far."""
        return sum(cpu_s(process.pid) for process in self.processes.values())

    def peak_mib(self) -> int:
        """The highest peak memory of any running node."""
        return max(peak_mib(process.pid) for process in self.processes.values())

    def _node_entry(self, node: str) -> dict[str, object]:
        further = {f"{kind}_bind_addr": f"127.0.0.1:{self.listener_ports[node, kind]}" for kind in self.listeners}
        disks = [{"path": self.disk(node) / name} for name in self.disk_names]
        return {"node_id": node, "bind_addr": self.address(node), "disks": disks, **further}

    def _monitor(self, node: str, target: str) -> Reply:
        """A GET with the root key if the preset closes the monitoring endpoints, and anonymous otherwise."""
        is_closed = "monitoring" in self.preset.sections
        return self.request(f"GET {target}", at=node) if is_closed else self.ask(node, "GET", target)

    def _responds(self, node: str) -> bool:
        try:
            health = self.ask(node, "GET", HEALTH, timeout_s=2)
        except OSError:
            return False
        # the others may be down, or start later; and tests look at nodes that are catching up
        return health.status == 200 or health.code == "NoQuorum" or b"catching up: " in health.body

    def _reaches_others(self, node: str) -> bool:
        members = self._monitor(node, "/_/api/v1/nodes").json["nodes"]
        return all(each["status"] == "healthy" for each in members if each["node_id"] in self.processes)

    def _wait_until(self, node: str, holds: Any, otherwise: str) -> None:
        end_s = time.monotonic() + START_S
        while not holds():
            ended = self.processes[node].poll()
            if ended is not None or time.monotonic() > end_s:
                raise AssertionError(f"{node} {otherwise} (exit code {ended}):\n{self.log(node)}")
            time.sleep(0.05)


_Cluster = TypeVar("_Cluster", bound=Nodes)


@contextmanager
def running(nodes: _Cluster) -> Iterator[_Cluster]:
    """Start all nodes, and kill them at the end whatever happens."""
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.close()


@contextmanager
def temporary(count: int, **fields: Any) -> Iterator[Nodes]:
    """A running cluster in a temporary directory, for use outside pytest."""
    with tempfile.TemporaryDirectory() as directory, running(Nodes(Path(directory), count, **fields)) as nodes:
        yield nodes


def wait_until(
    condition: Callable[[], object],
    failure: str = "it did not become true",
    *,
    timeout_s: float = WAIT_S,
    every_s: float = 0.02,
) -> None:
    """Wait until the condition is true; after `timeout_s`, raise AssertionError with the text `failure`."""
    end_s = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < end_s, f"after {timeout_s:g} s: {failure}"
        time.sleep(every_s)


def read_files(directory: Path, pattern: str = "**/*") -> dict[Path, bytes]:
    """The contents of the matching files, except those that a running node renames or deletes meanwhile."""
    contents = {}
    for file in filter(Path.is_file, directory.glob(pattern)):
        with suppress(FileNotFoundError):
            contents[file] = file.read_bytes()
    return contents


def boto_client(service: str, url: str, keys: Credentials, verify: str | None = None, **config: Any) -> Any:
    """A boto3 client without retries. `verify` has the certificates that it trusts."""
    with _SESSION_LOCK:
        return _session().client(
            service,
            endpoint_url=url,
            aws_access_key_id=keys.access_key,
            aws_secret_access_key=keys.secret_key,
            aws_session_token=keys.token,
            region_name="us-east-1",
            verify=verify,
            config=botocore.config.Config(**{"read_timeout": WAIT_S, "retries": {"total_max_attempts": 1}} | config),
        )


@cache
def _session() -> boto3.session.Session:
    """Shared, because loading S3's model takes longer than most tests. Making clients needs a lock."""
    return boto3.session.Session()


def cpu_s(pid: int) -> float:
    """CPU seconds used so far, user and system, by a process and its children, running or ended. See proc(5)."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_s, children_of(pid)))


def children_of(pid: int) -> list[int]:
    """The processes that the main thread of a process has started."""
    return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


def peak_mib(pid: int) -> int:
    match = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert match is not None
    return int(match[1]) // 1024


def blob(path: str) -> str:
    return f"{BLOBS}/{quote(path)}"


def _headers(given: Mapping[str, str]) -> dict[str, str]:
    return {name.replace("_", "-"): value for name, value in given.items()}


class ServerProcess:
    """A running server; `printed` is all its output so far."""

    def __init__(self, output: Path, command: Sequence[str], stdin: int) -> None:
        self.output = output
        with self.output.open("wb") as output_file:
            self.process = subprocess.Popen(
                command,
                stdin=stdin, stdout=output_file, stderr=output_file, start_new_session=True,
            )  # fmt: skip

    @property
    def printed(self) -> str:
        return self.output.read_text()

    def wait_until_printed(self, text: str) -> None:
        wait_until(lambda: text in self.printed or self.process.poll() is not None)
        assert text in self.printed, self.printed

    def paste(self, environment: dict[str, str]) -> str:
        """Run every command line that it printed for that, and return their output. Each must succeed by itself."""
        lines = re.findall("^  (.*)$", self.printed, re.MULTILINE)
        assert [line for line in lines if " aws " in line] and [line for line in lines if line.startswith("curl")]
        done = [subprocess.run(["bash", "-c", line], env=environment, capture_output=True, text=True) for line in lines]
        assert [each.stderr for each in done if each.returncode] == []
        return "".join(each.stdout for each in done)

    def interrupt(self) -> int:
        """Send Ctrl-C; return the exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(STOP_S)


@contextmanager
def server(
    output: Path, *typed: str, stdin: int = subprocess.DEVNULL, program: Sequence[str] = PROGRAM
) -> Iterator[ServerProcess]:
    started = ServerProcess(output, [*program, *typed], stdin)
    try:
        yield started
    finally:
        started.process.kill()
        started.process.wait(STOP_S)
