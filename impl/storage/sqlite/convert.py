"""Converts a database of the early formats 4 and 11, whose tables and values both differ from today's.

The rows are written to a temporary database, which then replaces the content of the old one in a single transaction.
That also gives the pages of format 4 their checksums. `impl/storage/early.py` converts the values.
"""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import apsw
import msgspec
from msgspec.structs import replace

from impl.base.model import Ballot, Head, Register
from impl.config.tiers import ArchiveSettings
from impl.storage import early
from impl.storage.engine import PROMISED, CorruptRows
from impl.storage.sqlite import repair, rows
from impl.storage.sqlite.pages import transaction

UNCHECKED: Final = 4
"""The format whose rows and pages have no checksums."""
FORMATS: Final = (UNCHECKED, 11)

_TABLES: Final = {name: name for name in ("events", "disks", "floors", "behind")} | {"lives": "disk_generations"}
"""Today's name for each table whose rows are copied as they are. The table `imported` was only a cache."""
_BALLOTS: Final = "promised_round, CAST(promised_node AS BLOB), accepted_round, CAST(accepted_node AS BLOB)"
_SHIPMENT: Final = "archived, is_settled, unshipped_since_ms, unshipped_bytes"
_COLUMNS: Final = f"CAST(path AS BLOB), slot, {_BALLOTS}, {_SHIPMENT}"
_CHECKSUMS: Final = "path_checksum, checksum, body_checksum, entry_checksum, summary, summary_checksum"
_TEXT: Final = "CAST(? AS TEXT)"
_INSERT: Final = f"INSERT INTO registers VALUES ({_TEXT}, ?, ?, {_TEXT}, ?, {_TEXT}{', ?' * 14})"
_DELETION_AT: Final = 11

_decode_head = msgspec.msgpack.Decoder(Head).decode
_Found = tuple[rows.SqlRow, tuple[str, Register] | None]
"""A row in today's columns, and its path and early register, or None in their place if the row is corrupt."""


def convert(
    connection: apsw.Connection,
    file: Path,
    vfs: str | None,
    archive: ArchiveSettings,
    create: Callable[[apsw.Connection], None],
) -> None:
    """Convert a database of one of FORMATS. A corrupt row keeps its bytes, and still reads as corrupt.

    Args:
        archive: The section `archive` of the configuration.
        create: A function that gives an empty database today's tables and format number.

    Raises:
        apsw.Error: The conversion failed, and the database is unchanged.
    """
    is_unchecked = connection.pragma("user_version") == UNCHECKED
    numbers = early.counters({key: value for key, value in connection.execute("SELECT key, value FROM node")})
    if is_unchecked:
        rounds = "SELECT promised_round FROM registers UNION ALL SELECT promised_round FROM floors"
        highest = f"SELECT max(promised_round) FROM ({rounds}) WHERE typeof(promised_round) = 'integer'"
        numbers[PROMISED] = connection.execute(highest).get or 0

    def converted() -> Iterator[rows.SqlRow]:
        for row, found in (_unchecked if is_unchecked else _checked)(connection):
            if found is None:
                yield row
                continue
            register = early.register(*found, archive)
            if early.lacks_origin(register):
                numbers[early.UNASSIGNED] = 1
            new = rows.row_of(found[0], row[1], register)
            yield (*new[:_DELETION_AT], row[_DELETION_AT] or new[_DELETION_AT], *new[_DELETION_AT + 1 :])

    with repair.empty_copy(connection, file, vfs) as copy:
        with transaction(copy):
            create(copy)
            copy.executemany(_INSERT, converted())
            copy.executemany("INSERT INTO node VALUES (?, ?)", numbers.items())
            for old, new in _TABLES.items():
                for row in connection.execute(f"SELECT * FROM {old}"):
                    copy.execute(f"INSERT INTO {new} VALUES ({', '.join('?' * len(row))})", row)
        with connection.backup("main", copy, "main") as copying:
            copying.step(-1)


def _checked(connection: apsw.Connection) -> Iterator[_Found]:
    for row in connection.execute(f"SELECT {_COLUMNS}, set_aside, deletion, {_CHECKSUMS}, head, body FROM registers"):
        path, *plain, deletion, path_checksum, checksum, body_checksum, _, _, _, head, body = row
        try:
            found = rows.whole((path, path_checksum, checksum, body_checksum, head, deletion, *plain, body))
        except (CorruptRows, TypeError):
            found = None
        yield row, found


def _unchecked(connection: apsw.Connection) -> Iterator[_Found]:
    for path, slot, *columns, head, body in connection.execute(f"SELECT {_COLUMNS}, head, body FROM registers"):
        yield (*rows.lost_row(path, slot)[:-2], head, body), _decoded(path, columns, head, body)


def _decoded(path: bytes, columns: list[Any], encoded: bytes | None, body: bytes | None) -> tuple[str, Register] | None:
    promised, promised_node, accepted, accepted_node, archived, is_finalized, _, _ = columns
    try:
        head = None if encoded is None else replace(_decode_head(encoded), body=body)
        ballots = Ballot(promised, promised_node.decode()), Ballot(accepted, accepted_node.decode())
        register = Register(*ballots, head, archived, bool(is_finalized))
        return (path.decode(), register) if register.accepted <= register.promised else None
    except (TypeError, ValueError, msgspec.DecodeError):
        return None
