"""Access to a node's databases: `DataDisk` runs queries and transactions, and `DiskSet` maps slots to disks.

Each disk has its own engine, writer thread and reader thread, so a slow disk delays only its own slots.

A disk on which a write or an fsync has failed has unknown contents, and is out of service until the node restarts or
the disk is replaced. The node does not vote on, read or list that disk's slots, so the protocol sees an acceptor that
is down. The other disks continue, and the node stops when the last one fails. A full disk refuses only writes. A
database that is mirrored on several disks (multidisk/mirror.py) fails only when its last copy fails.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final, TypeVar

import structlog

from impl.base.background import InProgress
from impl.base.errors import AmberioError, Damaged, DiskFailed, DiskFull, InternalError, NotReady
from impl.base.model import TOTAL_SLOTS, slot_of
from impl.base.signals import Signal
from impl.base.threads import Threads
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.protocol.disks import DiskTable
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
from impl.storage.multidisk.views import AbsentEngine, OwnedView
from impl.storage.reserve import Lender

GRACE_S: Final = 0.5
"""The time for which an operation that bypasses a failed disk may continue once the disk's replacement begins."""
T = TypeVar("T")
OnCorrupt = Callable[[str], object]
"""A callback that receives the path of a corrupt row."""
OnRepaired = Callable[["DataDisk", Sequence[str], Waiting], None]
"""A callback that runs after a database has been rebuilt.

Its arguments are the disk, the paths whose registers were lost, and the amount by which the origin backlog shrank.
"""

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class StoreOptions:
    """The node's settings that its register store needs. `cache_bytes` limits the in-memory register cache."""

    node_id: str
    cache_bytes: int
    total_slots: int = TOTAL_SLOTS
    is_only_copy: Callable[[], bool] = lambda: False
    """A callback that returns true while no other node has a replica of any slot.

    A corrupt row is then lost permanently, so listings omit the row instead of failing.
    """
    advanced: AdvancedSettings = ADVANCED_DEFAULTS

    def slot_of(self, path: str) -> int:
        return slot_of(path, self.total_slots)


