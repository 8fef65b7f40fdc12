"""The schema of a node's database, and its migrations from older formats.

Formats are numbered; `user_version` records which one a file has. STEPS[n] migrates to format n from the one before,
and a new database goes through all steps, so its schema is identical to that of a migrated one. To change the schema,
add a step; never edit one that was released. The early formats 4 and 11 are converted directly (convert.py). No
release wrote any other format below the first step, so those are refused.

A start migrates to FORMAT, that of the oldest cluster version which this release supports (impl/protocol/upgrade.py).
If the release supports a later version too, ONLINE_STEPS lead on from there when the upgrade is finalized. They run in
one commit while the node serves, so they must take no longer than one: they may add tables, but not rewrite rows.

If a step rewrites or drops rows, the database is first copied to `registers.db.format-<n>.backup`: complete, fsynced,
read back and compared. All steps and the new number are one transaction, so a crash leaves the old format or the new.
**A backup may be restored only if the node has not served since**: an acceptor that returns to an older state has
forgotten promises. After that, treat the node as one that has lost its disk.
"""

import os
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import apsw
import structlog

from impl.base.errors import ConfigError, DiskFull
from impl.config.tiers import ArchiveSettings
from impl.protocol.upgrade import VERSIONS
from impl.storage.early import NO_ARCHIVE
from impl.storage.engine import UnsupportedFormat
from impl.storage.sqlite import convert, pages, repair
from impl.storage.sqlite.pages import transaction

_TABLES: Final = """
CREATE TABLE node (key TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE events (number INTEGER PRIMARY KEY, events BLOB NOT NULL); -- number: that of the group's last event
CREATE TABLE disks (
    disk INTEGER PRIMARY KEY, node TEXT NOT NULL, weight REAL NOT NULL, disk_generation INTEGER NOT NULL
);
CREATE TABLE floors (
    slot INTEGER PRIMARY KEY, promised_round INTEGER NOT NULL, promised_node TEXT NOT NULL, generation INTEGER NOT NULL
);
CREATE TABLE disk_generations (node TEXT PRIMARY KEY, disk_generation INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE behind (slot INTEGER PRIMARY KEY);
"""
# rows.py explains the columns. The body is last, as what follows it can only be read past all of its pages. The table
# has rowids: otherwise whole rows are the keys of a B-tree, and SQLite reads a body for each comparison.
# Together, `objects`, `agreed` and `fresh_deletions` name every path without the table (repair.py).
_REGISTERS: Final = """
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
CREATE INDEX unshipped ON registers (unshipped_since_ms, path, slot, unshipped_bytes)
    WHERE unshipped_since_ms IS NOT NULL;
CREATE INDEX unfinalized ON registers (path, archived) WHERE archived > 0 AND is_finalized = 0;
CREATE INDEX quarantined ON registers (path) WHERE quarantined IS NOT NULL;
CREATE INDEX markers ON registers (path, deletion) WHERE deletion IN (2, 4);
CREATE INDEX agreed ON registers (path, deletion) WHERE deletion IN (3, 4);
CREATE INDEX fresh_deletions ON registers (path, deletion, accepted_round, accepted_node) WHERE deletion IN (1, 2);
CREATE INDEX objects ON registers (path, deletion, accepted_round, accepted_node, summary, summary_checksum)
    WHERE deletion = 0;
"""


def _create(connection: apsw.Connection) -> None:
    connection.execute(_TABLES + _REGISTERS)


def _lock_out(connection: apsw.Connection) -> None:
    """Change nothing, because the format's number alone keeps earlier releases from data that they would misread."""


STEPS: Final[Mapping[int, Callable[[apsw.Connection], None]]] = {
    15: _create,
    16: _lock_out,  # cluster version 2
    17: _lock_out,  # cluster version 3
    18: _lock_out,  # cluster version 4
    19: _lock_out,  # cluster version 5
    20: _lock_out,  # cluster version 6
    21: _lock_out,  # cluster version 7
    22: _lock_out,  # cluster version 8
}
"""The migration to each format from the previous one, by format number. The first starts from an empty file.

Each step runs within the caller's transaction.
"""
ONLINE_STEPS: Final[Mapping[int, Callable[[apsw.Connection], None]]] = {}
"""The steps to the formats after `FORMAT`, which run when an upgrade is finalized."""
FORMAT: Final = max(STEPS)
"""The format of a new database, and of one that a start has migrated."""
COPIES: Final = 4
"""The free space that a migration needs, as a multiple of the database's size.

The data may be written as a backup, as new rows, to the log, and once more to repair corrupt pages.
"""
UNCHECKED_COPIES: Final = 8
"""The same for format 4, whose small rows become three times as large with their checksums, summaries and indexes."""
SPARE_BYTES: Final = 16 * 1024 * 1024
"""The free space that a migration needs in addition to the copies of the data, for its transaction and for startup."""

log = structlog.get_logger(__name__)


def format_of(connection: apsw.Connection, file: Path, may_migrate: bool = True) -> int:
    """Return the format number of a database, or 0 if it is new. Not even the journal mode is changed.

    Raises:
        UnsupportedFormat: The format is unknown, or needs a migration and `may_migrate` is false.
        ConfigError: The database belongs to another program.
        apsw.Error: The database cannot be read.
    """
    seen = int(connection.pragma("user_version"))
    require_known(seen, file)
    if seen == 0:
        for (name,) in connection.execute("SELECT name FROM sqlite_master LIMIT 1"):
            raise ConfigError(f"{file}: is not an Amberio database: it has {name!r}; check disks[].path")
    elif seen < FORMAT and not may_migrate:
        raise UnsupportedFormat(
            f"{file}: has format {seen}, this version needs {FORMAT}; start it without --no-migrate to migrate the "
            "data, or start the version that wrote it"
        )
    return seen


