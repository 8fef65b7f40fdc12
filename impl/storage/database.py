"""The SQLite database that holds a node's registers: queries, writes and errors. Blocking; for threads only.

The schema and its migrations are in `migrate.py`.

All slots share one database: a commit costs one fsync whatever is in it, so requests of all slots can share it. Inline
bodies are the last column of their row, on overflow pages that lists and digests never read.
"""

import contextlib
import shutil
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

import apsw
import msgspec
import structlog

from impl.errors import AmberioError, ConfigError, Damaged, DiskFull, InternalError, NothingWritten
from impl.model import NO_BALLOT, VIRGIN, AcceptedPage, Ballot, Head, Register, SetAside, Unshipped, vacant
from impl.storage import log_end, pages
from impl.storage.layout import replacement
from impl.storage.migrate import CHECKED_PAGES, format_of, migrate
from impl.storage.rows import (
    PUT,
    WITHOUT_BODY,
    RottenRow,
    RottenRows,
    Row,
    decode_set_aside,
    each,
    unbodied,
    whole,
)

_ACCEPTED: Final = "SELECT path, slot, accepted_round, accepted_node FROM registers"
WAL_PAGES_MAX: Final = 8000
"""Pages in the log before they are copied back: 32 MiB, so that this rarely delays a request."""
BUSY_MS: Final = 5000
START_BYTES: Final = 256 * 1024
"""What SQLite needs to open a database, and a node to record its start."""
CACHE_KIB: Final = 16 * 1024

log = structlog.get_logger(__name__)

PROMISED: Final = "promised"
"""The counter that bounds the rounds of all ballots ever promised on this disk. It outlives the rows with the promises.
"""
PROMISED_BLOCK: Final = 2**16
"""The counter is raised by this much at a time, so that few commits write it."""


class Checked(msgspec.Struct, frozen=True):
    """The result of checking some rows: the rotten ones, how many rows and bytes were read, and where to continue."""

    rotten: list[RottenRow]
    rows: int
    size_bytes: int
    next_after: str | None


class WithParts(msgspec.Struct, frozen=True):
    """A page of registers whose heads name parts, each with path and slot, without body; and the rows that have rotted.

    Those may name parts, too. `next_after` is the path to continue after, None at the end.
    """

    registers: list[tuple[str, int, Register]]
    rotten: list[RottenRow]
    next_after: str | None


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
    if isinstance(error, apsw.FullError | apsw.IOError | apsw.CantOpenError) and not _has_room(file.parent):
        return DiskFull(f"{file.parent}: the disk is full, and has no room for a start; free {START_BYTES} bytes there")
    remedy = replacement(file.parent)
    if pages.is_damage(error) or isinstance(error, apsw.NotADBError):
        return Damaged(f"{file}: cannot be used as a database: {error}; {remedy}")
    if isinstance(error, apsw.CantOpenError | apsw.ReadOnlyError | apsw.PermissionsError | apsw.IOError):
        remedy = f"check that it is a file which this user may write to, on a disk that works; if not, {remedy}"
    return ConfigError(f"{file}: cannot be used as a database: {error}; {remedy}")


def damaged(file: Path, error: apsw.Error) -> Damaged:
    """The error for a database that is damaged, so that it is unknown what is missing."""
    return Damaged(f"{file}: is damaged: {error}; {replacement(file.parent)}")


def _has_room(directory: Path) -> bool:
    try:
        return shutil.disk_usage(directory).free >= START_BYTES
    except OSError:
        return True


def as_error(error: BaseException) -> AmberioError:
    """Translate an error of SQLite, or of a thread that uses it, into one of ours.

    Only after an SQLite error other than a full disk is it unknown what was written.
    """
    if isinstance(error, apsw.FullError):
        return DiskFull(f"the disk is full: {error}; nothing was written here")
    if not isinstance(error, apsw.Error):
        log.error("the registers' database could not be read or written", error=repr(error), exc_info=error)
        return NothingWritten(f"unexpected {type(error).__name__}: {error}")
    if pages.is_damage(error):
        return InternalError(f"the database has rotted, and nobody knows what is missing: {error}")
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


