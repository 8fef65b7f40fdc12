"""Reads the bytes of an object at an origin through the caches of all nodes.

Each block is kept by one node, chosen by rendezvous hashing, so the cluster fetches and stores it once. If that node is
down, the next one fetches it. Nodes may disagree about this: that costs a fetch, and nothing else. If that
fetch fails, the node looks for the pages on the next nodes.

A client's read of a whole body of one block also leaves a copy on the client's node, as in groupcache, because the
transfer between nodes would take about as long as the rest of a hit. Pages are named by their version, so a copy is
never stale. Ranges leave no copies, because an origin's corrupt bytes may be noticed only at the end of the body.

Read-ahead only has to hide the time that a request takes to begin. A block is therefore requested shortly before its
reader is expected to reach it: several blocks at once on a fast link, and one after the other on a slow one. The
reader's pace already limits these requests, so those of a client do not also wait for the link's window to grow.
"""

import asyncio
import math
from collections import OrderedDict, deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.budget import Budget
from impl.base.errors import AmberioError
from impl.base.request_scope import unless_client_leaves
from impl.base.requester import IN_BACKGROUND, note_miss
from impl.node.context import NodeContext
from impl.node.parts.uploads import MID_STREAM_WAIT_S, Fetched, LentPart
from impl.origin.cache.calls.common import Body, Key
from impl.origin.cache.calls.pages import DropPages, PagesRead, PeekPages, PutPages, ReadPages, Urgency
from impl.origin.cache.calls.transport import CacheCalls
from impl.origin.cache.pages.blocks import Blocks
from impl.origin.remote.client.admission import LIMIT_MAX
from impl.protocol.cache import partition_of

AHEAD_S: Final = 1.5
"""The time before a reader is expected to need a block at which the block is requested."""
SEQUENTIAL_READS: Final = 3
"""The number of reads of adjacent ranges after which the following bytes are prefetched."""
SEQUENCE_BYTES: Final = 16 * 1024
"""The size that the earlier of those ranges must have. Smaller ones are usually the headers of a single record."""
SEQUENCES_MAX: Final = 1024


class _Sequence(msgspec.Struct):
    """Reads of adjacent ranges, from `start` to `stop` so far."""

    start: int
    stop: int
    reads: int = 0
    prefetched_to: int = 0


class _Pace:
    """The number of bytes that a reader is expected to take within AHEAD_S. It begins at 0, as in TCP's slow start."""

    def __init__(self) -> None:
        self.ahead_bytes = 0
        self._at_s = asyncio.get_running_loop().time()

    def add(self, size_bytes: int) -> None:
        now_s = asyncio.get_running_loop().time()
        self.ahead_bytes = int(self.ahead_bytes * math.exp(2 * (self._at_s - now_s) / AHEAD_S)) + 2 * size_bytes
        self._at_s = now_s


