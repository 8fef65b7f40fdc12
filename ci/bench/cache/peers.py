"""A benchmark that compares the cache with direct access, rclone and SeaweedFS, all behind the same slow link.

Run it with `python -m ci.bench cache`. The origin is MinIO, and all programs share this machine's cores. The benchmark
needs wrk, and either MinIO, rclone and SeaweedFS or micromamba to install them. rclone and SeaweedFS acknowledge a
write before the origin has it, so writes and SlateDB are compared only with direct access.

To measure part of the table: `python -m ci.bench.cache.peers --rows 'GET 1|PUT' --columns 'exclusive|rclone'`.
For all ratios of `COMPARISONS`: `--rows 'GET 1|clients' --columns 'nodes?$|rclone|Seaweed'`.
"""

import http.client
import json
import os
import re
import secrets
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pyarrow
import pyarrow.compute
import pyarrow.parquet
import typer

from ci.bench.cache import caches
from ci.bench.load import KEY_ID, SECRET, Load, send_once, signed, wrk
from ci.bench.stores import BUCKET
from impl.config.schema import GIB, KIB, MIB
from integration.support.clients import installed

SIZES: Final = {"4 KiB": 4 * KIB, "1 MiB": MIB}
OBJECTS: Final = 40
LARGE_PUTS: Final = 3
ROWS: Final = 4_000_000
LARGE: Final = f"{BUCKET}/large"
TABLE: Final = f"{caches.NAME}/table.parquet"
CACHES: Final[dict[str, Callable[[Path, str], AbstractContextManager[str]]]] = {
    "direct": lambda home, far: nullcontext(far),
    "1 node": partial(caches.amberio, 1, "shared"),
    "3 nodes": partial(caches.amberio, 3, "shared"),
    "1 node, exclusive": partial(caches.amberio, 1, "write_through"),
    "3 nodes, exclusive": partial(caches.amberio, 3, "write_through"),
    "rclone": caches.rclone,
    "SeaweedFS": caches.remote_mount,
}
WRITING_BACK: Final = ("rclone", "SeaweedFS")
COMPARISONS: Final = (
    ("warm GET 4 KiB, 16 clients, per s", "1 node", "SeaweedFS"),
    ("warm GET 1 MiB, median ms", "3 nodes", "1 node"),
    ("warm GET 1 GiB, MB/s", "1 node", "rclone"),
)
"""The ratios that are printed below the table, each as a row and two columns."""

Figures = dict[str, float]


class _Workload(NamedTuple):
    """A workload of the cache benchmark, as two functions that each take a `host:port`.

    `fill` stores the objects at the origin that `measure` then reads. It is None if the workload measures writes.
    """

    measure: Callable[[str], Figures]
    fill: Callable[[str], object] | None = None


def main(rows: str = "", columns: str = "") -> None:
    """Print a table of each cache's results, with their ratios to direct access to the origin.

    The options are regular expressions: --rows selects the workloads, and --columns selects the caches.
    """
    if not (workloads := [each for name, each in _workloads().items() if re.search(rows, name)]):
        raise SystemExit(f"bench: {rows!r} matches none of: {'; '.join(_workloads())}")
    table = {name: Figures() for name in CACHES if name == "direct" or re.search(columns, name)}
    with tempfile.TemporaryDirectory() as home, caches.origin(Path(home)) as (near, far):
        for fill in filter(None, (each.fill for each in workloads)):
            fill(near)
        for name, figures in table.items():
            with tempfile.TemporaryDirectory() as own, CACHES[name](Path(own), far) as host:
                for workload in workloads:
                    if workload.fill or name not in WRITING_BACK:
                        os.sync()  # or it would wait for what the last one wrote
                        figures.update(workload.measure(host))
    print(f"{1000 * caches.ROUND_TRIP_S:g} ms round trip, {caches.BYTES_PER_S / 1e6:g} MB/s for each connection\n")
    print(f"| | {' | '.join(table)} |\n|---|{'---|' * len(table)}")
    for row, direct in table["direct"].items():
        cells = (f"{each[row]:,.1f} ({each[row] / direct:.2f}×)" if row in each else "" for each in table.values())
        print(f"| {row} | {' | '.join(cells)} |")
    print()
    for row, ours, peer in COMPARISONS:
        if all(row in table.get(name, ()) for name in (ours, peer)):
            print(f"{row}: {ours} / {peer} = {table[ours][row] / table[peer][row]:.2f}")