def require_known(seen: int, file: Path) -> None:
    """Raise UnsupportedFormat unless this release can open a database with the format `seen`, or 0 for a new one."""
    if seen not in (0, *convert.FORMATS, *STEPS, *ONLINE_STEPS):
        newest = max(ONLINE_STEPS, default=FORMAT)
        raise UnsupportedFormat(
            f"{file}: has format {seen}, this version reads formats {', '.join(map(str, convert.FORMATS))} and "
            f"{min(STEPS)} to {newest}; nothing was changed; start the version that wrote it"
        )


def migrate(
    connection: apsw.Connection, file: Path, seen: int, vfs: str | None = None, archive: ArchiveSettings = NO_ARCHIVE
) -> None:
    """Migrate a database from the format `seen` (0 if it is new) to `FORMAT`, after a backup if rows will change.

    Nothing happens if the database is up to date. No other connection may have it open. After DiskFull or ConfigError
    the registers are unchanged, except that corrupt pages may have been repaired. An early format needs `archive`, the
    section of the configuration with which its objects were written.

    Raises:
        DiskFull: There is not enough space for the backup or the migration.
        ConfigError: The backup cannot be made.
        apsw.Error: The disk failed.
    """
    if seen >= FORMAT:
        return
    steps = [step for number, step in sorted(STEPS.items()) if number > seen]
    if seen and any(step is not _lock_out for step in steps):
        backup = backup_of(file, seen)
        log.info("migrating the data, after a backup", file=str(file), of=seen, to=FORMAT, backup=str(backup))
        try:
            back_up(connection, backup, vfs)
        except apsw.Error as error:
            if not pages.is_damage(error) or seen == convert.UNCHECKED:
                raise
            lost = repair.rebuild(connection, file, vfs, keep=True)
            log.error("pages are corrupt, and are repaired before the backup", file=str(file), lost_registers=len(lost))
            back_up(connection, backup, vfs)

    def take_steps(database: apsw.Connection) -> None:
        for step in steps:
            step(database)
        database.pragma("user_version", FORMAT)

    try:
        if seen in convert.FORMATS:
            convert.convert(connection, file, vfs, archive, take_steps)
        else:
            with transaction(connection):
                take_steps(connection)
    except apsw.FullError:
        raise DiskFull(
            f"{connection.filename}: the disk is too full to write format {FORMAT}; free some space"
        ) from None
    if seen:
        log.info("migrated the data", file=str(file), format=FORMAT)


def version_of(connection: apsw.Connection) -> int:
    """Return the cluster version that corresponds to the format of an open database."""
    seen = int(connection.pragma("user_version"))
    return min(version for version, formats in VERSIONS.items() if formats.sqlite_format >= seen)


def upgrade(connection: apsw.Connection, version: int) -> None:
    """Upgrade a database to the format of a cluster version, if it is older, within the caller's transaction."""
    for number in range(int(connection.pragma("user_version")) + 1, VERSIONS[version].sqlite_format + 1):
        ONLINE_STEPS[number](connection)
        connection.pragma("user_version", number)


def backup_of(file: Path, number: int) -> Path:
    """Return the path of the backup that is made before a database is migrated from the format `number`."""
    return file.with_name(f"{file.name}.format-{number}.backup")


def back_up(connection: apsw.Connection, to: Path, vfs: str | None = None) -> None:
    """Durably copy the database to the file `to`, replacing any earlier backup, and verify the copy.

    Raises:
        DiskFull: There is not enough space for the backup and the migration that follows.
        ConfigError: The file exists and is not a database, or the copy differs from the original.
        apsw.Error: A page is corrupt, or the disk failed.
    """
    _require_space(connection, to, vfs)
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
        raise _no_space(to) from None
    except apsw.NotADBError:
        raise ConfigError(f"{to}: is in the way of the backup, and is not a database; move it elsewhere") from None


def _open(file: Path, vfs: str | None) -> apsw.Connection:
    connection = apsw.Connection(str(file), vfs=vfs)
    if vfs is not None:
        connection.pragma("locking_mode", "exclusive")
    connection.pragma("synchronous", "extra")
    return connection


def _require_space(connection: apsw.Connection, to: Path, vfs: str | None) -> None:
    if vfs is not None:
        return  # a simulated disk reports itself when it is full
    copies = UNCHECKED_COPIES if connection.pragma("user_version") == convert.UNCHECKED else COPIES
    size_bytes = int(connection.pragma("page_count")) * int(connection.pragma("page_size")) * copies
    if to.exists():
        size_bytes += to.stat().st_size  # kept until the new copy is whole
    free_bytes = shutil.disk_usage(to.parent).free
    if free_bytes < size_bytes + SPARE_BYTES:
        raise _no_space(to, f"{size_bytes + SPARE_BYTES} bytes are needed, {free_bytes} are free")


def _no_space(to: Path, why: str = "the disk is full") -> DiskFull:
    return DiskFull(
        f"{to}: no space for a backup, so the data is not migrated: {why}; nothing was changed; free some space"
    )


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
            f"{to}: the backup differs from the original ({verdict}), so the data is not migrated; check the disk"
        )


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
