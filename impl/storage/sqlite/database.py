"""The SQLite database that holds a node's registers: queries, writes and errors. Blocking; for threads only.

The schema and its migrations are in `migrate.py`.

All slots share one database: a commit costs one fsync whatever is in it, so requests of all slots can share it. Inline
bodies are the last column of their row, on overflow pages that lists and digests never read.
"""

import contextlib
import shutil
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import apsw
import msgspec

from impl.errors import AmberioError, ConfigError, Damaged, DiskFull, InternalError
from impl.model import NO_BALLOT, AcceptedPage, Ballot, Quarantine, Register, Unshipped, vacant
from impl.storage.disk_labels import DiskEntry
from impl.storage.engine import Batch, CorruptPages, CorruptRow, CorruptRows, DiskState, Loaded
from impl.storage.layout import replacement
from impl.storage.listing import MARKER, TOMBSTONE
from impl.storage.sqlite import log_end, pages
from impl.storage.sqlite.migrate import CHECKED_PAGES, FORMAT, format_of, migrate
from impl.storage.sqlite.rows import (
    AGREED,
    PUT,
    UNKNOWN_SLOT,
    WITHOUT_BODY,
    Row,
    decode_quarantine,
    each,
    row_of,
    unbodied,
    whole,
)

_ACCEPTED: Final = "SELECT path, slot, accepted_round, accepted_node FROM registers"
WAL_PAGES_MAX: Final = 2000
"""Pages in the log before they are copied back: 8 MiB. Commits wait for that, and so do others on the same disk."""
BUSY_MS: Final = 5000
START_BYTES: Final = 256 * 1024
"""What SQLite needs to open a database, and a node to record its start."""
CACHE_KIB: Final = 16 * 1024


def open_database(
    file: Path,
    *,
    read_only: bool = False,
    vfs: str | None = None,
    is_fsynced: bool = True,
    may_migrate: bool = True,
) -> apsw.Connection:
    """Open the database, and create it if it is missing. An older format is migrated, if `may_migrate`.

    Raises ConfigError for a file that is not our database or has an unsupported format; Damaged; DiskFull.

    Every connection to a file sees what was committed last (WAL); only one may write. With a `vfs`, such as a simulated
    disk, there can be one connection only, as it has no shared memory. COMMIT never copies the log back: `copy_back`
    does, so that an error shows which of the two failed.
    """
    pages.need_checksums()
    found_log = Path(f"{file}-wal")
    try:
        if not read_only:
            log_end.write_again(found_log, vfs)
        flags = apsw.SQLITE_OPEN_READONLY if read_only else apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE
        connection = apsw.Connection(str(file), flags=flags, vfs=vfs)
    except apsw.Error as error:
        raise _unusable(file, error) from None
    try:
        if vfs is not None:
            connection.pragma("locking_mode", "exclusive")
        connection.set_busy_timeout(BUSY_MS)
        connection.pragma("cache_size", -CACHE_KIB)
        if read_only:
            return connection
        seen = format_of(connection, file, may_migrate)
        if seen == 0:
            connection.reserve_bytes(reserve=pages.CHECKSUM_BYTES)
        elif seen >= CHECKED_PAGES:
            if connection.reserve_bytes() != pages.CHECKSUM_BYTES:
                raise apsw.CorruptError("its header has rotted")  # which also records whether pages have checksums
            taken, _ = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
            if is_fsynced and log_end.has_rotted(found_log, vfs, taken):
                raise apsw.CorruptError("its log has rotted")
        connection.pragma("journal_mode", "wal")
        connection.pragma("synchronous", "full" if is_fsynced else "off")
        connection.pragma("wal_autocheckpoint", 0)
        migrate(connection, file, seen, vfs)
        if 0 < seen < FORMAT:
            cut_log(connection)  # which has all of the data now, and would keep its size
    except apsw.Error as error:
        abandon(connection)
        raise _unusable(file, error) from None
    except AmberioError:
        abandon(connection)
        raise
    return connection


