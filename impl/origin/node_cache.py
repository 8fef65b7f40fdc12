"""Builds a node's cache of clean data, which origins also have, and responds to the cache calls of other nodes."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import Job
from impl.base.budget import Budget
from impl.base.errors import ConfigError, NewerFormat
from impl.base.formats import require_known
from impl.node.context import NodeContext
from impl.node.interface import ObjectWriter
from impl.origin.cache.calls.common import Body, Found
from impl.origin.cache.calls.index import AbandonWrite, Publish, ReadEntry, ReadPage, ReplicaCall, Suspect, TakeNote
from impl.origin.cache.calls.lookups import Lookup, Refresh
from impl.origin.cache.calls.pages import DropPages, HasPages, PagesCall, PeekPages, PutPages, ReadPages
from impl.origin.cache.calls.transport import CacheCall, CacheCalls
from impl.origin.cache.disk.file import FORMAT as CACHE_FORMAT
from impl.origin.cache.disk.file import format_of as cache_format_of
from impl.origin.cache.disk.store import SHRINK_BYTES, CacheStore
from impl.origin.cache.index.index import Index
from impl.origin.cache.index.replica import IndexReplica
from impl.origin.cache.index.terms import Terms
from impl.origin.cache.index.trace import IndexTrace
from impl.origin.cache.pages.blocks import Blocks, FetchRange, Pieces, fetch_range
from impl.origin.cache.pages.pages import Pages
from impl.origin.cache.pages.ranges import Ranges
from impl.origin.cache.pages.written import ProvisionalItems, WrittenPages
from impl.origin.cache.turns import Turns
from impl.origin.definition.origin import ALL_BUCKETS, Origin
from impl.origin.remote.client.admission import TransferLimit
from impl.origin.remote.client.link import Traffic
from impl.origin.remote.connections import Origins
from impl.origin.shared.bookmarks import BookmarkSeal
from impl.origin.shared.bucket import SharedBucket
from impl.origin.shared.descriptions import Descriptions
from impl.origin.shared.misses import Misses, body_of
from impl.storage.layout import cache_file, delete_cache
from impl.storage.reserve import PLENTY_BYTES, RESERVE_SHARE
from impl.tracing.tracer import open_shared_trace


class Cache(Job):
    """A node's cache of the pages and the metadata of objects at origins.

    The cache opens no file and sends no request until a bucket with an origin is used.
    """

    def __init__(
        self,
        context: NodeContext,
        registers: ObjectWriter,
        store: CacheStore,
        origins: Origins,
        read_budget: Budget,
        fetch_exclusive: FetchRange,
    ) -> None:
        self._fetch_exclusive = fetch_exclusive
        self.store = store
        self._context = context
        self.origins = origins
        self.seal = BookmarkSeal(context.settings.auth.cluster_secret)
        self.turns = Turns(context)
        origins.follow_links(self.turns.serve)
        self._calls = CacheCalls(context, self.respond)
        advanced = context.settings.advanced
        blocks_with = partial(Blocks, store, self._calls, self._fetch, self._downloads, advanced, context.tracer)
        self._ranges = Ranges(blocks_with, self._downloads, advanced)
        self.blocks = self._ranges.whole
        self.pages = Pages(context, self._calls, read_budget, self.blocks)
        self._provisional = ProvisionalItems(self.pages, self.blocks, store)
        self.written = WrittenPages(self._provisional, origins, context.random)
        events = open_shared_trace("cache", context.settings.cache.trace_file, context.topology.node_id, context.locks)
        self.trace = trace = IndexTrace(events, context.random)
        self.index = Index(Terms(context, registers), self._calls, trace, context.random)
        self.replica = IndexReplica(store, trace, context.clock, context.random, advanced)
        misses = Misses(context.topology.node_id, self._ranges, self.pages)
        self._descriptions = Descriptions(self.index, self._calls, origins, misses)

    def shared(self, bucket: str, origin: Origin) -> SharedBucket:
        """Return the handle through which one request reads and writes a bucket whose origin is in shared mode."""
        return SharedBucket(
            bucket, origin, self.origins, self.index, self._descriptions, self.pages, self.traffic(bucket)
        )

    def traffic(self, bucket: str) -> Traffic:
        """Return this node's counters of reads, misses and origin requests for a bucket."""
        return self.origins.link(bucket).traffic

    async def close(self) -> None:
        await self._calls.close()
        await self.turns.close()
        await self.origins.close()
        await self.store.close()

    async def relocate(self, first: Path, others: Sequence[Path]) -> None:
        """Continue with an empty cache on the node's `first` disk, if the cache is on another disk now.

        Nothing changes if the setting `cache.directory` names a place for the cache.
        """
        if self._context.settings.cache.directory is None:
            await self.store.move_to(first, self._context.environment.disk_at(first))

    def collect(self) -> Iterator[Metric]:
        yield from self.origins.collect()
        yield metrics.CACHE_USED_BYTES.of(self.store.used_bytes)
        yield metrics.CACHE_EVICTED_BYTES.of(self.store.evicted_bytes)

    def _fetch(self, body: Body, start: int, stop: int) -> Pieces:
        return self._fetch_exclusive(body, start, stop) if body.path else fetch_range(self.origins, body, start, stop)

    def _downloads(self, body: Body) -> TransferLimit:
        return self.origins.link(body.bucket or ALL_BUCKETS).downloads

    async def respond(self, call: CacheCall) -> object:
        """Execute a cache call from this or another node, and return its response. Raises AmberioError."""
        match call:
            case ReadEntry():
                return await self._read_entry(call)
            case Lookup():
                return await self._descriptions.after_miss(call)
            case HasPages():
                return await self.store.has_pages(call.key.origin_id, call.key.key)
            case Refresh():
                await self._descriptions.refresh_here(call)
                return None
            case _ if isinstance(call, ReplicaCall):
                return await self._respond_as_replica(call)
            case _:
                return await self._respond_about_pages(call)

    async def _respond_about_pages(self, call: PagesCall) -> object:
        match call:
            case ReadPages():
                return await self._ranges.read(call)
            case PeekPages():
                return await self._ranges.peek(call)
            case DropPages():
                await self._ranges.drop(call)
            case PutPages():
                await self._ranges.put(call)
            case _:
                return await self._provisional.respond(call)
        return None

    async def _read_entry(self, call: ReadEntry) -> Found | None:
        if (found := await self.replica.read(call)) is None or not call.with_body:
            return found
        body = body_of(call.key, found.description)
        is_ours = self.pages.nodes_for(body, 0)[0] == self._calls.node_id
        return replace(found, body=await self.blocks.small_body(body)) if is_ours else found

    async def _respond_as_replica(self, call: ReplicaCall) -> object:
        match call:
            case ReadPage():
                return await self.replica.scan(call)
            case TakeNote():
                return await self.replica.note(call)
            case Publish():
                return await self.replica.publish(call)
            case AbandonWrite():
                await self.replica.abandon_write(call)
            case Suspect():
                await self.replica.suspect(call)
        return None


