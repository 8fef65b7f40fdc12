"""A benchmark of how fast write-back ships objects to an origin, compared with a plain client of that origin.

Run it with `python -m ci.bench origin`. The origin is Moto's S3 server, in its own process. The baseline is this
project's S3 client, which puts as many objects of the same size with the same concurrency. Shipping an object takes a
HEAD and a PUT, so the baseline sends both too. All processes share this machine's cores.
"""

import asyncio
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from ci.bench.load import put_blobs
from ci.bench.stores import daemons
from impl.base.errors import NotAtOrigin
from impl.origin.bucket.retries import OriginLimits
from integration.origin.buckets import open_s3
from integration.support.cluster import running, wait_until
from integration.support.tiered import TieredNodes
from tracegen.backends.spawning import free_ports

OBJECTS: Final = 1500
BODY_BYTES: Final = 16 * 1024
CONCURRENCY: Final = 8
BUCKET: Final = "bench"
TIMEOUT_S: Final = 300.0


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
