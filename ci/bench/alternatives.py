"""A benchmark of the best-case gain from storing small bodies in a pack file instead of in SQLite rows.

Nodes have no pack file. The one measured here avoids the real costs: it has no checksums, and is never compacted.
"""

import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from itertools import count, islice
from pathlib import Path

import apsw

from ci.bench.scale.growth import row
from ci.bench.server import KIB
from impl.storage.sqlite import database
from impl.storage.sqlite.rows import PUT

BODY = os.urandom(4 * KIB)
GROUP = 8
"""The number of writes in one commit, which matches a load of 16 clients."""
COMMITS = 2000
PAIRS = 5

Commit = Callable[[list[str]], None]


def main() -> None:
    """Print the CPU time and elapsed time of storing a 4 KiB body in a SQLite row and in a pack file."""
    with tempfile.TemporaryDirectory() as home:
        _bodies(Path(home))


def _bodies(home: Path) -> None:
    with (
        closing(database.open_database(home / "rows.db")) as with_bodies,
        closing(database.open_database(home / "packed.db")) as without,
        (home / "pack").open("ab", buffering=0) as pack,
    ):

        def to_pack(paths: list[str]) -> None:
            pack.write(BODY * len(paths))
            os.fdatasync(pack.fileno())  # before a row names the bytes
            _commit(without, b"", paths)

        paths = (f"bench/{number:08}" for number in count())
        ways: dict[str, Callable[[list[str]], None]] = {
            "rows": partial(_commit, with_bodies, BODY),
            "a pack file": to_pack,
        }
        costs = [[_cost_us(commit, paths) for commit in ways.values()] for _ in range(PAIRS)]
    for name, of_way in zip(ways, zip(*costs, strict=True), strict=True):
        cpu_us, wall_us = map(statistics.median, zip(*of_way, strict=True))
        print(f"4 KiB in {name}: {cpu_us:.0f} µs of CPU, {wall_us:.0f} µs by the clock")


def _commit(connection: apsw.Connection, body: bytes, paths: list[str]) -> None:
    database.commit(connection, partial(connection.executemany, PUT, [row(path, body, "etag") for path in paths]))
    if connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)[0] >= database.WAL_PAGES_MAX:
        database.copy_back(connection)  # where bodies in rows are written a second time


def _cost_us(commit: Commit, paths: Iterator[str]) -> tuple[float, float]:
    """Run `COMMITS` commits, and return the mean CPU time and the mean elapsed time for one object."""
    cpu_s, began_s = time.process_time(), time.perf_counter()
    for _ in range(COMMITS):
        commit(list(islice(paths, GROUP)))
    to_us = 1e6 / (COMMITS * GROUP)
    return (time.process_time() - cpu_s) * to_us, (time.perf_counter() - began_s) * to_us
