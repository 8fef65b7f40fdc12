"""The command `amberio quickstart`, which creates a configuration and keys, and runs a trial cluster with them.

The result is an ordinary configuration, which can be edited and run with `start --conf`. A later start changes nothing
in it, except for the cache's size if one is given. Several nodes run as child processes, which start and stop together.
"""

import asyncio
import contextlib
import ctypes
import errno
import json
import os
import re
import secrets
import shlex
import signal
import socket
import string
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from impl.access.credentials import Credential
from impl.access.credentials import load as load_keys
from impl.base.environment import RealClock
from impl.base.errors import ConfigError
from impl.base.text import read_text
from impl.cli.http import HttpClient, Unavailable
from impl.cli.program import warn
from impl.config.cluster import WILDCARDS, Replication
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.config.tiers import CacheSettings
from impl.host.child_python import module_command, module_path
from impl.host.event_loop import run
from impl.host.progress import progress
from impl.server.components import COMPONENTS
from impl.server.config_file import load
from impl.server.configuration import from_file
from impl.server.main import Greeting, greet, serve
from impl.server.process import StopSignals

HOST: Final = "127.0.0.1"
PORT: Final = 8080
PORT_MAX: Final = 65535
PORTS_TRIED: Final = 100
HEALTH: Final = "/_/api/v1/healthz"
RESPONSE_S: Final = 2.0
POLL_S: Final = 0.1
LAST_BYTES: Final = 4096
CACHE_BYTES: Final = range(2**20, 2**60 + 1)
_CACHE_SIZE: Final = re.compile(r"^(cache:(?:.|\n )*?\bsize_bytes: *)[0-9]+\b", re.MULTILINE)
_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None)
CONFIGURATION: Final = """\
# Made by quickstart, and yours to edit. To run one of its nodes:
#   amberio start --conf {file} --node n1
initial_cluster:
  nodes:
{nodes}
auth: {{cluster_secret: {secret}}}
registry: {{namespace: {namespace}}}
s3: {{credentials_file: {keys}}}
logging: {{level: warning}}
trace: {{enabled: {trace}, directory: {traces}}}
cache: {{size_bytes: {cache_bytes}}}
"""
KEYS: Final = """\
# Made by quickstart. Keys can be added or removed here while the server runs.
keys:
  - {{access_key_id: {key_id}, secret: {secret}, token: {token}, name: root, root: true}}
"""


class QuickstartOptions(msgspec.Struct, frozen=True):
    """The command-line options of a trial cluster. None selects the existing value, or else the default."""

    nodes: int | None = None
    host: str | None = None
    port: int | None = None
    trace: bool | None = None
    cache_bytes: int | None = None
    """The total cache size of all nodes. This is the only option that may change after the first start."""


class TrialDirectory(msgspec.Struct, frozen=True):
    """The directory that holds a trial cluster's configuration, keys and data, with the settings loaded from it."""

    directory: Path
    configuration: Path
    settings: Settings

    @property
    def urls(self) -> list[str]:
        """The URLs at which clients on this machine reach the nodes."""
        return [f"http://{_dialled(node.bind_addr)}" for node in self.settings.nodes]


def prepare(directory: Path, options: QuickstartOptions) -> TrialDirectory:
    """Create the configuration and access keys of a trial cluster unless they exist, and load the configuration.

    Raises:
        ConfigError: The directory or an option is unusable, the directory has moved, or an existing configuration is
            invalid or contradicts the options.
    """
    directory = directory.absolute()
    file = directory / "config.yaml"
    if not file.exists():
        try:
            directory.mkdir(parents=True, exist_ok=True)
            _write_keys(directory / "keys.yaml")
            write_private(file, configuration_text(directory, file, options))
        except OSError as error:
            raise ConfigError(f"{directory}: cannot be used: {error.strerror}; give another directory") from None
    settings = load(file, os.environ)
    refuse_if_moved(file, settings)
    _compare(file, settings, options)
    if options.cache_bytes is not None:
        settings = _resize_cache(file, settings, options.cache_bytes)
    return TrialDirectory(directory, file, settings)


