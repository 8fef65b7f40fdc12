"""How long it takes to replace a dead node of three, and what clients notice.

`python -m ci.bench replacing`; OBJECTS in the environment sets their number. All nodes share this machine, and fsync is
on. The time includes verifying all copies.
"""

import asyncio
import os
import statistics
import tempfile
import time
from pathlib import Path

from ci.bench.cluster import put_blobs
from integration.changing import Changing, under_load
from integration.cluster import running

OBJECTS = int(os.environ.get("OBJECTS", "100000"))
CONNECTIONS = 16
QUIET_S = 5.0
THINK_S = 0.02


def main() -> None:
    """Print the time, the nodes' CPU time, and the p99 of a write and a read before and during the move."""
    with tempfile.TemporaryDirectory() as directory, running(Changing(Path(directory), 3)) as nodes:
        asyncio.run(_fill(nodes.ports["n1"]))
        nodes.kill("n3")
        nodes.json("members", "pause")
        nodes.json("members", "replace", "n3", "n4", "--address", nodes.address("n4"), "--dead")
        nodes.start("n4")
        with under_load(nodes, ("n1", "n2"), THINK_S) as before:
            time.sleep(QUIET_S)
        began_s, cpu_s = time.monotonic(), _cpu_s(nodes)
        with under_load(nodes, ("n1", "n2"), THINK_S) as during:
            nodes.json("members", "resume")
            nodes.settle()
        print(f"{OBJECTS:,} objects of 4 KiB: {time.monotonic() - began_s:.1f} s, {_cpu_s(nodes) - cpu_s:.1f} CPU-s")
    for name, took_s in (("before", before), ("during", during)):
        cuts = statistics.quantiles(took_s, n=100, method="inclusive")
        print(f"a write and a read {name}: median {cuts[49] * 1000:.0f} ms, p99 {cuts[98] * 1000:.0f} ms")


async def _fill(port: int) -> None:
    await asyncio.gather(*(put_blobs(port, "kept", range(at, OBJECTS, CONNECTIONS), 4096) for at in range(CONNECTIONS)))


def _cpu_s(nodes: Changing) -> float:
    stats = (Path(f"/proc/{nodes.pid(node)}/stat").read_text().split() for node in ("n1", "n2", "n4"))
    return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")
