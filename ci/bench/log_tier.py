"""Benchmarks of the log tier: as a library against SQLite and SlateDB, and in a node against ordinary buckets.

The log tier syncs each append to the file log, and then applies it. SlateDB writes to a directory, which it does not
sync. Recovery is measured after a clean stop for SlateDB, but after a kill for the log tier and SQLite.

The environment variable `ENTRIES` sets the number of entries to recover. `SLATEDB_PYTHON` names a Python that has
slatedb; the default is the one from `ci/clients/install engines`.
"""

import asyncio
import gc
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from impl.base.environment import RealClock, RealDisk, RealRandom
from impl.base.model import Ballot, Head, Register
from impl.cluster.clocks import Clocks
from impl.components.logtier.hot.engine import HotEngine, LogRow
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.hot.pager import PageLayout
from impl.components.logtier.log.file import SEGMENT_BYTES, FileLog, LogContents
from impl.components.logtier.log.interface import BLIND, AppendRequest
from impl.components.logtier.service import LogService
from impl.components.logtier.settings import LogSettings
from impl.components.logtier.tier import LogEnvironment
from impl.config.schema import MIB
from impl.host.event_loop import YOUNG_OBJECTS_MAX
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.tests.rig import open_directory
from impl.storage import engines
from impl.storage.engine import Batch, Put
from impl.storage.memory import MemoryQuota
from integration.support.cluster import running
from integration.support.logged import Logged
from integration.support.packages import ROOT

ENTRIES = int(os.environ.get("ENTRIES", "1000000"))
SHIPPED_MIB = 128
READS = 5000
Figures = dict[str, float]
ROWS = {
    "appends 1": ("appends of 1 KiB a second, each synced", 1),
    "appends 64": ("the same, 64 to a sync", 1),
    "amplification": ("bytes written for each byte, 64 to a sync", 1),
    "read": ("a hot read, µs of CPU", 1e6),
    "recovery": (f"recovery with {ENTRIES:,} entries, ms of CPU", 1e3),
}


def key(number: int) -> str:
    return f"bucket/{number:09}"


class Ours:
    def __init__(self, directory: Path) -> None:
        self._files = RealFiles(directory / "log"), RealFiles(directory / "hot")
        self._log, self._engine = LogContents(self._files[0], SEGMENT_BYTES), HotEngine(self._files[1], PageLayout())

    def write(self, numbers: range, size_bytes: int) -> None:
        values = [os.urandom(size_bytes) for _ in numbers]
        seqs = self._log.append([AppendRequest(1, 0, BLIND, value) for value in values], 2**50)
        self._engine.apply([LogRow(key(n), seq, 1, value) for n, seq, value in zip(numbers, seqs, values, strict=True)])
        if self._engine.is_checkpoint_due:
            self._engine.pager.checkpoint()
            self._log.trim(self._log.release(seqs[-1]).lwm)

    def read(self, number: int) -> object:
        return self._engine.read(key(number), self._engine.state.applied)

    def quiesce(self) -> None:
        for _ in range(2):  # the second writes all pages
            self._engine.pager.checkpoint()

    def close(self) -> None:
        self._log.trim(self._log.release(2**50).lwm)
        for files in self._files:
            files.close()


class Sqlite:
    def __init__(self, directory: Path) -> None:
        directory.mkdir(exist_ok=True)
        self._engine = engines.open_engine("sqlite", directory, engines.EngineOptions(RealDisk(), MemoryQuota(0)))

    def write(self, numbers: range, size_bytes: int) -> None:
        heads = (Head(1, False, "etag", size_bytes, "", 0, os.urandom(size_bytes), (), ()) for _ in numbers)
        registers = (Register(Ballot(1, "n1"), Ballot(1, "n1"), head) for head in heads)
        self._engine.commit(Batch(puts=[Put(key(n), 0, each) for n, each in zip(numbers, registers, strict=True)]))
        if self._engine.checkpoint_in_s(None) == 0:
            self._engine.checkpoint()

    def read(self, number: int) -> object:
        return self._engine.read_all([key(number)])

    def quiesce(self) -> None:
        self._engine.checkpoint()

    def close(self) -> None:
        self._engine.abandon()


def written_bytes() -> int:
    """Return the number of bytes that this process has passed to write calls so far (`wchar` in /proc/self/io)."""
    return int(Path("/proc/self/io").read_text().split("wchar:")[1].split()[0])


def seconds(work: Callable[[], object], clock: Callable[[], float] = time.process_time) -> float:
    began_s = clock()
    work()
    return clock() - began_s


