"""Databases in the early formats 4 and 11, with the tables and the encodings of the releases that wrote them."""

from pathlib import Path
from typing import Any, Final

import apsw
import msgspec
import xxhash

from impl.base.model import Applied, Ballot, Head, PartRef, Register, Version, slot_of
from impl.storage.sqlite import pages
from impl.storage.sqlite.rows import SqlRow, entry_checksum, row_of

OLD: Final = 11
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
_OTHER_TABLES: Final = """
CREATE TABLE node (key TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE events (number INTEGER PRIMARY KEY, events BLOB NOT NULL);
CREATE TABLE imported (path TEXT, etag TEXT, part INTEGER, digest TEXT, PRIMARY KEY (path, etag, part)) WITHOUT ROWID;
CREATE TABLE disks (disk INTEGER PRIMARY KEY, node TEXT NOT NULL, weight REAL NOT NULL, life INTEGER NOT NULL);
CREATE TABLE floors (slot INTEGER PRIMARY KEY, promised_round INTEGER, promised_node TEXT, generation INTEGER);
CREATE TABLE lives (node TEXT PRIMARY KEY, life INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE behind (slot INTEGER PRIMARY KEY);
INSERT INTO node VALUES ('incarnation', 7), ('rounds', 3000), ('life', 1);
"""
_REGISTERS: Final = {
    4: """
CREATE TABLE registers (
    path TEXT PRIMARY KEY, slot INTEGER, promised_round INTEGER, promised_node TEXT,
    accepted_round INTEGER, accepted_node TEXT, head BLOB, body BLOB,
    archived INTEGER, is_settled INTEGER, unshipped_since_ms INTEGER, unshipped_bytes INTEGER
) WITHOUT ROWID;
""",
    11: """
CREATE TABLE registers (
    path TEXT PRIMARY KEY NOT NULL, slot INTEGER, promised_round INTEGER, promised_node TEXT,
    accepted_round INTEGER, accepted_node TEXT,
    archived INTEGER, is_settled INTEGER, unshipped_since_ms INTEGER, unshipped_bytes INTEGER,
    set_aside BLOB, deletion INTEGER, path_checksum BLOB, checksum BLOB, body_checksum BLOB, entry_checksum BLOB,
    summary BLOB, summary_checksum BLOB, head BLOB, body BLOB
);
CREATE INDEX agreed ON registers (path, deletion) WHERE deletion IN (3, 4);
CREATE INDEX fresh_deletions ON registers (path, deletion, accepted_round, accepted_node) WHERE deletion IN (1, 2);
CREATE INDEX objects ON registers (path, deletion, accepted_round, accepted_node, summary, summary_checksum)
    WHERE deletion = 0;
""",
}


def make_old(
    file: Path, rows: list[SqlRow], *, number: int = OLD, is_log_left: bool = False, vfs: str | None = None
) -> None:
    """Create a database in an early format. If `is_log_left` is true, the rows stay in the WAL, as after a kill."""
    connection = apsw.Connection(str(file), vfs=vfs)
    if vfs is not None:
        connection.pragma("locking_mode", "exclusive")
    if number == OLD:
        connection.reserve_bytes(reserve=pages.CHECKSUM_BYTES)
    connection.pragma("journal_mode", "wal")
    connection.pragma("wal_autocheckpoint", 0)
    with connection:
        connection.execute(_OTHER_TABLES + _REGISTERS[number])
        connection.pragma("user_version", number)
    with connection:
        connection.execute("INSERT INTO events VALUES (2, ?)", (b'{"event":"Accept"}\n{"event":"Prepare"}',))
        for row in rows:
            connection.execute(f"INSERT INTO registers VALUES ({', '.join('?' * len(row))})", row)
    if is_log_left:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    connection.close()


def old_row(path: str, register: Register, number: int = OLD) -> SqlRow:
    """Return a register's row in an early format, whose heads end after `is_imported`."""
    row = row_of(path, slot_of(path), register)
    *before, path_checksum, _, body_checksum, _, summary, summary_checksum, head, body = row
    if head is not None:
        fields: list[Any] = msgspec.msgpack.decode(head)[:14]
        fields[8], fields[12] = [each[:8] for each in fields[8]], [each[:10] for each in fields[12]]
        head = msgspec.msgpack.encode(fields)
    if number != OLD:
        return (*row[:6], head, body, *row[6:10])
    plain = [each.encode() if isinstance(each, str) else int(each) if each in (0, 1) else each for each in row[1:11]]
    checksum = xxhash.xxh3_64_digest(msgspec.msgpack.encode((path.encode(), body_checksum, head, *plain)))
    checksums = path_checksum, checksum, body_checksum, entry_checksum(path, register.accepted, head)
    return (*before, *checksums, summary, summary_checksum, head, body)


def old_rows(number: int = OLD) -> list[SqlRow]:
    return [old_row(*each, number) for each in old_registers().items()]


def old_registers() -> dict[str, Register]:
    return {path: Register(Ballot(1007, "n2"), Ballot(1006, "n1"), head) for path, head in OLD_REGISTERS.items()}
