"""Cache warming: fetching the objects under a prefix in bounded steps, between which the caller keeps the position.

The last steps check that the objects are still cached, because later ones may have displaced earlier ones.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from impl.base.errors import AmberioError, NegativeResponse, ReplacedMeanwhile
from impl.base.requester import in_background, note_list_began
from impl.node.interface import ObjectNode
from impl.origin.client.client import patiently
from impl.origin.definition import Origin
from impl.origin.pages.calls import Key, Wanted
from impl.origin.service import CacheService
from impl.origin.shared.bucket import SharedBucket
from impl.protocol.cache import PageQuery
from impl.protocol.key_ranges import below
from impl.protocol.pins import covers

STEP_OBJECTS: Final = 64
STEP_BLOCKS: Final = 16
STEP_S: Final = 10
"""The approximate maximum duration of a warming step if the origin has a bandwidth limit."""
PIN_REPORTS_MAX: Final = 5


class Position(msgspec.Struct, frozen=True, array_like=True):
    """The point at which warming resumes: all keys up to `after` are fetched, and `offset` bytes of the next key.

    If `is_checking` is true, all keys are fetched, and those before `after` are checked too. `began_ms` is the time of
    the first step, which decides how old a listing of the origin may be (see `Cursors.page`).
    """

    after: str = ""
    offset: Annotated[int, msgspec.Meta(ge=0, le=2**60)] = 0
    is_checking: bool = False
    began_ms: Annotated[int, msgspec.Meta(ge=0, le=2**60)] = 0


class WarmingStep(msgspec.Struct):
    """The result of one step of cache warming.

    `objects` counts the objects that the step completed, and `size_bytes` the bytes that it covered. `skipped` maps
    each unreadable key to the reason, and `missing` each key that the check has not found in the cache. `next` is the
    position for the next step, or None if warming is complete.
    """

    objects: int = 0
    size_bytes: int = 0
    skipped: dict[str, str] = {}
    missing: dict[str, str] = {}
    next: Position | None = None


async def warm(node: ObjectNode, caches: CacheService, origin: Origin, prefix: Key, position: Position) -> WarmingStep:
    """Fetch the next objects below a prefix into the cache with their listing, or check that they have stayed there.

    Start with `Position()`, and call again with the result's `next` until that is None. Raises AmberioError if the
    prefix cannot be listed or checked.
    """
    step = WarmingStep()
    if not position.is_checking:
        position = replace(position, began_ms=note_list_began(position.began_ms))
        with in_background():
            if origin.is_shared:
                step = await _warm_shared(caches.cache.shared(prefix.bucket, origin), prefix.key, position)
            else:
                step = await _warm_exclusive(node, prefix.bucket, origin, prefix.key, position)
        if step.next is not None:
            return step
        await asyncio.gather(
            *(_await_pin(caches, replace(prefix, key=pin)) for pin in origin.pins if covers(pin, below(prefix.key)))
        )
    step.missing, start = await caches.pins.uncached(prefix, position.after if position.is_checking else "")
    step.next = None if start is None else Position(start, is_checking=True)
    return step


async def _await_pin(caches: CacheService, pin: Key) -> None:
    """Give a pin a few seconds to take the objects that were fetched, so that the check sees where they will stay."""
    for _ in range(PIN_REPORTS_MAX):
        if not (await caches.pins.readiness(pin)).is_fetching:
            return


async def _warm_shared(bucket: SharedBucket, prefix: str, position: Position) -> WarmingStep:
    """Fetch the next batch of a shared bucket's objects under `prefix` into the cache, together with their listing.

    An object that is deleted or replaced meanwhile is reported as skipped. Other errors of `SharedBucket` propagate.
    """
    if folder := _folder_key(prefix, position):
        with suppress(NegativeResponse):
            await patiently(partial(bucket.warm_entry, folder, None))
    page = await patiently(partial(bucket.warm_page, PageQuery(prefix, position.after, STEP_OBJECTS)))
    sizes, is_truncated = {key: each.size_bytes for key, each in page.objects.items()}, page.next_after is not None
    step, spans = _planned(bucket.origin, bucket.pages.block_bytes, sizes, is_truncated, position)
    await asyncio.gather(*(_fetch(bucket, key, span, sizes[key], step) for key, span in spans.items()))
    return step


async def _warm_exclusive(
    node: ObjectNode, bucket: str, origin: Origin, prefix: str, position: Position
) -> WarmingStep:
    """Warm the cache with the next batch of an exclusive bucket's objects, by reading them as a client would.

    An unreadable object is reported as skipped. Errors from listing the bucket, or from caching its list, propagate.
    """
    start, advanced = f"{bucket}/", node.advanced
    if folder := _folder_key(prefix, position):
        with suppress(NegativeResponse):
            await node.head(start + folder)
    page = await node.list_objects(start + prefix, STEP_OBJECTS, start + position.after if position.after else None)
    sizes = {item.path.removeprefix(start): item.size_bytes for item in page.items}
    block_bytes = advanced.cache_page_bytes * advanced.cache_block_pages
    step, spans = _planned(origin, block_bytes, sizes, page.next_after is not None, position)
    reading = asyncio.Semaphore(advanced.job_concurrency)

    async def read(key: str, span: range) -> None:
        try:
            async with reading:
                await _read(node, start + key, span, is_last=span.stop == sizes[key])
        except AmberioError as error:
            step.skipped[key] = str(error)
        else:
            step.objects += span.stop == sizes[key]
            step.size_bytes += len(span)

    await asyncio.gather(*(read(key, span) for key, span in spans.items()))
    return step


def _folder_key(prefix: str, position: Position) -> str:
    """Return the key `a` in the first step for the prefix `a/`, and otherwise "". Clients such as pyarrow read it."""
    return prefix[:-1] if not (position.after or position.offset) and prefix.endswith("/") else ""


async def _read(node: ObjectNode, path: str, span: range, *, is_last: bool) -> None:
    """Read a range of an object's stored bytes and discard them, so that they are cached.

    The last range is extended to the end of the stored body, because an encrypted body exceeds its listed size.
    """
    head = await node.head(path)
    if head is not None and head.body is None and span.start < head.stored_bytes:
        stop = head.stored_bytes if is_last else min(span.stop, head.stored_bytes)
        async for _ in node.body(path, head, span.start, stop):
            pass


def _planned(
    origin: Origin, block_bytes: int, sizes: dict[str, int], is_truncated: bool, position: Position
) -> tuple[WarmingStep, dict[str, range]]:
    """Return an empty `WarmingStep` with its next position, and the byte range to fetch of each key."""
    spans, (after, offset) = {}, (position.after, position.offset)
    left_bytes = STEP_BLOCKS * block_bytes
    left_bytes = min(left_bytes, STEP_S * origin.download_bytes_per_s or left_bytes)
    for key, size_bytes in sizes.items():
        spans[key] = span = range(offset, min(size_bytes, offset + left_bytes))
        left_bytes -= len(span)
        if span.stop < size_bytes:
            offset, is_truncated = span.stop, True
            break
        after, offset = key, 0
    return WarmingStep(next=replace(position, after=after, offset=offset) if is_truncated else None), spans


async def _fetch(bucket: SharedBucket, key: str, span: range, listed_bytes: int, step: WarmingStep) -> None:
    try:
        found = await patiently(partial(bucket.warm_entry, key, Wanted(span.start, span.stop) if span else None))
        await patiently(partial(bucket.prefetch, key, found, span.start, min(span.stop, found.description.size_bytes)))
    except (NegativeResponse, ReplacedMeanwhile) as error:
        step.skipped[key] = str(error)
    else:
        step.objects += span.stop == listed_bytes
        step.size_bytes += len(span)
