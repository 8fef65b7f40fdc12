"""Divides `cache.size_bytes` among what a node keeps of objects at origins, and holds writes back when it is full.

An object of an exclusive bucket is written to its replicas, and stays there while there is space. Once it is clean, it
can be evicted: its parts by `parts.py`, an inline body and the register by `rows.py`. After that it is read through the
page cache, which keeps one copy in the cluster, and so gets all that the others do not use.

Pins hold their own copies in the page cache (impl/origin/pins), so only the rest of the limit is divided here. The
registers' shares of it are fixed. Parts give way as the page cache grows.

Bytes that cannot be evicted yet are *dirty*. Each origin, and each account that owns buckets with origins, may fill a
fair share of the limit with them (impl/base/shares.py). Beyond that share, only its own writes are refused.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import Overloaded
from impl.base.model import PART_BYTES, VERSIONS_START, Register, object_of, replicated
from impl.base.shares import SHARE, Shares
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.origin.cache.disk.store import CacheStore
from impl.origin.exclusive.eviction.confirmation import Confirmation
from impl.origin.exclusive.eviction.parts import BACKOFF_FACTOR, BACKOFF_S_MAX, LOW_MARK, PartEvictor
from impl.origin.exclusive.eviction.rows import PAGE_PAUSE_S, Kind, RowEvictor
from impl.origin.exclusive.eviction.usage import ReplicaUsage
from impl.origin.exclusive.resolver import Resolver
from impl.storage.footprint import Dirty, Footprint

INLINE_SHARE: Final = 0.25
METADATA_SHARE: Final = 0.125
PARTS_SHARE_MIN: Final = 0.25
PAGES_SHARE_MIN: Final = 0.1
"""The fraction of the cache's limit by which the page cache can always grow."""
FULL_BYTES_MIN: Final = PART_BYTES
"""The space that writes may use even if the cache's limit is lower."""
EVERY_S: Final = 1.0
WRITE_WAIT_S: Final = 2.0
"""The maximum time for which a write waits for eviction to catch up."""
RECOUNT_FACTOR: Final = 100
"""The interval between counts of the cache's usage while it stays too high, as a multiple of a count's duration."""


