"""Crashes the log tier's pager, engine and file log after every call that changes their files.

Each crash state that `tracegen/amberio/cluster/sim/crash_states.py` enumerates must open without an error. It must hold
the result of the workload's last acknowledged step, or of a later step. The workloads also kill and reopen their
component as they run, and some recoveries are themselves crashed.
"""

import random
from collections.abc import Callable, Iterator
from itertools import chain, product
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

import msgspec

from impl.components.logtier.hot.engine import HotEngine, LogRow, erase
from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.pager import Image, PageLayout, Pager, Record
from impl.components.logtier.log.file import LogContents
from impl.components.logtier.log.interface import BLIND, AppendRequest
from tracegen.amberio.cluster.sim.crash_states import crashes
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles

STEPS: Final = 14
RECOVERIES_CRASHED: Final = 0.01
"""The fraction of recoveries that are themselves tested for crashes."""
PAGES: Final = 5
KEYS: Final = ("a", "ab", "c" * 40)
VALUE_BYTES: Final = (0, 90, 960, 1500)
FLIPS: Final = 60
HEADERS_BYTES: Final = 32
_LAYOUT: Final = PageLayout(page_bytes=1024, file_pages=2, pool_bytes=3072, segment_bytes=3000)
FAILURES: Final = (Corrupt, AssertionError, OSError, ValueError)

Recover = Callable[[LogFiles], object]


class Witnessed(LogFiles, Protocol):
    """The log tier's files, with a method by which a workload reports which of its steps are durable."""

    def acknowledge(self, count: int) -> None:
        """Record that from now on, a recovery must find the workload's state number `count` or a later one."""


class Subject(NamedTuple):
    """A component of the log tier under crash testing, with its workload and its recovery.

    After bit rot, a recovery must either raise `Corrupt` or find one of the workload's states.

    Attributes:
        work: Runs the workload, and returns the successive states that `recover` may find.
        recover: Opens the component on the given files, and returns its state.
        is_only_copy: Whether the data exists nowhere else. If so, a recovery after bit rot must find the last state.
    """

    name: str
    work: Callable[[Witnessed, random.Random], list[object]]
    recover: Recover
    is_only_copy: bool = False


def try_crashes(seed: int) -> tuple[int, list[str]]:
    """Test the recovery of each log tier component after crashes and bit rot, up to the first failure.

    Returns:
        The number of recoveries that were tried, and a list that describes the failure or is empty.
    """
    rng, count = random.Random(f"{seed}/crashes"), 0
    for name, workload, recover, is_only_copy in SUBJECTS:
        files = MemoryFiles()
        try:
            expected = workload(files, rng)
        except FAILURES as error:
            return count, [f"the {name} fails without a power cut: {error!r}"]
        after_bit_rot = expected[-1:] if is_only_copy else expected
        for anomaly in chain(_anomalies(files, recover, expected, rng), _bit_rot(files, recover, after_bit_rot, rng)):
            count += 1
            if anomaly:
                return count, [f"the {name} {anomaly}"]
    return count, []


def _anomalies(
    files: MemoryFiles, recover: Recover, expected: list[object], rng: random.Random | None
) -> Iterator[str]:
    """Recover from each distinct crash state, and yield a description of what is wrong, or "" if nothing is.

    If `rng` is given, a random sample of the recoveries is tested for crashes, too.
    """
    seen = set()
    for crash in crashes(files.operations):
        if (key := hash((crash.image.contents(), crash.responses))) in seen:
            continue
        seen.add(key)
        left, where = MemoryFiles.of(crash.image), f"after operation {crash.after}, with {crash.left}"
        try:
            found = recover(left)
        except FAILURES as error:
            yield f"does not recover {where}: {error!r}"
            continue
        yield "" if found in expected[crash.responses :] else f"has lost or mixed up commits {where}"
        if rng is not None and rng.random() < RECOVERIES_CRASHED:
            for anomaly in _anomalies(left, recover, expected[crash.responses :], None):
                yield anomaly and f"{anomaly}, in the recovery {where}"


def _bit_rot(files: MemoryFiles, recover: Recover, expected: list[object], rng: random.Random) -> Iterator[str]:
    """Recover from corrupted copies of the files, and yield for each what is wrong, or "" if nothing is."""
    for left in _damaged({name: files.read(name, 0, files.size_bytes(name)) for name in files.names()}, rng):
        try:
            yield "" if recover(left) in expected else "has lost or changed commits after bit rot, and does not say so"
        except Corrupt:
            yield ""
        except FAILURES as error:
            yield f"fails after bit rot with {error!r}"