def refuse_if_moved(file: Path, settings: Settings) -> None:
    """Raise ConfigError if a node's data is beside a generated configuration, but the configuration names other disks.

    The paths in that file are absolute. In a moved or copied directory, they may lead to the disks of another cluster.
    """
    for node in settings.nodes:
        own = file.with_name(node.node_id)
        if own.is_dir() and own.resolve() not in [disk.path.resolve() for disk in node.disks]:
            raise ConfigError(
                f"{file} names the disk {node.disks[0].path}, and not {own}; if you have moved or copied the "
                f"directory, correct all paths in that file; if {own} is no longer in use, move it away"
            )


def run_nodes(trial: TrialDirectory, greeting: Greeting, workers: int | None = None) -> int:
    """Run all nodes until they are stopped, and return the exit code. Raises AmberioError if they cannot start."""
    if len(trial.settings.nodes) > 1:
        return run(_run_cluster(trial.configuration, trial.settings, greeting, workers))
    return run(serve(from_file(trial.configuration, None), greeting=greeting, http_workers=workers))


def whereabouts(trial: TrialDirectory) -> list[str]:
    """Return the lines of the startup message that give the nodes' URLs and the data directory."""
    urls = trial.urls
    others = f" (also {', '.join(urls[1:])})" if urls[1:] else ""
    return [
        f"Amberio serves S3 at {urls[0]}{others}",
        *(line for component in COMPONENTS for line in component.greeting(trial.settings, urls[0])),
        f"Data, keys and configuration are in {trial.directory}. Ctrl-C ends it, the same command starts it again.",
    ]


def shell_setup(trial: TrialDirectory, access_key_id: str, secret: str) -> list[str]:
    """Return the lines of the startup message that configure another shell to use the nodes with an access key.

    The commands also unset AWS variables that the shell may have for the origin.
    """
    return [
        "",
        "Use it from another shell:",
        "",
        "  unset AWS_PROFILE AWS_SESSION_TOKEN AWS_ENDPOINT_URL_S3 AWS_REGION",
        f"  export AWS_ACCESS_KEY_ID={access_key_id} AWS_SECRET_ACCESS_KEY={shlex.quote(secret)}",
        f"  export AWS_ENDPOINT_URL={trial.urls[0]} AWS_DEFAULT_REGION={trial.settings.s3.region}",
        f'  export PATH="$PATH":{shlex.quote(sysconfig.get_path("scripts"))}',
    ]


def greeting(trial: TrialDirectory) -> str:
    """Return the startup message of `quickstart`, with URLs, the root key, and commands to paste into a shell."""
    urls, lines = trial.urls, whereabouts(trial)
    if (credential := root_key(trial.settings)) is None:
        return "\n".join(lines)
    key_id, secret = credential.identity.access_key_id, credential.secret
    keys = f"AWS_ACCESS_KEY_ID={key_id} AWS_SECRET_ACCESS_KEY={secret}"
    aws = f"{keys} aws --region {trial.settings.s3.region} --endpoint-url {urls[0]}"
    lines += [
        "",
        f"access key  {key_id}",
        f"secret key  {secret}",
        "",
        "Make a bucket with the AWS CLI, and see it:",
        "",
        f"  {aws} s3 mb s3://photos",
        f"  {aws} s3 ls",
        "",
        "Set up a shell for the manual's examples with aws and amberio:",
        "",
        f"  export {keys} AWS_DEFAULT_REGION={trial.settings.s3.region} AWS_ENDPOINT_URL={urls[0]}",
        f'  export ENDPOINT={urls[0]} PATH="$PATH":{shlex.quote(sysconfig.get_path("scripts"))}',
    ]
    if credential.token:
        curl = f"curl -H 'Authorization: Bearer {credential.token}'"
        url = f"{urls[0]}/_/api/v1/blobs/notes/hello"
        lines += ["", "Write and read with nothing but curl:", "", f"  {curl} -X PUT -d hello {url}", f"  {curl} {url}"]
    return "\n".join([*lines, ""])


