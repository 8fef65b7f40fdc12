"""Serves all calls of other nodes about origins, and runs the operations that an operator applies to every node."""

from impl.node.context import NodeContext
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.lookups import LookUpPath
from impl.origin.cache.calls.operations import AwaitTurn, Drop, NodeReport, Report
from impl.origin.cache.calls.pages import DropProvisional
from impl.origin.cache.calls.pins import PinCall
from impl.origin.cache.calls.shipping import Barrier, ListBacklog, ListShipments
from impl.origin.cache.calls.transport import NodeCalls, OriginCall
from impl.origin.cache.disk.file import Usage
from impl.origin.exclusive.shipping.order.backlog import Backlogs
from impl.origin.exclusive.tiering import Tiering
from impl.origin.node_cache import Cache
from impl.origin.pins.service import Pins
from impl.origin.remote.progress import SAMPLE_S, Sampler


class CacheService:
    """The operations on the caches of all nodes, and the handler of other nodes' calls about origins.

    It serves buckets in any mode. `cache` is this node's own cache.
    """

    def __init__(self, context: NodeContext, cache: Cache, backlogs: Backlogs, tiering: Tiering, pins: Pins) -> None:
        self.pins = pins
        self.cache = cache
        self._backlogs = backlogs
        self._tiering = tiering
        self._calls = NodeCalls(context, self._respond)
        self.serve = self._calls.serve
        self._clock = context.clock
        self.sampler = Sampler(context.clock, cache.origins.links, tiering.backlog_of, self._until_sample)

    async def drop(self, prefix: Key, *, with_pages: bool) -> tuple[int, dict[str, str]]:
        """Discard the cache entries below a prefix on all nodes or, if `with_pages` is true, all unpinned data.

        A node that fails keeps its pages, but the entries that it should have discarded are no longer used. Raises
        NoQuorum, DiskFull or NotReady if that cannot be ensured.

        Returns:
            The total bytes freed, and the error message of each failed node by its id.
        """
        sizes, failed = await self._calls.ask_each(dict.fromkeys(self._calls.nodes(), Drop(prefix, with_pages)), int)
        if failed and not with_pages:
            await self.cache.index.overrule(failed)
        return sum(sizes.values()), failed

    async def reports(
        self, bucket: str, origin_id: str, *, probes: bool = False
    ) -> tuple[dict[str, NodeReport], dict[str, str]]:
        """Return each node's report on its cache for a bucket, and the errors of the other nodes, both by node id.

        If `probes` is true, each node tests the origin first. As a side effect, the nodes apply the bucket's current
        pins.
        """
        return await self._calls.ask_each(
            dict.fromkeys(self._calls.nodes(), Report(bucket, origin_id, probes)), NodeReport
        )

    async def _until_sample(self) -> None:
        if self.cache.origins.default is None:
            await self.cache.origins.is_any_attached.wait()
        await self._clock.sleep(SAMPLE_S)

    async def _respond(self, call: OriginCall) -> object:
        match call:
            case LookUpPath():
                return await self._tiering.look_up(call.path)
            case Drop():
                return await self._drop(call)
            case Report():
                return await self._report(call)
            case Barrier() | ListBacklog():
                return await self._backlogs.respond(call)
            case ListShipments():
                return await self._tiering.running.respond(call)
            case AwaitTurn():
                return await self.cache.turns.respond(call)
            case _ if isinstance(call, PinCall):
                return await self.pins.respond(call)
            case _:
                return await self.cache.respond(call)

    async def _drop(self, call: Drop) -> int:
        cache = self.cache
        if call.with_pages:
            await cache.respond(DropProvisional(call.prefix))
        elif link := cache.origins.links.get(call.prefix.bucket):
            link.cursors.clear()
        origin = await self.pins.holder.apply(call.prefix.bucket)
        if origin is None or origin.id != call.prefix.origin_id:  # it has been detached
            if origin is None or origin.is_shared:  # after a move, the new origin goes on using the link
                cache.origins.links.pop(call.prefix.bucket, None)
        elif not origin.is_shared:
            prefix = f"{call.prefix.bucket}/{call.prefix.key}"
            return await cache.replica.drop(call) + await self._tiering.drop(prefix, call.with_pages)
        return await cache.replica.drop(call)

    async def _report(self, call: Report) -> NodeReport:
        origins, store = self.cache.origins, self.cache.store
        origin = await self.pins.holder.apply(call.bucket)
        if origin and origin.in_use and (call.probes or origins.link(call.bucket).needs_probe):
            await origins.probe(call.bucket, origin)
        usage, lag = await store.usage(call.origin_id), await self._tiering.lag_of(call.bucket)
        if origin and not origin.is_shared:
            usage = Usage(usage.cached_bytes + await self._tiering.usage_of(call.bucket), usage.pinned_bytes)
        used_bytes = max(store.used_bytes + store.reserved_bytes, usage.cached_bytes)
        link = origins.link(call.bucket)
        return NodeReport(
            link.traffic,
            usage,
            used_bytes,
            store.limit_bytes,
            store.trouble,
            lag,
            link.queue_trouble,
            self.sampler.flow(link),
        )
