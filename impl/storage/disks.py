"""The disks of a node. `DataDisk` runs transactions and queries on one; `DiskSet` routes slots to them.

Each disk has its own engine, writer thread and reader thread, so a slow disk delays only its own slots.

A disk on which a write or fsync has failed has unknown contents, and is out of service until the node restarts. Its
slots are not voted for, read or listed, so to the protocol it is an acceptor that is down. The other disks continue;
when the last one fails, the node stops. A full disk refuses only writes.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.errors import AmberioError, Damaged, DiskFailed, DiskFull, InternalError, NotReady
from impl.model import TOTAL_SLOTS, slot_of
from impl.protocol.placement import place_on_disks
from impl.storage.disk_labels import ConfiguredDisk, DiskEntry, DiskLabel, DiskNumbers, identify
from impl.storage.engine import (
    DISK_GENERATION,
    INCARNATION,
    Batch,
    CorruptPages,
    CorruptRow,
    CorruptRows,
    DiskState,
    Engine,
    FilesRemoved,
    View,
    Waiting,
    as_error,
    unless_corrupt,
)
from impl.storage.layout import replacement
from impl.storage.reserve import Reserve
from impl.storage.threads import DiskThread

T = TypeVar("T")
OnCorrupt = Callable[[str], object]
"""Receives the path of a corrupt row."""
OnRepaired = Callable[["DataDisk", Sequence[str], Waiting], None]
"""Receives the disk, the paths whose registers a rebuild has lost, and by how much the archive backlog shrank."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class StoreOptions:
    """What a store needs to know of its node."""

    node_id: str
    cache_bytes: int
    total_slots: int = TOTAL_SLOTS
    is_only_copy: Callable[[], bool] = lambda: False
    """True while no other node has a replica of any slot. A corrupt row is then lost permanently, and lists omit it."""
    advanced: AdvancedSettings = ADVANCED_DEFAULTS

    def slot_of(self, path: str) -> int:
        return slot_of(path, self.total_slots)


