"""The blocks that this node caches: serves their pages, and fetches missing ones once for all readers.

Pages are named by the ETag and size of their object, and fetched under that ETag. So they never need invalidating, and
a response that is made of them never mixes two versions. The readers' side is `pages.py`.

Readers may be on other nodes, so they show that they still wait by repeating their calls. A fetch that nobody waits for
any more leaves the link's queue, or stops if it is running. The pages that it has received are cached in any case.

A client gets its pages as they arrive. If its next page waits in the queue, or far behind other pages, the client gets
a small fetch of its own, which needs no admission. So every client makes progress, however many share the link.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from copy import copy
from dataclasses import dataclass, field
from itertools import groupby, takewhile
from typing import Final

from impl.base.errors import (
    AmberioError,
    NegativeResponse,
    OriginCorrupted,
    OriginError,
    OriginUnavailable,
    Overloaded,
    ReplacedMeanwhile,
)
from impl.base.shares import Holder, Shares
from impl.config.limits import AdvancedSettings
from impl.origin.cache.calls.common import Body
from impl.origin.cache.calls.pages import DropPages, PagesRead, PeekPages, PutPages, ReadPages
from impl.origin.cache.calls.pins import HoldBlock
from impl.origin.cache.calls.transport import CacheCalls
from impl.origin.cache.disk.file import Extent, Name
from impl.origin.cache.disk.store import CacheStore
from impl.origin.cache.pages.trace import PageTrace
from impl.origin.remote.client.admission import SMALL_BYTES, Transfer, TransferLimit
from impl.origin.remote.client.exchange import EXCHANGE, in_exchange
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.connections import Origins
from impl.protocol.cache import partition_of
from impl.protocol.key_ranges import KeyRange
from impl.tracing.tracer import Tracer

PENDING_PAGES_MAX: Final = 65_536
"""The maximum number of pages in all queued and running fetches. Each origin gets a fair share of it."""
REPEAT_S: Final = 1.0
"""The time for which a call waits for its pages, before its reader has to repeat the call."""
WANTED_S: Final = 3 * REPEAT_S
"""The time after a reader's last call for which its fetch is kept."""
PROMPT_S: Final = 0.1
"""The time for which a call collects pages, before it returns only some of them."""
GUESS_S: Final = 1.0
"""The time of a block's transfer beyond which the link is too slow for bytes that no reader has asked for."""

Pieces = AsyncGenerator[bytes, None]
FetchRange = Callable[[Body, int, int], Pieces]
"""A function that yields the bytes [start, stop) of a body from its origin.

It raises ReplacedMeanwhile if the origin now has another object under the key, or none.
"""
_Page = bytes | memoryview
_Pending = asyncio.Future[_Page | AmberioError | None]
"""The future of a page that is being fetched. Its result is the page, an error, or None if the fetch was dropped."""


