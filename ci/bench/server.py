"""A benchmark that compares one node and three nodes with MinIO, SeaweedFS, Ceph RGW and Garage.

The benchmark measures S3 throughput, latency, CPU time and memory; see `python -m ci.bench.server --help`. All stores
of a group run at once, and take turns under each load, in several rounds and in changing order. A change in the
machine's speed therefore affects them equally, and each round gives one ratio. The client shares the cores with the
stores. A store that is not installed is left out, and the output says so.
"""

import hashlib
import math
import os
import shutil
import statistics
import sys
import tempfile
import time
import timeit
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated

import jinja2
import typer

from ci.bench import stores
from ci.bench.load import Load, Measured, send_once, wrk

KIB, MIB = 1024, 1024 * 1024
Start = Callable[[Path], AbstractContextManager[stores.S3Store]]
GROUPS: dict[str, dict[str, Start]] = {
    "one copy": {
        "minio": partial(stores.minio, nodes=1),
        "one": partial(stores.amberio, nodes=1),
        "workers": partial(stores.amberio, nodes=1, limits={"http_workers": os.cpu_count()}),
        "seaweedfs": partial(stores.seaweedfs, copies=1),
        "rgw": stores.rgw,
    },
    "three nodes": {
        "minio-3": partial(stores.minio, nodes=3),
        "three": partial(stores.amberio, nodes=3),
        "seaweedfs-3": partial(stores.seaweedfs, copies=3),
        "garage": stores.garage,
    },
}
"""The functions that start each store, in groups of comparable stores. A group's first store is its baseline."""
PROGRAMS = {"minio": "minio", "seaweedfs": "weed", "rgw": "radosgw", "garage": "garage"}
NEW_KEYS_PER_S = 6000
"""The number of new keys to prepare for each second of a PUT benchmark.

The number exceeds the rate of every store here, because wrk would otherwise begin again with the first key.
"""
BUSY_CORES_MIN = 0.5
"""The CPU usage, in cores, below which a store's result is marked as unrepresentative.

Such a store mostly waits for something else, such as a timer, so its rate says little.
"""


@dataclass(frozen=True)
class Case:
    """A kind of request on which the stores are compared.

    Attributes:
        load: A function that returns the requests to measure, given the number of the round.
        needs: The PUTs to send first, which create the objects that the case reads.
        is_for_clusters: Whether the case also runs on the stores with three nodes.
    """

    name: str
    load: Callable[[int], Load]
    needs: Load | None = None
    is_for_clusters: bool = True


@dataclass(frozen=True)
class CaseResult:
    """The result of one load on one store.

    Attributes:
        cpu_us: The CPU time of all the store's processes, per request.
        loop_us: The part of `cpu_us` that the busiest event loop took, or 0 if the store is not Amberio.
        commits: The database commits on all nodes per request, or None if the store is not Amberio.
        peak_mib: The sum of the peak memory of the store's processes since they started.
    """

    store: str
    measured: Measured
    cpu_us: float
    loop_us: float
    commits: float | None
    peak_mib: float


Rounds = Sequence[CaseResult]
Table = dict[str, list[Rounds]]
"""The benchmark's results, indexed by the case's name, then by the store's position, and then by round."""


def keys(folder: str, count: int) -> list[str]:
    return [f"{stores.BUCKET}/{folder}/{number:06}" for number in range(count)]


