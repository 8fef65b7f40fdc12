"""`python -m ci.bench cache`: a shared bucket beside direct access, rclone and SeaweedFS, behind one slow link.

The origin is MinIO. Everything shares this machine's cores. It needs wrk, and the three programs or micromamba. The
peers acknowledge a write before the origin has it, so writes and SlateDB are compared with direct access only.
"""

import http.client
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Final

import pyarrow
import pyarrow.compute
import pyarrow.fs
import pyarrow.parquet

from ci.bench.cache import caches, link
from ci.bench.load import KEY_ID, REGION, SECRET, Load, send_once, signed, wrk
from ci.bench.stores import BUCKET
from impl.config.schema import GIB, KIB, MIB
from integration.support.clients import installed

SIZES: Final = {"4 KiB": 4 * KIB, "1 MiB": MIB}
OBJECTS: Final = 40
ROWS: Final = 4_000_000
TABLE: Final = f"{caches.NAME}/table.parquet"
CACHES: Final = {
    "direct": lambda home, far: nullcontext(far),
    "1 node": partial(caches.amberio, 1),
    "3 nodes": partial(caches.amberio, 3),
    "rclone": caches.rclone,
    "SeaweedFS": caches.remote_mount,
}
WRITING_THROUGH: Final = ("direct", "1 node", "3 nodes")


def main() -> None:
    """Print each figure, with its ratio to direct access."""
    columns = {}
    with tempfile.TemporaryDirectory() as home, caches.origin(Path(home)) as (near, far):
        _fill(near)
        for name, start in CACHES.items():
            with tempfile.TemporaryDirectory() as own, start(Path(own), far) as host:
                os.sync()  # or this cache would wait for what the last one wrote
                columns[name] = _reads(host) | (_writes(host) if name in WRITING_THROUGH else {})
    print(f"{1000 * link.ROUND_TRIP_S:g} ms round trip, {link.BYTES_PER_S / 1e6:g} MB/s for each connection\n")
    print(f"| | {' | '.join(columns)} |\n|---|{'---|' * len(columns)}")
    for row, direct in columns["direct"].items():
        cells = (f"{each[row]:,.1f} ({each[row] / direct:.2f}×)" if row in each else "" for each in columns.values())
        print(f"| {row} | {' | '.join(cells)} |")


def _fill(host: str) -> None:
    for size_bytes in SIZES.values():
        send_once(host, Load("PUT", _targets("read", size_bytes), size_bytes))
    send_once(host, Load("PUT", [f"{BUCKET}/large"], GIB))
    values = {name: pyarrow.compute.random(ROWS, initializer=ord(name)) for name in "abcd"}
    table = pyarrow.table({"id": range(ROWS), **values})
    pyarrow.parquet.write_table(table, TABLE, filesystem=_files(host), row_group_size=ROWS // 32)


def _reads(host: str) -> dict[str, float]:
    figures = {}
    for state in ("cold", "warm"):
        for name, size_bytes in SIZES.items():
            load = Load("GET", _targets("read", size_bytes), connections=1)
            figures[f"{state} GET {name}, median ms"] = send_once(host, load).p50_ms
        figures[f"{state} Parquet query, ms"] = 1000 * _seconds(_query, host)
        figures[f"{state} GET 1 GiB, MB/s"] = GIB / 1e6 / _seconds(_read_large, host)
    loaded = wrk(host, Load("GET", _targets("read", 4 * KIB)), 4)
    assert not loaded.errors, loaded
    return figures | {"warm GET 4 KiB, 16 clients, per s": loaded.per_s}


def _writes(host: str) -> dict[str, float]:
    loads = {name: Load("PUT", _targets("written", size), size, connections=1) for name, size in SIZES.items()}
    figures = {f"PUT {name}, median ms": send_once(host, load).p50_ms for name, load in loads.items()}
    command = [installed("engines") / "engines/bin/python", "-I", Path(__file__).with_name("on_slatedb.py")]
    return figures | json.loads(subprocess.check_output([*command, host, caches.NAME, KEY_ID, SECRET]))


def _read_large(host: str) -> None:
    buffer, target = bytearray(MIB), f"{BUCKET}/large"
    with closing(http.client.HTTPConnection(host, timeout=600)) as connection:
        connection.request("GET", target, headers=signed(host, "GET", target))
        assert sum(iter(partial(connection.getresponse().readinto, buffer), 0)) == GIB


def _query(host: str) -> None:
    """One of five columns, in a quarter of the row groups."""
    found = pyarrow.parquet.read_table(TABLE, filesystem=_files(host), columns=["c"], filters=[("id", "<", ROWS // 4)])
    assert len(found) == ROWS // 4


def _files(host: str) -> pyarrow.fs.S3FileSystem:
    return pyarrow.fs.S3FileSystem(
        access_key=KEY_ID, secret_key=SECRET, region=REGION, endpoint_override=f"http://{host}"
    )


def _targets(folder: str, size_bytes: int) -> list[str]:
    return [f"{BUCKET}/{folder}/{size_bytes}-{number}" for number in range(OBJECTS)]


def _seconds(work: Callable[[str], None], host: str) -> float:
    began_s = time.perf_counter()
    work(host)
    return time.perf_counter() - began_s
