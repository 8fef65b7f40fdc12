"""Reads the bytes of an object at an origin through the caches of all nodes.

Each block is kept by one node, chosen by rendezvous hashing, so the cluster fetches and stores it once. If that node is
down, the next one fetches it. Nodes may disagree about this: that costs a fetch, and nothing else. If that
fetch fails, the node looks for the pages on the next nodes.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.budget import Budget
from impl.base.errors import AmberioError
from impl.base.request_scope import unless_client_leaves
from impl.base.requester import note_miss
from impl.node.context import NodeContext
from impl.node.parts.uploads import MID_STREAM_WAIT_S, LentPart
from impl.origin.pages.calls import Body, CacheCalls, PagesRead, PeekPages, PutPages, ReadPages
from impl.protocol.cache import partition_of

FIRST_PAGES: Final = 4
"""The number of pages that a long read asks for first, so that its client gets them while the rest arrives."""
SEQUENTIAL_READS: Final = 3
"""The number of reads of adjacent ranges after which the following bytes are prefetched."""
SEQUENCES_MAX: Final = 1024


class _Sequence(msgspec.Struct):
    """Reads of adjacent ranges, from `start` to `stop` so far."""

    start: int
    stop: int
    reads: int = 0
    prefetched_to: int = 0


class _LentBlock(LentPart):
    """A block that is being read, whose memory other readers may take while it waits for the origin.

    A slow origin must not hold up reads of cached data. A reader that has lost its memory waits until the block is
    cached, and then asks for the memory and the block again.
    """

    def __init__(self, budget: Budget, call: ReadPages, ask: Callable[[ReadPages], Awaitable[bytes]]) -> None:
        super().__init__(budget, range(call.start, call.stop), self._fetch_unless_recalled)
        self._call = call
        self._ask = ask
        self._waiting: asyncio.Timeout | None = None
        self._was_recalled = False

    async def piece(self, start: int, end: int, wait_s: float) -> bytes:
        with suppress(TimeoutError):
            return await super().piece(start, end, wait_s)
        self.close()
        await self._ask(replace(self._call, is_prefetch=True))
        return await super().piece(start, end, wait_s)

    async def _fetch_unless_recalled(self) -> bytes:
        """Return the block's bytes, or raise TimeoutError if its memory is recalled during the wait for the origin.

        The memory is recalled only once, because the cache may have no space to keep the block.
        """
        if content := await self._ask(replace(self._call, is_prompt=not self._was_recalled)):
            return content
        try:
            async with asyncio.timeout(None) as self._waiting:
                return await self._ask(self._call)
        except TimeoutError:
            self._was_recalled = True
        finally:
            self._waiting = None
        self._loan.give_back()
        raise TimeoutError  # a new one: the traceback of the other holds on to the pages

    def _drop(self) -> bool:
        waiting, self._waiting = self._waiting, None
        if waiting is None:
            return super()._drop()
        waiting.reschedule(0)
        return True


class Pages:
    """The reading side of the page cache, which gets each block of a body from the node that caches it.

    The blocks that readers hold in memory count against `budget`.
    """

    def __init__(self, context: NodeContext, calls: CacheCalls, budget: Budget) -> None:
        self._advanced = advanced = context.settings.advanced
        self._request_s = context.timing.request_s
        self.calls = calls
        self.budget = budget
        self._sequences: OrderedDict[Body, _Sequence] = OrderedDict()
        self._putting = asyncio.Semaphore(advanced.part_concurrency)
        self.page_bytes = advanced.cache_page_bytes
        self.block_bytes = advanced.cache_page_bytes * advanced.cache_block_pages

    async def read(self, body: Body, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Yield the bytes [start, stop) of a body from the cluster's page cache, which fetches any that it lacks.

        Raises:
            ReplacedMeanwhile: Some bytes are not cached, and the origin no longer has this version.
            Overloaded: Too many reads are waiting for memory or for the origin.
            OriginError: A fetch has failed.
        """
        self._follow(body, start, stop)
        first_bytes = FIRST_PAGES * self.page_bytes
        split = start - start % self.page_bytes + first_bytes if stop - start > 4 * first_bytes else start
        spans = chain(self._by_block(start, split), self._by_block(split, stop))
        window: deque[tuple[range, _LentBlock]] = deque()
        wait_s, piece_bytes, blocks_max = (
            self._request_s,
            self._advanced.piece_bytes,
            self._advanced.cache_read_ahead_blocks,
        )
        width = max(blocks_max // 2, 1)  # a client may ask for all and take only the start
        try:
            while True:
                for span in islice(spans, width - len(window)):
                    part = _LentBlock(self.budget, ReadPages(body, span.start, span.stop), self._read_block)
                    window.append((span, part))
                    part.read_ahead()
                if not window:
                    return
                span, part = window[0]
                for at in span[::piece_bytes]:
                    yield await part.piece(at, min(at + piece_bytes, span.stop), wait_s)
                    wait_s = MID_STREAM_WAIT_S
                window.popleft()[1].close()
                width = min(width + 2, blocks_max)
        finally:
            for _, part in window:
                part.close()

    async def prefetch(self, body: Body, start: int, stop: int) -> None:
        """Load the bytes [start, stop) of a body into the page cache, and wait for that. Raises as `read` does."""
        spans = self._by_block(start, stop)
        while batch := list(islice(spans, self._advanced.cache_read_ahead_blocks)):
            await asyncio.gather(*(self._ask(ReadPages(body, span.start, span.stop, True)) for span in batch))

    async def block(self, body: Body, span: range) -> bytes:
        """Return one block of a body, without reading ahead. The caller bounds the memory. Raises as `read` does."""
        return (await self._ask(ReadPages(body, span.start, span.stop))).content

    async def peek(self, body: Body, span: range) -> bytes:
        """Return one block of a body if any node has all of it, and otherwise b"". The origin is not asked."""
        partition = partition_of(body.origin_id, body.key, span.start // self.block_bytes)
        return await self.calls.search(partition, PeekPages(body, span.start, span.stop), asks_all=True)

    async def put(self, body: Body, start: int, content: bytes) -> None:
        """Send bytes of a body, which begin at the offset `start`, to the nodes that cache them.

        Only whole pages are cached. Failures are ignored, because a later read fetches the bytes from the origin.
        """
        for span in self._by_block(start, start + len(content)):
            call = PutPages(body, span.start, content[span.start - start : span.stop - start])
            with suppress(AmberioError):  # they are fetched when they are read
                async with self._putting:
                    await self.calls.ask_first(self.nodes_for(body, span.start), call, type(None))

    def nodes_for(self, body: Body, offset: int) -> list[str]:
        """Return the id of the node that caches the block at a byte offset, followed by its fallbacks in order."""
        return self.calls.by_preference(partition_of(body.origin_id, body.key, offset // self.block_bytes))

    async def _read_block(self, call: ReadPages) -> bytes:
        try:
            result = await unless_client_leaves(self._ask(call))
        except AmberioError:
            note_miss()
            raise
        if not result.is_hit:
            note_miss()
        return result.content

    async def _ask(self, call: ReadPages) -> PagesRead:
        call = replace(call, is_repeated=True)
        while (result := await self.calls.ask_first(self.nodes_for(call.body, call.start), call, PagesRead)).is_queued:
            pass
        return result

    def _follow(self, body: Body, start: int, stop: int) -> None:
        """Detect reads of consecutive ranges, and prefetch as far ahead as the client has read, up to a limit."""
        sequence = self._sequences.pop(body, None)
        if stop == body.size_bytes:
            return
        if sequence is None or sequence.stop != start:
            sequence = _Sequence(start, stop)
        sequence.stop, sequence.reads = stop, sequence.reads + 1
        self._sequences[body] = sequence
        if len(self._sequences) > SEQUENCES_MAX:
            self._sequences.popitem(last=False)
        ahead_bytes = min(stop - sequence.start, self._advanced.cache_read_ahead_blocks * self.block_bytes)
        if sequence.reads >= SEQUENTIAL_READS and sequence.prefetched_to < stop + ahead_bytes // 2:
            first, sequence.prefetched_to = max(stop, sequence.prefetched_to), stop + ahead_bytes
            self.calls.spawn(self.prefetch(body, first, min(sequence.prefetched_to, body.size_bytes)))

    def _by_block(self, start: int, stop: int) -> Iterator[range]:
        while start < stop:
            yield range(start, start := min(start - start % self.block_bytes + self.block_bytes, stop))
