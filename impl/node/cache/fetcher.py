"""Read-through: fetches from the archive what no replica has, once for all concurrent readers.

The body of an imported object is not split into parts. It is read in windows of `part_bytes`, and each window is cached
on this disk as a part, under its digest, which a table records. The cache may be lost at any time.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import Any, ParamSpec

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.archive import labels
from impl.config.limits import AdvancedSettings
from impl.errors import (
    AmberioError,
    ArchiveCorrupted,
    ArchiveRefused,
    ArchiveUnavailable,
    ChecksumMismatch,
    NeverWritten,
    NotInArchive,
    RangeNotSatisfiable,
)
from impl.model import ARCHIVED_ETAG, Head, PartRef
from impl.node.cache.resolver import Resolver
from impl.node.parts.uploads import Source
from impl.storage.parts import PartStore, sha256
from impl.storage.queries import Queries

P = ParamSpec("P")

log = structlog.get_logger(__name__)


class Fetcher(Collector):
    """Fetches from the archive for one node."""

    def __init__(self, resolver: Resolver, queries: Queries, parts: PartStore, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._resolver = resolver
        self._queries = queries
        self._kept = parts
        self._fetching: dict[tuple[str, str], asyncio.Task[bytes]] = {}
        self._parts = 0
        self._size_bytes = 0
        self._shared = 0

    def source(self, path: str, head: Head) -> Source | None:
        """A source for the parts of a path's current version; None if it has no parts or no origin."""
        if not head.origin or not head.parts:
            return None
        offsets: dict[str, int] = {}
        offset = 0
        for ref in head.parts:
            offsets.setdefault(ref.digest, offset)
            offset += ref.size_bytes
        return partial(self._part, path, head, offsets)

    def collect(self) -> Iterator[Metric]:
        """The metrics of the fetcher, for Prometheus."""
        yield metrics.FETCHED_PARTS.of(self._parts)
        yield metrics.FETCHED_BYTES.of(self._size_bytes)
        yield metrics.FETCHES_SHARED.of(self._shared)

    async def imported(
        self, path: str, slot: int, head: Head, start: int, end: int
    ) -> AsyncGenerator[memoryview, None]:
        """The bytes [start, end) of an imported body. Raises ArchiveChanged if the archive now holds another one."""
        for number in range(start // self._advanced.part_bytes, -(-end // self._advanced.part_bytes)):
            first = number * self._advanced.part_bytes
            window = await self._once(
                (path, f"{_archived_etag(head)} {number}"), self._window, path, slot, head, number
            )
            yield memoryview(window)[max(start - first, 0) : end - first]

    async def verify(self, path: str, head: Head) -> None:
        """Read the archive's copy of a head's current version, past all caches, and keep nothing of it.

        An imported body has no digest here; it is checked by its etag, and by the archive's checksum if it has one.
        Raises NotInArchive, ArchiveChanged or ArchiveCorrupted if it is not intact; other ArchiveErrors if unknown.
        """
        tier = await self._resolver.holding(path, head)
        key = tier.key_of(path)
        fetched = await tier.archive.get(key, if_match=_archived_etag(head) if head.is_imported else None)
        if head.is_imported:
            async for _ in fetched.chunks:
                pass
            return
        rest = (head.body or b"") + labels.trailer(head)
        expected = (*head.parts, PartRef(sha256([rest]), len(rest)))
        if fetched.about.size_bytes != (size_bytes := sum(ref.size_bytes for ref in expected)):
            raise ArchiveCorrupted(f"{key} has {fetched.about.size_bytes} bytes instead of {size_bytes}")
        if not labels.encryption_metadata(head).items() <= fetched.about.metadata.items():
            raise ArchiveCorrupted(f"{key} has lost the metadata that an import needs to decrypt it")
        pending = bytearray()
        for ref in expected:
            while len(pending) < ref.size_bytes and (chunk := await anext(fetched.chunks, None)) is not None:
                pending += chunk
            if await asyncio.to_thread(sha256, [bytes(pending[: ref.size_bytes])]) != ref.digest:
                raise ArchiveCorrupted(f"{key} does not have the bytes of this version")
            del pending[: ref.size_bytes]

    async def _window(self, path: str, slot: int, head: Head, number: int) -> bytes:
        """One window of an imported body, from this disk if it is cached."""
        etag = _archived_etag(head)
        first = number * self._advanced.part_bytes
        last = min(first + self._advanced.part_bytes, head.stored_bytes)
        digest = await self._queries.imported_part(path, etag, first)
        if digest is not None:
            with contextlib.suppress(NeverWritten, ChecksumMismatch):
                cached = await self._kept.get(slot, digest)
                if len(cached) == last - first:  # else it was cached with another `part_bytes`
                    return cached
        tier = await self._resolver.holding(path, head)
        fetched = await tier.archive.get(tier.key_of(path), first, last, if_match=etag)
        chunks = [chunk async for chunk in fetched.chunks]
        self._parts += 1
        self._size_bytes += last - first
        digest = await asyncio.to_thread(sha256, chunks)
        try:
            await self._kept.put(slot, digest, chunks, verified=True)
            await self._queries.keep_imported_part(path, etag, first, digest)
        except AmberioError as error:
            log.warning("could not cache a part of an imported object", path=path, error=str(error))
        return b"".join(chunks)

    async def close(self) -> None:
        """Cancel all fetches; waiting readers get an error."""
        for task in self._fetching.values():
            task.cancel()
        await asyncio.gather(*self._fetching.values(), return_exceptions=True)

    async def _part(self, path: str, head: Head, offsets: Mapping[str, int], ref: PartRef) -> bytes:
        if ref.digest not in offsets:
            raise NotInArchive(f"part {ref.digest} is not of the current version of {path!r}")
        offset = offsets[ref.digest]
        return await self._once((path, f"{ref.digest} {offset}"), self._fetch, path, head, ref, offset)

    async def _once(
        self, key: tuple[str, str], fetch: Callable[P, Coroutine[Any, Any, bytes]], *given: P.args, **named: P.kwargs
    ) -> bytes:
        task = self._fetching.get(key)
        if task is None:
            task = self._fetching[key] = asyncio.get_running_loop().create_task(fetch(*given, **named))
            task.add_done_callback(partial(self._fetched, key))
        else:
            self._shared += 1
        # one reader that disconnects must not cancel the fetch for the others
        return await asyncio.shield(task)

    def _fetched(self, key: tuple[str, str], task: asyncio.Task[bytes]) -> None:
        del self._fetching[key]
        error = None if task.cancelled() else task.exception()  # the readers got it, if any were left
        if isinstance(error, ArchiveUnavailable | ArchiveRefused):
            self._resolver.failed(key[0], error)

    async def _fetch(self, path: str, head: Head, ref: PartRef, offset: int) -> bytes:
        """The bytes of one part. The archive may hold a newer object by now, so the digest is checked."""
        tier = await self._resolver.holding(path, head)
        key = tier.key_of(path)
        try:
            fetched = await tier.archive.get(key, offset, offset + ref.size_bytes)
        except RangeNotSatisfiable as error:  # the range is ours, not the client's
            raise NotInArchive(f"{key} ends before byte {offset}, where part {ref.digest} was") from error
        chunks = [chunk async for chunk in fetched.chunks]
        if await asyncio.to_thread(sha256, chunks) != ref.digest:
            raise ArchiveCorrupted(f"{key} does not have part {ref.digest} at byte {offset}")
        self._parts += 1
        self._size_bytes += ref.size_bytes
        return b"".join(chunks)


def _archived_etag(head: Head) -> str:
    return dict(head.attributes).get(ARCHIVED_ETAG, head.etag or "")
