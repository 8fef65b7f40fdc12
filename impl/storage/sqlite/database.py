"""Functions that open and write a disk's SQLite database. They block, so do not call them on the event loop.

The schema and its migrations are in `migrate.py`, and the queries are in `engine.py` and `scans.py`.

All slots of a disk share one database, so that their requests can share the single fsync of a commit. An inline body is
the last column of its row, and lies on overflow pages that listings and digests never read.
"""

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import apsw
import msgspec

from impl.base.errors import AmberioError, ConfigError, Damaged, DiskFull, InternalError
from impl.base.model import NO_BALLOT, Ballot, Register, vacant
from impl.config.tiers import ArchiveSettings
from impl.protocol.upgrade import OLDEST
from impl.storage.disk_labels import DiskEntry
from impl.storage.early import NO_ARCHIVE
from impl.storage.engine import Batch, CorruptPages, DiskState
from impl.storage.layout import replacement
from impl.storage.listing import TOMBSTONE
from impl.storage.sqlite import log_end, pages
from impl.storage.sqlite.convert import UNCHECKED
from impl.storage.sqlite.migrate import FORMAT, format_of, migrate, require_known, upgrade, version_of
from impl.storage.sqlite.rows import (
    AGREED,
    FRESH,
    PUT,
    row_of,
)

WAL_PAGES_MAX: Final = 2000
"""The number of pages in the write-ahead log (8 MiB) that triggers a checkpoint.

A checkpoint delays commits, and other users of the same disk.
"""
FREE_PAGES_MAX: Final = 256
FREE_SHARE_MAX: Final = 0.2
"""The fraction of free pages above which the file is shrunk, provided that they also exceed `FREE_PAGES_MAX`."""
COMPACT_PAGES: Final = 32
"""The number of pages that one compaction step releases, chosen to fit in the reserve of a very small disk."""
BUSY_MS: Final = 5000
START_BYTES: Final = 256 * 1024
"""The free space that is needed to open a database and record the node's start."""
CACHE_KIB: Final = 16 * 1024


def open_database(
    file: Path,
    *,
    read_only: bool = False,
    vfs: str | None = None,
    is_fsynced: bool = True,
    may_migrate: bool = True,
    archive: ArchiveSettings = NO_ARCHIVE,
) -> apsw.Connection:
    """Open a register database in WAL mode, creating or migrating it unless `read_only` is true.

    Every connection sees the last commit, but only one may write. Automatic checkpoints are off, and the caller must
    use `copy_back`, so that a failed commit can be distinguished from a failed checkpoint.

    Args:
        vfs: The name of a SQLite VFS, such as a simulated disk, or None for the real file system. Such a VFS has no
            shared memory, so it allows only one connection.
        is_fsynced: Whether commits are synced to disk.
        may_migrate: Whether a database in an older format is migrated instead of refused.
        archive: The section `archive` of the configuration, which the conversion of an early format needs.

    Raises:
        ConfigError: The file is inaccessible, belongs to another program, or has an unsupported format.
        Damaged: The database or its log is corrupt.
        DiskFull: There is not enough space to open or migrate the database.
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
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)  # or each query with `LIMIT ?` is compiled anew
        if read_only:
            return connection
        seen = format_of(connection, file, may_migrate)
        if seen == 0:
            connection.reserve_bytes(reserve=pages.CHECKSUM_BYTES)
            connection.pragma("auto_vacuum", "incremental")
        else:
            if connection.reserve_bytes() != (0 if seen == UNCHECKED else pages.CHECKSUM_BYTES):
                raise apsw.CorruptError("its header is corrupt")  # which also records whether pages have checksums
            taken, _ = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
            if is_fsynced and log_end.is_corrupt(found_log, vfs, taken):
                raise apsw.CorruptError("its log is corrupt")
        connection.pragma("journal_mode", "wal")
        connection.pragma("synchronous", "full" if is_fsynced else "off")
        connection.pragma("wal_autocheckpoint", 0)
        migrate(connection, file, seen, vfs, archive)
        if 0 < seen < FORMAT:
            cut_log(connection)  # which has all of the data now, and would keep its size
    except apsw.Error as error:
        abandon(connection)
        raise _unusable(file, error) from None
    except AmberioError:
        abandon(connection)
        raise
    return connection


def check_format(file: Path) -> None:
    """Raise UnsupportedFormat if a database on the real file system has an unknown format. Nothing is changed.

    A file that is missing or unreadable passes, because opening the database reports that.
    """
    # Without `immutable`, SQLite would create a log. With it, SQLite would ignore a number that is only in the log.
    with contextlib.suppress(apsw.Error, OSError):
        uri = f"{file.absolute().as_uri()}?immutable={int(not Path(f'{file}-wal').exists())}"
        connection = apsw.Connection(uri, flags=apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI)
        try:
            connection.execute("SELECT count(*) FROM sqlite_master").fetchall()  # verifies the page with the number
            require_known(int(connection.pragma("user_version")), file)
        finally:
            abandon(connection)


def abandon(connection: apsw.Connection) -> None:
    """Close a connection without a final checkpoint.

    A checkpoint would delete the log, so the next start could not detect commits lost to corruption in the log.
    """
    with contextlib.suppress(apsw.ConnectionClosedError):
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        connection.close(True)


def _unusable(file: Path, error: apsw.Error) -> AmberioError:
    if isinstance(error, apsw.FullError | apsw.IOError | apsw.CantOpenError) and not _has_free_space(file.parent):
        return DiskFull(
            f"{file.parent}: the disk is full, and has no space for startup; free {START_BYTES} bytes there"
        )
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
    """Convert a SQLite error into DiskFull, CorruptPages or, for any other failure, InternalError."""
    if isinstance(error, apsw.FullError):
        return DiskFull(f"the disk is full: {error}; nothing was written here")
    if pages.is_damage(error):
        return CorruptPages(f"the database is corrupt, and it is unknown what is missing: {error}")
    return InternalError(f"the disk failed: {error}")


def commit(connection: apsw.Connection, write_all: Callable[[], object]) -> float:
    """Run `write_all` in one durable transaction, and return the duration of its COMMIT in seconds.

    The duration is used only for monitoring. After any error, the transaction is rolled back and the error is raised.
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
    """Checkpoint the write-ahead log into the database file, except for pages that readers still need.

    An error does not affect committed data.
    """
    connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)