def abandon(connection: apsw.Connection) -> None:
    """Close the connection without copying the log back.

    That would delete the log, and what had rotted there would be missing unnoticed at the next start.
    """
    with contextlib.suppress(apsw.ConnectionClosedError):
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        connection.close(True)


def _unusable(file: Path, error: apsw.Error) -> AmberioError:
    if isinstance(error, apsw.FullError | apsw.IOError | apsw.CantOpenError) and not _has_free_space(file.parent):
        return DiskFull(f"{file.parent}: the disk is full, and has no room for a start; free {START_BYTES} bytes there")
    remedy = replacement(file.parent)
    if pages.is_damage(error) or isinstance(error, apsw.NotADBError):
        return Damaged(f"{file}: cannot be used as a database: {error}; {remedy}")
    if isinstance(error, apsw.CantOpenError | apsw.ReadOnlyError | apsw.PermissionsError | apsw.IOError):
        remedy = f"check that it is a file which this user may write to, on a disk that works; if not, {remedy}"
    return ConfigError(f"{file}: cannot be used as a database: {error}; {remedy}")


def _has_free_space(directory: Path) -> bool:
    try:
        return shutil.disk_usage(directory).free >= START_BYTES
    except OSError:
        return True


def as_error(error: apsw.Error) -> AmberioError:
    """Translate an error of SQLite into one of an engine's."""
    if isinstance(error, apsw.FullError):
        return DiskFull(f"the disk is full: {error}; nothing was written here")
    if pages.is_damage(error):
        return CorruptPages(f"the database has rotted, and nobody knows what is missing: {error}")
    return InternalError(f"the disk failed: {error}")


def commit(connection: apsw.Connection, write_all: Callable[[], None]) -> float:
    """Run `write_all` in one transaction, durable on return; returns how long its COMMIT took, in seconds.

    The duration is for operators only; nothing depends on it. On any error the transaction is rolled back, and the
    error is raised.
    """
    connection.execute("BEGIN IMMEDIATE")
    try:
        write_all()
        began_s = time.perf_counter()
        connection.execute("COMMIT")
        return time.perf_counter() - began_s
    except BaseException:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise


def copy_back(connection: apsw.Connection) -> None:
    """Copy the log into the database, except for pages that readers still need. An error changes nothing committed."""
    connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)


def cut_log(connection: apsw.Connection) -> None:
    """Copy the log back and truncate it, if there is room to do so and there are no readers."""
    connection.set_busy_timeout(0)
    try:
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    except (apsw.FullError, apsw.BusyError, apsw.LockedError):
        pass
    finally:
        connection.set_busy_timeout(BUSY_MS)


def write_batch(connection: apsw.Connection, batch: Batch) -> None:
    """Write all of a batch but its agreed deletions (scans.py); within the caller's transaction."""
    if batch.puts:
        connection.executemany(PUT, [row_of(put.path, put.slot, put.register, put.is_tiered) for put in batch.puts])
    if batch.gone:
        connection.executemany("DELETE FROM registers WHERE path = ?", [(path,) for path in batch.gone])
    if batch.prune:
        connection.execute("DELETE FROM events WHERE number <= ?", (batch.prune,))
    if batch.events:
        # one row for the group: its numbers are consecutive, and the JSON has no line breaks
        lines = b"\n".join(event for _, event in batch.events)
        connection.execute("INSERT INTO events VALUES (?, ?)", (batch.events[-1][0], lines))
    for row in batch.imported:
        connection.execute("INSERT OR REPLACE INTO imported VALUES (?, ?, ?, ?)", row)
    _write_state(connection, batch)


