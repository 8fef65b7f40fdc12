"""The schema of a node's database, and its migrations from older formats.

Formats are numbered; `user_version` records which one a file has. FORMATS[n] turns format n into format n + 1, and a
new database goes through all of them, so its schema is identical to that of a migrated one. To change the schema, add a
step; never edit one that was released.

An older database is first copied to `registers.db.format-<n>.backup`: complete, fsynced, read back and compared. Then
all steps and the new number are one transaction, so a crash leaves either the old format or the new one, and the next
start does the rest. (The steps up to format 7 are one transaction, and format 8, which rewrites all pages, is another.)
**A backup may be restored only if the node has not served since**: an acceptor that returns to an older state has
forgotten promises. After that, treat the node as one that has lost its disk.
"""

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

import apsw
import structlog

from impl.errors import ConfigError, DiskFull
from impl.storage.sqlite import pages, repair, rows
from impl.storage.sqlite.transactions import transaction

Step = Callable[[apsw.Connection], None]

_REGISTERS: Final = """
CREATE TABLE node (key TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE registers (
    path TEXT PRIMARY KEY, slot INTEGER NOT NULL,
    promised_round INTEGER NOT NULL, promised_node TEXT NOT NULL,
    accepted_round INTEGER NOT NULL, accepted_node TEXT NOT NULL,
    head BLOB, body BLOB
) WITHOUT ROWID;
CREATE TABLE events (number INTEGER PRIMARY KEY, events BLOB NOT NULL); -- number: that of the group's last event
"""
_TIERING: Final = """
ALTER TABLE registers ADD COLUMN archived INTEGER NOT NULL DEFAULT 0;
ALTER TABLE registers ADD COLUMN is_finalized INTEGER NOT NULL DEFAULT 0;
ALTER TABLE registers ADD COLUMN unshipped_since_ms INTEGER; -- NULL: there is nothing to ship
ALTER TABLE registers ADD COLUMN unshipped_bytes INTEGER;
CREATE INDEX unshipped ON registers (unshipped_since_ms, path, slot, unshipped_bytes)
    WHERE unshipped_since_ms IS NOT NULL;
CREATE INDEX unfinalized ON registers (path, archived) WHERE archived > 0 AND is_finalized = 0;
CREATE TABLE imported (
    path TEXT NOT NULL, etag TEXT NOT NULL, part INTEGER NOT NULL, digest TEXT NOT NULL,
    PRIMARY KEY (path, etag, part)
) WITHOUT ROWID;
"""
# For each slot, the highest promise and generation of all paths that were forgotten in it (spec: Floor).
_FORGETTING: Final = """
CREATE TABLE floors (
    slot INTEGER PRIMARY KEY, promised_round INTEGER NOT NULL, promised_node TEXT NOT NULL, generation INTEGER NOT NULL
);
"""

_DISKS: Final = """
CREATE TABLE disks (disk INTEGER PRIMARY KEY, node TEXT NOT NULL, weight REAL NOT NULL,
    disk_generation INTEGER NOT NULL);
"""
# `disk_generation` in the table of counters: how often the node was given an empty disk
# (impl/storage/records.py).
_DISK_GENERATIONS: Final = """
CREATE TABLE disk_generations (node TEXT PRIMARY KEY, disk_generation INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE behind (slot INTEGER PRIMARY KEY);
INSERT INTO node SELECT 'disk_generation', 1 FROM node WHERE key = 'incarnation' AND value > 0;
"""
# `tombstone`: 1, or 2 if a write quorum is known to have it; else 0, as in rows that are older than this format.
_SETTING_ASIDE: Final = """
ALTER TABLE registers ADD COLUMN quarantined BLOB; -- why the archive refuses the head; NULL: it does not
ALTER TABLE registers ADD COLUMN tombstone INTEGER NOT NULL DEFAULT 0;
CREATE INDEX quarantined ON registers (path) WHERE quarantined IS NOT NULL;
CREATE INDEX listed ON registers (path) WHERE tombstone < 2;
CREATE INDEX fresh_tombstones ON registers (path, accepted_round, accepted_node) WHERE tombstone = 1;
"""