def write(connection: apsw.Connection, rows: list[Row], events: list[tuple[int, bytes]], prune: int) -> None:
    """Write rows and events, and delete the events up to number `prune`; within the caller's transaction.

    The last event stays until there is a newer one, for `last_event`.
    """
    connection.executemany(PUT, rows)
    if events:
        # one row for the group: its numbers are consecutive, and the JSON has no line breaks
        lines = b"\n".join(event for _, event in events)
        connection.execute("INSERT INTO events VALUES (?, ?)", (events[-1][0], lines))
        connection.execute("DELETE FROM events WHERE number <= ?", (prune,))


def forget(connection: apsw.Connection, paths: Iterable[str], left: Iterable[tuple[int, Register]]) -> None:
    """Delete the rows of these paths, and raise the floors of their slots; within the caller's transaction.

    Both in one transaction, so that a promise is never missing from the disk.
    """
    connection.executemany("DELETE FROM registers WHERE path = ?", [(path,) for path in paths])
    for slot, register in left:
        raise_floor(connection, slot, register)


def raise_floor(connection: apsw.Connection, slot: int, left: Register) -> None:
    """Raise the floor of a slot to cover a path that was forgotten there; within the caller's transaction."""
    floor = next((floor for _, floor in floors(connection, slot)), VIRGIN)
    raised = raised_floor(floor, left)
    generation = raised.head.generation if raised.head else 0
    connection.execute(
        "INSERT OR REPLACE INTO floors VALUES (?, ?, ?, ?)",
        (slot, raised.promised.round, raised.promised.node, generation),
    )


def raised_floor(floor: Register, left: Register) -> Register:
    """The floor of a slot after forgetting a path: the higher promise, and the higher generation."""
    generations = [register.head.generation for register in (floor, left) if register.head is not None]
    return Register(max(floor.promised, left.promised), NO_BALLOT, vacant(max(generations, default=0)))


def floors(connection: apsw.Connection, slot: int | None = None) -> Iterator[tuple[int, Register]]:
    """The floor of each slot that has one, or of one slot: what is known of a path that has no row there."""
    where = "" if slot is None else f" WHERE slot = {slot}"
    for found, number, node, generation in connection.execute(f"SELECT * FROM floors{where}"):
        yield found, Register(Ballot(number, node), NO_BALLOT, vacant(generation))


def read_events(connection: apsw.Connection) -> Iterator[tuple[int, bytes]]:
    """The stored events, in order of their numbers."""
    for last, lines in connection.execute("SELECT number, events FROM events ORDER BY number"):
        group = bytes(lines).split(b"\n")
        yield from enumerate(group, last - len(group) + 1)


def last_event(connection: apsw.Connection) -> int:
    """The number of the last event that this incarnation committed; 0 if there is none."""
    ((number,),) = connection.execute("SELECT max(number) FROM events")
    return int(number or 0)


def read(connection: apsw.Connection, path: str) -> Register | None:
    """The register of a path, None if there is no row; raises RottenRows."""
    row = connection.execute(f"SELECT {WITHOUT_BODY}, body FROM registers WHERE path = ?", (path,)).fetchone()
    return None if row is None else whole(row)[1]


def read_all(connection: apsw.Connection, paths: list[str]) -> dict[str, Register]:
    """The registers of those paths that have a row; raises RottenRows."""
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


def known_page(
    connection: apsw.Connection, slots: Collection[int], after: str | None, limit: int
) -> tuple[list[str], str | None]:
    """The paths in these slots that have a row, among the next `limit` registers of all slots; and where to continue.

    Raises RottenRows, as the caller takes a path that is left out for one that never existed.
    """
    wanted = frozenset(slots)
    rows = connection.execute(
        f"SELECT {WITHOUT_BODY} FROM registers WHERE path > ? ORDER BY path LIMIT ?", (after or "", limit)
    )
    found = list(each(rows, lambda row: (unbodied(row)[0], row[6])))
    return [path for path, slot in found if slot in wanted], found[-1][0] if len(found) == limit else None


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
        "SELECT COUNT(*) FROM registers INDEXED BY set_aside WHERE set_aside IS NOT NULL"
    )
    return int(count), int(size_bytes), int(refused)


