"""The cluster fixture that all tests and benchmarks use: real nodes as processes, and clients for their APIs."""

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
"""The peak memory that a node must stay below while it streams a body of any size."""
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
        """The error code in the JSON body of an error response, such as "NoQuorum"."""
        return str(self.json["error"]["code"])


@dataclass
class Nodes:
    """A test cluster of real server processes, named n1, n2 and so on, whose files are under `root`.

    Creating the object starts nothing; use `running` or `start`. Each start of a node rewrites its configuration file
    from the current fields. Subclasses add the operations of one feature.

    Attributes:
        preset: The base configuration and access keys, into which the following settings are merged.
        limits, replication, healing, s3: Settings for the configuration sections of these names.
        more: Any other configuration sections, keyed by section name.
        per_node: Sections for individual nodes, keyed by node name. These override all other settings.
        routes: The addresses at which a node dials its peers, keyed by node and then by peer.
        disks: The data directories of nodes that do not use the default under `root`.
        options: Additional command-line arguments for every node.
        environment: Additional environment variables for every node.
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
    """The subdirectories of each node's data directory that serve as its disks. "" is the directory itself."""
    listeners: tuple[str, ...] = ()
    """The kinds of additional listeners that each node has, such as "tls" for `tls_bind_addr`.

    The port of each is `listener_ports[node, kind]`.
    """
    waits_for_peers: bool = True
    seed: str = "n1"
    """The node through which any node beyond the initial `count` joins, without a configuration file."""
    added: tuple[str, ...] = ()
    """The further nodes that the configuration files list with `added: true`."""
    cwd: Path | None = None
    """The working directory of the nodes, or None for that of the test."""
    forks: ClassVar[bool] = False
    """Whether nodes start by forking a preloaded process (forking.py), as in `make test` and the gate."""

    def __post_init__(self) -> None:
        self.names = [f"n{number}" for number in range(1, self.count + 1)]
        self.ports = dict(zip(self.names, free_ports(self.count), strict=True))
        self.listener_ports = {(node, kind): free_ports(1)[0] for node in self.names for kind in self.listeners}
        self.keys_file = self.root / "keys.yaml"
        self.processes: dict[str, subprocess.Popen[bytes] | forking.ForkedNode] = {}

    def config(self, node: str) -> Path:
        """Write a node's configuration file, and return its path.

        The credentials file and the origin directory that the configuration names are created if they are missing.
        """
        self.root.mkdir(parents=True, exist_ok=True)
        if self.preset.keys and not self.keys_file.exists():
            self.write_keys(self.preset.keys)
        entries = [
            *map(self._node_entry, self.names),
            *(self._node_entry(each) | {"added": True} for each in self.added),
        ]
        common = {
            "initial_cluster": {"nodes": entries, "replication": self.replication},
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
        """Return additional configuration sections. A subclass overrides this to derive settings from its fields."""
        return {}

    def write_keys(self, keys: Iterable[Mapping[str, object]]) -> None:
        """Replace the entries of the credentials file."""
        self.keys_file.touch(0o600)
        self.keys_file.write_text(json.dumps({"keys": list(keys)}))

    def command(self, node: str) -> list[str]:
        """Write a node's configuration, and return the command line that starts the node.

        A node that is not an initial member gets no configuration file, and its command joins through `seed`.
        """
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
        """Return a node's `host:port`, allocating a free port if the node has none yet."""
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
        """Start the named nodes, or all nodes if none is named, and wait until each answers health checks.

        If `waits_for_peers` is true, also wait until each started node reports all running nodes as healthy.

        Raises:
            AssertionError: A node exited or was not ready in time. The message has the node's log.
        """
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
            self.processes[node] = forking.ForkedNode(command, environment, log, self.cwd)
        else:
            with log.open("ab") as file:
                self.processes[node] = subprocess.Popen(
                    command, stdout=file, stderr=file, env=environment, cwd=self.cwd
                )

    def stop(self, node: str) -> int:
        """Send SIGTERM to a node, wait until it exits, and return its exit code."""
        process = self.processes.pop(node)
        process.send_signal(signal.SIGTERM)
        return process.wait(STOP_S)

    def restart(self, node: str) -> None:
        """Run `amberio nodes restart`. If that fails, raise AssertionError with the node's exit code and log."""
        ended = self.amberio("nodes", "restart", node, at=node)
        assert ended.code == 0, f"{ended.err}{node} has the exit code {self.processes[node].poll()}:\n{self.log(node)}"

    def list_added(self, *added: str) -> None:
        """List further nodes in the file of the running node n1, as a single node needs before it can grow."""
        self.added = added
        self.config("n1")
        self.json("cluster", "reload")

    def kill(self, node: str) -> None:
        """Send SIGKILL to a node, and wait until it exits."""
        process = self.processes.pop(node)
        process.kill()
        process.wait(STOP_S)

    def close(self) -> None:
        """Kill all running nodes, and leave their files in place."""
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
        """Send an HTTP request to a node on a new connection, and return the reply, whatever its status.

        No credentials are added. `target` is the URL-encoded path with its query string.
        """
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=timeout_s)
        try:
            connection.request(method, target, body=body, headers=dict(headers or {}))
            response = connection.getresponse()
            named = {name.lower(): value for name, value in response.getheaders()}
            return Reply(response.status, named, response.read())
        finally:
            connection.close()

    def ask_as_node(self, node: str, method: str, target: str, body: bytes = b"", secret: str = SECRET) -> Reply:
        """Send a request to a node's internal API, authenticated with the cluster secret, and return the reply.

        The response to the node's challenge is computed from docs/operate/security.md, not by the server's code.
        """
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
        """Send a GET to a node, discard the response body as it arrives, and return the body's size in bytes."""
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
        """Write an object anonymously through the native API. Header names have underscores for hyphens."""
        return self.ask(node, "PUT", blob(path), body, _headers(headers))

    def get(self, node: str, path: str, **headers: str) -> Reply:
        return self.ask(node, "GET", blob(path), headers=_headers(headers))

    def delete(self, node: str, path: str, **headers: str) -> Reply:
        return self.ask(node, "DELETE", blob(path), headers=_headers(headers))

    def page(self, node: str, **query: str) -> Any:
        """Return one page of the native API's object listing as decoded JSON, asserting that the request succeeds."""
        parameters = "&".join(f"{name}={quote(value)}" for name, value in query.items())
        reply = self.ask(node, "GET", f"{BLOBS}?{parameters}")
        assert reply.status == 200, reply
        return reply.json

    def replicas(self, path: str) -> list[str]:
        """Return the names of the nodes that store a path, with the preferred coordinator first."""
        reply = self.ask(self.names[0], "GET", f"/_/api/v1/slots/resolve?path={quote(path)}")
        return list(reply.json["replicas"])

    def record(self, node: str, path: str) -> Any:
        """Return a summary of the head (object record) that one node has accepted for a path, or None if it has none.

        The keys are `accepted`, `generation`, `digest` and `kind`. The cluster must have the default number of slots.
        """
        reply = self.ask_as_node(node, "GET", f"/internal/v1/slots/{slot_of(path)}/heads/{quote(path)}")
        if reply.status == 404:
            return None
        return {name: reply.json[name] for name in ("accepted", "generation", "digest", "kind")}

    def wait_until_replicated(self, *paths: str) -> None:
        """Wait until all running nodes have accepted the same write for each path.

        A successful write does not guarantee this, because a write waits only for a quorum.
        """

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
        """Send a request to n1 as the account `name`, or anonymously if the name is not in `ACCOUNTS`."""
        proof = {"Authorization": f"Bearer {token(f'AKIA{name.upper()}')}"} if name in ACCOUNTS else {}
        return self.ask("n1", method, target, body, {**proof, **(headers or {})})

    def amberio(self, *arguments: object, at: str = "n1", **key: str) -> CommandResult:
        """Run an `amberio` command against the node `at`, and return its exit code and output.

        The command uses the root key, unless the keyword arguments `key` and `secret` give another.
        """
        return amberio(self.ports[at], *arguments, **key)

    def json(self, *arguments: object, at: str = "n1") -> Any:
        """Run an `amberio` command with `--json`, assert that it succeeds, and return its decoded output."""
        ended = self.amberio(*arguments, "--json", at=at)
        assert ended.code == 0, ended
        return ended.json

    def request(self, line: str, body: bytes | None = None, by: str = "root", at: str = "n1", **headers: str) -> Reply:
        """Send a request such as `PUT /photos` to the node `at` as the account `by`, and return the reply.

        Header names have underscores for hyphens.
        """
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        method, target = line.split()
        return self.ask(at, method, target, body, {"Authorization": f"Bearer {token(f'AKIA{by.upper()}')}", **named})

    def shipping(self, node: str = "n1") -> Any:
        """Return a node's backlog for its origins, and the paths that they refuse. The cluster needs the root key."""
        reply = self.request("GET /_admin/v1/origins/shipping", at=node)
        assert reply.status == 200, reply
        return reply.json

    def iam(self, action: str, by: str = "root", **parameters: str) -> Any:
        """Call an IAM or STS action as the account `by`, assert that it succeeds, and return the decoded JSON."""
        form = urlencode({"Action": action, **parameters}).encode()
        reply = self.request("POST /", form, by, accept="application/json")
        assert reply.status == 200, reply
        return reply.json

    def user(self, name: str, actions: list[str], resources: list[str], by: str = "root") -> dict[str, str]:
        """Create an IAM user who may perform `actions` on `resources`, and return the user's `key` and `secret`."""
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": resources}]}
        self.iam("CreateUser", by, UserName=name)
        self.iam("PutUserPolicy", by, UserName=name, PolicyName="own", PolicyDocument=json.dumps(policy))
        made = self.iam("CreateAccessKey", by, UserName=name)["AccessKey"]
        return {"key": made["AccessKeyId"], "secret": made["SecretAccessKey"]}

    def wait_for(self, health: str, at: str = "n1") -> None:
        """Wait until the node `at` reports the given value as the cluster's health."""
        wait_until(lambda: self.request("GET /_admin/v1/cluster", at=at).json.get("health") == health)

    def wait_until_moved(self, at: str = "n1") -> None:
        """Wait up to five minutes until a membership change has moved all slots to their new nodes."""
        ended = self.amberio("members", "wait", "--timeout", 300, at=at)
        assert ended.code == 0, self.amberio("members", "status", at=at)

    def client(self, node: str = "n1", key: str = "AKIAALICE", secret: str | None = None, **config: Any) -> Any:
        """Return a boto3 S3 client for one node, by default with path-style addressing and without retries.

        If `secret` is None, the preset's secret for `key` is used. `config` holds options of botocore's `Config`.
        """
        secret = secret or next(entry["secret"] for entry in self.preset.keys if entry["access_key_id"] == key)
        return boto_client(
            "s3", self.url(node), Credentials(key, secret), **{"s3": {"addressing_style": "path"}} | config
        )

    def scrape(self, node: str = "n1") -> bytes:
        """Return a node's metrics in the Prometheus text format."""
        return self._monitor(node, "/_metrics").body

    def total(self, series: str, *nodes: str) -> float:
        """Return the sum of a metric over the named nodes, or over all running nodes if none is named.

        `series` is the metric's name without the prefix `amberio_`, followed by its labels exactly as they are scraped.
        """
        pattern = rf"^amberio_{re.escape(series)} (\S+)".encode()
        return sum(float(re.findall(pattern, self.scrape(node), re.M)[0]) for node in nodes or self.processes)

    def cpu_s(self) -> float:
        """Return the total CPU time that the running nodes have used so far."""
        return sum(cpu_s(process.pid) for process in self.processes.values())

    def peak_mib(self) -> int:
        """Return the highest peak resident memory of any running node."""
        return max(peak_mib(process.pid) for process in self.processes.values())

    def _node_entry(self, node: str) -> dict[str, object]:
        further = {f"{kind}_bind_addr": f"127.0.0.1:{self.listener_ports[node, kind]}" for kind in self.listeners}
        disks = [{"path": self.disk(node) / name} for name in self.disk_names]
        return {"node_id": node, "bind_addr": self.address(node), "disks": disks, **further}

    def _monitor(self, node: str, target: str) -> Reply:
        """Send a GET to a monitoring endpoint, with the root key only if the preset restricts these endpoints."""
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
    """Start all nodes of a cluster, yield the cluster, and kill the nodes on exit, even after an error."""
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.close()


