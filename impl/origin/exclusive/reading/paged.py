"""Reads the imported and evicted bodies of exclusive buckets through the page cache (`pages.py`).

Each fetch checks that the origin's object is still the head's, so versions never mix. A part that is read whole is also
checked against its digest. A smaller range cannot be, or it would cost the whole part.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final

import msgspec

from impl.base.errors import ChecksumMismatch, NoQuorum, OriginCorrupted, ReplacedMeanwhile
from impl.base.model import ORIGIN_PARTS, ORIGIN_SHA256, Head, PartRef, attribute
from impl.node.context import NodeContext
from impl.node.parts.uploads import Uploads
from impl.origin.cache.pages.pages import Pages
from impl.origin.exclusive.reading.fetcher import Fetcher, body_of
from impl.origin.exclusive.resolver import Resolver
from impl.protocol.versions import has_history

HELD_BYTES: Final = 1024 * 1024
"""The number of bytes at a part's end that wait for its digest, so that a small corrupt body gets an error."""
HELD_S: Final = 1.0
"""The time after which held bytes are sent, so that a slow link causes no silence. A part's last piece always waits."""

Pieces = AsyncGenerator[bytes | memoryview, None]


class PagedBodies:
    """The reader of bodies that have an origin. It uses the replicas where possible, and otherwise the page cache."""

    def __init__(
        self, context: NodeContext, resolver: Resolver, fetcher: Fetcher, uploads: Uploads, pages: Pages
    ) -> None:
        self._locate = context.topology.locate
        self._is_cache = context.settings.shipping.is_cache
        self._resolver = resolver
        self._fetcher = fetcher
        self._uploads = uploads
        self._pages = pages

    def read(self, path: str, head: Head, start: int, end: int) -> Pieces:
        """Yield the bytes [start, end) of a head's body, from the replicas, the page cache or the origin.

        Raises the errors of `Uploads.read` and `Fetcher.fetch_range`.
        """
        if head.is_imported:
            return self._from_pages(path, head, start, end)
        if self._is_cache(head.origin) and not has_history(head):
            return self._evictable(path, head, start, end)
        return self._uploads.read(*self._locate(path), head, start, end, self._fetcher.source(path, head))

    async def _evictable(self, path: str, head: Head, start: int, end: int) -> Pieces:
        """Yield a body from the replicas as far as they have it, then from the page cache, and last by whole parts.

        Whole parts are fetched without checking the object's label, which is that of an earlier head while a change of
        the attributes waits to be shipped.
        """
        slot, group = self._locate(path)
        try:
            async with aclosing(self._uploads.read(slot, group, head, start, end)) as pieces:
                async for piece in pieces:
                    yield piece
                    start += len(piece)
            return
        except (ChecksumMismatch, NoQuorum):
            first = start
        try:
            async with aclosing(self._from_pages(path, head, start, end)) as pieces:
                async for piece in pieces:
                    yield piece
                    start += len(piece)
            return
        except ReplacedMeanwhile:
            pass
        except (ChecksumMismatch, OriginCorrupted):
            if start > first:  # the wrong bytes may be among those sent
                raise
        source = self._fetcher.source(path, head)
        async with aclosing(self._uploads.read(slot, group, head, start, end, source)) as pieces:
            async for piece in pieces:
                yield piece

    async def _from_pages(self, path: str, head: Head, start: int, end: int) -> Pieces:
        if (tier := await self._resolver.find(path, head)) is None:
            raise ReplacedMeanwhile(f"the origin of {path!r} was detached while it was read; try again")
        body = body_of(tier, path, head)
        async with aclosing(self._pages.read(body, start, end)) as pieces:
            parts = _whole_parts(head, start, end)
            async for piece in _verified(path, pieces, start, parts, partial(self._pages.drop, body)):
                yield piece


def _whole_parts(head: Head, start: int, end: int) -> list[tuple[range, str]]:
    """Return the byte range and the SHA-256 of each part of a body that lies wholly within [start, end)."""
    parts = head.parts
    if head.is_imported and (digest := attribute(head.attributes, ORIGIN_SHA256)):
        parts = (PartRef(digest, head.stored_bytes),)
    elif head.is_imported and (listed := attribute(head.attributes, ORIGIN_PARTS)):
        parts = tuple(PartRef(digest, size_bytes) for size_bytes, digest in msgspec.json.decode(listed))
    spans, offset = [], 0
    for ref in parts:
        if start <= offset < offset + ref.size_bytes <= end:
            spans.append((range(offset, offset + ref.size_bytes), ref.digest))
        offset += ref.size_bytes
    return spans


async def _verified(
    path: str,
    pieces: AsyncGenerator[bytes, None],
    at: int,
    parts: Sequence[tuple[range, str]],
    drop: Callable[[int, int], Awaitable[None]],
) -> Pieces:
    """Yield the pieces of a body, which begin at the offset `at`, and check the digest of each of `parts`.

    Raises OriginCorrupted in place of the end of a corrupt part, after it has passed the part's bounds to `drop`.
    """
    index, digest = 0, hashlib.sha256()
    held: list[bytes] = []
    now_s = asyncio.get_running_loop().time
    sent_s = now_s()
    async for piece in pieces:
        first, at = at, at + len(piece)
        while index < len(parts) and parts[index][0].start < at:
            span, wanted = parts[index]
            digest.update(memoryview(piece)[max(span.start - first, 0) : span.stop - first])
            if span.stop > at:
                break
            if digest.hexdigest() != wanted:
                await drop(span.start, span.stop)
                raise OriginCorrupted(f"the origin's copy of {path!r} is corrupt between {span.start} and {span.stop}")
            index, digest = index + 1, hashlib.sha256()
            while held:
                yield held.pop(0)
        held.append(piece)
        is_near_end = index < len(parts) and at > max(parts[index][0].start, parts[index][0].stop - HELD_BYTES)
        if not is_near_end or now_s() - sent_s > HELD_S:
            while held:
                yield held.pop(0)
            sent_s = now_s()
