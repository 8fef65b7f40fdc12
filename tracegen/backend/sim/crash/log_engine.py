"""Crashes the log tier's pager, engine and file log after every call that changes their files.

Each state that `states.py` finds must open without complaint, and hold what one step of the workload left, but no older
one than was promised. Workloads are also killed and go on, and some recoveries are crashed in their turn.
"""

import random
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, Protocol

from impl.logtier.log.face import BLIND, Proposal
from impl.logtier.log.file import Contents
from impl.storage.log.engine import Engine, Row
from impl.storage.log.files import Corrupt, Files
from impl.storage.log.pager import Layout, Pager
from tracegen.backend.sim.crash.memory_files import MemoryFiles
from tracegen.backend.sim.crash.states import crashes

STEPS: Final = 14
RECOVERIES_CRASHED: Final = 0.01
"""The share of recoveries that are crashed, too."""
PAGES: Final = 5
KEYS: Final = "abc"
_LAYOUT: Final = Layout(page_bytes=1024, file_pages=2, pool_bytes=3072, segment_bytes=3000)
FAILURES: Final = (Corrupt, AssertionError, OSError, ValueError)

Recover = Callable[[Files], object]


class Witnessed(Files, Protocol):
    """Files that a workload tells which of its steps is durable."""

    def answer(self, count: int) -> None: ...


class Subject(NamedTuple):
    """What is crashed. `work` returns what `recover` may find after each of its steps."""

    name: str
    work: Callable[[Witnessed, random.Random], list[object]]
    recover: Recover


def try_crashes(seed: int) -> tuple[int, list[str]]:
    """How many distinct states were recovered, and what was wrong with the first that failed."""
    chance, count = random.Random(f"{seed}/crashes"), 0
    for name, workload, recover in SUBJECTS:
        files = MemoryFiles()
        try:
            expected = workload(files, chance)
        except FAILURES as error:
            return count, [f"the {name} fails without a power cut: {error!r}"]
        for fault in _faults(files, recover, expected, chance):
            count += 1
            if fault:
                return count, [f"the {name} {fault}"]
    return count, []


def _faults(
    files: MemoryFiles, recover: Recover, expected: list[object], chance: random.Random | None
) -> Iterator[str]:
    """For each distinct state, what is wrong with it, or ""."""
    seen = set()
    for crash in crashes(files.operations):
        if (key := hash((crash.image.contents(), crash.answers))) in seen:
            continue
        seen.add(key)
        left, where = MemoryFiles.of(crash.image), f"after operation {crash.after}, with {crash.left}"
        try:
            found = recover(left)
        except FAILURES as error:
            yield f"does not recover {where}: {error!r}"
            continue
        yield "" if found in expected[crash.answers :] else f"has lost or mixed up commits {where}"
        if chance is not None and chance.random() < RECOVERIES_CRASHED:
            for fault in _faults(left, recover, expected[crash.answers :], None):
                yield fault and f"{fault}, in the recovery {where}"


def _pager_works(files: Witnessed, chance: random.Random) -> list[object]:
    """Two transactions at a time overwrite their halves of the pages, across checkpoints, evictions and kills."""
    pager = Pager(files, _LAYOUT)
    for page in range(PAGES):
        pager.allocate(page)
    pager.checkpoint()
    half = pager.pool.content_bytes // 2
    committed = {(page, side): bytes(half) for page in range(PAGES) for side in (0, 1)}
    expected: list[object] = [None, dict(committed)]
    files.answer(1)
    open_ones: dict[int, tuple[int, dict[tuple[int, int], bytes]]] = {}
    for _ in range(2 * STEPS):
        side, what = chance.randrange(2), chance.choices(("write", "commit", "checkpoint", "kill"), (10, 3, 2, 1))[0]
        if what == "write":
            transaction, written = open_ones.setdefault(side, (pager.begin(), {}))
            page = chance.randrange(PAGES)
            written[page, side] = chance.randbytes(half)
            pager.write(transaction, page, side * half, written[page, side])
        elif what == "commit" and side in open_ones:
            transaction, written = open_ones.pop(side)
            committed |= written
            expected.append(dict(committed))
            pager.commit(transaction)
        elif what == "checkpoint":
            pager.checkpoint()
            files.answer(len(expected) - 1)
        elif what == "kill":
            pager, open_ones = Pager(files, _LAYOUT), {}
    return expected


def _pager_holds(files: Files) -> object:
    pager = Pager(files, _LAYOUT)
    half = pager.pool.content_bytes // 2
    try:
        return {(page, side): pager.read(page, side * half, half) for page in range(PAGES) for side in (0, 1)}
    except Corrupt:
        return None  # right only until all pages are allocated


def _engine_works(files: Witnessed, chance: random.Random) -> list[object]:
    """Applies and purges entries that span pages; in some runs each commit is synced."""
    layout = Layout(1024, 2, 3072, 3000, syncs_commits=chance.random() < 0.5)
    engine, rows, purged = Engine(files, layout), list[Row](), 0
    expected: list[object] = [(0, [])]
    for _ in range(STEPS):
        what = chance.choices(("apply", "purge", "checkpoint", "kill"), (6, 3, 1, 1))[0]
        if what == "apply":
            seqs = range(len(rows) + 1, len(rows) + chance.randint(2, 4))
            rows += [Row(chance.choice(KEYS), seq, seq, chance.randbytes(chance.choice((0, 90, 1500)))) for seq in seqs]
            engine.apply(rows)
        elif what == "purge":
            purged = chance.randint(purged, len(rows))
            engine.purge(purged, 0, lambda key: False)
        elif what == "checkpoint":
            engine.pager.checkpoint()
        else:
            engine = Engine(files, layout)
        expected.append((purged, rows[purged:]))
        if layout.syncs_commits or what == "checkpoint":
            files.answer(len(expected) - 1)
    return expected


def _engine_holds(files: Files) -> object:
    engine = Engine(files, _LAYOUT)
    return engine.state.purged, list(engine.entries(engine.state.purged, engine.state.applied))


def _log_works(files: Witnessed, chance: random.Random) -> list[object]:
    """Every call is durable when it returns."""
    log, entries, lwm, trimmed, term = Contents(files, 2000), list[tuple[int, bytes]](), 0, 0, 0
    expected: list[object] = [(0, 0, 0, [])]
    for step in range(1, STEPS):
        what = chance.choices(("append", "release", "trim", "elect"), (4, 2, 2, 1))[0]
        if what == "append":
            new = [(step, chance.randbytes(chance.choice((10, 1200)))) for _ in range(chance.randint(1, 2))]
            log.append([Proposal(token, 0, BLIND, payload) for token, payload in new], 10**9)
            entries += new
        elif what == "release":
            log.release(lwm := chance.randint(lwm, len(entries)))
        elif what == "trim":
            log.trim(trimmed := chance.randint(trimmed, lwm))
        else:
            term += 1
            log.next_term()
        expected.append((lwm, trimmed, term, entries[trimmed:]))
        files.answer(step)
    return expected


def _log_holds(files: Files) -> object:
    log = Contents(files, 2000)
    return log.marks.lwm, log.marks.trimmed, log.marks.term, log.fetch(log.marks.trimmed, 10**9).entries


SUBJECTS: Final = (
    Subject("pager", _pager_works, _pager_holds),
    Subject("engine", _engine_works, _engine_holds),
    Subject("file log", _log_works, _log_holds),
)
