"""Fetches the objects below a prefix into the cache, a bounded step at a time. The caller keeps the position."""

import asyncio
from typing import Annotated, Final
from urllib.parse import unquote_plus

import msgspec

from impl.errors import ReplacedMeanwhile
from impl.node.cache.calls import Wanted
from impl.node.cache.shared import SharedBucket
from impl.origin.requests import OriginRequest, parse
from impl.s3_errors import OriginRefusal

STEP_OBJECTS: Final = 64
STEP_BLOCKS: Final = 16
STEP_S: Final = 10
"""Under a bandwidth cap, a step is about this long at most."""


class Position(msgspec.Struct, frozen=True, array_like=True):
    """All keys up to `after` are done, and `offset` bytes of the next."""

    after: str = ""
    offset: Annotated[int, msgspec.Meta(ge=0, le=2**60)] = 0


class Step(msgspec.Struct):
    """The objects that a step has finished, its bytes, and the keys that it could not read, with the reason."""

    objects: int = 0
    size_bytes: int = 0
    skipped: dict[str, str] = {}
    next: Position | None = None


async def warm(bucket: SharedBucket, prefix: str, position: Position) -> Step:
    """Take one step. Raises what `SharedBucket` does."""
    sizes, is_truncated = await _listed(bucket, prefix, position.after)
    step, spans, (after, offset) = Step(), {}, (position.after, position.offset)
    left_bytes = STEP_BLOCKS * bucket.pages.block_bytes
    left_bytes = min(left_bytes, STEP_S * bucket.origin.download_bytes_per_s or left_bytes)
    for key, size_bytes in sizes.items():
        spans[key] = span = range(offset, min(size_bytes, offset + left_bytes))
        left_bytes -= len(span)
        if span.stop < size_bytes:
            offset, is_truncated = span.stop, True
            break
        after, offset = key, 0
    await asyncio.gather(*(_fetch(bucket, key, span, sizes[key], step) for key, span in spans.items()))
    step.next = Position(after, offset) if is_truncated else None
    return step


async def _fetch(bucket: SharedBucket, key: str, span: range, listed_bytes: int, step: Step) -> None:
    try:
        found = await bucket.lookup(key, Wanted(span.start, span.stop) if span else None, bucket.origin.ttl_s)
        await bucket.prefetch(key, found, span.start, min(span.stop, found.description.size_bytes))
    except (OriginRefusal, ReplacedMeanwhile) as error:
        step.skipped[key] = str(error)
    else:
        step.objects += span.stop == listed_bytes
        step.size_bytes += len(span)


async def _listed(bucket: SharedBucket, prefix: str, after: str) -> tuple[dict[str, int], bool]:
    """The sizes of the next keys, and whether there are more."""
    start = bucket.origin.location.prefix
    query = {"list-type": "2", "encoding-type": "url", "max-keys": str(STEP_OBJECTS), "prefix": start + prefix}
    query |= {"start-after": start + after} if after else {}
    root = parse((await bucket.call(OriginRequest("GET", None, query)))[1])
    decoded = unquote_plus if root.findtext("EncodingType") == "url" else str
    items = {decoded(item.findtext("Key", "")).removeprefix(start): item for item in root.findall("Contents")}
    await bucket.observed({key: item.findtext("ETag", "").strip('"') for key, item in items.items()})
    sizes = {key: int(item.findtext("Size", "0")) for key, item in items.items() if key}
    return sizes, root.findtext("IsTruncated") == "true"
