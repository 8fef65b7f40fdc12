"""Reads a page of objects for a list in bulk: SQLite joins its rows into one, which stays packed (`model.Packed`).

Row by row, Python spends ten times as long, and hands the interpreter's lock back and forth for each. Whatever is
unusual (a rotten row, a very long head) is left to that way, in `scans.py`. Blocking; for threads only.
"""

import struct
from collections.abc import Sequence
from operator import add
from typing import Final

import apsw
import msgspec
import xxhash

from impl.model import Ballot, Packed
from impl.storage.packed import decode_ballots

HEAD_BYTES_MAX: Final = 8 * 1024
"""A page with a longer head is not read in bulk. This bounds the memory of a page."""

_BALLOTS: Final = (
    "CAST('[' || coalesce(group_concat(concat("
    "'[', json_quote(CAST(path AS TEXT)), ',[', accepted_round, ',\"', accepted_node, '\"]]')), '') || ']' AS BLOB)"
)
_NOTHING_ACCEPTED: Final = b'""]'
_ARRAY: Final = struct.Struct("!BI")
_ARRAY_32: Final = 0xDD
"""How MessagePack begins a long array; 0xC0 is its nil."""

_encode = msgspec.msgpack.Encoder().encode
_split = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode

Entries = tuple[Packed, int]
"""A page, and the number of its paths."""


def with_heads(connection: apsw.Connection, rows: str, arguments: Sequence[str | bytes | int]) -> Entries | None:
    """The `rows` (a query from FROM on), verified; None if they must be read one by one."""
    ((ballots, heads, checksums),) = connection.execute(
        f"SELECT {_BALLOTS}, CAST(group_concat(head, '') AS BLOB), CAST(group_concat(entry_checksum, '') AS BLOB) "
        "FROM (SELECT path, accepted_round, accepted_node, entry_checksum, "
        f"iif(length(head) <= {HEAD_BYTES_MAX}, head, x'c0') AS head {rows})",
        arguments,
    )
    accepted = _accepted(ballots)
    if accepted is None:
        return None
    heads = _ARRAY.pack(_ARRAY_32, len(accepted)) + (heads or b"")
    try:
        covered = map(add, map(_encode, accepted), _split(heads))  # as rows.entry_checksum, without Python's loop
    except msgspec.DecodeError:
        return None
    if b"".join(map(xxhash.xxh3_64_digest, covered)) != (checksums or b""):
        return None
    paths = [path for path, _ in accepted]
    return (Packed(ballots, paths[-1] if paths else "", heads, paths), len(paths)) if paths == sorted(paths) else None


def without_heads(connection: apsw.Connection, rows: str, arguments: Sequence[str | bytes | int]) -> Entries | None:
    """The same from an index alone. Only its pages are verified: ballots count where another node's row agrees."""
    ((ballots,),) = connection.execute(
        f"SELECT {_BALLOTS} FROM (SELECT path, accepted_round, accepted_node {rows})", arguments
    )
    if _NOTHING_ACCEPTED in ballots:  # or the register is lost: only its row says which
        return with_heads(connection, rows, arguments)
    accepted = _accepted(ballots)
    if accepted is None or accepted != sorted(accepted):  # SQLite keeps the order, but does not promise to
        return None
    return Packed(ballots, accepted[-1][0] if accepted else ""), len(accepted)


def _accepted(ballots: bytes) -> list[tuple[str, Ballot]] | None:
    try:
        return decode_ballots(ballots)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