class _LentBlock(LentPart):
    """The first bytes of a range in one block, whose memory other readers may take while it waits for the origin.

    A slow origin must not hold up reads of cached data. A reader that has lost its memory waits until the bytes have
    arrived, and then asks for the memory and the bytes again.
    """

    def __init__(self, budget: Budget, call: ReadPages, ask: Callable[[ReadPages], Awaitable[Fetched]]) -> None:
        super().__init__(budget, range(call.start, call.stop), self._fetch_unless_recalled)
        self.call = call
        self._ask = ask
        self._waiting: asyncio.Timeout | None = None
        self._was_recalled = False

    @property
    def is_waiting(self) -> bool:
        """Whether the bytes have been requested, and the origin has not sent them promptly."""
        return self._waiting is not None

    async def piece(self, start: int, end: int, wait_s: float) -> bytes:
        """Return those of the bytes [start, end) that had arrived when the block was read, which may be none."""
        with suppress(TimeoutError):
            return await super().piece(start, end, wait_s)
        self.close()
        await self._ask(replace(self.call, is_prefetch=True))
        return await super().piece(start, end, wait_s)

    async def _fetch_unless_recalled(self) -> Fetched:
        """Return the first bytes, or raise TimeoutError if their memory is recalled during the wait for the origin.

        The memory is recalled only once, because the cache may have no space to keep the block.
        """
        if content := await self._ask(replace(self.call, is_prompt=not self._was_recalled)):
            return content
        try:
            async with asyncio.timeout(None) as self._waiting:
                return await self._ask(replace(self.call, is_continued=True))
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

    The blocks that readers hold in memory count against `budget`. `blocks` are this node's own, and its copies.
    """

    def __init__(self, context: NodeContext, calls: CacheCalls, budget: Budget, blocks: Blocks) -> None:
        self._blocks = blocks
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

        Bytes are yielded as they arrive from the origin. The reader counts as a client unless it is `in_background`.

        Raises:
            ReplacedMeanwhile: Some bytes are not cached, and the origin no longer has this version.
            Overloaded: Too many reads are waiting for memory or for the origin.
            OriginError: A fetch has failed.
        """
        urgency: Urgency = "background" if IN_BACKGROUND.get() else "client"
        if urgency == "client":
            self._follow(body, start, stop)
        window: deque[_LentBlock] = deque()
        wait_s, pace = self._request_s, _Pace()
        try:
            while start < stop:
                if not window:
                    window.append(self._lend(ReadPages(body, start, next(self._by_block(start, stop)).stop, urgency)))
                self._read_ahead(window, start + pace.ahead_bytes if urgency == "client" else stop, stop)
                part = window[0]
                part.call = replace(part.call, urgency=urgency)
                piece, end = b"", min(start + self._advanced.piece_bytes, part.call.stop)
                if not (part.is_waiting and urgency == "client"):  # Otherwise its call would wait for the whole block.
                    piece = await part.piece(start, end, wait_s)
                start += len(piece)
                if start == part.call.stop:
                    window.popleft().close()
                elif start < end:  # A part is asked only for pieces at fixed offsets from its start.
                    part.close()
                    window[0] = self._lend(replace(part.call, start=start, is_continued=True))
                if piece:
                    pace.add(len(piece))
                    yield piece
                    wait_s = MID_STREAM_WAIT_S
        finally:
            for part in window:
                part.close()

    async def prefetch(self, body: Body, start: int, stop: int, urgency: Urgency = "background") -> None:
        """Load the bytes [start, stop) of a body into the page cache, and wait for that. Raises as `read` does."""
        spans = self._by_block(start, stop)

        async def work() -> None:
            for span in spans:
                await self._ask(ReadPages(body, span.start, span.stop, urgency, is_prefetch=True))

        count = min((stop - start) // self.block_bytes + 2, LIMIT_MAX)  # The links decide how many fetches run.
        workers = [self.calls.spawn(work()) for _ in range(count)]
        try:
            await asyncio.gather(*workers)
        finally:
            for worker in workers:
                worker.cancel()

    async def block(self, body: Body, span: range) -> bytes:
        """Return one block of a body for a background job. The caller bounds the memory. Raises as `read` does."""
        return (await self._ask(ReadPages(body, span.start, span.stop, "background"))).content

    async def drop(self, body: Body, start: int, stop: int) -> None:
        """Discard the cached bytes [start, stop) of a body, which have turned out to be corrupt."""
        for span in self._by_block(start, stop):
            call = DropPages(body, span.start, span.stop)
            await self.calls.ask_each(dict.fromkeys(self.nodes_for(body, span.start), call), type(None))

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

    def nodes_for(self, body: Key, offset: int) -> list[str]:
        """Return the id of the node that caches the block at a byte offset, followed by its fallbacks in order."""
        return self.calls.by_preference(partition_of(body.origin_id, body.key, offset // self.block_bytes))

    def _lend(self, call: ReadPages) -> _LentBlock:
        return _LentBlock(self.budget, call, self._read_block)

    def _read_ahead(self, window: deque[_LentBlock], horizon: int, stop: int) -> None:
        """Request the blocks that begin before the offset `horizon`, and stop waiting for those far beyond it."""
        while len(window) > 1 and window[-1].is_waiting and window[-1].call.start > horizon + self.block_bytes:
            window.pop().close()
        while len(window) < self._advanced.cache_read_ahead_blocks and (last := window[-1].call).stop < min(
            horizon, stop
        ):
            span = next(self._by_block(last.stop, stop))
            window.append(self._lend(ReadPages(last.body, span.start, span.stop, last.urgency)))
            window[-1].read_ahead()

    async def _read_block(self, call: ReadPages) -> Fetched:
        """Return the first bytes of a call's range. Those on this node's disk come as the pieces that `read` yields."""
        size_bytes, is_ours = call.stop - call.start, self.nodes_for(call.body, call.start)[0] == self.calls.node_id
        is_copied = not is_ours and size_bytes == call.body.size_bytes and call.urgency == "client"
        may_be_here = is_copied or (is_ours and size_bytes > self._advanced.piece_bytes)
        if may_be_here and (pieces := await self._blocks.read_pieces(call, self._advanced.piece_bytes)):
            return pieces
        try:
            result = await unless_client_leaves(self._ask(call))
        except AmberioError:
            note_miss()
            raise
        if not result.is_hit:
            note_miss()
        if is_copied and len(result.content) == size_bytes:
            self._blocks.offer_copy(call.body, result.content)
        return result.content

    async def _ask(self, call: ReadPages) -> PagesRead:
        """Send a call to the node that caches its block. Unless the call is prompt, repeat it until it has a result."""
        result = await self.calls.ask_first(self.nodes_for(call.body, call.start), call, PagesRead)
        while result.is_pending and not call.is_prompt:
            call = replace(call, is_continued=True)
            result = await self.calls.ask_first(self.nodes_for(call.body, call.start), call, PagesRead)
            result = replace(result, is_hit=False)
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
        is_sequential = sequence.reads >= SEQUENTIAL_READS and start - sequence.start >= SEQUENCE_BYTES
        if is_sequential and sequence.prefetched_to < stop + ahead_bytes // 2:
            first, sequence.prefetched_to = max(stop, sequence.prefetched_to), stop + ahead_bytes
            self.calls.spawn(self.prefetch(body, first, min(sequence.prefetched_to, body.size_bytes), "guess"))

    def _by_block(self, start: int, stop: int) -> Iterator[range]:
        while start < stop:
            yield range(start, start := min(start - start % self.block_bytes + self.block_bytes, stop))
