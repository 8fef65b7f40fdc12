"""Decodes a page of objects that an engine has read in bulk (`model.Packed`). Pure.

Making Python's objects for each key is most of what a list costs, so it is done last, once, and only as far as needed.
"""

from operator import attrgetter
from typing import Final

import msgspec

from impl.model import Ballot, Packed, Register, Rows
from impl.summary import Summary, abridged_head

decode_ballots: Final = msgspec.json.Decoder(list[tuple[str, Ballot]]).decode
_decode_summaries = msgspec.json.Decoder(Summary).decode_lines


def unpacked(rows: Rows) -> Rows:
    """The same page, with `registers`. Of a packed one, they have only ballots, and abridged heads if it has any."""
    if rows.packed is None:
        return rows
    heads = {each.path: abridged_head(each) for each in _decode_summaries(rows.packed.summaries)}
    registers = [(path, Register(at, at, heads.get(path))) for path, at in sorted(decode_ballots(rows.packed.ballots))]
    return msgspec.structs.replace(rows, registers=registers, packed=None)


def summaries(packed: Packed) -> list[Summary]:
    """The objects of a page that was read with heads, in the order of their paths."""
    found = _decode_summaries(packed.summaries)
    found.sort(key=attrgetter("path"))  # SQLite keeps the order, but does not promise to
    return found
