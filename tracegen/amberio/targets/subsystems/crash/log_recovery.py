"""Traces the log tier's pager through power cuts, for TLC to check with the manifest spec/logtiering/recovery.toml.

As in the spec, a page holds the number of the transaction that wrote it. The pager emits no events itself, so they are
derived from its calls to its write-ahead log (WAL) and its buffer pool.
"""

import random
from bisect import bisect_right
from dataclasses import dataclass, field
from typing import Final

import msgspec

from impl.components.logtier.hot.pager import Compensation, End, Image, PageLayout, Pager, Record, Update
from impl.components.logtier.hot.pool import PoolFrame
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles

PAGES: Final = (1, 2, 3)
STEPS: Final = 60
_LAYOUT: Final = PageLayout(page_bytes=64, file_pages=2, segment_bytes=300)


@dataclass
class _Notes:
    """The trace that is being recorded, and the bookkeeping that outlives each restart of the pager.

    Attributes:
        lines: The events, as lines of JSON.
        lsns: The log sequence numbers of the WAL records that the spec models.
        numbers: The spec's number for each of the pager's transaction ids.
    """

    lines: list[bytes] = field(default_factory=list)
    lsns: list[int] = field(default_factory=list)
    numbers: dict[int, int] = field(default_factory=dict)

    def emit(self, event: str, **fields: object) -> None:
        self.lines.append(msgspec.json.encode({"event": event, **fields}) + b"\n")


class _Observed(Pager):
    def __init__(self, files: MemoryFiles, notes: _Notes) -> None:
        self._notes = notes
        super().__init__(files, _LAYOUT)
        notes.emit("Resume", values=self.values())

    def values(self) -> list[int]:
        return [self.read(page, 0, 1)[0] for page in PAGES]

    def _change(self, frame: PoolFrame, record: Image | Update | Compensation, lsn: int) -> None:
        lsns = self._notes.lsns
        old_lsn = bisect_right(lsns, frame.lsn)
        super()._change(frame, record, lsn)
        new_lsn = bisect_right(lsns, frame.lsn)
        self._notes.emit("ChangePage", page=record.page, old_lsn=old_lsn, new_lsn=new_lsn, value=frame.content[0])

    def _redo(self, dirty: dict[int, int]) -> None:
        notes, append, force, flush = self._notes, self.wal.append, self.wal.force, self.pool.flush
        notes.lsns = [lsn for lsn in notes.lsns if lsn < self.wal.end]
        notes.emit("Crash", kept=len(notes.lsns))
        super()._redo(dirty)
        notes.emit("Redone", values=self.values())

        def appending(record: bytes) -> int:
            lsn = append(record)
            self._note(msgspec.msgpack.decode(record, type=Record), lsn)
            return lsn

        def forcing() -> None:
            force()
            notes.emit("Force")

        def flushing(page: int) -> None:
            flush(page)
            notes.emit("Flush", page=page, value=self.read(page, 0, 1)[0])

        vars(self.wal).update(append=appending, force=forcing)
        vars(self.pool).update(flush=flushing)

    def _note(self, record: Record, lsn: int) -> None:
        emit, numbers = self._notes.emit, self._notes.numbers
        match record:
            case Update(transaction, _, page, _, before, _):
                emit("Update", transaction=numbers[transaction], page=page, before=int.from_bytes(before))
            case Compensation(transaction, _, page, _, after):
                emit("Undo", transaction=numbers[transaction], page=page, after=after[0])
            case End(transaction):
                emit("End", transaction=numbers[transaction])
            case _:
                return
        self._notes.lsns.append(lsn)


def trace_recoveries(seed: int) -> bytes:
    """Run a random workload on the pager, and return its trace with one JSON event on each line.

    The workload has up to two concurrent transactions, flushes, checkpoints and power cuts. Some power cuts directly
    follow the previous recovery.
    """
    rng, files, notes = random.Random(f"{seed}/recovery"), MemoryFiles(), _Notes()
    first = Pager(files, _LAYOUT)
    for page in PAGES:
        first.allocate(page)
    first.checkpoint()
    pager, open_ones, count = _Observed(files, notes), dict[int, int](), 0
    for _ in range(STEPS):
        what = rng.choices(("write", "commit", "flush", "checkpoint", "cut"), (8, 2, 3, 1, 2))[0]
        side, page = rng.randrange(2), rng.choice(PAGES)
        other = notes.numbers.get(open_ones.get(1 - side, 0))
        if what == "write" and pager.values()[page - 1] != other:
            if side not in open_ones:
                open_ones[side] = pager.begin()
                notes.numbers[open_ones[side]] = count = count + 1
            pager.write(open_ones[side], page, 0, bytes([notes.numbers[open_ones[side]]]))
        elif what == "commit" and side in open_ones:
            pager.commit(open_ones.pop(side))
        elif what == "flush" and page in pager.pool.dirty:
            pager.pool.flush(page)
        elif what == "checkpoint":
            pager.checkpoint()
            notes.emit("Checkpoint")
        for _ in range(rng.randint(1, 2) if what == "cut" else 0):
            pager.wal.write()
            files, open_ones = files.after_power_cut(rng), {}
            pager = _Observed(files, notes)
    return b"".join(notes.lines)