def set_aside(connection: apsw.Connection, after: str, limit: int) -> list[tuple[str, SetAside]]:
    """The next paths whose heads the archive refuses, each with the reason."""
    rows = connection.execute(
        "SELECT path, set_aside FROM registers INDEXED BY set_aside "
        "WHERE set_aside IS NOT NULL AND path > ? ORDER BY path LIMIT ?",
        (after, limit),
    )
    return [(path, decode_set_aside(encoded)) for path, encoded in rows]


def unsettled(connection: apsw.Connection, after: str, limit: int) -> list[tuple[str, int]]:
    """The next paths whose archived generation is not settled, each with that generation."""
    rows = connection.execute(
        "SELECT path, archived FROM registers INDEXED BY unsettled "
        "WHERE archived > 0 AND is_settled = 0 AND path > ? ORDER BY path LIMIT ?",
        (after, limit),
    )
    return [(path, archived) for path, archived in rows]


def imported_part(connection: apsw.Connection, path: str, etag: str, part: int) -> str | None:
    """The digest of a part of an imported body, if it was read before."""
    row = connection.execute(
        "SELECT digest FROM imported WHERE path = ? AND etag = ? AND part = ?", (path, etag, part)
    ).fetchone()
    return None if row is None else str(row[0])


def keep_imported_part(connection: apsw.Connection, path: str, etag: str, part: int, digest: str) -> None:
    """Store the digest of a part of an imported body."""
    connection.execute("INSERT OR REPLACE INTO imported VALUES (?, ?, ?, ?)", (path, etag, part, digest))


def registers_with_parts(connection: apsw.Connection, after: str, limit: int) -> WithParts:
    """Among the next `limit` registers after a path, those whose head names parts."""
    rows = connection.execute(
        f"SELECT {WITHOUT_BODY} FROM registers WHERE path > ? ORDER BY path LIMIT ?", (after, limit)
    )
    found: list[tuple[str, int, Register]] = []
    rotten: list[RottenRow] = []
    last, count = b"", 0
    for row in rows:
        last, count = row[0], count + 1
        try:
            path, register = unbodied(row)
        except RottenRows as error:
            rotten.extend(error.rows)
            continue
        if register.head is not None and _names_parts(register.head):
            found.append((path, row[6], register))
    return WithParts(found, rotten, last.decode(errors="replace") if count == limit else None)


def _names_parts(head: Head) -> bool:
    return bool(head.parts) or any(version.parts for version in head.older)


def check_page(connection: apsw.Connection, after: str, limit: int) -> Checked:
    """Verify the checksums of the next `limit` rows after a path."""
    rows = connection.execute(
        f"SELECT {WITHOUT_BODY}, body FROM registers WHERE path > ? ORDER BY path LIMIT ?", (after, limit)
    )
    rotten: list[RottenRow] = []
    count = size_bytes = 0
    path = b""
    for row in rows:
        path = row[0]
        count += 1
        size_bytes += sum(len(column) for column in row if isinstance(column, bytes))
        try:
            whole(row)
        except RottenRows as error:
            rotten.extend(error.rows)
    return Checked(rotten, count, size_bytes, path.decode(errors="replace") if count == limit else None)


def of_slot(connection: apsw.Connection, slot: int) -> Iterator[tuple[str, Register]]:
    """The registers of one slot, without bodies, in byte order of their paths; raises RottenRows."""
    rows = connection.execute(f"SELECT {WITHOUT_BODY} FROM registers WHERE slot = ? ORDER BY path", (slot,))
    return each(rows, unbodied)


def get_number(connection: apsw.Connection, key: str) -> int:
    """A counter of the node; 0 if it was never set."""
    for (value,) in connection.execute("SELECT value FROM node WHERE key = ?", (key,)):
        return int(value)
    return 0


def set_number(connection: apsw.Connection, key: str, value: int) -> None:
    connection.execute("INSERT OR REPLACE INTO node VALUES (?, ?)", (key, value))
