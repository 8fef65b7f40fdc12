"""Caches the bodies that clients write to a shared origin.

Pages are named by their object's ETag, which is known only when the origin has confirmed the object. A part does not
even know its offset until then. So a body is cached in two steps:

1. While the body streams to the origin, it is cut into *chunks*, which are cached under *provisional* names. These
   names contain a random token, so two bodies never share one. When the origin confirms a part, a *receipt* with the
   part's size and token is cached under its upload, its number and the returned ETag.
2. When the origin confirms the object, its chunks become pages (spec: Fetch of Pages.tla), one by one and in order. So
   the object needs its space only once, and its end is the last to be evicted.

A chunk is only renamed in the second step if it consists of whole pages, and is on the node that caches them. So chunks
are cut and placed by the offset that their part will have if all earlier parts have the same size, as is usual. The
other chunks are read and written again: those of a page that two parts share, and those of a wrongly guessed offset.

A PUT of up to one block stays in memory, and skips the first step.

Provisional items count towards the limit. They are never pinned and get no hits, so they are evicted like a scan. Any
of them may be missing, which only leaves a gap in the pages. All work runs in background tasks, whose errors do not
reach the write, and for which the write waits only briefly.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from impl.base.environment import Random
from impl.base.errors import AmberioError, ReplacedMeanwhile
from impl.origin.cache.calls.common import Body, Key
from impl.origin.cache.calls.pages import (
    DropProvisional,
    PagesRead,
    ProvisionalCall,
    PutProvisional,
    RenameProvisional,
    TakeProvisional,
)
from impl.origin.cache.disk.file import Name
from impl.origin.cache.disk.store import CacheStore
from impl.origin.cache.pages.blocks import Blocks
from impl.origin.cache.pages.pages import Pages
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.connections import Origins
from impl.protocol.cache import partition_of

WAIT_S_MIN: Final = 2.0
WAIT_S_MAX: Final = 10.0
WAIT_BYTES_PER_S: Final = 32 * 1024 * 1024
"""A write waits for the cache for WAIT_S_MIN in all, and a second more for each of these, up to WAIT_S_MAX."""
TASKS_MAX: Final = 256
"""The maximum number of background tasks. Work beyond that is skipped."""
MOVES_MAX: Final = 4
"""The maximum number of chunks that a node holds in memory to move them into pages."""
UPLOADS_MAX: Final = 1024
"""The maximum number of multipart uploads for which a node remembers the part size."""
RECEIPTS_CONCURRENCY: Final = 32
CHUNKS_PER_BLOCK: Final = 4
UNBUDGETED_BYTES_MAX: Final = 256 * 1024
"""The size up to which a body is cached even if readers need all memory. Its request has reserved that much."""


class _Receipt(NamedTuple):
    """The size of a body, its expected offset in its object, and the token in the names of its chunks."""

    size_bytes: int
    expected_offset: int
    token: str

    def encoded(self) -> bytes:
        """Return the receipt in a fixed length. The store would append the excess of a longer one to an earlier one."""
        return f"{self.size_bytes:016x}{self.expected_offset:016x}{self.token}".encode()

    @classmethod
    def decoded(cls, content: bytes) -> "_Receipt | None":
        return cls(int(content[:16], 16), int(content[16:32], 16), content[32:].decode()) if content else None


class _Item(NamedTuple):
    """The name of a provisional item, and the partition whose preferred node caches it."""

    name: Key
    partition: int


class ProvisionalItems:
    """The chunks and receipts in the caches of all nodes, and the background tasks that work on them."""

    def __init__(self, pages: Pages, blocks: Blocks, store: CacheStore) -> None:
        self.pages = pages
        self._calls = pages.calls
        self._blocks = blocks
        self._store = store
        self._tasks: set[asyncio.Task[None]] = set()
        self._moving = asyncio.Semaphore(MOVES_MAX)

    async def respond(self, call: ProvisionalCall) -> PagesRead | bool | None:
        """Execute a call about this node's provisional items."""
        match call:
            case PutProvisional():
                await self._store.put_behind({_stored(call.name): call.content})
            case TakeProvisional():
                content = await self._store.take(_stored(call.name), self.pages.block_bytes)
                return PagesRead(content, is_hit=bool(content))
            case RenameProvisional():
                return await self._blocks.rename(_stored(call.name), call.body, range(call.start, call.stop))
            case DropProvisional():
                await self._store.drop(_stored(call.prefix).origin, call.prefix.key, with_pages=True)
        return None

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None] | None:
        """Run some work in the background, and return its task. Return None if there are too many tasks."""
        if len(self._tasks) >= TASKS_MAX:
            work.close()
            return None
        self._tasks.add(task := self._calls.spawn(work))
        task.add_done_callback(self._tasks.discard)
        return task

    def spans(self, receipt: _Receipt) -> Iterator[range]:
        """Yield the offsets of each chunk in its body. The chunks of a large body are small, to save memory.

        At the expected offset, each chunk is either whole pages of one block, or a part of one page.
        """
        page_bytes, block_bytes = self.pages.page_bytes, self.pages.block_bytes
        chunk_bytes = block_bytes if receipt.size_bytes <= block_bytes else block_bytes // CHUNKS_PER_BLOCK
        chunk_bytes += -chunk_bytes % page_bytes
        at = offset = receipt.expected_offset
        end = offset + receipt.size_bytes
        while at < end:
            step_bytes = page_bytes if at % page_bytes else chunk_bytes
            cuts = (at - at % step_bytes + step_bytes, at - at % block_bytes + block_bytes, end - end % page_bytes, end)
            start, at = at, min(cut for cut in cuts if cut > at)
            yield range(start - offset, at - offset)

    def chunk(self, key: Key, upload_id: str, receipt: _Receipt, at: int) -> _Item:
        """Return the chunk that begins at an offset of its body. It is cached where its block is expected to be."""
        block = (receipt.expected_offset + at) // self.pages.block_bytes
        return _Item(_below(key, upload_id, receipt.token, at), partition_of(key.origin_id, key.key, block))

    async def move(self, key: Key, upload_id: str, placed: Iterable[tuple[int, _Receipt]], body: Body) -> None:
        """Turn the chunks of some receipts into pages. Each receipt comes with its offset in `body`."""
        begun, stop = b"", 0  # the start of the page in which the last copied chunk ended, and the offset of that end
        for offset, receipt in placed:
            for span in self.spans(receipt):
                chunk = self.chunk(key, upload_id, receipt, at := span.start)
                if await self.rename(RenameProvisional(chunk.name, body, offset + at, offset + span.stop)):
                    continue
                async with self._moving:
                    content = await self.take(chunk)
                    content, stop = (begun if stop == offset + at else b"") + content, offset + at + len(content)
                    await self.pages.put(body, stop - len(content), content)
                    begun = content[max(len(content) - stop % self.pages.page_bytes, 0) :]
                    del content  # before the wait for the next turn

    async def rename(self, call: RenameProvisional) -> bool:
        """Rename a chunk if it is whole pages of one block, and on that block's node. Return whether that was done."""
        is_in_block = call.start // self.pages.block_bytes == (call.stop - 1) // self.pages.block_bytes
        if is_in_block and self._blocks.is_aligned(call.body, range(call.start, call.stop)):
            with suppress(AmberioError):
                return await self._calls.ask_first(self.pages.nodes_for(call.body, call.start), call, bool)
        return False

    async def put(self, item: _Item, content: bytes) -> None:
        """Cache an item on one node."""
        nodes = self._calls.by_preference(item.partition)
        await self._calls.ask_first(nodes, PutProvisional(item.name, content), type(None))

    async def take(self, item: _Item) -> bytes:
        """Remove an item and return its content, or b"" if it is not found."""
        return await self._calls.search(item.partition, TakeProvisional(item.name))

    async def drop(self, prefix: Key) -> None:
        """Remove all items whose names have a prefix, from the nodes that respond."""
        await self._calls.ask_each(dict.fromkeys(self._calls.nodes(), DropProvisional(prefix)), type(None))