def _write_state(connection: apsw.Connection, batch: Batch) -> None:
    for key, value in batch.numbers.items():
        if value is None:
            connection.execute("DELETE FROM node WHERE key = ?", (key,))
        else:
            connection.execute("INSERT OR REPLACE INTO node VALUES (?, ?)", (key, value))
    for slot, floor in batch.floors.items():
        row = slot, floor.promised.round, floor.promised.node, floor.head.generation if floor.head else 0
        connection.execute("INSERT OR REPLACE INTO floors VALUES (?, ?, ?, ?)", row)
    if batch.disk_generations is not None:
        connection.execute("DELETE FROM disk_generations")
        connection.executemany("INSERT INTO disk_generations VALUES (?, ?)", list(batch.disk_generations.items()))
    if batch.behind is not None:
        connection.execute("DELETE FROM behind")
        connection.executemany("INSERT INTO behind VALUES (?)", [(slot,) for slot in sorted(batch.behind)])
    if batch.disks is not None:
        connection.execute("DELETE FROM disks")
        connection.executemany("INSERT INTO disks VALUES (?, ?, ?, ?)", list(map(msgspec.structs.astuple, batch.disks)))


def read_state(connection: apsw.Connection) -> DiskState:
    """The contents of the small tables."""
    disks = connection.execute("SELECT disk, node, weight, disk_generation FROM disks ORDER BY disk").fetchall()
    return DiskState(
        numbers={key: value for key, value in connection.execute("SELECT key, value FROM node")},
        floors={
            slot: Register(Ballot(number, node), NO_BALLOT, vacant(generation))
            for slot, number, node, generation in connection.execute("SELECT * FROM floors")
        },
        disk_generations={
            node: disk_generation
            for node, disk_generation in connection.execute(
                "SELECT node, disk_generation FROM disk_generations ORDER BY node"
            )
        },
        behind=frozenset(slot for (slot,) in connection.execute("SELECT slot FROM behind")),
        disks=msgspec.convert(disks, tuple[DiskEntry, ...]),
    )


def read_events(connection: apsw.Connection) -> Iterator[tuple[int, bytes]]:
    """The stored events, in order of their numbers."""
    for last, lines in connection.execute("SELECT number, events FROM events ORDER BY number"):
        group = bytes(lines).split(b"\n")
        yield from enumerate(group, last - len(group) + 1)


def last_event(connection: apsw.Connection) -> int:
    """The number of the last event that this incarnation committed; 0 if there is none."""
    ((number,),) = connection.execute("SELECT max(number) FROM events")
    return int(number or 0)


def read_all(connection: apsw.Connection, paths: Sequence[str]) -> dict[str, Register]:
    """The registers of those paths that have a row; raises CorruptRows."""
    query = f"SELECT {WITHOUT_BODY}, body FROM registers WHERE path IN ({', '.join('?' * len(paths))})"
    return dict(map(whole, connection.execute(query, paths).fetchall()))


def accepted(connection: apsw.Connection) -> Iterator[tuple[int, str]]:
    """Each register that has accepted something: its slot, and the ballot's round and node and the path as one text."""
    return connection.execute(
        "SELECT slot, accepted_round || ' ' || accepted_node || ' ' || path FROM registers WHERE accepted_node <> ''"
    )


