"""Checksums of database pages, provided by SQLite's extension `cksumvfs`, which comes with APSW.

Every page of a table, an index or the free list ends with a checksum, which is verified whenever the page is read from
the database file. A wrong checksum and an unreadable sector both raise an error that `is_damage` recognises, and
`repair.py` handles both. The log has its own checksums, which SQLite verifies at startup (see `log_end.py`).

A page of zeros has a valid checksum, and an intact database may contain such pages: free pages, pages that are still in
the log, and the end of a body of zeros. Only `check_structure` can distinguish them from a page that was wiped.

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
"""The bytes reserved for the checksum at the end of each page. The extension ignores databases with any other size."""
_VFS: Final = "cksmvfs"
_DAMAGE: Final = (apsw.SQLITE_IOERR_DATA, apsw.SQLITE_IOERR_CORRUPTFS)
"""SQLite's codes for a wrong checksum, and for EIO while reading."""
_ZEROS: Final = bytes(PAGE_BYTES)
_PAGE_COUNT: Final = slice(28, 32)
"""The position of the page count in the header of a database (SQLite's file format, section 1.3)."""
_UNREADABLE: Final = b"\xff" * PAGE_BYTES
"""The content that overwrites an unreadable page. It fails the checksum, which a page of zeros would pass."""


class PageCheck(NamedTuple):
    """The result of verifying a range of database pages.

    Attributes:
        read: The number of pages read, or the number requested if a page is corrupt.
        is_right: Whether all pages were readable and had valid checksums.
        has_gaps: Whether a page is all zeros, or the file is shorter than its header says. Either may be harmless.
    """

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
    """Verify the checksums of up to `count` pages of a database file, starting at the zero-based page `first`.

    The function may be called during writes. It opens the file through SQLite, because closing any other descriptor of
    the file would release SQLite's locks.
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
    """Return whether the B-trees, overflow chains and free list are intact, and the indexes match the rows.

    The check reads the whole database as of one commit, including the log. Raises apsw.Error for failures other than
    corruption.
    """
    try:
        return connection.execute("PRAGMA integrity_check(1)").fetchall() == [("ok",)]
    except apsw.Error as error:
        if not is_damage(error) and not isinstance(error, apsw.NotADBError):
            raise
        return False


def make_readable(file: Path, vfs: str | None) -> None:
    """Overwrite the unreadable pages of a database file, so that the drive remaps their sectors.

    The pages can then be read, but fail their checksums. Nothing else may write to the database meanwhile.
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
    """Return whether a SQLite error reports a corrupt structure, a wrong checksum or an unreadable sector."""
    if isinstance(error, apsw.IOError):
        return getattr(error, "extendedresult", 0) in _DAMAGE
    return isinstance(error, apsw.CorruptError)


@contextmanager
def transaction(connection: apsw.Connection) -> Iterator[None]:
    """Return a context that runs as one transaction, or joins the transaction that is already open.

    Use this function instead of APSW's `with connection`. After a corrupt page or a full disk, SQLite rolls back by
    itself. APSW's own rollback then fails, and that error hides the original one.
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
