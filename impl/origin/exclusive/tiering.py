"""How exclusive origins affect client requests: which writes wait for one, and which bodies may come from one."""

import asyncio
from collections.abc import Coroutine, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    Fenced,
    ForeignObject,
    NoQuorum,
    NoSuchRoute,
    NotAtOrigin,
    NotShipped,
    OriginConflict,
    OriginCorrupted,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
    OutcomeUnknown,
    Overloaded,
    ReplacedMeanwhile,
)
from impl.base.model import (
    ENVELOPE,
    NULL_VERSION,
    SYSTEM_START,
    VERSIONS_START,
    Applied,
    Head,
    attribute,
    is_version,
    object_of,
    present,
    version_path,
)
from impl.config.tiers import ShippingSettings
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Chosen
from impl.node.coordinator.reader import ChosenHead
from impl.node.interface import Source
from impl.node.register_store import RegisterStore
from impl.node.versions.flusher import Flusher
from impl.node.versions.loading import VersionLoader
from impl.origin.cache.calls.operations import OriginLag
from impl.origin.cache.disk.store import CacheStore
from impl.origin.cache.index.index import Index
from impl.origin.cache.pages.pages import Pages
from impl.origin.definition.interface import IndexPage, Lag, OriginRecord
from impl.origin.definition.origin import ALL_BUCKETS
from impl.origin.exclusive.eviction.archived import ArchivedBodies
from impl.origin.exclusive.eviction.confirmation import Confirmation
from impl.origin.exclusive.eviction.limit import CacheLimit
from impl.origin.exclusive.eviction.restorer import Restorer
from impl.origin.exclusive.eviction.rows import RowEvictor
from impl.origin.exclusive.reading.fetcher import Fetcher
from impl.origin.exclusive.reading.importer import Importer
from impl.origin.exclusive.reading.index_settings import IndexSettings
from impl.origin.exclusive.reading.known import KnownKeys
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.reading.missing_bodies import watching
from impl.origin.exclusive.reading.overlay import Overlay
from impl.origin.exclusive.reading.paged import PagedBodies, Pieces
from impl.origin.exclusive.recovery.discovery import Discovery
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping import links
from impl.origin.exclusive.shipping.assigner import Assigner
from impl.origin.exclusive.shipping.conflicts import Conflicts
from impl.origin.exclusive.shipping.lanes import Lanes
from impl.origin.exclusive.shipping.order.backlog import Backlogs
from impl.origin.exclusive.shipping.order.barriers import Barriers
from impl.origin.exclusive.shipping.order.kept import KeptHeads
from impl.origin.exclusive.shipping.refusals import OriginQuarantine
from impl.origin.exclusive.shipping.shipper import BeforeRemoval, Shipper
from impl.origin.exclusive.shipping.staging.records import StagingRecords
from impl.origin.exclusive.shipping.staging.stager import HEARTBEAT_S, Stager
from impl.origin.exclusive.shipping.stores.examination import Examination
from impl.origin.exclusive.shipping.stores.nested_keys import NestedKeys
from impl.origin.exclusive.shipping.writer import OriginWriter, require_key
from impl.origin.exclusive.tier import PROBE_EVERY_S, OriginTier
from impl.origin.exclusive.version_registers import VersionBodies, VersionRegisters
from impl.origin.remote.bucket import labels
from impl.protocol.change import named_version
from impl.protocol.operations import Write
from impl.protocol.site_events import AcknowledgeWrite
from impl.protocol.versions import has_history, is_flushed

NAMED_MAX: Final = 10
"""The maximum number of quarantined objects, and of versions, that a node names in its report on a bucket."""
THROUGH_S: Final = 30.0
"""The maximum time for which a write-through waits for the origin, apart from sending the parts of a large body.

Those parts have timeouts of their own.
"""


