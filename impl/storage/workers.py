"""The threads that use the engine of a disk.

Each is an executor with one thread: the writer commits a group at a time; the reader and the counter have their own
views. The event loop decides what goes into a group.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from typing import Final, TypeVar

from impl.errors import AmberioError, DiskFull
from impl.storage import marks
from impl.storage.digests import counted
from impl.storage.engine import Batch, DiskState, Engine, Put, View, unless_corrupt
from impl.storage.floors import raised_floors
from impl.storage.reserve import Reserve
from impl.storage.steps import Job

ROUNDS: Final = "rounds"
"""The counter of the last ballot round that was handed out."""
PROMISED: Final = "promised"
"""The counter that bounds the rounds of all ballots ever promised on this disk. It outlives the rows with the promises.
"""
PROMISED_BLOCK: Final = 2**16
"""The counter is raised by this much at a time, so that few commits write it."""

T = TypeVar("T")
Change = Callable[[DiskState], Batch]
"""Makes a transaction from the state that the one before it has left."""


class Writer:
    """Commits groups of steps, each with one fsync. Between commits, it lets the engine make checkpoints."""

    def __init__(
        self,
        engine: Engine,
        state: DiskState,
        is_tiered: Callable[[str], bool],
        reserve: Reserve | None,
        mend: Callable[[], None],
    ) -> None:
        """`mend` is called in the writer's thread if a commit needs a corrupt page, before the commit is retried."""
        self._engine = engine
        self.state = state
        """As of the last commit."""
        self.last_event = 0
        """The number of the last committed event. Events get theirs here, so that a failed commit leaves no hole."""
        self._mend = mend
        self._spare_room = reserve
        self._is_tiered = is_tiered
        self._thread = ThreadPoolExecutor(1, "registers-writer")

    @property
    def promised_round(self) -> int:
        """No ballot of a higher round was ever promised on this disk, even if its rows are lost."""
        return self.state.number(PROMISED)

    def commit(
        self, loop: asyncio.AbstractEventLoop, group: Sequence[Job], prune: int, mark: int = 0
    ) -> asyncio.Future[float]:
        """Make a group durable, and delete the events up to number `prune`; resolves to the seconds that the sync took.

        A `mark` becomes the disk's high-water mark, unless no step of the group is taken. Fails as the engine does.
        """
        return loop.run_in_executor(self._thread, self._commit, group, prune, mark)

    def reserve(self, loop: asyncio.AbstractEventLoop, count: int) -> asyncio.Future[int]:
        """Resolves to the first of `count` ballot rounds that were never handed out before, durably."""
        return loop.run_in_executor(self._thread, self._reserve, count)

    def change(self, loop: asyncio.AbstractEventLoop, change: Change) -> asyncio.Future[float]:
        """Make a change in its own durable transaction."""
        return loop.run_in_executor(self._thread, lambda: self._write(change(self.state)))

    def keep_rounds(self, loop: asyncio.AbstractEventLoop, last: int) -> asyncio.Future[None]:
        """Record durably on this disk that rounds up to `last` were handed out."""
        return loop.run_in_executor(self._thread, self._keep_rounds, last)

    def between_commits(self, loop: asyncio.AbstractEventLoop, call: Callable[[], T]) -> asyncio.Future[T]:
        """Resolves to the result of `call`, which runs while nothing is being written."""
        return loop.run_in_executor(self._thread, call)

    @property
    def has_reserve(self) -> bool:
        """Does the disk reserve space for steps that free space?"""
        return self._spare_room is not None

    @property
    def checkpoint_in_s(self) -> float | None:
        """When a checkpoint is due; None if none is."""
        return self._engine.checkpoint_in_s(None if self._spare_room is None else self._spare_room.log_bytes_max)

    def mend(self, loop: asyncio.AbstractEventLoop) -> asyncio.Future[None]:
        """Repair the engine between two commits; fails if that is impossible."""
        return self.between_commits(loop, self._mend)

    def checkpoint(self, loop: asyncio.AbstractEventLoop) -> asyncio.Future[None]:
        """Make a checkpoint; if it fails, what was committed stays committed."""
        return self.between_commits(loop, self._engine.checkpoint)

    async def close(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wait for work in progress."""
        await loop.run_in_executor(self._thread, lambda: None)
        self._thread.shutdown()

    def _commit(self, group: Sequence[Job], prune: int, mark: int) -> float:
        # only the last state of each path is worth writing
        newest = {job.path: job for job in group if job.step.taken}
        if not newest:
            return 0.0
        kept = [job for job in newest.values() if not job.step.forgets]
        traced = [job for job in group if job.encoded]
        for number, job in enumerate(traced, self.last_event + 1):
            job.number = number
        events = [(job.number, job.encoded) for job in traced]
        left = [(job.slot, job.step.register) for job in group if job.step.forgets and job.step.register.promised]
        gone = [job.path for job in newest.values() if job.step.forgets]
        numbers = {marks.OWN: mark} if mark else {}
        promised_round = max(job.step.register.promised.round for job in newest.values())
        if promised_round > self.promised_round:
            numbers[PROMISED] = promised_round + PROMISED_BLOCK
        batch = Batch(
            puts=[Put(job.path, job.slot, job.step.register, self._is_tiered(job.path)) for job in kept],
            gone=gone,
            floors=raised_floors(self.state.floors, left),  # with `gone`, so that a promise is never missing
            events=events,
            prune=prune if events else 0,  # the last event stays until there is a newer one, for `View.scan`
            numbers=numbers,
        )
        return self._write(batch, lambda: all(job.may_use_reserve for job in group))

    def _write(self, batch: Batch, may_use_reserve: Callable[[], bool] = lambda: True) -> float:
        commit_s = unless_corrupt(lambda: self._write_where_room_is(batch, may_use_reserve), self._mend)
        self.state = self.state.after(batch)
        self.last_event += len(batch.events)
        return commit_s

    def _write_where_room_is(self, batch: Batch, may_use_reserve: Callable[[], bool]) -> float:
        """Commit; on a full disk, retry with the space of the log, and then with that of the reserve if allowed."""
        engine = self._engine
        try:
            return engine.commit(batch)
        except DiskFull:
            if self._spare_room is None:
                raise
        try:
            engine.free_space()
            return engine.commit(batch)
        except DiskFull:
            if not may_use_reserve():
                raise
        with self._spare_room.lent():
            engine.free_space()
            try:
                return engine.commit(batch)
            finally:
                engine.free_space()

    def _reserve(self, count: int) -> int:
        first = self.state.number(ROUNDS) + 1
        self._write(Batch(numbers={ROUNDS: first + count - 1}))
        return first

    def _keep_rounds(self, last: int) -> None:
        if self.state.number(ROUNDS) < last:
            self._write(Batch(numbers={ROUNDS: last}))


class Reader:
    """Runs queries on a view of its own, which sees the last commit."""

    def __init__(self, engine: Engine) -> None:
        self._view = engine.open_view()
        self._thread = ThreadPoolExecutor(1, "registers-reader")

    def ask(self, loop: asyncio.AbstractEventLoop, query: Callable[[View], T]) -> asyncio.Future[T]:
        """Resolves to the result of `query`; fails as the engine does."""
        return loop.run_in_executor(self._thread, query, self._view)

    async def close(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wait for work in progress."""
        await loop.run_in_executor(self._thread, self._view.close)
        self._thread.shutdown()


class Counter:
    """Computes the digests of what is accepted in the background, once: a million registers take seconds."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "registers-counter")
        self._is_closing = threading.Event()
        self._counting: asyncio.Future[dict[int, int]] | None = None

    def start(
        self,
        loop: asyncio.AbstractEventLoop,
        engine: Engine,
        done: Callable[[dict[int, int]], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Count what is accepted now; calls `done` or `failed`, unless it is closed or restarted before."""
        view = engine.open_view()
        try:
            accepted = view.accepted()
            first = next(accepted, None)  # this opens a snapshot from before any commit of ours
        except AmberioError:
            view.close()
            raise
        found = accepted if first is None else chain((first,), accepted)

        def count() -> dict[int, int]:
            try:
                return counted(found, self._is_closing.is_set)
            finally:
                view.close()

        def ended(counting: asyncio.Future[dict[int, int]]) -> None:
            if self._is_closing.is_set() or counting.cancelled() or counting is not self._counting:
                return
            error = counting.exception()
            if error is None:
                done(counting.result())
            else:
                failed(error)

        self._counting = loop.run_in_executor(self._thread, count)
        self._counting.add_done_callback(ended)

    async def close(self) -> None:
        """Abandon a count in progress."""
        self._is_closing.set()
        if self._counting is not None:
            await asyncio.wait((self._counting,))
        self._thread.shutdown(wait=False)
