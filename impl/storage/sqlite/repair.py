"""The rebuilding of a database with corrupt pages from the data that is still readable. All functions block.

Nothing is taken from a corrupt page (pages.py), not even a row with valid checksums, because a corrupt pointer may lead
to an older row. However, each path is stored twice: in its row, and in one of the indexes `objects`, `fresh_deletions`
and `agreed`. Indexes are therefore rebuilt from the rows, and the paths of unreadable rows are taken from the indexes.
The node recovers those registers from other nodes (impl/node/maintenance/recoverer.py).

If both the rows and the indexes are unreadable, or another table is corrupt, the node cannot tell what is missing, and
the whole disk is lost.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import apsw

from impl.storage.sqlite import pages
from impl.storage.sqlite.pages import transaction
from impl.storage.sqlite.rows import UNKNOWN_SLOT, lost_row

REGISTERS: Final = "registers"
IMPORTED: Final = "imported"
"""The name of a table in the early formats that was only a cache, so a rebuild may omit its unreadable rows."""
BY_ROWS: Final = "SELECT CAST(path AS BLOB) FROM registers NOT INDEXED"
BY_INDEXES: Final = (
    "SELECT CAST(path AS BLOB) FROM registers INDEXED BY objects WHERE deletion = 0 UNION ALL "
    "SELECT CAST(path AS BLOB) FROM registers INDEXED BY fresh_deletions WHERE deletion IN (1, 2) UNION ALL "
    "SELECT CAST(path AS BLOB) FROM registers INDEXED BY agreed WHERE deletion IN (3, 4)"
)
COPIES: Final = 2
"""The free space that a rebuild needs, as a multiple of the database's size: a temporary copy and the log."""


def rebuild(
    connection: apsw.Connection,
    file: Path,
    vfs: str | None,
    slot_of: Callable[[str], int] = lambda _: UNKNOWN_SLOT,
    keep: bool = False,
) -> list[str]:
    """Rewrite a database from its readable pages in one transaction, and return the paths of the lost registers.

    Each lost register gets a placeholder row that reads as corrupt. If `keep` is true and a register is lost, the old
    database is saved at `kept(file)`.

    Raises:
        apsw.Error: The rebuild failed, and the data is unchanged. FullError means a lack of space. An error that
            satisfies `pages.is_damage` means that the missing data cannot be identified.
    """
    with empty_copy(connection, file, vfs) as copy:
        schema = [
            (str(kind), str(name), str(sql))
            for kind, name, sql in connection.execute("SELECT type, name, sql FROM sqlite_master WHERE sql IS NOT NULL")
        ]
        lost: list[str] = []
        with transaction(copy):
            # indexes before the rows: after them, SQLite would sort each in the system's temporary directory
            for _, _, sql in sorted(schema, key=lambda entry: entry[0] != "table"):
                copy.execute(sql)
            for kind, name, _ in schema:
                if kind == "table":
                    lost += _take_over(_Table(connection, copy, name), slot_of)
            copy.pragma("user_version", connection.pragma("user_version"))
        pages.make_readable(file, vfs)  # everything else is in the copy, and SQLite reads each page that it replaces
        with _unchecked(connection):
            if keep and lost and vfs is None:
                _keep(connection, file)
            with connection.backup("main", copy, "main") as copying:  # reads the old pages too, valid or not
                copying.step(-1)
    return lost


def kept(file: Path) -> Path:
    """Return the path at which `rebuild` saves the corrupt database if registers were lost."""
    return file.with_name(f"{file.name}.corrupt")


def check_other_tables(connection: apsw.Connection) -> None:
    """Read every table except `registers` in full, to detect corruption.

    Raises:
        apsw.Error: A table is unreadable. These tables cannot be repaired, so the disk is lost.
    """
    for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        if name != REGISTERS:
            for _ in connection.execute(f"SELECT * FROM {name}"):
                pass