def cases(seconds: int) -> Iterator[Case]:
    """Yield the GET, LIST and PUT cases of the benchmark, with enough new keys for runs of `seconds`.

    Reads come first, so that no store is still busy with earlier writes. The "cold" cases cycle through more objects
    than Amberio's memory cache holds. All stores can use the operating system's page cache.
    """
    sizes = {
        "4 KiB": (4 * KIB, 1000, 16),
        "64 KiB": (64 * KIB, 200, 16),
        "1 MiB": (MIB, 16, 8),
        "64 MiB": (64 * MIB, 2, 2),
    }
    written = {name: Load("PUT", keys(str(size), n), size, clients) for name, (size, n, clients) in sizes.items()}
    for name, load in written.items():
        yield _reading(f"GET {name}", load)
    small, medium, large = written["4 KiB"], written["1 MiB"], written["64 MiB"]
    cold = _reading("GET 4 KiB, cold", replace(small, targets=keys("cold/small", 20_000)))
    yield replace(cold, is_for_clusters=False)  # Garage would take five minutes to write them
    yield _reading("GET 1 MiB, cold", replace(medium, targets=keys("cold/medium", 192)))
    yield _reading("GET 64 KiB of 64 MiB", large, connections=4, headers={"range": "bytes=1048576-1114111"})
    yield _reading("LIST 1,000", small, connections=4, targets=[f"{stores.BUCKET}?list-type=2&prefix=4096%2F"])
    for name, load in written.items():
        count = len(load.targets) if load.body_bytes > MIB else NEW_KEYS_PER_S * seconds
        yield Case(f"PUT {name}", partial(_with_new_keys, load, count))


def main(
    store: Annotated[list[str] | None, typer.Option(help="Only these, such as one and minio; see GROUPS.")] = None,
    only: Annotated[list[str] | None, typer.Option(help="Only the cases with this in their name.")] = None,
    seconds: Annotated[int, typer.Option(min=1, help="For each case, store and round.")] = 2,
    rounds: Annotated[int, typer.Option(min=1)] = 5,
    chart: Annotated[Path | None, typer.Option(help="Write the ratios to MinIO to this SVG file.")] = None,
) -> None:
    """Measure each group of stores, and print a table in Markdown."""
    wanted = [case for case in cases(seconds) if not only or any(word in case.name for word in only)]
    charted: dict[str, dict[str, list[float]]] = {}
    for group, members in GROUPS.items():
        names = [name for name in members if (not store or name in store) and _is_installed(name)]
        if not names:
            continue
        with tempfile.TemporaryDirectory() as home, ExitStack() as running:
            for name in names:
                (Path(home) / name).mkdir()
            targets = [running.enter_context(members[name](Path(home) / name)) for name in names]
            its_cases = [case for case in wanted if case.is_for_clusters or group == "one copy"]
            table = compare(targets, its_cases, seconds, rounds)
        print(f"\n{group}, on {os.cpu_count()} cores\n")
        print_table(table)
        for place, target in enumerate(targets):
            if target.nodes and targets[0].name == "MinIO":
                charted[target.name] = {case: ratios(its[place], its[0]) for case, its in table.items()}
    print(f"\nA MiB takes {_hashing_us('md5'):,.0f} µs with MD5, and {_hashing_us('sha256'):,.0f} with SHA-256.")
    if chart is not None:
        chart.write_text(_chart(charted))


def compare(targets: Sequence[stores.S3Store], wanted: Iterable[Case], seconds: int, rounds: int) -> Table:
    """Run each case on each store in several rounds, rotating the stores' order, and return the results."""
    table: Table = {}
    written: list[Load] = []
    for case in wanted:
        if case.needs is not None and case.needs not in written:
            written.append(case.needs)
            for target in targets:
                send_once(target.host, case.needs)
        results: list[list[CaseResult]] = [[] for _ in targets]
        for number in range(rounds):
            for place in ((number + turn) % len(targets) for turn in range(len(targets))):
                _until_quiet(targets)
                results[place].append(measure(targets[place], case.load(number), seconds))
        table[case.name] = list(results)
        print(f"{case.name}: {', '.join(f'{its[0].store} {_rate(its):,.0f}' for its in results)}", file=sys.stderr)
    return table


def measure(target: stores.S3Store, load: Load, seconds: int) -> CaseResult:
    """Put a store under a load for `seconds`, and return its throughput, latency and resource use.

    DELETEs and bodies above 1 MiB are instead sent once for each target, because an object can be deleted only once and
    wrk is slow to build large bodies.
    """
    commits, cpu_s, loops_ns = target.commits(), target.cpu_s(), target.loops_ns()
    is_once = load.method == "DELETE" or load.body_bytes > MIB
    measured = send_once(target.host, load) if is_once else wrk(target.host, load, seconds)
    requests = max(measured.requests, 1)
    cpu_us = (target.cpu_s() - cpu_s) / requests * 1e6
    loop_us = max((target.loops_ns() - loops_ns).values(), default=0) / requests / 1000
    each = (target.commits() - commits) / requests if target.nodes else None
    return CaseResult(target.name, measured, cpu_us, loop_us, each, target.peak_mib())