# The body is last, as what follows it can only be read past all of its pages.
_CHECKSUMS: Final = """
DROP INDEX unshipped;
DROP INDEX unfinalized;
DROP INDEX quarantined;
DROP INDEX listed;
DROP INDEX fresh_tombstones;
ALTER TABLE registers RENAME TO unchecked;
CREATE TABLE registers (
    path TEXT PRIMARY KEY, slot INTEGER NOT NULL,
    promised_round INTEGER NOT NULL, promised_node TEXT NOT NULL,
    accepted_round INTEGER NOT NULL, accepted_node TEXT NOT NULL,
    archived INTEGER NOT NULL, is_finalized INTEGER NOT NULL,
    unshipped_since_ms INTEGER, unshipped_bytes INTEGER, -- NULL: there is nothing to ship
    quarantined BLOB, tombstone INTEGER NOT NULL,
    path_checksum BLOB NOT NULL, checksum BLOB NOT NULL, body_checksum BLOB, -- impl/storage/sqlite/rows.py
    head BLOB, body BLOB
) WITHOUT ROWID;
"""
_INDEXES: Final = """
DROP TABLE unchecked;
CREATE INDEX unshipped ON registers (unshipped_since_ms, path, slot, unshipped_bytes)
    WHERE unshipped_since_ms IS NOT NULL;
CREATE INDEX unfinalized ON registers (path, archived) WHERE archived > 0 AND is_finalized = 0;
CREATE INDEX quarantined ON registers (path) WHERE quarantined IS NOT NULL;
CREATE INDEX listed ON registers (path) WHERE tombstone < 2;
CREATE INDEX fresh_tombstones ON registers (path, accepted_round, accepted_node) WHERE tombstone = 1;
"""
# `deletion`: see rows.py. Lists have an index for each kind of row; `objects`, `fresh_deletions` and
# `agreed` name every path, and need no table to do so (repair.py).
_LISTS: Final = """
CREATE INDEX objects ON registers (path, deletion) WHERE deletion = 0;
CREATE INDEX markers ON registers (path, deletion) WHERE deletion IN (2, 4);
CREATE INDEX agreed ON registers (path, deletion) WHERE deletion IN (3, 4);
CREATE INDEX fresh_deletions ON registers (path, deletion, accepted_round, accepted_node) WHERE deletion IN (1, 2);
"""


# With `listed`, `agreed` names every path, and neither needs the table to do so.
_EVERY_PATH_TWICE: Final = """
DROP INDEX listed;
CREATE INDEX listed ON registers (path, tombstone) WHERE tombstone < 2;
CREATE INDEX agreed ON registers (path) WHERE tombstone = 2;
"""


# Without rowids, whole rows are the keys of a B-tree, and SQLite reads a body for each comparison on the way to a path.
_ROWIDS: Final = """
ALTER TABLE registers RENAME TO by_path;
CREATE TABLE registers (
    path TEXT PRIMARY KEY NOT NULL, slot INTEGER NOT NULL,
    promised_round INTEGER NOT NULL, promised_node TEXT NOT NULL,
    accepted_round INTEGER NOT NULL, accepted_node TEXT NOT NULL,
    archived INTEGER NOT NULL, is_finalized INTEGER NOT NULL,
    unshipped_since_ms INTEGER, unshipped_bytes INTEGER, -- NULL: there is nothing to ship
    quarantined BLOB, deletion INTEGER NOT NULL,
    path_checksum BLOB NOT NULL, checksum BLOB NOT NULL, body_checksum BLOB, entry_checksum BLOB,
    head BLOB, body BLOB
);
DROP INDEX objects;
"""
_OBJECTS: Final = "CREATE INDEX objects ON registers (path, deletion, accepted_round, accepted_node) WHERE deletion = 0"

# With these in its index, a list of objects reads no row, and so no page for each object.
_SUMMARIES: Final = """
ALTER TABLE registers RENAME TO unsummarised;
CREATE TABLE registers (
    path TEXT PRIMARY KEY NOT NULL, slot INTEGER NOT NULL,
    promised_round INTEGER NOT NULL, promised_node TEXT NOT NULL,
    accepted_round INTEGER NOT NULL, accepted_node TEXT NOT NULL,
    archived INTEGER NOT NULL, is_finalized INTEGER NOT NULL,
    unshipped_since_ms INTEGER, unshipped_bytes INTEGER, -- NULL: there is nothing to ship
    quarantined BLOB, deletion INTEGER NOT NULL,
    path_checksum BLOB NOT NULL, checksum BLOB NOT NULL, body_checksum BLOB, entry_checksum BLOB,
    summary BLOB, summary_checksum BLOB, head BLOB, body BLOB
);
DROP INDEX objects;
"""
_OBJECTS_WITH_SUMMARIES: Final = """
CREATE INDEX objects ON registers (path, deletion, accepted_round, accepted_node, summary, summary_checksum)
    WHERE deletion = 0
"""


def _registers_only(connection: apsw.Connection) -> None:
    connection.execute(_REGISTERS)


def _with_tiering_and_disks(connection: apsw.Connection) -> None:
    connection.execute(_TIERING)
    connection.execute(_DISKS)


def _with_forgetting(connection: apsw.Connection) -> None:
    connection.execute(_FORGETTING)