def _workloads() -> dict[str, _Workload]:
    workloads = {}
    for name, size_bytes in SIZES.items():
        targets = _targets("read", size_bytes)
        read = partial(_cold_and_warm, f"GET {name}, median ms", partial(_median_ms, Load("GET", targets, 0, 1)))
        workloads[f"GET {name}"] = _Workload(read, _filling(targets, size_bytes))
    return workloads | {
        "Parquet query": _Workload(partial(_cold_and_warm, "Parquet query, ms", _query_ms), _write_table),
        "GET 1 GiB": _Workload(partial(_cold_and_warm, "GET 1 GiB, MB/s", _large_mb_per_s), _filling([LARGE], GIB)),
        "GET 4 KiB, 16 clients": _Workload(_under_load, _filling(_targets("loaded", 4 * KIB), 4 * KIB)),
        **{f"PUT {name}": _Workload(partial(_put, name, size_bytes, OBJECTS)) for name, size_bytes in SIZES.items()},
        "PUT 64 MiB": _Workload(partial(_put, "64 MiB", 64 * MIB, LARGE_PUTS)),
        "SlateDB": _Workload(_slatedb),
    }


def _filling(targets: list[str], size_bytes: int) -> Callable[[str], object]:
    return partial(send_once, load=Load("PUT", targets, size_bytes))


def _cold_and_warm(row: str, measure: Callable[[str], float], host: str) -> Figures:
    return {f"{state} {row}": measure(host) for state in ("cold", "warm")}


def _median_ms(load: Load, host: str) -> float:
    return send_once(host, load).p50_ms


def _under_load(host: str) -> Figures:
    send_once(host, load := Load("GET", _targets("loaded", 4 * KIB)))
    loaded = wrk(host, load, 4)
    assert not loaded.errors, loaded
    return {"warm GET 4 KiB, 16 clients, per s": loaded.per_s}


def _put(name: str, size_bytes: int, count: int, host: str) -> Figures:
    """Return the median latency of `count` PUTs, made to new keys so that no cache finds another cache's objects."""
    targets = _targets(secrets.token_hex(4), size_bytes)[:count]
    return {f"PUT {name}, median ms": _median_ms(Load("PUT", targets, size_bytes, connections=1), host)}


def _slatedb(host: str) -> Figures:
    python, script = installed("engines") / "engines/bin/python", Path(__file__).with_name("on_slatedb.py")
    return Figures(json.loads(subprocess.check_output([python, "-I", script, host, caches.NAME, KEY_ID, SECRET])))


def _large_mb_per_s(host: str) -> float:
    buffer, began_s = bytearray(MIB), time.perf_counter()
    with closing(http.client.HTTPConnection(host, timeout=600)) as connection:
        connection.request("GET", LARGE, headers=signed(host, "GET", LARGE))
        assert sum(iter(partial(connection.getresponse().readinto, buffer), 0)) == GIB
    return GIB / 1e6 / (time.perf_counter() - began_s)


def _write_table(host: str) -> None:
    values = {name: pyarrow.compute.random(ROWS, initializer=ord(name)) for name in "abcd"}
    table = pyarrow.table({"id": range(ROWS), **values})
    pyarrow.parquet.write_table(table, TABLE, filesystem=caches.files(host), row_group_size=ROWS // 32)


def _query_ms(host: str) -> float:
    """Return the duration of a Parquet query that reads one of five columns from a quarter of the row groups."""
    began_s = time.perf_counter()
    found = pyarrow.parquet.read_table(
        TABLE, filesystem=caches.files(host), columns=["c"], filters=[("id", "<", ROWS // 4)]
    )
    assert len(found) == ROWS // 4
    return 1000 * (time.perf_counter() - began_s)


def _targets(folder: str, size_bytes: int) -> list[str]:
    return [f"{BUCKET}/{folder}/{size_bytes}-{number}" for number in range(OBJECTS)]


if __name__ == "__main__":
    typer.run(main)
