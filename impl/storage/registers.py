"""Every register of this node: steps are decided on the event loop, and one writer makes them durable by group commit.

The loop has the newest state of each path in flight, and a bounded cache of those used last, so most steps are decided
without the disk. One writer thread takes everything queued while it was busy, and commits it with one fsync.
The loop then publishes the whole group in order: events go to the trace, answers to the callers. No state is visible
before it is on disk. If a commit fails, so does every step decided on top of it.

A path is cold (a reader thread fetches it), in flight, or neither; never both, so a read cannot be overtaken. Rows are
the engine's (`engine.py`); the rules are in `impl/protocol/acceptor.py`.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, TypeVar

import structlog

from impl.errors import AmberioError, InternalError, Overloaded, RegisterLost, as_ours
from impl.model import NO_BALLOT, UNPROMISED, Register
from impl.protocol import events
from impl.protocol.acceptor import Step
from impl.storage import marks
from impl.storage.backlog import Backlog
from impl.storage.cache import Cache
from impl.storage.commits import GroupCommits
from impl.storage.digests import SlotDigests
from impl.storage.engine import CorruptPages, CorruptRow, CorruptRows, Engine
from impl.storage.floors import raised_floor
from impl.storage.interface import Rising
from impl.storage.metrics import StoreMetrics
from impl.storage.queries import Queries
from impl.storage.steps import Committed, Decide, Done, Found, Job, Recover, answer, encode_event, into
from impl.storage.workers import Change
from impl.trace import Tracer

READS_MAX: Final = 8192
"""The most cold paths that may wait for the reader thread."""

T = TypeVar("T")
log = structlog.get_logger(__name__)


class _Flight:
    """The jobs of one path between decision and publication. `newest` is None once one of them has failed."""

    __slots__ = ("after", "jobs", "newest", "readers")

    def __init__(self, newest: Register) -> None:
        self.newest: Register | None = newest
        self.jobs = 0
        self.readers: list[Found] = []
        self.after: list[Callable[[], None]] = []


class Acceptors(Queries):
    """The acceptors of one disk: the part of `interface.Store` that reads and changes single registers."""

    def __init__(
        self,
        engine: Engine,
        cache_bytes: int,
        *,
        is_tiered: Callable[[str], bool],
        slot_of: Callable[[str], int],
    ) -> None:
        super().__init__(engine, slot_of)
        self.metrics = StoreMetrics(self)
        self.digests = SlotDigests()
        self.backlog = Backlog(is_tiered)
        # for each slot in which something was forgotten: the register of a path without a row
        self._floors: dict[int, Register] = {}
        self._cache = Cache(cache_bytes)
        self._in_flight: dict[str, _Flight] = {}
        self._cold: dict[str, list[Found]] = {}
        self._to_fetch: list[str] = []
        # registers whose rows have rotted: this node does not vote on them until they are recovered (spec: Rejoin)
        self._lost: dict[str, RegisterLost] = {}
        self._on_lost: Callable[[str], None] = lambda path: None
        self._commits = GroupCommits(self._publish, self._refuse, self._stop_if_unknowable)
        self._rising: Rising | None = None
        self._has_committed = False
        self._tracer: Tracer

    def raise_marks(self, rising: Rising) -> None:
        self._rising = rising

    async def keep_marks(self, known: Mapping[str, int]) -> None:
        rises = self._has_committed and self._rising is not None and self._rising.is_due(self.disk)
        if not rises and known == self.known_marks:
            return
        own, known = self.mark + rises, dict(known)
        self._has_committed &= not rises  # before the commit, as others may follow at once
        try:
            await self._ask_writer(lambda state: marks.keep_marks(state, own, known))
        except AmberioError:
            self._has_committed |= rises
            raise
        self.mark, self.known_marks = max(self.mark, own), known
        if rises and self._rising is not None:
            self._rising.has_risen(self.disk)

    async def _ask_writer(self, change: Change) -> None:
        await super()._ask_writer(change)
        self._commits.plan_checkpoint()  # or the log of an idle node would grow with each counter

    @property
    def queued(self) -> tuple[int, int]:
        """Jobs and bytes between decision and publication."""
        return self._commits.jobs, self._commits.size_bytes

    @property
    def cache_size(self) -> tuple[int, int]:
        """Cached registers, and their bytes."""
        return self._cache.size

    def cached(self, path: str) -> Register | None:
        return self._cache.get(path) if self._broken is None else None

    def is_changing(self, path: str) -> bool:
        return path in self._in_flight

    def floors(self, slots: Collection[int]) -> list[tuple[int, Register]]:
        return [(slot, self._floors[slot]) for slot in slots if slot in self._floors]

    async def read(self, path: str) -> Register:
        return await self.look(path, lambda register: register)

    async def look(self, path: str, see: Callable[[Register], T]) -> T:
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

    def read_then(self, path: str, found: Found) -> None:
        if self._refusal is not None:
            found(self._refusal)
            return
        register = self._cache.get(path)
        if register is not None:
            found(register)
        elif (flight := self._in_flight.get(path)) is not None:
            flight.readers.append(found)
        elif (lost := self._lost.get(path)) is not None:
            found(lost)
        else:
            self._read_cold(path, found)

    async def apply(self, path: str, slot: int, decide: Decide, recover: Recover | None = None) -> Committed:
        waiting: asyncio.Future[Committed | AmberioError] = self._loop.create_future()
        self.apply_then(path, slot, decide, into(waiting), recover)
        committed = await waiting
        if isinstance(committed, AmberioError):
            raise committed
        return committed

    def apply_then(self, path: str, slot: int, decide: Decide, done: Done, recover: Recover | None = None) -> None:
        if self._refusal is not None:
            done(self._refusal)
            return
        if self._commits.is_full:
            done(Overloaded(f"{self._commits.jobs} writes wait for the disk already; slow down"))
            return
        flight = self._in_flight.get(path)
        if flight is None:
            self.read_then(path, lambda found: self._decide(path, slot, found, decide, done, recover))
        elif flight.newest is None:
            flight.after.append(lambda: self.apply_then(path, slot, decide, done, recover))
        else:
            self._decide(path, slot, flight.newest, decide, done, recover)

    def _decide(
        self,
        path: str,
        slot: int,
        found: Register | AmberioError,
        decide: Decide,
        done: Done,
        recover: Recover | None = None,
    ) -> None:
        if isinstance(found, AmberioError) and not (isinstance(found, RegisterLost) and recover):
            done(found)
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
            self._begin(Job(path, slot, UNPROMISED, step, done))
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
        self._begin(Job(path, slot, found, step, done, decide))

    def _begin(self, job: Job) -> None:
        """Queue a step for the disk."""
        step, flight = job.step, self._in_flight.get(job.path)
        if step.taken and step.event is not None and self._tracer.enabled:
            job.encoded = encode_event(step.event)
        if flight is None:
            flight = self._in_flight[job.path] = _Flight(step.register)
        flight.newest = step.register
        flight.jobs += 1
        self._commits.add(job)

    def _before_commit(self) -> None:
        self._tracer.flush()
        rises = self._rising is not None and self._rising.is_due(self.disk)
        self._commits.mark = self.mark + 1 if rises else 0

    def _publish(self, group: list[Job], commit_s: float) -> None:
        """The group is on disk: in order, write its events to the trace and answer its callers."""
        self.metrics.committed(len(group), commit_s)
        if any(job.step.taken for job in group):
            self._has_committed = not self._commits.mark
            if self._rising is not None and self._commits.mark:
                self.mark = max(self.mark, self._commits.mark)
                self._rising.has_risen(self.disk)
        for job in group:
            step = job.step
            event_id = ""
            if job.number:
                event_id = self._tracer.emit_durable(job.encoded, job.number, self.disk)
            elif step.event is not None:
                event_id = self._tracer.emit(step.event)
            if step.forgets and step.register.promised:
                floor = self._floors.get(job.slot, UNPROMISED)
                self._floors[job.slot] = raised_floor(floor, step.register)
            if step.taken:
                self._lost.pop(job.path, None)
                self.digests.change(job.path, job.slot, job.found.accepted, step.register.accepted)
                self.backlog.change(job.path, job.found, step.register)
            if step.taken:
                self._cache.put(job.path, step.register)
            self._landed(job, step.register)
            answer(job.done, Committed(job.found, step.register, step.taken, event_id))

    def _refuse(self, lost: list[Job], error: AmberioError, tries_again: bool) -> None:
        """Fail these jobs, which are not on disk: the failed group and all that was decided on top of it.

        With `tries_again`, those that may use the reserve of the full disk are decided again, ahead of later steps.
        """
        self._stop_if_unknowable(error)
        for flight in self._in_flight.values():
            flight.newest = None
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
            answer(job.done, error)
        for job in lost:
            self._landed(job, None)

    def _landed(self, job: Job, published: Register | None) -> None:
        self._commits.left(job)
        flight = self._in_flight[job.path]
        flight.jobs -= 1
        if flight.jobs == 0:
            del self._in_flight[job.path]
        if published is not None and flight.readers:
            readers, flight.readers = flight.readers, []
            for found in readers:
                answer(found, published)
        if flight.jobs == 0:
            for found in flight.readers:
                self.read_then(job.path, found)
            for again in flight.after:
                again()

    def _read_cold(self, path: str, found: Found) -> None:
        waiting = self._cold.get(path)
        if waiting is not None:
            waiting.append(found)
            return
        if len(self._cold) >= READS_MAX:
            found(Overloaded(f"{len(self._cold)} reads wait for the disk already; slow down"))
            return
        self._cold[path] = [found]
        if not self._to_fetch:
            self._loop.call_soon(self._fetch_together)
        self._to_fetch.append(path)

    def _fetch_together(self) -> None:
        """Fetch the paths of one iteration of the loop at once: the trip to the thread costs more than a query."""
        paths, self._to_fetch = self._to_fetch, []

        def arrived(read: asyncio.Future[dict[str, Register]]) -> None:
            for path in paths:
                if read.exception() is None:
                    self._arrived(path, partial(read.result().get, path), may_mend=True)
                else:  # one bad row or page must not fail the others
                    self._fetch(path, may_mend=True)

        self._reader.ask(self._loop, lambda view: view.read_all(paths)).add_done_callback(arrived)

    def _fetch(self, path: str, may_mend: bool) -> None:
        read = self._reader.ask(self._loop, lambda view: view.read_all([path]).get(path))
        read.add_done_callback(lambda done: self._arrived(path, done.result, may_mend))

    def _arrived(self, path: str, read: Callable[[], Register | None], may_mend: bool) -> None:
        register: Register | AmberioError
        try:
            register = read() or self._without_row(path)
            self._cache.put(path, register)
        except CorruptRows as error:
            register = self._lose(path, error.rows[0])
        except Exception as error:
            if may_mend and isinstance(error, CorruptPages):
                self.mended().add_done_callback(lambda _: self._fetch(path, may_mend=False))
                return
            register = self._failed(error)
        for found in self._cold.pop(path):
            answer(found, register)

    def _lose(self, path: str, row: CorruptRow) -> RegisterLost:
        """Mark a register as lost: remove its row from the totals, and request its recovery."""
        log.error("a row has rotted; it is recovered from other replicas", path=path, disk=self.disk)
        self.metrics.corrupt_rows += 1
        lost = self._lost[path] = RegisterLost(path, self._writer.promised_round)
        self.digests.change(path, self._slot_of(path), row.accepted, NO_BALLOT)
        self.backlog.forget(row.unshipped_bytes, row.is_quarantined)
        self._loop.call_soon(self._on_lost, path)
        return lost

    def report_lost(self, on_lost: Callable[[str], None]) -> None:
        self._on_lost = on_lost
        for path in self._lost:  # found while the node started
            on_lost(path)

    def found_corrupt(self, rows: Sequence[CorruptRow]) -> None:
        """Handle corrupt rows. Registers that are still in memory are written again; the others are lost."""
        for row in rows:
            if not row.is_path_right:
                # the original path now seems to have no register, and this replica would vote accordingly
                what = f"a row says that it is {row.path!r}, and nobody knows which path it was"
                self._stop_if_unknowable(InternalError(f"{what}; give the node an empty disk"))
                return
            self._write_again(row.path)

    def _without_row(self, path: str) -> Register:
        """What is known of a path without a row; traced, as it results from steps on other paths."""
        floor = self._floors.get(self._slot_of(path), UNPROMISED) if self._floors else UNPROMISED
        if floor.promised:
            generation = floor.head.generation if floor.head else 0
            self._tracer.emit(events.Floor(path=path, ballot=floor.promised, generation=generation))
        return floor

    def _write_again(self, path: str) -> asyncio.Future[Committed | AmberioError]:
        """Write a register again that is still in memory; otherwise it turns out to be lost."""
        done: asyncio.Future[Committed | AmberioError] = self._loop.create_future()
        self.apply_then(path, self._slot_of(path), _as_it_is, into(done))
        return done


def _as_it_is(register: Register) -> Step:
    return Step(register, True, None)
