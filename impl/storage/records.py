"""What belongs to a node rather than to a slot. It is written to all disks, as any one of them may be lost.

- The *disk generation* is 1 at first, and rises each time an empty disk replaces a lost one
  (impl/node/startup/bootstrap.py determines it); 0 means uninitialised. On an empty disk an acceptor has forgotten what
  it promised and accepted. So the lost slots are recorded as *behind*, and cast no votes until they have caught up.
- The *incarnation* is one more than the highest that any disk has recorded, or that has a trace. Each disk's events are
  those of the last start that it recorded. So after a crash before all disks had recorded a start, the events on the
  others belong to a trace that is already complete.
- The *cluster version* (impl/protocol/upgrade.py) is the highest on any disk, and a start gives it to all.
- *Ballot rounds* are reserved in blocks, above those on any disk. One durable record suffices, as a start reads all
  disks, and `disk_labels.py` detects an empty one, which may have had the only record. A start without one of the disks
  begins a disk generation for the same reason (impl/node/startup/opening.py).
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
import structlog

from impl.base.errors import AmberioError
from impl.protocol.upgrade import OLDEST
from impl.storage.disk_labels import DiskEntry, renewed
from impl.storage.disks import DataDisk, DiskSet
from impl.storage.engine import (
    ALL_EVENTS,
    BACKFILLED,
    CLUSTER_VERSION,
    DISK_GENERATION,
    INCARNATION,
    PROMISED,
    RESTORED,
    ROUNDS,
    WATERMARK,
    Batch,
    DiskState,
)
from impl.storage.multidisk.mirror import OF_MIRROR
from impl.storage.watermarks import first_watermark, highest, reset_watermarks

FIRST: Final = 1
INCARNATIONS: Final = 2**20
"""How many starts within one disk generation have distinct numbers."""

log = structlog.get_logger(__name__)


class NodeRecords:
    """The node's own records. The methods that write and are not coroutines block, and precede `Store.start`."""

    def __init__(self, disks: DiskSet) -> None:
        self._disks = disks
        self.disk_generation = max(disk.disk_generation for disk in disks.all)
        self.disk_generations: Mapping[str, int] = highest(disk.state.disk_generations for disk in disks.all)
        """The latest known disk generation of each other node."""
        self.last_incarnation = max(disk.state.number(INCARNATION) for disk in disks.all)
        """The highest incarnation that a disk had recorded before this start."""
        self.version = max(OLDEST, *(disk.state.number(CLUSTER_VERSION) for disk in disks.all))
        """The cluster version that the node has entered."""
        self.prepared_version = max(disk.state.version for disk in disks.all)
        """The cluster version whose format the disks have; never below `version`."""
        self._begun = 0
        self._rounds = max(disk.state.number(ROUNDS) for disk in disks.all)
        for disk in disks.all:
            if 0 < disk.disk_generation < self.disk_generation:  # a crash came before all disks had recorded it
                disk.write_before_start(Batch(numbers={DISK_GENERATION: self.disk_generation}))

    @property
    def incarnation(self) -> int:
        """The number of this start; no other start of the node has it."""
        return self._begun or next_incarnation(self.last_incarnation, self.disk_generation)

    @property
    def is_initialised(self) -> bool:
        """Has every disk recorded a disk generation?"""
        return all(disk.disk_generation for disk in self._disks.all if not disk.is_failed)

    def is_lost(self, slot: int) -> bool:
        """Is the disk of this slot empty? For an uninitialised node."""
        return self._disks.is_serving(slot) and not self._disks.by_slot[slot].disk_generation

    def initialise(self, disk_generation: int, behind: Collection[int]) -> None:
        """Begin this disk generation, with the slots in `behind` recorded as lost.

        After a crash between two disks, either one is still empty, and the node begins yet another generation, or the
        next start completes this one.
        """
        for disk in self._disks.serving:
            label = disk.labelling(renewed(self._disks.numbers), is_finalized=True)
            numbers = {**label.numbers, DISK_GENERATION: disk_generation}
            if not disk.disk_generation:  # a disk with data keeps its watermark, which may yet reveal a rollback
                numbers[WATERMARK] = first_watermark(disk_generation)
                numbers[BACKFILLED] = 1
            lost = disk.state.behind.union(slot for slot in behind if self._disks.by_slot[slot] is disk)
            disk.write_before_start(msgspec.structs.replace(label, numbers=numbers, behind=lost))
        self.disk_generation = disk_generation
        self._disks.set_behind(behind, True)

    @property
    def has_served(self) -> bool:
        """Does a disk with data record a start? Only then do the disks show the cluster version."""
        return any(disk.disk_generation and disk.state.number(INCARNATION) for disk in self._disks.serving)

    @property
    def is_restored(self) -> bool:
        """Did this disk generation begin with a restore of the whole cluster?"""
        return all(disk.state.is_restored for disk in self._disks.serving)

    @property
    def is_backfilled(self) -> bool:
        """Is BACKFILLED set on all disks that serve?"""
        return all(disk.state.number(BACKFILLED) for disk in self._disks.serving)

    def record_restore(self, disk_generation: int) -> None:
        """Begin this disk generation with the data on the disks. After a crash between two disks, call it again."""
        for disk in self._disks.serving:
            numbers = reset_watermarks(disk.state, disk_generation)
            numbers |= {DISK_GENERATION: disk_generation, RESTORED: disk_generation}
            disk.write_before_start(Batch(numbers=numbers, disk_generations={}))
        self.disk_generation = disk_generation

    def events_left(self) -> Iterator[tuple[int, list[tuple[int, bytes]]]]:
        """The numbered events that the last incarnation committed and may not have traced, by disk number.

        Raises ConfigError if a database is damaged.
        """
        for disk in self._disks.serving:
            if disk.state.number(INCARNATION) == self.last_incarnation:
                yield disk.number, disk.engine.events()

    def earlier_events(self) -> Iterator[tuple[int, int, list[tuple[int, bytes]]]]:
        """The same for the disks that have missed a start: each one's number, its last incarnation, and its events."""
        for disk in self._disks.serving:
            if 0 < (incarnation := disk.state.number(INCARNATION)) < self.last_incarnation:
                yield disk.number, incarnation, disk.engine.events()

    def begin(self, version: int = OLDEST, traced: Collection[int] = ()) -> None:
        """Record this start and, in the same transaction, delete the events of the last, whose trace is complete.

        `version` is the cluster version, as far as the start has found it out. `traced` are the incarnations of which
        the node has traces, and this start follows those of its disk generation. They may be the only record of earlier
        starts: a spare that loses its disk repeats the first disk generation, because no other node has known it.
        """
        taken = (each for each in traced if each // INCARNATIONS == self.incarnation // INCARNATIONS)
        incarnation = max(self.incarnation, 1 + max(taken, default=0))
        self.version, self.prepared_version = max(self.version, version), max(self.prepared_version, version)
        versioned = self.version_batch()
        numbers = {**versioned.numbers, INCARNATION: incarnation}
        for disk in self._disks.serving:
            disk.write_before_start(Batch(prune=ALL_EVENTS, numbers=numbers, version=versioned.version))
        self._begun = incarnation

    def first_batch(self, disk_generation: int, behind: frozenset[int]) -> Batch:
        """The first transaction of a disk that joins while the node serves, with the slots in `behind` as lost."""
        state = self._disks.serving[0].state
        numbers = {key: value for key, value in state.numbers.items() if not key.startswith(OF_MIRROR)}
        numbers |= {DISK_GENERATION: disk_generation, WATERMARK: first_watermark(disk_generation)}
        numbers |= {BACKFILLED: 1, PROMISED: 0, ROUNDS: self._rounds}
        version = self.prepared_version
        return Batch(numbers=numbers, disk_generations=self.disk_generations, behind=behind, version=version)

    async def share(self, listed: Sequence[DiskEntry], disk_generation: int = 0) -> None:
        """Give each disk this list of disks, and what another may be the only one to record; before that one leaves.

        With a `disk_generation`, the next start is in that one, at least.
        """

        def change(disk: DataDisk, state: DiskState) -> Batch:
            label = disk.labelling(listed, is_finalized=True)
            latest = {ROUNDS: self._rounds, DISK_GENERATION: disk_generation}
            numbers = {**label.numbers, **{key: max(value, state.number(key)) for key, value in latest.items()}}
            others = highest((state.disk_generations, self.disk_generations))
            return msgspec.structs.replace(label, numbers=numbers, disk_generations=others)

        await self._disks.gather(disk.commit(partial(change, disk)) for disk in self._disks.serving)

    def version_batch(self) -> Batch:
        """The transaction that gives a disk the node's cluster version, and its format."""
        return _versioned(self.prepared_version, self.version)

    @property
    def disk_version(self) -> int:
        """The latest cluster version whose format a disk in service has committed."""
        return max((disk.state.version for disk in self._disks.serving), default=self.prepared_version)

    async def raise_version(self, *, prepared: int, entered: int) -> None:
        """Give all disks the format of one cluster version, and record that the node has entered it, or an earlier."""

        def change(state: DiskState) -> Batch:
            return _versioned(prepared, max(entered, state.number(CLUSTER_VERSION)))

        await self._disks.gather(disk.commit(change) for disk in self._disks.serving)
        self.version, self.prepared_version = max(self.version, entered), max(self.prepared_version, prepared)

    async def learn(self, node: str, disk_generation: int) -> None:
        """Record that another node has reached this disk generation, unless a later one is known."""
        learned = {node: disk_generation}

        def change(state: DiskState) -> Batch:
            return Batch(disk_generations=highest((state.disk_generations, learned)))

        await self._disks.gather(disk.commit(change) for disk in self._disks.serving)
        self.disk_generations = highest((self.disk_generations, learned))

    async def counter(self, key: str) -> int:
        """The value stored with `set_counter`; 0 if there is none."""

        async def read(disk: DataDisk) -> int:
            return await disk.query(lambda _: disk.state.number(key))

        return max(await self._disks.gather(map(read, self._disks.serving)))

    async def set_counter(self, key: str, value: int) -> None:
        """Store a number durably."""
        await self._disks.gather(disk.commit(lambda _: Batch(numbers={key: value})) for disk in self._disks.serving)

    async def reserve_rounds(self, count: int) -> int:
        """The first of `count` ballot rounds that were never reserved before; durable on at least one disk."""
        first = self._rounds + 1
        self._rounds += count  # before the commit: what a failure leaves unused is skipped
        errors = await self._disks.gather(_record_rounds(disk, first + count - 1) for disk in self._disks.all)
        if None not in errors:
            raise next(error for error in errors if error is not None)
        return first


def next_incarnation(last: int, disk_generation: int) -> int:
    """The incarnation after the last one recorded, in this disk generation.

    Those of generation n begin at (n - 1) * 2**20. An empty disk has no record of earlier starts, so without this its
    first start would be incarnation 1 again. Traces and reads are named by incarnation, and other nodes use it to
    distinguish old reports about this node from new ones.
    """
    return 1 + max(last, (max(disk_generation, FIRST) - FIRST) * INCARNATIONS)


def _versioned(prepared: int, entered: int) -> Batch:
    return Batch(version=prepared, numbers={CLUSTER_VERSION: entered} if entered > OLDEST else {})


async def _record_rounds(disk: DataDisk, last: int) -> AmberioError | None:
    try:
        await disk.commit(lambda state: Batch(numbers={ROUNDS: max(last, state.number(ROUNDS))}))
    except AmberioError as error:
        log.warning("reserved ballot rounds could not be recorded on a disk", disk=disk.number, reason=str(error))
        return error
    return None