def configuration_text(directory: Path, file: Path, options: QuickstartOptions) -> str:
    """Return the YAML configuration of a new trial cluster, with a random secret and currently free ports.

    The namespace is random too, so that the cluster's id differs from that of every other trial cluster.

    Raises:
        ConfigError: The host is not an address of this machine, or the ports are not available.
    """
    host, count = options.host or HOST, options.nodes or 1
    ports = _ports(host, count, options.port)
    nodes = "\n".join(
        f'    - {{node_id: n{number}, bind_addr: "{Address(host, port)}", '
        f'advertise_addr: "{_dialled(Address(host, port))}", '
        f"disks: [{{path: {_quoted(directory / f'n{number}')}}}]}}"
        for number, port in enumerate(ports, start=1)
    )
    secret = json.dumps(secrets.token_hex(20))
    return CONFIGURATION.format(
        file=file,
        nodes=nodes,
        secret=secret,
        namespace=f"amberio-{secrets.token_hex(8)}",
        cache_bytes=CacheSettings().size_bytes,
        keys=_quoted(directory / "keys.yaml"),
        trace=json.dumps(bool(options.trace)),
        traces=_quoted(directory / "traces"),
    )


def _resize_cache(file: Path, settings: Settings, total_bytes: int) -> Settings:
    """Set `cache.size_bytes` in the file to each node's share of a total, and return the new settings.

    The rest of the file, which the user may have edited, is preserved.
    """
    size_bytes = total_bytes // len(settings.nodes)
    if size_bytes not in CACHE_BYTES:
        raise ConfigError(f"--size is {total_bytes} bytes; use 1M to 1024P for each node, with a unit as in 100G")
    if size_bytes == settings.cache.size_bytes:
        return settings
    text, found = _CACHE_SIZE.subn(rf"\g<1>{size_bytes}", read_text(file))
    if found != 1:
        raise ConfigError(f"--size cannot be applied to {file}; omit the option, and set cache.size_bytes there")
    try:
        write_private(file, text, may_replace=True)
    except OSError as error:
        raise ConfigError(f"--size cannot be applied to {file}: {error.strerror}") from None
    return load(file, os.environ)


def _quoted(path: Path) -> str:
    """Quote a path for YAML, which accepts JSON strings."""
    return json.dumps(str(path), ensure_ascii=False)


def _write_keys(file: Path) -> None:
    letters = string.ascii_uppercase + string.digits
    key_id = "AMBER" + "".join(secrets.choice(letters) for _ in range(15))
    # quoted, as hex digits alone can be a number in YAML
    secret, token = (json.dumps(secrets.token_hex(20)) for _ in range(2))
    with contextlib.suppress(FileExistsError):  # left by a start that was killed before it wrote the configuration
        write_private(file, KEYS.format(key_id=key_id, secret=secret, token=token))


def write_private(file: Path, text: str, *, may_replace: bool = False) -> None:
    """Write a file atomically, so that only its owner can read it.

    Raises:
        FileExistsError: The file exists, and `may_replace` is false.
    """
    temporary = file.with_name(f"{file.name}.{secrets.token_hex(4)}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as opened:
            opened.write(text)
            opened.flush()
            os.fsync(descriptor)
        (os.replace if may_replace else os.link)(temporary, file)
    finally:
        temporary.unlink(missing_ok=True)


def _ports(host: str, count: int, first: int | None) -> list[int]:
    """Return `count` consecutive free ports, starting at `first` or, if that is None, at or shortly after PORT.

    Raises:
        ConfigError: No such ports are available.
    """
    for start in range(PORT, PORT + PORTS_TRIED) if first is None else (first,):
        ports = list(range(start, start + count))
        if start < 1 or ports[-1] > PORT_MAX:
            raise ConfigError(f"--port is {start}: use 1 to {PORT_MAX + 1 - count}")
        if all(_is_free(host, port) for port in ports):
            return ports
    if first is None:
        raise ConfigError(f"no {count} ports in a row are free from {PORT} on; choose the first one with --port")
    span = f"{first} is" if count == 1 else f"one of {first} to {first + count - 1} is"
    raise ConfigError(f"--port is {first}: {span} in use; use another port, or omit the option")


def _is_free(host: str, port: int) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as opened:
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            opened.bind((host, port))
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EACCES):
                return False
            raise ConfigError(f"--host is {host}: {error.strerror}; use an address of this machine") from None
    return True


