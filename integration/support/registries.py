"""Real Redis and etcd servers from Debian, which tests use as cluster registries and as logs.

Each server has its own port and directory.
"""

import base64
import json
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from impl.config.cluster import EtcdSettings, RedisSettings
from integration.support.packages import need
from tracegen.amberio.cluster.etcd import member_command
from tracegen.backends.spawning import free_ports
from tracegen.core.system import Address

START_S = 60.0
STOP_S = 20.0
USER, PASSWORD = "amberio", "let-us-in-please"


def need_servers() -> None:
    need("redis-server", "etcd=etcd-server")


@contextmanager
def redis_server(directory: Path, *arguments: str, tls: Mapping[str, str] | None = None) -> Iterator[RedisSettings]:
    """Run a Redis server with additional command-line `arguments`, and yield the settings for connecting to it.

    If `tls` gives a `certificate_file` and a `key_file`, the server accepts only TLS connections.
    """
    need_servers()
    (port,) = free_ports(1)
    ports = ["--port", str(port)]
    if tls is not None:
        certificate, key = tls["certificate_file"], tls["key_file"]
        ports = ["--port", "0", "--tls-port", str(port), "--tls-cert-file", certificate, "--tls-key-file", key]
        ports += ["--tls-ca-cert-file", certificate, "--tls-auth-clients", "no"]
    command = ["redis-server", "--bind", "127.0.0.1", *ports, "--save", "", "--dir", str(directory), *arguments]
    with _running(command, directory / "redis.log", lambda: "Ready to accept" in _text(directory / "redis.log")):
        yield RedisSettings(f"{'redis' if tls is None else 'rediss'}://127.0.0.1:{port}/0")


@contextmanager
def etcd_server(
    directory: Path, *arguments: str, tls: Mapping[str, str] | None = None, ports: Sequence[int] = ()
) -> Iterator[EtcdSettings]:
    """Run an etcd cluster of one member, and yield the settings for connecting to it.

    Args:
        tls: A `certificate_file` and a `key_file`, which the server uses and which clients must also present.
        ports: The client port and the peer port. By default, free ports are chosen.
    """
    need_servers()
    client, peer = (Address("127.0.0.1", port) for port in ports or free_ports(2))
    settings, log = EtcdSettings((f"{'https' if tls else 'http'}://{client}",)), directory / "etcd.log"
    command = member_command("one", directory / "etcd", settings.endpoints[0], peer, {"one": peer})
    command += ["--heartbeat-interval=20", "--election-timeout=100", *arguments]
    context = ssl.create_default_context()
    if tls is not None:
        certificate, key = Path(tls["certificate_file"]), Path(tls["key_file"])
        command += [f"--cert-file={certificate}", f"--key-file={key}", f"--trusted-ca-file={certificate}"]
        command += ["--client-cert-auth"]
        settings = EtcdSettings(settings.endpoints, certificate, key, ca_file=certificate)
        context.load_verify_locations(certificate)
        context.load_cert_chain(certificate, key)
    with _running(command, log, lambda: _is_healthy(settings.endpoints[0], context)):
        yield settings


def lock_etcd(endpoint: str) -> None:
    """Enable authentication on an etcd server, so that it serves only `USER` and root, both with `PASSWORD`."""
    everything = {"permType": "READWRITE", "key": b"\0", "range_end": b"\0"}
    steps: tuple[tuple[str, dict[str, object]], ...] = (
        ("user/add", {"name": "root", "password": PASSWORD}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("role/add", {"name": "cluster"}),
        ("role/grant", {"name": "cluster", "perm": everything}),
        ("user/add", {"name": USER, "password": PASSWORD}),
        ("user/grant", {"user": USER, "role": "cluster"}),
        ("enable", {}),
    )
    for target, body in steps:
        ask_etcd(endpoint, f"auth/{target}", **body)


def ask_etcd(endpoint: str, target: str, /, **request: object) -> Any:
    """Post a request to `/v3/TARGET` of etcd's JSON gateway, and return the decoded response.

    Values of type `bytes` in the request are sent as base64, as the gateway expects.
    """
    body = json.dumps(request, default=lambda raw: base64.b64encode(raw).decode()).encode()
    with urllib.request.urlopen(f"{endpoint}/v3/{target}", body, timeout=START_S) as response:
        return json.load(response)


def _is_healthy(endpoint: str, tls: ssl.SSLContext) -> bool:
    try:
        with urllib.request.urlopen(f"{endpoint}/health", timeout=2.0, context=tls) as response:
            return bool(response.status == 200)
    except (urllib.error.URLError, OSError):
        return False


@contextmanager
def _running(command: list[str], log: Path, is_ready: Callable[[], bool]) -> Iterator[None]:
    with log.open("wb") as opened:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=opened, stderr=opened)
    try:
        end_s = time.monotonic() + START_S
        while not is_ready():
            if process.poll() is not None or time.monotonic() > end_s:
                raise AssertionError(f"{command[0]} does not start (exit code {process.returncode}):\n{_text(log)}")
            time.sleep(0.02)
        yield
    finally:
        process.kill()
        process.wait(STOP_S)


def _text(file: Path) -> str:
    return file.read_text(errors="replace")