class DataDisk:
    """One disk: its engine, the threads that use it, and whether it is in service."""

    def __init__(
        self, engine: Engine, options: StoreOptions, weight: float = 1.0, reserve: Reserve | None = None
    ) -> None:
        """Take over an open engine; `reserve` is the space kept for deletes. Raises Damaged, InternalError."""
        self.engine = engine
        self.directory = engine.place.parent
        self.weight = weight
        self.reserve = reserve
        try:
            self.state = engine.state()
            """As of the last commit."""
        except AmberioError as error:
            engine.abandon()
            if isinstance(error, CorruptPages):
                raise Damaged(f"{engine.place}: is damaged: {error}; {replacement(self.directory)}") from error
            raise
        self.number = self.label.disk
        """Its number within the node; an empty disk gets one when it joins a `DiskSet`."""
        self.last_event = 0
        """The number of the last committed event. The writer numbers events, so a failed commit leaves no gap."""
        self.last_traced = 0
        """The trace has all events up to this number; the next group commit deletes them."""
        self.is_failed = False
        self.refusal: AmberioError | None = None
        """What every step and query fails with, once the disk has failed or is closed."""
        self._options = options
        self._writer = DiskThread("registers-writer")
        self._reader = DiskThread("registers-reader")
        self._repairing: asyncio.Future[None] | None = None
        self._checkpoint_timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    @property
    def disk_generation(self) -> int:
        """The disk generation of the node as recorded here; 0 on an empty disk."""
        return self.state.number(DISK_GENERATION)

    @property
    def label(self) -> DiskLabel:
        """What the disk records about its identity."""
        number = self.state.number
        is_used = number(INCARNATION) > 0 or self.disk_generation > 0
        return DiskLabel(number("disk"), number("is_finalized") == 1, is_used, self.state.disks)

    def labelling(self, listed: Sequence[DiskEntry], *, is_finalized: bool) -> Batch:
        """The transaction that records which of the listed disks this is."""
        return Batch(numbers={"disk": self.number, "is_finalized": int(is_finalized)}, disks=tuple(listed))

    def write_before_start(self, batch: Batch) -> None:
        """Commit in the calling thread; raises DiskFull, InternalError."""
        unless_corrupt(lambda: self.engine.commit(batch), self._rebuild)
        self.state = self.state.after(batch)

    def start(
        self,
        loop: asyncio.AbstractEventLoop,
        on_corrupt: OnCorrupt,
        on_repaired: OnRepaired,
        on_failed: Callable[["DataDisk"], None],
    ) -> None:
        """Start serving. The callbacks run on the event loop."""
        self._loop = loop
        self._on_corrupt = on_corrupt
        self._on_repaired = on_repaired
        self._on_failed = on_failed
        self._view = self.engine.open_view()

    async def close(self) -> None:
        """Wait for the threads, then close the engine."""
        # a closed engine would fail a late step, and that would count as a failure of the disk
        self.refusal = self.refusal or NotReady("the node is stopping; use another node")
        self._is_closed = True
        self._cancel_checkpoint()
        await self.in_writer(lambda: None)
        self._writer.shutdown()
        await self.in_reader(lambda view: view.close())
        self._reader.shutdown()
        if self.is_failed:
            self.engine.abandon()  # a checkpoint would trust a disk that has failed
        else:
            self.engine.close()

    def abandon(self) -> None:
        """Close without writing anything, as a kill would."""
        self._is_closed = True
        self._cancel_checkpoint()
        self.engine.abandon()

    # -- queries and transactions

    def in_reader(self, query: Callable[[View], T]) -> asyncio.Future[T]:
        """Run a query on the reader's view, which sees the last commit; fails as the engine does."""
        return self._loop.run_in_executor(self._reader, query, self._view)

    def in_writer(self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Run `call` in the writer thread, so between other commits; fails as the engine does."""
        return self._loop.run_in_executor(self._writer, call)

    async def query(self, query: Callable[[View], T]) -> T:
        """`in_reader`, with the error handling of `run`."""
        return await self.run(lambda: self.in_reader(query))

    async def commit(self, change: Callable[[DiskState], Batch]) -> None:
        """Commit the batch that `change` makes of the latest state, as a transaction of its own."""
        try:
            await self.run(lambda: self.in_writer(lambda: self.write(change(self.state))))
        except AmberioError as error:
            self.fail_if_fatal(error)  # unlike a failed read
            raise
        self.plan_checkpoint()  # or the log of an idle node would grow with each counter

    async def run(self, begin: Callable[[], asyncio.Future[T]]) -> T:
        """Await work on the engine; if it hits corrupt pages, repair them and retry once. Raises only AmberioError."""
        if self.refusal is not None:
            raise self.refusal
        try:
            try:
                return await begin()
            except CorruptPages:
                await asyncio.shield(self.repaired())
            return await begin()
        except CorruptRows as error:
            self.report_corrupt(error.rows)
            raise NotReady(f"{error}; they are recovered from other replicas") from error
        except Exception as error:
            raise self.translate(error) from error

    def write(self, batch: Batch, may_use_reserve: Callable[[], bool] = lambda: True) -> float:
        """Commit, in the writer thread; returns the seconds that the sync took."""
        commit_s = unless_corrupt(lambda: self._write_freeing_space(batch, may_use_reserve), self.repair)
        self.state = self.state.after(batch)
        self.last_event += len(batch.events)
        return commit_s

    def _write_freeing_space(self, batch: Batch, may_use_reserve: Callable[[], bool]) -> float:
        """Commit; on a full disk, retry with the space of the log, and then with that of the reserve if allowed."""
        engine = self.engine
        try:
            return engine.commit(batch)
        except DiskFull:
            if self.reserve is None:
                raise
        try:
            engine.free_space()
            return engine.commit(batch)
        except DiskFull:
            if not may_use_reserve():
                raise
        with self.reserve.lent():
            engine.free_space()
            try:
                return engine.commit(batch)
            finally:
                engine.free_space()

    # -- checkpoints

    def plan_checkpoint(self) -> None:
        """After a commit: schedule a checkpoint if the engine asks for one."""
        if self._is_closed:
            return
        in_s = self.engine.checkpoint_in_s(None if self.reserve is None else self.reserve.log_bytes_max)
        if in_s == 0:
            self._checkpoint()
        elif in_s is not None and self._checkpoint_timer is None:
            self._checkpoint_timer = self._loop.call_later(in_s, self._checkpoint)

    def _cancel_checkpoint(self) -> None:
        if self._checkpoint_timer is not None:
            self._checkpoint_timer.cancel()
            self._checkpoint_timer = None

    def _checkpoint(self) -> None:
        self._cancel_checkpoint()
        self.in_writer(self.engine.checkpoint).add_done_callback(self._after_checkpoint)

    def _after_checkpoint(self, made: asyncio.Future[None]) -> None:
        """If a checkpoint has failed, the log is still durable; the next commit tries again."""
        if (cause := made.exception()) is not None:
            error = as_error(cause)
            log.warning("checkpoint failed", error=str(error))
            self.fail_if_fatal(error)

    # -- corruption and failure

    def report_corrupt(self, rows: Sequence[CorruptRow]) -> None:
        """Have these rows rewritten or recovered. If the path of one is corrupt, the disk fails."""
        for row in rows:
            if not row.is_path_right:
                # the original path now seems to have no register, and this replica would vote accordingly
                self.fail(f"the path of a row is corrupt, and now reads {row.path!r}; give the node an empty disk")
                return
            self._on_corrupt(row.path)

    def repaired(self) -> asyncio.Future[None]:
        """Run `repair` in the writer thread; concurrent callers share one run."""
        if self._repairing is None or self._repairing.done():
            self._repairing = self.in_writer(self.repair)
        return self._repairing

    def repair(self) -> None:
        """Rebuild a database with corrupt pages, while nothing else writes, and report what was lost.

        Raises CorruptPages if it is unknown what is missing, DiskFull.
        """
        self._loop.call_soon_threadsafe(self._on_repaired, self, *self._rebuild())

    def _rebuild(self) -> tuple[list[str], Waiting]:
        file = str(self.engine.place)
        log.error("the database has corrupt pages; rebuilding it", file=file)
        try:
            before = self.engine.waiting()
        except CorruptPages:
            before = None  # an index is corrupt, so no row is, or the next line fails
        lost = self.engine.repair(self._options.slot_of, keep=self._options.is_only_copy())
        after = self.engine.waiting()
        with suppress(AmberioError):  # the log has everything; this clears corrupt pages sooner
            self.engine.checkpoint()
        before = before or after
        log.warning("the database was rebuilt", file=file, lost_registers=len(lost))
        return lost, (before[0] - after[0], before[1] - after[1], before[2] - after[2])

    def translate(self, error: BaseException) -> AmberioError:
        """The error to raise to a caller. A disk that cannot be repaired is taken out of service."""
        if isinstance(error, CorruptPages | FilesRemoved):
            self.fail(str(error))
        return as_error(error)

    def fail_if_fatal(self, error: AmberioError) -> None:
        """After a failed fsync the disk's contents are unknown, so nothing may be served from memory any more."""
        if isinstance(error, InternalError):
            self.fail(str(error))

    def fail(self, reason: str) -> None:
        """Take the disk out of service."""
        if not self.is_failed:
            log.critical("the disk failed; it is out of service", file=str(self.engine.place), error=reason)
            self.is_failed = True
            self.refusal = DiskFailed(f"{reason}; it is out of service here, ask another node")
            self._on_failed(self)


class DiskSet(Collector):
    """Which disk holds each slot, and which slots are available. A single disk is a set of one."""

    def __init__(self, disks: Sequence[DataDisk], options: StoreOptions) -> None:
        """Number and label the disks (disk_labels.py); raises ConfigError, DiskFull."""
        self.numbers = _label(options.node_id, disks)
        self.all = tuple(sorted(disks, key=lambda disk: disk.number))
        self.by_number = {disk.number: disk for disk in self.all}
        weights = {entry.disk: entry.weight for entry in self.numbers.listed}
        self.by_slot = tuple(
            self.by_number[number] for number in place_on_disks(options.node_id, weights, options.total_slots)
        )
        self.directories = tuple(disk.directory for disk in self.by_slot)
        """The data directory of each slot."""
        self.behind: frozenset[int] = frozenset().union(*(disk.state.behind for disk in disks))
        """The slots that were lost with a disk and have not caught up: this node does not vote there."""
        self.failed = asyncio.Event()
        """Set once no disk is in service."""
        self._only = disks[0] if len(disks) == 1 else None

    def start(self, loop: asyncio.AbstractEventLoop, on_corrupt: OnCorrupt, on_repaired: OnRepaired) -> None:
        for disk in self.all:
            disk.start(loop, on_corrupt, on_repaired, self._disk_failed)

    def of_path(self, path: str) -> DataDisk:
        return self._only or self.by_slot[slot_of(path, len(self.by_slot))]

    def split(self, items: Iterable[T], path_of: Callable[[T], str]) -> dict[DataDisk, list[T]]:
        """Group items by the disk of their path."""
        by_disk: dict[DataDisk, list[T]] = {}
        for item in items:
            by_disk.setdefault(self.of_path(path_of(item)), []).append(item)
        return by_disk

    async def gather(self, calls: Iterable[Awaitable[T]]) -> list[T]:
        """Await calls to different disks concurrently. A single disk needs no task for that."""
        return [await call for call in calls] if self._only else await asyncio.gather(*calls)

    @property
    def serving(self) -> Sequence[DataDisk]:
        """The disks in service. If there is none, all disks: a call must then fail, rather than succeed on none."""
        return [disk for disk in self.all if not disk.is_failed] or self.all

    @property
    def health(self) -> Mapping[int, bool]:
        """Whether each disk is in service, by disk number."""
        return {disk.number: not disk.is_failed for disk in self.all}

    def is_serving(self, slot: int) -> bool:
        """Is the disk of this slot in service?"""
        return not self.by_slot[slot].is_failed

    def set_behind(self, slots: Collection[int], is_behind: bool) -> None:
        """Publish a change of `behind` that is durable."""
        self.behind = self.behind.union(slots) if is_behind else self.behind.difference(slots)

    def fail(self, numbers: Collection[int], reason: str) -> None:
        """Take these disks out of service, as their contents cannot be relied on."""
        for number in sorted(numbers):
            self.by_number[number].fail(reason)

    def prune_events(self, number: int, disk: int = 1) -> None:
        """The trace has all events of this disk up to this number: its next group commit deletes them."""
        self.by_number[disk].last_traced = number

    def collect(self) -> Iterator[Metric]:
        yield metrics.DISK_UP.by({(str(disk.number),): float(not disk.is_failed) for disk in self.all})
        yield metrics.DISK_SLOTS.by({(str(disk.number),): self.by_slot.count(disk) for disk in self.all})

    def _disk_failed(self, disk: DataDisk) -> None:
        if left := sum(self.health.values()):
            slots = self.by_slot.count(disk)
            log.critical("a disk of this node is out of service", disk=disk.number, slots=slots, disks_left=left)
        else:
            self.failed.set()


def _label(node_id: str, disks: Sequence[DataDisk]) -> DiskNumbers:
    """Write the list of disks to all, then finalize it on each. An empty replacement stays empty until `initialise`."""
    configured = [ConfiguredDisk(disk.directory, disk.weight) for disk in disks]
    numbers = identify(node_id, configured, [disk.label for disk in disks])
    for disk, number in zip(disks, numbers.disks, strict=True):
        disk.number = number
    known = [disk for disk in disks if disk.number not in numbers.fresh]
    for disk in known:
        if (disk.label.disk, disk.label.listed) != (disk.number, numbers.listed) and len(disks) > 1:
            disk.write_before_start(disk.labelling(numbers.listed, is_finalized=disk.label.is_finalized))
    for disk in known:
        if not disk.label.is_finalized:
            disk.write_before_start(disk.labelling(numbers.listed, is_finalized=True))
    return numbers
