"""Read-through: fetches from the origin what no replica has, once for all concurrent readers.

These are whole parts, which their replicas store again. Clients read evicted bodies through the page cache instead
(`paged.py`). Like the page cache's fetches, these wait for their turn on the link (`client/admission.py`).
"""

import asyncio
import dataclasses
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from copy import copy
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.concurrency import Waiters
from impl.base.errors import (
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    OriginRefused,
    OriginUnavailable,
    RangeNotSatisfiable,
    ReplacedMeanwhile,
)
from impl.base.model import ORIGIN_ETAG, Head, PartRef, is_version, object_of, version_path
from impl.base.request_scope import SCOPE, unless_client_leaves
from impl.base.requester import ARRIVAL, IN_BACKGROUND, note_miss
from impl.node.interface import Source
from impl.origin.cache.calls.common import Body
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.interface import Fetched
from impl.origin.remote.bucket.signatures import has_rights, without_rights
from impl.origin.remote.client.admission import Transfer
from impl.protocol.versions import has_history
from impl.storage.parts import sha256


class _Fetch(NamedTuple):
    """The task that fetches a part, and its place on the link."""

    task: asyncio.Task[bytes]
    transfer: Transfer


class Fetcher(Collector):
    """The component that reads bodies from exclusive origins. Concurrent readers of a part share one fetch."""

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
        self._fetching: dict[tuple[str, str], _Fetch] = {}
        self._waiters = Waiters()
        self._parts = 0
        self._size_bytes = 0
        self._shared = 0

    def source(self, path: str, head: Head) -> Source | None:
        """Return a function that fetches and verifies a part of a head's current version from its origin.

        Returns None if the head has no parts or no origin.
        """
        if not head.origin or not head.parts:
            return None
        offsets: dict[str, int] = {}
        offset = 0
        for ref in head.parts:
            offsets.setdefault(ref.digest, offset)
            offset += ref.size_bytes
        return partial(self._part, path, head, offsets)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics for fetched parts, fetched bytes and shared fetches."""
        yield metrics.FETCHED_PARTS.of(self._parts)
        yield metrics.FETCHED_BYTES.of(self._size_bytes)
        yield metrics.FETCHES_SHARED.of(self._shared)

    async def fetch_range(self, body: Body, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Yield the bytes [start, stop) of a body from its exclusive origin. This is the page cache's `FetchRange`.

        Raises ReplacedMeanwhile if the origin no longer has this very body or has been detached, and OriginError if a
        request fails.
        """
        tiers = filter(None, (*(await self._resolver.route(body.path)).tiers, self._resolver.default))
        replaced = ReplacedMeanwhile(f"{body.path!r} was replaced at the origin while it was read; try again")
        if (tier := next((each for each in tiers if each.id == body.origin_id), None)) is None:
            raise copy(replaced)
        try:
            began_s = asyncio.get_running_loop().time()
            with closing(await _open(tier, body, start, stop)) as fetched:
                self._parts += 1
                async for chunk in fetched.chunks:
                    self._size_bytes += len(chunk)
                    yield chunk
            if tier.is_directory:  # It has no client that would report the time.
                tier.monitor.link.downloads.measured(stop - start, asyncio.get_running_loop().time() - began_s)
        except (OriginChanged, NotAtOrigin, RangeNotSatisfiable):
            raise copy(replaced) from None
        except (OriginUnavailable, OriginRefused) as error:
            tier.monitor.failed(error)
            raise

    async def verify(self, path: str, head: Head) -> None:
        """Check that the origin's copy of a head's current version is intact, by reading all of it past any cache.

        Nothing is kept. The cluster has no digest of an imported body, so that is checked by its ETag, and by the
        origin's checksum if there is one.

        Raises:
            NotAtOrigin, OriginChanged, OriginCorrupted: The copy is missing, replaced or damaged.
            OriginError: Any other subclass means that the state of the copy is unknown.
        """
        tier = await self._resolver.holding(path, head)
        key = tier.key_of(path)
        if is_version(path):
            await _verify_version(tier, path, head)
            return
        if head.is_indexed and not head.is_imported:  # its register is, and has no digests
            _, record, _ = await tier.read_record(tier.key_of(version_path(path, head.version)))
            head = replace(head, parts=record.parts)
        if_match = etag_at_origin(head) if head.is_imported else None
        fetched = await _in_turns(tier, head.stored_bytes, partial(tier.origin_bucket.get, key, if_match=if_match))
        if head.is_imported:
            async for _ in fetched.chunks:
                pass
            return
        rest = (head.body or b"") + labels.trailer(head)
        expected = (*head.parts, PartRef(sha256([rest]), len(rest)))
        if fetched.about.size_bytes != (size_bytes := sum(ref.size_bytes for ref in expected)):
            raise OriginCorrupted(f"{key} has {fetched.about.size_bytes} bytes instead of {size_bytes}")
        if not labels.is_marked_as(head, fetched.about):
            raise OriginCorrupted(f"{key} has lost the metadata that an import needs to decrypt it")
        await _check_digests(fetched, expected)

    async def close(self) -> None:
        """Cancel all fetches; waiting readers get an error."""
        tasks = [fetch.task for fetch in self._fetching.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _part(self, path: str, head: Head, offsets: Mapping[str, int], ref: PartRef) -> bytes:
        if ref.digest not in offsets:
            raise NotAtOrigin(f"part {ref.digest} is not of the current version of {path!r}")
        note_miss()
        return await self._once(await self._resolver.holding(path, head), path, head, ref, offsets[ref.digest])

    async def _once(self, tier: OriginTier, path: str, head: Head, ref: PartRef, offset: int) -> bytes:
        fetch = self._fetching.get(key := (path, f"{ref.digest} {offset}"))
        if fetch is None or fetch.task.cancelling():
            transfer = _enqueue(tier, ref.size_bytes)
            task = asyncio.get_running_loop().create_task(self._fetch(transfer, path, head, ref, offset))
            self._fetching[key] = _Fetch(task, transfer)
            task.add_done_callback(partial(self._fetched, key, transfer))
        else:
            task = fetch.task
            self._shared += 1
            if _is_client_waiting():
                fetch.transfer.promote()
        try:
            with self._waiters.waiting_for(task):
                return await unless_client_leaves(asyncio.shield(task))
        finally:
            if task not in self._waiters:  # one reader that disconnects must not cancel the fetch for the others
                task.cancel()

    def _fetched(self, key: tuple[str, str], transfer: Transfer, task: asyncio.Task[bytes]) -> None:
        transfer.end()
        if self._fetching.get(key) == (task, transfer):
            del self._fetching[key]
        error = None if task.cancelled() else task.exception()  # the readers got it, if any were left
        if isinstance(error, OriginUnavailable | OriginRefused):
            self._resolver.failed(key[0], error)

    async def _fetch(self, transfer: Transfer, path: str, head: Head, ref: PartRef, offset: int) -> bytes:
        """Fetch and verify one part. A version that has no record yet is read from the ordinary object."""
        await transfer.wait()
        tier = await self._resolver.holding(path, head)
        key, span = tier.key_of(object_of(path)), range(offset, offset + ref.size_bytes)
        if is_version(path) or has_history(head):
            name = path if is_version(path) else version_path(path, head.version)
            with suppress(NotAtOrigin, OriginCorrupted):
                opening = tier.get_body(name, records.name_of(head), head.stored_bytes, span)
                return await self._checked(opening, key, ref, offset)
        return await self._checked(tier.origin_bucket.get(key, span.start, span.stop), key, ref, offset)

    async def _checked(self, opening: Awaitable[Fetched], key: str, ref: PartRef, offset: int) -> bytes:
        """Read a part and check its digest, because the origin may hold a newer object by now."""
        try:
            fetched = await opening
        except RangeNotSatisfiable as error:  # the range is ours, not the client's
            raise NotAtOrigin(f"{key} ends before byte {offset}, where part {ref.digest} was") from error
        chunks = [chunk async for chunk in fetched.chunks]
        if await asyncio.to_thread(sha256, chunks) != ref.digest:
            raise OriginCorrupted(f"{key} does not have part {ref.digest} at byte {offset}")
        self._parts += 1
        self._size_bytes += ref.size_bytes
        return b"".join(chunks)


def body_at(tier: OriginTier, path: str, version: str, stored_bytes: int, *, is_labelled: bool = False) -> Body:
    """Return the `Body` that identifies one version of a path's bytes in the page cache.

    `version` is the origin's ETag or, if `is_labelled` is true, the identifier in the metadata that the cluster
    shipped.
    """
    key = tier.relative_key(object_of(path))
    return Body(tier.bucket, tier.id, key, version, stored_bytes, path, is_labelled)


def body_of(tier: OriginTier, path: str, head: Head) -> Body:
    """Return the `Body` that identifies the bytes of a head's current version in the page cache."""
    if head.is_imported and not is_version(path):
        return body_at(tier, path, etag_at_origin(head), head.stored_bytes)
    if is_version(path):
        return body_at(tier, path, records.name_of(head), head.stored_bytes, is_labelled=True)
    body = body_at(tier, path, labels.body_id(head), head.stored_bytes, is_labelled=True)
    return replace(body, digest=sha256([ref.digest.encode() for ref in head.parts])[:32]) if head.parts else body


def _is_client_waiting() -> bool:
    """Return whether the current work is for a request that is still open, even if its response has begun."""
    scope = SCOPE.get()
    return scope is not None and not scope.is_closed and ARRIVAL.get() is not None and not IN_BACKGROUND.get()


def _enqueue(tier: OriginTier, size_bytes: int) -> Transfer:
    """Queue a download on an origin's link. A download from a directory, or of nothing, is admitted at once."""
    if tier.is_directory or not size_bytes:
        return tier.monitor.link.downloads.enqueue(0, is_background=False)
    return tier.monitor.link.downloads.enqueue(size_bytes, is_background=not _is_client_waiting())


async def _in_turns(tier: OriginTier, size_bytes: int, get: Callable[[], Awaitable[Fetched]]) -> Fetched:
    """Return the result of `get`, an unstreamed read of about `size_bytes`. Each of its requests waits for the link.

    A large body thus takes turns with other downloads, instead of keeping them waiting until its end.
    """

    @asynccontextmanager
    async def turn(left_bytes: int) -> AsyncIterator[None]:
        transfer = _enqueue(tier, min(left_bytes, tier.origin_bucket.part_bytes(0)))
        try:
            await transfer.wait()
            yield
        finally:
            transfer.end()

    async def chunks() -> AsyncIterator[bytes]:
        left_bytes, chunk = fetched.stop - fetched.start, await anext(fetched.chunks, b"")  # `get` has fetched it.
        while chunk:
            yield chunk
            async with turn(left_bytes := left_bytes - len(chunk)):
                chunk = await anext(fetched.chunks, b"")

    async with turn(size_bytes):
        fetched = await get()
    return dataclasses.replace(fetched, chunks=chunks())


async def _open(tier: OriginTier, body: Body, start: int, stop: int) -> Fetched:
    if is_version(body.path):
        return await tier.get_body(body.path, body.etag, body.size_bytes, range(start, stop), is_streamed=True)
    if_match = None if body.is_labelled else body.etag
    fetched = await tier.origin_bucket.get(tier.key_of(body.path), start, stop, is_streamed=True, if_match=if_match)
    if not (labels.has_body(fetched.about, body.etag) if body.is_labelled else body.etag == fetched.about.etag):
        fetched.close()
        raise OriginChanged(f"{body.path!r} was replaced")
    return fetched


async def _verify_version(tier: OriginTier, path: str, head: Head) -> None:
    about, record, _ = await tier.read_record(tier.key_of(path))
    if not record.signature and not has_rights(head):  # An import has ignored the unsigned rights.
        record = replace(record, attributes=without_rights(record.attributes))
    own = replace(records.record_of(path, head), format=record.format, digests=())
    if replace(record, digests=(), link="", signature="") != own:
        raise OriginCorrupted(f"{about.key} is not the record of this version")
    if records.is_separate(head.stored_bytes):
        get = partial(tier.get_body, path, record.name, head.stored_bytes, range(head.stored_bytes))
        await _check_digests(await _in_turns(tier, head.stored_bytes, get), record.parts)


async def _check_digests(fetched: Fetched, expected: Sequence[PartRef]) -> None:
    pending = bytearray()
    for ref in expected:
        while len(pending) < ref.size_bytes and (chunk := await anext(fetched.chunks, None)) is not None:
            pending += chunk
        if await asyncio.to_thread(sha256, [bytes(pending[: ref.size_bytes])]) != ref.digest:
            raise OriginCorrupted(f"{fetched.about.key} does not have the bytes of this version")
        del pending[: ref.size_bytes]


def etag_at_origin(head: Head) -> str:
    """Return the ETag that an imported head's object has at the origin. Clients may see another ETag."""
    if head.is_indexed:  # its attributes are those of its record
        return head.origin_etag
    return dict(head.attributes).get(ORIGIN_ETAG, head.etag or "")
