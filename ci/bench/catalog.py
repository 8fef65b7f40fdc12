"""A benchmark of the Iceberg catalog on one node.

The benchmark covers many concurrent appends, many snapshots and many tables, and compares the latency of commits with
that of a catalog in PostgreSQL.
"""

import json
import os
import shutil
import statistics
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from integration.lakehouse import appends
from integration.support import presets
from integration.support.clients import engine
from integration.support.cluster import Nodes, Reply, running
from integration.support.presets import Preset

TABLES = int(os.environ.get("BENCH_TABLES", "10000"))
SNAPSHOTS = 10_000
COMMITS = 100
DB = "/iceberg/v1/lake/namespaces/db"


@dataclass
class _Node(Nodes):
    preset: Preset = presets.CLOSED

    def send(self, method: str, target: str, body: object = b"") -> Reply:
        return self.ask_as("alice", method, target, body if isinstance(body, bytes) else json.dumps(body).encode())

    def create(self, name: str, properties: dict[str, str]) -> Any:
        return self.send(
            "POST", f"{DB}/tables", {"name": name, "schema": appends.SCHEMA, "properties": properties}
        ).json

    @contextmanager
    def measuring(self, what: str) -> Iterator[None]:
        began_s = self.cpu_s()
        yield
        print(f"{what}: {(self.cpu_s() - began_s) * 1000:.0f} ms of CPU time, in the node and its workers")


def main() -> None:
    """Run all benchmarks of the Iceberg catalog on one node, and print their results."""
    with tempfile.TemporaryDirectory() as directory, running(node := _Node(Path(directory), 1)):
        node.send("PUT", "/lake")
        node.send("POST", DB.removesuffix("/db"), {"namespace": ["db"]})
        for writers in (32, 100, 128):
            for properties in ({}, appends.REBASING):
                _race(node, writers, properties)
        _long_history(node)
        _beside_postgresql(node)
        _many_tables(node)


def _race(node: _Node, writers: int, properties: dict[str, str]) -> None:
    """Commit appends concurrently, all based on the same table state, and print the CPU time and HTTP statuses."""
    name = f"{writers}-{'rebased' if properties else 'plain'}"
    metadata = node.create(name, properties)["metadata"]
    made = [appends.append(metadata, [], number + 1, 1) for number in range(writers)]
    for path, content in (file for each in made for file in each.files.items()):
        node.send("PUT", path, content)
    with node.measuring(f"appenders, {name}"), ThreadPoolExecutor(writers) as pool:
        statuses = Counter(pool.map(lambda each: node.send("POST", f"{DB}/tables/{name}", each.commit).status, made))
    print(f"  answers: {dict(statuses)}")


def _long_history(node: _Node) -> None:
    metadata = node.create("short", {})["metadata"]
    first = appends.append(metadata, [], 1, 1).commit["updates"][0]["snapshot"]
    numbers = range(1, SNAPSHOTS + 1)
    metadata["snapshots"] = [
        first | {"snapshot-id": n, "parent-snapshot-id": n - 1, "sequence-number": n} for n in numbers
    ]
    metadata |= {"current-snapshot-id": SNAPSHOTS, "last-sequence-number": SNAPSHOTS}
    location = f"{metadata['location']}/metadata/long.json"
    node.send("PUT", appends.path_of(location), metadata)
    node.send("POST", f"{DB}/register", {"name": "long", "metadata-location": location})
    with node.measuring(f"a commit to {SNAPSHOTS:,} snapshots"):
        assert node.send("POST", f"{DB}/tables/long", appends.append(metadata, [], 2**40, 2).commit).status == 200
    with node.measuring("loading them"):
        assert len(node.send("GET", f"{DB}/tables/long").json["metadata"]["snapshots"]) > SNAPSHOTS


def _many_tables(node: _Node) -> None:
    with node.measuring(f"creating {TABLES:,} tables"):
        for number in range(TABLES):
            node.create(f"t{number}", {})
    token, count = "", 0
    with node.measuring("listing them in pages of 1,000"):
        while token is not None:
            page = node.send("GET", f"{DB}/tables?pageToken={token}").json
            token, count = page["next-page-token"], count + len(page["identifiers"])
    assert count >= TABLES


def _beside_postgresql(node: _Node) -> None:
    """Print the latency of pyiceberg's commits to the node's catalog and to a catalog in PostgreSQL.

    The commits alternate, and both catalogs keep their metadata files in the node's bucket.
    """
    if not (programs := max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)):
        print("not compared with PostgreSQL: Debian's package postgresql is not installed")
        return
    user = "postgres" if os.getuid() == 0 else None  # it refuses to run as root
    with tempfile.TemporaryDirectory() as home:
        shutil.chown(home, user or os.getuid())

        def control(*arguments: str) -> None:
            command = [str(programs / "pg_ctl"), "--silent", "--pgdata=data", "--log=log", *arguments]
            subprocess.run(command, user=user, cwd=home, check=True, timeout=120)

        control("init", "-o", "--username=postgres --auth=trust --no-locale --no-sync")
        control("start", "-o", f"-h '' -k {home}")
        try:
            url, database = f"http://127.0.0.1:{node.ports['n1']}", f"postgresql+psycopg2://postgres@/?host={home}"
            times = engine("lakehouse.time_commits", "lakehouse", url=url, database=database, commits=COMMITS)
        finally:
            control("stop")
    for name, times_s in times.items():
        cuts = statistics.quantiles(times_s, n=100, method="inclusive")
        print(f"a commit by pyiceberg, {name}: p50 {cuts[49] * 1000:.1f} ms, p99 {cuts[98] * 1000:.1f} ms")
