"""Cache warming: fetching the objects under a prefix in bounded steps, between which the caller keeps the position.

The last steps check that the objects are still cached, because later ones may have displaced earlier ones.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from impl.base.errors import AmberioError, NegativeResponse, ReplacedMeanwhile
from impl.base.requester import in_background, note_list_began
from impl.node.interface import ObjectNode
from impl.origin.cache.calls.common import Key, Wanted
from impl.origin.definition.origin import Origin
from impl.origin.remote.client.client import patiently
from impl.origin.service import CacheService
from impl.origin.shared.bucket import SharedBucket
from impl.protocol.cache import PageQuery
from impl.protocol.key_ranges import below
from impl.protocol.pins import covers

STEP_OBJECTS: Final = 64
STEP_S: Final = 10.0
STEP_S_MAX: Final = 60.0
"""A step ends after STEP_S if it has completed a span, and else after STEP_S_MAX. The next step joins its fetches."""
SPAN_BLOCKS: Final = 16
"""The number of blocks of an object by which the position advances."""
QUEUED_BLOCKS_MAX: Final = 96
"""The number of blocks that a step requests ahead of its position. The links decide how many are fetched at once."""
PIN_REPORTS_MAX: Final = 5


class Position(msgspec.Struct, frozen=True, array_like=True):
    """The point at which warming resumes: all keys up to `after` are fetched, and `offset` bytes of the next key.

    If `is_checking` is true, all keys are fetched, and those before `after` are checked too. `began_ms` is the time of
    the first step, which decides how old a listing of the origin may be to be continued.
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
                step = await _warm_exclusive(node, prefix.bucket, prefix.key, position)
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
    return await _step(partial(_fetch, bucket), bucket.pages.block_bytes, sizes, is_truncated, position)


async def _warm_exclusive(node: ObjectNode, bucket: str, prefix: str, position: Position) -> WarmingStep:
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
    reading = asyncio.Semaphore(advanced.job_concurrency)

    async def read(key: str, span: range) -> str:
        try:
            async with reading:
                await _read(node, start + key, span, is_last=span.stop == sizes[key])
        except AmberioError as error:
            return str(error)
        return ""

    return await _step(read, block_bytes, sizes, page.next_after is not None, position)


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


async def _step(
    fetch: Callable[[str, range], Coroutine[None, None, str]],
    block_bytes: int,
    sizes: Mapping[str, int],
    is_truncated: bool,
    position: Position,
) -> WarmingStep:
    """Fetch the objects with these sizes from `position` on, until all are fetched or the step's time is over.

    `fetch` caches a span of a key, and returns the reason why the key is skipped, or "".
    """
    step, spans = WarmingStep(), _spans(sizes, position.offset, SPAN_BLOCKS * block_bytes)
    queued = deque[tuple[str, range, asyncio.Task[str]]]()
    now_s = asyncio.get_running_loop().time
    began_s, allowed_s = now_s(), STEP_S_MAX
    try:
        while True:
            while sum(len(each[1]) for each in queued) < QUEUED_BLOCKS_MAX * block_bytes and (new := next(spans, None)):
                queued.append((*new, asyncio.create_task(fetch(*new))))
            if not queued:
                return replace(step, next=position if is_truncated else None)
            key, span, task = queued[0]
            if not (await asyncio.wait((task,), timeout=began_s + allowed_s - now_s()))[0]:
                return replace(step, next=position)
            queued.popleft()
            is_last, allowed_s = span.stop == sizes[key], STEP_S
            position = replace(position, after=key, offset=0) if is_last else replace(position, offset=span.stop)
            if reason := task.result():
                step.skipped[key] = reason
            else:
                step.objects += is_last
                step.size_bytes += len(span)
    finally:
        for *_, task in queued:
            task.cancel()
        await asyncio.gather(*(task for *_, task in queued), return_exceptions=True)


def _spans(sizes: Mapping[str, int], offset: int, span_bytes: int) -> Iterator[tuple[str, range]]:
    """Yield each key with each of its spans, of which it has at least one. The first key begins at `offset`."""
    for key, size_bytes in sizes.items():
        for start in range(offset, max(size_bytes, offset + 1), span_bytes):
            yield key, range(start, min(start + span_bytes, size_bytes))
        offset = 0


async def _fetch(bucket: SharedBucket, key: str, span: range) -> str:
    try:
        found = await patiently(partial(bucket.warm_entry, key, Wanted(span.start, span.stop) if span else None))
        await patiently(partial(bucket.prefetch, key, found, span.start, min(span.stop, found.description.size_bytes)))
    except (NegativeResponse, ReplacedMeanwhile) as error:
        return str(error)
    return ""
