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
    """An atomic batch of changes to a volume (`runs`), which the writer of `epoch` appended as record `seq`.

    The record also names its checkpoint: `root` is the volume's extent map after the record `base`.
    """

    seq: int
    epoch: int
    base: int
    root: Ref
    runs: list[BlockRun] = []


class Journal:
    """Reads and appends a volume's journal of writes, and holds the volume's state as of the record `seq`.

    That state is the extent map `root`, a checkpoint as of the record `base`, overlaid with `tail`, the changes of all
    later records. Call `load` to read the state.
    """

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
        """Return the latest record, which is at least as new as any record that was stored before this call.

        Raises ChecksumMismatch if the journal has no records, as after the deletion of its volume.
        """
        seq = max([tag async for _, tag in self._store.tags(self._prefix)], default=1)
        record = await self._in_slot_of(seq)
        if record is None:
            raise ChecksumMismatch(f"the journal {self.home.journal} is gone; was its volume deleted?")
        return record

    async def load(self) -> None:
        """Load the volume's latest checkpoint and all later records into this object.

        Raises Overloaded if the volume's writer keeps replacing records faster than they can be read.
        """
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
        """Apply the records that the volume's writer has added, including all that were stored before this call."""
        for _ in range(LOADS_MAX):
            record = await self._in_slot_of(self.seq + 1)
            if record is None or record.seq <= self.seq:
                return
            if record.seq > self.seq + 1:
                break
            self._apply(record)
        await self.load()

    async def append(self, record: JournalRecord) -> bool:
        """Store the next record durably at a quorum, apply it to this object, and return True.

        Returns False if another writer has already stored a record with that number.
        """
        replaced = max(record.seq - self.home.layout.slots, 0)
        assert record.seq == self.seq + 1, "records have no gaps"
        assert replaced <= record.base, "a record is replaced only once a checkpoint has its changes"
        value = TaggedValue(record.seq, msgspec.msgpack.encode(record))
        if not await self._store.put(self._slot(record.seq), value, expected=replaced):
            return False
        self._apply(record)
        return True

    async def prepare(self, numbers: range) -> None:
        """Prepare the registers of the records with these numbers, so that each `append` takes only one round trip.

        Raises AmberioError if the cluster is unavailable.
        """
        await each(self._store.prepare, [self._slot(seq) for seq in numbers])

    def ring(self) -> dict[str, TaggedValue]:
        """Return the values of the journal's registers, by path, from which this state can be loaded and continued.

        Records up to `base` are returned empty, because the checkpoint contains their changes.
        """
        numbers = range(max(self.seq - self.home.layout.slots, 0) + 1, self.seq + 1)
        records = {seq: JournalRecord(seq, 0, 0, EMPTY) for seq in numbers} | {one.seq: one for one in self._records}
        return {self._slot(seq): TaggedValue(seq, msgspec.msgpack.encode(records[seq])) for seq in numbers}

    def rebase(self, base: int, root: Ref) -> None:
        """Adopt the extent map `root` as the checkpoint after the record `base`. The volume's content is unchanged."""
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
"""The value in a trace event for a sampled sector that the request does not touch."""


def sampled(trace: SharedTrace, start: int, end: int, content: bytes = b"") -> list[int]:
    """Return, for a trace event, a checksum of each sampled sector if the bytes [start, end) hold `content`.

    The sectors of Volume.tla are a sample: the first sector of each of a volume's first 16 blocks. A sector outside the
    range has the value KEEP. Empty `content` means zeros. The result is empty if tracing is off.
    """
    if not trace.is_on:
        return []
    return [
        zlib.crc32(content[at - start : at - start + SECTOR_BYTES].rstrip(b"\0")) >> 1 if start <= at < end else KEEP
        for at in range(0, SAMPLED_BYTES, BLOCK_BYTES)
    ]
