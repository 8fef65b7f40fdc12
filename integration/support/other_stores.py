"""Context managers that run MinIO, SeaweedFS or Garage from conda-forge, by default as one process with one key."""

import os
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError

from integration.support.cluster import boto_client, wait_until
from integration.support.packages import from_conda_forge
from tracegen.backends.spawning import free_ports


@contextmanager
def minio(home: Path, key_id: str, secret: str, nodes: int = 1, **variables: str) -> Iterator[int]:
    """Run a MinIO cluster under `home`, with one drive for each node, and yield the first node's S3 port.

    `variables` are added to the environment of each node.
    """
    ports = free_ports(nodes)
    drives = [f"http://127.0.0.1:{port}{home}/{port}" for port in ports] if nodes > 1 else [f"{home}/data"]
    program = from_conda_forge("minio", "minio-server")
    addresses = [f"127.0.0.1:{port}" for port in ports]
    # without this variable, a node in a container waits for an address other than loopback
    commands = [["env", f"_MINIO_SERVER_LOCAL={at}", program, "server", *drives, "--address", at] for at in addresses]
    environment = {
        "MINIO_ROOT_USER": key_id,
        "MINIO_ROOT_PASSWORD": secret,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
        **variables,
        **({"MINIO_CI_CD": "on"} if nodes > 1 else {}),  # or a cluster refuses drives on the root file system
    }
    with _serving(home, commands, environment, ports[0], Credentials(key_id, secret)):
        yield ports[0]


@contextmanager
def seaweedfs(home: Path, key_id: str, secret: str, copies: int = 1) -> Iterator[tuple[int, list[str]]]:
    """Run SeaweedFS under `home`, and yield its S3 port and the command line of its `weed shell`.

    `copies` is both the number of copies of each object and the number of volume servers.
    """
    weed = from_conda_forge("weed", "seaweedfs")
    names = [f"{part}.port{end}" for part in ("master", "volume", "filer", "s3") for end in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [weed, "server", f"-dir={home}", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0", "-volume.max=1000"]
    command += [
        "-master.volumeSizeLimitMB=1024",
        "-master.peers=none",
        f"-master.defaultReplication={copies - 1:03}",
        *(f"-{name}={port}" for name, port in ports.items()),
    ]
    environment = {"AWS_ACCESS_KEY_ID": key_id, "AWS_SECRET_ACCESS_KEY": secret}
    shell = [f"-{part}=127.0.0.1:{ports[f'{part}.port']}.{ports[f'{part}.port.grpc']}" for part in ("master", "filer")]
    commands = [command]
    for port, grpc_port in (free_ports(2) for _ in range(copies - 1)):
        (home / str(port)).mkdir(parents=True)
        options = f"-dir={home}/{port} -ip=127.0.0.1 -port={port} -port.grpc={grpc_port} -max=100 {shell[0]}"
        commands.append([weed, "volume", *options.split()])
    with _serving(home, commands, environment, ports["s3.port"], Credentials(key_id, secret)):
        yield ports["s3.port"], [weed, "shell", *shell]


@contextmanager
def garage(home: Path, key_id: str, secret: str) -> Iterator[int]:
    """Run one node of Garage under `home`, and yield its S3 port.

    Garage requires a `key_id` of "GK" and 24 hexadecimal digits, and a `secret` of 64 such digits.
    """
    s3, rpc = free_ports(2)
    home.mkdir(exist_ok=True)
    (home / "garage.toml").write_text(
        f'metadata_dir = "meta"\ndata_dir = "data"\nreplication_factor = 1\nrpc_secret = "{secret}"\n'
        f'rpc_bind_addr = "127.0.0.1:{rpc}"\nrpc_public_addr = "127.0.0.1:{rpc}"\n'
        f's3_api = {{ api_bind_addr = "127.0.0.1:{s3}", s3_region = "us-east-1" }}\n'
    )
    command = [from_conda_forge("garage"), f"--config={home}/garage.toml"]

    def run(line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*command, *line.split()], cwd=home, capture_output=True, text=True)

    def set_up() -> None:
        wait_until(lambda: run("status").returncode == 0, every_s=0.2)
        run(
            f"layout assign --zone=a --capacity=1G {run('node id --quiet').stdout.partition('@')[0]}"
        ).check_returncode()
        run("layout apply --version=1").check_returncode()
        run(f"key import --yes {key_id} {secret}").check_returncode()
        run(f"key allow --create-bucket {key_id}").check_returncode()

    with _serving(home, [[*command, "server"]], {"RUST_LOG": "error"}, s3, Credentials(key_id, secret), set_up):
        yield s3


@contextmanager
def _serving(
    home: Path,
    commands: Sequence[Sequence[str]],
    environment: Mapping[str, str],
    port: int,
    keys: Credentials,
    set_up: Callable[[], None] = lambda: None,
) -> Iterator[None]:
    client = boto_client("s3", f"http://127.0.0.1:{port}", keys)

    def answers() -> bool:
        assert all(process.poll() is None for process in processes), (home / "log").read_text()
        try:
            return bool(client.list_buckets())
        except (BotoCoreError, ClientError):
            return False

    home.mkdir(exist_ok=True)
    environment, processes = {**os.environ, "HOME": str(home), **environment}, []
    with (home / "log").open("wb") as log, ExitStack() as ending:
        for command in commands:
            processes.append(subprocess.Popen(command, cwd=home, env=environment, stdout=log, stderr=log))
            ending.callback(processes[-1].wait)
            ending.callback(processes[-1].kill)
        set_up()
        wait_until(answers, f"{home.name} does not answer", every_s=0.2)
        yield
