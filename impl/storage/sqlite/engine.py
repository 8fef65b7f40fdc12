"""The engine `sqlite`. `impl/storage/engine.py` documents its methods, and the errors that replace APSW's."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from impl.base.errors import ConfigError
from impl.base.model import AcceptedPage, Ballot, Quarantine, Register, Rows, Unshipped
from impl.config.tiers import ArchiveSettings
from impl.storage.early import NO_ARCHIVE
from impl.storage.engine import (
    Batch,
    CorruptRow,
    CorruptRows,
    DiskScan,
    DiskState,
    FilesRemoved,
    Loaded,
    Waiting,
)
from impl.storage.layout import replacement
from impl.storage.listing import MARKER, TOMBSTONE, accepted_nothing
from impl.storage.sqlite import database, pages, repair, scans
from impl.storage.sqlite.pages import transaction
from impl.storage.sqlite.rows import (
    AGREED,
    FRESH,
    UNKNOWN_SLOT,
    WITHOUT_BODY,
    SqlRow,
    decode_quarantine,
    each,
    unbodied,
    whole,
)

_ACCEPTED: Final = "SELECT path, slot, accepted_round, accepted_node FROM registers"
_STEPS_BETWEEN_POLLS: Final = 100_000


@contextmanager
def _translated() -> Iterator[None]:
    try:
        yield
    except apsw.Error as error:
        raise database.as_error(error) from error


def _inode(file: Path) -> int | None:
    try:
        return file.stat().st_ino
    except OSError:
        return None


class SqliteView:
    """A `View` that reads registers through one SQLite connection.

    Args:
        inodes: The inode of each database file when it was opened, used to detect a deleted or replaced file. The
            mapping is empty for a simulated disk.
        is_borrowed: Whether the connection belongs to the engine, so that `close` must leave it open.
    """

    def __init__(
        self, connection: apsw.Connection, inodes: Mapping[Path, int | None], *, is_borrowed: bool = False
    ) -> None:
        self.connection = connection
        self._inodes = inodes
        self._is_borrowed = is_borrowed

    def _check_files_exist(self) -> None:
        for file, inode in self._inodes.items():
            if _inode(file) != inode:
                raise FilesRemoved(f"{file} was deleted, replaced or made inaccessible while the node ran")

    @_translated()
    def read_all(self, paths: Sequence[str]) -> dict[str, Register]:
        query = f"SELECT {WITHOUT_BODY}, body FROM registers WHERE path IN ({', '.join('?' * len(paths))})"
        return dict(map(whole, self.connection.execute(query, paths).fetchall()))

    @_translated()
    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        if with_bodies and self._inodes:
            self._check_files_exist()
            self.connection.release_memory()
        columns, load = (f"{WITHOUT_BODY}, body", whole) if with_bodies else (WITHOUT_BODY, unbodied)
        rows = self.connection.execute(
            f"SELECT {columns} FROM registers WHERE path > ? ORDER BY path LIMIT ?", (after, limit)
        )
        return _loaded(rows, load)

    @_translated()
    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        rows = self.connection.execute(
            f"SELECT {WITHOUT_BODY} FROM registers WHERE path IN ("
            "SELECT path FROM registers INDEXED BY fresh_deletions "
            f"WHERE deletion IN ({TOMBSTONE}, {MARKER}) AND deletion = {TOMBSTONE} AND path > ?1 UNION ALL "
            "SELECT path FROM registers INDEXED BY agreed "
            f"WHERE deletion IN ({AGREED[TOMBSTONE]}, {AGREED[MARKER]}) AND deletion = {AGREED[TOMBSTONE]} "
            "AND path > ?1 ORDER BY path LIMIT ?2) ORDER BY path",
            (after, limit),
        )
        return _loaded(rows, unbodied)

    @_translated()
    def of_slot(self, slot: int) -> list[tuple[str, Register]]:
        query = f"SELECT {WITHOUT_BODY} FROM registers WHERE slot IN (?, {UNKNOWN_SLOT}) ORDER BY path"
        return list(each(self.connection.execute(query, (slot,)), unbodied))

    @_translated()
    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        with transaction(self.connection):  # one snapshot for both
            rows = scans.scan(self.connection, scan)
            ((last,),) = self.connection.execute("SELECT max(number) FROM events")
        return rows, last or 0

    def accepted(self) -> Iterator[tuple[int, str]]:
        with _translated():
            yield from self.connection.execute(
                "SELECT slot, accepted_round || ' ' || accepted_node || ' ' || path FROM registers "
                "WHERE accepted_node <> ''"
            )

    @_translated()
    def waiting(self) -> Waiting:
        ((count, size_bytes),) = self.connection.execute(
            "SELECT COUNT(*), TOTAL(unshipped_bytes) FROM registers INDEXED BY unshipped "
            "WHERE unshipped_since_ms IS NOT NULL"
        )
        ((refused,),) = self.connection.execute(
            "SELECT COUNT(*) FROM registers INDEXED BY quarantined WHERE quarantined IS NOT NULL"
        )
        return int(count), int(size_bytes), int(refused)

    @_translated()
    def at(self, paths: Sequence[str], bytes_max: int) -> Rows:
        found: list[tuple[str, Register]] = []
        size_bytes = 0
        for path in paths:
            if size_bytes >= bytes_max:
                return Rows(found, has_more=True)
            tombstone = self.connection.execute(
                "SELECT accepted_round, accepted_node FROM registers "
                f"WHERE path = ? AND deletion IN ({TOMBSTONE}, {AGREED[TOMBSTONE]})",
                (path,),
            ).fetchone()
            if tombstone is not None:
                found.append((path, accepted_nothing(Ballot(*tombstone))))
                continue
            row = self.connection.execute(f"SELECT {WITHOUT_BODY} FROM registers WHERE path = ?", (path,)).fetchone()
            if row is not None:
                found.append(unbodied(row))
                size_bytes += len(row[4] or b"")
        return Rows(found, has_more=False)

    @_translated()
    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        rows = self.connection.execute(
            "SELECT path, accepted_round, accepted_node FROM registers INDEXED BY fresh_deletions "
            f"WHERE deletion IN ({FRESH}) AND path > ? ORDER BY path LIMIT ?",
            (after, limit),
        )
        return [(path, Ballot(number, node)) for path, number, node in rows]

    @_translated()
    def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        query = (
            "SELECT 1 FROM registers WHERE path = ? AND accepted_round = ? AND accepted_node = ? "
            f"AND deletion IN ({', '.join(map(str, (*AGREED, *AGREED.values())))})"
        )
        return [
            path
            for path, ballot in deletions
            if self.connection.execute(query, (path, ballot.round, ballot.node)).fetchone() is None
        ]

    @_translated()
    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        wanted = frozenset(slots)
        rows = list(self.connection.execute(f"{_ACCEPTED} WHERE path > ? ORDER BY path LIMIT ?", (after or "", limit)))
        ballots = [(path, Ballot(number, node)) for path, slot, number, node in rows if slot in wanted and node]
        return AcceptedPage(ballots, rows[-1][0] if len(rows) == limit else None)

    @_translated()
    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        rows = self.connection.execute(
            "SELECT unshipped_since_ms, path, slot, unshipped_bytes FROM registers INDEXED BY unshipped "
            "WHERE unshipped_since_ms IS NOT NULL AND (unshipped_since_ms, path) > (?, ?) "
            "ORDER BY unshipped_since_ms, path LIMIT ?",
            (*after, limit),
        )
        return [Unshipped(*row) for row in rows]

    @_translated()
    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        rows = self.connection.execute(
            "SELECT path, archived FROM registers INDEXED BY unfinalized "
            "WHERE archived > 0 AND is_finalized = 0 AND path > ? ORDER BY path LIMIT ?",
            (after, limit),
        )
        return [(path, archived) for path, archived in rows]

    @_translated()
    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        rows = self.connection.execute(
            "SELECT path, quarantined FROM registers INDEXED BY quarantined "
            "WHERE quarantined IS NOT NULL AND path > ? ORDER BY path LIMIT ?",
            (after, limit),
        )
        return [(path, decode_quarantine(encoded)) for path, encoded in rows]

    @_translated()
    def close(self) -> None:
        if not self._is_borrowed:
            self.connection.close()


class Sqlite(SqliteView):
    """The storage engine that keeps a disk's registers in the SQLite database `file`.

    The constructor opens or creates the database, and raises the errors of `database.open_database`.

    Args:
        vfs: The disk's SQLite VFS (impl/base/environment.py), or None for the real file system.
        log_pages_max: The number of log pages that triggers a checkpoint, or None for the default.
        may_migrate: Whether a database in an older format is migrated instead of refused.
        archive: The section `archive` of the configuration, which the conversion of an early format needs.
    """

    def __init__(
        self,
        file: Path,
        *,
        vfs: str | None = None,
        log_pages_max: int | None = None,
        may_migrate: bool = True,
        archive: ArchiveSettings = NO_ARCHIVE,
    ) -> None:
        connection = database.open_database(file, vfs=vfs, may_migrate=may_migrate, archive=archive)
        files = (file, Path(f"{file}-wal")) if vfs is None else ()
        super().__init__(connection, {each: _inode(each) for each in files})
        self.place = file
        self.has_snapshots = vfs is None
        self._vfs = vfs
        self.needs_structure_check = False
        self._log_pages = 0
        self._should_shrink = False
        self._log_pages_max = log_pages_max or database.WAL_PAGES_MAX
        self.connection.set_wal_hook(self._log_grew)

    @_translated()
    def state(self) -> DiskState:
        repair.check_other_tables(self.connection)
        return database.read_state(self.connection)

    def events(self) -> list[tuple[int, bytes]]:
        try:
            return list(database.read_events(self.connection))
        except (apsw.Error, TypeError) as error:
            raise ConfigError(f"{self.place}: is damaged: {error}; {replacement(self.place.parent)}") from None

    @_translated()
    def commit(self, batch: Batch) -> float:
        def write() -> None:
            database.write_batch(self.connection, batch)
            self._should_shrink = database.is_sparse(self.connection)

        sync_s = database.commit(self.connection, write)
        self._check_files_exist()
        return sync_s

    def open_view(self) -> SqliteView:
        if self._vfs is not None:
            return SqliteView(self.connection, self._inodes, is_borrowed=True)
        return SqliteView(database.open_database(self.place, read_only=True), self._inodes)

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        is_too_long = log_bytes_max is not None and self._log_pages * pages.PAGE_BYTES >= log_bytes_max
        self._should_shrink &= log_bytes_max is None  # moving pages takes space in the log
        return 0.0 if is_too_long or self._should_shrink or self._log_pages >= self._log_pages_max else None

    @_translated()
    def checkpoint(self) -> None:
        if self._should_shrink:
            self._should_shrink = False
            database.shrink(self.connection)
        database.copy_back(self.connection)

    @_translated()
    def free_space(self) -> None:
        database.cut_log(self.connection)

    @_translated()
    def compact(self) -> bool:
        database.cut_log(self.connection)
        has_more = database.shrink(self.connection, database.COMPACT_PAGES)
        database.cut_log(self.connection)
        return has_more

    @_translated()
    def check_file(self, first: int, count: int) -> tuple[int, bool]:
        checked = pages.check_file(self.place, self._vfs, first, count)
        self.needs_structure_check |= checked.has_gaps
        return checked.read, checked.is_right

    @_translated()
    def check_structure(self, is_cancelled: Callable[[], bool]) -> bool:
        self.needs_structure_check = False
        if self._vfs is not None:
            self.connection.release_memory()  # or pages would come from its cache
            return pages.check_structure(self.connection)
        with closing(apsw.Connection(str(self.place), flags=apsw.SQLITE_OPEN_READONLY)) as connection:
            connection.set_busy_timeout(database.BUSY_MS)
            connection.set_progress_handler(is_cancelled, _STEPS_BETWEEN_POLLS)
            return pages.check_structure(connection)

    @_translated()
    def repair(self, slot_of: Callable[[str], int], *, keep: bool) -> list[str]:
        return repair.rebuild(self.connection, self.place, self._vfs, slot_of, keep=keep)

    def abandon(self) -> None:
        database.abandon(self.connection)

    def _log_grew(self, connection: apsw.Connection, database: str, pages: int) -> int:
        self._log_pages = pages
        return apsw.SQLITE_OK


def _loaded(rows: Iterable[SqlRow], load: Callable[[SqlRow], tuple[str, Register]]) -> list[Loaded | CorruptRow]:
    found: list[Loaded | CorruptRow] = []
    for row in rows:
        try:
            path, register = load(row)
        except CorruptRows as error:
            found += error.rows
        else:
            size_bytes = sum(len(column) for column in row if isinstance(column, bytes))
            found.append(Loaded(path, row[6], register, size_bytes))
    return found
