"""The SQLite queries for listings, which read a range of one disk's registers. All functions block.

A bucket may have many more deleted paths than objects, so listings read objects through a dedicated index. Deletions
that are known to be on a write quorum are skipped, and other deletions are returned only as ballots.

Where possible, objects are read in bulk: SQLite concatenates the rows of a page into one result row. Reading row by row
takes ten times as long and releases the GIL for each row, so it is only the fallback for corrupt rows and very long
heads.
"""

import struct
from collections.abc import Callable, Sequence
from functools import partial
from operator import add
from typing import Final, TypeVar

import apsw
import msgspec
import xxhash

from impl.base.model import Ballot, Head, Packed, Register, Rows
from impl.storage.engine import CorruptRow, CorruptRows, DiskScan
from impl.storage.listing import MARKER, TOMBSTONE, decode_ballots, merged, unpacked, without_older
from impl.storage.sqlite.pages import transaction
from impl.storage.sqlite.rows import AGREED, FRESH, WITHOUT_BODY, unbodied

_PATH: Final = "json_quote(CAST(path AS TEXT))"
_BALLOTS: Final = (
    "CAST('[' || coalesce(group_concat(concat("
    f"'[', {_PATH}, ',[', accepted_round, ',\"', accepted_node, '\"]]')), '') || ']' AS BLOB)"
)
_SUMMARIES: Final = (
    "CAST(group_concat(concat("
    f"'[', {_PATH}, ',', summary, ',', accepted_round, ',\"', accepted_node, '\"]'), char(10)) AS BLOB)"
)
"""The SQL aggregate that builds one JSON line for each object, exactly as `rows.summary_columns` checksummed it."""
_EMPTY: Final = "x''"
_NOTHING_ACCEPTED: Final = b'""]'
_ARRAY: Final = struct.Struct("!BI")
_ARRAY_32: Final = 0xDD
"""The first byte of a MessagePack array with a 32-bit length. The byte 0xC0 in `_bulk_heads` is MessagePack's nil."""

_encode = msgspec.msgpack.Encoder().encode
_split = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
_decode_heads = msgspec.msgpack.Decoder(list[Head | None]).decode

T = TypeVar("T")
Arguments = Sequence[str | bytes | int]
Entries = tuple[Packed, int]
"""A page, and the number of its paths."""


def scan(connection: apsw.Connection, request: DiskScan) -> Rows:
    """Return the page of one database's registers that `request` describes. See `Queries.scan`.

    If older versions are requested, a path whose current version is a delete marker counts as an object.

    Raises:
        CorruptRows: A row is corrupt and `request.may_skip` is false. Omitting the row would claim that its path does
            not exist.
    """
    if request.with_tombstones:
        return _rows(connection, request)
    with transaction(connection):  # one snapshot for all queries
        objects = _packed(connection, request) if request.may_pack or not request.with_heads else None
        if objects is not None and request.may_pack and not _deletions(connection, request, objects, "> 0").deletions:
            return objects
        pages = [_objects(connection, request) if objects is None else unpacked(objects)]
        if request.with_older:
            markers = f"deletion IN ({MARKER}, {AGREED[MARKER]})"
            pages.append(_rows(connection, request, "INDEXED BY markers", markers))
        found = merged(pages, request.limit)
        deletions = _deletions(connection, request, found, f"= {TOMBSTONE}" if request.with_older else "> 0")
    return merged([found, deletions], request.limit)


def _packed(connection: apsw.Connection, request: DiskScan) -> Rows | None:
    read = partial(_bulk_summaries, with_ballots=request.with_ballots) if request.with_heads else _bulk_ballots
    found = _in_bulk(connection, request, read)
    if found is None:
        return None
    page, count = found
    return Rows([], count >= request.limit, packed=page if count else None)


def _objects(connection: apsw.Connection, request: DiskScan) -> Rows:
    found = _in_bulk(connection, request, partial(_bulk_heads, head_bytes_max=request.advanced.long_head_bytes))
    if found is None:
        return _rows(connection, request, "INDEXED BY objects", "deletion = 0")
    if not request.with_older and any(row.head and (row.head.older or row.head.kept) for _, row in found):
        found = [(path, without_older(register)) for path, register in found]
    return Rows(found, len(found) >= request.limit)


def _in_bulk(
    connection: apsw.Connection, request: DiskScan, read: Callable[[apsw.Connection, str, Arguments], T | None]
) -> T | None:
    """Read the requested objects in bulk, or return None if they must be read row by row.

    `read` receives the connection, the text of the query from FROM onwards, and the query's parameters.
    """
    if request.limit * request.advanced.long_head_bytes > request.bytes_max:
        return None
    where, arguments = _range(request.prefix, request.after)
    rows = f"FROM registers INDEXED BY objects WHERE deletion = 0 AND {where} ORDER BY path LIMIT ?"
    return read(connection, rows, (*arguments, request.limit))