class _Table:
    """A table in the source and in the copy. Texts are copied as bytes, as corrupt ones may not be valid text."""

    def __init__(self, source: apsw.Connection, copy: apsw.Connection, name: str) -> None:
        self.name = name
        self._source = source
        self._copy = copy
        columns = [(column, kind) for _, column, kind, *_ in source.execute(f"PRAGMA table_info({name})")]
        read = ", ".join(f"CAST({column} AS BLOB)" if kind == "TEXT" else column for column, kind in columns)
        written = ", ".join("CAST(? AS TEXT)" if kind == "TEXT" else "?" for _, kind in columns)
        self._select = f"SELECT {read} FROM {name}"
        self._insert = f"INSERT INTO {name} VALUES ({written})"

    def copy_all(self) -> None:
        self._copy.executemany(self._insert, self._source.execute(self._select))

    def copy_each(self, paths: str, slot_of: Callable[[str], int]) -> Iterator[str]:
        """Copy one by one the registers that the SQL query `paths` selects, and yield the paths of unreadable rows."""
        self._copy.execute(f"DELETE FROM {self.name}")
        find = f"{self._select} WHERE path = CAST(? AS TEXT)"
        for (path,) in self._source.execute(paths):
            row: tuple[Any, ...]
            try:
                (row,) = self._source.execute(find, (path,))
            except apsw.Error as error:
                if not pages.is_damage(error):
                    raise
                name = path.decode()
                row = lost_row(path, slot_of(name))
                yield name
            self._copy.execute(self._insert, row)


def _take_over(table: _Table, slot_of: Callable[[str], int]) -> list[str]:
    """Copy the readable rows of a table, and return the paths of the registers that are lost."""
    try:
        table.copy_all()
        return []
    except apsw.Error as error:
        if table.name not in (REGISTERS, IMPORTED) or not pages.is_damage(error):
            raise
    if table.name == IMPORTED:
        return []
    try:
        return list(table.copy_each(BY_ROWS, slot_of))
    except apsw.Error as error:
        if not pages.is_damage(error):
            raise
    return list(table.copy_each(BY_INDEXES, slot_of))


@contextmanager
def empty_copy(connection: apsw.Connection, file: Path, vfs: str | None) -> Iterator[apsw.Connection]:
    """Return a context with an empty temporary database, beside `file` or, for a simulated disk, in memory."""
    beside = file.with_name(f"{file.name}.rebuilt")
    if vfs is None:
        beside.unlink(missing_ok=True)
        needed_bytes = COPIES * int(connection.pragma("page_count")) * int(connection.pragma("page_size"))
        free_bytes = shutil.disk_usage(file.parent).free
        if free_bytes < needed_bytes:
            raise apsw.FullError(f"{needed_bytes} bytes are needed to rebuild {file}, {free_bytes} are free")
    copy = apsw.Connection(str(beside) if vfs is None else ":memory:")
    try:
        copy.reserve_bytes(reserve=pages.CHECKSUM_BYTES)
        copy.pragma("journal_mode", "off")
        copy.pragma("synchronous", "off")
        # This also writes the first page, from which the extension learns that there are checksums. Otherwise the
        # pages that overflow the cache would get none, and be taken for corrupt when they are read back.
        copy.pragma("auto_vacuum", "incremental")
        yield copy
    finally:
        copy.close(True)
        if vfs is None:
            beside.unlink(missing_ok=True)


@contextmanager
def _unchecked(connection: apsw.Connection) -> Iterator[None]:
    connection.pragma("checksum_verification", "off")
    try:
        yield
    finally:
        connection.pragma("checksum_verification", "on")


def _keep(connection: apsw.Connection, file: Path) -> None:
    kept(file).unlink(missing_ok=True)
    to = apsw.Connection(str(kept(file)))
    try:
        with to.backup("main", connection, "main") as copying:
            copying.step(-1)
    finally:
        to.close()