class ObjectBodies:
    """The `BodyReader` for clients. If the origin no longer has a body, it finds out whether that is a conflict."""

    def __init__(self, settings: ShippingSettings, paged: PagedBodies, conflicts: Conflicts, limit: CacheLimit) -> None:
        self._settings = settings
        self._paged = paged
        self._limit = limit
        self.report_missing = conflicts.report

    def read(self, path: str, head: Head, start: int, end: int) -> Pieces:
        """Yield the bytes [start, end) of a body that only its origin may have. Raises the errors of `watching`."""
        if self._settings.is_cache(head.origin):
            self._limit.begin()
        return watching(path, head, self._paged.read(path, head, start, end), self.report_missing)


class Tiering(Job):
    """The job that builds and runs a node's components for exclusive origins: lookups, shipping and eviction."""

    def __init__(
        self,
        context: NodeContext,
        registers: RegisterStore,
        resolver: Resolver,
        fetcher: Fetcher,
        pages: Pages,
        files: CacheStore,
        index: Index,
        backlogs: Backlogs,
        before_removal: BeforeRemoval,
    ) -> None:
        settings, clock, requests = context.settings.shipping, context.clock, registers.requests
        reader, coordinator, lister, uploads = requests.reader, requests.coordinator, requests.lister, requests.uploads
        self._settings = settings
        self.resolver = resolver
        self._fetcher = fetcher
        self._backlogs, self._totals = backlogs, backlogs.totals

        # Reading and writing registers
        importer = Importer(context, resolver, reader, coordinator, uploads, pages)
        default = resolver.default.origin if resolver.default else None
        known = KnownKeys(index, IndexSettings(context, default, index, reader, coordinator))
        self.lookup = lookup = Lookup(context, resolver, reader, coordinator, pages, importer, known)
        self.overlay = Overlay(context, resolver, lookup, lister)
        self.discovery = Discovery(context, resolver.default, reader, coordinator)
        self.assigner = assigner = Assigner(context, resolver, reader, coordinator, uploads, fetcher)
        kept = KeptHeads(context, reader, coordinator)
        self.writer = OriginWriter(resolver, assigner, lookup, backlogs, kept)
        self.paged = paged = PagedBodies(context, resolver, fetcher, uploads, pages)
        restorer_with = partial(Restorer, context, resolver, lookup, self.writer, fetcher, uploads)
        self.versions = VersionRegisters(
            context, registers, lookup, self.overlay, assigner, restorer_with(VersionBodies(paged, reader))
        )
        self.loader = VersionLoader(self.versions)

        # Shipping
        stager = Stager(
            context, resolver, StagingRecords(context, reader, coordinator, lister), reader, uploads, fetcher
        )
        flush_all = Flusher(self.versions, self.versions.flush).flush_all
        self._barriers = barriers = Barriers(context, resolver, backlogs)
        examination = Examination(context, resolver)
        self._nested_keys = nested_keys = NestedKeys(context, reader, lister, examination)
        self._shipper = shipper = Shipper(
            context,
            resolver,
            assigner,
            reader,
            stager,
            flush_all,
            barriers,
            kept,
            backlogs.totals,
            before_removal,
            examination,
            nested_keys,
        )
        self.refusals = refusals = OriginQuarantine(context, resolver, shipper)
        self.running = self._shipper.running
        self.conflicts = Conflicts(
            context, resolver, shipper, refusals, self.loader, reader=reader, coordinator=coordinator, uploads=uploads
        )
        self._lanes = Lanes(context, resolver, shipper, refusals)

        # Evicting and restoring
        confirmation = Confirmation(context, resolver, shipper)
        rows = RowEvictor(context, resolver, confirmation, reader, coordinator, lookup.known, nested_keys)
        self.limit = limit = CacheLimit(context, resolver, confirmation, rows, lister, files)
        self.bodies = ObjectBodies(settings, paged, self.conflicts, limit)
        self.restorer = restorer_with(self.bodies)
        self.archived = ArchivedBodies(settings, resolver, lookup, self.writer)

        self._backlog = context.store.registers.backlog
        self._registers = context.store.registers
        self._queries = context.store.queries
        self._parts = context.parts
        self._locate = context.topology.locate
        self._waiting: set[asyncio.Task[object]] = set()
        sweep = shipper.stager.abort_abandoned
        linked = links.LinkedBodies(context, resolver, shipper, importer, lister)
        self.tasks = (
            BackgroundTask("reaching the origin", resolver.run_pass, every(clock, PROBE_EVERY_S), waits_first=False),
            BackgroundTask("refused", refusals.retry_due, every(clock, settings.quarantine_retry_s), waits_first=True),
            BackgroundTask("staged uploads", sweep, every(clock, settings.request_lifetime_s), waits_first=True),
            BackgroundTask("kept heads", kept.sweep, every(clock, settings.request_lifetime_s), waits_first=True),
            BackgroundTask("linked bodies", linked.run_pass, every(clock, links.EVERY_S), waits_first=True),
            *examination.tasks(),
            *limit.tasks,
        )

    def all_tasks(self) -> Sequence[BackgroundTask]:
        return (*self.tasks, *self._lanes.all_tasks())

    def start(self) -> None:
        self._lanes.start()
        super().start()

    def ships(self) -> int:
        """Return the number of write-back shipments that are in progress on this node."""
        return self._lanes.total(lambda lane: lane.ships)

    async def close(self) -> None:
        """Stop the background tasks, and close the origins."""
        await super().close()
        await self._lanes.close()
        await self.limit.usage.close()
        for waiting in self._waiting:
            waiting.cancel()
        await asyncio.gather(*self._waiting, return_exceptions=True)
        await self._barriers.close()
        await self._backlogs.close()
        await self.lookup.known.close()
        await self._fetcher.close()
        await self.resolver.close()
        await self.running.close()

    async def check_free_space(self, path: str) -> None:
        """Check that a write to a path can be accepted for its origin, and wait briefly if eviction is behind.

        Raises:
            KeyTooLong, InvalidArgument: The origin cannot store this path.
            Overloaded: The origin's backlog is too large, or its share of the cache is full.
            OriginReadOnly, Fenced: The cluster may not write to the origin.
        """
        tier = (await self.writer.writable_route(path)).target
        if tier is not None and (tier.bucket or tier.mode_of(path) != "none"):
            require_key(tier, path)
        if tier is None or tier.mode_of(path) == "none":
            return
        await self._nested_keys.check_write(tier, path)
        await self.check_backlog(path)
        if self._settings.is_cache(tier.id):
            await self.limit.admit_write(tier.id)

    async def check_backlog(self, path: str) -> None:
        """Raise Overloaded if a path is in write-back mode, and the backlog of its origin is too large or too old."""
        tier = (await self.resolver.route(path)).target
        if tier is not None and tier.mode_of(path) == "write_back" and (reason := self._why_backlog_full(tier, path)):
            raise Overloaded(f"{reason}; nothing was written; try again when the origin has caught up")

    def _why_backlog_full(self, tier: OriginTier, path: str) -> str | None:
        if 0 < tier.origin.lag_s_max < (oldest_s := self._lanes.scheduler_of(path).oldest_s):
            setting = "its --max-lag" if tier.bucket else "archive.lag_s_max"
            return f"a write has waited {oldest_s:.0f} s for the origin, {setting} is {tier.origin.lag_s_max:g}"
        if self._settings.is_cache(tier.id):
            return self.limit.why_throttled(tier.id)
        if (size_bytes := self._lanes.pending(path)[1]) > self._settings.lag_bytes_max:
            return f"{size_bytes} bytes wait for the origin, archive.lag_bytes_max is {self._settings.lag_bytes_max}"
        return None

    def source(self, path: str, head: Head) -> Source | None:
        """Return a function that fetches a head's parts from its origin, or None if it has no parts or no origin."""
        return self._fetcher.source(path, head)

    async def through(self, path: str, change: Write, chosen: Chosen, began_s: float) -> None:
        """Wait until the origin has a committed write or something newer, if the path is in write-through mode.

        `chosen` is the result of committing `change`, and `began_s` is the monotonic time at which the write began. If
        the bucket has got another origin meanwhile, the head is first queued for that origin, in any mode. The write
        stays committed in the cluster after each of the errors.

        Raises:
            OutcomeUnknown: The origin has failed or takes too long. The write is shipped later.
            NotShipped: The origin refuses this object, which is quarantined, or an earlier write that it waits for.
            OriginConflict: The origin has another writer's object. The head is quarantined.
        """
        head = present(chosen.result.head)  # a deletion is forgotten only once it is finalized in the origin
        # an imported head is never shipped; `Restorer.tag_foreign` has given the origin any new tags
        if head is None or head.is_imported:
            return
        # a retried delete may find that the first attempt, whose outcome was unknown, did delete
        is_again = chosen.outcome == "unchanged" and change.operation in ("delete", "mark")
        if chosen.outcome not in ("applied", "replayed") and not is_again:
            return
        try:
            route = await self.resolver.route(path)
            is_misplaced = not head.deleted and head.origin != route.origin_for(path, head.origin)
            if is_misplaced:  # the bucket's origin has changed, and its transfer may have passed this path
                await self.assigner.assign(path)
        except AmberioError as error:
            raise OutcomeUnknown(f"{path!r} is written, but perhaps not queued for its origin: {error}") from error
        if route.target is None or route.target.mode_of(path) != "write_through":
            return
        known = ChosenHead(head, chosen.ballot, chosen.event, began_s)
        shipment = (
            self._shipper.through(path, known) if head.origin == route.target.id else self._shipper.ship_in_order(path)
        )
        version = chosen.result.applied.version if chosen.result.applied else named_version(change)
        await self._await_shipment(path, head, self._with_version(path, head, version, shipment))

    async def through_again(self, path: str, head: Head, applied: Applied) -> None:
        """Wait until the origin has a write that a client has retried, if the path is in write-through mode.

        `applied` is the entry for that write in `head`, which has just been read. Raises the errors of `through`.
        """
        tier = (await self.resolver.route(path)).target
        if tier is not None and tier.mode_of(path) == "write_through":
            again = self._with_version(path, head, applied.version, self._shipper.ship_in_order(path))
            await self._await_shipment(path, head, again)

    async def _with_version(self, path: str, head: Head, version: int, shipment: Coroutine[None, None, object]) -> None:
        """Ship a head, and then the version that a write has made, amended or removed."""
        await shipment
        if has_history(head) or head.deleted or version != NULL_VERSION:
            await self._shipper.ship_in_order(version_path(path, version), trusts_record=True)

    def may_have_origin(self, path: str) -> bool:
        """Return whether writes to a path are shipped to an origin, as of the last time that it was resolved."""
        return (tier := self.resolver.latest(path)) is not None and tier.mode_of(path) != "none"

    async def queue_versions(self, path: str, head: Head) -> None:
        """Write all versions of a chosen head to their own registers, which queues them for the path's origin.

        Does nothing if the path is not shipped. Raises the errors of `Flusher.flush_all`.
        """
        if is_flushed(head) or head.is_imported:
            return
        if (await self.resolver.route(path)).origin_for(path, head.origin):
            await self._shipper.order.flush_all(path, head)

    async def replace_body(self, path: str, head: Head) -> None:
        """Send the body of a version's register again, to replace a damaged copy at the origin.

        Raises OriginError, and the errors of reading the body.
        """
        await self._shipper.records.send_body(await self.resolver.holding(path, head), path, head)

    async def _await_shipment(self, path: str, head: Head, shipment: Coroutine[None, None, object]) -> None:
        shipping = asyncio.get_running_loop().create_task(shipment)
        self._waiting.add(shipping)
        shipping.add_done_callback(self._ended)
        try:
            await self._until_done(path, shipping, is_deletion=head.deleted)
            self.refusals.shipped(path)
            await self._hold_fence(path)
        except (AmberioError, TimeoutError) as error:  # of any kind: the write is chosen
            if isinstance(error, ChecksumMismatch):  # an amended head needs its evicted body
                with suppress(NoQuorum, OriginUnavailable, OriginThrottled, OriginRefused, ReplacedMeanwhile):
                    await self.conflicts.report(path, head)
            if isinstance(error, NotShipped):
                raise
            if isinstance(error, OriginConflict):
                await self._is_refused(path, head.generation, error)
                raise OriginConflict(f"{path!r} is written here, but {error}; an operator must choose") from error
            if isinstance(error, OriginRefused) and await self._is_refused(path, head.generation, error):
                raise NotShipped(
                    f"{path!r} is written, but the origin refuses this particular object: {error}"
                ) from error
            reason = str(error) or f"it did not answer within {THROUGH_S:g} s"
            raise OutcomeUnknown(
                f"{path!r} is written, but not yet in the origin: {reason}; it is shipped as soon as possible: "
                "repeat the request (in the native API, with the same x-amberio-write-id)"
            ) from error

    async def _hold_fence(self, path: str) -> None:
        if (tier := (await self.resolver.route(path)).target) is not None:
            needed_s = tier.fence.trace.now_s()
            await tier.hold_fence()
            tier.fence.trace.use_lease(AcknowledgeWrite, needed_s)

    async def _until_done(self, path: str, shipping: asyncio.Task[object], *, is_deletion: bool) -> None:
        """Wait for a shipment and raise its error, or raise TimeoutError after THROUGH_S without progress.

        The shipment continues if its client disconnects or times out. The progress of the writes that a deletion waits
        for does not count, because nothing keeps its client waiting.
        """
        async with asyncio.timeout(THROUGH_S) as deadline:
            while not shipping.done():
                tier = self.resolver.latest(path)
                is_moving = tier is not None and tier.monitor.link.uploads.is_sending_bulk
                is_moving &= not (is_deletion and self._barriers.is_waiting(path))
                if is_moving or path in map(object_of, self._shipper.staging):
                    deadline.reschedule(asyncio.get_running_loop().time() + THROUGH_S)
                await asyncio.wait([shipping], timeout=HEARTBEAT_S)
        shipping.result()

    async def _is_refused(self, path: str, generation: int, error: AmberioError) -> bool:
        """Return whether the origin keeps refusing this object while it takes others. If so, quarantine the object."""
        try:
            return await self.refusals.refused(path, generation, error) and self.refusals.is_lasting(path, error)
        except AmberioError:
            return False

    def _ended(self, task: asyncio.Task[object]) -> None:
        self._waiting.discard(task)
        if not task.cancelled():
            task.exception()  # mark it as retrieved: the caller got it, and the write-back scheduler retries

    async def ship_now(self, path: str) -> tuple[int, str]:
        """Ship a path's head now, in any exclusive mode. Return its generation and its key at the origin.

        Raises NoSuchRoute if the path has no exclusive origin, NeverWritten if it has no head, and otherwise the errors
        of `Shipper.ship`.
        """
        if (tier := (await self.writer.writable_route(path)).target) is None:
            raise NoSuchRoute(f"{path[:200]!r} has no exclusive origin; see docs/operate/origins.md")
        await self.lookup.head(path)
        await self.assigner.assign(path, on_demand=True)
        shipped = await self.refusals.retry(path)
        return shipped.generation, tier.key_of(path)

    async def await_other_node(self, path: str, head: Head) -> None:
        """Wait while another node is about to ship a large head. Call this before shipping it on demand."""
        await self._lanes.scheduler_of(path).await_other_node(path, head)

    async def is_held(self, path: str, head: Head) -> bool:
        """Return whether the origin now holds this head, judging by its object's metadata. Raises OriginError."""
        return bool(head.origin) and await self._shipper.is_held(path, head)

    async def verify(self, path: str, generation: int) -> bool:
        """Read the origin's copy of a generation, and return True if it is intact or False if the path has changed.

        Raises ChecksumMismatch if the copy is missing or damaged. See `Restorer.verify`.
        """
        return await self.restorer.verify(path, generation)

    async def has_amended_body(self, path: str) -> bool:
        """Return whether a path's last write changed only attributes, and the origin has all parts of its body intact.

        Raises OriginError or NoQuorum if that is unknown.
        """
        head = await self.lookup.head(path)
        if head is None or has_history(head) or not self._settings.is_cache(head.origin):
            return False
        if (source := self.source(path, head)) is None or head.recent[-1].is_put:
            return False
        try:
            for ref in head.parts:
                await source(ref)
        except (NotAtOrigin, OriginCorrupted):
            return False
        return True

    async def envelope(self, path: str) -> str:
        """Return the encryption envelope of the origin's copy of a path, or "" if there is no encrypted copy.

        Raises OriginError if a request fails.
        """
        tier = (await self.resolver.route(path)).target
        if tier is None or not tier.can_hold(path):
            return ""
        key = tier.key_of(path)
        try:
            if is_version(path):
                return attribute((await tier.read_record(key))[1].attributes, ENVELOPE)
            found = await labels.imported(tier.origin_bucket, key, await tier.origin_bucket.head(key))
        except NotAtOrigin:
            return ""
        return attribute(found.attributes, ENVELOPE)

    @property
    def evicts(self) -> bool:
        """Whether `archive.evict` is set, which allows evicting the bodies that the default origin has."""
        return self._settings.evict

    async def restore_own_import(self, path: str) -> bool:
        """Copy an imported object to the disks and return True, or return False if it may be another writer's.

        Raises the errors of `Restorer.restore`, except ForeignObject.
        """
        if (tier := (await self.writer.writable_route(path)).target) and tier.ships_imports(path):
            with suppress(ForeignObject):
                await self.restorer.restore(path)
                return True
        return False

    def evict_transitioned(self) -> None:
        """Make the next eviction pass remove this node's parts of objects that lifecycle rules have transitioned.

        Only bodies that their origin safely has are evicted.
        """
        self.limit.parts.evicts_transitioned = True
        if self.resolver.attached:
            self.limit.begin()

    async def drop(self, prefix: str, with_bodies: bool) -> int:
        """Evict cached bodies below a path prefix, or forget the results of lookups there. Return the bytes freed.

        If `with_bodies` is true, the unpinned bodies that the origin safely has are evicted. Otherwise imported heads
        and known absences are forgotten, so that they are looked up again, and the result is 0. Raises AmberioError if
        the registers cannot be read or written.
        """
        if with_bodies:
            return await self.limit.evict_below(prefix)
        self.lookup.forget_missing(prefix)
        await self.limit.forget_imports(prefix)
        return 0

    async def look_up(self, path: str) -> float:
        """Look a path up for another node, and return the seconds for which it counts as missing, or 0 if it is not.

        See `Lookup.with_first_pages`.
        """
        return await self.lookup.with_first_pages(path)

    async def usage_of(self, bucket: str) -> int:
        """Return the size of a bucket's bodies that this node stores as their replica; see `ReplicaUsage.of`."""
        return await self.limit.usage.of(bucket)

    async def index(self, prefix: str, after: str | None, limit: int) -> IndexPage:
        """Return this node's shipping state for up to `limit` paths with a prefix, beginning after `after`."""
        rows, is_complete = await self._queries.scan_available(prefix, after, limit)
        found = []
        for path, register in rows.registers:
            head = register.head
            if head is None or path.startswith(SYSTEM_START):
                continue
            if head.is_indexed and (own := (await self._registers.read(version_path(path, head.version))).head):
                head = replace(head, parts=own.parts)
            digests = [ref.digest for ref in head.parts]
            missing = await self._parts.missing(self._locate(path)[0], digests) if digests else ()
            here = frozenset(digests) - frozenset(missing)
            tier = await self.resolver.find(path, head) or self.resolver.latest(path)
            target = "" if tier is None else tier.key_of(path)
            found.append(OriginRecord(path, head, register.archived, register.is_finalized, target, here))
        next_after = _cursor_after(rows.registers[-1][0]) if rows.has_more and rows.registers else None
        return IndexPage(found, next_after, is_complete)

    def lag(self) -> Lag:
        """Return a summary of this node's unshipped writes, and of the health of its exclusive origins."""
        return Lag(
            pending=self._backlog.registers,
            pending_bytes=self._backlog.size_bytes,
            oldest_s=max(lane.oldest_s for lane in self._lanes.schedulers()),
            quarantined=self._backlog.quarantined,
            shipping_failures=self._lanes.total(lambda lane: lane.failures),
            circuit="open" if self.resolver.is_any_silent() else "closed",
            trouble=next(filter(None, (tier.trouble for tier in self.resolver.tiers())), None),
            mode=self.resolver.default.origin.mode if self.resolver.default else "none",
            discovery=self.discovery.state,
        )

    def backlog_of(self, bucket: str) -> tuple[int, int]:
        """Return the `share_bytes` and `begun_bytes` of a `Flow` for a bucket's own origin, or for ALL_BUCKETS."""
        prefix = "" if bucket == ALL_BUCKETS else f"{bucket}/"
        if prefix and bucket not in self.resolver.attached:
            return 0, 0
        lane_of, running = self._lanes.scheduler_of, self.running.traffic
        begun_bytes = sum(its.sent_bytes for path, its in running.items() if lane_of(path) is lane_of(prefix))
        return -(-self._lanes.pending(prefix)[1] // len(self._locate(prefix)[1].nodes)), begun_bytes

    async def lag_of(self, bucket: str) -> OriginLag | None:
        """Return this node's unshipped writes and the fence's state for a bucket's own exclusive origin.

        ALL_BUCKETS names the default origin. Returns None for a bucket without an exclusive origin of its own. Raises
        NoQuorum if the bucket cannot be read.
        """
        prefix = "" if bucket == ALL_BUCKETS else f"{bucket}/"
        tier = (await self.resolver.route(prefix)).target
        if prefix and bucket not in self.resolver.attached:
            return None
        quarantined: dict[str, str] = {}
        for start in (VERSIONS_START + prefix, prefix) if self._backlog.quarantined else ():
            named = await self.refusals.named(start, NAMED_MAX)
            own = ((path, why) for path, why in named if prefix or self.resolver.latest(path) is tier)
            quarantined |= {object_of(path): why.reason for path, why in own if path.startswith(start)}
        lag = OriginLag(*self._lanes.pending(prefix), self._lanes.scheduler_of(prefix).oldest_s, quarantined)
        if tier is None:
            return lag
        throttled = tier.fence.read_failure or self.limit.why_throttled(tier.id)
        held_back = self._barriers.held_back(bucket if prefix else None)
        held_back = {path: count for path, count in held_back.items() if self.resolver.latest(path) is tier}
        lag = replace(lag, dirty_bytes=self.limit.dirty_bytes(tier.id), throttled=throttled, held_back=held_back)
        tier.fence.inspect()
        with suppress(Fenced):
            await tier.fence.check(renews=not tier.monitor.has_failed)
        return replace(lag, fenced=tier.fence.refusal or None, is_fence_unchecked=tier.fence.is_unchecked)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of shipping, fetching and eviction, if the node uses any exclusive origin."""
        if not self.resolver.tiers():
            return
        lag = self.lag()
        yield metrics.SHIPPING_UP.of(float(lag.trouble is None))
        yield metrics.UNSHIPPED.of(lag.pending)
        yield metrics.UNSHIPPED_BYTES.of(lag.pending_bytes)
        yield metrics.UNSHIPPED_OLDEST_SECONDS.of(lag.oldest_s)
        yield metrics.QUARANTINED.of(lag.quarantined)
        yield metrics.SHIPPED.of(self._totals.objects)
        yield metrics.SHIPPED_BYTES.of(self._totals.size_bytes)
        yield metrics.SHIPPING_FAILURES.of(lag.shipping_failures)
        yield metrics.FINALIZED.of(self._lanes.total(lambda lane: lane.finalized))
        yield metrics.INVALIDATED.of(self._lanes.total(lambda lane: lane.invalidated))
        for each in (self._fetcher, self.limit):
            yield from each.collect()


def _cursor_after(path: str) -> str:
    """Return the cursor with which `Tiering.index` continues after a path.

    A system path may be too long for a client's cursor. The index shows no system paths, so it skips all of them.
    """
    return SYSTEM_START + "\U0010ffff" if path.startswith(SYSTEM_START) else path
