"""Functions that the scans of all engines share, which merge pages, decode them and trim their registers.

A page that an engine has read in bulk (`model.Packed`) is decoded as late and as little as possible, because creating
Python objects for each key is most of the cost of a listing.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Final

import msgspec

from impl.base.model import Ballot, Head, Packed, Register, Rows
from impl.base.summary import Summary, abridged_head

TOMBSTONE: Final = 1
MARKER: Final = 2
"""The result of `deletion_of` for a register whose current version is a delete marker."""
_PATH: Final = itemgetter(0)


def deletion_of(register: Register) -> int:
    """Return the kind of deletion that a register has accepted: TOMBSTONE, MARKER (a delete marker), or 0 for none."""
    if register.is_tombstone:
        return TOMBSTONE
    return MARKER if register.accepted and register.head is not None and register.head.marker else 0


def merged(pages: Sequence[Rows], limit: int) -> Rows:
    """Merge unpacked pages of the same path range into one sorted page of at most `limit` registers.

    The result, including its deletions, stops at the earliest end of any page that has more rows, because later paths
    might be missing.
    """
    ends = [page.end for page in pages if page.has_more]
    as_of = tuple(commit for page in pages for commit in page.as_of)
    registers = sorted(chain.from_iterable(page.registers for page in pages), key=_PATH)
    deletions = sorted((row for page in pages for row in page.deletions), key=lambda row: row[0])
    if len(registers) > limit:
        registers = registers[:limit]
        ends.append(registers[-1][0])
    if not ends:
        return Rows(registers, has_more=False, deletions=deletions, as_of=as_of)
    until = min(ends)
    return Rows(
        registers[: bisect_right(registers, until, key=_PATH)],
        has_more=True,
        deletions=[row for row in deletions if row[0] <= until],
        as_of=as_of,
    )


def accepted_nothing(ballot: Ballot) -> Register:
    """Return a register that has accepted `ballot` and has no head, as a compact stand-in for a deletion."""
    return Register(ballot, ballot)


def without_older(register: Register) -> Register:
    """Return the register with the older versions and the kept heads removed from its head."""
    if register.head is None or not (register.head.older or register.head.kept):
        return register
    return msgspec.structs.replace(register, head=msgspec.structs.replace(register.head, older=(), kept=()))


def without_body(head: Head) -> Head:
    """Return a copy of a head without the inline body of its current version."""
    return Head(
        head.generation,
        head.deleted,
        head.etag,
        head.size_bytes,
        head.content_type,
        head.updated_at_ms,
        None,
        head.parts,
        head.recent,
        head.attributes,
        head.version,
        head.marker,
        head.older,
        head.is_imported,
        write_ids=head.write_ids,
        origin=head.origin,
        origin_etag=head.origin_etag,
        blind_since=head.blind_since,
        lineage=head.lineage,
        is_indexed=head.is_indexed,
        index=head.index,
        order=head.order,
        kept=head.kept,
    )


decode_ballots: Final = msgspec.json.Decoder(list[tuple[str, Ballot]]).decode
_decode_summaries = msgspec.json.Decoder(Summary).decode_lines
_decode_with_ballots = msgspec.json.Decoder(tuple[str, int, int, str, int, int, str, int, str]).decode_lines


def unpacked(rows: Rows) -> Rows:
    """Return a page with its packed form decoded into `registers`. An unpacked page is returned unchanged.

    The decoded registers have their accepted ballots, and abridged heads if the page has summaries.
    """
    if rows.packed is None:
        return rows
    if rows.packed.summaries:
        registers = registers_of(summary_lines(rows))
    else:
        registers = [(path, Register(at, at)) for path, at in sorted(decode_ballots(rows.packed.ballots))]
    return msgspec.structs.replace(rows, registers=registers, packed=None)


def ballots_of(packed: Packed) -> list[tuple[str, Ballot]]:
    """Return the paths of a packed page, each with its accepted ballot."""
    if packed.ballots:
        return decode_ballots(packed.ballots)
    return [(row[0], Ballot(*row[-2:])) for row in _decode_with_ballots(packed.summaries)]


def summary_lines(rows: Rows) -> list[bytes]:
    """Return the undecoded JSON summary of each object in a page, or [] if the page has no packed summaries.

    Equal lines have the same path and accepted ballot.
    """
    return rows.packed.summaries.split(b"\n") if rows.packed is not None and rows.packed.summaries else []


def decode_lines(lines: Collection[bytes]) -> dict[bytes, Summary]:
    """Decode lines from `summary_lines`, and return a mapping from each line to its object summary."""
    return dict(zip(lines, _decode_summaries(b"\n".join(lines)), strict=True))


def registers_of(lines: Iterable[bytes]) -> list[tuple[str, Register]]:
    """Decode lines from `summary_lines` into paths and registers with abridged heads, sorted by path."""
    found = ((Summary(*row[:-2]), Ballot(*row[-2:])) for row in sorted(_decode_with_ballots(b"\n".join(lines))))
    return [(each.path, Register(at, at, abridged_head(each))) for each, at in found]


def summaries(packed: Packed) -> list[Summary]:
    """Return the object summaries of a packed page, sorted by path. The page must have been read with heads."""
    found = _decode_summaries(packed.summaries)
    found.sort(key=attrgetter("path"))  # SQLite keeps the order, but does not promise to
    return found