def _damaged(whole: dict[str, bytes], rng: random.Random) -> Iterator[MemoryFiles]:
    """Yield copies of the files, each with one flipped bit or one zeroed page.

    Bits are flipped at random, and also in the first headers of each file, which random flips seldom hit.
    """
    for _ in range(FLIPS):
        (left := MemoryFiles(whole)).flip_bit(rng)
        yield left
    for name, content in whole.items():
        for at in range(0, min(len(content), HEADERS_BYTES), 2):
            yield MemoryFiles(whole | {name: content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]})
        for at in range(0, len(content), _LAYOUT.page_bytes) if name.startswith("pages-") else ():
            (left := MemoryFiles(whole)).write(name, at, bytes(_LAYOUT.page_bytes))
            yield left


def _pager_works(files: Witnessed, rng: random.Random) -> list[object]:
    """Run the pager's workload, and return the successive states that a recovery may find.

    Two concurrent transactions each overwrite their half of the pages, across checkpoints, evictions and kills.
    """
    pager = Pager(files, _LAYOUT)
    for page in range(PAGES):
        pager.allocate(page)
    pager.checkpoint()
    half = pager.pool.content_bytes // 2
    committed = {(page, side): bytes(half) for page in range(PAGES) for side in (0, 1)}
    expected: list[object] = [None, dict(committed)]
    files.acknowledge(1)
    open_ones: dict[int, tuple[int, dict[tuple[int, int], bytes]]] = {}
    for _ in range(2 * STEPS):
        side, what = rng.randrange(2), rng.choices(("write", "commit", "checkpoint", "kill"), (10, 3, 2, 1))[0]
        if what == "write":
            transaction, written = open_ones.setdefault(side, (pager.begin(), {}))
            page = rng.randrange(PAGES)
            written[page, side] = rng.randbytes(half)
            pager.write(transaction, page, side * half, written[page, side])
        elif what == "commit" and side in open_ones:
            transaction, written = open_ones.pop(side)
            committed |= written
            expected.append(dict(committed))
            pager.commit(transaction)
        elif what == "checkpoint":
            pager.checkpoint()
            files.acknowledge(len(expected) - 1)
        elif what == "kill":
            pager, open_ones = Pager(files, _LAYOUT), {}
        for lsn in pager.pool.dirty.values():
            first = msgspec.msgpack.decode(pager.wal.read(lsn), type=Record)
            assert isinstance(first, Image), "a dirty page may be torn, so its redo begins with its image"
    return expected


def _pager_holds(files: LogFiles) -> object:
    pager = Pager(files, _LAYOUT)
    half = pager.pool.content_bytes // 2
    try:
        return {(page, side): pager.read(page, side * half, half) for page in range(PAGES) for side in (0, 1)}
    except Corrupt:
        return None  # right only until all pages are allocated


class _Heap:
    """A model of the contents that a `HotEngine` must have.

    `rows` has all rows that were applied, and `kept` has the versions that remain in the engine's heap, in order.
    """

    def __init__(self) -> None:
        self.rows: list[LogRow] = []
        self.kept: list[LogRow] = []
        self.purged = 0

    def purge(self, archived: int) -> None:
        stayed = []
        while self.kept and self.kept[0].seq <= archived:
            row = self.kept.pop(0)
            self.purged = max(self.purged, row.seq)
            stayed += [row] if _stays(row.key) and all(other.key != row.key for other in self.kept) else []
        self.kept += stayed

    @property
    def held(self) -> object:
        newest = {row.key: row for row in self.kept}
        return self.purged, self.rows[self.purged :], sorted(newest.values(), key=attrgetter("key"))


def _stays(key: str) -> bool:
    return key == KEYS[0]


def _engine_works(files: Witnessed, rng: random.Random, steps: int = STEPS) -> list[object]:
    """Run the engine's workload, and return the successive states that a recovery may find.

    The workload applies, purges and restores entries that span pages. In about half of the runs, each commit is synced.
    """
    layout = PageLayout(1024, 2, 3072, 3000, syncs_commits=rng.random() < 0.5)
    engine, heap = HotEngine(files, layout), _Heap()
    expected = [heap.held]
    for _ in range(steps):
        what = rng.choices(("apply", "purge", "keep", "checkpoint", "kill"), (6, 3, 2, 1, 1))[0]
        if what == "apply":
            seqs = range(len(heap.rows) + 1, len(heap.rows) + rng.randint(2, 4))
            new = [LogRow(rng.choice(KEYS), seq, seq, rng.randbytes(rng.choice(VALUE_BYTES))) for seq in seqs]
            heap.rows, heap.kept = heap.rows + new, heap.kept + new
            engine.apply(heap.rows)
        elif what == "purge":
            heap.purge(archived := rng.choice((len(heap.rows), rng.randint(heap.purged, len(heap.rows)))))
            engine.purge(archived, 0, _stays)
        elif what == "keep":
            _keep(engine, heap, rng)
        elif what == "checkpoint":
            engine.pager.checkpoint()
        else:
            engine = HotEngine(files, layout)
        expected.append(heap.held)
        _check_engine(engine, files, heap)
        if layout.syncs_commits or what == "checkpoint":
            files.acknowledge(len(expected) - 1)
    return expected


