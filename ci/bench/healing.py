"""Benchmarks of healing (anti-entropy) on three nodes: how soon a node catches up, and what that costs clients.

All processes share this machine's cores, and fsync is on. Times include the start of the node's process.
"""

import asyncio
import statistics
import time
from collections.abc import Callable, Iterator
from itertools import count

from ci.bench.load import native_client, put_blobs
from integration.support.cluster import Nodes, temporary, wait_until

OBJECTS = 10_000
BODY_BYTES = 4096
CONNECTIONS = 16
TIMEOUT_S = 300.0
ROUNDS = 3
CLIENTS = 8
BASELINE_S = 8.0
PAUSE_S = 2.0
KEYS = 500


def main() -> None:
    """Print how long a node of an idle cluster takes to catch up on missed writes, and how long the writes took."""
    with temporary(3) as nodes:
        wrote_s = _write_without_n3(nodes, "away")
        began_s = time.perf_counter()
        _heal_n3(nodes)
        healed_s = time.perf_counter() - began_s
    print(f"{OBJECTS:,} objects of {BODY_BYTES} bytes: written in {wrote_s:.1f} s, healed in {healed_s:.1f} s")
    print(f"catching up takes {healed_s / wrote_s:.2f} of the writing")


def cost() -> None:
    """Print the clients' throughput at n1 and n2, in rounds in which n3 is alternately healthy and catching up."""
    baseline, healing = [], []
    with temporary(3) as nodes:
        for number in range(ROUNDS):
            time.sleep(PAUSE_S)
            baseline.append(asyncio.run(_throughput(nodes, lambda: time.sleep(BASELINE_S))))
            _write_without_n3(nodes, f"away{number}")
            began_s = time.perf_counter()
            healing.append(asyncio.run(_throughput(nodes, lambda: _heal_n3(nodes))))
            took_s = time.perf_counter() - began_s
            print(f"{baseline[-1]:,.0f}/s; {healing[-1]:,.0f}/s while {OBJECTS:,} objects heal in {took_s:.0f} s")
    print(f"throughput while a node heals: {statistics.median(healing) / statistics.median(baseline):.2f} of the usual")


def _write_without_n3(nodes: Nodes, prefix: str) -> float:
    nodes.stop("n3")
    return put_blobs([nodes.ports["n1"], nodes.ports["n2"]] * (CONNECTIONS // 2), prefix, range(OBJECTS), BODY_BYTES)


def _heal_n3(nodes: Nodes) -> None:
    nodes.start("n3")
    wait_until(lambda: nodes.total("healing_healed_total", "n3") >= OBJECTS, timeout_s=TIMEOUT_S, every_s=0.2)


async def _throughput(nodes: Nodes, during: Callable[[], None]) -> float:
    """Return the clients' requests per second while `during` runs. Each client repeats one write and three reads."""
    sent, began_s = count(), time.perf_counter()
    period = asyncio.create_task(asyncio.to_thread(during))

    def requests(client: int) -> Iterator[tuple[str, bytes]]:
        for number in count():
            if period.done():
                return
            next(sent)
            yield f"fore/{client}/{number // 4 % KEYS}", b"" if number % 4 else bytes(1024)

    clients = (native_client(nodes.ports[nodes.names[client % 2]], requests(client)) for client in range(CLIENTS))
    await asyncio.gather(period, *clients)
    return next(sent) / (time.perf_counter() - began_s)