def accepted_page(connection: apsw.Connection, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
    """The ballots accepted in these slots, among the next `limit` registers of all slots; in byte order of paths."""
    wanted = frozenset(slots)
    rows = list(connection.execute(f"{_ACCEPTED} WHERE path > ? ORDER BY path LIMIT ?", (after or "", limit)))
    ballots = [(path, Ballot(number, node)) for path, slot, number, node in rows if slot in wanted and node]
    return AcceptedPage(ballots, rows[-1][0] if len(rows) == limit else None)


def unshipped(connection: apsw.Connection, after: tuple[int, str], limit: int) -> list[Unshipped]:
    """The next registers that wait to be shipped, oldest write first; `after` is a time and a path."""
    rows = connection.execute(
        "SELECT unshipped_since_ms, path, slot, unshipped_bytes FROM registers INDEXED BY unshipped "
        "WHERE unshipped_since_ms IS NOT NULL AND (unshipped_since_ms, path) > (?, ?) "
        "ORDER BY unshipped_since_ms, path LIMIT ?",
        (*after, limit),
    )
    return [Unshipped(*row) for row in rows]


def waiting(connection: apsw.Connection) -> tuple[int, int, int]:
    """The number of registers that wait to be shipped, their size in bytes, and the number of those set aside."""
    ((count, size_bytes),) = connection.execute(
        "SELECT COUNT(*), TOTAL(unshipped_bytes) FROM registers INDEXED BY unshipped "
        "WHERE unshipped_since_ms IS NOT NULL"
    )
    ((refused,),) = connection.execute(
        "SELECT COUNT(*) FROM registers INDEXED BY quarantined WHERE quarantined IS NOT NULL"
    )
    return int(count), int(size_bytes), int(refused)


def quarantined(connection: apsw.Connection, after: str, limit: int) -> list[tuple[str, Quarantine]]:
    """The next paths whose heads the archive refuses, each with the reason."""
    rows = connection.execute(
        "SELECT path, quarantined FROM registers INDEXED BY quarantined "
        "WHERE quarantined IS NOT NULL AND path > ? ORDER BY path LIMIT ?",
        (after, limit),
    )
    return [(path, decode_quarantine(encoded)) for path, encoded in rows]


def unfinalized(connection: apsw.Connection, after: str, limit: int) -> list[tuple[str, int]]:
    """The next paths whose archived generation is not finalized, each with that generation."""
    rows = connection.execute(
        "SELECT path, archived FROM registers INDEXED BY unfinalized "
        "WHERE archived > 0 AND is_finalized = 0 AND path > ? ORDER BY path LIMIT ?",
        (after, limit),
    )
    return [(path, archived) for path, archived in rows]


def imported_part(connection: apsw.Connection, path: str, etag: str, part: int) -> str | None:
    """The digest of a part of an imported body, if it was read before."""
    row = connection.execute(
        "SELECT digest FROM imported WHERE path = ? AND etag = ? AND part = ?", (path, etag, part)
    ).fetchone()
    return None if row is None else str(row[0])


def imported_among(connection: apsw.Connection, digests: Collection[str]) -> list[tuple[str, str]]:
    """The paths and digests of the parts of imported bodies that have one of these digests. Reads the whole table."""
    rows = connection.execute("SELECT path, digest FROM imported")
    return sorted({(str(path), str(digest)) for path, digest in rows if digest in digests})


def page(connection: apsw.Connection, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
    """The next `limit` rows after a path, each verified as far as it is read."""
    columns, load = (f"{WITHOUT_BODY}, body", whole) if with_bodies else (WITHOUT_BODY, unbodied)
    rows = connection.execute(f"SELECT {columns} FROM registers WHERE path > ? ORDER BY path LIMIT ?", (after, limit))
    return _loaded(rows, load)


def tombstones(connection: apsw.Connection, after: str, limit: int) -> list[Loaded | CorruptRow]:
    """The next `limit` tombstones after a path, found by the indexes of deletions."""
    rows = connection.execute(
        f"SELECT {WITHOUT_BODY} FROM registers WHERE path IN ("
        "SELECT path FROM registers INDEXED BY fresh_deletions "
        f"WHERE deletion IN ({TOMBSTONE}, {MARKER}) AND deletion = {TOMBSTONE} AND path > ?1 UNION ALL "
        "SELECT path FROM registers INDEXED BY agreed "
        f"WHERE deletion IN ({AGREED[TOMBSTONE]}, {AGREED[MARKER]}) AND deletion = {AGREED[TOMBSTONE]} AND path > ?1 "
        "ORDER BY path LIMIT ?2) ORDER BY path",
        (after, limit),
    )
    return _loaded(rows, unbodied)


def _loaded(rows: Iterable[Row], load: Callable[[Row], tuple[str, Register]]) -> list[Loaded | CorruptRow]:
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


def of_slot(connection: apsw.Connection, slot: int) -> Iterator[tuple[str, Register]]:
    """The registers of one slot, without bodies, in byte order of their paths; raises CorruptRows."""
    query = f"SELECT {WITHOUT_BODY} FROM registers WHERE slot IN (?, {UNKNOWN_SLOT}) ORDER BY path"
    return each(connection.execute(query, (slot,)), unbodied)