def of_engine(kind: type[Ours] | type[Sqlite], root: Path) -> Figures:
    def write(store: Ours | Sqlite, count: int, batch: int, size_bytes: int) -> None:
        for first in range(0, count, batch):
            store.write(range(first, first + batch), size_bytes)

    found = {}
    with closing(kind(root / "appends")) as store:
        for batch in (1, 64):
            store.quiesce()
            before_bytes, count = written_bytes(), 200 * batch
            found[f"appends {batch}"] = count / seconds(partial(write, store, count, batch, 1024), time.monotonic)
        store.quiesce()
        found["amplification"] = (written_bytes() - before_bytes) / (count * 1024)
        found["read"] = seconds(lambda: all(map(store.read, range(READS)))) / READS
    with closing(kind(root / "recovery")) as store:
        write(store, ENTRIES, 1000, 100)
    gc.set_threshold(YOUNG_OBJECTS_MAX)  # as in a node
    found["recovery"] = seconds(lambda: kind(root / "recovery").read(0))
    return found


def of_slatedb(root: Path) -> Figures:
    python = os.environ.get("SLATEDB_PYTHON")
    if python is None:
        installed = subprocess.check_output([ROOT / "ci/clients/install", "engines"], text=True).strip()
        python = f"{installed}/engines/bin/python"
    script = Path(__file__).with_name("log_tier_slatedb.py")
    return dict(json.loads(subprocess.check_output([python, "-I", script, root, str(ENTRIES)])))


async def shipping(root: Path) -> None:
    """Print the cost of shipping log entries to an origin, compacting them, and reading them on an empty node.

    The origin is the directory `root`. The settings are the defaults, except that shipping and trimming do not wait.
    """
    clock, random = RealClock(), RealRandom()
    origin_bucket, log = open_directory(root, OriginLimits()), FileLog(RealFiles(root.with_name("log")), clock)

    def node(name: str) -> LogService:
        around = LogEnvironment(log, origin_bucket, "", RealFiles(root.with_name(name)), clock, random)
        return LogService(
            name, LogSettings(trim_after_s=0.0, ship_every_s=0.0), around, 2**40, Clocks(around.clock, ()).quorum_time
        )

    def requests() -> float:
        return origin_bucket.link.traffic.requests

    first, keys = node("first"), [f"/x/{number}" for number in range(SHIPPED_MIB)]
    for number, each in enumerate(keys, 1):
        await first.tier.put(each, os.urandom(MIB))
        if number % 6 == 0 or number == len(keys):  # a segment is full
            await first.tier.now()
            await first.shipper.elect()
            await first.shipper.ship()
    print(f"shipping: {1024 * requests() / SHIPPED_MIB:,.0f} origin requests a GiB")
    await first.shipper.compact()
    amplification = origin_bucket.link.traffic.sent_bytes / MIB / SHIPPED_MIB
    print(f"with one level of compaction: {1024 * requests() / SHIPPED_MIB:,.0f}, and {amplification:.1f} bytes a byte")
    second, began_s = node("second"), time.process_time()
    at = await second.tier.now()
    assert all([await second.tier.read(each, at) for each in keys]) and second.tier.meter.cold_reads == len(keys)
    ours_s, began_s = time.process_time() - began_s, time.process_time()
    for run in second.tier.cold.manifest.runs:
        assert all([chunk async for chunk in (await origin_bucket.get(run.name)).chunks])
    ratio = (time.process_time() - began_s) / ours_s
    print(f"rehydration: {SHIPPED_MIB * MIB / 1e6 / ours_s:,.0f} MB a second of CPU, {ratio:.2f}× plain downloads")
    await origin_bucket.close()


def in_a_node(root: Path) -> None:
    usual = {name: getattr(LogSettings(), name) for name in ("ship_every_s", "hot_bytes", "fanout", "trim_after_s")}
    with running(node := Logged(root, 1, settings=usual)):
        for bucket in ("plain", "logged"):
            assert node.request(f"PUT /{bucket}").status == 200
        for method, body in (("PUT", os.urandom(4096)), ("GET", None)):
            times: dict[str, list[float]] = {"plain": [], "logged": []}
            for number in range(300):
                for bucket, taken in times.items():
                    taken.append(seconds(partial(node.request, f"{method} /{bucket}/{number}", body), time.monotonic))
            plain, logged = (1000 * sorted(taken)[len(taken) // 2] for taken in times.values())
            print(f"{method} of 4 KiB, one client: median {logged:.1f} ms, {logged / plain:.2f}× a register's")


def main() -> None:
    """Print a Markdown table that compares the log tier with SQLite and SlateDB, then shipping and request costs."""
    with tempfile.TemporaryDirectory() as name:
        roots = {part: Path(name) / part for part in ("ours", "sqlite", "slatedb", "archive", "node")}
        for root in roots.values():
            root.mkdir()
        ours, sqlite = of_engine(Ours, roots["ours"]), of_engine(Sqlite, roots["sqlite"])
        peers = (sqlite, of_slatedb(roots["slatedb"]))
        print("| | log tier | SQLite | SlateDB |\n|---|--:|--:|--:|")
        for row, (title, scale) in ROWS.items():
            cells = (
                f"{peer[row] * scale:,.1f} (ours {ours[row] / peer[row]:.2f}×)" if row in peer else "" for peer in peers
            )
            print(f"| {title} | {ours[row] * scale:,.1f} | {' | '.join(cells)} |")
        asyncio.run(shipping(roots["archive"]))
        in_a_node(roots["node"])
