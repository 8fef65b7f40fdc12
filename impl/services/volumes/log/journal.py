"""A volume's journal: records 1, 2, 3… in a ring of registers. Spec: Load, Land and ImageAt of Volume.tla.

Record n replaces record n - slots by compare-and-set. So only one record ever gets a number, which is what fences a
former writer, and the journal is trimmed without any deletion. Each record also names the checkpoint that it builds on,
so there is no second register that could disagree with it.
"""

from typing import Final

import msgspec

from impl.errors import ChecksumMismatch, Overloaded
from impl.model import VOLUMES_START
from impl.services.volumes.log.objects import EMPTY, Backing, Home, Objects, Ref
from impl.services.volumes.log.runs import Run, Runs
from impl.services.volumes.log.store import Found, each
from impl.services.volumes.log.tree import Tree

JOURNALS_START: Final = VOLUMES_START + "j/"
LOADS_MAX: Final = 10


class Record(msgspec.Struct, frozen=True):
    """One atomic batch of changes, by the writer of `epoch`. `root` is the map of the volume after record `base`."""

    seq: int
    epoch: int
    base: int
    root: Ref
    runs: list[Run] = []


class Journal:
    """A volume as of record `seq`: the map `root`, which is as of record `base`, overlaid with `tail`."""

    def __init__(self, backing: Backing, home: Home, root: Ref = EMPTY) -> None:
        self.home = home
        self.tree = Tree(Objects(backing, home))
        self.trace = backing.trace.of(home.journal)
        self._store = backing.store
        self._prefix = f"{JOURNALS_START}{home.journal}/"
        self.seq = self.epoch = self.base = 0
        self.root = root
        self.tail = Runs()
        self._records: list[Record] = []

    async def last(self) -> Record:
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

    async def append(self, record: Record) -> bool:
        """Make the next record durable at a quorum. False if another record has got its number."""
        replaced = max(record.seq - self.home.layout.slots, 0)
        assert record.seq == self.seq + 1, "records have no gaps"
        assert replaced <= record.base, "a record is replaced only once a checkpoint has its changes"
        value = Found(record.seq, msgspec.msgpack.encode(record))
        if not await self._store.put(self._slot(record.seq), value, expected=replaced):
            return False
        self._apply(record)
        return True

    def rebase(self, base: int, root: Ref) -> None:
        """Switch to another checkpoint; the image stays the same."""
        self.base, self.root = base, root
        self._records = [record for record in self._records if record.seq > base]
        self.tail = Runs().overlay(run for record in self._records for run in record.runs)

    def _apply(self, record: Record) -> None:
        self.trace.emit("Land", epoch=record.epoch, number=record.seq)
        self.seq, self.epoch = record.seq, record.epoch
        self._records.append(record)
        self.tail.overlay(record.runs)
        if record.base > self.base:
            self.rebase(record.base, record.root)

    async def _in_slot_of(self, seq: int) -> Record | None:
        found = await self._store.get(self._slot(seq))
        return None if found is None else msgspec.msgpack.decode(found.body, type=Record)

    def _slot(self, seq: int) -> str:
        return f"{self._prefix}{seq % self.home.layout.slots}"
