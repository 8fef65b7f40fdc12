"""Reads a page of objects for a list in bulk: SQLite joins its rows into one.

Row by row, Python spends ten times as long, and hands the interpreter's lock back and forth for each. Whatever is
unusual (a corrupt row, a very long head) is left to that way, in `scans.py`: then these functions return None. `rows`
is a query from FROM on. Blocking; for threads only.
"""

import struct
from collections.abc import Sequence
from operator import add
from typing import Final

import apsw
import msgspec
import xxhash

from impl.model import Ballot, Head, Packed, Register
from impl.storage.listing import decode_ballots

HEAD_BYTES_MAX: Final = 8 * 1024
"""A page with a longer head is not read in bulk. This bounds the memory of a page."""

_PATH: Final = "json_quote(CAST(path AS TEXT))"
_BALLOTS: Final = (
    "CAST('[' || coalesce(group_concat(concat("
    f"'[', {_PATH}, ',[', accepted_round, ',\"', accepted_node, '\"]]')), '') || ']' AS BLOB)"
)
_SUMMARIES: Final = (
    "CAST(group_concat(concat("
    f"'[', {_PATH}, ',', summary, ',', accepted_round, ',\"', accepted_node, '\"]'), char(10)) AS BLOB)"
)
"""Each line is what `rows.summary_columns` has made a checksum of."""
_NOTHING_ACCEPTED: Final = b'""]'
_ARRAY: Final = struct.Struct("!BI")
_ARRAY_32: Final = 0xDD
"""How MessagePack begins a long array; 0xC0 is its nil."""

_encode = msgspec.msgpack.Encoder().encode
_split = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
_decode_heads = msgspec.msgpack.Decoder(list[Head | None]).decode

Arguments = Sequence[str | bytes | int]
Entries = tuple[Packed, int]
"""A page, and the number of its paths."""


def with_summaries(connection: apsw.Connection, rows: str, arguments: Arguments) -> Entries | None:
    """Ballots and summaries, verified, from an index alone; None also if a path has no object."""
    ((count, end, ballots, lines, checksums),) = connection.execute(
        f"SELECT count(*), CAST(max(path) AS BLOB), {_BALLOTS}, {_SUMMARIES}, "
        "CAST(group_concat(summary_checksum, '') AS BLOB) "
        f"FROM (SELECT path, accepted_round, accepted_node, summary, summary_checksum {rows})",
        arguments,
    )
    if not count:
        return Packed(ballots, ""), 0
    if b"".join(map(xxhash.xxh3_64_digest, lines.split(b"\n"))) != checksums:
        return None
    return Packed(ballots, end.decode(), lines), count


def with_ballots(connection: apsw.Connection, rows: str, arguments: Arguments) -> Entries | None:
    """Ballots, from an index alone. Only its pages are verified: ballots count where another node's row agrees."""
    ((ballots,),) = connection.execute(
        f"SELECT {_BALLOTS} FROM (SELECT path, accepted_round, accepted_node {rows})", arguments
    )
    if _NOTHING_ACCEPTED in ballots:  # or the register is lost: only its row says which
        return None
    accepted = _accepted(ballots)
    return None if accepted is None else (Packed(ballots, accepted[-1][0] if accepted else ""), len(accepted))


def with_heads(connection: apsw.Connection, rows: str, arguments: Arguments) -> list[tuple[str, Register]] | None:
    """Paths and what they have accepted, verified."""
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
    return [(path, Register(at, at, head)) for (path, at), head in zip(accepted, _decode_heads(heads), strict=True)]


def _accepted(ballots: bytes) -> list[tuple[str, Ballot]] | None:
    try:
        accepted = decode_ballots(ballots)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    return accepted if accepted == sorted(accepted) else None  # SQLite keeps the order, but does not promise to
