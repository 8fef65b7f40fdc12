"""Context managers that run an origin behind a slow link, and each of the compared caches in front of the link."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pyarrow.fs

from ci.bench.load import KEY_ID, REGION, SECRET, Load, send_once
from ci.bench.stores import BUCKET, daemons
from integration.support.cluster import Nodes, running
from integration.support.other_stores import minio, seaweedfs
from integration.support.packages import from_conda_forge
from integration.support.presets import Preset, account_key
from tracegen.backends.spawning import free_ports

NAME = BUCKET.lstrip("/")
TTL_S = 3600
ROUND_TRIP_S = 0.030
BYTES_PER_S = 25e6
"""The bandwidth of each connection and direction, unless the link is shared."""
RCLONE_PARALLEL = "--vfs-read-chunk-streams 8 --vfs-read-chunk-size 4M"
"""rclone's best options if each connection has a bandwidth of its own."""
RCLONE_ON_SHARED_LINK = "--buffer-size 0 --vfs-write-back 1s"
"""rclone's best options on a shared link, where whatever it reads ahead delays the bytes that a client waits for."""


def files(host: str) -> pyarrow.fs.S3FileSystem:
    """Return PyArrow's file system for the S3 server at `host`."""
    return pyarrow.fs.S3FileSystem(
        access_key=KEY_ID, secret_key=SECRET, region=REGION, endpoint_override=f"http://{host}"
    )


@contextmanager
def origin(home: Path, shared_bytes_per_s: int = 0) -> Iterator[tuple[str, str]]:
    """Run MinIO with an empty bucket, and yield its direct `host:port` and its `host:port` through a slow link.

    All connections share the link's bandwidth if `shared_bytes_per_s` is given.
    """
    (far,) = free_ports(1)
    with minio(home, KEY_ID, SECRET) as port:
        bandwidth = (shared_bytes_per_s, "shared") if shared_bytes_per_s else (BYTES_PER_S, "each")
        link = [sys.executable, "-m", "tracegen.backends.distant", *map(str, (far, port, ROUND_TRIP_S, *bandwidth))]
        with daemons([link], [f"http://127.0.0.1:{far}"]):
            send_once(f"127.0.0.1:{port}", Load("PUT", [BUCKET]))
            yield f"127.0.0.1:{port}", f"127.0.0.1:{far}"


@contextmanager
def amberio(count: int, mode: str, home: Path, far: str, ttl_s: int = TTL_S) -> Iterator[str]:
    """Run `count` nodes that cache the origin at `far` in the given mode, and yield the first node's `host:port`."""
    keys = (account_key("AKIAROOT", "root"), {"access_key_id": KEY_ID, "secret": SECRET, "root": True})
    settings = {"url": f"s3://{NAME}", "endpoint_url": f"http://{far}", "mode": mode, "ttl_s": ttl_s}
    settings["accepts_ignored_conditions"] = True  # MinIO ignores If-Match on DELETE
    with running(Nodes(home, count, preset=Preset(keys))) as nodes:
        body = json.dumps(settings | {"access_key_id": KEY_ID, "secret_access_key": SECRET}).encode()
        reply = nodes.request(f"PUT /_admin/v1/buckets/{NAME}/origin", body)
        assert reply.status == 200, reply
        yield nodes.address()
    # or the origin would refuse the next cluster
    send_once(far, Load("DELETE", [f"{BUCKET}/.amberio/site/{name}" for name in ("fence", "manifest")]))


@contextmanager
def rclone(home: Path, far: str, ttl_s: int = TTL_S, tuning: str = RCLONE_PARALLEL) -> Iterator[str]:
    """Run `rclone serve s3` as a cache of the origin at `far`, and yield its `host:port`.

    rclone gets its full cache mode, the options that save it a HEAD request for each read, and those in `tuning`.
    """
    host = f"127.0.0.1:{free_ports(1)[0]}"
    remote = f":s3,provider=Minio,endpoint='http://{far}',access_key_id={KEY_ID},secret_access_key={SECRET}:"
    options = (
        f"--addr {host} --auth-key {KEY_ID},{SECRET} --cache-dir {home} --vfs-cache-mode full "
        f"--dir-cache-time {ttl_s}s --use-server-modtime --vfs-fast-fingerprint {tuning}"
    )
    command = ["env", "-u", "AWS_CA_BUNDLE", from_conda_forge("rclone"), "serve", "s3", remote, *options.split()]
    with daemons([command], [f"http://{host}"]):
        yield host


@contextmanager
def remote_mount(home: Path, far: str) -> Iterator[str]:
    """Run SeaweedFS with the bucket of the origin at `far` as a remote mount, and yield its `host:port`.

    Mounting copies all of the bucket's metadata first.
    """
    with seaweedfs(home, KEY_ID, SECRET) as (port, shell):
        commands = (
            f"remote.configure -name=cloud -type=s3 -s3.access_key={KEY_ID} -s3.secret_key={SECRET} "
            f"-s3.region={REGION} -s3.endpoint=http://{far}\nremote.mount -dir=/buckets/{NAME} -remote=cloud/{NAME}\n"
        )
        subprocess.run(shell, input=commands.encode(), check=True, capture_output=True)
        yield f"127.0.0.1:{port}"
