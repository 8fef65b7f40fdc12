"""The engine `sqlite`: implements `impl/storage/engine.py`, which documents it, and translates APSW's errors."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from impl.errors import ConfigError
from impl.model import AcceptedPage, Ballot, Quarantine, Register, Rows, Unshipped
from impl.storage.engine import Batch, CorruptRow, DiskState, FilesRemoved, Loaded, Scan, Waiting
from impl.storage.layout import replacement
from impl.storage.sqlite import database, pages, scans
from impl.storage.sqlite import repair as mending
from impl.storage.sqlite.transactions import transaction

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
    """Reads through one connection, which it closes unless it `is_borrowed`.

    `inodes` identifies the files that were opened; it is empty for a simulated disk.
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
        return database.read_all(self.connection, paths)

    @_translated()
    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        if with_bodies and self._inodes:
            self._check_files_exist()
            self.connection.release_memory()
        return database.page(self.connection, after, limit, with_bodies=with_bodies)

    @_translated()
    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        return database.tombstones(self.connection, after, limit)

    @_translated()
    def of_slot(self, slot: int) -> list[tuple[str, Register]]:
        return list(database.of_slot(self.connection, slot))

    @_translated()
    def scan(self, scan: Scan) -> tuple[Rows, int]:
        with transaction(self.connection):  # one snapshot for both
            rows = scans.scan(
                self.connection, scan.prefix, scan.after, scan.limit,
                scan.with_older, scan.with_tombstones, scan.bytes_max, scan.may_skip, scan.with_heads, scan.may_pack,
            )  # fmt: skip
            last = database.last_event(self.connection)
        return rows, last

    def accepted(self) -> Iterator[tuple[int, str]]:
        with _translated():
            yield from database.accepted(self.connection)

    @_translated()
    def waiting(self) -> Waiting:
        return database.waiting(self.connection)

    @_translated()
    def at(self, paths: Sequence[str]) -> Rows:
        return scans.at(self.connection, paths)

    @_translated()
    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        return scans.fresh_deletions(self.connection, after, limit)

    @_translated()
    def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        return scans.lacking(self.connection, deletions)

    @_translated()
    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        return database.accepted_page(self.connection, slots, after, limit)

    @_translated()
    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        return database.unshipped(self.connection, after, limit)

    @_translated()
    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        return database.unfinalized(self.connection, after, limit)

    @_translated()
    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        return database.quarantined(self.connection, after, limit)

    @_translated()
    def imported_part(self, path: str, etag: str, part: int) -> str | None:
        return database.imported_part(self.connection, path, etag, part)

    @_translated()
    def imported_among(self, digests: Collection[str]) -> list[tuple[str, str]]:
        return database.imported_among(self.connection, digests)

    @_translated()
    def close(self) -> None:
        if not self._is_borrowed:
            self.connection.close()


class Sqlite(SqliteView):
    """The database in `file`. `vfs` and `log_pages_max` come from the disk (impl/environment.py).

    An older format is migrated, if `may_migrate`.
    """

    def __init__(
        self, file: Path, *, vfs: str | None = None, log_pages_max: int | None = None, may_migrate: bool = True
    ) -> None:
        connection = database.open_database(file, vfs=vfs, may_migrate=may_migrate)
        files = (file, Path(f"{file}-wal")) if vfs is None else ()
        super().__init__(connection, {each: _inode(each) for each in files})
        self.place = file
        self.has_snapshots = vfs is None
        self._vfs = vfs
        self.needs_structure_check = False
        self._log_pages = 0
        self._log_pages_max = log_pages_max or database.WAL_PAGES_MAX
        self.connection.set_wal_hook(self._log_grew)

    @_translated()
    def state(self) -> DiskState:
        mending.check_other_tables(self.connection)
        return database.read_state(self.connection)

    def events(self) -> list[tuple[int, bytes]]:
        try:
            return list(database.read_events(self.connection))
        except (apsw.Error, TypeError) as error:
            raise ConfigError(f"{self.place}: is damaged: {error}; {replacement(self.place.parent)}") from None

    @_translated()
    def commit(self, batch: Batch) -> float:
        def write_all() -> None:
            database.write_batch(self.connection, batch)
            if batch.agreed:
                scans.agree_on_deletions(self.connection, batch.agreed)

        sync_s = database.commit(self.connection, write_all)
        self._check_files_exist()
        return sync_s

    def open_view(self) -> SqliteView:
        if self._vfs is not None:
            return SqliteView(self.connection, self._inodes, is_borrowed=True)
        return SqliteView(database.open_database(self.place, read_only=True), self._inodes)

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        is_too_long = log_bytes_max is not None and self._log_pages * pages.PAGE_BYTES >= log_bytes_max
        return 0.0 if is_too_long or self._log_pages >= self._log_pages_max else None

    @_translated()
    def checkpoint(self) -> None:
        database.copy_back(self.connection)

    @_translated()
    def free_space(self) -> None:
        database.cut_log(self.connection)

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
        return mending.rebuild(self.connection, self.place, self._vfs, slot_of, keep=keep)

    def abandon(self) -> None:
        database.abandon(self.connection)

    def _log_grew(self, connection: apsw.Connection, database: str, pages: int) -> int:
        self._log_pages = pages
        return apsw.SQLITE_OK
