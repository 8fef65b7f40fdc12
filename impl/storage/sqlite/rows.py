"""The encoding of registers as checksummed rows of the table `registers`.

A row has separate checksums for its path, for its other columns except the body, for the body, and for the head and the
summary in the form that listings read (scans.py). Every read verifies the columns that it uses. A register with a
corrupt row is lost to this node, which must not vote on it until it is recovered (Rejoin in spec/register/Healing.tla).
The summary is an exception, because it is only a copy: if it is corrupt, listings read the head instead.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, TypeVar

import msgspec
import xxhash

from impl.base.model import Ballot, Head, Quarantine, Register
from impl.base.summary import summary_of
from impl.protocol.order import position
from impl.storage.engine import CorruptRow, CorruptRows
from impl.storage.listing import MARKER, TOMBSTONE, deletion_of, without_body

SqlRow = tuple[Any, ...]
"""The columns of a register in the order of the table (migrate.py)."""
_COLUMNS: Final = (
    "path", "slot", "promised_round", "promised_node", "accepted_round", "accepted_node",
    "archived", "is_finalized", "unshipped_since_ms", "unshipped_bytes", "quarantined", "deletion",
    "path_checksum", "checksum", "body_checksum", "entry_checksum", "summary", "summary_checksum", "head", "body",
)  # fmt: skip
_KEEPS_MARK: Final = "?12 > 0 AND accepted_round = ?5 AND accepted_node = ?6 AND deletion = ?12 + 2"
PUT: Final = (
    f"INSERT INTO registers VALUES ({', '.join('?' * len(_COLUMNS))}) "
    f"ON CONFLICT (path) DO UPDATE SET deletion = iif({_KEEPS_MARK}, deletion, ?12), "
    + ", ".join(f"{column} = excluded.{column}" for column in _COLUMNS if column not in ("path", "deletion"))
)
"""The SQL statement that inserts or updates the row of a register.

A deletion known to be on a write quorum keeps that mark until another ballot is accepted. An update leaves the row in
its page, whereas REPLACE would move the row to the end of the table and write up to twice as many pages.
"""
PLAIN: Final = (
    "slot, promised_round, CAST(promised_node AS BLOB), accepted_round, CAST(accepted_node AS BLOB), "
    "archived, is_finalized, unshipped_since_ms, unshipped_bytes, quarantined"
)
"""The SQL list of a row's slot, ballot and origin columns. Text is read as bytes, because it may be corrupt."""
WITHOUT_BODY: Final = f"CAST(path AS BLOB), path_checksum, checksum, body_checksum, head, deletion, {PLAIN}"
T = TypeVar("T")

UNKNOWN_SLOT: Final = -1
"""The slot of a register that was lost in a migration, which does not know how many slots there are."""
FRESH: Final = f"{TOMBSTONE}, {MARKER}"
"""The SQL list of the values of the column `deletion` for deletions not known to be on a write quorum."""
AGREED: Final = {TOMBSTONE: 3, MARKER: 4}
"""The value of the column `deletion` for each kind of deletion, once a write quorum is known to have the deletion.

Until then, the column holds `deletion_of(register)`. It has no checksum, because it is also updated on its own.
"""

_encode = msgspec.msgpack.Encoder().encode
_encode_json = msgspec.json.Encoder().encode
_decode_head = msgspec.msgpack.Decoder(Head).decode
_decode_unread = msgspec.msgpack.Decoder(
    msgspec.defstruct(
        "HeadWithOlderUnread",
        [
            (field.name, msgspec.Raw if field.name == "older" else field.type, field.default)
            if field.default is not msgspec.NODEFAULT
            else (field.name, field.type)
            for field in msgspec.structs.fields(Head)
        ],
        array_like=True,
    )
).decode
decode_quarantine = msgspec.msgpack.Decoder(Quarantine).decode
_hash: Final = xxhash.xxh3_64_digest


def row_of(path: str, slot: int, register: Register) -> SqlRow:
    """Encode a register as the parameters of `PUT`, with checksums, and with the inline body in its own column."""
    head, promised, accepted = register.head, register.promised, register.accepted
    body = encoded = since_ms = size_bytes = None
    if head is not None:
        body = head.body
        encoded = _encode(head if body is None else without_body(head))
        if register.waits_for_origin:
            since_ms, size_bytes = position(register), head.queued_bytes
    quarantined = None if register.quarantined is None else _encode(register.quarantined)
    name = path.encode()
    body_checksum = None if body is None else _hash(body)
    promised_node, accepted_node = promised.node.encode(), accepted.node.encode()
    checksum = _checksum(
        name, body_checksum, encoded,
        slot, promised.round, promised_node, accepted.round, accepted_node,
        register.archived, int(register.is_finalized), since_ms, size_bytes, quarantined,
    )  # fmt: skip
    return (
        path, slot, promised.round, promised.node, accepted.round, accepted.node,
        register.archived, register.is_finalized, since_ms, size_bytes,
        quarantined, deletion_of(register),
        _hash(name), checksum, body_checksum, entry_checksum(path, accepted, encoded),
        *summary_columns(path, register), encoded, body,
    )  # fmt: skip