class WrittenPages:
    """A node's service for caching written bodies. Its methods never raise an AmberioError."""

    def __init__(self, items: ProvisionalItems, origins: Origins, random: Random) -> None:
        self._items = items
        self._origins = origins
        self._random = random
        self._part_bytes: OrderedDict[Key, int] = OrderedDict()
        """The size of the largest part that this node has seen of each recent upload. The last is often smaller."""

    def begin(self, key: Key, size_bytes: int, upload_id: str = "", number: int = 1) -> "WrittenBody":
        """Return the collector for a PUT, or for the part `number` of an upload. The caller must close it."""
        upload = _below(key, upload_id)
        part_bytes = max(size_bytes, self._part_bytes.pop(upload, 0))
        if upload_id:
            self._part_bytes[upload] = part_bytes
        if len(self._part_bytes) > UPLOADS_MAX:
            self._part_bytes.popitem(last=False)
        receipt = _Receipt(size_bytes, (number - 1) * part_bytes, self._random.token())
        return WrittenBody(self._items, key, upload_id, receipt)

    async def complete(self, key: Key, upload_id: str, parts: Sequence[tuple[int, str]], etag: str) -> None:
        """Cache the object that a multipart upload has become, and free the space of all its parts.

        The caller must know that the object with this `etag` consists of exactly `parts`, which are numbers with ETags.
        A large object may still be on its way into the cache when this method returns.
        """
        upload, receipts = _below(key, upload_id), list[_Receipt | None]()
        self._part_bytes.pop(upload, None)

        async def assemble() -> None:
            for at in range(0, len(parts), RECEIPTS_CONCURRENCY):
                items = (_receipt_item(upload, *part) for part in parts[at : at + RECEIPTS_CONCURRENCY])
                receipts.extend(map(_Receipt.decoded, await asyncio.gather(*map(self._items.take, items))))
            if any(receipts):  # otherwise this may be a retry, and the first attempt may still need the chunks
                size_bytes = _size_of(receipts) if all(receipts) else await self._size_at_origin(key, etag)
                await self._items.move(key, upload_id, _placed(receipts, size_bytes), _body_of(key, etag, size_bytes))
                await self._items.drop(upload)

        if task := self._items.start(assemble()):
            await asyncio.wait((task,), timeout=WAIT_S_MIN)
            await asyncio.wait((task,), timeout=_wait_s(_size_of(receipts)) - WAIT_S_MIN)

    def discard(self, key: Key, upload_id: str) -> None:
        """Free the space of all parts of a multipart upload, in the background."""
        self._part_bytes.pop(upload := _below(key, upload_id), None)
        self._items.start(self._items.drop(upload))

    async def _size_at_origin(self, key: Key, etag: str) -> int:
        """Return the size of a key's object. Raises ReplacedMeanwhile if it has another ETag, and OriginError."""
        client = await self._origins.current_client(key.bucket, key.origin_id)
        response, _ = await client.call(OriginRequest("HEAD", key.key))
        if response.etag != etag:
            raise ReplacedMeanwhile(f"{key.key!r} was replaced at the origin before it was cached")
        return response.extent()[1]


