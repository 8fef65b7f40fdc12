"""A benchmark that compares the cost of a request in clusters of 3 and of 16 nodes.

Run it with `python -m ci.bench nodes`. Every node gets the same number of connections, and keys of its own. The
clusters take turns, and the cost is the CPU time of all their nodes.

On one machine, each of 16 nodes gets far fewer requests per second than each of 3. Its background work therefore weighs
more than it would on a machine of its own, so the cost is also given without the CPU time of an idle cluster.
"""

import re
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from operator import sub
from pathlib import Path
from statistics import median
from typing import NamedTuple

from ci.bench import stores
from ci.bench.load import Load, send_once
from integration.support.cluster import Nodes

SIZES = (3, 16)
ROUNDS = 3
IDLE_S = 4
REQUESTS = 960
"""The number of requests in each run, which are divided equally among the nodes and their connections."""
LISTS = 96
CONNECTIONS = 4
BODY_BYTES = 100
LISTED_KEYS = 1600
"""The number of keys under the listed prefix, enough for every node to have more rows than it is asked for."""
OLD_KEYS = 20
"""The number of existing keys that are read and overwritten through each node."""
COUNTERS = ('link_frames_total{direction="sent"', "link_sent_bytes_total", "commit_seconds_count")

Workload = Callable[[Nodes, str, int], Load]
"""A function that returns the requests for one node, given the cluster, the node's name and the round."""


class Cost(NamedTuple):
    """The mean cost of one request, summed over all nodes.

    `net_cpu_ms` is `cpu_ms` minus the CPU time that an idle cluster would have used in the same period.
    """

    cpu_ms: float
    net_cpu_ms: float
    messages: float
    sent_kib: float
    commits: float


def _keys(folder: str, count: int) -> list[str]:
    return [f"{stores.BUCKET}/{folder}/{number:06}" for number in range(count)]


def _old_keys(nodes: Nodes, node: str) -> list[str]:
    return _keys(f"old/{node}", OLD_KEYS) * (REQUESTS // nodes.count // OLD_KEYS)


def _new_keys(nodes: Nodes, node: str, number: int) -> Load:
    return Load("PUT", _keys(f"new/{node}/{number}", REQUESTS // nodes.count), BODY_BYTES, CONNECTIONS)


def _overwrites(nodes: Nodes, node: str, number: int) -> Load:
    return Load("PUT", _old_keys(nodes, node), BODY_BYTES, CONNECTIONS)


def _reads(nodes: Nodes, node: str, number: int) -> Load:
    return Load("GET", _old_keys(nodes, node), 0, CONNECTIONS)


def _lists(nodes: Nodes, node: str, number: int) -> Load:
    return Load("GET", [f"{stores.BUCKET}?list-type=2&prefix=listed%2F"] * (LISTS // nodes.count), 0, 1)


WORKLOADS: Mapping[str, Workload] = {
    "GET": _reads,
    "LIST 1,000": _lists,
    "PUT, overwrites": _overwrites,
    "PUT, new keys": _new_keys,
}


def main() -> None:
    """Print the median cost of each kind of request on 3 and on 16 nodes, and the ratios of the CPU times."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        small, large = (_start(stack, Path(directory) / str(count), count) for count in SIZES)
        idle = {nodes.count: _idle_cores(nodes) for nodes in (small, large)}
        for count, cores in idle.items():
            print(f"Among {count}, an idle node takes {cores / count:.1%} of a core.")
        print("\n| request | nodes | CPU ms | less idle | messages | KiB sent | commits | ratio | less idle |")
        print("|---|" + "--:|" * 8)
        for name, workload in WORKLOADS.items():
            rounds = [
                [measure(nodes, workload, number, idle[nodes.count]) for nodes in (small, large)]
                for number in range(ROUNDS)
            ]
            ratios = _spread([many.cpu_ms / few.cpu_ms for few, many in rounds])
            net_ratios = _spread([many.net_cpu_ms / few.net_cpu_ms for few, many in rounds])
            print(f"| {name} | {small.count} | {_medians([few for few, _ in rounds])} | | |")
            print(
                f"| | {large.count} | {_medians([many for _, many in rounds])} | {ratios} | {net_ratios} |", flush=True
            )


def measure(nodes: Nodes, workload: Workload, number: int, idle_cores: float) -> Cost:
    """Run round `number` of a workload on all nodes at once, and return the cost per request.

    `idle_cores` is the CPU usage of the idle cluster, in cores. A failed request raises `SystemExit`.
    """
    loads = {nodes.address(node): workload(nodes, node, number) for node in nodes.names}
    counted, cpu_s, began_s = _counters(nodes), nodes.cpu_s(), time.perf_counter()
    with ThreadPoolExecutor(len(loads)) as threads:
        requests = sum(each.requests for each in threads.map(send_once, loads, loads.values()))
    cpu_s, idle_s = nodes.cpu_s() - cpu_s, idle_cores * (time.perf_counter() - began_s)
    messages, sent_bytes, commits = map(sub, _counters(nodes), counted)
    totals = 1000 * cpu_s, 1000 * (cpu_s - idle_s), messages, sent_bytes / 1024, commits
    return Cost(*(total / requests for total in totals))


def _start(stack: ExitStack, home: Path, count: int) -> Nodes:
    """Start and return a cluster that contains the objects which the workloads read, list and overwrite."""
    nodes = stack.enter_context(stores.amberio(home, count)).nodes
    assert nodes is not None
    send_once(nodes.address(), Load("PUT", _keys("listed", LISTED_KEYS), BODY_BYTES))
    for node in nodes.names:
        send_once(nodes.address(node), Load("PUT", _keys(f"old/{node}", OLD_KEYS), BODY_BYTES, CONNECTIONS))
    return nodes


def _idle_cores(nodes: Nodes) -> float:
    time.sleep(IDLE_S / 2)  # for what earlier requests have left to do
    cpu_s = nodes.cpu_s()
    time.sleep(IDLE_S)
    return (nodes.cpu_s() - cpu_s) / IDLE_S


def _counters(nodes: Nodes) -> list[float]:
    scraped = b"".join(map(nodes.scrape, nodes.names)).decode()
    found = (re.findall(rf"^amberio_{re.escape(series)}\S* (\S+)$", scraped, re.MULTILINE) for series in COUNTERS)
    return [sum(map(float, values)) for values in found]


def _medians(costs: Sequence[Cost]) -> str:
    return " | ".join(f"{median(column):.1f}" for column in zip(*costs, strict=True))


def _spread(ratios: Sequence[float]) -> str:
    return f"{median(ratios):.1f} ({min(ratios):.1f} to {max(ratios):.1f})"
