"""A benchmark of how fast write-back ships objects to an origin, compared with a plain client of that origin.

Run it with `python -m ci.bench origin`. The origin is Moto's S3 server, in its own process. The baseline is this
project's S3 client, which puts as many objects of the same size with the same concurrency. Shipping an object takes a
HEAD and a PUT, so the baseline sends both too. All processes share this machine's cores.

`python -m ci.bench origin_cost` compares the CPU time for small objects with that of rclone. Its origin is MinIO.
"""

import asyncio
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

from ci.bench.load import KEY_ID, SECRET, Load, put_blobs, send_once
from ci.bench.stores import daemons
from impl.base.errors import NotAtOrigin
from impl.origin.remote.bucket.retries import OriginLimits
from integration.origin.buckets import open_s3
from integration.support.cluster import Nodes, running, wait_until
from integration.support.other_stores import minio
from integration.support.packages import from_conda_forge
from integration.support.presets import Preset, account_key
from integration.support.tiered import TieredNodes
from tracegen.backends.spawning import free_ports

OBJECTS: Final = 1500
BODY_BYTES: Final = 16 * 1024
CONCURRENCY: Final = 8
BUCKET: Final = "bench"
TIMEOUT_S: Final = 300.0
SMALL_OBJECTS: Final = 2000
SMALL_BYTES: Final = 4096


def main() -> None:
    """Print how long it takes to write objects directly to an origin, to write them to a node, and to ship them."""
    (port,) = free_ports(1)
    url, archive = f"http://127.0.0.1:{port}", {"mode": "write_back", "ship_concurrency": CONCURRENCY}
    moto = [sys.executable, "-m", "tracegen.amberio.origin_bucket.s3_server", "127.0.0.1", str(port), BUCKET]
    with tempfile.TemporaryDirectory() as home, daemons([[*moto, f"{home}/origin.log"]], [url]):
        peer_s = asyncio.run(_put_all(port))
        with running(TieredNodes(Path(home), 1, endpoint=url, bucket=BUCKET, archive=archive)) as nodes:
            began_s = time.perf_counter()
            wrote_s = put_blobs([nodes.ports["n1"]] * CONCURRENCY, "back", range(OBJECTS), BODY_BYTES)
            most = nodes.shipping()
            wait_until(lambda: not nodes.pending("n1"), "not all is shipped", timeout_s=TIMEOUT_S, every_s=0.1)
            shipped_s = time.perf_counter() - began_s
    print(f"{OBJECTS:,} objects of {BODY_BYTES:,} bytes, {CONCURRENCY} at a time\n")
    print(f"a client with HEAD and PUT: {peer_s:.1f} s")
    print(f"written to the node in {wrote_s:.1f} s, shipped after {shipped_s:.1f} s")
    print(f"waiting when the last write was answered: {most['pending']:,} objects, {most['oldest_s']:.1f} s")
    print(f"write-back ships at {peer_s / shipped_s:.2f} of the origin's speed")


def cost() -> None:
    """Print one node's CPU time to pin and to write back a small object, beside that of `rclone copy`."""
    print(f"{SMALL_OBJECTS:,} objects of {SMALL_BYTES:,} bytes\n")
    print("| CPU for each object | Amberio | rclone | ratio |\n|---|--:|--:|--:|")
    for row, *times_s in _costs_s():
        ours_ms, theirs_ms = (1000 * each / SMALL_OBJECTS for each in times_s)
        print(f"| {row} | {ours_ms:.1f} ms | {theirs_ms:.1f} ms | {ours_ms / theirs_ms:.1f} |", flush=True)


def _costs_s() -> Iterator[tuple[str, float, float]]:
    """Yield each task with the CPU time of a node and of rclone. rclone's start and local PUTs are subtracted."""
    names = [f"{number:05}" for number in range(SMALL_OBJECTS)]
    preset = Preset((account_key("AKIAROOT", "root"), {"access_key_id": KEY_ID, "secret": SECRET, "root": True}))
    with (
        tempfile.TemporaryDirectory() as home,
        minio(Path(home), KEY_ID, SECRET) as port,
        running(Nodes(Path(home), 1, preset=preset)) as node,
    ):
        url, keys = f"http://127.0.0.1:{port}", {"access_key_id": KEY_ID, "secret_access_key": SECRET}
        remote = f":s3,provider=Minio,endpoint='{url}',access_key_id={KEY_ID},secret_access_key={SECRET}:{BUCKET}"

        def admin(line: str, **fields: object) -> Any:
            body = json.dumps(fields).encode() if fields else None
            reply = node.request(line.replace(" ", " /_admin/v1/buckets/"), body)
            assert reply.status == 200, reply
            return reply.json

        def spent_s(work: Callable[[str], None], bucket: str, mode: str = "") -> float:
            if mode:
                origin = {"url": f"s3://{BUCKET}/{bucket}", "endpoint_url": url, "mode": mode, **keys}
                admin(f"PUT {bucket}/origin", **origin, accepts_ignored_conditions=True)
            before_s = node.cpu_s()
            work(bucket)
            return node.cpu_s() - before_s

        def pin(bucket: str) -> None:
            admin(f"POST {bucket}/cache/pin", prefix="a/")
            is_ready = lambda: admin(f"GET {bucket}/cache")["pins"][0]["is_ready"]  # noqa: E731
            wait_until(is_ready, "the pin is not ready", timeout_s=TIMEOUT_S, every_s=1)
            admin(f"POST {bucket}/cache/pin", prefix="a/", is_pinned=False)

        def put(bucket: str) -> None:
            send_once(node.address(), Load("PUT", [f"/{bucket}/a/{name}" for name in names], SMALL_BYTES))
            wait_until(lambda: not node.shipping()["pending"], "not all is shipped", timeout_s=TIMEOUT_S, every_s=1)

        send_once(f"127.0.0.1:{port}", Load("PUT", [f"/{BUCKET}"]))
        (files := Path(home, "files")).mkdir()
        copy_s = partial(_rclone_s, start_s=_rclone_s(files, f"{remote}/none"))
        for name in names:
            (files / name).write_bytes(os.urandom(SMALL_BYTES))
        for bucket, mode in (("shared", "shared"), ("exclusive", "write_back")):
            up_s = copy_s(files, f"{remote}/{bucket}/a")
            down_s = copy_s(f"{remote}/{bucket}/a", Path(home, bucket))
            yield f"pin, {bucket}", spent_s(pin, bucket, mode), down_s
        send_once(node.address(), Load("PUT", ["/plain"]))
        yield "write back", spent_s(put, "back", "write_back") - spent_s(put, "plain"), up_s


def _rclone_s(source: Path | str, target: Path | str, start_s: float = 0.0) -> float:
    copy = [from_conda_forge("rclone"), "copy", "--quiet", "--s3-no-check-bucket", str(source), str(target)]
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.run(["env", "-u", "AWS_CA_BUNDLE", *copy], check=True)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s - start_s


async def _put_all(port: int) -> float:
    origin_bucket = open_s3(f"http://127.0.0.1:{port}", BUCKET, OriginLimits())
    began_s = time.perf_counter()

    async def client(first: int) -> None:
        for number in range(first, OBJECTS, CONCURRENCY):
            try:
                await origin_bucket.head(f"peer/{number}")
            except NotAtOrigin:
                await origin_bucket.put(f"peer/{number}", bytes(BODY_BYTES), if_absent=True)

    await asyncio.gather(*(client(first) for first in range(CONCURRENCY)))
    took_s = time.perf_counter() - began_s
    await origin_bucket.close()
    return took_s