@dataclass(eq=False)
class _Fetch:
    """A queued or running fetch of consecutive pages of one block.

    It holds up to a block in memory, and a copy of the block while that is stored.

    Attributes:
        lacking: The pages that have not arrived yet, in order.
        wanted_until_s: The time, by the event loop's clock, at which the fetch ends unless a reader calls again.
    """

    body: Body
    transfer: Transfer
    pages: dict[Name, _Pending]
    lacking: list[Name]
    wanted_until_s: float
    task: asyncio.Task[None] = field(init=False)

    @property
    def is_wanted(self) -> bool:
        return asyncio.get_running_loop().time() <= self.wanted_until_s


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

    Concurrent readers of a page share one fetch. `downloads_of` returns the queue of the link to a body's origin.
    `page_bytes` is the setting `cache_page_bytes`, or a divisor of it (`ranges.py`).
    """

    def __init__(
        self,
        store: CacheStore,
        calls: CacheCalls,
        fetch: FetchRange,
        downloads_of: Callable[[Body], TransferLimit],
        advanced: AdvancedSettings,
        tracer: Tracer,
        page_bytes: int,
    ) -> None:
        self._downloads_of = downloads_of
        self._new_id = tracer.new_id
        self._trace = PageTrace(tracer, calls.node_id, page_bytes)
        self._store = store
        self._calls = calls
        self._fetch = fetch
        self.page_bytes = page_bytes
        self._whole_page_bytes = advanced.cache_page_bytes
        self._block_bytes = advanced.cache_page_bytes * advanced.cache_block_pages
        self._small_pages = SMALL_BYTES // page_bytes
        self._fetches: dict[Name, _Fetch] = {}
        """The fetch of each page, until the store has the page."""
        self._shares = Shares()

    async def read(self, call: ReadPages) -> PagesRead:
        """Return a range of one block from this node's cache, fetching any missing pages from the origin.

        `ReadPages` says when the result has only the first bytes, or none. Raises Overloaded if too many pages wait for
        the origin, and the errors of `FetchRange`.
        """
        if call.urgency == "guess" and self._is_slow(call.body):
            return PagesRead(b"", is_hit=False)
        result = await self._read(call, may_fetch=True)
        assert result is not None
        return result

    async def read_known(self, call: ReadPages) -> PagesRead | None:
        """Execute a call as `read` does if each page is cached or being fetched for a client, or else return None."""
        return await self._read(call, may_fetch=False)

    async def read_pieces(self, call: ReadPages, piece_bytes: int) -> dict[range, bytes]:
        """Return a call's range in pieces of `piece_bytes` by their offsets, so that sending them needs no copy.

        The result is empty unless the call asks for the content of whole pages that are stored together.
        """
        name = self._name(call.body, call.start)
        if call.is_prefetch or name in self._fetches or not self.is_aligned(call.body, range(call.start, call.stop)):
            return {}
        spans = [range(at, min(at + piece_bytes, call.stop)) for at in range(call.start, call.stop, piece_bytes)]
        pieces = await self._store.read_spans(name, spans, is_hit=not call.is_continued)
        if pieces and self._trace.is_on:
            self._trace.sent(call.body, call.start, b"".join(pieces))
        return dict(zip(spans, pieces, strict=False))

    def rounded(self, span: range) -> range:
        """Return the bytes of the pages that a range touches. The result may reach beyond the end of a body."""
        return _rounded(span, self.page_bytes)

    def is_aligned(self, body: Body, span: range) -> bool:
        """Return whether a range of a body consists of whole pages."""
        return span.start % self.page_bytes == 0 and (span.stop % self.page_bytes == 0 or span.stop == body.size_bytes)

    def arriving(self, origin_id: str, keys: KeyRange) -> list[Extent]:
        """Return the bytes of some keys that running fetches have received, and that the store may not have yet."""
        extents = []
        for fetch in dict.fromkeys(self._fetches.values()):
            body, arrived = fetch.body, list(fetch.pages)[: len(fetch.pages) - len(fetch.lacking)]
            if arrived and body.origin_id == origin_id and body.key in keys:
                first, stop = arrived[0], self._end(body, arrived[-1])
                extents.append(Extent(body.key, first.version, first.start, stop - first.start, is_held=False))
        return extents

    async def small_body(self, body: Body) -> bytes | None:
        """Return a whole body if it fits into one page that this node has cached, and otherwise None."""
        if not 0 < body.size_bytes <= self.page_bytes:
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
        start, stop = call.start + -call.start % self.page_bytes, call.start + len(call.content)
        if stop < call.body.size_bytes:
            stop -= stop % self.page_bytes
        if start < stop:
            pages = call.content[start - call.start : stop - call.start]
            self._trace.fetched(call.body, start, pages)
            await self._store.put_behind({self._name(call.body, start): pages})

    def offer_copy(self, body: Body, content: bytes) -> None:
        """Offer the store a copy of a whole body, which has one block that another node caches."""
        self._trace.fetched(body, 0, content)
        self._store.offer_copy(self._name(body, 0), content)

    async def rename(self, extent: Name, body: Body, span: range) -> bool:
        """Make an extent of the store the pages `span` of a body, and return whether that was possible."""
        if self._trace.is_on:  # Only the trace needs the bytes.
            content = (await self._store.read(extent, len(span), is_hit=False)).get(extent, b"")
            if len(content) != len(span):
                return False
            self._trace.fetched(body, span.start, content)
        return await self._store.rename(extent, self._name(body, span.start), span.stop)

    async def drop(self, call: DropPages) -> None:
        """Discard the call's pages, once those that have just arrived are in the store."""
        names = self._names(call.body, call.start, call.stop)
        fetches = [self._fetches[name] for name in names if name in self._fetches]
        if storing := {fetch.task for fetch in fetches if not fetch.lacking}:
            await asyncio.wait(storing)
        for name in self._names(call.body, call.start - call.start % self._block_bytes, call.stop):
            await self._store.take(name, self._end(call.body, name))  # An extent may begin at any page of the block.

    async def hold(self, call: HoldBlock) -> str:
        """Store a block durably for its pin. Return the reason why that is impossible, or "" on success."""
        self._trace.fetched(call.body, call.start, call.content)
        return await self._store.hold(self._name(call.body, call.start), call.content)

    def adopt(self, body: Body, span: range, pieces: Pieces, transfer: Transfer) -> asyncio.Task[None]:
        """Cache the body of an origin's open response in the background, and return the task that does so.

        `pieces` must yield the bytes `span`, which are whole pages of one block. Readers wait for them as for any
        fetch. The task ends the `transfer`.
        """
        fetch = self._begin(body, self._names(body, span.start, span.stop), transfer, pieces)
        if transfer.is_background:  # A job may leave the pages to later readers.
            fetch.wanted_until_s = math.inf
        return fetch.task

    async def _read(self, call: ReadPages, *, may_fetch: bool) -> PagesRead | None:
        names = self._names(call.body, call.start, call.stop)
        first, stop = names[0], self._end(call.body, names[-1])
        earlier = {name: self._fetches[name].pages[name] for name in names if name in self._fetches}
        is_use = not (call.is_prefetch or call.is_continued)
        cached = {} if len(earlier) == len(names) else await self._store.read(first, stop, is_hit=is_use)
        if len(whole := cached.get(first, b"")) == stop - first.start:
            return PagesRead(self._send(call, first.start, [whole]), is_hit=True)
        pages = dict(self._pages_in(cached))
        pending = {name: page for name, page in earlier.items() if name not in pages}
        missing = [name for name in names if name not in pages and name not in pending]
        if not may_fetch and self._is_behind_background(pending):
            return None
        for run in self._consecutive([name for name in missing if name not in self._fetches]):
            if not may_fetch:
                return None
            self._enqueue(call, run)
        pending |= {name: self._fetches[name].pages[name] for name in missing}
        is_hit = all(page.done() for page in pending.values())
        if not is_hit:
            await self._wait(call, first, pending)
        for name, page in pending.items():
            if isinstance(result := page.result() if page.done() else None, AmberioError):
                raise copy(result)  # The original would form a cycle with this frame, which holds pages.
            if result is not None:
                pages[name] = result
        arrived = [pages[name] for name in takewhile(pages.__contains__, names)]
        if len(arrived) == len(names) or (arrived and call.urgency == "client"):
            return PagesRead(self._send(call, first.start, arrived), is_hit)
        if call.urgency == "client" and not call.is_prompt and not pending[first].done():
            self._expedite(call, names, pending[first])
        return PagesRead(b"", is_hit=False, is_pending=True)

    def _send(self, call: ReadPages, start: int, pages: Sequence[_Page]) -> bytes:
        """Return the bytes that a call wants from these pages, which begin at `start` (spec: Send of Pages.tla)."""
        if call.is_prefetch:
            return b""
        content = b"".join(pages)
        self._trace.sent(call.body, start, content)
        return content[call.start - start : call.stop - start]

    async def _wait(self, call: ReadPages, first: Name, pending: Mapping[Name, _Pending]) -> None:
        """Keep the fetches of a call's pages going, and wait until the call should return."""
        is_held_up = self._is_slow(call.body) and self._is_behind_background(pending)
        first_s = PROMPT_S if is_held_up and len(pending) <= self._small_pages else REPEAT_S
        for fetch in dict.fromkeys(self._fetches[name] for name in pending if name in self._fetches):
            fetch.wanted_until_s = max(fetch.wanted_until_s, asyncio.get_running_loop().time() + WANTED_S)
            if call.urgency == "client":
                fetch.transfer.promote()
        needs_first = call.urgency == "client" and not call.is_prompt and first in pending
        if needs_first and not (await asyncio.wait((pending[first],), timeout=first_s))[0]:
            return
        await asyncio.wait(
            pending.values(), timeout=PROMPT_S if call.is_prompt or call.urgency == "client" else REPEAT_S
        )

    def _is_slow(self, body: Body) -> bool:
        return self._downloads_of(body).expected_s(self._block_bytes) > GUESS_S

    def _is_behind_background(self, pending: Mapping[Name, _Pending]) -> bool:
        """Return whether a background fetch has yet to bring one of these pages."""
        lacking = (self._fetches.get(name) for name, page in pending.items() if not page.done())
        return any(fetch and fetch.transfer.is_background for fetch in lacking)

    def _expedite(self, call: ReadPages, names: Sequence[Name], awaited: _Pending) -> None:
        """Move the first pages of a client's call to a small fetch, unless they are about to arrive."""
        if (fetch := self._fetches.get(names[0])) is None or fetch.pages[names[0]] is not awaited:
            return
        position = fetch.lacking.index(names[0])
        if fetch.transfer.admitted.is_set() and position < self._small_pages:
            return
        self._release(fetch, fetch.lacking[position:], None)
        del fetch.lacking[position:]
        if not fetch.pages:
            fetch.task.cancel()
        self._enqueue(call, list(takewhile(lambda name: name not in self._fetches, names[: self._small_pages])))

    def _enqueue(self, call: ReadPages, names: Sequence[Name]) -> None:
        if not self._shares.may_take(Holder(origin=call.body.origin_id), PENDING_PAGES_MAX):
            raise Overloaded("too many reads wait for this bucket's origin; slow down")
        size_bytes = self._end(call.body, names[-1]) - names[0].start
        transfer = self._downloads_of(call.body).enqueue(size_bytes, is_background=call.urgency != "client")
        with in_exchange(self._new_id()):
            self._begin(call.body, names, transfer, None)

    def _begin(self, body: Body, names: Sequence[Name], transfer: Transfer, pieces: Pieces | None) -> _Fetch:
        loop = asyncio.get_running_loop()
        pages: dict[Name, _Pending] = {name: loop.create_future() for name in names}
        fetch = _Fetch(body, transfer, pages, list(names), loop.time() + WANTED_S)
        self._fetches |= dict.fromkeys(names, fetch)
        self._shares.add(Holder(origin=body.origin_id), len(names))
        fetch.task = self._calls.spawn(self._fill(fetch, pieces))
        return fetch

    def _release(self, fetch: _Fetch, names: Sequence[Name], failure: AmberioError | None) -> None:
        """Take pages away from a fetch. Readers that still wait for them get `failure`, or call again if it is None."""
        self._shares.add(Holder(origin=fetch.body.origin_id), -len(names))
        for name in names:
            if not (page := fetch.pages.pop(name)).done():
                page.set_result(failure)
            if self._fetches.get(name) is fetch:
                del self._fetches[name]

    async def _fill(self, fetch: _Fetch, pieces: Pieces | None) -> None:
        body, lacking, first, received = fetch.body, fetch.lacking, fetch.lacking[0], list[_Page]()
        failure: AmberioError | None = OriginUnavailable("the fetch from the origin was interrupted; try again")

        def receive(page: _Page, exchange: str = "") -> None:
            self._trace.fetched(body, lacking[0].start, page, exchange)
            received.append(page)
            fetch.pages[lacking.pop(0)].set_result(page)

        async def ask_other_nodes(*, asks_all: bool) -> None:
            for _, page in await self._from_fallbacks(body, lacking, asks_all=asks_all):
                if lacking:
                    receive(page)

        try:
            if pieces is None and self._store.is_pinned(body.origin_id, body.key):
                await ask_other_nodes(asks_all=True)
            if pieces is None and lacking:
                await fetch.transfer.wait()
            try:
                await self._download(fetch, pieces, lambda page: receive(page, EXCHANGE.get()))
                failure = None
            except AmberioError as error:
                failure = copy(error)
                if isinstance(error, OriginCorrupted) and received:
                    return  # The wrong bytes may be in any of the pages.
                if isinstance(error, OriginError) and lacking:
                    await ask_other_nodes(asks_all=False)
            if received:
                await self._store.put({first: b"".join(received)})
        finally:
            fetch.transfer.end()
            self._release(fetch, list(fetch.pages), failure)

    async def _from_fallbacks(
        self, body: Body, names: Sequence[Name], *, asks_all: bool
    ) -> Iterator[tuple[Name, _Page]]:
        """Return consecutive pages from any node that holds them for a pin, or cached them while this one was down."""
        start, stop = names[0].start, self._end(body, names[-1])
        whole = _rounded(range(start, stop), self._whole_page_bytes)
        partition = partition_of(body.origin_id, body.key, start // self._block_bytes)
        for first, last in dict.fromkeys(((whole.start, min(whole.stop, body.size_bytes)), (start, stop))):
            if content := await self._calls.search(partition, PeekPages(body, first, last), asks_all=asks_all):
                return self._pages_in({names[0]: content[start - first : stop - first]})
        return iter(())

    async def _download(self, fetch: _Fetch, adopted: Pieces | None, receive: Callable[[_Page], None]) -> None:
        """Pass the lacking pages of a fetch to `receive`, which removes them, until none is lacking or wanted.

        A response that breaks off is continued by a new request, as long as each request brings at least one page.
        """
        body, names = fetch.body, fetch.lacking
        while names and (adopted or fetch.is_wanted):
            start, stop = names[0].start, self._end(body, names[-1])
            begun, at = bytearray(), start
            try:
                async with aclosing(adopted or self._fetch(body, start, stop)) as pieces:
                    async for piece in pieces:
                        rest = memoryview(piece)
                        while names and len(rest) >= (lacking := min(self.page_bytes, stop - at) - len(begun)):
                            receive(page := b"".join((begun, rest[:lacking])) if begun else rest[:lacking])
                            begun, rest, at = bytearray(), rest[lacking:], at + len(page)
                        begun += rest
                        if at < stop and not (names and fetch.is_wanted):
                            return
                if names:
                    raise OriginUnavailable(f"the origin has sent too few bytes of {body.key!r}; try again")
            except OriginUnavailable:
                if at == start and adopted is None:
                    raise
            adopted = None

    def _name(self, body: Body, start: int) -> Name:
        return Name(body.origin_id, body.key.encode(), stored_version(body, self.page_bytes), start)

    def _names(self, body: Body, start: int, stop: int) -> list[Name]:
        first = self._name(body, start - start % self.page_bytes)
        return [first.at(offset) for offset in range(first.start, stop, self.page_bytes)]

    def _end(self, body: Body, page: Name) -> int:
        return min(page.start + self.page_bytes, body.size_bytes)

    def _pages_in(self, pieces: Mapping[Name, bytes]) -> Iterator[tuple[Name, _Page]]:
        for name, piece in pieces.items():
            for at in range(0, len(piece), self.page_bytes):
                yield name.at(name.start + at), memoryview(piece)[at : at + self.page_bytes]

    def _consecutive(self, names: Sequence[Name]) -> Iterator[list[Name]]:
        for _, run in groupby(enumerate(names), lambda each: each[1].start // self.page_bytes - each[0]):
            yield [name for _, name in run]


def _rounded(span: range, page_bytes: int) -> range:
    return range(span.start - span.start % page_bytes, span.stop + -span.stop % page_bytes)
