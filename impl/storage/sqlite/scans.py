"""Queries for lists: ranges of one disk's registers, and which deletions are known to be on a write quorum.

A bucket may have many more deleted paths than objects, so lists read objects through an index of their own. Deletions
that are known to be on a write quorum are skipped; for the others there is only the ballot. Blocking; for threads only.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import apsw
import msgspec

from impl.model import Ballot, Register, Rows
from impl.storage import listing as packed
from impl.storage.engine import CorruptRow, CorruptRows
from impl.storage.listing import (
    DELETIONS_MAX,
    MARKER,
    SCAN_BYTES_MAX,
    TOMBSTONE,
    accepted_nothing,
    merged,
    without_older,
)
from impl.storage.sqlite import entries
from impl.storage.sqlite.rows import AGREED, WITHOUT_BODY, unbodied
from impl.storage.sqlite.transactions import transaction

_FRESH: Final = f"{TOMBSTONE}, {MARKER}"


class _Bounds(msgspec.Struct, frozen=True):
    """A range of paths, and how much of it one scan may read."""

    where: str
    arguments: tuple[str | bytes, ...]
    limit: int
    with_older: bool
    bytes_max: int
    may_skip: bool

    @property
    def fits_in_bulk(self) -> bool:
        return self.limit * entries.HEAD_BYTES_MAX <= self.bytes_max

    def of_objects(self) -> tuple[str, entries.Arguments]:
        """The query of the objects in the range, from FROM on, and its arguments."""
        rows = f"FROM registers INDEXED BY objects WHERE deletion = 0 AND {self.where} ORDER BY path LIMIT ?"
        return rows, (*self.arguments, self.limit)


def scan(
    connection: apsw.Connection,
    prefix: str,
    after: str | None,
    limit: int,
    with_older: bool = False,
    with_tombstones: bool = True,
    bytes_max: int = SCAN_BYTES_MAX,
    may_skip: bool = False,
    with_heads: bool = True,
    may_pack: bool = False,
) -> Rows:
    """Registers without bodies whose path starts with `prefix` and follows `after`, in byte order of paths.

    The result ends early when its heads reach `bytes_max`. Older versions are included if `with_older`. Without
    `with_tombstones`, deletions are skipped, or listed in `Rows.deletions`; but with `with_older`, paths whose current
    version is a delete marker are included like any other. Of these registers, only the accepted ballot and head are
    certain to be there, and without `with_heads` only the ballot. With `may_pack`, see `engine.Scan`.

    Raises CorruptRows, as a page without a register states that there is none; unless `may_skip`.
    """
    where, arguments = _range(prefix, after)
    bounds = _Bounds(where, arguments, limit, with_older, bytes_max, may_skip)
    if with_tombstones:
        return _rows(connection, bounds)
    with transaction(connection):  # one snapshot for all queries
        objects = _packed(connection, bounds, with_heads) if may_pack or not with_heads else None
        if objects is not None and may_pack:
            until = objects.end if objects.has_more else None
            if not _deletions(connection, bounds, until, "> 0").deletions:
                return objects
        pages = [_objects(connection, bounds) if objects is None else packed.unpacked(objects)]
        if with_older:
            markers = f"deletion IN ({MARKER}, {AGREED[MARKER]})"
            pages.append(_rows(connection, bounds, "INDEXED BY markers", markers))
        found = merged(pages, limit)
        until = found.end if found.has_more else None
        kind = f"= {TOMBSTONE}" if with_older else "> 0"
        deletions = _deletions(connection, bounds, until, kind)
    return merged([found, deletions], limit)


def _packed(connection: apsw.Connection, bounds: _Bounds, with_heads: bool) -> Rows | None:
    read = entries.with_summaries if with_heads else entries.with_ballots
    found = read(connection, *bounds.of_objects()) if bounds.fits_in_bulk else None
    if found is None:
        return None
    page, count = found
    return Rows([], count >= bounds.limit, packed=page if count else None)


def _objects(connection: apsw.Connection, bounds: _Bounds) -> Rows:
    found = entries.with_heads(connection, *bounds.of_objects()) if bounds.fits_in_bulk else None
    if found is None:
        return _rows(connection, bounds, "INDEXED BY objects", "deletion = 0")
    if not bounds.with_older and any(register.head and register.head.older for _, register in found):
        found = [(path, without_older(register)) for path, register in found]
    return Rows(found, len(found) >= bounds.limit)


def _rows(connection: apsw.Connection, bounds: _Bounds, index: str = "", only: str = "TRUE") -> Rows:
    rows = connection.execute(
        f"SELECT {WITHOUT_BODY} FROM registers {index} WHERE {only} AND {bounds.where} ORDER BY path LIMIT ?",
        (*bounds.arguments, -1 if bounds.may_skip else bounds.limit),
    )
    found: list[tuple[str, Register]] = []
    corrupt: list[CorruptRow] = []
    size_bytes = 0
    is_full = False
    for row in rows:
        try:
            path, register = unbodied(row, with_older=bounds.with_older)
        except CorruptRows as error:
            corrupt.extend(error.rows)
            continue
        found.append((path, register if bounds.with_older else without_older(register)))
        size_bytes += len(row[4] or b"")
        if is_full := size_bytes >= bounds.bytes_max or len(found) >= bounds.limit:
            break
    rows.close()  # the traceback of an error would keep it open, and with it a snapshot of the database
    if corrupt and not bounds.may_skip:
        raise CorruptRows(corrupt)
    return Rows(found, is_full)


def _deletions(connection: apsw.Connection, bounds: _Bounds, until: str | None, kind: str) -> Rows:
    """Deletions in the range, up to a path, that are not known to be on a write quorum; read from an index alone."""
    where, arguments = bounds.where, bounds.arguments
    if until is not None:
        where, arguments = f"{where} AND path <= ?", (*arguments, until)
    rows = connection.execute(
        "SELECT path, accepted_round, accepted_node FROM registers INDEXED BY fresh_deletions "
        f"WHERE deletion IN ({_FRESH}) AND deletion {kind} AND {where} ORDER BY path LIMIT ?",
        (*arguments, DELETIONS_MAX),
    )
    found = [(path, Ballot(number, node)) for path, number, node in rows]
    return Rows([], len(found) >= DELETIONS_MAX, found)


def at(connection: apsw.Connection, paths: Sequence[str], bytes_max: int = SCAN_BYTES_MAX) -> Rows:
    """The registers of those paths that have one, in the order given, without bodies.

    For a tombstone there is only the ballot at which it was accepted. The result ends early (`has_more`) when its heads
    reach `bytes_max`. Raises CorruptRows.
    """
    found: list[tuple[str, Register]] = []
    size_bytes = 0
    for path in paths:
        if size_bytes >= bytes_max:
            return Rows(found, has_more=True)
        tombstone = connection.execute(
            "SELECT accepted_round, accepted_node FROM registers "
            f"WHERE path = ? AND deletion IN ({TOMBSTONE}, {AGREED[TOMBSTONE]})",
            (path,),
        ).fetchone()
        if tombstone is not None:
            found.append((path, accepted_nothing(Ballot(*tombstone))))
            continue
        row = connection.execute(f"SELECT {WITHOUT_BODY} FROM registers WHERE path = ?", (path,)).fetchone()
        if row is not None:
            found.append(unbodied(row))
            size_bytes += len(row[4] or b"")
    return Rows(found, has_more=False)


def fresh_deletions(connection: apsw.Connection, after: str, limit: int) -> list[tuple[str, Ballot]]:
    """The next deletions accepted here that are not known to be on a write quorum."""
    rows = connection.execute(
        "SELECT path, accepted_round, accepted_node FROM registers INDEXED BY fresh_deletions "
        f"WHERE deletion IN ({_FRESH}) AND path > ? ORDER BY path LIMIT ?",
        (after, limit),
    )
    return [(path, Ballot(number, node)) for path, number, node in rows]


def lacking(connection: apsw.Connection, deletions: Iterable[tuple[str, Ballot]]) -> list[str]:
    """The paths of those deletions that are not accepted here at these ballots."""
    query = (
        "SELECT 1 FROM registers WHERE path = ? AND accepted_round = ? AND accepted_node = ? "
        f"AND deletion IN ({', '.join(map(str, (*AGREED, *AGREED.values())))})"
    )
    return [
        path
        for path, ballot in deletions
        if connection.execute(query, (path, ballot.round, ballot.node)).fetchone() is None
    ]


def agree_on_deletions(connection: apsw.Connection, agreed: Iterable[tuple[str, Ballot]]) -> None:
    """Record that a write quorum has accepted these. Paths that have accepted another ballot since are not changed."""
    connection.executemany(
        f"UPDATE registers SET deletion = deletion + {AGREED[TOMBSTONE] - TOMBSTONE} "
        f"WHERE path = ? AND deletion IN ({_FRESH}) AND accepted_round = ? AND accepted_node = ?",
        [(path, ballot.round, ballot.node) for path, ballot in agreed],
    )


def _range(prefix: str, after: str | None) -> tuple[str, tuple[str | bytes, ...]]:
    """The condition of a path that starts with `prefix` and follows `after`."""
    where, arguments = ("path >= ?", prefix) if after is None or after < prefix else ("path > ?", after)
    beyond = _beyond(prefix)
    return (where, (arguments,)) if beyond is None else (f"{where} AND path < CAST(? AS TEXT)", (arguments, beyond))


def _beyond(prefix: str) -> bytes | None:
    """The first UTF-8 text, as bytes, after all that start with `prefix`; None if there is none.

    Valid UTF-8 has no byte 0xFF, so adding one to the last byte never needs a carry; the result need not be valid text
    for SQLite to compare with.
    """
    encoded = prefix.encode()
    return encoded[:-1] + bytes([encoded[-1] + 1]) if encoded else None
