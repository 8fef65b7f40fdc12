"""A storage engine that mirrors one database on several disks (spec/handover/Mirror.tla).

impl/storage/engine.py documents the interface.

A commit is written to the copies one after another, and last to the copy that serves reads. The disk table lists the
copies that have every acknowledged commit. A copy that fails is removed from the table before the commit returns, and
is never read again. If one copy's disk is full, the commit is undone on the others, so a full disk does not reduce
redundancy.

Each commit also stores its number and the paths that it changed. A crash leaves the copies at most one commit apart, so
startup needs to copy only those paths.

A corrupt row is rewritten from another copy. A copy with corrupt pages is dropped and recreated.
"""

import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import structlog
from msgspec.structs import replace

from impl.base.errors import AmberioError, DiskFull, InternalError, NotReady
from impl.base.model import Rows
from impl.storage.engine import (
    ALL_EVENTS,
    Batch,
    CorruptPages,
    CorruptRow,
    CorruptRows,
    DiskScan,
    DiskState,
    Engine,
    Loaded,
    Put,
    View,
)
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.views import ViewProxy

T = TypeVar("T")
Page = list[Loaded | CorruptRow]
OF_MIRROR: Final = "mirror/"
"""The prefix of the keys in `DiskState.numbers` that are private to this module."""
COMMITS: Final = f"{OF_MIRROR}commits"
CHANGED: Final = f"{OF_MIRROR}changed/"

log = structlog.get_logger(__name__)


class _Strict(ViewProxy):
    """A view that reports or skips a corrupt row only after `run` has failed to repair the row from another copy."""

    def page(self, after: str, limit: int, *, with_bodies: bool) -> Page:
        return self._page(lambda view: view.page(after, limit, with_bodies=with_bodies))

    def tombstones(self, after: str, limit: int) -> Page:
        return self._page(lambda view: view.tombstones(after, limit))

    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        with suppress(CorruptRows):
            return self.run(lambda view: view.scan(replace(scan, may_skip=False)))
        return self.run(lambda view: view.scan(scan))

    def _page(self, read: Callable[[View], Page]) -> Page:
        with suppress(CorruptRows):
            return list(self.run(lambda view: _intact(read(view))))
        return self.run(read)


