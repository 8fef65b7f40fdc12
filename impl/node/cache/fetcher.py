"""Read-through: fetches from the origin what no replica has, once for all concurrent readers.

These are whole parts, which their replicas store again. Clients read evicted bodies through the page cache instead
(`paged.py`).
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import Any, ParamSpec

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.archive import labels
from impl.client import note_miss
from impl.errors import (
    ArchiveChanged,
    ArchiveCorrupted,
    ArchiveRefused,
    ArchiveUnavailable,
    NotInArchive,
    RangeNotSatisfiable,
    ReplacedMeanwhile,
)
from impl.model import ARCHIVED_ETAG, Head, PartRef
from impl.node.cache.calls import Body
from impl.node.cache.resolver import Resolver
from impl.node.parts.uploads import Source
from impl.storage.parts import sha256

P = ParamSpec("P")


class Fetcher(Collector):
    """Fetches from the origin for one node."""

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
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

    async def fetch_range(self, body: Body, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """The page cache's `FetchRange` for exclusive origins. Also raises what Archive does."""
        tiers = filter(None, (*(await self._resolver.route(body.path)).tiers, self._resolver.default))
        replaced = ReplacedMeanwhile(f"{body.path!r} was replaced at the origin while it was read; try again")
        if (tier := next((each for each in tiers if each.id == body.origin_id), None)) is None:
            raise replaced
        try:
            if_match = None if body.is_labelled else body.etag
            fetched = await tier.archive.get(tier.key_of(body.path), start, stop, if_match=if_match)
            if body.etag != (labels.body_id_in(fetched.about) if body.is_labelled else fetched.about.etag):
                raise replaced
            self._parts += 1
            async for chunk in fetched.chunks:
                self._size_bytes += len(chunk)
                yield chunk
        except (ArchiveChanged, NotInArchive, RangeNotSatisfiable):
            raise replaced from None
        except (ArchiveUnavailable, ArchiveRefused) as error:
            tier.monitor.failed(error)
            raise

    async def verify(self, path: str, head: Head) -> None:
        """Read the origin's copy of a head's current version, past all caches, and keep nothing of it.

        An imported body has no digest here; it is checked by its etag, and by the origin's checksum if it has one.
        Raises NotInArchive, ArchiveChanged or ArchiveCorrupted if it is not intact; other ArchiveErrors if unknown.
        """
        tier = await self._resolver.holding(path, head)
        key = tier.key_of(path)
        fetched = await tier.archive.get(key, if_match=archived_etag(head) if head.is_imported else None)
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

    async def close(self) -> None:
        """Cancel all fetches; waiting readers get an error."""
        for task in self._fetching.values():
            task.cancel()
        await asyncio.gather(*self._fetching.values(), return_exceptions=True)

    async def _part(self, path: str, head: Head, offsets: Mapping[str, int], ref: PartRef) -> bytes:
        if ref.digest not in offsets:
            raise NotInArchive(f"part {ref.digest} is not of the current version of {path!r}")
        note_miss()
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
        """The bytes of one part. The origin may hold a newer object by now, so the digest is checked."""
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


def archived_etag(head: Head) -> str:
    """The origin's etag of an imported body."""
    return dict(head.attributes).get(ARCHIVED_ETAG, head.etag or "")
