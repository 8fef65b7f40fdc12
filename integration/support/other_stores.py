"""MinIO and SeaweedFS from conda-forge, each as one process with one access key."""

import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError

from integration.support.cluster import boto_client, wait_until
from integration.support.packages import from_conda_forge
from tracegen.backends.spawning import free_ports


@contextmanager
def minio(home: Path, key_id: str, secret: str) -> Iterator[int]:
    """Yields the port of S3."""
    (port,) = free_ports(1)
    command = [from_conda_forge("minio", "minio-server"), "server", f"{home}/data", "--address", f"127.0.0.1:{port}"]
    environment = {
        "MINIO_ROOT_USER": key_id,
        "MINIO_ROOT_PASSWORD": secret,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
    }
    with _serving(home, command, environment, port, Credentials(key_id, secret)):
        yield port


@contextmanager
def seaweedfs(home: Path, key_id: str, secret: str) -> Iterator[tuple[int, list[str]]]:
    """Yields the port of S3, and the command of the store's shell."""
    weed = from_conda_forge("weed", "seaweedfs")
    names = [f"{part}.port{end}" for part in ("master", "volume", "filer", "s3") for end in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [weed, "server", f"-dir={home}", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0", "-volume.max=100"]
    command += [
        "-master.volumeSizeLimitMB=1024",
        "-master.peers=none",
        *(f"-{name}={port}" for name, port in ports.items()),
    ]
    environment = {"AWS_ACCESS_KEY_ID": key_id, "AWS_SECRET_ACCESS_KEY": secret}
    shell = [f"-{part}=127.0.0.1:{ports[f'{part}.port']}.{ports[f'{part}.port.grpc']}" for part in ("master", "filer")]
    with _serving(home, command, environment, ports["s3.port"], Credentials(key_id, secret)):
        yield ports["s3.port"], [weed, "shell", *shell]


@contextmanager
def _serving(
    home: Path, command: Sequence[str], environment: Mapping[str, str], port: int, keys: Credentials
) -> Iterator[None]:
    client = boto_client("s3", f"http://127.0.0.1:{port}", keys)

    def answers() -> bool:
        assert process.poll() is None, (home / "log").read_text()
        try:
            return bool(client.list_buckets())
        except (BotoCoreError, ClientError):
            return False

    home.mkdir(exist_ok=True)
    with (home / "log").open("wb") as log:
        process = subprocess.Popen(
            command, cwd=home, env={**os.environ, "HOME": str(home), **environment}, stdout=log, stderr=log
        )
    try:
        wait_until(answers, f"{command[0]} does not answer", every_s=0.2)
        yield
    finally:
        process.kill()
        process.wait()