@contextmanager
def temporary(count: int, **fields: Any) -> Iterator[Nodes]:
    """Yield a running cluster of `count` nodes in a temporary directory, for use outside pytest.

    `fields` are passed to `Nodes`. On exit, the nodes are killed and the directory is deleted.
    """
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
    """Return the contents of the files that match a glob pattern, keyed by path.

    A file that a running node renames or deletes during the call is skipped.
    """
    contents = {}
    for file in filter(Path.is_file, directory.glob(pattern)):
        with suppress(FileNotFoundError):
            contents[file] = file.read_bytes()
    return contents


def boto_client(service: str, url: str, keys: Credentials, verify: str | None = None, **config: Any) -> Any:
    """Return a boto3 client for a service at `url`, by default without retries.

    `verify` is the path of the CA certificates to trust. `config` holds options of botocore's `Config`.
    """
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
    """Return the shared boto3 session. Hold `_SESSION_LOCK` while creating a client from it.

    The session is shared because loading S3's service model takes longer than most tests.
    """
    return boto3.session.Session()


def cpu_s(pid: int) -> float:
    """Return the user and system CPU seconds used by a process and its running or ended children. See proc(5)."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_s, children_of(pid)))


def children_of(pid: int) -> list[int]:
    """Return the ids of the child processes that the main thread of a process has started."""
    return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


def peak_mib(pid: int) -> int:
    match = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert match is not None
    return int(match[1]) // 1024


def blob(path: str) -> str:
    """Return the URL path at which the native API serves an object."""
    return f"{BLOBS}/{quote(path)}"


def _headers(given: Mapping[str, str]) -> dict[str, str]:
    return {name.replace("_", "-"): value for name, value in given.items()}


class ServerProcess:
    """A server process whose stdout and stderr go to the file `output`, and can be read through `printed`."""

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
        """Run the example `aws` and `curl` commands that the server has printed, and return their combined output.

        Every indented line counts as a command. Each runs in its own shell, and must succeed.
        """
        lines = re.findall("^  (.*)$", self.printed, re.MULTILINE)
        assert [line for line in lines if " aws " in line] and [line for line in lines if line.startswith("curl")]
        done = [subprocess.run(["bash", "-c", line], env=environment, capture_output=True, text=True) for line in lines]
        assert [each.stderr for each in done if each.returncode] == []
        return "".join(each.stdout for each in done)

    def interrupt(self) -> int:
        """Send SIGINT to the server as Ctrl-C does, wait until it exits, and return its exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(STOP_S)


@contextmanager
def server(
    output: Path, *typed: str, stdin: int = subprocess.DEVNULL, program: Sequence[str] = PROGRAM
) -> Iterator[ServerProcess]:
    """Start the server with the arguments `typed`, yield its process without waiting, and kill it on exit."""
    started = ServerProcess(output, [*program, *typed], stdin)
    try:
        yield started
    finally:
        started.process.kill()
        started.process.wait(STOP_S)
