"""Reads and updates of a node's registers. Steps are decided on the event loop, and made durable by group commit.

The loop holds the newest state of each path that has uncommitted steps, and a bounded cache of recently used registers,
so most steps are decided without a disk read. The writer of each disk commits the steps that were queued while it was
busy with one fsync. The loop then *publishes* the group in order: it writes the events to the trace and responds to the
callers. No state is visible before it is on disk. If a commit fails, every step decided on top of it fails too.

While slots are handed over from one disk to another, the steps of both disks wait undecided (`paused`).

A path is never both *cold* (being fetched by a reader thread) and *in flight* (having uncommitted steps), so a step
cannot overtake a read. The engine stores the rows (`engine.py`), and the protocol's rules are in
`impl/protocol/acceptor.py`.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import TypeVar

import structlog
from msgspec.structs import replace
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.errors import AmberioError, DiskFailed, InternalError, Overloaded, RegisterLost, as_ours
from impl.base.model import NO_BALLOT, UNPROMISED, Register, Rows
from impl.base.signals import Signal
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep, raised_floor, raised_floors
from impl.storage.commits import GroupCommits
from impl.storage.digests import SlotDigests
from impl.storage.disks import DataDisk, DiskSet, StoreOptions
from impl.storage.engine import (
    PROMISED,
    STAMPED,
    Batch,
    CorruptPages,
    CorruptRow,
    CorruptRows,
    DiskState,
    Waiting,
    unless_corrupt,
)
from impl.storage.register_cache import Backlog, RegisterCache
from impl.storage.steps import Committed, Decide, OnCommitted, OnRead, PendingStep, Recover, encode_event, into, notify
from impl.storage.watermarks import StoredWatermarks
from impl.tracing.tracer import Tracer

T = TypeVar("T")
log = structlog.get_logger(__name__)


class _Flight:
    """The jobs of one path between decision and publication.

    `newest` is None if further steps must wait in `after`, because a job has failed or raises the floor.
    """

    __slots__ = ("after", "jobs", "newest", "readers")

    def __init__(self, newest: Register) -> None:
        self.newest: Register | None = newest
        self.jobs = 0
        self.readers: list[OnRead] = []
        self.after: list[Callable[[], None]] = []


class Registers(Collector):
    """The interface for reading and durably updating a node's local register of a single path.

    Reads return only *published* state, which is state whose commit has completed. Use the class on the event loop
    only.
    """

    def __init__(self, disks: DiskSet, watermarks: StoredWatermarks, options: StoreOptions) -> None:
        self._advanced = options.advanced
        self.digests = SlotDigests(disks)
        self.backlog = Backlog()
        self._followers: list[Callable[[str, Register, Register], None]] = []
        self._disks = disks
        self._watermarks = watermarks
        self._slot_of = options.slot_of
        # for each slot in which something was forgotten: the register of a path without a row
        self._floors = {
            at: of for disk in disks.all for at, of in disk.state.floors.items() if disks.by_slot[at] is disk
        }
        self._cache = RegisterCache(options.cache_bytes)
        self._in_flight: dict[str, _Flight] = {}
        # registers whose rows are corrupt: this node does not vote on them until they are recovered (spec: Rejoin)
        self._lost: dict[str, RegisterLost] = {}
        self._register_lost: Signal[[str]] = Signal()
        # each disk has its own queues, so that a slow one delays only its own slots
        self._commits: dict[DataDisk, GroupCommits] = {}
        self._cold: dict[DataDisk, dict[str, list[OnRead]]] = {}
        self._to_fetch: dict[DataDisk, list[str]] = {}
        self._rewriting: dict[DataDisk, asyncio.Task[None]] = {}
        self._commit_times = metrics.COMMIT_SECONDS.series()
        self._steps = 0
        self._corrupt_rows = 0
        self._paused: Collection[DataDisk] = ()
        self._held: dict[str, list[Callable[[], None]]] = {}
        self._held_count = self._users = 0
        self._resumed, self._unused = asyncio.Event(), asyncio.Event()

    def start(self, loop: asyncio.AbstractEventLoop, tracer: Tracer) -> None:
        """Set the event loop and the tracer. Call `attach` for each disk afterwards."""
        self._loop = loop
        self._tracer = tracer

    def attach(self, disk: DataDisk) -> None:
        """Begin serving the slots of a started disk, and load its backlog totals and slot digests."""
        if not disk.is_failed:
            self.backlog.stamp = max(self.backlog.stamp, disk.state.number(STAMPED))
            self.backlog.load(*unless_corrupt(disk.owned(disk.engine).waiting, disk.repair))
            unless_corrupt(partial(self.digests.compute, self._loop, disk), disk.repair)
        self._cold[disk] = {}
        self._commits[disk] = GroupCommits(
            self._loop,
            disk,
            self._watermarks,
            self._tracer,
            publish=self._publish,
            refuse=self._refuse,
            advanced=self._advanced,
        )

    def follow(self, follower: Callable[[str, Register, Register], None]) -> None:
        """Register a callback that receives the path, the old register and the new register of each durable step.

        The callback must not raise an exception.
        """
        self._followers.append(follower)

    async def drain(self, disk: DataDisk) -> None:
        """Stop the background work on a disk, and wait until its queues are empty."""
        if disk in self._rewriting:
            self._rewriting[disk].cancel()
        await self.digests.close(disk)
        cold, commits = self._cold[disk], self._commits[disk]
        while cold or commits.jobs:  # a step that waits for a cold read is queued only when that arrives
            await commits.idle()
            if cold:
                await self._cold_read(next(iter(cold.values())))

    @property
    def queued(self) -> tuple[int, int]:
        """The number of steps in the commit queues of all disks, and the total bytes of their inline bodies."""
        queues = self._commits.values()
        return sum(queue.jobs for queue in queues), sum(queue.size_bytes for queue in queues)

    def collect(self) -> Iterator[Metric]:
        yield metrics.COMMIT_SECONDS.by({(): self._commit_times})
        yield metrics.STEPS.of(self._steps)
        yield metrics.CORRUPT_ROWS.of(self._corrupt_rows)
        jobs, size_bytes = self.queued
        yield metrics.STEPS_QUEUED.of(jobs)
        yield metrics.STEPS_QUEUED_BYTES.of(size_bytes)
        entries, cache_bytes = self._cache.size
        yield metrics.CACHE_REGISTERS.of(entries)
        yield metrics.CACHE_BYTES.of(cache_bytes)

    # -- reads

    def cached(self, path: str) -> Register | None:
        """Return the committed register of a path from memory, or None if it is not cached or its disk has failed."""
        return None if self._disks.of_path(path).is_failed else self._cache.get(path)

    def is_changing(self, path: str) -> bool:
        """Return whether a step of a path is waiting to be committed, or is held back by `paused`."""
        return path in self._in_flight or path in self._held

    def changing(self) -> list[str]:
        """Return the paths with unpublished steps, whose results a query of the disks may already show."""
        return list(self._in_flight)

    async def await_published(self, disk: DataDisk, prefix: str, rows: Rows) -> None:
        """Wait until single-path reads see every change in `rows`, the result of scanning a disk for `prefix`.

        The wait is needed because a reader thread can see a commit before the event loop does.
        """
        await self._commits[disk].await_published(prefix, rows)

    async def read(self, path: str) -> Register:
        """Return this node's committed register for a path, and tell the tracer that the path is in use.

        A path without a row has the floor of its slot, or UNPROMISED if nothing was ever promised.

        Raises:
            RegisterLost: The row is corrupt, and has not been recovered yet.
            DiskFailed: The path's disk is out of service.
            Overloaded: Too many reads are queued for the disk.
        """
        return await self.inspect(path, lambda register: register)

    async def read_or_bypass(self, path: str) -> Register:
        """Return the committed register of a path as `read` does, or UNPROMISED if the path's disk has failed.

        The node then acts as if it were not a replica of the path. Trace events that depend on the result must be
        emitted inside the context `used`.

        Raises:
            DiskFailed: The failed disk is being replaced.
        """
        disk = self._disks.of_path(path)
        try:
            return await self.read(path)
        except (DiskFailed, InternalError):
            if disk.is_being_replaced or not disk.is_failed:
                raise
            self._tracer.touch_without_disk(path)
            return UNPROMISED

    def refuse_if_in_doubt(self, path: str) -> None:
        """Raise DiskFailed if a failed disk may have a Rejoin of this path that was never published.

        Such a step takes effect if the next start finds it. The spec allows that step only with the node's newest
        ballot, so the node must not use another ballot for the path until it restarts or the disk is replaced.
        """
        disk = self._disks.of_path(path)
        if disk.is_failed and (path in disk.in_doubt or path in self._in_flight):
            raise DiskFailed(f"a disk of this node failed while {path!r} was written to it; ask another node")

    def used(self, path: str) -> AbstractAsyncContextManager[None]:
        """Return a context for an operation that may continue if the disk of `path` fails.

        If that disk is replaced meanwhile, the operation ends with DiskFailed after a grace period (`DataDisk.used`).
        """
        return self._disks.of_path(path).used()

    async def inspect(self, path: str, see: Callable[[Register], T]) -> T:
        """Call `see` with the committed register of a path, and return the result of the call.

        The register is guaranteed to be current while `see` runs, whereas another step may be published before a caller
        of `read` resumes. The errors are those of `read` and `see`.
        """
        register = self.cached(path)
        if register is not None:
            self._tracer.touch(path, register)
            return see(register)
        seen: asyncio.Future[T] = self._loop.create_future()

        def arrived(found: Register | AmberioError) -> None:
            if seen.done():
                return  # the caller has given up
            if isinstance(found, AmberioError):
                seen.set_exception(found)
                return
            self._tracer.touch(path, found)
            try:
                seen.set_result(see(found))
            except Exception as error:
                seen.set_exception(error)

        self.read_then(path, arrived)
        return await seen

    def read_then(self, path: str, found: OnRead) -> None:
        """Call `found` with the committed register of a path or with an error, either immediately or later.

        Unlike `read`, this method does not tell the tracer that the path is in use.
        """
        disk = self._disks.of_path(path)
        if disk.refusal is not None:
            found(disk.refusal)
            return
        register = self._cache.get(path)
        if register is not None:
            found(register)
        elif (flight := self._in_flight.get(path)) is not None:
            flight.readers.append(found)
        elif (lost := self._lost.get(path)) is not None:
            found(lost)
        else:
            self._read_cold(disk, path, found)

    def _read_cold(self, disk: DataDisk, path: str, found: OnRead) -> None:
        cold = self._cold[disk]
        if path in cold:
            cold[path].append(found)
            return
        if len(cold) >= self._advanced.read_queue_max:
            found(Overloaded(f"{len(cold)} reads are already queued for the disk; slow down"))
            return
        cold[path] = [found]
        if disk not in self._to_fetch:
            self._loop.call_soon(self._fetch_together, disk)
        self._to_fetch.setdefault(disk, []).append(path)

    def _fetch_together(self, disk: DataDisk) -> None:
        """Fetch all paths requested in one loop iteration together, because a thread switch costs more than a query."""
        paths = self._to_fetch.pop(disk)

        def arrived(read: asyncio.Future[dict[str, Register]]) -> None:
            for path in paths:
                if read.exception() is None:
                    self._arrived(disk, path, partial(read.result().get, path), may_repair=True)
                else:  # one bad row or page must not fail the others
                    self._fetch(disk, path, may_repair=True)

        disk.in_reader(lambda view: view.read_all(paths)).add_done_callback(arrived)

    def _fetch(self, disk: DataDisk, path: str, may_repair: bool) -> None:
        read = disk.in_reader(lambda view: view.read_all([path]).get(path))
        read.add_done_callback(lambda done: self._arrived(disk, path, done.result, may_repair))

    def _arrived(self, disk: DataDisk, path: str, read: Callable[[], Register | None], may_repair: bool) -> None:
        register: Register | AmberioError
        try:
            register = read() or self._without_row(path)
            self._cache.put(path, register)
        except CorruptRows as error:
            register = self._lose(disk, path, error.rows[0])
        except Exception as error:
            if may_repair and isinstance(error, CorruptPages):
                disk.repaired().add_done_callback(lambda _: self._fetch(disk, path, may_repair=False))
                return
            register = disk.translate(error)
        for found in self._cold[disk].pop(path):
            notify(found, register)

    # -- steps

    async def apply(self, path: str, slot: int, decide: Decide, recover: Recover | None = None) -> Committed:
        """Apply one acceptor step to a register, and return once the step and its trace event are durable.

        Args:
            decide: Returns the step, given the newest register including uncommitted steps. It may be called again if
                the disk is full.
            recover: Used instead of `decide` if the row is corrupt. It receives an upper bound on the promised rounds.

        Raises:
            RegisterLost: The row is corrupt, and `recover` is None or does not take a step.
            Overloaded: Too many steps or reads are queued for the disk.
            DiskFull: There is no space, and nothing was written.
            DiskFailed: The disk is out of service.
            InternalError: The commit failed, and the step may or may not be on disk.
        """
        waiting: asyncio.Future[Committed | AmberioError] = self._loop.create_future()
        self.apply_then(path, slot, decide, into(waiting), recover)
        committed = await waiting
        if isinstance(committed, AmberioError):
            raise committed
        return committed

    def apply_then(
        self, path: str, slot: int, decide: Decide, done: OnCommitted, recover: Recover | None = None
    ) -> None:
        """Start one acceptor step as `apply` does, but report the outcome to a callback.

        `done` is called exactly once, possibly before this method returns, with the durable result or with an error.
        """
        disk = self._disks.by_slot[slot]
        if disk.refusal is not None:
            done(disk.refusal)
            return
        if self._commits[disk].is_full:
            done(Overloaded(f"{self._commits[disk].jobs} writes are already queued for the disk; slow down"))
            return
        flight = self._in_flight.get(path)
        if flight is None:
            self.read_then(path, lambda found: self._decide(path, slot, found, decide, done, recover))
        elif flight.newest is None:
            flight.after.append(lambda: self.apply_then(path, slot, decide, done, recover))
        else:
            self._decide(path, slot, flight.newest, decide, done, recover)

    async def await_steps(self) -> None:
        """Wait until all steps that were begun so far are durable, or have failed."""
        await self._until_resumed()
        with self._unpaused():
            for disk in self._disks.serving:
                await self._await_steps(disk)

    async def _await_steps(self, disk: DataDisk) -> None:
        # a step that is not taken waits behind those of its path
        for path in (*self._cold[disk], *self._flights(disk)):
            while path in self._cold[disk] or path in self._in_flight:
                with suppress(RegisterLost):  # the steps ahead have failed, except one that recovers the register
                    await self.apply(path, self._slot_of(path), lambda register: AcceptorStep(register, False, None))
                    break

    def _flights(self, disk: DataDisk) -> dict[str, _Flight]:
        return {path: flight for path, flight in self._in_flight.items() if self._disks.of_path(path) is disk}

    def _decide(
        self,
        path: str,
        slot: int,
        found: Register | AmberioError,
        decide: Decide,
        done: OnCommitted,
        recover: Recover | None = None,
    ) -> None:
        if isinstance(found, AmberioError) and not (isinstance(found, RegisterLost) and recover):
            done(found)
            return
        if self._paused and self._disks.by_slot[slot] in self._paused:
            self._hold(path, done, partial(self.apply_then, path, slot, decide, done, recover))
            return
        flight = self._in_flight.get(path)
        if flight is not None and flight.newest is not found:
            # another step was decided while this one waited for a cold read
            self.apply_then(path, slot, decide, done, recover)
            return
        if isinstance(found, RegisterLost) and recover:
            step = recover(found.promised_round)
            if not step.taken:
                done(found)
                return
            self._tracer.touch(path, None)
            self._begin(PendingStep(path, slot, UNPROMISED, step, done))
            return
        assert isinstance(found, Register)
        try:
            step = decide(found)
        except Exception as error:
            log.exception("a step could not be decided", path=path)
            done(as_ours(error))
            return
        # before the commit, as what is not written out by then may be lost, and the step's own event is not
        self._tracer.touch(path, found)
        if not step.taken and flight is None:
            event_id = self._tracer.emit(step.event) if step.event is not None else ""
            done(Committed(found, found, False, event_id))
            return
        self._begin(PendingStep(path, slot, found, step, done, decide))

    def _begin(self, job: PendingStep) -> None:
        """Queue a step for the disk."""
        step, flight = job.step, self._in_flight.get(job.path)
        if step.taken and step.event is not None and self._tracer.traces(job.path):
            job.encoded = encode_event(step.event)
        if flight is None:
            flight = self._in_flight[job.path] = _Flight(step.register)
        flight.newest = step.register
        if job.raises_floor:  # Floor is not a durable event, so it must be traced before the next step is committed
            flight.newest = None
        flight.jobs += 1
        self._commits[self._disks.by_slot[job.slot]].add(job)

    def _publish(self, disk: DataDisk, group: list[PendingStep], commit_s: float) -> None:
        """Make a durable group of steps visible in order: trace the events, update memory and notify the callers."""
        self._steps += len(group)
        self._commit_times.add(commit_s)
        for job in group:
            step = job.step
            event_id = ""
            if job.number:
                event_id = self._tracer.emit_durable(job.encoded, job.number, disk.number)
            elif step.event is not None:
                event_id = self._tracer.emit(step.event)
            if job.raises_floor:
                self._trace_floor(job.path, step.register)
            if step.forgets and step.register.promised:
                floor = self._floors.get(job.slot, UNPROMISED)
                self._floors[job.slot] = raised_floor(floor, step.register)
            if step.taken:
                self._lost.pop(job.path, None)
                self.digests.change(job.path, job.slot, job.found.accepted, step.register.accepted)
                self.backlog.change(job.found, step.register)
            for follower in self._followers if step.taken else ():
                follower(job.path, job.found, step.register)
            if step.taken:
                self._cache.put(job.path, step.register)
            self._finish(disk, job, step.register)
            notify(job.done, Committed(job.found, step.register, step.taken, event_id))

    def _refuse(self, disk: DataDisk, lost: list[PendingStep], error: AmberioError, tries_again: bool) -> None:
        """Report an error to the jobs of a failed commit, and to all jobs that were queued behind them.

        If `tries_again` is true, the jobs that may use a full disk's reserve are instead decided again, ahead of later
        steps.
        """
        for flight in self._flights(disk).values():
            flight.newest = None
        if disk.is_failed:
            disk.in_doubt.update(job.path for job in lost if isinstance(job.step.event, events.Rejoin))
        refused = []
        again: dict[str, list[Callable[[], None]]] = {}
        for job in lost:
            if tries_again and job.decide is not None and job.may_use_reserve:
                retry = partial(self.apply_then, job.path, job.slot, job.decide, job.done)
                again.setdefault(job.path, []).append(retry)
            else:
                refused.append(job)
        for path, retries in again.items():  # ahead of the steps that have come since
            self._in_flight[path].after[:0] = retries
        for job in refused:  # before a step that came later is answered
            notify(job.done, error)
        for job in lost:
            self._finish(disk, job, None)

    def _finish(self, disk: DataDisk, job: PendingStep, published: Register | None) -> None:
        self._commits[disk].left(job)
        flight = self._in_flight[job.path]
        flight.jobs -= 1
        if flight.jobs == 0:
            del self._in_flight[job.path]
        if published is not None and flight.readers:
            readers, flight.readers = flight.readers, []
            for found in readers:
                notify(found, published)
        if flight.jobs == 0:
            for found in flight.readers:
                self.read_then(job.path, found)
            for again in flight.after:
                again()

    # -- floors (spec: Floor)

    def floors(self, slots: Collection[int]) -> list[tuple[int, Register]]:
        """Return a pair of the slot and its floor for each of the given slots that has a floor.

        A floor is the register that stands for every path without a row. It preserves the highest promise and
        generation of the slot's collected paths.
        """
        return [(slot, self._floors[slot]) for slot in slots if slot in self._floors]

    async def raise_floors(self, floors: Mapping[int, Register]) -> None:
        """Durably raise the floors of slots that move to this node to at least the given floors, keyed by slot.

        On return, all steps that were decided with the old floors have finished.
        """
        await self._until_resumed()
        with self._unpaused():
            for disk, own in self._by_disk(floors).items():
                await disk.commit(partial(_raising, own))
                self._publish_floors(own)
                await self._await_steps(disk)

    async def caught_up(self, floors: Mapping[int, Register], back: events.Back) -> None:
        """Durably record that slots have caught up after a disk loss, so that the node votes on them again.

        The floors and the event are part of the same transaction, so a crash never leaves a slot that seems complete
        but has too low a floor.

        Args:
            floors: The floor of each such slot. It must cover all that the node may have promised for any path there.
            back: The trace event to record.
        """
        for disk, own in self._by_disk(floors).items():
            await self._caught_up(disk, own, back if own == floors else replace(back, slots=tuple(sorted(own))))

    async def _caught_up(self, disk: DataDisk, floors: Mapping[int, Register], back: events.Back) -> None:
        await self._commits[disk].idle()  # what was decided without these floors comes first
        numbered: list[tuple[int, bytes]] = []

        def change(state: DiskState) -> Batch:
            numbered[:] = [(disk.last_event + 1, encode_event(back))] if self._tracer.enabled else []
            return replace(_raising(floors, state), behind=state.behind.difference(floors), events=numbered)

        self._tracer.flush()
        await disk.commit(change)
        for number, encoded in numbered:
            self._tracer.emit_durable(encoded, number, disk.number)
        self._publish_floors(floors)
        self._disks.set_behind(floors, False)

    def _by_disk(self, floors: Mapping[int, Register]) -> dict[DataDisk, dict[int, Register]]:
        by_disk: dict[DataDisk, dict[int, Register]] = {}
        for slot, floor in floors.items():
            by_disk.setdefault(self._disks.by_slot[slot], {})[slot] = floor
        return by_disk

    def _publish_floors(self, floors: Mapping[int, Register]) -> None:
        self._floors |= raised_floors(self._floors, floors.items())
        self._cache.drop(lambda path: self._slot_of(path) in floors)  # what has no row is found again, with the floor

    def _without_row(self, path: str) -> Register:
        """Return the register of a path that has no row: the floor of its slot, or UNPROMISED.

        The use of a floor is traced, because the floor results from steps on other paths.
        """
        floor = self._floors.get(self._slot_of(path), UNPROMISED) if self._floors else UNPROMISED
        if floor.promised:
            self._trace_floor(path, floor)
        return floor

    def _trace_floor(self, path: str, floor: Register) -> None:
        generation = floor.head.generation if floor.head else 0
        self._tracer.emit(events.Floor(path=path, ballot=floor.promised, generation=generation))

    # -- changes of the disks (impl/node/disks)

    @asynccontextmanager
    async def paused(self, disks: Collection[DataDisk]) -> AsyncIterator[None]:
        """Return a context in which no register or floor on the given disks changes.

        Entering waits for queued commits. Reads continue, and new steps are held back until the context ends.
        """
        while self._users or self._paused:
            await (self._resumed if self._paused else self._unused).wait()
        self._paused = disks
        self._resumed.clear()
        try:
            for disk in disks:
                await self._commits[disk].idle()
            yield
        finally:
            held, self._held, self._held_count, self._paused = self._held, {}, 0, ()
            self._resumed.set()
            for retries in held.values():
                for retry in retries:
                    retry()

    async def hand_over(self, source: DataDisk, target: DataDisk, slots: Collection[int]) -> None:
        """Route slots from the disk `source` to the disk `target`, which must already have their rows and floors.

        Call this method inside `paused` for both disks.
        """
        disks, cold = self._disks, self._cold[source]
        disks.assign(disks.all, [target.number if at in slots else its.number for at, its in enumerate(disks.by_slot)])
        self.digests.move(self._loop, source, target, slots)
        # a read of the source that ended after the next step would put an old register into the cache
        for path in [path for path in cold if self._slot_of(path) in slots]:
            if path in cold:
                await self._cold_read(cold[path])

    def forget(self, disk: DataDisk) -> None:
        """Discard the in-memory registers and floors of a closed disk that an empty disk is replacing."""
        slots = self._disks.slots_of(disk)
        self._cache.drop(lambda path: self._slot_of(path) in slots)
        self._floors = {slot: floor for slot, floor in self._floors.items() if slot not in slots}
        self._lost = {path: lost for path, lost in self._lost.items() if self._slot_of(path) not in slots}

    async def count_backlog(self) -> None:
        """Recompute the totals of the origin backlog from the disks in service, pausing their steps meanwhile."""
        disks = self._disks.serving
        async with self.paused(disks):
            self.backlog.reset(await self._disks.gather(disk.query(lambda view: view.waiting()) for disk in disks))

    def _hold(self, path: str, done: OnCommitted, retry: Callable[[], None]) -> None:
        if self._held_count >= self._advanced.commit_queue_max:
            done(Overloaded(f"{self._held_count} writes already wait for a change of the disks; slow down"))
            return
        self._held_count += 1
        self._held.setdefault(path, []).append(retry)

    async def _until_resumed(self) -> None:
        while self._paused:
            await self._resumed.wait()

    @contextmanager
    def _unpaused(self) -> Iterator[None]:
        """Return a context during which `paused` cannot be entered."""
        self._users += 1
        self._unused.clear()
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._unused.set()

    async def _cold_read(self, waiting: list[OnRead]) -> None:
        arrived: asyncio.Future[Register | AmberioError] = self._loop.create_future()
        waiting.append(into(arrived))
        await arrived

    # -- corrupt rows

    def report_lost(self, on_lost: Callable[[str], None]) -> None:
        """Subscribe `on_lost` to the paths whose registers are lost to corruption, including those already found."""
        self._register_lost.subscribe(on_lost)
        for path in self._lost:  # found while the node started
            on_lost(path)

    def rewrite(self, path: str) -> asyncio.Future[Committed | AmberioError]:
        """Start overwriting a corrupt row with the register in memory, and return a future of the result or error.

        If the register is not in memory, reading the corrupt row marks the register as lost and starts its recovery.
        """
        done: asyncio.Future[Committed | AmberioError] = self._loop.create_future()
        self.apply_then(path, self._slot_of(path), lambda register: AcceptorStep(register, True, None), into(done))
        return done

    def after_repair(self, disk: DataDisk, lost: Sequence[str], no_longer_waiting: Waiting) -> None:
        """Start restoring the registers that a database rebuild has lost, and correct the backlog and the digests.

        Args:
            lost: The paths of the lost registers.
            no_longer_waiting: The amount by which the rebuild reduced the disk's origin backlog.
        """
        earlier = self._rewriting.get(disk)

        async def rewrite_all() -> None:
            if earlier is not None:
                await earlier
            # far fewer than may wait for the disk
            batch = max(1, min(self._advanced.read_queue_max, self._advanced.commit_queue_max) // 8)
            for first in range(0, len(lost), batch):
                await asyncio.gather(*map(self.rewrite, lost[first : first + batch]))
            await self._commits[disk].idle()
            self.digests.compute(self._loop, disk)

        self.backlog.lose(*no_longer_waiting)
        self._rewriting[disk] = self._loop.create_task(rewrite_all())

    def _lose(self, disk: DataDisk, path: str, row: CorruptRow) -> RegisterLost:
        """Mark a register as lost: remove its row from the totals, and request its recovery."""
        log.error("a row is corrupt; it is recovered from other replicas", path=path, disk=disk.number)
        self._corrupt_rows += 1
        lost = self._lost[path] = RegisterLost(path, disk.state.number(PROMISED))
        self.digests.change(path, self._slot_of(path), row.accepted, NO_BALLOT)
        self.backlog.forget(row.unshipped_bytes, row.is_quarantined)
        self._loop.call_soon(self._register_lost.emit, path)
        return lost


def _raising(floors: Mapping[int, Register], state: DiskState) -> Batch:
    return Batch(floors=raised_floors(state.floors, floors.items()))
