"""One node's cache of clean data, which an origin has too: builds its parts, and answers the calls of other nodes."""

from collections.abc import Iterator
from typing import Protocol

from prometheus_client import Metric

from impl import metrics
from impl.background import Job
from impl.budget import Budget
from impl.node.cache import calls
from impl.node.cache.backlog import Backlogs
from impl.node.cache.blocks import Blocks, FetchRange, Pieces, fetch_range
from impl.node.cache.calls import CacheCall, CacheCalls, Key, NodeReport
from impl.node.cache.entries import Entries
from impl.node.cache.misses import Misses
from impl.node.cache.origins import Origins, Registers, Unseal
from impl.node.cache.owners import Owners
from impl.node.cache.pages import Pages
from impl.node.cache.shared import SharedBucket
from impl.node.cache.trace import CacheTrace
from impl.node.context import NodeContext
from impl.origin.client import Traffic
from impl.origin.definition import Origin
from impl.storage.cache_file import Usage
from impl.trace import open_shared_trace


class ExclusiveBuckets(Protocol):
    """What a node has of exclusive buckets as their replica: see `Tiering`."""

    def shipped(self) -> int: ...
    async def lag_of(self, bucket: str) -> calls.OriginLag | None: ...
    async def usage_of(self, bucket: str) -> Usage: ...
    async def drop(self, prefix: str, with_bodies: bool) -> int: ...
    async def look_up(self, path: str) -> float: ...


class Cache(Job):
    """It does nothing, and opens nothing, until a bucket with an origin is used."""

    def __init__(
        self,
        context: NodeContext,
        registers: Registers,
        unseal: Unseal,
        read_budget: Budget,
        fetch_exclusive: FetchRange,
    ) -> None:
        self._fetch_exclusive = fetch_exclusive
        self.store = store = context.cache_store
        self.origins = origins = Origins(context, registers, unseal, store)
        self._calls = CacheCalls(context, self._respond)
        self.exclusive: ExclusiveBuckets | None = None
        """Set once the part of the node that ships is built."""
        self.backlogs = Backlogs(context, self._calls, lambda: self.exclusive.shipped() if self.exclusive else 0)
        self.serve = self._calls.serve
        self.pages = Pages(context, self._calls, read_budget)
        self._blocks = blocks = Blocks(store, self._calls, self._fetch, context.settings.advanced)
        events = open_shared_trace("cache", context.settings.cache.trace_file, context.topology.node_id, context.locks)
        self._trace = CacheTrace(events, context.random)
        self._owners = Owners(registers, self._calls, context.clock, context.random, self._trace)
        misses = Misses(context.topology.node_id, blocks, self.pages)
        self._entries = Entries(
            context,
            store,
            self._trace,
            calls=self._calls,
            origins=origins,
            owners=self._owners,
            blocks=blocks,
            misses=misses,
        )

    def shared(self, bucket: str, origin: Origin) -> SharedBucket:
        """A bucket in shared mode, for one request."""
        return SharedBucket(bucket, origin, self.origins, self._owners, self.pages, self._trace)

    def traffic(self, bucket: str) -> Traffic:
        """This node's counters for a bucket with an origin."""
        return self.origins.links[bucket].traffic

    async def drop(self, prefix: Key, *, with_pages: bool) -> tuple[int, dict[str, str]]:
        """Do `CacheStore.drop` on all nodes. Returns the bytes, and why some nodes did not. Raises as `Owners`.

        Those nodes keep their pages, but their entries no longer count.
        """
        sizes, failed = await self._calls.ask_each(
            dict.fromkeys(self._calls.nodes(), calls.Drop(prefix, with_pages)), int
        )
        if failed:
            await self._owners.current(without=failed)
        return sum(sizes.values()), failed

    async def reports(
        self, bucket: str, origin_id: str, *, probes: bool = False
    ) -> tuple[dict[str, NodeReport], dict[str, str]]:
        """The report of each node, and why the others have none. The nodes also take over the bucket's pins."""
        return await self._calls.ask_each(
            dict.fromkeys(self._calls.nodes(), calls.Report(bucket, origin_id, probes)), NodeReport
        )

    async def close(self) -> None:
        await self._calls.close()
        await self.origins.close()

    def collect(self) -> Iterator[Metric]:
        yield from self.origins.collect()
        yield metrics.CACHE_USED_BYTES.of(self.store.used_bytes)
        yield metrics.CACHE_EVICTED_BYTES.of(self.store.evicted_bytes)

    def _fetch(self, body: calls.Body, start: int, stop: int) -> Pieces:
        return self._fetch_exclusive(body, start, stop) if body.path else fetch_range(self.origins, body, start, stop)

    async def _respond(self, call: CacheCall) -> object:
        match call:
            case calls.Lookup():
                return await self._entries.lookup(call)
            case calls.ReadPages():
                return await self._blocks.read(call)
            case calls.TakeNote():
                return self._entries.note(call)
            case calls.LookUpPath():
                return await self.exclusive.look_up(call.path) if self.exclusive else 0.0
            case calls.Drop():
                return await self._drop(call)
            case calls.Report():
                return await self._report(call)
            case calls.Barrier() | calls.ListBacklog():
                return await self.backlogs.respond(call)
            case calls.Publish():
                await self._entries.publish(call)
            case calls.Invalidate():
                await self._entries.invalidate(call)
            case calls.PutPages():
                await self._blocks.put(call)
        return None

    async def _drop(self, call: calls.Drop) -> int:
        origin = await self.origins.of(call.prefix.bucket)
        if origin is None or origin.id != call.prefix.origin_id:  # it has been detached
            self.store.pin(call.prefix.origin_id, ())
            self.origins.links.pop(call.prefix.bucket, None)
        elif not origin.is_shared and self.exclusive is not None:
            prefix = f"{call.prefix.bucket}/{call.prefix.key}"
            return await self._entries.drop(call) + await self.exclusive.drop(prefix, call.with_pages)
        return await self._entries.drop(call)

    async def _report(self, call: calls.Report) -> NodeReport:
        origin = await self.origins.of(call.bucket)
        if origin and origin.transfer != "abandon" and (call.probes or self.origins.links[call.bucket].traffic.trouble):
            await self.origins.probe(call.bucket, origin)
        store, usage = self.store, await self.store.usage(call.origin_id)
        lag = await self.exclusive.lag_of(call.bucket) if self.exclusive else None
        if self.exclusive and origin and not origin.is_shared:
            bodies = await self.exclusive.usage_of(call.bucket)
            usage = Usage(usage.cached_bytes + bodies.cached_bytes, usage.pinned_bytes + bodies.pinned_bytes)
        used_bytes = max(store.used_bytes + store.reserved_bytes, usage.cached_bytes)
        return NodeReport(
            self.origins.links[call.bucket].traffic, usage, used_bytes, store.limit_bytes, store.trouble, lag
        )