def ratios(ones: Rounds, others: Rounds) -> list[float]:
    """Return each round's request rate in `ones` divided by that in `others`, sorted in ascending order."""
    return sorted(one.measured.per_s / max(other.measured.per_s, 0.01) for one, other in zip(ones, others, strict=True))


def spread(values: Sequence[float], form: str) -> str:
    """Format values as "median (minimum–maximum)", using the format specification `form` for each number."""
    return f"{statistics.median(values):{form}} ({min(values):{form}}–{max(values):{form}})"


def print_table(table: Table) -> None:
    """Print the median results as a Markdown table, with each store's rate relative to that of the first store.

    A store that was mostly idle is marked with †.
    """
    print("| request | store | per second | ratio | p99 ms | CPU µs | event loop | peak MiB |")
    print("|---|---|" + "--:|" * 6)
    for case, by_store in table.items():
        for its in by_store:
            cpu_us = statistics.median(each.cpu_us for each in its)
            ratio = "" if its is by_store[0] else spread(ratios(its, by_store[0]), ".2f")
            if errors := sum(each.measured.errors for each in its):
                ratio = f"{errors} errors"
            elif _rate(its) * cpu_us / 1e6 < BUSY_CORES_MIN:
                ratio += " †"
            rates = spread([each.measured.per_s for each in its], ",.0f" if _rate(its) >= 100 else ".1f")
            p99_ms = statistics.median(each.measured.p99_ms for each in its)
            cells = case if its is by_store[0] else "", its[0].store, rates, ratio, f"{p99_ms:,.0f}", f"{cpu_us:,.0f}"
            loop_us = statistics.median(each.loop_us for each in its)
            loop = f"{loop_us / max(cpu_us, loop_us):.0%}" if loop_us else ""
            print(f"| {' | '.join(cells)} | {loop} | {its[-1].peak_mib:,.0f} |")


def _reading(name: str, written: Load, **fields: object) -> Case:
    load = replace(written, method="GET", body_bytes=0, **fields)  # type: ignore[arg-type]
    return Case(name, lambda _: load, written)


def _with_new_keys(load: Load, count: int, number: int) -> Load:
    """Return the load with `count` keys that only the round `number` uses.

    Overwriting keys would favour the stores that defer freeing an overwritten object.
    """
    return replace(load, targets=keys(f"new/{load.body_bytes}/{number}", count))


def _rate(rounds: Rounds) -> float:
    return statistics.median(each.measured.per_s for each in rounds)


def _hashing_us(algorithm: str) -> float:
    """Return the median time that this machine takes to hash 1 MiB."""
    return statistics.median(timeit.repeat(partial(hashlib.new, algorithm, bytes(MIB)), number=1, repeat=50)) * 1e6


def _is_installed(name: str) -> bool:
    program = PROGRAMS.get(name.partition("-")[0])
    if program is not None and shutil.which(program) is None:
        print(f"Left out: {program} is not installed; try make bench-peers.")
        return False
    return True


def _until_quiet(targets: Sequence[stores.S3Store], step_s: float = 0.2, steps_max: int = 25) -> None:
    """Sync the disks, and wait for at most `steps_max` steps until the stores use almost no CPU.

    This lets the previous load's background work finish: slow replicas, compactions and unwritten pages.
    """
    os.sync()
    for _ in range(steps_max):
        before_s = sum(target.cpu_s() for target in targets)
        time.sleep(step_s)
        if sum(target.cpu_s() for target in targets) - before_s < step_s / 4:
            return


def _chart(groups: Mapping[str, Mapping[str, Sequence[float]]]) -> str:
    environment = jinja2.Environment(autoescape=True, trim_blocks=True, lstrip_blocks=True)
    template = environment.from_string(Path(__file__).with_name("chart.svg.jinja").read_text())
    return template.render(groups=groups, median=statistics.median, log2=math.log2) + "\n"


if __name__ == "__main__":
    typer.run(main)
