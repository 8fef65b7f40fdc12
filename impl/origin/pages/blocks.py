"""The blocks that this node caches: serves their pages, and fetches missing ones once for all readers.

Pages are named by the ETag and size of their object, and fetched under that ETag. So they never need invalidating, and
a response that is made of them never mixes two versions. The readers' side is `pages.py`.

A fetch that nobody waits for any more is dropped from its origin's queue. Readers may be on other nodes, so they show
that they still wait by repeating their calls. A fetch that has begun runs to its end, and its pages are cached.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from copy import copy
from itertools import groupby
from typing import Final

from impl.base.errors import (
    AmberioError,
    NegativeResponse,
    OriginError,
    OriginUnavailable,
    Overloaded,
    ReplacedMeanwhile,
)
from impl.base.shares import Holder, Shares
from impl.config.limits import AdvancedSettings
from impl.origin.client.exchange import EXCHANGE, in_exchange
from impl.origin.client.requests import OriginRequest
from impl.origin.connections import Origins
from impl.origin.disk.file import Name
from impl.origin.disk.store import CacheStore
from impl.origin.pages.calls import Body, CacheCalls, HoldBlock, PagesRead, PeekPages, PutPages, ReadPages
from impl.origin.pages.trace import PageTrace
from impl.protocol.cache import partition_of
from impl.tracing.tracer import Tracer

FETCHES_MAX: Final = 32
"""The maximum number of concurrent fetches from one origin.

Each fetch holds up to a block in memory, and a copy of the block while that is stored.
"""
PENDING_PAGES_MAX: Final = 65_536
"""The maximum number of pages in all queued and running fetches. Each origin gets a fair share of it."""
REPEAT_S: Final = 1.0
"""The time for which a call waits for a queued fetch, before its reader has to repeat the call."""
WANTED_S: Final = 2 * REPEAT_S
"""The time after a reader's last call for which its queued fetch is kept."""
PROMPT_S: Final = 0.1

Pieces = AsyncGenerator[bytes, None]
FetchRange = Callable[[Body, int, int], Pieces]
"""A function that yields the bytes [start, stop) of a body from its origin.

It raises ReplacedMeanwhile if the origin now has another object under the key, or none.
"""
_Page = bytes | memoryview
_Pending = asyncio.Future[_Page | AmberioError | None]
"""The future of a page that is being fetched. Its result is the page, an error, or None if the fetch was dropped."""


async def fetch_range(origins: Origins, body: Body, start: int, stop: int) -> Pieces:
    """Yield the bytes [start, stop) of a body from a shared bucket's origin, with one conditional GET.

    Raises ReplacedMeanwhile if the origin no longer has an object with the body's ETag and size, and OriginError if the
    request fails.
    """
    client = await origins.current_client(body.bucket, body.origin_id)
    headers = {"range": f"bytes={start}-{stop - 1}", "if-match": f'"{body.etag}"'}
    replaced = ReplacedMeanwhile(f"{body.key!r} was replaced at the origin while it was read; try again")
    try:
        response = await client.open(OriginRequest("GET", body.key, headers=headers))
    except NegativeResponse as refusal:
        raise (copy(replaced) if refusal.reply.status in (404, 412, 416) else refusal) from None
    if response.etag != body.etag or response.extent() != (range(start, stop), body.size_bytes):  # it ignores a header
        response.close()
        raise copy(replaced)
    async with aclosing(response.pieces()) as pieces:
        async for piece in pieces:
            yield piece


def stored_version(body: Body, page_bytes: int) -> str:
    """Return the `Name.version` under which the store keeps a body's pages."""
    return f"{body.version} {body.size_bytes:x} {page_bytes:x}"