def _with_disk_generations(connection: apsw.Connection) -> None:
    """A node that was ever started is in its first disk_generation: before this format none had a second one."""
    connection.execute(_DISK_GENERATIONS)


def _with_setting_aside(connection: apsw.Connection) -> None:
    connection.execute(_SETTING_ASIDE)


def _with_checksums(connection: apsw.Connection) -> None:
    """And with a bound of all ballot rounds that were ever promised here (`database.PROMISED`)."""
    connection.execute(_CHECKSUMS)
    rows.rewrite(connection)
    connection.execute(_INDEXES)
    connection.execute(
        "INSERT INTO node SELECT 'promised', max(coalesce((SELECT max(promised_round) FROM registers), 0), "
        "coalesce((SELECT max(promised_round) FROM floors), 0))"
    )


def _with_every_path_twice(connection: apsw.Connection) -> None:
    connection.execute(_EVERY_PATH_TWICE)


def _with_checked_pages(connection: apsw.Connection) -> None:
    """Nothing in it differs: its pages end with checksums (pages.py)."""


def _with_delete_markers(connection: apsw.Connection) -> None:
    connection.execute("DROP INDEX listed; DROP INDEX agreed; DROP INDEX fresh_tombstones")
    connection.execute("ALTER TABLE registers RENAME COLUMN tombstone TO deletion")
    rows.mark_deletions(connection)
    connection.execute(_LISTS)


def _with_rowids(connection: apsw.Connection) -> None:
    indexes = _other_indexes(connection)
    connection.execute(_ROWIDS)
    rows.add_entry_checksums(connection)
    connection.execute(";".join(("DROP TABLE by_path", *indexes.values(), _OBJECTS)))


def _with_summaries(connection: apsw.Connection) -> None:
    """Indexes are made before the rows: after them, SQLite would sort each in memory."""
    indexes = _other_indexes(connection)
    connection.execute(";".join(f"DROP INDEX {name}" for name in indexes))
    connection.execute(";".join((_SUMMARIES, *indexes.values(), _OBJECTS_WITH_SUMMARIES)))
    rows.add_summaries(connection)
    connection.execute("DROP TABLE unsummarised")


def _other_indexes(connection: apsw.Connection) -> dict[str, str]:
    """The statements that make the indexes of the registers, by name; except `objects`."""
    others = "type = 'index' AND tbl_name = 'registers' AND name <> 'objects' AND sql IS NOT NULL"
    return {
        str(name): str(sql) for name, sql in connection.execute(f"SELECT name, sql FROM sqlite_master WHERE {others}")
    }


FORMATS: Final[tuple[Step, ...]] = (
    _registers_only,
    _with_tiering_and_disks,
    _with_forgetting,
    _with_disk_generations,
    _with_setting_aside,
    _with_checksums,
    _with_every_path_twice,
    _with_checked_pages,
    _with_delete_markers,
    _with_rowids,
    _with_summaries,
)
"""Each step makes the next format from the one before, starting with an empty file; within the caller's transaction."""
FORMAT: Final = len(FORMATS)
"""The format that this version reads and writes."""
CHECKED_PAGES: Final = 8
"""The first format whose pages have checksums. A step cannot add them: all pages are rewritten."""
COPIES: Final = 4
"""How often a migration writes the data: as a backup, as new rows, to the log, and to a copy of all pages."""
SPARE_BYTES: Final = 16 * 1024 * 1024
"""What a disk must have free beyond the copies, for the transaction of the steps and a start."""

log = structlog.get_logger(__name__)


def format_of(connection: apsw.Connection, file: Path, may_migrate: bool = True) -> int:
    """The format of a database, 0 if it is new. Changes nothing, not even the journal mode.

    Raises ConfigError for a format that is newer than ours, for an older one if `may_migrate` is false, and for a
    database of another program; apsw.Error.
    """
    seen = int(connection.pragma("user_version"))
    if not 0 <= seen <= FORMAT:
        raise ConfigError(
            f"{file}: has format {seen}, this version reads formats up to {FORMAT}; start the version that wrote it, "
            "or a newer one"
        )
    if seen == 0:
        for (name,) in connection.execute("SELECT name FROM sqlite_master LIMIT 1"):
            raise ConfigError(f"{file}: is a database of something else: it has {name!r}; check disks[].path")
    elif seen < FORMAT and not may_migrate:
        raise ConfigError(
            f"{file}: has format {seen}, this version needs {FORMAT}; start it without --no-migrate to migrate the "
            "data, of which a backup is kept, or start the version that wrote it"
        )
    return seen


