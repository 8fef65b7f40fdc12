"""A benchmark of how long it takes to replace a dead node of three, and how much that slows clients.

Run it with `python -m ci.bench replacing`. The environment variable `OBJECTS` sets the number of objects. All nodes
share this machine, and fsync is on. The time includes verifying all copies.

The new node is then replaced in turn, while writers keep the cluster busy. That move is paused and resumed several
times, so that other load on the machine affects the paused and the running phases equally.
"""

import os
import statistics
import time
from collections.abc import Iterator
from itertools import count

from ci.bench.load import put_blobs
from integration.support import presets
from integration.support.cluster import Nodes, temporary
from integration.support.load import under_load

OBJECTS = int(os.environ.get("OBJECTS", "100000"))
CONNECTIONS = 16
QUIET_S = 15.0
THINK_S = 0.02
TURNS = 6
TURN_S = 2.0


def main() -> None:
    """Print the duration and CPU time of replacing a node, and its effect on clients' latency and throughput."""
    with temporary(3, preset=presets.ADMINISTERED) as nodes:
        put_blobs([nodes.ports["n1"]] * CONNECTIONS, "kept", range(OBJECTS), 4096)
        _beside_a_light_client(nodes)
        _beside_busy_clients(nodes)


def _beside_a_light_client(nodes: Nodes) -> None:
    _replace_paused(nodes, "n3", "n4")
    with under_load(nodes, ("n1", "n2"), THINK_S) as before:
        time.sleep(QUIET_S)
    began_s, cpu_s = time.monotonic(), nodes.cpu_s()
    with under_load(nodes, ("n1", "n2"), THINK_S) as during:
        _set_paused(nodes, is_paused=False)
        while not nodes.request("GET /_admin/v1/membership").json["is_stable"]:
            time.sleep(1)
    print(f"{OBJECTS:,} objects of 4 KiB: {time.monotonic() - began_s:.1f} s, {nodes.cpu_s() - cpu_s:.1f} CPU-s")
    with under_load(nodes, ("n1", "n2"), THINK_S) as after:
        time.sleep(QUIET_S)
    for name, took_s in (("before, on two replicas", before), ("during", during), ("after, on three", after)):
        median_ms, p99_ms = statistics.median(took_s) * 1000, _p99(took_s) * 1000
        print(f"a write and a read {name}: median {median_ms:.1f} ms, p99 {p99_ms:.1f} ms")
    print(f"p99 during / before: {_p99(during) / _p99(before):.1f}; during / after: {_p99(during) / _p99(after):.1f}")


def _beside_busy_clients(nodes: Nodes) -> None:
    _replace_paused(nodes, "n4", "n5")
    _set_paused(nodes, is_paused=False)
    while not (copied := _copied(nodes)):
        time.sleep(0.1)
    numbers, written = count(), {True: 0, False: 0}
    for is_paused in (True, False, False, True) * (TURNS // 2):
        _set_paused(nodes, is_paused=is_paused)
        written[is_paused] += _write_for(nodes.ports["n1"], numbers)
    paused, moving = (written[is_paused] / (TURNS * TURN_S) for is_paused in (True, False))
    if not nodes.request("GET /_admin/v1/membership").json["slots_moving"]:
        raise SystemExit("bench: the second move has ended too soon; use more OBJECTS")
    print(
        f"{CONNECTIONS} busy writers: {paused:,.0f} a second while the move is paused, {moving:,.0f} while it runs "
        f"({moving / paused - 1:+.0%}); it has copied {_copied(nodes) - copied:,} objects meanwhile"
    )


def _copied(nodes: Nodes) -> int:
    """Return the number of paths that the cluster's newest member has copied so far."""
    progress = nodes.request("GET /_admin/v1/membership").json["members"][-1]["progress"]
    return int(progress["paths"]) if progress else 0


def _replace_paused(nodes: Nodes, old: str, new: str) -> None:
    nodes.kill(old)
    _set_paused(nodes, is_paused=True)
    nodes.json("members", "replace", old, new, "--address", nodes.address(new), "--dead")
    nodes.start(new)


def _set_paused(nodes: Nodes, *, is_paused: bool) -> None:
    """Pause or resume the moving of slots through the admin API.

    The `amberio` command is not used, because starting it would take a core from the nodes.
    """
    reply = nodes.request("PUT /_admin/v1/membership/pace", b'{"is_paused": %s}' % str(is_paused).lower().encode())
    assert reply.status == 200, reply


def _write_for(port: int, numbers: Iterator[int]) -> int:
    """Write objects on `CONNECTIONS` connections for `TURN_S` seconds, and return how many were written."""
    first, end_s = next(numbers), time.monotonic() + TURN_S

    def until_the_end() -> Iterator[int]:
        while time.monotonic() < end_s:
            yield next(numbers)

    put_blobs([port] * CONNECTIONS, "written", until_the_end(), 4096)
    return next(numbers) - first - 1


def _p99(took_s: list[float]) -> float:
    return statistics.quantiles(took_s, n=100, method="inclusive")[98]
