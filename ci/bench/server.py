"""S3 throughput and latency on one node and three, vs. Ceph RGW, Garage and moto in the same run.

`python -m ci.bench.server --help`. Client and servers share this machine's cores, and one store runs at a time. Compare
ratios, not absolute numbers. A store that is not installed is left out, and the table says so.
"""

import hashlib
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from ci.bench import stores
from ci.bench.load import Load, Measured, send_once, wrk

KIB, MIB = 1024, 1024 * 1024
STORES = {
    "one": partial(stores.amberio, nodes=1),
    "rgw": stores.rgw,
    "three": partial(stores.amberio, nodes=3),
    "traced": partial(stores.amberio, nodes=3, trace=True),
    "garage": stores.garage,
    "moto": stores.moto,
}
PROGRAMS = {"rgw": "radosgw", "garage": "garage"}
PEER_OF = {"one": "rgw", "three": "garage", "traced": "garage"}
"""The store with as many replicas."""


@dataclass(frozen=True)
class Case:
    """A load, and the objects that it needs."""

    name: str
    load: Load
    needs: Load | None = None


@dataclass(frozen=True)
class CaseResult:
    """`cpu_us` and `commits` are those of all the store's processes, per request; `peak_mib` is its largest one's."""

    store: str
    measured: Measured
    cpu_us: float
    commits: float | None
    peak_mib: float


def keys(folder: str, count: int) -> list[str]:
    return [f"{stores.BUCKET}/{folder}/{number:06}" for number in range(count)]


def cases() -> Iterator[Case]:
    """Reads come first, so that no store is still busy with what was written."""
    sizes = {
        "4 KiB": (4 * KIB, 1000, 16),
        "64 KiB": (64 * KIB, 200, 16),
        "1 MiB": (MIB, 32, 8),
        "64 MiB": (64 * MIB, 4, 1),
    }
    written = {
        name: Load("PUT", keys(str(size), count), size, clients) for name, (size, count, clients) in sizes.items()
    }
    small, large = written["4 KiB"], written["64 MiB"]
    for name, load in written.items():
        yield Case(f"GET {name}", replace(load, method="GET", body_bytes=0), load)
    yield Case("GET 64 KiB of 64 MiB", Load("GET", large.targets, 0, 4, {"range": "bytes=1048576-1114111"}), large)
    yield Case("LIST 1,000", Load("GET", [f"{stores.BUCKET}?list-type=2&prefix=4096%2F"], 0, 4), small)
    many = Load("PUT", keys("many", 10_000))
    pages = [f"{stores.BUCKET}?list-type=2&prefix=many%2F&start-after=many%2F{at:06}" for at in range(0, 10_000, 1000)]
    yield Case("LIST pages of 10,000", Load("GET", pages, 0, 1), many)
    yield Case("PUT 4 KiB, new keys", replace(small, targets=keys("new", 40_000)))
    for name, load in written.items():
        yield Case(f"PUT {name}", load, load)
    yield Case("DELETE", replace(small, method="DELETE", body_bytes=0), small)


def main(
    store: Annotated[list[str] | None, typer.Option(help=f"Only these of {', '.join(STORES)}.")] = None,
    only: Annotated[list[str] | None, typer.Option(help="Only the cases with this in their name.")] = None,
    seconds: Annotated[int, typer.Option(min=1, help="For each case and store.")] = 3,
) -> None:
    """Measure each store, and print a table in Markdown."""
    wanted = [case for case in cases() if not only or any(word in case.name for word in only)]
    rows: dict[str, dict[str, CaseResult]] = {case.name: {} for case in wanted}
    for name in store or STORES:
        if name in PROGRAMS and shutil.which(PROGRAMS[name]) is None:
            print(f"Left out: {PROGRAMS[name]} is not installed; try make bench-peers.\n")
            continue
        with tempfile.TemporaryDirectory() as home, STORES[name](Path(home)) as target:
            for case, row in zip(wanted, _rows(target, wanted, seconds), strict=True):
                rows[case.name][name] = row
                print(f"{row.store}: {case.name}: {row.measured.per_s:,.1f} a second", file=sys.stderr)
    _print(rows)
    print(f"\nOne core hashes {_md5_mib_s():,.0f} MiB a second with MD5, which bounds a large PUT.")


def measure(target: stores.S3Store, load: Load, seconds: int) -> CaseResult:
    """Run one load. Objects can be deleted only once, and wrk is slow to make large bodies: these are sent once."""
    cpu_s, commits = target.cpu_s(), target.commits()
    is_once = load.method == "DELETE" or load.body_bytes > MIB
    measured = send_once(target.host, load) if is_once else wrk(target.host, load, seconds)
    requests = max(measured.requests, 1)
    cpu_us = (target.cpu_s() - cpu_s) / requests * 1e6
    each = (target.commits() - commits) / requests if target.nodes else None
    return CaseResult(target.name, measured, cpu_us, each, target.peak_mib())


def _rows(target: stores.S3Store, wanted: Sequence[Case], seconds: int) -> Iterator[CaseResult]:
    written: list[Load] = []
    for case in wanted:
        if case.needs is not None and case.needs not in written:
            send_once(target.host, case.needs)
            written.append(case.needs)
        time.sleep(0.5)  # for replicas that no quorum has waited for
        yield measure(target, case.load, seconds)


def _md5_mib_s() -> float:
    body, began_s = bytes(64 * MIB), time.process_time()
    hashlib.md5(body)
    return 64 / (time.process_time() - began_s)


def _print(rows: dict[str, dict[str, CaseResult]]) -> None:
    print("| request | store | a second | × peer | p50 ms | p99 ms | CPU µs | commits | peak MiB | errors |")
    print("|---|---|" + "--:|" * 8)
    for case, by_store in rows.items():
        for name, row in by_store.items():
            own, peer = row.measured, by_store.get(PEER_OF.get(name, ""))
            ratio = f"{own.per_s / peer.measured.per_s:.2f}" if peer and peer.measured.per_s else ""
            commits = "" if row.commits is None else f"{row.commits:.2f}"
            print(
                f"| {case} | {row.store} | {own.per_s:,.1f} | {ratio} | {own.p50_ms:.1f} | {own.p99_ms:.1f} "
                f"| {row.cpu_us:,.0f} | {commits} | {row.peak_mib:.0f} | {own.errors} |"
            )


if __name__ == "__main__":
    typer.run(main)
