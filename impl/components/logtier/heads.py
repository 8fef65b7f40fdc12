"""What the tier's keys and values mean: a path holds a head, and a key below PARTS_START the bytes of a part. Pure."""

from collections.abc import Container, Iterator
from typing import Final

import msgspec

from impl.base.model import BUCKETS_START, SYSTEM_START, Head, PartRef
from impl.components.logtier.hot.engine import LogRow

PARTS_START: Final = SYSTEM_START + "x/"
RANGES: Final = (("", PARTS_START), (SYSTEM_START + "x0", None))
"""All keys but those of parts: each range from its start (inclusive) to its end (exclusive)."""
_decoder: Final = msgspec.msgpack.Decoder(Head)


def key_of(part: PartRef) -> str:
    return PARTS_START + part.digest


def encode(head: Head) -> bytes:
    return msgspec.msgpack.encode(head)


def head_in(row: LogRow | None) -> Head | None:
    """The head in the row of a path."""
    return None if row is None else _decoder.decode(row.value)


def parts_of(head: Head | None) -> Iterator[PartRef]:
    """The parts of all versions."""
    return (part for version in (head.versions if head else ()) for part in version.parts)


def parts_named(row: LogRow) -> Iterator[str]:
    """The keys of the parts that any row needs."""
    return map(key_of, parts_of(None if row.key.startswith(PARTS_START) else head_in(row)))


def stays_hot(key: str) -> bool:
    """Is it a bucket's own register? Every request reads that, also while the origin is down."""
    return key.startswith(BUCKETS_START)


def is_live(row: LogRow, named: Container[str]) -> bool:
    """Must the newest row of a key be kept forever? Not a tombstone, nor a part that is not among those `named`."""
    if row.key.startswith(PARTS_START):
        return row.key in named
    head = _decoder.decode(row.value)
    return bool(head.version_ids or head.index)


ERA: Final = 10**12
"""The new log begins at a multiple of this, far above any number that the lost one may have handed out."""