class CacheLimit(Job):
    """The job that keeps a node within `cache.size_bytes`, by evicting shipped objects and holding back writes.

    Its task is idle until a cached object is used.
    """

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        confirmation: Confirmation,
        rows: RowEvictor,
        lister: Lister,
        pages: CacheStore,
    ) -> None:
        self._context = context
        self._clock = context.clock
        self._resolver = resolver
        self._pages = pages
        self._rows = rows
        self.parts = PartEvictor(
            context,
            lister,
            bounds=self._bounds_of_parts,
            confirm=confirmation.confirm,
            may_evict=confirmation.may_evict,
        )
        self.usage = ReplicaUsage(context)
        self._footprint = Footprint(context.settings.shipping.is_cache, self._changed)
        self.begin = self._footprint.is_needed.set
        context.store.registers.follow(self._footprint.change)
        if context.settings.shipping.evict:
            self.begin()
        self._count_again_s: float | None = None
        self._paused_until_s: dict[Kind, float] = {"bodies": 0.0, "registers": 0.0}
        self._is_behind = asyncio.Event()
        self._has_passed = asyncio.Event()
        self._is_stuck = False
        self.tasks = (BackgroundTask("evicting", self.run_pass, self._until_due, waits_first=True),)

    def dirty_bytes(self, origin_id: str) -> dict[str, int]:
        """Return the bytes of an origin's objects that this node cannot evict yet, by `Dirty.reason`."""
        by_reason = Counter[str]()
        for kind, size_bytes in self._dirty():
            if kind.origin == origin_id:
                by_reason[kind.reason] += size_bytes
        return dict(sorted(by_reason.items()))

    def why_throttled(self, origin_id: str) -> str | None:
        """Return why writes for an origin are refused, or None if its unevictable bytes are within its share."""
        if not self._is_full(self._dirty_shares(), origin_id):
            return None
        pinned = self._pages.pins.taken_bytes()
        sizes = ", ".join(f"{size_bytes} {reason}" for reason, size_bytes in self.dirty_bytes(origin_id).items())
        return (
            f"bytes that cannot be evicted yet ({sizes}) fill this origin's share of cache.size_bytes, "
            f"which is {self._pages.limit_bytes}" + (f", of which pins take {pinned}" if pinned else "")
        )

    async def admit_write(self, origin_id: str) -> None:
        """Delay a write for up to WRITE_WAIT_S if the cache is over its limit and eviction can catch up.

        Raises Overloaded while bytes that cannot be evicted yet fill this origin's share of the cache.
        """
        if reason := self.why_throttled(origin_id):
            raise Overloaded(f"{reason}; nothing was written; try again later")
        with suppress(TimeoutError):
            async with asyncio.timeout(WRITE_WAIT_S):
                while self._is_over() and not self._is_stuck:
                    self._is_behind.set()
                    await self._has_passed.wait()

    async def evict_below(self, prefix: str) -> int:
        """Evict the unpinned bodies below a path prefix that their origin safely has, and return the bytes freed.

        Raises AmberioError if the bucket or this node's registers cannot be read.
        """

        def select(path: str) -> bool:
            return object_of(path).startswith(prefix) and not self._resolver.is_pinned(path)

        await self._resolver.route(prefix)  # for its latest pins
        before_bytes = self._evicted_bytes
        for start in (prefix, VERSIONS_START + prefix):
            await self._rows.evict_below(start, lambda path: select(path) and self._is_first(path))
        while await self.parts.evict_selected(lambda path, _: select(path)):
            pass
        return self._evicted_bytes - before_bytes

    async def forget_imports(self, prefix: str) -> None:
        """Evict the imported heads below a path prefix, so that their objects are looked up at the origin again.

        Objects that were changed in the cluster are kept. Raises Overloaded while the bucket's objects are being
        transferred, and another AmberioError if an eviction fails.
        """
        if (await self._resolver.route(prefix)).transfer:
            raise Overloaded("the bucket's objects are being transferred; try again when that has ended")
        await self._rows.forget_imports(prefix, self._is_first)  # all nodes do this at once
        await self._rows.forget_imports(prefix, lambda path: True)

    async def run_pass(self) -> None:
        """Evict inline bodies, registers and parts where each exceed their share of the cache's limit.

        Raises InternalError if the node's storage cannot be read.
        """
        before = self._evicted_bytes, self._rows.evicted["registers"]
        try:
            await self._count_if_due()
            await self._reserve()
            await self._evict_rows("bodies", INLINE_SHARE * self._limit_bytes)
            least_bytes = self._context.settings.advanced.cache_metadata_bytes_min
            await self._evict_rows("registers", max(METADATA_SHARE * self._limit_bytes, least_bytes))
            await self.parts.run_pass_if_due()
        finally:
            self._is_stuck = self._is_over() and before == (self._evicted_bytes, self._rows.evicted["registers"])
            self._context.parts.uses.is_short_of_space = self._is_stuck and self._parts_bytes > self._full_bytes
            self._is_behind.clear()
            self._has_passed.set()
            self._has_passed = asyncio.Event()

    def collect(self) -> Iterator[Metric]:
        yield from self.parts.collect()
        yield metrics.EVICTED_BYTES.of(self._evicted_bytes)
        yield metrics.EVICTED_REGISTERS.of(self._rows.evicted["registers"])
        yield metrics.DIRTY_BYTES.of(sum(size_bytes for _, size_bytes in self._dirty()))

    @property
    def _limit_bytes(self) -> int:
        """The part of `cache.size_bytes` that pins neither hold nor have reserved."""
        return max(self._pages.limit_bytes - self._pages.pins.taken_bytes(), 0)

    @property
    def _full_bytes(self) -> int:
        return max(self._limit_bytes, FULL_BYTES_MIN)

    @property
    def _evicted_bytes(self) -> int:
        return self.parts.evicted_bytes + self._rows.evicted_bytes

    @property
    def _rows_bytes(self) -> int:
        return self._footprint.totals.inline_bytes + self._footprint.totals.metadata_bytes

    @property
    def _parts_bytes(self) -> int:
        """The size of the parts that count towards the limit. If the default origin is a cache, all parts count."""
        other_bytes = 0 if self._context.settings.shipping.evict else self._footprint.totals.other_part_bytes
        return max(self._context.parts.used_bytes - other_bytes, 0)

    def _dirty(self) -> Iterator[tuple[Dirty, int]]:
        tiers = {tier.id: tier for tier in self._resolver.tiers()}
        for kind, size_bytes in self._footprint.totals.dirty_bytes.items():
            tier, operations = tiers.get(kind.origin), kind.unless_checked
            if size_bytes > 0 and (operations is None or (tier and not tier.checks_conditions(set(operations)))):
                yield kind, size_bytes

    def _dirty_shares(self) -> Shares:
        shares = Shares()
        for kind, size_bytes in self._dirty():
            shares.add(self._resolver.holder_of(kind.origin), size_bytes)
        return shares

    def _is_full(self, shares: Shares, origin_id: str) -> bool:
        dirty_bytes_max = max(self._limit_bytes, FULL_BYTES_MIN / SHARE**2)  # for a lone origin's share
        return not shares.may_take(self._resolver.holder_of(origin_id), dirty_bytes_max)

    def _is_over(self) -> bool:
        return self._rows_bytes > self._full_bytes / 2 or self._rows_bytes + self._parts_bytes > self._full_bytes

    def _bounds_of_parts(self) -> tuple[int, int]:
        pages = self._pages
        pages_bytes = max(pages.used_bytes - pages.copies_bytes - sum(pages.pins.held_bytes.values()), 0)
        left_bytes = (1 - PAGES_SHARE_MIN) * self._limit_bytes - pages_bytes - self._rows_bytes
        return self._parts_bytes, int(max(left_bytes, PARTS_SHARE_MIN * self._limit_bytes))

    async def _reserve(self) -> None:
        """Reserve the space that registers and parts use, and shrink the page cache to the rest of the limit."""
        most_bytes = int((1 - PAGES_SHARE_MIN) * self._limit_bytes)
        self._pages.reserved_bytes = min(self._rows_bytes + self._parts_bytes, most_bytes)
        self._pages.dirty_bytes = sum(size_bytes for _, size_bytes in self._dirty())
        if self._pages.used_bytes > self._pages.limit_bytes - self._pages.reserved_bytes:
            await self._pages.put({})

    async def _evict_rows(self, kind: Kind, share_bytes: float) -> None:
        def is_within(mark: float = LOW_MARK) -> bool:
            totals = self._footprint.totals
            return (totals.inline_bytes if kind == "bodies" else totals.metadata_bytes) <= mark * share_bytes

        began_s, evicted = self._clock.monotonic_s(), self._rows.evicted[kind]
        if is_within(1.0) or began_s < self._paused_until_s[kind]:
            return
        # Replicas fill up together, so each begins with its own share of the paths.
        await self._rows.evict(kind, is_within, self._is_first)
        if evicted == self._rows.evicted[kind]:
            await self._rows.evict(kind, is_within, lambda path: True)
        if evicted == self._rows.evicted[kind]:
            took_s = self._clock.monotonic_s() - began_s
            self._paused_until_s[kind] = began_s + min(BACKOFF_FACTOR * took_s, BACKOFF_S_MAX)

    async def _count_if_due(self) -> None:
        began_s = self._clock.monotonic_s()
        shares = self._dirty_shares()
        is_too_high = self._is_stuck or any(self._is_full(shares, tier.id) for tier in self._resolver.tiers())
        if self._count_again_s is not None and (began_s < self._count_again_s or not is_too_high):
            return
        queries, rows = self._context.store.queries, self._context.settings.advanced.scan_page_rows
        after: str | None = ""
        while after is not None:
            page = await queries.footprint_page(after, rows)
            self._footprint.count(after, ((row.path, row.register) for row in page.intact), page.next_after)
            after = page.next_after
            await self._clock.sleep(PAGE_PAUSE_S)
        self._count_again_s = began_s + RECOUNT_FACTOR * (self._clock.monotonic_s() - began_s)

    async def _until_due(self) -> None:
        await self._footprint.is_needed.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(EVERY_S):
                await self._is_behind.wait()

    def _changed(self, path: str, before: Register, after: Register) -> None:
        self._rows.changed(path, after)
        if (head := before.head) is not None and (head.kept or (head.parts and before.generation != after.generation)):
            named = {ref for body in after.head.bodies for ref in body.parts} if after.head else set()
            slot = self._context.topology.locate(path)[0]
            had = (ref for each in (*head.kept, head) for ref in replicated(each.parts))
            gone = [(slot, ref.digest) for ref in had if ref not in named]
            self._context.parts.uses.replaced(gone, self._clock.monotonic_s())

    def _is_first(self, path: str) -> bool:
        topology = self._context.topology
        return self._context.liveness.first_live(topology.locate(path)[1].nodes) == topology.node_id
