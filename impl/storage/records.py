"""The durable records that belong to a whole node. They are written to all disks, because any disk may be lost.

- The *disk generation* starts at 1, and increases each time that an empty disk replaces a lost one
  (impl/node/startup/bootstrap.py determines it). 0 means uninitialised. An acceptor on an empty disk has forgotten what
  it promised and accepted, so the lost slots are recorded as *behind*, and do not vote until they have caught up.
- The *incarnation* numbers the node's starts. It is one more than the highest that any disk has recorded or that has a
  trace. The events on a disk belong to the last start that the disk recorded. If the node crashes while recording a
  start, the events on the remaining disks therefore belong to a trace that is already complete.
- The *cluster version* (impl/protocol/upgrade.py) is the highest on any disk, or the oldest that this release supports
  if that is higher. Startup writes it to all disks.
- The *cluster token* is the random part of the cluster's id (impl/node/startup/bootstrap.py). It is written with the
  incarnation, so every disk that has recorded a start has it. Disks from before release 1.5 have the token 0.
- *Ballot rounds* are reserved in blocks, above the rounds recorded on any disk. One durable record suffices, because
  startup reads all disks, and `disk_labels.py` detects an empty disk, whose predecessor may have had the only record.
  For the same reason, a start with a missing disk begins a new disk generation (impl/node/startup/opening.py).
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
import structlog

from impl.base.errors import AmberioError, ConfigError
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
"""The number of incarnation numbers that are set aside for the starts within one disk generation."""
FIRST_SIGNING_VERSION: Final = 3
CLUSTER_TOKEN: Final = "cluster token"
UNSIGNED_PAST: Final = "unsigned past"
"""The counter that is 1 on disks which have served a cluster version before FIRST_SIGNING_VERSION."""

log = structlog.get_logger(__name__)


class NodeRecords:
    """A node's durable disk generation, incarnation, cluster version, reserved ballot rounds and counters.

    The synchronous methods that write block the caller, and may be called only before `Store.start`.
    """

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
        self.has_unsigned_past = any(_has_unsigned_past(disk.state) for disk in disks.all)
        """Whether the disks have served a release before 1.1, which may have shipped unsigned labels to origins."""
        self._cluster_token = _cluster_token(disks)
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
        """Whether every disk in service has recorded a disk generation, so that none is empty."""
        return all(disk.disk_generation for disk in self._disks.all if not disk.is_failed)

    def is_lost(self, slot: int) -> bool:
        """Return whether a slot's disk is in service but empty. The result is meaningful only before `initialise`."""
        return self._disks.is_serving(slot) and not self._disks.by_slot[slot].disk_generation

    def initialise(self, disk_generation: int, behind: Collection[int]) -> None:
        """Record a new disk generation on all disks, and mark the slots in `behind` as having to catch up.

        A crash may leave only some disks written. If a disk is then still empty, the next start begins another disk
        generation. Otherwise the next start completes this one.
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
        """Whether an initialised disk has recorded a start. Only then do the disks show the cluster version."""
        return any(disk.disk_generation and disk.state.number(INCARNATION) for disk in self._disks.serving)

    @property
    def cluster_token(self) -> int | None:
        """The random part of the cluster's id, or None if no disk has recorded a start."""
        return self._cluster_token if self._begun or self.has_served else None

    @property
    def is_restored(self) -> bool:
        """Whether the current disk generation began with a restore of the whole cluster from backups."""
        return all(disk.state.is_restored for disk in self._disks.serving)

    @property
    def is_backfilled(self) -> bool:
        """Whether all disks in service record that the versions of all shipped heads are also shipped or queued."""
        return all(disk.state.number(BACKFILLED) for disk in self._disks.serving)

    def record_restore(self, disk_generation: int) -> None:
        """Begin a new disk generation that keeps the disks' data, after the cluster was restored from backups.

        The disks' watermarks restart, and the stored watermarks and disk generations of other nodes are erased. If a
        crash interrupts the call, it must be repeated.
        """
        for disk in self._disks.serving:
            numbers = reset_watermarks(disk.state, disk_generation)
            numbers |= {DISK_GENERATION: disk_generation, RESTORED: disk_generation}
            disk.write_before_start(Batch(numbers=numbers, disk_generations={}))
        self.disk_generation = disk_generation

    def events_left(self) -> Iterator[tuple[int, list[tuple[int, bytes]]]]:
        """Yield the trace events that the previous incarnation committed, but may not have written to its trace.

        Yields:
            A disk's number, and its events as pairs of an event number and a line of JSON.

        Raises:
            ConfigError: A database is damaged.
        """
        for disk in self._disks.serving:
            if disk.state.number(INCARNATION) == self.last_incarnation:
                yield disk.number, disk.engine.events()

    def earlier_events(self) -> Iterator[tuple[int, int, list[tuple[int, bytes]]]]:
        """Yield the stored trace events of each disk that missed the node's previous start.

        Yields:
            A disk's number, the last incarnation that it recorded, and its events as pairs of a number and JSON.
        """
        for disk in self._disks.serving:
            if 0 < (incarnation := disk.state.number(INCARNATION)) < self.last_incarnation:
                yield disk.number, incarnation, disk.engine.events()

    def begin(self, version: int = OLDEST, traced: Collection[int] = (), cluster_token: int = 0) -> None:
        """Record a new incarnation on each disk, and delete the stored trace events in the same transaction.

        The trace of the previous incarnation must have been completed first, from `events_left`.

        Args:
            version: The cluster version, as far as startup has determined it.
            traced: The incarnations for which the node has trace files. The new incarnation is above those in its disk
                generation. The files may be the only record of earlier starts: a spare that loses its disk repeats the
                first disk generation, because no other node has known it.
            cluster_token: The random part of the cluster's id, unless the disks have it already.
        """
        taken = (each for each in traced if each // INCARNATIONS == self.incarnation // INCARNATIONS)
        incarnation = max(self.incarnation, 1 + max(taken, default=0))
        self.version, self.prepared_version = max(self.version, version), max(self.prepared_version, version)
        versioned = self.version_batch()
        numbers = {**versioned.numbers, INCARNATION: incarnation} | (
            {UNSIGNED_PAST: 1} if self.has_unsigned_past else {}
        )
        self._cluster_token = self._cluster_token or cluster_token
        if self._cluster_token:
            numbers[CLUSTER_TOKEN] = self._cluster_token
        for disk in self._disks.serving:
            disk.write_before_start(Batch(prune=ALL_EVENTS, numbers=numbers, version=versioned.version))
        self._begun = incarnation

    def first_batch(self, disk_generation: int, behind: frozenset[int]) -> Batch:
        """Return the batch that initialises an empty disk which joins a running node.

        `behind` contains the slots that were lost and must catch up before they vote.
        """
        state = self._disks.serving[0].state
        numbers = {key: value for key, value in state.numbers.items() if not key.startswith(OF_MIRROR)}
        numbers |= {DISK_GENERATION: disk_generation, WATERMARK: first_watermark(disk_generation)}
        numbers |= {BACKFILLED: 1, PROMISED: 0, ROUNDS: self._rounds}
        version = self.prepared_version
        return Batch(numbers=numbers, disk_generations=self.disk_generations, behind=behind, version=version)

    async def share(self, listed: Sequence[DiskEntry], disk_generation: int = 0) -> None:
        """Write the list of disks, the reserved ballot rounds and other nodes' disk generations to each disk.

        Call this method before a disk leaves, because that disk may hold the only copy of these records. If
        `disk_generation` is given, the node's next start is in that disk generation or a later one.
        """

        def change(disk: DataDisk, state: DiskState) -> Batch:
            label = disk.labelling(listed, is_finalized=True)
            latest = {ROUNDS: self._rounds, DISK_GENERATION: disk_generation}
            numbers = {**label.numbers, **{key: max(value, state.number(key)) for key, value in latest.items()}}
            others = highest((state.disk_generations, self.disk_generations))
            return msgspec.structs.replace(label, numbers=numbers, disk_generations=others)

        await self._disks.gather(disk.commit(partial(change, disk)) for disk in self._disks.serving)

    def version_batch(self) -> Batch:
        """Return a batch that brings a disk up to the node's cluster version and storage format."""
        return _versioned(self.prepared_version, self.version)

    @property
    def disk_version(self) -> int:
        """The latest cluster version whose format a disk in service has committed."""
        return max((disk.state.version for disk in self._disks.serving), default=self.prepared_version)

    async def raise_version(self, *, prepared: int, entered: int) -> None:
        """Durably advance the storage format and the recorded cluster version on all disks in service.

        Args:
            prepared: The cluster version whose format the disks are to have.
            entered: The cluster version that the node has entered, which is at most `prepared`.
        """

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
        """Return the highest value that any disk in service has for a counter, or 0 if the counter was never set."""

        async def read(disk: DataDisk) -> int:
            return await disk.query(lambda _: disk.state.number(key))

        return max(await self._disks.gather(map(read, self._disks.serving)))

    async def set_counter(self, key: str, value: int) -> None:
        """Durably store the value of a counter on all disks in service."""
        await self._disks.gather(disk.commit(lambda _: Batch(numbers={key: value})) for disk in self._disks.serving)

    async def reserve_rounds(self, count: int) -> int:
        """Reserve `count` consecutive ballot rounds that the node has never reserved before, and return the first.

        The reservation is durable on at least one disk. If all disks fail to record it, the first error is raised.
        """
        first = self._rounds + 1
        self._rounds += count  # before the commit: what a failure leaves unused is skipped
        errors = await self._disks.gather(_record_rounds(disk, first + count - 1) for disk in self._disks.all)
        if None not in errors:
            raise next(error for error in errors if error is not None)
        return first


def next_incarnation(last: int, disk_generation: int) -> int:
    """Return the number for a node's next start, given the last recorded number and the disk generation.

    The incarnations of disk generation n are above (n - 1) * 2**20. Without this offset, the first start on an empty
    disk would be incarnation 1 again. Incarnations must be unique, because they name traces and reads, and other nodes
    use them to distinguish old reports about this node from new ones.
    """
    return 1 + max(last, (max(disk_generation, FIRST) - FIRST) * INCARNATIONS)


def _cluster_token(disks: DiskSet) -> int:
    """Return the cluster token that the disks have recorded, or 0. Raises ConfigError if they differ in it."""
    found = {token: disk.directory for disk in disks.all if (token := disk.state.number(CLUSTER_TOKEN))}
    if len(found) > 1:
        raise ConfigError(f"{' and '.join(map(str, found.values()))} are disks of different clusters; check the mounts")
    return max(found, default=0)


def _has_unsigned_past(state: DiskState) -> bool:
    has_served_earlier = state.number(INCARNATION) and state.number(CLUSTER_VERSION) < FIRST_SIGNING_VERSION
    return bool(has_served_earlier or state.number(UNSIGNED_PAST))


def _versioned(prepared: int, entered: int) -> Batch:
    return Batch(version=prepared, numbers={CLUSTER_VERSION: entered})


async def _record_rounds(disk: DataDisk, last: int) -> AmberioError | None:
    try:
        await disk.commit(lambda state: Batch(numbers={ROUNDS: max(last, state.number(ROUNDS))}))
    except AmberioError as error:
        log.warning("reserved ballot rounds could not be recorded on a disk", disk=disk.number, reason=str(error))
        return error
    return None