class WrittenBody:
    """The collector of one body on its way to the origin. It holds one chunk that fills, and one that is being stored.

    The memory is borrowed from the readers' budget. A chunk is skipped if readers need its memory, or if the previous
    chunk is still being stored and the write may wait no longer.
    """

    def __init__(self, items: ProvisionalItems, key: Key, upload_id: str, receipt: _Receipt) -> None:
        self._items = items
        self._key = key
        self._upload_id = upload_id
        self._upload = _below(key, upload_id)
        self._receipt = receipt
        self._stays_in_memory = not upload_id and receipt.size_bytes <= items.pages.block_bytes
        self._spans = iter([range(receipt.size_bytes)]) if self._stays_in_memory else items.spans(receipt)
        self._span = range(0)
        self._loan = items.pages.budget.loan(self._skip_chunk)
        self._pieces: list[bytes] | None = None
        self._added_bytes = 0
        self._storing: asyncio.Task[None] | None = None
        self._left_s = _wait_s(receipt.size_bytes)
        self._is_confirmed = self._is_closed = False

    async def add(self, piece: bytes) -> None:
        """Collect the next bytes of the body."""
        while piece and not self._is_closed:
            assert self._added_bytes < self._receipt.size_bytes, "a body is never longer than its checked size"
            if self._added_bytes == self._span.stop:
                self._span = next(self._spans)
                has_memory = self._receipt.size_bytes <= UNBUDGETED_BYTES_MAX or self._loan.take_now(len(self._span))
                self._pieces = [] if has_memory else None
            stop = self._span.stop
            taken, piece = piece[: stop - self._added_bytes], piece[stop - self._added_bytes :]
            self._added_bytes += len(taken)
            if self._pieces is not None:
                self._pieces.append(taken)
            if self._added_bytes == stop and not self._stays_in_memory:
                chunk = self._items.chunk(self._key, self._upload_id, self._receipt, self._span.start)
                await self._store_chunk(partial(self._items.put, chunk))

    async def confirm_object(self, etag: str) -> None:
        """Cache the body as an object, under the ETag that the origin has returned for it."""
        body = _body_of(self._key, etag, self._receipt.size_bytes)
        if self._stays_in_memory:
            self._is_confirmed = True
            await self._store_chunk(partial(self._items.pages.put, body, 0))
            await self._wait_for(self._storing)
        else:
            await self._confirm(partial(self._items.move, self._key, self._upload_id, [(0, self._receipt)], body))

    async def confirm_part(self, number: int, etag: str) -> None:
        """Keep the body for `WrittenPages.complete`, under the ETag that the origin has returned for it."""
        item = _receipt_item(self._upload, number, etag)
        await self._confirm(partial(self._items.put, item, self._receipt.encoded()))

    def close(self) -> None:
        """Release the memory. Unless the body was confirmed, also free the space of its chunks, in the background."""
        self._is_closed = True
        self._skip_chunk()
        if self._storing is not None and not self._is_confirmed:
            self._after_chunks(partial(self._items.drop, _below(self._upload, self._receipt.token)))

    async def _confirm(self, work: Callable[[], Awaitable[None]]) -> None:
        self._is_confirmed = True
        await self._wait_for(self._after_chunks(work))

    def _after_chunks(self, work: Callable[[], Awaitable[None]]) -> asyncio.Task[None] | None:
        async def run() -> None:
            if self._storing is not None:
                await asyncio.wait((self._storing,))
            await work()

        return self._items.start(run())

    async def _store_chunk(self, store: Callable[[bytes], Coroutine[Any, Any, None]]) -> None:
        is_free = await self._wait_for(self._storing)
        if is_free and self._pieces and (task := self._items.start(store(b"".join(self._pieces)))):
            self._storing, loan = task, self._loan.hand_over()
            task.add_done_callback(lambda _: loan.give_back())
        self._skip_chunk()

    def _skip_chunk(self) -> bool:
        self._pieces = None
        self._loan.give_back()
        return True

    async def _wait_for(self, task: asyncio.Task[None] | None) -> bool:
        """Wait for a task for as long as the write may still be delayed, and return whether it has ended."""
        if task is not None and not task.done():
            end_s = asyncio.get_running_loop().time() + self._left_s
            await asyncio.wait((task,), timeout=self._left_s)
            self._left_s = max(end_s - asyncio.get_running_loop().time(), 0)
        return task is None or task.done()


