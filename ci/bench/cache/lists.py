"""A benchmark of a large shared bucket: its first and second list, a restart, and a pin of many small objects.

Run it with `python -m ci.bench cache_lists`, or at another size with `python -m ci.bench.cache.lists --keys 100000`.
The figures are printed after each tenth of the first list too, so that any growth of the cost shows.
"""

import json
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Any, Final
from urllib.parse import quote

import typer

from ci.bench.cache.generated_origin import LARGE_KEY, key_of
from ci.bench.stores import daemons
from impl.config.schema import GIB, MIB
from integration.support.cluster import Nodes, running
from integration.support.presets import ADMINISTERED
from tracegen.backends.spawning import free_ports

HIT_EVERY_S: Final = 0.05
IDLE_HITS: Final = 40


def main(keys: int = 1_000_000, nodes: int = 3, pinned: int = 100_000) -> None:
    """Print the costs of a bucket with this many keys, of which about `pinned` are pinned, rounded to a power of 10."""
    (port,) = free_ports(1)
    origin = [sys.executable, "-m", "ci.bench.cache.generated_origin", str(port), str(keys)]
    preset = ADMINISTERED.plus(cache={"size_bytes": 8 * GIB})
    with (
        tempfile.TemporaryDirectory() as home,
        daemons([origin], [f"http://127.0.0.1:{port}"]),
        running(Nodes(Path(home), nodes, preset=preset)) as cluster,
    ):
        for bucket in ("listed", "other"):
            place = {"url": f"s3://{bucket}", "endpoint_url": f"http://127.0.0.1:{port}", "region": "us-east-1"}
            _admin(cluster, f"PUT {bucket}/origin", **place, credentials="anonymous", is_read_only=True, ttl_s=86_400)
        idle_s = median(_hit_s(cluster) for _ in range(IDLE_HITS))
        with _measured(cluster, "first list", keys), ThreadPoolExecutor(1) as thread:
            listing, hits_s = thread.submit(_list, cluster, keys, shows_tenths=True), []
            while not listing.done():
                hits_s.append(_hit_s(cluster))
            listing.result()
        print(f"hits in another bucket meanwhile: {median(hits_s) / idle_s:.1f} times the idle {1000 * idle_s:.1f} ms")
        with _measured(cluster, "second list", keys):
            _list(cluster, keys)
        names = list(cluster.processes)
        for node in names:
            cluster.stop(node)
        began_s = time.monotonic()
        cluster.start(*names)
        print(f"restart: {time.monotonic() - began_s:.1f} s")
        with _measured(cluster, "list after the restart", keys):
            _list(cluster, keys)
        if pinned:
            _pin(cluster, key_of(0)[: 8 - len(str(pinned))])


def _pin(cluster: Nodes, prefix: str) -> None:
    began_s, cpu_s = time.monotonic(), cluster.cpu_s()
    (pin,) = _admin(cluster, "POST listed/cache/pin", prefix=prefix, interval_s=86_400)["pins"]
    while pin["is_fetching"]:
        (pin,) = _admin(cluster, "GET listed/cache")["pins"]
    assert pin["is_ready"], pin
    _report(cluster, f"pin of {pin['objects']:,} objects", pin["objects"], began_s, cpu_s)


def _list(cluster: Nodes, keys: int, *, shows_tenths: bool = False) -> None:
    """List the whole bucket, without spending time on parsing the pages."""
    listed, token, shown, began_s, cpu_s = 0, "", 0, time.monotonic(), cluster.cpu_s()
    while True:
        reply = cluster.request(f"GET /listed?list-type=2{token}")
        assert reply.status == 200, reply
        listed += reply.body.count(b"<Key>")
        if shows_tenths and listed - shown >= keys / 10:
            _report(cluster, f"  up to key {listed:,}", listed - shown, began_s, cpu_s)
            shown, began_s, cpu_s = listed, time.monotonic(), cluster.cpu_s()
        if not (found := re.search(b"<NextContinuationToken>([^<]+)", reply.body)):
            break
        token = f"&continuation-token={quote(found[1], safe='')}"
    assert listed == keys, listed


def _hit_s(cluster: Nodes) -> float:
    time.sleep(HIT_EVERY_S)
    began_s = time.monotonic()
    assert cluster.request(f"GET /other/{LARGE_KEY}").status == 200
    return time.monotonic() - began_s


def _admin(cluster: Nodes, line: str, **fields: object) -> Any:
    body = json.dumps(fields).encode() if fields else None
    reply = cluster.request(line.replace(" ", " /_admin/v1/buckets/"), body)
    assert reply.status == 200, reply
    return reply.json


@contextmanager
def _measured(cluster: Nodes, what: str, keys: int) -> Iterator[None]:
    began_s, cpu_s = time.monotonic(), cluster.cpu_s()
    yield
    _report(cluster, what, keys, began_s, cpu_s)


def _report(cluster: Nodes, what: str, keys: int, began_s: float, cpu_s: float) -> None:
    disk_bytes = sum(file.stat().st_size for file in cluster.disk("n1").rglob("*") if file.is_file())
    print(
        f"{what}: {time.monotonic() - began_s:.1f} s, {1e6 * (cluster.cpu_s() - cpu_s) / keys:.0f} µs of CPU "
        f"for each key; a node has had {cluster.peak_mib()} MiB of memory, and n1 has {disk_bytes // MIB} MiB on disk",
        flush=True,
    )


if __name__ == "__main__":
    typer.run(main)