def is_sparse(connection: apsw.Connection) -> bool:
    """Return whether the database has enough free pages to make `shrink` worthwhile.

    The result is always false for an older database that was created without auto-vacuum, and cannot move its pages.
    """
    free = int(connection.execute("PRAGMA freelist_count").get)  # `pragma` would compile it at each commit
    if free <= FREE_PAGES_MAX or not connection.pragma("auto_vacuum"):
        return False
    return free > FREE_SHARE_MAX * int(connection.pragma("page_count"))


def shrink(connection: apsw.Connection, count: int = WAL_PAGES_MAX) -> bool:
    """Release up to `count` free pages, and return whether another call can release more.

    The file becomes smaller at the next `copy_back`. A full disk or a corrupt page makes the result false.
    """

    def vacuum() -> None:
        connection.execute(f"PRAGMA incremental_vacuum({count})").fetchall()

    try:
        commit(connection, vacuum)
        return bool(connection.pragma("auto_vacuum") and connection.pragma("freelist_count"))
    except apsw.Error as error:  # a corrupt page is repaired when a query or the scrubber finds it
        if not isinstance(error, apsw.FullError) and not pages.is_damage(error):
            raise
    return False


def cut_log(connection: apsw.Connection) -> None:
    """Checkpoint and truncate the write-ahead log. Give up silently if space is lacking or a reader uses the log."""
    connection.set_busy_timeout(0)
    try:
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    except (apsw.FullError, apsw.BusyError, apsw.LockedError):
        pass
    finally:
        connection.set_busy_timeout(BUSY_MS)


def write_batch(connection: apsw.Connection, batch: Batch) -> None:
    """Write all changes of a batch within the caller's transaction."""
    if batch.version > OLDEST:
        upgrade(connection, batch.version)
    if batch.puts:
        connection.executemany(PUT, [row_of(put.path, put.slot, put.register) for put in batch.puts])
    if batch.gone:
        connection.executemany("DELETE FROM registers WHERE path = ?", [(path,) for path in batch.gone])
    if batch.prune:
        connection.execute("DELETE FROM events WHERE number <= ?", (batch.prune,))
    if batch.events:
        # one row for the group: its numbers are consecutive, and the JSON has no line breaks
        lines = b"\n".join(event for _, event in batch.events)
        connection.execute("INSERT INTO events VALUES (?, ?)", (batch.events[-1][0], lines))
    _write_state(connection, batch)
    if batch.agreed:
        connection.executemany(
            f"UPDATE registers SET deletion = deletion + {AGREED[TOMBSTONE] - TOMBSTONE} "
            f"WHERE path = ? AND deletion IN ({FRESH}) AND accepted_round = ? AND accepted_node = ?",
            [(path, ballot.round, ballot.node) for path, ballot in batch.agreed],
        )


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
    """Read a disk's counters, floors and other `DiskState` from its database."""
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
        version=version_of(connection),
    )


def read_events(connection: apsw.Connection) -> Iterator[tuple[int, bytes]]:
    """Yield the stored trace events in ascending order, each as its number and a line of JSON."""
    for last, lines in connection.execute("SELECT number, events FROM events ORDER BY number"):
        group = bytes(lines).split(b"\n")
        yield from enumerate(group, last - len(group) + 1)
