"""The meaning of the log tier's keys and values. No I/O.

A key that is a path holds that path's head. A key that begins with PARTS_START holds the bytes of a part.
"""

from collections.abc import Container, Iterator
from typing import Final

import msgspec

from impl.base.model import BUCKETS_START, SYSTEM_START, Head, PartRef, head_of
from impl.components.logtier.hot.engine import LogRow
from impl.storage import early

PARTS_START: Final = SYSTEM_START + "x/"
RANGES: Final = (("", PARTS_START), (SYSTEM_START + "x0", None))
"""The key ranges [start, end) that together cover all keys except those of parts. None means no upper bound."""
NO_HEAD: Final = head_of(0, (), ())
"""The value of an entry for a path that has no head, and still has none afterwards."""
_decoder: Final = msgspec.msgpack.Decoder(Head)


def key_of(part: PartRef) -> str:
    """Return the log key under which the bytes of a part are stored."""
    return PARTS_START + part.digest


def encode(head: Head) -> bytes:
    return msgspec.msgpack.encode(head)


def head_in(row: LogRow | None) -> Head | None:
    """Decode the head (object metadata) that the row of a path holds, or return None if the path has none."""
    if row is None or not (head := _decoder.decode(row.value)).generation:
        return None
    return early.bucket_head(head) if row.key.startswith(BUCKETS_START) else head


def parts_of(head: Head | None) -> Iterator[PartRef]:
    """Yield the body parts of all versions in a head, or nothing if `head` is None."""
    return (part for version in (head.versions if head else ()) for part in version.parts)


def parts_named(row: LogRow) -> Iterator[str]:
    """Yield the log keys of the body parts to which a row refers. A row that holds a part itself refers to none."""
    return map(key_of, parts_of(None if row.key.startswith(PARTS_START) else head_in(row)))


def stays_hot(key: str) -> bool:
    """Return whether a key holds a bucket's own record, and so is never purged from the node's hot tier.

    Every request reads that record, even while the origin is down.
    """
    return key.startswith(BUCKETS_START)


def is_live(row: LogRow, named: Container[str]) -> bool:
    """Return whether the newest row of a key must be kept when old history expires.

    A tombstone is not kept. A body part is kept only if its key is in `named`, the parts that heads still refer to.
    """
    if row.key.startswith(PARTS_START):
        return row.key in named
    head = _decoder.decode(row.value)
    return bool(head.version_ids or head.index)


def traced(row: LogRow) -> dict[str, object]:
    """Return the fields of a row's `Entry` in LogTiering.tla. They are independent of `is_live`, which they check."""
    head = None if row.key.startswith(PARTS_START) else _decoder.decode(row.value)
    return {
        "key": row.key,
        "write": str(row.token),
        "is_tombstone": head is not None and not (head.version_ids or head.index),
        "parts": [key_of(part) for part in parts_of(head)],
    }


ERA: Final = 10**12
"""The step by which sequence numbers jump after the loss of a log.

The new log begins at a multiple of this number, far above any number that the lost log may have assigned.
"""
