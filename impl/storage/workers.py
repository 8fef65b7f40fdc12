"""The threads that use the registers' database.

Each is an executor with one thread: the writer commits a group at a time; the reader and the counter have their own
connections. They know SQL, but not the protocol; the event loop decides what goes into a group.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from pathlib import Path
from typing import TypeVar

import apsw

from impl.storage import database, marks
from impl.storage.digests import counted
from impl.storage.pages import PAGE_BYTES, unless_rotten
from impl.storage.reserve import Reserve
from impl.storage.rows import row_of
from impl.storage.steps import Job

Answer = TypeVar("Answer")


class Writer:
    """Commits groups of steps, each with one fsync. Between commits, it copies a long log back."""

    def __init__(
        self,
        connection: apsw.Connection,
        log_pages_max: int = database.WAL_PAGES_MAX,
        is_tiered: Callable[[str], bool] = lambda _: False,
        reserve: Reserve | None = None,
        mend: Callable[[], None] = lambda: None,
    ) -> None:
        """`mend` is called in the writer's thread if a commit needs a rotten page, before the commit is retried."""
        self._connection = connection
        self._mend = mend
        self._spare_room = reserve
        self._is_tiered = is_tiered
        self._log_pages = 0
        self.promised_round = database.get_number(connection, database.PROMISED)
        """No ballot of a higher round was ever promised on this disk, even if its rows are lost."""
        self._log_pages_max = log_pages_max
        connection.set_wal_hook(self._log_grew)
        self._thread = ThreadPoolExecutor(1, "registers-writer")

    def commit(
        self, loop: asyncio.AbstractEventLoop, group: Sequence[Job], prune: int, mark: int = 0
    ) -> asyncio.Future[float]:
        """Make a group durable, and delete the events up to number `prune`; resolves to the seconds that COMMIT took.

        A `mark` becomes the disk's high-water mark, unless no step of the group is taken. Fails with apsw.Error, and
        then nothing of the group is on disk.
        """
        return loop.run_in_executor(self._thread, self._commit, group, prune, mark)

    def reserve(self, loop: asyncio.AbstractEventLoop, count: int) -> asyncio.Future[int]:
        """Resolves to the first of `count` ballot rounds that were never handed out before, durably."""
        return loop.run_in_executor(self._thread, self._reserve, count)

    def change(self, loop: asyncio.AbstractEventLoop, write: Callable[[apsw.Connection], None]) -> asyncio.Future[None]:
        """Run `write` in its own durable transaction; fails with apsw.Error."""
        return loop.run_in_executor(self._thread, self._change, write)

    def keep_rounds(self, loop: asyncio.AbstractEventLoop, last: int) -> asyncio.Future[None]:
        """Record durably on this disk that rounds up to `last` were handed out."""
        return loop.run_in_executor(self._thread, self._keep_rounds, last)

    @property
    def has_reserve(self) -> bool:
        """Does the disk reserve space for steps that free space?"""
        return self._spare_room is not None

    @property
    def is_log_long(self) -> bool:
        """Is it time to copy the log back?"""
        short_bytes = None if self._spare_room is None else self._spare_room.log_bytes_max
        if short_bytes is not None and self._log_pages * PAGE_BYTES >= short_bytes:
            return True
        return self._log_pages >= self._log_pages_max

    def mend(self, loop: asyncio.AbstractEventLoop) -> asyncio.Future[None]:
        """Rebuild the database between two commits; fails with apsw.Error if that is impossible."""
        return loop.run_in_executor(self._thread, self._mend)

    def copy_back(self, loop: asyncio.AbstractEventLoop) -> asyncio.Future[None]:
        """Copy the log back; if it fails with apsw.Error, what was committed stays committed."""
        return loop.run_in_executor(self._thread, database.copy_back, self._connection)

    async def close(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wait for work in progress."""
        await loop.run_in_executor(self._thread, lambda: None)
        self._thread.shutdown()

    def _log_grew(self, connection: apsw.Connection, database: str, pages: int) -> int:
        self._log_pages = pages
        return apsw.SQLITE_OK

    def _commit(self, group: Sequence[Job], prune: int, mark: int) -> float:
        # only the last state of each path is worth writing
        newest = {job.path: job for job in group if job.step.taken}
        if not newest:
            return 0.0
        kept = [job for job in newest.values() if not job.step.forgets]
        kept_rows = [row_of(job.path, job.slot, job.step.register, self._is_tiered(job.path)) for job in kept]
        events = [(job.number, job.encoded) for job in group if job.number]
        left = [(job.slot, job.step.register) for job in group if job.step.forgets and job.step.register.promised]
        gone = [job.path for job in newest.values() if job.step.forgets]
        promised_round = max(job.step.register.promised.round for job in newest.values())
        if promised_round > self.promised_round:
            promised_round += database.PROMISED_BLOCK

        def write_all() -> None:
            database.write(self._connection, kept_rows, events, prune)
            if promised_round > self.promised_round:
                database.set_number(self._connection, database.PROMISED, promised_round)
            if gone or left:
                database.forget(self._connection, gone, left)
            if mark:
                database.set_number(self._connection, marks.OWN, mark)

        commit_s = self._write(write_all, lambda: all(job.may_use_reserve for job in group))
        self.promised_round = max(self.promised_round, promised_round)
        return commit_s

    def _write(self, write_all: Callable[[], None], may_use_reserve: Callable[[], bool] = lambda: True) -> float:
        """See `database.commit`."""
        return unless_rotten(lambda: self._write_where_room_is(write_all, may_use_reserve), self._mend)

    def _write_where_room_is(self, write_all: Callable[[], None], may_use_reserve: Callable[[], bool]) -> float:
        """Commit; on a full disk, retry with the space of the log, and then with that of the reserve if allowed."""
        try:
            return database.commit(self._connection, write_all)
        except apsw.FullError:
            if self._spare_room is None:
                raise
        try:
            database.cut_log(self._connection)
            return database.commit(self._connection, write_all)
        except apsw.FullError:
            if not may_use_reserve():
                raise
        with self._spare_room.lent():
            database.cut_log(self._connection)
            try:
                return database.commit(self._connection, write_all)
            finally:
                database.cut_log(self._connection)

    def _change(self, write: Callable[[apsw.Connection], None]) -> None:
        self._write(lambda: write(self._connection))

    def _reserve(self, count: int) -> int:
        first = database.get_number(self._connection, "rounds") + 1
        self._write(lambda: database.set_number(self._connection, "rounds", first + count - 1))
        return first

    def _keep_rounds(self, last: int) -> None:
        if database.get_number(self._connection, "rounds") < last:
            self._write(lambda: database.set_number(self._connection, "rounds", last))


class Reader:
    """Runs queries on a connection that sees the last commit: the one given, or its own connection to `file`."""

    def __init__(self, file: Path, shared: apsw.Connection | None = None) -> None:
        self._shared = shared
        self._connection = shared or database.open_database(file, read_only=True)
        self._thread = ThreadPoolExecutor(1, "registers-reader")

    def ask(
        self, loop: asyncio.AbstractEventLoop, query: Callable[[apsw.Connection], Answer]
    ) -> asyncio.Future[Answer]:
        """Resolves to the result of `query`; fails with apsw.Error."""
        return loop.run_in_executor(self._thread, query, self._connection)

    async def close(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wait for work in progress."""
        if self._shared is None:
            await loop.run_in_executor(self._thread, self._connection.close)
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
        file: Path,
        done: Callable[[dict[int, int]], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Count what is accepted now; calls `done` or `failed`, unless it is closed or restarted before."""
        connection = database.open_database(file, read_only=True)
        try:
            accepted = iter(database.accepted(connection))
            first = next(accepted, None)  # this opens a snapshot from before any commit of ours
        except apsw.Error:
            connection.close()
            raise
        found = accepted if first is None else chain((first,), accepted)

        def count() -> dict[int, int]:
            try:
                return counted(found, self._is_closing.is_set)
            finally:
                connection.close()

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