def _placed(receipts: Sequence[_Receipt | None], size_bytes: int) -> Iterator[tuple[int, _Receipt]]:
    """Yield the parts whose offsets are known: those before the first missing receipt, and those after the last."""
    gaps = [at for at, receipt in enumerate(receipts) if receipt is None] or [len(receipts)]
    first, last = receipts[: gaps[0]], receipts[gaps[-1] + 1 :]
    for offset, run in ((0, first), (size_bytes - _size_of(last), last)):
        known = [receipt for receipt in run if receipt]
        yield from zip(accumulate((each.size_bytes for each in known), initial=offset), known, strict=False)


def _size_of(receipts: Iterable[_Receipt | None]) -> int:
    return sum(receipt.size_bytes for receipt in receipts if receipt)


def _wait_s(size_bytes: int) -> float:
    return min(WAIT_S_MIN + size_bytes / WAIT_BYTES_PER_S, WAIT_S_MAX)


def _body_of(key: Key, etag: str, size_bytes: int) -> Body:
    return Body(key.bucket, key.origin_id, key.key, etag, size_bytes)


def _receipt_item(upload: Key, number: int, etag: str) -> _Item:
    name = _below(upload, "receipt", number, etag)  # Earlier releases left receipts of another format without the word.
    return _Item(name, partition_of(name.origin_id, name.key))


def _below(name: Key, *segments: str | int) -> Key:
    """Return a provisional name that has `name` as a prefix."""
    return replace(name, key=name.key + "".join(f"\0{segment}\0" for segment in segments))


def _stored(name: Key) -> Name:
    """Return a provisional item's name in the store. It belongs to no real origin, so no pin or reader matches it."""
    return Name(f"provisional {name.origin_id}", name.key.encode(), "provisional", 0)