class DataDisk:
    """The register database of one disk, with its reader and writer threads and its failure status."""

    def __init__(
        self, engine: Engine, options: StoreOptions, weight: float = 1.0, reserve: Lender | None = None
    ) -> None:
        """Take ownership of an open engine and read its state. The engine is closed if the read fails.

        Args:
            weight: The disk's relative share of the node's slots.
            reserve: The space that deletes may use when the disk is full, or None if no space is reserved.

        Raises:
            Damaged: The stored state is corrupt.
            InternalError: The disk failed.
        """
        self.engine = engine
        self.directory = engine.place.parent
        self.weight = weight
        self.reserve = reserve
        try:
            self.state = engine.state()
            """The disk's counters, floors and other small state as of the last commit."""
        except AmberioError as error:
            engine.abandon()
            if isinstance(error, CorruptPages):
                raise Damaged(f"{engine.place}: is damaged: {error}; {replacement(self.directory)}") from error
            raise
        self.number = self.label.disk
        """The disk's number within the node. An empty disk has 0 until it joins a `DiskSet`."""
        self.last_event = 0
        """The number of the last committed event. The writer numbers events, so a failed commit leaves no gap."""
        self.last_traced = 0
        """The highest event number known to be in the trace file. The next group commit deletes events up to it."""
        self.failure = engine.reason if isinstance(engine, AbsentEngine) else ""
        self.is_failed = bool(self.failure)
        self.in_doubt: set[str] = set()
        """The paths whose Rejoin was in the commit queue when the disk failed, and may be on the disk."""
        self._users = InProgress()
        self._deadlines: dict[asyncio.Timeout, None] = {}
        self.is_being_replaced = False
        """Whether an empty disk is about to replace this disk.

        No operation may bypass the disk meanwhile, because the replacement voids all that the node knows about the
        disk's slots (spec: Lose).
        """
        self.own_slots: frozenset[int] | None = None
        """The slots to which queries are restricted while the database may contain rows of other disks, else None."""
        self._options = options
        self._writer = Threads("registers-writer")
        self._reader = Threads("registers-reader")
        self._repairing: asyncio.Future[None] | None = None
        self._checkpoint_timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    @property
    def refusal(self) -> AmberioError | None:
        """The error with which all steps and queries fail once the disk has failed or is closed, otherwise None.

        It is a new object each time, because the traceback of a shared one would keep the frames of all requests.
        """
        if self.is_failed:
            return _refusal(self.failure)
        # A closed engine would fail a late step, and that would count as a failure of the disk.
        return NotReady("the node is stopping; use another node") if self._is_closed else None

    @property
    def disk_generation(self) -> int:
        """The disk generation of the node as recorded here; 0 on an empty disk."""
        return self.state.number(DISK_GENERATION)

    @property
    def label(self) -> DiskLabel:
        """The disk's recorded identity: its number and the list of its node's disks."""
        number = self.state.number
        is_used = number(INCARNATION) > 0 or self.disk_generation > 0
        return DiskLabel(number("disk"), number("is_finalized") == 1, is_used, self.state.disks)

    def labelling(self, listed: Sequence[DiskEntry], *, is_finalized: bool) -> Batch:
        """Return an uncommitted batch that records this disk's number and the node's list of disks."""
        return Batch(numbers={"disk": self.number, "is_finalized": int(is_finalized)}, disks=tuple(listed))

    def write_before_start(self, batch: Batch) -> None:
        """Commit a batch in the calling thread, for use before `start`. Raises DiskFull or InternalError."""
        unless_corrupt(lambda: self.engine.commit(batch), self._rebuild)
        self.state = self.state.after(batch)

    def start(
        self,
        loop: asyncio.AbstractEventLoop,
        on_corrupt: OnCorrupt,
        on_repaired: OnRepaired,
        on_failed: Callable[["DataDisk"], None],
    ) -> None:
        """Open the reader's view and register the callbacks, which run on the event loop.

        Args:
            on_corrupt: Called with the path of each corrupt row that a query finds.
            on_repaired: Called after the database has been rebuilt.
            on_failed: Called once, when the disk goes out of service.
        """
        self._loop = loop
        self._on_corrupt = on_corrupt
        self._on_repaired = on_repaired
        self._on_failed = on_failed
        self._view = self.engine.open_view()

    async def close(self) -> None:
        """Refuse new work, wait for the reader and writer threads to finish, and close the engine."""
        if self._is_closed:
            return
        self._is_closed = True
        self._cancel_checkpoint()
        await self.in_writer(lambda: None)
        self._writer.shutdown()
        await self.in_reader(lambda view: view.close(), with_foreign=True)
        self._reader.shutdown()
        if self.is_failed:
            self.engine.abandon()  # a checkpoint would trust a disk that has failed
        else:
            self.engine.close()

    def abandon(self) -> None:
        """Close the engine without writing anything, as if the process had been killed."""
        self._is_closed = True
        self._cancel_checkpoint()
        self.engine.abandon()

    # -- queries and transactions

    def in_reader(self, query: Callable[[View], T], *, with_foreign: bool = False) -> asyncio.Future[T]:
        """Run a query in the reader thread, on a view that sees the last commit.

        The future fails with the engine's untranslated errors. Rows of other disks' slots are hidden unless
        `with_foreign` is true.
        """
        return self._loop.run_in_executor(self._reader, query, self._view if with_foreign else self.owned(self._view))

    def owned(self, view: View) -> View:
        """Return a view that shows only those rows of `view` that belong to this disk's slots."""
        return view if self.own_slots is None else OwnedView(view, self.own_slots, self._options.slot_of)

    async def wrap_engine(self, wrap: Callable[[Engine], Engine]) -> None:
        """Replace the engine with `wrap(engine)` between two commits, and reopen the reader's view.

        Raises:
            AmberioError: The disk is out of service, or `wrap` failed.
        """

        def swap() -> None:
            self.engine = wrap(self.engine)

        await self.run(lambda: self.in_writer(swap))
        before, self._view = self._view, self.engine.open_view()
        await self._loop.run_in_executor(self._reader, before.close)

    def in_writer(self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Run `call` in the writer thread, between commits. The future fails with the engine's untranslated errors."""
        return self._loop.run_in_executor(self._writer, call)

    async def query(self, query: Callable[[View], T]) -> T:
        """Run a query in the reader thread and return its result. Errors are handled as described for `run`."""
        return await self.run(lambda: self.in_reader(query))

    async def commit(self, change: Callable[[DiskState], Batch], *, may_use_reserve: bool = True) -> None:
        """Durably commit one batch in a transaction of its own, outside group commit.

        Args:
            change: Builds the batch from the disk's latest state. It runs in the writer thread, possibly twice.
            may_use_reserve: Whether the commit may use the reserved space if the disk is full.

        Raises:
            DiskFull: There is no space, and nothing was written.
            DiskFailed: The disk was already out of service.
            InternalError: The write failed, and the disk is now out of service.
        """
        await self.between_commits(lambda: self.write(change(self.state), lambda: may_use_reserve))

    async def between_commits(self, call: Callable[[], T]) -> T:
        """Run a function that writes to the engine in the writer thread, and return its result.

        Errors are handled as described for `run`. In addition, an InternalError takes the disk out of service.
        """
        try:
            result = await self.run(lambda: self.in_writer(call))
        except AmberioError as error:
            self.fail_if_fatal(error)  # unlike a failed read
            raise
        self.plan_checkpoint()  # or the log of an idle node would grow with each counter
        return result

    async def run(self, begin: Callable[[], asyncio.Future[T]]) -> T:
        """Start an engine operation by calling `begin`, and return the operation's result.

        If the operation finds corrupt pages, the database is repaired and `begin` is called once more. Every failure is
        raised as an AmberioError.

        Raises:
            DiskFailed: The disk is out of service.
            NotReady: The disk is closed, or the operation found corrupt rows, whose recovery has now been requested.
        """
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
        """Commit a batch, update `state`, and return the duration of the sync in seconds.

        Call this method only in the writer thread. If the disk is full, `may_use_reserve` is called to decide whether
        the batch may use the reserved space.
        """
        commit_s = unless_corrupt(lambda: self._write_freeing_space(batch, may_use_reserve), self.repair)
        self.state = self.state.after(batch)
        self.last_event += len(batch.events)
        return commit_s

    def _write_freeing_space(self, batch: Batch, may_use_reserve: Callable[[], bool]) -> float:
        """Commit a batch. On a full disk, retry after freeing the log, and then with the reserve if allowed."""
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
        """Schedule a checkpoint if the engine asks for one. Call this method after each commit."""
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
        """Log a failed checkpoint, and take the disk out of service if the error is fatal.

        After any other error the log is still durable, and the next commit tries the checkpoint again.
        """
        if (cause := made.exception()) is not None:
            error = as_error(cause)
            log.warning("checkpoint failed", error=str(error))
            self.fail_if_fatal(error)

    # -- replacement

    @asynccontextmanager
    async def used(self) -> AsyncIterator[None]:
        """Return a context for an operation that may continue without this disk if the disk fails.

        A replacement of the disk waits for such operations, and cancels them after `GRACE_S`.

        Raises:
            DiskFailed: The operation was cancelled because the disk is being replaced.
        """
        deadline = asyncio.timeout(GRACE_S if self.is_being_replaced else None)
        try:
            with self._users:
                async with deadline:
                    self._deadlines[deadline] = None
                    yield
        except TimeoutError:
            if deadline.expired():
                raise _refusal("it is being replaced") from None
            raise
        finally:
            self._deadlines.pop(deadline, None)

    @asynccontextmanager
    async def being_replaced(self) -> AsyncIterator[None]:
        """Return a context in which the disk can be replaced, because no operation is allowed to bypass it.

        Entering the context waits for the operations inside `used`, which are cancelled after `GRACE_S`.
        """
        self.is_being_replaced = True
        try:
            for deadline in (each for each in self._deadlines if each.when() is None):
                deadline.reschedule(asyncio.get_running_loop().time() + GRACE_S)
            await self._users.idle.wait()
            yield
        finally:
            self.is_being_replaced = False

    # -- corruption and failure

    def report_corrupt(self, rows: Sequence[CorruptRow]) -> None:
        """Request that corrupt rows be rewritten from memory or recovered from other replicas.

        If a row's path is itself corrupt, the disk goes out of service, because the affected register is unknown.
        """
        for row in rows:
            if not row.is_path_right:
                # the original path now seems to have no register, and this replica would vote accordingly
                self.fail(f"the path of a row is corrupt, and now reads {row.path!r}; give the node an empty disk")
                return
            self._on_corrupt(row.path)

    def repaired(self) -> asyncio.Future[None]:
        """Start `repair` in the writer thread and return its future. Concurrent callers share one repair."""
        if self._repairing is None or self._repairing.done():
            self._repairing = self.in_writer(self.repair)
        return self._repairing

    def repair(self) -> None:
        """Rebuild a database with corrupt pages, and report the lost registers to the `on_repaired` callback.

        The call blocks, and nothing else may write meanwhile.

        Raises:
            CorruptPages: The damage makes it impossible to tell which data is missing.
            DiskFull: There is not enough space for the rebuild.
        """
        self._loop.call_soon_threadsafe(self._on_repaired, self, *self._rebuild())

    def _rebuild(self) -> tuple[list[str], Waiting]:
        file = str(self.engine.place)
        log.error("the database has corrupt pages; rebuilding it", file=file)
        try:
            before = self.owned(self.engine).waiting()
        except CorruptPages:
            before = None  # an index is corrupt, so no row is, or the next line fails
        lost = self.engine.repair(self._options.slot_of, keep=self._options.is_only_copy())
        after = self.owned(self.engine).waiting()
        with suppress(AmberioError):  # the log has everything; this clears corrupt pages sooner
            self.engine.checkpoint()
        before = before or after
        log.warning("the database was rebuilt", file=file, lost_registers=len(lost))
        return lost, (before[0] - after[0], before[1] - after[1], before[2] - after[2])

    def translate(self, error: BaseException) -> AmberioError:
        """Convert an engine's error into the AmberioError to raise to a caller.

        CorruptPages and FilesRemoved are treated as irreparable, and also take the disk out of service.
        """
        if isinstance(error, CorruptPages | FilesRemoved):
            self.fail(str(error))
        return as_error(error)

    def fail_if_fatal(self, error: AmberioError) -> None:
        """Take the disk out of service if `error` is an InternalError, such as a failed fsync.

        The disk's contents are unknown after such an error, so its registers must not be served even from memory.
        """
        if isinstance(error, InternalError):
            self.fail(str(error))

    def fail(self, reason: str) -> None:
        """Take the disk out of service."""
        if not self.is_failed:
            log.critical("the disk failed; it is out of service", file=str(self.engine.place), error=reason)
            self.is_failed, self.failure = True, reason
            self._on_failed(self)


class DiskSet:
    """The disks of a node, with the mapping from slots to disks and the availability of each slot.

    A node with a single disk uses this class too.
    """

    def __init__(self, disks: Sequence[DataDisk], options: StoreOptions, table: DiskTable | None = None) -> None:
        """Number the disks, and assign each slot to a disk.

        If a disk table is given, it supplies the numbers and slots, and `disks` must be in its order. Otherwise the
        disks are identified by their labels, which are written if necessary (disk_labels.py).

        Raises:
            ConfigError: The labels do not match the configured disks.
            DiskFull: There is no space for a label.
        """
        if table is None:
            self.numbers = _label(options.node_id, disks)
            weights = {entry.disk: entry.weight for entry in self.numbers.listed}
            slots = place_on_disks(options.node_id, weights, options.total_slots)
        else:
            self.numbers, slots = DiskNumbers(tuple(table.numbers), listed_in(table)), table.slots
            for disk, number in zip(disks, table.numbers, strict=True):
                disk.number, disk.own_slots = number, frozenset() if table.has_foreign_rows else None
        self.changes = 0
        """The number of calls to `assign` so far, by which a query detects that slots moved while it ran."""
        self.assign(disks, slots)
        self.behind: frozenset[int] = frozenset().union(*(disk.state.behind for disk in disks))
        """The slots that were lost with a disk and have not caught up: this node does not vote there."""
        self.failed = asyncio.Event()
        """An event that is set once all disks are out of service."""
        self.disk_failed: Signal[[DataDisk]] = Signal()

    def assign(self, disks: Collection[DataDisk], slots: Sequence[int]) -> None:
        """Replace the set of disks and the routing of slots. `slots[i]` is the number of the disk for slot i."""
        self.all = tuple(sorted(disks, key=lambda disk: disk.number))
        self.by_number = {disk.number: disk for disk in self.all}
        self.by_slot = tuple(self.by_number[number] for number in slots)
        self._only = self.all[0] if len(disks) == 1 else None
        self.changes += 1
        for disk in disks:
            if disk.own_slots is not None:
                disk.own_slots = self.slots_of(disk)

    def slots_of(self, disk: DataDisk) -> frozenset[int]:
        return frozenset(slot for slot, its in enumerate(self.by_slot) if its is disk)

    def start(self, disk: DataDisk, on_corrupt: OnCorrupt, on_repaired: OnRepaired) -> None:
        """Start a disk that belongs to this set or is about to join it, and watch for its failure."""
        disk.start(asyncio.get_running_loop(), on_corrupt, on_repaired, self._disk_failed)

    def of_path(self, path: str) -> DataDisk:
        return self._only or self.by_slot[slot_of(path, len(self.by_slot))]

    def split(self, items: Iterable[T], path_of: Callable[[T], str]) -> dict[DataDisk, list[T]]:
        """Group items by the disk of their path."""
        by_disk: dict[DataDisk, list[T]] = {}
        for item in items:
            by_disk.setdefault(self.of_path(path_of(item)), []).append(item)
        return by_disk

    async def gather(self, calls: Iterable[Awaitable[T]]) -> list[T]:
        """Await calls to different disks concurrently, and return their results in order.

        On a node with one disk, the calls are awaited directly to save the cost of a task.
        """
        return [await call for call in calls] if self._only else await asyncio.gather(*calls)

    @property
    def serving(self) -> Sequence[DataDisk]:
        """The disks that are in service, or all disks if none is.

        The result is never empty, so that an operation on every disk fails instead of succeeding without any effect.
        """
        return [disk for disk in self.all if not disk.is_failed] or self.all

    @property
    def health(self) -> Mapping[int, bool]:
        """Whether each disk is in service, by disk number."""
        return {disk.number: not disk.is_failed for disk in self.all}

    def is_serving(self, slot: int) -> bool:
        """Return whether the disk that holds a slot is in service."""
        return not self.by_slot[slot].is_failed

    def set_behind(self, slots: Collection[int], is_behind: bool) -> None:
        """Add slots to `behind`, the slots that must catch up before voting, or remove them if `is_behind` is false.

        Only memory is updated. The caller must already have made the change durable.
        """
        self.behind = self.behind.union(slots) if is_behind else self.behind.difference(slots)

    def fail(self, numbers: Collection[int], reason: str) -> None:
        """Take these disks out of service, as their contents cannot be relied on."""
        for number in sorted(numbers):
            self.by_number[number].fail(reason)

    def prune_events(self, number: int, disk: int = 1) -> None:
        """Allow a disk's next group commit to delete its stored events up to `number`, which are now in the trace."""
        if disk in self.by_number:
            self.by_number[disk].last_traced = number

    def _disk_failed(self, disk: DataDisk) -> None:
        if left := sum(self.health.values()):
            slots = self.by_slot.count(disk)
            log.critical("a disk of this node is out of service", disk=disk.number, slots=slots, disks_left=left)
        else:
            self.failed.set()
        self.disk_failed.emit(disk)


def listed_in(table: DiskTable) -> tuple[DiskEntry, ...]:
    """Convert the disks of a disk table into the list entries that each database stores."""
    return tuple(DiskEntry(disk.number, table.node_id, disk.weight, disk.generation) for disk in table.disks)


def _refusal(reason: str) -> DiskFailed:
    return DiskFailed(f"a disk of this node is out of service ({reason}); ask another node")


def _label(node_id: str, disks: Sequence[DataDisk]) -> DiskNumbers:
    """Identify the disks, write the list of disks to all of them, and then mark each label as finalized.

    An empty replacement disk is not written to until `NodeRecords.initialise`.
    """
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
