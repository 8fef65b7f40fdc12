"""Checksums of the database's pages, by SQLite's extension `cksumvfs`, which comes with APSW.

Every page ends with a checksum, written with the page and verified whenever the page is read from the database file, be
it of a table, an index or the free list. So corrupt data is never taken for what was written. A page that fails is a
disk error, `is_damage`, as is one on a sector that cannot be read; `repair.py` deals with both. The log has its own
checksums, which SQLite verifies when it finds a log at a start: see `log_end.py`.

A page of zeros has the right checksum, and an intact database may have such pages: free ones, those that are still in
the log, and the end of a body of zeros. Only the structure tells them from a page that was wiped: `check_structure`.

The extension makes itself the default VFS of this process. A simulated disk has its own VFS, with its own checks.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import apsw
import apsw.sqlite_extra

from impl.base.errors import ConfigError

PAGE_BYTES: Final = 4096
CHECKSUM_BYTES: Final = 8
"""Reserved at the end of each page. The extension ignores databases that reserve another number of bytes."""
_VFS: Final = "cksmvfs"
_DAMAGE: Final = (apsw.SQLITE_IOERR_DATA, apsw.SQLITE_IOERR_CORRUPTFS)
"""SQLite's codes for a wrong checksum, and for EIO while reading."""
_ZEROS: Final = bytes(PAGE_BYTES)
_PAGE_COUNT: Final = slice(28, 32)
"""The number of pages, in the header of a database (SQLite's file format, section 1.3)."""
_UNREADABLE: Final = b"\xff" * PAGE_BYTES
"""What replaces an unreadable page. Its checksum is wrong, whereas that of a page of zeros would be right."""


class PageCheck(NamedTuple):
    """How many pages were `read`, and whether all checksums are right. `has_gaps`: some are zeros, or cut off."""

    read: int
    is_right: bool
    has_gaps: bool


def _register() -> None:
    if _VFS in apsw.vfs_names():
        return
    connection = apsw.Connection(":memory:")  # an extension is loaded by a connection, and outlives it
    try:
        apsw.sqlite_extra.load(connection, "cksumvfs")
    except (apsw.Error, LookupError, apsw.sqlite_extra.NotAvailable):
        pass  # reported when a database is opened
    finally:
        connection.close()


_register()  # now, as it would check what goes through any other VFS that is the usual one by then


def need_checksums() -> None:
    """Raise ConfigError if this installation cannot verify pages."""
    if _VFS not in apsw.vfs_names():
        raise ConfigError(
            f"apsw {apsw.apsw_version()} has no extension cksumvfs, without which bit rot goes unnoticed; "
            "install the wheel of apsw from PyPI, which has it"
        )


def check_file(file: Path, vfs: str | None, first: int, count: int) -> PageCheck:
    """Read `count` pages of a database from its file, starting with page `first` (0, 1…).

    Safe during writes. SQLite opens the file, because closing it in any other way would release
    SQLite's locks.
    """
    read, is_right, has_gaps = 0, True, False
    opened = apsw.VFSFile(vfs or "", str(file), [apsw.SQLITE_OPEN_MAIN_DB | apsw.SQLITE_OPEN_READONLY, 0])
    try:
        header = opened.xRead(PAGE_BYTES, 0)  # from the first page the extension learns that there are checksums
        size_bytes = opened.xFileSize()
        has_gaps = size_bytes < max(int.from_bytes(header[_PAGE_COUNT]), 1) * PAGE_BYTES
        while read < count and (page := opened.xRead(PAGE_BYTES, (first + read) * PAGE_BYTES)):
            has_gaps |= page == _ZEROS
            read += 1
    except apsw.IOError as error:
        if not is_damage(error):
            raise
        read, is_right = count, False
    finally:
        opened.xClose()
    return PageCheck(read, is_right, has_gaps)


def check_structure(connection: apsw.Connection) -> bool:
    """Whether all trees, their overflow chains and the free list are whole, and the indexes match the rows.

    It reads the whole database as of one commit, the log included. Raises apsw.Error unless that `is_damage`.
    """
    try:
        return connection.execute("PRAGMA integrity_check(1)").fetchall() == [("ok",)]
    except apsw.Error as error:
        if not is_damage(error) and not isinstance(error, apsw.NotADBError):
            raise
        return False


def make_readable(file: Path, vfs: str | None) -> None:
    """Overwrite the pages that cannot be read, so that the drive replaces their sectors; they are corrupt pages then.

    Nothing else may write to the database meanwhile.
    """
    opened = apsw.VFSFile(vfs or "", str(file), [apsw.SQLITE_OPEN_MAIN_DB | apsw.SQLITE_OPEN_READWRITE, 0])
    try:
        # the first page last, as from it the extension learns that there are checksums, and would make them right
        for offset in reversed(range(0, opened.xFileSize(), PAGE_BYTES)):
            try:
                opened.xRead(PAGE_BYTES, offset)
            except apsw.IOError as error:
                if not is_damage(error):
                    raise
                opened.xWrite(_UNREADABLE, offset)
    finally:
        opened.xClose()


def is_damage(error: BaseException | None) -> bool:
    """Does this error mean that the contents of the database are not as they were written?"""
    if isinstance(error, apsw.IOError):
        return getattr(error, "extendedresult", 0) in _DAMAGE
    return isinstance(error, apsw.CorruptError)


@contextmanager
def transaction(connection: apsw.Connection) -> Iterator[None]:
    """One snapshot for reads, and one commit for writes; within a transaction, it is part of that.

    On a corrupt page or a full disk, SQLite rolls back by itself. APSW's `with connection` then fails to do so again,
    and raises that error in place of the one which says what to do.
    """
    if connection.in_transaction:
        yield
        return
    connection.execute("BEGIN")
    try:
        yield
        connection.execute("COMMIT")
    finally:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