def migrate(connection: apsw.Connection, file: Path, seen: int, vfs: str | None = None) -> None:
    """Bring the database from the format `seen` to FORMAT. No other connection may have it open.

    Raises DiskFull, and ConfigError if the backup cannot be made; then the registers are as they were, except that
    corrupt pages are mended. Raises apsw.Error if the disk fails.
    """
    if seen == FORMAT:
        return
    if seen:
        backup = backup_of(file, seen)
        log.info("migrating the data, after a backup", file=str(file), of=seen, to=FORMAT, backup=str(backup))
        try:
            back_up(connection, backup, vfs)
        except apsw.Error as error:
            if seen < CHECKED_PAGES or not pages.is_damage(error):
                raise
            lost = repair.rebuild(connection, file, vfs, keep=True)
            log.error("pages had rotted, and are mended before the backup", file=str(file), lost_registers=len(lost))
            back_up(connection, backup, vfs)
    if 0 < seen < CHECKED_PAGES:
        _step_up(connection, seen, CHECKED_PAGES - 1)
        repair.rebuild(connection, file, vfs, user_version=CHECKED_PAGES)
        _step_up(connection, CHECKED_PAGES, FORMAT)
    else:
        _step_up(connection, seen, FORMAT)
    if seen:
        log.info("migrated the data", file=str(file), format=FORMAT)


def _step_up(connection: apsw.Connection, of: int, to: int) -> None:
    connection.pragma("temp_store", "memory")  # some 25 bytes a row; the system's temporary directory may be tiny
    try:
        with transaction(connection):
            for step in FORMATS[of:to]:
                step(connection)
            connection.pragma("user_version", to)
    except apsw.FullError:
        raise DiskFull(f"{connection.filename}: the disk is too full to write format {to}; make room") from None
    finally:
        connection.pragma("temp_store", "default")


def backup_of(file: Path, number: int) -> Path:
    """Where the backup of a database with this format is kept."""
    return file.with_name(f"{file.name}.format-{number}.backup")


def back_up(connection: apsw.Connection, to: Path, vfs: str | None = None) -> None:
    """Copy the database durably, replacing what an earlier attempt left there.

    Raises DiskFull; ConfigError if another file is in the way or the copy differs from the original; apsw.Error.
    """
    _need_room(connection, to, vfs)
    try:
        copy = _open(to, vfs)
        # one transaction: an earlier backup stays intact until all of the copy is on disk
        with copy.backup("main", connection, "main") as backup:
            while not backup.done:
                backup.step(-1)
        copy.close()
        # the copy is in WAL mode, like its source; make it a single file without a log
        copy = _open(to, vfs)
        copy.pragma("journal_mode", "delete")
        copy.close()
        if vfs is None:
            _sync(to)
            _sync(to.parent)
        _compare(connection, to, vfs)
    except apsw.FullError:
        raise _no_room(to) from None
    except apsw.NotADBError:
        raise ConfigError(f"{to}: is in the way of the backup, and no database; move it elsewhere") from None


def _open(file: Path, vfs: str | None) -> apsw.Connection:
    connection = apsw.Connection(str(file), vfs=vfs)
    if vfs is not None:
        connection.pragma("locking_mode", "exclusive")
    connection.pragma("synchronous", "extra")
    return connection


def _need_room(connection: apsw.Connection, to: Path, vfs: str | None) -> None:
    if vfs is not None:
        return  # a simulated disk reports itself when it is full
    size_bytes = int(connection.pragma("page_count")) * int(connection.pragma("page_size")) * COPIES
    if to.exists():
        size_bytes += to.stat().st_size  # kept until the new copy is whole
    free_bytes = shutil.disk_usage(to.parent).free
    if free_bytes < size_bytes + SPARE_BYTES:
        raise _no_room(to, f"{size_bytes + SPARE_BYTES} bytes are needed, {free_bytes} are free")


def _no_room(to: Path, why: str = "the disk is full") -> DiskFull:
    return DiskFull(f"{to}: no room for a backup, so the data is not migrated: {why}; nothing was changed; make room")


def _compare(connection: apsw.Connection, to: Path, vfs: str | None) -> None:
    copy = _open(to, vfs)
    try:
        verdict = str(copy.pragma("quick_check"))
        same = verdict == "ok" and all(
            copy.execute(query).fetchall() == connection.execute(query).fetchall()
            for query in (
                "PRAGMA user_version",
                "SELECT type, name, sql FROM sqlite_master ORDER BY name",
                "SELECT count(*) FROM registers",
                "SELECT * FROM node",
            )
        )
    finally:
        copy.close()
    if not same:
        raise ConfigError(
            f"{to}: the backup is not what it was made of ({verdict}), so the data is not migrated; check the disk"
        )


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
