"""A database in the oldest format that is still migrated."""

from pathlib import Path
from typing import Final

import apsw

from impl.base.model import Applied, Ballot, Head, PartRef, Register, Version, slot_of
from impl.storage.sqlite import migrate, pages
from impl.storage.sqlite.rows import SqlRow, row_of

OLD: Final = migrate.OLDEST_FORMAT
PART: Final = PartRef("ab" * 32, 8388608)
OLD_REGISTERS: Final = {
    "photos/cat.jpg": Head(
        3,
        False,
        "e3",
        70_000,
        "image/jpeg",
        1_700_000_000_003,
        None,
        (PART,),
        (Applied("w1", 1, "e1", 1, False), Applied("w3", 3, "e3", 70_000, False, 3)),
        (("a", "b"),),
        3,
        False,
        (Version(0, False, "e1", 1, "text/plain", 1_700_000_000_000, b"x", (), (("k", "v"),)),),
    ),
    "small": Head(1, False, "e", 5, "text/plain", 1_700_000_000_001, b"hello", (), (Applied("w", 1, "e", 5, False),)),
    "gone": Head(2, True, None, 0, "", 1_700_000_000_002, None, (), (Applied("w2", 2, None, 0, True),)),
}


def make_old(file: Path, rows: list[SqlRow], *, is_log_left: bool = False, vfs: str | None = None) -> None:
    """Create a database in the old format. If `is_log_left` is true, the rows stay in the WAL, as after a kill."""
    connection = apsw.Connection(str(file), vfs=vfs)
    if vfs is not None:
        connection.pragma("locking_mode", "exclusive")
    connection.reserve_bytes(reserve=pages.CHECKSUM_BYTES)
    connection.pragma("journal_mode", "wal")
    connection.pragma("wal_autocheckpoint", 0)
    with connection:
        migrate.STEPS[OLD](connection)
        connection.pragma("user_version", OLD)
    with connection:
        connection.execute("INSERT INTO node VALUES ('incarnation', 7), ('rounds', 3000), ('disk_generation', 1)")
        connection.execute("INSERT INTO events VALUES (2, ?)", (b'{"event":"Accept"}\n{"event":"Prepare"}',))
        connection.executemany(f"INSERT INTO registers VALUES ({', '.join('?' * 18)})", rows)
    if is_log_left:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    connection.close()


def old_row(path: str, register: Register) -> SqlRow:
    """Return a register's row in the old format, which has no summary."""
    *before, _, _, head, body = row_of(path, slot_of(path), register)
    return (*before, head, body)


def old_rows() -> list[SqlRow]:
    return [old_row(*each) for each in old_registers().items()]


def old_registers() -> dict[str, Register]:
    return {path: Register(Ballot(1007, "n2"), Ballot(1006, "n1"), head) for path, head in OLD_REGISTERS.items()}