def _rows(connection: apsw.Connection, request: DiskScan, index: str = "", only: str = "TRUE") -> Rows:
    where, arguments = _range(request.prefix, request.after)
    rows = connection.execute(
        f"SELECT {WITHOUT_BODY} FROM registers {index} WHERE {only} AND {where} ORDER BY path LIMIT ?",
        (*arguments, -1 if request.may_skip else request.limit),
    )
    found: list[tuple[str, Register]] = []
    corrupt: list[CorruptRow] = []
    size_bytes = 0
    is_full = False
    for row in rows:
        try:
            path, register = unbodied(
                row, with_older=request.with_older, long_bytes=request.advanced.long_head_bytes // 2
            )
        except CorruptRows as error:
            corrupt.extend(error.rows)
            continue
        found.append((path, register if request.with_older else without_older(register)))
        size_bytes += len(row[4] or b"")
        if is_full := size_bytes >= request.bytes_max or len(found) >= request.limit:
            break
    rows.close()  # the traceback of an error would keep it open, and with it a snapshot of the database
    if corrupt and not request.may_skip:
        raise CorruptRows(corrupt)
    return Rows(found, is_full)


def _deletions(connection: apsw.Connection, request: DiskScan, page: Rows, kind: str) -> Rows:
    """Return the deletions up to the end of `page` that are not known to be on a write quorum.

    `kind` is an SQL comparison for the column `deletion`, such as "> 0". Only an index is read.
    """
    where, arguments = _range(request.prefix, request.after)
    if page.has_more:
        where, arguments = f"{where} AND path <= ?", (*arguments, page.end)
    rows = connection.execute(
        "SELECT path, accepted_round, accepted_node FROM registers INDEXED BY fresh_deletions "
        f"WHERE deletion IN ({FRESH}) AND deletion {kind} AND {where} ORDER BY path LIMIT ?",
        (*arguments, request.advanced.scan_deletions_max),
    )
    found = [(path, Ballot(number, node)) for path, number, node in rows]
    return Rows([], len(found) >= request.advanced.scan_deletions_max, found)


def _range(prefix: str, after: str | None) -> tuple[str, tuple[str | bytes, ...]]:
    """Return the SQL condition, and its parameters, for paths that start with `prefix` and sort after `after`."""
    where, arguments = ("path >= ?", prefix) if after is None or after < prefix else ("path > ?", after)
    beyond = _beyond(prefix)
    return (where, (arguments,)) if beyond is None else (f"{where} AND path < CAST(? AS TEXT)", (arguments, beyond))


def _beyond(prefix: str) -> bytes | None:
    """Return the exclusive upper bound, as bytes, of all paths that start with `prefix`, or None if it is empty.

    Valid UTF-8 has no byte 0xFF, so incrementing the last byte never carries. SQLite can compare with the result even
    if it is not valid text.
    """
    encoded = prefix.encode()
    return encoded[:-1] + bytes([encoded[-1] + 1]) if encoded else None


def _bulk_summaries(connection: apsw.Connection, rows: str, arguments: Arguments, with_ballots: bool) -> Entries | None:
    """Read a verified page of summaries from the index. Return None if one is corrupt or a path has no object."""
    ((count, end, ballots, lines, checksums),) = connection.execute(
        f"SELECT count(*), CAST(max(path) AS BLOB), {_BALLOTS if with_ballots else _EMPTY}, {_SUMMARIES}, "
        "CAST(group_concat(summary_checksum, '') AS BLOB) "
        f"FROM (SELECT path, accepted_round, accepted_node, summary, summary_checksum {rows})",
        arguments,
    )
    if not count:
        return Packed(ballots, ""), 0
    if b"".join(map(xxhash.xxh3_64_digest, lines.split(b"\n"))) != checksums:
        return None
    return Packed(ballots, end.decode(), lines), count


def _bulk_ballots(connection: apsw.Connection, rows: str, arguments: Arguments) -> Entries | None:
    """Read a page of accepted ballots from the index, or return None if the rows must be read instead.

    Only page checksums are verified, which suffices because a ballot counts only if another node's row agrees with it.
    """
    ((ballots,),) = connection.execute(
        f"SELECT {_BALLOTS} FROM (SELECT path, accepted_round, accepted_node {rows})", arguments
    )
    if _NOTHING_ACCEPTED in ballots:  # or the register is lost: only its row says which
        return None
    accepted = _accepted(ballots)
    return None if accepted is None else (Packed(ballots, accepted[-1][0] if accepted else ""), len(accepted))


def _bulk_heads(
    connection: apsw.Connection, rows: str, arguments: Arguments, head_bytes_max: int
) -> list[tuple[str, Register]] | None:
    """Read paths with their accepted ballots and heads, or return None if a head is too long or fails verification."""
    ((ballots, heads, checksums),) = connection.execute(
        f"SELECT {_BALLOTS}, CAST(group_concat(head, '') AS BLOB), CAST(group_concat(entry_checksum, '') AS BLOB) "
        "FROM (SELECT path, accepted_round, accepted_node, entry_checksum, "
        f"iif(length(head) <= {head_bytes_max}, head, x'c0') AS head {rows})",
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