class Mirror(_Strict):
    """A storage engine that writes each commit to copies on several disks, and reads from the first copy.

    The constructor brings the copies to the same commit. The class also implements `Lender`, by combining the reserved
    space of the copies' disks.

    Args:
        number: The number of the disk that owns the database.
        copies: The open copies that the disk table lists, by directory.

    Raises:
        InternalError: None of the copies can be read.
    """

    has_snapshots = False

    def __init__(
        self,
        number: int,
        place: Path,
        copies: Mapping[DataDirectory, Engine],
        directories: Directories,
        slot_of: Callable[[str], int],
    ) -> None:
        self.place = place
        self._number = number
        self._directories = directories
        self._slot_of = slot_of
        self._lock = threading.RLock()
        self.copies = dict(copies)
        """The up-to-date copies by directory. The first serves reads. The dict is replaced, never modified."""
        self._joining: tuple[DataDirectory, Engine] | None = None
        self._recorded = directories.table.disk(number).copies
        self._commits = 0
        self._changed: Collection[str] = ()
        self._align_all()

    # -- as an engine

    def run(self, query: Callable[[View], T]) -> T:
        with self._lock:
            while True:  # each round drops a copy
                self._drop_failed()
                directory, engine = next(iter(self.copies.items()))
                try:
                    return self._healing(engine, query)
                except InternalError as error:
                    if len(self.copies) == 1:
                        raise
                    self._drop(directory, error)

    def state(self) -> DiskState:
        with self._lock:
            state = self._first.state()
        return replace(state, numbers={key: n for key, n in state.numbers.items() if not key.startswith(OF_MIRROR)})

    def events(self) -> list[tuple[int, bytes]]:
        with self._lock:
            return self._first.events()

    def commit(self, batch: Batch) -> float:
        with self._lock:
            self.record()
            paths = [*(put.path for put in batch.puts), *batch.gone]
            changed = {CHANGED + path: 1 for path in paths}
            numbers = {**batch.numbers, **dict.fromkeys(self._changed), **changed, COMMITS: self._commits + 1}
            numbered = replace(batch, numbers=numbers)
            try:
                sync_s = self._commit_all(numbered, paths)
            except DiskFull:
                self._record_outcome()
                raise
            self._commits, self._changed = self._commits + 1, changed
            with suppress(NotReady):
                self._commit_joining(numbered)
            self._record_outcome()
            return sync_s

    def open_view(self) -> View:
        return _MirrorView(self)

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        due = (engine.checkpoint_in_s(log_bytes_max) for engine in self._engines().values())
        return min((in_s for in_s in due if in_s is not None), default=None)

    def checkpoint(self) -> None:
        self._on_each(lambda engine: engine.checkpoint())

    def free_space(self) -> None:
        self._on_each(lambda engine: engine.free_space())

    def compact(self) -> bool:
        return any(self._on_each(lambda engine: engine.compact()))

    def check_file(self, first: int, count: int) -> tuple[int, bool]:
        checked = self._check(lambda engine: engine.check_file(first, count))
        return max(read for read, _ in checked), all(is_intact for _, is_intact in checked)

    @property
    def needs_structure_check(self) -> bool:
        return any(engine.needs_structure_check for engine in self.copies.values())

    def check_structure(self, is_cancelled: Callable[[], bool]) -> bool:
        return all(is_intact for _, is_intact in self._check(lambda each: (0, each.check_structure(lambda: False))))

    def repair(self, slot_of: Callable[[str], int], *, keep: bool) -> list[str]:
        """Rebuild the first copy and drop the others, and return the paths of the lost registers.

        The method is needed only if no copy is intact. The other copies are later recreated from the first.
        """
        with self._lock:
            self.cancel_copy()
            self.keep_only(list(self.copies)[:1])
            self._directories.changed.emit()
            return self._first.repair(slot_of, keep=keep)

    def close(self) -> None:
        self.cancel_copy()
        self._on_each(lambda engine: engine.close())

    def abandon(self) -> None:
        for engine in self._engines().values():
            engine.abandon()

    # -- as a reserve

    @property
    def log_bytes_max(self) -> int | None:
        limits = (directory.reserve.log_bytes_max for directory in self.copies)
        return min((limit for limit in limits if limit is not None), default=None)

    def lent(self) -> AbstractContextManager[None]:
        return self._directories.lent([directory for directory in self.copies if not directory.failure])

    # -- its copies; these block

    def record(self) -> None:
        """Drop the copies on failed disks, and record the remaining copies in the disk table.

        Raises InternalError if all their disks have failed, and otherwise the errors of `Directories.change`.
        """
        with self._lock:
            self._drop_failed()
            numbers = tuple(directory.number for directory in self.copies)
            if numbers != self._recorded:
                self._recorded = ()  # unknown, should the change fail
                self._directories.change(lambda table: table.with_changed(self._number, copies=numbers))
                self._recorded = numbers

    def keep_only(self, directories: Sequence[DataDirectory]) -> None:
        """Drop all copies except those in `directories`, and serve reads from the first of those.

        Nothing happens unless each of the directories has an up-to-date copy.
        """
        with self._lock:
            if all(directory in self.copies for directory in directories):
                before, self.copies = self.copies, {directory: self.copies[directory] for directory in directories}
                for directory in before.keys() - self.copies.keys():
                    before[directory].abandon()
                self.record()

    def begin_copy(self, directory: DataDirectory, engine: Engine) -> None:
        """Start a new copy in an empty engine, which receives all later commits. `copy_page` adds the existing rows.

        Any earlier incomplete copy is cancelled.

        Raises:
            NotReady: The new copy's disk is full or has failed.
        """
        with self._lock:
            self.cancel_copy()
            self._joining = directory, engine
            self._commit_joining(self._difference(engine, self._first, ()))

    def copy_page(self, after: str, limit: int) -> tuple[str | None, int]:
        """Copy up to `limit` rows that follow the path `after` to the copy started by `begin_copy`.

        After the last page, the copy is complete and is recorded in the disk table.

        Returns:
            The `after` argument for the next call, or None if the copy is complete, and the number of bytes copied.

        Raises:
            NotReady: The new copy has failed or was cancelled.
            CorruptRows: A row is corrupt in every existing copy.
        """
        with self._lock:
            rows = self.run(lambda view: _intact(view.page(after, limit, with_bodies=True)))
            directory, engine = self._commit_joining(Batch(puts=[Put(r.path, r.slot, r.register) for r in rows]))
            if len(rows) < limit:
                self.copies, self._joining = {**self.copies, directory: engine}, None
                self.record()
            return rows[-1].path if len(rows) == limit else None, sum(row.size_bytes for row in rows)

    def cancel_copy(self) -> None:
        """Close the incomplete copy started by `begin_copy`, if there is one."""
        with self._lock:
            if self._joining is not None:
                self._joining[1].abandon()
                self._joining = None

    def verify_others(self, after: str, limit: int) -> None:
        """Verify up to `limit` rows after the path `after` in every copy but the first, and repair corrupt rows."""
        with self._lock:
            for directory, engine in list(self.copies.items())[1:]:
                try:
                    self._healing(engine, lambda view: _intact(view.page(after, limit, with_bodies=True)))
                except CorruptRows:
                    pass  # in all copies, so the first shows it
                except InternalError as error:
                    self._drop(directory, error)

    @property
    def _first(self) -> Engine:
        return next(iter(self.copies.values()))

    def _engines(self) -> dict[DataDirectory, Engine]:
        joining = self._joining
        return {**self.copies, **dict([joining] if joining else [])}

    def _commit_all(self, batch: Batch, paths: Sequence[str]) -> float:
        done: dict[DataDirectory, Engine] = {}
        errors: dict[DataDirectory, InternalError] = {}
        sync_s = 0.0
        try:
            for directory, engine in reversed(self.copies.items()):
                try:
                    sync_s += engine.commit(batch)
                    done[directory] = engine
                except InternalError as error:
                    errors[directory] = error
                except DiskFull:
                    for ahead in done:
                        self._align(ahead, engine, paths)
                    raise
        finally:
            # if all have failed, all stay in the table: any of them may work again after a restart
            for directory in errors if len(errors) < len(self.copies) else ():
                self._drop(directory, errors[directory])
        if not done:
            raise next(iter(errors.values()))
        return sync_s

    def _record_outcome(self) -> None:
        """Record in the disk table which copies remain after a commit, or raise InternalError.

        Startup must not use a copy that a commit has dropped, because the copy may differ (spec: Acknowledge, Refuse).
        """
        try:
            self.record()
        except AmberioError as error:
            raise InternalError(f"a copy has failed, which cannot be recorded: {error}") from error

    def _commit_joining(self, batch: Batch) -> tuple[DataDirectory, Engine]:
        if (joining := self._joining) is None:
            raise NotReady("its disk is full, or has failed")
        try:
            joining[1].commit(batch)
        except AmberioError as error:
            self._drop(joining[0], error)
            raise NotReady(str(error)) from error
        return joining

    def _align_all(self) -> None:
        """Update the copies that are one commit behind, and drop those further behind, which were rolled back."""
        states = {}
        for directory, engine in self.copies.items():
            try:
                states[directory] = engine.state()
            except InternalError as error:
                if len(self.copies) == 1:
                    raise
                self._drop(directory, error)
        latest = max(states, key=lambda directory: states[directory].number(COMMITS))
        self._commits = states[latest].number(COMMITS)
        self._changed = [key for key in states[latest].numbers if key.startswith(CHANGED)]
        for directory, state in states.items():
            if state.number(COMMITS) == self._commits - 1:
                self._align(directory, self.copies[latest], [key.removeprefix(CHANGED) for key in self._changed])
            elif state.number(COMMITS) < self._commits:
                self._drop(directory, CorruptPages("it lacks commits that another copy has"))

    def _align(self, directory: DataDirectory, source: Engine, paths: Sequence[str]) -> None:
        """Copy the given paths, the state and the events from `source` to a directory's copy. Drop it on failure."""
        engine = self.copies[directory]
        try:
            batch = self._difference(engine, source, paths)
        except (CorruptRows, InternalError) as error:
            self._drop(directory, CorruptPages(f"it cannot be brought up to date: {error}"))
            return
        try:
            try:
                engine.commit(batch)
            except DiskFull:
                engine.free_space()
                engine.commit(batch)
        except AmberioError as error:
            self._drop(directory, error)

    def _difference(self, engine: Engine, source: Engine, paths: Sequence[str]) -> Batch:
        state, found = source.state(), source.read_all(paths)
        return Batch(
            puts=[Put(path, self._slot_of(path), register) for path, register in found.items()],
            gone=[path for path in paths if path not in found],
            prune=ALL_EVENTS,
            events=source.events(),
            numbers={**dict.fromkeys(engine.state().numbers), **state.numbers},
            floors=state.floors,
            disk_generations=state.disk_generations,
            behind=state.behind,
            disks=state.disks,
            version=state.version,
        )

    def _healing(self, engine: Engine, query: Callable[[View], T]) -> T:
        """Run a query on one copy. If it finds corrupt rows, rewrite them from other copies and retry."""
        tried: set[str] = set()
        while True:  # each round has another path
            try:
                return query(engine)
            except CorruptRows as error:
                rows = [row for row in error.rows if row.path not in tried]
                tried.update(row.path for row in rows)
                if not sum(map(partial(self._heal, engine), rows)):
                    raise

    def _heal(self, engine: Engine, row: CorruptRow) -> bool:
        others = [other for other in self.copies.values() if other is not engine]
        if others and not row.is_path_right:
            raise CorruptPages("the path of a row is corrupt")
        for other in others:
            try:
                found = other.read_all([row.path])
            except (CorruptRows, InternalError):
                continue
            puts = [Put(path, self._slot_of(path), register) for path, register in found.items()]
            try:
                engine.commit(Batch(puts=puts, gone=() if found else (row.path,)))
            except DiskFull:
                raise CorruptPages("a row is corrupt, and there is no space to rewrite it") from None
            log.error("a row was corrupt, and was rewritten from another disk", path=row.path, file=str(engine.place))
            return True
        return False

    def _check(self, check: Callable[[Engine], tuple[int, bool]]) -> list[tuple[int, bool]]:
        """Run a check on every copy, drop the copies that fail it except the last, and return the others' results."""

        def strictly(engine: Engine) -> tuple[int, bool]:
            read, is_intact = check(engine)
            if not is_intact and len(self.copies) > 1:
                raise CorruptPages("it has corrupt pages")
            return read, is_intact

        return self._on_each(strictly)

    def _on_each(self, call: Callable[[Engine], T]) -> list[T]:
        """Call a function on every copy, drop the copies that fail, and return the results of the others.

        A failure of the last copy is raised. DiskFull drops no copy, and is raised after all copies have been called.
        """
        results, full = [], None
        with self._lock:
            for directory, engine in self._engines().items():
                try:
                    results.append(call(engine))
                except DiskFull as error:
                    full = error
                except InternalError as error:
                    if list(self.copies) == [directory]:
                        raise
                    self._drop(directory, error)
        if full is not None:
            raise full
        return results

    def _drop_failed(self) -> None:
        failed: Iterable[DataDirectory] = [directory for directory in self._engines() if directory.failure]
        if all(directory.failure for directory in self.copies):
            raise InternalError(f"all disks with a copy have failed: {next(iter(self.copies)).failure}")
        for directory in failed:
            self._drop(directory, InternalError(directory.failure))

    def _drop(self, directory: DataDirectory, error: AmberioError) -> None:
        """Stop using a copy, and take its whole disk out of service unless the error is CorruptPages or DiskFull."""
        if directory in self.copies:
            self.copies[directory].abandon()
            self.copies = {other: engine for other, engine in self.copies.items() if other is not directory}
        else:
            self.cancel_copy()
        log.error("a copy of a database is dropped", database=self._number, disk=directory.number, reason=str(error))
        if not isinstance(error, CorruptPages | DiskFull):
            self._directories.fail(directory, str(error))
        self._directories.changed.emit()


