"""Chooses the size of the pages in which a node fetches and caches a client's range.

A range is normally rounded to whole pages, so that nearby reads become hits. On a slow link, the client would wait for
those extra bytes: 16 KiB would take five times as long as without the cache. Such a range is rounded to *small pages*
instead. They are a second `Blocks`, whose bytes the store keeps under other names. Neither kind of page is ever made
from the other, so bytes that were read in small pages are fetched again when the whole object is read.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from impl.config.limits import AdvancedSettings
from impl.origin.cache.calls.common import Body
from impl.origin.cache.calls.pages import DropPages, PagesRead, PeekPages, PutPages, ReadPages
from impl.origin.cache.pages.blocks import Blocks
from impl.origin.cache.pages.pages import SEQUENCE_BYTES, SEQUENCES_MAX
from impl.origin.remote.client.admission import TransferLimit

SMALL_PAGE_BYTES: Final = 2048
EXTRA_SHARE: Final = 0.1
"""The fraction by which rounding may enlarge a range on any link."""
UNNOTICED_S: Final = 0.005
"""The time by which extra bytes may delay a client. It is about a tenth of a request to a cloud."""


class Ranges:
    """The handler of the calls that read, peek at, put and drop pages of either size.

    `blocks_with` returns a new `Blocks` for a size of pages. `downloads_of` is as for `Blocks`.
    """

    def __init__(
        self,
        blocks_with: Callable[[int], Blocks],
        downloads_of: Callable[[Body], TransferLimit],
        advanced: AdvancedSettings,
    ) -> None:
        self.whole = blocks_with(advanced.cache_page_bytes)
        self.small = self.whole if advanced.cache_page_bytes % SMALL_PAGE_BYTES else blocks_with(SMALL_PAGE_BYTES)
        self._downloads_of = downloads_of
        self._block_bytes = advanced.cache_page_bytes * advanced.cache_block_pages
        self._sequences: OrderedDict[Body, range] = OrderedDict()
        """The bytes that the latest adjacent reads of each body have covered."""

    async def read(self, call: ReadPages) -> PagesRead:
        """Execute a call as `Blocks.read` does, with the pages that have its range or that should fetch it."""
        span = range(call.start, call.stop)
        if call.urgency != "client" or not self._may_be_small(span):
            return await self.whole.read(call)
        is_sequential = self._follow(call) >= SEQUENCE_BYTES
        if result := await self.whole.read_known(call) or await self.small.read_known(call):
            return result
        began_whole = call.is_continued and call.start % self.whole.page_bytes == 0
        if is_sequential or began_whole or self.whole.is_aligned(call.body, span) or self._is_cut_by_block(call):
            return await self.whole.read(call)
        return await self.blocks_for(span, self._downloads_of(call.body)).read(call)

    async def peek(self, call: PeekPages) -> PagesRead:
        """Execute a call as `Blocks.peek` does, with the pages to which its range is aligned."""
        is_whole = self.whole.is_aligned(call.body, range(call.start, call.stop))
        return await (self.whole if is_whole else self.small).peek(call)

    async def put(self, call: PutPages) -> None:
        """Cache the whole pages among the call's bytes, and also the small pages if the bytes were fetched as such."""
        await self.whole.put(call)
        span = range(call.start, call.start + len(call.content))
        is_small = self.small.is_aligned(call.body, span) and not self.whole.is_aligned(call.body, span)
        if is_small and self._may_be_small(span):
            await self.small.put(call)

    async def drop(self, call: DropPages) -> None:
        """Discard the call's pages of both sizes."""
        await self.whole.drop(call)
        await self.small.drop(call)

    def blocks_for(self, span: range, downloads: TransferLimit) -> Blocks:
        """Return the cache in whose pages a client's range should be fetched over a link."""
        is_cheap = len(self.whole.rounded(span)) <= (1 + EXTRA_SHARE) * len(span)
        return self.whole if is_cheap or is_fast(downloads, self.whole.page_bytes) else self.small

    def _may_be_small(self, span: range) -> bool:
        return len(span) * EXTRA_SHARE < 2 * self.whole.page_bytes

    def _is_cut_by_block(self, call: ReadPages) -> bool:
        """Return whether a call touches a boundary between blocks, and so may be part of a read of several blocks."""
        return any(0 < at < call.body.size_bytes and at % self._block_bytes == 0 for at in (call.start, call.stop))

    def _follow(self, call: ReadPages) -> int:
        """Record a read, and return the size of the adjacent ranges that were read just before it."""
        if call.is_continued:
            return 0
        before = self._sequences.pop(call.body, None)
        start = before.start if before and before.stop == call.start else call.start
        if call.stop < call.body.size_bytes:
            self._sequences[call.body] = range(start, call.stop)
        if len(self._sequences) > SEQUENCES_MAX:
            self._sequences.popitem(last=False)
        return call.start - start


def is_fast(downloads: TransferLimit, extra_bytes: int) -> bool:
    """Return whether a link is known to be so fast that a client does not notice some extra bytes."""
    return 0 < downloads.expected_s(extra_bytes) <= UNNOTICED_S