def _keep(engine: HotEngine, heap: _Heap, rng: random.Random) -> None:
    """Offer the engine the newest purged version of each key, and check which versions it takes back.

    Some offers are stale, as if they were looked up before the last purge. The engine must refuse those.
    """
    offered, is_stale = list({row.key: row for row in heap.rows[: heap.purged]}.values()), rng.random() < 0.3
    taken = [row for row in offered if not is_stale and all(other.key != row.key for other in heap.kept)]
    heap.kept += taken
    assert engine.keep(offered, heap.purged - is_stale) == taken, "it takes back what it lacks, unless that is stale"


def _check_engine(engine: HotEngine, files: LogFiles, heap: _Heap) -> None:
    assert _held_by(engine) == heap.held, "it holds what was applied and not purged"
    for key, at in product(KEYS, range(heap.purged, len(heap.rows) + 1)):
        newest = next((row for row in reversed(heap.kept) if row.key == key and row.seq <= at), None)
        assert engine.read(key, at) == newest, "a read finds the newest version up to its sequence number"
        assert list(engine.scan(key, "", at))[:1] == [newest] or newest is None, "a scan finds its prefix itself"
        assert all(row.key > key for row in engine.scan("", key, at)), "a scan begins after its key"
    size_bytes = sum(len(row.value) for row in heap.rows[heap.purged :])
    assert size_bytes <= engine.bytes_above(0) <= engine.state.size_bytes, "it counts the bytes of its entries"
    assert engine.pager.pool.size_bytes <= _LAYOUT.pool_bytes, "its pool keeps to its budget"
    file_bytes = engine.pager.pool.content_bytes * _LAYOUT.file_pages
    page_files = sum(name.startswith("pages-") for name in files.names())
    assert page_files <= engine.state.size_bytes // file_bytes + 3, "the files of purged pages are deleted"


def _held_by(engine: HotEngine) -> object:
    purged, applied = engine.state.purged, engine.state.applied
    return purged, list(engine.entries(purged, applied)), list(engine.scan("", "", applied))


def _engine_holds(files: LogFiles) -> object:
    return _held_by(HotEngine(files, _LAYOUT))


def _erasure_works(files: Witnessed, rng: random.Random) -> list[object]:
    """Fill an engine, erase its files, and return the successive states that a recovery may find.

    During the erasure, the engine may be found unchanged, corrupt (None) or empty. Afterwards it must be empty.
    """
    expected = _engine_works(files, rng, STEPS // 3)
    engine = HotEngine(files, _LAYOUT)
    for _ in range(3):
        engine.pager.checkpoint()
    assert engine.pager.wal.segments == 1, "checkpoints delete the WAL that is not needed"
    files.acknowledge(len(expected) - 1)
    erase(files)
    files.acknowledge(len(expected) + 1)
    return [*expected, None, _Heap().held]


def _erasure_leaves(files: LogFiles) -> object:
    try:
        return _engine_holds(files)
    except Corrupt:
        return None


def _log_works(files: Witnessed, rng: random.Random) -> list[object]:
    """Run the file log's workload, and return its successive states. Each call must be durable when it returns."""
    log, entries, lwm, trimmed, term = LogContents(files, 2000), list[tuple[int, bytes]](), 0, 0, 0
    expected: list[object] = [(0, 0, 0, [])]
    for step in range(1, STEPS):
        what = rng.choices(("append", "release", "trim", "elect"), (4, 2, 2, 1))[0]
        if what == "append":
            new = [(step, rng.randbytes(rng.choice((10, 1200)))) for _ in range(rng.randint(1, 2))]
            log.append([AppendRequest(token, 0, BLIND, payload) for token, payload in new], 10**9)
            entries += new
        elif what == "release":
            log.release(lwm := rng.randint(lwm, len(entries)))
        elif what == "trim":
            log.trim(trimmed := rng.randint(trimmed, lwm))
        else:
            term += 1
            log.next_term()
        expected.append((lwm, trimmed, term, entries[trimmed:]))
        files.acknowledge(step)
    return expected


def _log_holds(files: LogFiles) -> object:
    log = LogContents(files, 2000)
    return log.marks.lwm, log.marks.trimmed, log.marks.term, log.fetch(log.marks.trimmed, 10**9).entries


SUBJECTS: Final = (
    Subject("pager", _pager_works, _pager_holds),
    Subject("engine", _engine_works, _engine_holds),
    Subject("erased engine", _erasure_works, _erasure_leaves),
    Subject("file log", _log_works, _log_holds, is_only_copy=True),
)