class Blocks:
    """The serving side of the page cache: it stores this node's pages, and fetches missing ones from origins.

    Concurrent readers of a page share one fetch.
    """

    def __init__(
        self, store: CacheStore, calls: CacheCalls, fetch: FetchRange, advanced: AdvancedSettings, tracer: Tracer
    ) -> None:
        self._new_id = tracer.new_id
        self._trace = PageTrace(tracer, calls.node_id, advanced.cache_page_bytes)
        self._store = store
        self._calls = calls
        self._fetch = fetch
        self._page_bytes = advanced.cache_page_bytes
        self._block_bytes = advanced.cache_page_bytes * advanced.cache_block_pages
        self._pending: dict[Name, _Pending] = {}
        """The pages of all fetches, until the store has them."""
        self._shares = Shares()
        self._wanted_until_s: dict[Name, float] = {}
        """The pages whose fetches are queued, and until when a reader waits for each, by the event loop's clock."""
        self._fetches: dict[str, asyncio.Semaphore] = {}

    async def read(self, call: ReadPages) -> PagesRead:
        """Return a range of one block from this node's cache, fetching any missing pages from the origin.

        The call returns as soon as its own pages have arrived, even if their fetch goes on. `ReadPages` says when the
        result has no content. Raises Overloaded if too many pages wait for the origin, and the errors of `FetchRange`.
        """
        names = self._names(call.body, call.start, call.stop)
        first, stop = names[0], self._end(call.body, names[-1])
        pending = {name: self._pending[name] for name in names if name in self._pending}
        cached = {} if len(pending) == len(names) else await self._store.read(first, stop, is_hit=not call.is_prefetch)
        if len(whole := cached.get(first, b"")) == stop - first.start:
            return PagesRead(self._send(call, first.start, [whole]), is_hit=True)
        pages = dict(self._pages_in(cached))
        missing = [name for name in names if name not in pages and name not in pending]
        for run in self._consecutive([name for name in missing if name not in self._pending]):
            if not self._shares.may_take(Holder(origin=call.body.origin_id), PENDING_PAGES_MAX):
                raise Overloaded("too many reads wait for this bucket's origin; slow down")
            self._wanted_until_s |= dict.fromkeys(run, -math.inf)
            with in_exchange(self._new_id()):
                self._begin(call.body, run, None)
        pending |= {name: self._pending[name] for name in missing}
        is_hit = all(page.done() for page in pending.values())
        queued = [name for name in pending if name in self._wanted_until_s]
        until_s = asyncio.get_running_loop().time() + WANTED_S if call.is_repeated else math.inf
        self._wanted_until_s |= {name: max(self._wanted_until_s[name], until_s) for name in queued}
        if call.is_prompt and pending and (await asyncio.wait(pending.values(), timeout=PROMPT_S))[1]:
            return PagesRead(b"", is_hit=False)
        if call.is_repeated and queued and not call.is_prompt:
            await asyncio.wait(pending.values(), timeout=REPEAT_S)
            if any(name in self._wanted_until_s for name in queued):
                return PagesRead(b"", is_hit=False, is_queued=True)
        for name, page in reversed(pending.items()):  # the last one first, to wake up only once
            if isinstance(result := await asyncio.shield(page), AmberioError):
                raise copy(result)  # The original would form a cycle with this frame, which holds pages.
            if result is None:
                return await self.read(call)
            pages[name] = result
        return PagesRead(self._send(call, first.start, [pages[name] for name in names]), is_hit)

    async def small_body(self, body: Body) -> bytes | None:
        """Return a whole body if it fits into one page that this node has cached, and otherwise None."""
        if not 0 < body.size_bytes <= self._page_bytes:
            return None
        name = self._name(body, 0)
        if page := (await self._store.read(name, body.size_bytes)).get(name):
            self._trace.sent(body, 0, page)
        return page

    async def peek(self, call: PeekPages) -> PagesRead:
        """Return the call's pages if this node has all of them, and otherwise no content."""
        pieces = await self._store.read(self._name(call.body, call.start), call.stop, is_hit=False)
        if len(content := b"".join(pieces[name] for name in sorted(pieces))) != call.stop - call.start:
            return PagesRead(b"", is_hit=False)
        self._trace.sent(call.body, call.start, content)
        return PagesRead(content, is_hit=True)

    async def put(self, call: PutPages) -> None:
        """Cache the whole pages among the call's bytes. The shorter last page of a body counts as whole."""
        start, stop = call.start + -call.start % self._page_bytes, call.start + len(call.content)
        if stop < call.body.size_bytes:
            stop -= stop % self._page_bytes
        if start < stop:
            pages = call.content[start - call.start : stop - call.start]
            self._trace.fetched(call.body, start, pages)
            await self._store.put_behind({self._name(call.body, start): pages})

    async def hold(self, call: HoldBlock) -> str:
        """Store a block durably for its pin. Return the reason why that is impossible, or "" on success."""
        self._trace.fetched(call.body, call.start, call.content)
        return await self._store.hold(self._name(call.body, call.start), call.content)

    def adopt(self, body: Body, span: range, pieces: Pieces) -> asyncio.Task[None]:
        """Cache the body of an origin's open response in the background, and return the task that does so.

        `pieces` must yield the bytes `span`, which are whole pages of one block. Readers wait for them as for any
        fetch.
        """
        return self._begin(body, self._names(body, span.start, span.stop), pieces)

    def _send(self, call: ReadPages, start: int, pages: Sequence[_Page]) -> bytes:
        """Return the bytes that a call wants from these pages, which begin at `start` (spec: Send of Pages.tla)."""
        if call.is_prefetch:
            return b""
        content = b"".join(pages)
        self._trace.sent(call.body, start, content)
        return content[call.start - start : call.stop - start]

    def _begin(self, body: Body, names: Sequence[Name], pieces: Pieces | None) -> asyncio.Task[None]:
        pending: dict[Name, _Pending] = {name: asyncio.get_running_loop().create_future() for name in names}
        self._pending |= pending
        self._shares.add(Holder(origin=body.origin_id), len(pending))
        return self._calls.spawn(self._fill(body, pending, pieces))

    async def _fill(self, body: Body, pending: dict[Name, _Pending], pieces: Pieces | None) -> None:
        names, received = list(pending), list[_Page]()
        failure: AmberioError | None = OriginUnavailable("the fetch from the origin was interrupted; try again")

        def receive(name: Name, page: _Page, exchange: str = "") -> None:
            self._trace.fetched(body, name.start, page, exchange)
            received.append(page)
            pending[name].set_result(page)

        async def ask_other_nodes(*, asks_all: bool) -> None:
            for name, page in await self._from_fallbacks(body, names[len(received) :], asks_all=asks_all):
                receive(name, page)

        try:
            async with self._fetches.setdefault(body.origin_id, asyncio.Semaphore(FETCHES_MAX)):
                if pieces is None and not self._dequeue(names):
                    failure = None
                    return
                if pieces is None and self._store.is_pinned(body.origin_id, body.key):
                    await ask_other_nodes(asks_all=True)
                try:
                    async for name, page in self._resuming(body, names[len(received) :], pieces):
                        receive(name, page, EXCHANGE.get())
                except AmberioError as error:
                    failure = copy(error)
                    if isinstance(error, OriginError) and names[len(received) :]:
                        await ask_other_nodes(asks_all=False)
                if received:
                    await self._store.put({names[0]: b"".join(received)})
        finally:
            self._shares.add(Holder(origin=body.origin_id), -len(pending))
            for name, waiting in pending.items():
                if not waiting.done():
                    waiting.set_result(failure)
                if self._pending.get(name) is waiting:
                    del self._pending[name]

    async def _from_fallbacks(
        self, body: Body, names: Sequence[Name], *, asks_all: bool
    ) -> Iterator[tuple[Name, _Page]]:
        """Return consecutive pages from any node that holds them for a pin, or cached them while this one was down."""
        call = PeekPages(body, names[0].start, self._end(body, names[-1]))
        partition = partition_of(body.origin_id, body.key, call.start // self._block_bytes)
        return self._pages_in({names[0]: await self._calls.search(partition, call, asks_all=asks_all)})

    def _dequeue(self, names: Sequence[Name]) -> bool:
        """Take the pages of a fetch off the queue, and return whether a reader still waits for any of them."""
        return max(self._wanted_until_s.pop(name, math.inf) for name in names) >= asyncio.get_running_loop().time()

    async def _resuming(
        self, body: Body, names: list[Name], adopted: Pieces | None
    ) -> AsyncGenerator[tuple[Name, _Page], None]:
        """Fetch consecutive pages, and yield each with its name.

        A response that breaks off is continued by a new request, as long as each request brings at least one page.
        """
        while names:
            start, stop = names[0].start, self._end(body, names[-1])
            begun, at = bytearray(), start
            try:
                async with aclosing(adopted or self._fetch(body, start, stop)) as pieces:
                    async for piece in pieces:
                        rest = memoryview(piece)
                        while names and len(rest) >= (lacking := min(self._page_bytes, stop - at) - len(begun)):
                            page = b"".join((begun, rest[:lacking])) if begun else rest[:lacking]
                            yield names.pop(0), page
                            begun, rest, at = bytearray(), rest[lacking:], at + len(page)
                        begun += rest
                if names:
                    raise OriginUnavailable(f"the origin has sent too few bytes of {body.key!r}; try again")
            except OriginUnavailable:
                if at == start and adopted is None:
                    raise
            adopted = None

    def _name(self, body: Body, start: int) -> Name:
        return Name(body.origin_id, body.key.encode(), stored_version(body, self._page_bytes), start)

    def _names(self, body: Body, start: int, stop: int) -> list[Name]:
        first = self._name(body, start - start % self._page_bytes)
        return [first.at(offset) for offset in range(first.start, stop, self._page_bytes)]

    def _end(self, body: Body, page: Name) -> int:
        return min(page.start + self._page_bytes, body.size_bytes)

    def _pages_in(self, pieces: Mapping[Name, bytes]) -> Iterator[tuple[Name, _Page]]:
        for name, piece in pieces.items():
            for at in range(0, len(piece), self._page_bytes):
                yield name.at(name.start + at), memoryview(piece)[at : at + self._page_bytes]

    def _consecutive(self, names: Sequence[Name]) -> Iterator[list[Name]]:
        for _, run in groupby(enumerate(names), lambda each: each[1].start // self._page_bytes - each[0]):
            yield [name for _, name in run]
