"""A benchmark of a node's CPU time per request as the numbers of objects, connections and buckets grow.

Run it with `python -m ci.bench growth`. The time to restart after a crash is also measured. For growth in the number of
nodes, see `nodes.py`.
"""

import hashlib
import random
import resource
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from ci.bench import stores
from ci.bench.load import Load, send_once
from ci.bench.server import keys, measure
from impl.base.model import Applied, Ballot, Head, Register, slot_of
from impl.storage.layout import DiskLayout
from impl.storage.sqlite import database
from impl.storage.sqlite.rows import PUT, SqlRow, row_of
from integration.support.cluster import wait_until

BODY_BYTES = 100
BATCH_ROWS = 20_000
SECONDS = 2
MANY = dict.fromkeys(("connections_max", "connections_per_address_max", "requests_max"), 20_000)
LIST = Load("GET", [f"{stores.BUCKET}?list-type=2"], connections=1)


def main() -> None:
    """Print a node's CPU time per request for several numbers of objects, connections and buckets."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as directory:
        for count in (1000, 1_000_000):
            _objects(Path(directory) / f"objects-{count}", count)
        _clients(Path(directory) / "clients")


def _objects(home: Path, count: int) -> None:
    """Print the request costs, peak memory and crash recovery time of a node that stores `count` objects.

    The rows are written directly into the database, because the API would take a quarter of an hour.
    """
    targets = keys("objects", count)
    fill(DiskLayout(home / "disks/n1").database, [target[1:] for target in targets])
    with stores.amberio(home, 1, limits={"cache_bytes": 100_000}) as target:  # so that all reads come from SQLite
        time.sleep(count / 200_000)  # until the digests of its slots are counted
        _print_costs(f"{count:,} objects", target, random.sample(targets, min(count, 20_000)))
        nodes, peak_mib = target.nodes, target.peak_mib()
        assert nodes is not None
        nodes.kill("n1")
        began_s = time.perf_counter()
        nodes.start()
        wait_until(lambda: nodes.get("n1", targets[0][1:]).status == 200)
        print(f"  peak {peak_mib:.0f} MiB; first GET {time.perf_counter() - began_s:.2f} s after kill -9")


def _clients(home: Path) -> None:
    with stores.amberio(home, 1, limits=MANY) as target:
        buckets = [f"/bucket-{number}" for number in range(100)]
        objects = [f"{bucket}/key" for bucket in buckets]
        send_once(target.host, Load("PUT", buckets))
        send_once(target.host, Load("PUT", objects, BODY_BYTES))
        for connections, count in ((1, 1), (100, 1), (100, 100), (10_000, 1)):
            cost = _cost(target, Load("GET", objects[:count], connections=connections), 2 * SECONDS)
            print(f"{connections:,} connections, {count} buckets: GET {cost}")


def _print_costs(what: str, target: stores.S3Store, targets: Sequence[str]) -> None:
    loads = {"GET": Load("GET", targets), "LIST": LIST, "PUT": Load("PUT", targets, BODY_BYTES)}
    print(f"{what}: {', '.join(f'{name} {_cost(target, load, SECONDS)}' for name, load in loads.items())}")


def _cost(target: stores.S3Store, load: Load, seconds: int) -> str:
    row = measure(target, load, seconds)
    return f"{row.cpu_us:,.0f} µs" + (f" ({row.measured.errors} errors)" if row.measured.errors else "")


def fill(file: Path, paths: list[str], body: bytes | None = bytes(BODY_BYTES)) -> None:
    """Write an object at each path directly into a node's SQLite database, or a tombstone if `body` is None."""
    file.parent.mkdir(parents=True, exist_ok=True)
    connection = database.open_database(file, is_fsynced=False)
    etag = None if body is None else hashlib.sha256(body).hexdigest()[:32]
    for first in range(0, len(paths), BATCH_ROWS):
        rows = [row(path, body, etag) for path in paths[first : first + BATCH_ROWS]]
        database.commit(connection, partial(connection.executemany, PUT, rows))
        database.copy_back(connection)
    connection.close()


def row(path: str, body: bytes | None, etag: str | None) -> SqlRow:
    """Return the database row of a path that was written once, or deleted if `body` is None."""
    is_deleted, size_bytes, now_ms = body is None, len(body or b""), int(time.time() * 1000)
    recent = (Applied(f"write-{path}", 1, etag, size_bytes, is_deleted),)
    head = Head(1, is_deleted, etag, size_bytes, "application/octet-stream", now_ms, body, (), recent)
    return row_of(path, slot_of(path), Register(Ballot(3, "n1"), Ballot(2, "n1"), head))