def _compare(file: Path, settings: Settings, options: QuickstartOptions) -> None:
    """Raise ConfigError if an option that applies only to the first start differs from the existing settings."""
    first = settings.nodes[0].bind_addr
    for option, given, there in (
        ("nodes", options.nodes, len(settings.nodes)),
        ("host", options.host, first.host),
        ("port", options.port, first.port),
        ("trace", options.trace, settings.trace.enabled),
    ):
        if given is not None and given != there:
            other = "edit the file (docs/operate/admin.md)" if option == "trace" else "use another directory"
            raise ConfigError(f"--{option} is {given}, but {file} says {there}; omit the option, or {other}")


def _dialled(address: Address) -> Address:
    """Return the address at which local clients reach a listener, replacing a wildcard host with 127.0.0.1."""
    return Address(HOST, address.port) if address.host in WILDCARDS else address


def root_key(settings: Settings) -> Credential | None:
    """Return the first root key in `s3.credentials_file`, or None if no root key is configured."""
    if settings.s3.credentials_file is None:
        return None
    keys = load_keys(settings.s3.credentials_file)
    root = next((identity for identity in keys.identities() if identity.root), None)
    return None if root is None else keys.find(root.access_key_id)


class NodeProcess(msgspec.Struct, frozen=True):
    """A child process that runs one node of a trial cluster, and writes its output to the file `log`."""

    node_id: str
    address: Address
    command: Sequence[str]
    log: Path
    process: asyncio.subprocess.Process


async def _run_cluster(configuration: Path, settings: Settings, greeting: Greeting, workers: int | None) -> int:
    """Run each configured node as a child process until SIGINT, SIGTERM or SIGHUP arrives.

    The greeting is printed once all nodes are serving. If a node exits by itself, the exit and its consequences are
    reported. If that happens before all nodes are serving, the others are stopped too.

    Returns:
        The exit code: 0 after a requested stop, 1 if no node is left, or 2 if not all nodes started.
    """
    stop = StopSignals()
    stop.listen()
    print(f"Starting {len(settings.nodes)} nodes ...", file=sys.stderr)
    children = [await _start(configuration, node.node_id, node.advertise_addr, workers) for node in settings.nodes]
    serving = asyncio.create_task(_wait_until_all_serve(children))
    ends = [
        asyncio.create_task(_report_end(child, children, settings.replication, stop, serving)) for child in children
    ]
    stopping = asyncio.create_task(stop.leave.wait())
    with progress("waiting until all nodes serve"):
        await asyncio.wait({serving, stopping, *ends}, return_when=asyncio.FIRST_COMPLETED)
    have_started = serving.done() and not any(end.done() for end in ends)
    try:
        if have_started:
            await greet(greeting, stop)
            all_ended = asyncio.create_task(asyncio.wait(ends))
            await asyncio.wait({stopping, all_ended}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        was_stopped = stop.leave.is_set()
        stop.leave.set()
        serving.cancel()
        await _end(children, stop)
    return 0 if was_stopped else 1 if have_started else 2


async def _start(configuration: Path, node_id: str, address: Address, workers: int | None) -> NodeProcess:
    command = module_command("impl.server", "start", "--conf", str(configuration), "--node", node_id)
    command += ["--workers", str(workers)] if workers else []
    file = configuration.with_name(f"{node_id}.log")
    with file.open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=os.environ | module_path(),
            start_new_session=True,  # Ctrl-C must reach only us, or a node would get two signals
            preexec_fn=_end_with_parent if sys.platform == "linux" else None,
        )
    return NodeProcess(node_id, address, command, file, process)


