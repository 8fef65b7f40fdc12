"""Decodes a page of objects that an engine has read in bulk (`model.Packed`). Pure.

Making Python's objects for each key is most of what a list costs, so it is done last, once, and only as far as needed.
"""

from typing import Final

import msgspec

from impl.model import Ballot, Head, Packed, Register, Rows
from impl.storage.listing import without_older
from impl.summary import Summary

decode_ballots: Final = msgspec.json.Decoder(list[tuple[str, Ballot]]).decode
_decode_heads = msgspec.msgpack.Decoder(list[Head | None]).decode
_decode_summaries = msgspec.msgpack.Decoder(list[Summary | None]).decode


def registers(packed: Packed, *, with_older: bool = False) -> list[tuple[str, Register]]:
    """Paths and registers, of which there is only what they have accepted."""
    accepted = decode_ballots(packed.ballots)
    if not packed.heads:
        return [(path, Register(at, at)) for path, at in accepted]
    heads = _decode_heads(packed.heads)
    found = [(path, Register(at, at, head)) for (path, at), head in zip(accepted, heads, strict=True)]
    if with_older or not any(head and head.older for head in heads):
        return found
    return [(path, without_older(register)) for path, register in found]


def unpacked(rows: Rows) -> Rows:
    """The same page, with `registers`."""
    if rows.packed is None:
        return rows
    return msgspec.structs.replace(rows, registers=registers(rows.packed), packed=None)


def objects(packed: Packed) -> list[tuple[str, Summary]] | None:
    """The paths of a page with heads, and what lists show of each; None unless all of them are objects."""
    summaries = _decode_summaries(packed.heads)
    found = [row for row in zip(packed.paths, summaries, strict=True) if row[1] is not None and not row[1].deleted]
    return found if len(found) == len(summaries) else None  # type: ignore[return-value]  # none of them is None
