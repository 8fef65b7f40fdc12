"""A volume's journal: records 1, 2, 3… in a ring of registers. Spec: Load, Land and ImageAt of Volume.tla.

Record n replaces record n - slots by compare-and-set. So only one record ever gets a number, which is what fences a
former writer, and the journal is trimmed without any deletion. Each record also names the checkpoint that it builds on,
so there is no second register that could disagree with it.
"""

import zlib
from typing import Final

import msgspec

from impl.base.concurrency import each
from impl.base.errors import ChecksumMismatch, Overloaded
from impl.base.model import JOURNALS_START
from impl.components.volumes.log.objects import EMPTY, Backing, Home, Ref, TaggedValue, VolumeObjects
from impl.components.volumes.log.runs import BlockRun, BlockRuns
from impl.components.volumes.log.tree import ExtentMap
from impl.tracing.tracer import SharedTrace

LOADS_MAX: Final = 10


class JournalRecord(msgspec.Struct, frozen=True):
    """One atomic batch of changes, by the writer of `epoch`. `root` is the map of the volume after record `base`."""

    seq: int
    epoch: int
    base: int
    root: Ref
    runs: list[BlockRun] = []


class Journal:
    """A volume as of record `seq`: the map `root`, which is as of record `base`, overlaid with `tail`."""

    def __init__(self, backing: Backing, home: Home, root: Ref = EMPTY) -> None:
        self.home = home
        self.tree = ExtentMap(VolumeObjects(backing, home))
        self.trace = backing.trace.bind(journal=home.journal)
        self._store = backing.store
        self._prefix = f"{JOURNALS_START}{home.journal}/"
        self.seq = self.epoch = self.base = 0
        self.root = root
        self.tail = BlockRuns()
        self._records: list[JournalRecord] = []

    async def last(self) -> JournalRecord:
        """A record that is no older than any that had landed before this call.

        Raises ChecksumMismatch if there is none.
        """
        seq = max([tag async for _, tag in self._store.tags(self._prefix)], default=1)
        record = await self._in_slot_of(seq)
        if record is None:
            raise ChecksumMismatch(f"the journal {self.home.journal} is gone; was its volume deleted?")
        return record

    async def load(self) -> None:
        """Read the volume's latest state. Raises Overloaded if its writer keeps overtaking the reads."""
        for _ in range(LOADS_MAX):
            last = await self.last()
            wanted = range(last.base + 1, last.seq)
            found = await each(self._in_slot_of, wanted)
            records = [record for seq, record in zip(wanted, found, strict=True) if record and record.seq == seq]
            if len(records) == len(wanted):
                self._records = records
                self.rebase(last.base, last.root)
                self._apply(last)
                return
        raise Overloaded(f"records of the journal {self.home.journal} are replaced faster than they can be read")

    async def catch_up(self) -> None:
        """Follow another's writes, at least to all records that had landed before this call."""
        for _ in range(LOADS_MAX):
            record = await self._in_slot_of(self.seq + 1)
            if record is None or record.seq <= self.seq:
                return
            if record.seq > self.seq + 1:
                break
            self._apply(record)
        await self.load()

    async def append(self, record: JournalRecord) -> bool:
        """Make the next record durable at a quorum. False if another record has got its number."""
        replaced = max(record.seq - self.home.layout.slots, 0)
        assert record.seq == self.seq + 1, "records have no gaps"
        assert replaced <= record.base, "a record is replaced only once a checkpoint has its changes"
        value = TaggedValue(record.seq, msgspec.msgpack.encode(record))
        if not await self._store.put(self._slot(record.seq), value, expected=replaced):
            return False
        self._apply(record)
        return True

    async def prepare(self, numbers: range) -> None:
        """Prepare the slots of these future records, so that `append` takes one round trip. Raises AmberioError."""
        await each(self._store.prepare, [self._slot(seq) for seq in numbers])

    def ring(self) -> dict[str, TaggedValue]:
        """Registers, by path, from which this state is loaded and continued. Records before `base` are left empty."""
        numbers = range(max(self.seq - self.home.layout.slots, 0) + 1, self.seq + 1)
        records = {seq: JournalRecord(seq, 0, 0, EMPTY) for seq in numbers} | {one.seq: one for one in self._records}
        return {self._slot(seq): TaggedValue(seq, msgspec.msgpack.encode(records[seq])) for seq in numbers}

    def rebase(self, base: int, root: Ref) -> None:
        """Switch to another checkpoint; the image stays the same."""
        self.base, self.root = base, root
        self._records = [record for record in self._records if record.seq > base]
        self.tail = BlockRuns().overlay(run for record in self._records for run in record.runs)

    def _apply(self, record: JournalRecord) -> None:
        self.trace.emit("Land", epoch=record.epoch, number=record.seq)
        self.seq, self.epoch = record.seq, record.epoch
        self._records.append(record)
        self.tail.overlay(record.runs)
        if record.base > self.base:
            self.rebase(record.base, record.root)

    async def _in_slot_of(self, seq: int) -> JournalRecord | None:
        found = await self._store.get(self._slot(seq))
        return None if found is None else msgspec.msgpack.decode(found.body, type=JournalRecord)

    def _slot(self, seq: int) -> str:
        return f"{self._prefix}{seq % self.home.layout.slots}"


SECTOR_BYTES: Final = 512
BLOCK_BYTES: Final = 4096
SAMPLED_BYTES: Final = 16 * BLOCK_BYTES
KEEP: Final = -1
"""In place of the value of a sector that a request does not touch."""


def sampled(trace: SharedTrace, start: int, end: int, content: bytes = b"") -> list[int]:
    """The value of each sampled sector, if the range has this content; no content means zeros.

    The sectors of Volume.tla are a sample: the first of each of a volume's first blocks, with a checksum as its value.
    """
    if not trace.is_on:
        return []
    return [
        zlib.crc32(content[at - start : at - start + SECTOR_BYTES].rstrip(b"\0")) >> 1 if start <= at < end else KEEP
        for at in range(0, SAMPLED_BYTES, BLOCK_BYTES)
    ]