def summary_columns(path: str, register: Register) -> tuple[bytes | None, bytes | None]:
    """Return the columns `summary` and `summary_checksum` for a register, or (None, None) if it has no object.

    The summary holds the listing fields that follow the path, as a JSON array without brackets. A scan puts it between
    the path and the accepted ballot, and the checksum covers that whole line.
    """
    head, accepted = register.head, register.accepted
    if head is None or head.deleted or not accepted:
        return None, None
    fields = msgspec.structs.astuple(summary_of(path, head))
    return _encode_json(fields[1:])[1:-1], _hash(_encode_json((*fields, accepted.round, accepted.node)))


def entry_checksum(path: str, accepted: Ballot, head: bytes | None) -> bytes:
    """Return the checksum of a path, its accepted ballot and its encoded head, which bulk scans verify."""
    return _hash(_encode((path, accepted)) + (head or _encode(None)))


def _checksum(*columns: object) -> bytes:
    return _hash(_encode(columns))


def _current(encoded: bytes) -> Head:
    """Decode a head without its older versions, which make up most of a long head."""
    return Head(**{**msgspec.structs.asdict(_decode_unread(encoded)), "older": ()})


def unbodied(row: Sequence[Any], *, with_older: bool = True, long_bytes: int = 0) -> tuple[str, Register]:
    """Verify the columns of `WITHOUT_BODY`, and decode them into a path and a register without its inline body.

    If `with_older` is false, older versions are omitted from a head whose encoding has at least `long_bytes`.

    Raises:
        CorruptRows: The row fails verification.
    """
    path, path_checksum, checksum, body_checksum, head, deletion, *plain = row
    try:
        if _hash(_encode((path, body_checksum, head, *plain))) == checksum and _hash(path) == path_checksum:
            _, promised, promised_node, accepted, accepted_node, archived, is_finalized, _, _, quarantined = plain
            ballots = Ballot(promised, promised_node.decode()), Ballot(accepted, accepted_node.decode())
            decode = _decode_head if with_older or len(head or b"") < long_bytes else _current
            decoded = None if head is None else decode(head)
            refused = None if quarantined is None else decode_quarantine(quarantined)
            register = Register(*ballots, decoded, archived, bool(is_finalized), refused)
            assert register.accepted <= register.promised, "accepting a ballot also promises it"
            kind = deletion_of(register)
            if deletion in (0, kind, AGREED.get(kind)):
                return path.decode(), register
    except (TypeError, ValueError, msgspec.DecodeError):
        pass  # a column of another type than it was written with
    raise CorruptRows([_corrupt(row)])


def whole(row: Sequence[Any]) -> tuple[str, Register]:
    """Verify the columns of `WITHOUT_BODY` followed by the body, and decode them into a path and a complete register.

    Raises:
        CorruptRows: The row or its body fails verification.
    """
    *rest, body = row
    path, register = unbodied(rest)
    if (None if body is None else _hash(body)) != rest[3]:
        raise CorruptRows([_corrupt(rest)])
    if body is None or register.head is None:
        return path, register
    return path, msgspec.structs.replace(register, head=msgspec.structs.replace(register.head, body=body))


def lost_row(path: bytes, slot: int) -> SqlRow:
    """Return a placeholder row for a register of which only the path is known. The row always reads as corrupt."""
    return path, slot, 0, b"", 0, b"", 0, 0, None, None, None, 0, _hash(path), b"", *[None] * 6


def _corrupt(row: Sequence[Any]) -> CorruptRow:
    path, path_checksum, checksum, body_checksum, head, _, *plain = row
    name = path if isinstance(path, bytes) else repr(path).encode()
    is_path_right = _hash(name) == path_checksum
    if not is_path_right and isinstance(head, bytes | None) and isinstance(body_checksum, bytes | None):
        is_path_right = _checksum(name, body_checksum, head, *plain) == checksum  # only the path's checksum is corrupt
    _, _, _, accepted, accepted_node, _, _, _, unshipped_bytes, quarantined = plain
    is_ballot = isinstance(accepted, int) and isinstance(accepted_node, bytes)
    return CorruptRow(
        name.decode(errors="backslashreplace"),
        is_path_right,
        Ballot(accepted, accepted_node.decode(errors="backslashreplace")) if is_ballot else Ballot(0, ""),
        unshipped_bytes if isinstance(unshipped_bytes, int) else None,
        quarantined is not None,
    )


def each(rows: Iterable[Sequence[Any]], read: Callable[[Sequence[Any]], T]) -> Iterator[T]:
    """Yield `read(row)` for each intact row.

    Raises:
        CorruptRows: Some rows are corrupt. The error is raised only after the last row, so the caller must exhaust the
            iterator.
    """
    corrupt: list[CorruptRow] = []
    for row in rows:
        try:
            found = read(row)
        except CorruptRows as error:
            corrupt.extend(error.rows)
        else:
            yield found
    if corrupt:
        raise CorruptRows(corrupt)