def _end_with_parent() -> None:
    """Ask Linux to send SIGINT to this child process when its parent dies, even by kill -9."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGINT)


async def _report_end(
    child: NodeProcess,
    children: Sequence[NodeProcess],
    replication: Replication,
    stop: StopSignals,
    serving: asyncio.Task[Mapping[str, int]],
) -> None:
    """Wait until a node exits, and report it unless it was asked to stop."""
    code = await child.process.wait()
    if stop.leave.is_set():
        return
    how = f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}"
    warn(f"{child.node_id} {how}")
    if code > 0:  # a killed process has no time to log why
        for line in _last_lines(child.log, serving.result()[child.node_id] if serving.done() else 0):
            warn(f"  {child.log.name}: {line}")
    if serving.done():
        responses = await asyncio.gather(*(asyncio.to_thread(_status, each.address) for each in children))
        running = sum(status is not None for status in responses)
        again = f"to start it again, with this command's environment: {shlex.join(child.command)}"
        warn(f"{outlook(running, len(children), replication)}; {again}")


def outlook(running: int, nodes: int, replication: Replication) -> str:
    """Return a phrase that says whether a cluster can still read and write with only `running` of its nodes.

    The phrase describes the slots that have lost the most replicas.
    """
    if not running:
        return "no node is left"
    replicas = replication.factor - (nodes - running)
    missing = replication.min_write_replicas - replicas
    if missing <= 0:
        return "the others keep running"
    can_read = replicas > replication.factor - replication.min_write_replicas
    what = "written" if can_read else "read or written"
    some = "nothing can" if nodes == replication.factor else "some objects cannot"
    again = "one is" if missing == 1 else f"{missing} are"
    return f"no quorum is left: {some} be {what} until {again} started again"


def _last_lines(log: Path, after_bytes: int, count: int = 5) -> list[str]:
    """Return the last `count` lines of a log file, ignoring everything before the offset `after_bytes`."""
    with log.open("rb") as opened:
        opened.seek(max(after_bytes, log.stat().st_size - LAST_BYTES))
        return opened.read().decode(errors="backslashreplace").splitlines()[-count:]


async def _wait_until_all_serve(children: Sequence[NodeProcess]) -> Mapping[str, int]:
    """Wait until all nodes are serving, and return the size in bytes of each node's log at that time, by node id."""
    clock = RealClock()
    for child in children:
        # any status but 503 will do: health checks may require credentials
        while await asyncio.to_thread(_status, child.address) in (None, 503):
            await clock.sleep(POLL_S)
    return {child.node_id: child.log.stat().st_size for child in children}


def _status(address: Address) -> int | None:
    """Return the HTTP status of a node's health check, or None if no Amberio node responds at the address."""
    try:
        with HttpClient(f"http://{address}", RESPONSE_S) as client:
            response = client.send("GET", HEALTH)
    except Unavailable:
        return None
    return response.status if response.headers.get("Server") == "amberio" else None


async def _end(children: Sequence[NodeProcess], stop: StopSignals) -> None:
    """Ask all nodes to stop, and wait until they have; another signal to this process kills them."""
    for child in children:
        if child.process.returncode is None:
            child.process.send_signal(signal.SIGINT)
    ended = asyncio.ensure_future(asyncio.gather(*(child.process.wait() for child in children)))
    forced = asyncio.create_task(stop.cut.wait())
    tasks: set[asyncio.Future[Any]] = {ended, forced}
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    forced.cancel()
    for child in children:
        if child.process.returncode is None:
            child.process.kill()
    await ended