def open_store(context: NodeContext) -> CacheStore:
    """Return the store for the cache's files, and delete the outdated files that other disks may have.

    Raises ConfigError if a later release has written the cache.
    """
    table = context.found_table
    own, node_id = context.settings.cache.directory, context.topology.node_id
    for each in context.directories.serving.values() if own is None and table else ():
        # the cache on any other disk, and on one that was out of service, has missed changes
        if each is not context.first_directory or (table and table.disk(each.number).excluded_at):
            with suppress(OSError):
                delete_cache(cache_file(each.path, node_id), each.disk)

    def free_bytes() -> int:
        first = context.first_directory
        if own is None and not first.reserve.has_space_for_parts():
            return -SHRINK_BYTES
        space = context.environment.space_at(own or first.path)
        return space.free_bytes() - min(PLENTY_BYTES, int(RESERVE_SHARE * space.total_bytes()))

    directory = own or context.first_directory.path
    file, disk = cache_file(directory, node_id), context.environment.disk_at(directory)
    try:
        with suppress(OSError):  # the store reports a failing disk
            require_known(str(file), cache_format_of(file, disk), CACHE_FORMAT)
    except NewerFormat as error:
        raise ConfigError(f"{error}, or delete the cache") from None
    return CacheStore(file, disk, context.settings.cache.size_bytes, free_bytes, context.settings.advanced)