class _MirrorView(_Strict):
    """A view that reads a mirror's first copy without waiting for commits.

    After an error, the query is repeated through `Mirror.run`, which can use the other copies.
    """

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._opened: tuple[Engine, View] | None = None

    def run(self, query: Callable[[View], T]) -> T:
        directory, engine = next(iter(self._mirror.copies.items()))
        if not directory.failure:
            with suppress(AmberioError, CorruptRows):
                if self._opened is None or self._opened[0] is not engine:
                    self.close()
                    self._opened = engine, engine.open_view()
                result = query(self._opened[1])
                if self._mirror.copies.get(directory) is engine:  # one that was dropped meanwhile misses commits
                    return result
        self.close()
        return self._mirror.run(query)

    def page(self, after: str, limit: int, *, with_bodies: bool) -> Page:
        if with_bodies:
            self._mirror.verify_others(after, limit)
        return super().page(after, limit, with_bodies=with_bodies)

    def close(self) -> None:
        opened, self._opened = self._opened, None
        if opened is not None:
            with suppress(AmberioError):
                opened[1].close()


def _intact(page: Page) -> list[Loaded]:
    if corrupt := [row for row in page if isinstance(row, CorruptRow)]:
        raise CorruptRows(corrupt)
    return [row for row in page if isinstance(row, Loaded)]
