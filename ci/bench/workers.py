"""A benchmark of how much `--workers` raises a node's throughput, and of what limits the gain.

Run it with `python -m ci.bench workers`. A request takes CPU time both in a worker and in the node's single main
process. Both are measured, so that the rate can be estimated for more cores than this machine has. The other way to use
several cores is also measured: several nodes on one machine, each with its own share of the slots.
"""

import os
import statistics
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from ci.bench import stores
from ci.bench.load import Load, send_once, wrk
from ci.bench.server import cases, spread
from integration.support.cluster import wait_until

COUNTS = (1, 2, 4, 8)
CASES = ("GET 4 KiB", "GET 1 MiB", "LIST 1,000", "PUT 4 KiB", "PUT 1 MiB")
CLIENTS = 32
ROUNDS = 5
SECONDS = 1
CORES = 16


@dataclass(frozen=True)
class _Round:
    """The throughput and the CPU time per request in one round.

    `loop_us` is the part of `cpu_us` that was spent in the busiest event loop of any process.
    """

    per_s: float
    cpu_us: float
    loop_us: float


def main() -> None:
    """Print a Markdown table of the speedup and CPU time per request, for several numbers of workers and nodes."""
    with tempfile.TemporaryDirectory() as home, ExitStack() as running:
        targets = {}
        for count in COUNTS:
            started = stores.amberio(Path(home) / f"workers-{count}", 1, options=("--workers", str(count)))
            targets[f"--workers {count}"] = target = running.enter_context(started)
            if count > 1:
                _wait_for_workers(target, count)
        for count in (2, 8):
            started = stores.amberio(Path(home) / f"nodes-{count}", count, replication={"factor": 1})
            targets[f"{count} nodes"] = running.enter_context(started)
        print(f"| request | processes | × one, on {os.cpu_count()} cores | CPU µs | in the busiest event loop ", end="")
        print(f"| estimate for {CORES} cores, per second |\n|---|---|--:|--:|--:|--:|")
        for case in (case for case in cases(SECONDS) if case.name in CASES):
            if case.needs:
                for target in targets.values():
                    send_once(target.host, case.needs)
            rounds = [[_measure(each, case.load(number)) for each in targets.values()] for number in range(ROUNDS)]
            by_target = list(zip(*rounds, strict=True))
            for name, its in zip(targets, by_target, strict=True):
                _print_row(case.name if its is by_target[0] else "", name, its, by_target[0])


def _wait_for_workers(target: stores.S3Store, count: int) -> None:
    wait_until(lambda: target.nodes and target.nodes.total("http_workers") == count)


def _measure(target: stores.S3Store, load: Load) -> _Round:
    """Run one round of a load, with the clients and the keys divided among the nodes, and return its results."""
    assert target.nodes is not None
    hosts = list(map(target.nodes.address, target.nodes.names))

    def run(place: int) -> tuple[int, float]:
        targets = load.targets[place :: len(hosts)] or load.targets
        measured = wrk(hosts[place], replace(load, targets=targets, connections=CLIENTS // len(hosts)), SECONDS)
        assert not measured.errors, measured
        return measured.requests, measured.per_s

    os.sync()
    cpu_s, loops_ns = target.cpu_s(), target.loops_ns()
    with ThreadPoolExecutor(len(hosts)) as threads:
        requests, per_s = map(sum, zip(*threads.map(run, range(len(hosts))), strict=True))
    loop_s = max((target.loops_ns() - loops_ns).values()) / 1e9
    return _Round(per_s, (target.cpu_s() - cpu_s) / requests * 1e6, loop_s / requests * 1e6)


def _print_row(case: str, name: str, its: Sequence[_Round], of_one: Sequence[_Round]) -> None:
    """Print one configuration's row of the table, with its speedup over the single-worker rounds `of_one`.

    The estimated rate on `CORES` cores is an upper bound, at which either all cores or one event loop are saturated.
    """
    gains = [own.per_s / one.per_s for own, one in zip(its, of_one, strict=True)]
    cpu_us, loop_us = statistics.median(each.cpu_us for each in its), statistics.median(each.loop_us for each in its)
    estimate = 1e6 / max(cpu_us / CORES, loop_us)
    print(
        f"| {case} | {name} | {spread(gains, '.2f')} | {cpu_us:,.0f} | {loop_us:,.0f} | {estimate:,.0f} |", flush=True
    )
