"""Brings a page of objects to where their bucket's origin says they belong: ships, moves, fetches or leaves them.

Each step can be repeated, by any node, while clients write. A write that a pass misses assigns its own head
(`Tiering.through`). impl/services/buckets/transfers.py runs the passes, and records their progress.
"""

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from impl.config.tiers import DEFAULT_START
from impl.errors import (
    AmberioError,
    ArchiveThrottled,
    ArchiveUnavailable,
    ChecksumMismatch,
    NeverWritten,
    NoQuorum,
    OriginConflict,
    Overloaded,
)
from impl.model import NULL_VERSION, WHOLE_OBJECT, Head
from impl.node.cache.resolver import Route
from impl.node.cache.tiering import Tiering
from impl.node.context import NodeContext
from impl.node.coordinator import locks
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import Reader
from impl.node.interface import ObjectNode
from impl.node.replica.records import OriginRecords
from impl.protocol.change import Change, Condition
from impl.protocol.retention import NO_LOCK, Clearance, lock_of

ATTEMPTS_MAX: Final = 10
_OF_ALL: Final = (NoQuorum, ArchiveUnavailable, ArchiveThrottled)


class Step(msgspec.Struct, frozen=True):
    """The objects of a page that are in place, and their bytes; why other paths are not; and where to continue."""

    objects: int
    size_bytes: int
    failed: dict[str, str]
    next_after: str | None


class Transferrer:
    """The steps of transfers and flushes on one node."""

    def __init__(
        self,
        context: NodeContext,
        tiering: Tiering,
        node: ObjectNode,
        reader: Reader,
        lister: Lister,
        coordinator: Coordinator,
    ) -> None:
        self._context = context
        self._reader = reader
        self._lister = lister
        self._coordinator = coordinator
        self._tiering = tiering
        self.resolver = tiering.resolver
        self._node = node
        self._records = OriginRecords(context, "t")

    async def has_registers(self, bucket: str) -> bool:
        """Whether a bucket has an object or a tombstone in the cluster. Raises NoQuorum."""
        return bool((await self._lister.page(f"{bucket}/", 1, None, include_deleted=True)).items)

    async def is_in_default_origin(self, bucket: str) -> bool:
        """Whether lookups in the default origin would find objects of this bucket. Raises ArchiveError."""
        if (tier := self.resolver.default) is None or not self._context.settings.init_scan.enabled:
            return False
        return bool((await tier.archive.list(tier.key_of(f"{bucket}/"), None, 1)).objects)

    async def step(self, bucket: str, after: str | None, *, is_flush: bool = False) -> Step:
        """Transfer the next paths of a bucket, or for "" those of the default origin. A flush only ships them.

        Raises the errors that concern all paths: NoQuorum, ArchiveUnavailable, ArchiveThrottled.
        """
        settings, prefix = self._context.settings, bucket and f"{bucket}/"
        rows, page = settings.advanced.job_page_rows, None
        if not is_flush and (await self.resolver.route(prefix)).former is not None:
            page = await self._tiering.overlay.page(prefix, rows, after, True, False, is_abridged=True)
        page = page or await self._lister.page(prefix, rows, after, include_deleted=True)
        items = [(path, head) for path, head in page.items if bucket or await self._is_misplaced(path, head)]
        work, failed = self._flush if is_flush else self._transfer, {}
        for first in range(0, len(items), settings.archive.ship_concurrency):
            paths = [path for path, _ in items[first : first + settings.archive.ship_concurrency]]
            for path, error in zip(paths, await asyncio.gather(*map(work, paths), return_exceptions=True), strict=True):
                if isinstance(error, AmberioError) and not isinstance(error, _OF_ALL):
                    failed[path] = str(error)
                elif error is not None:
                    raise error
        sizes = [head.size_bytes for path, head in items if not head.deleted and path not in failed]
        return Step(len(sizes), sum(sizes), failed, page.next_after)

    async def _is_misplaced(self, path: str, head: Head) -> bool:
        route = await self.resolver.route(path)
        is_default = route.target is self.resolver.default and not route.transfer and not self._node.is_logged(path)
        return (
            is_default and not (head.deleted or head.is_imported) and head.origin != route.origin_for(path, head.origin)
        )

    async def _flush(self, path: str) -> None:
        if (head := await self._reader.head(path)) is None:
            return
        route = await self.resolver.route(path)
        if route.target and route.target.bucket and head.origin != route.target.id:
            await self._tiering.assigner.assign(path)
            head = await self._reader.head(path) or head
        await self._ship(path, head)
        why = (await self._context.store.registers.read(path)).quarantined
        if why is not None and why.is_conflict and not await self._tiering.is_held(path, head):  # a read has found it
            raise OriginConflict(why.reason)

    async def _transfer(self, path: str) -> None:
        for _ in range(ATTEMPTS_MAX):
            if (head := await self._tiering.lookup.head(path)) is None:
                return
            route = await self.resolver.route(path)
            if head.deleted or head.origin == route.origin_for(path, head.origin):
                await self._ship(path, head)
                if head.origin and not head.is_imported:
                    await self._tiering.verify(path, head.generation)
                return
            await self._relocate(path, head, route)
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def _relocate(self, path: str, head: Head, route: Route) -> None:
        """Versions and locks exist only here, so an object that has any is not left to the origin."""
        is_own = bool(head.origin) and not head.origin.startswith(DEFAULT_START)
        if route.former is not None and route.transfer != "move" and head.origin == route.former.id:
            await self._ship(path, head)  # a detached origin has all that was written before
            is_plain = head.version_ids == (NULL_VERSION,) and lock_of(head.attributes) is NO_LOCK
            if route.transfer == "leave" and is_plain and await self._is_safe_there(path, head):
                return await self._remove(path, head)
        is_abandoned = route.transfer == "abandon" and is_own
        if head.is_imported and is_abandoned:
            return await self._remove(path, head)
        try:
            with suppress(NeverWritten):  # it was deleted meanwhile
                await (self._node.restore if head.is_imported else self._tiering.assigner.assign)(path)
        except ChecksumMismatch:
            if not is_abandoned or head.version != NULL_VERSION:
                raise
            await self._remove(path, head)
        return None

    async def _is_safe_there(self, path: str, head: Head) -> bool:
        """Raises Overloaded while a late request could still replace the object with an older one (spec: Evict)."""
        if head.is_imported:
            return True
        if not await self._records.is_finalized(path, head.generation):
            raise Overloaded("it is shipped, and leaves the cluster once archive.request_lifetime_s has passed")
        return await self._tiering.is_held(path, head)

    async def _ship(self, path: str, head: Head) -> None:
        if head.origin and (await self._context.store.registers.read(path)).archived < head.generation:
            with suppress(NeverWritten):  # its tombstone was collected meanwhile
                await self._tiering.refusals.retry(path)

    async def _remove(self, path: str, head: Head) -> None:
        """Delete an object from the cluster alone, unless it has been written since. Raises Locked."""
        change = Change(
            operation="delete",
            write_id=self._context.random.token(),
            condition=Condition("generation_is", generation=head.generation),
            updated_at_ms=self._context.clock.now_ms(),
            version=WHOLE_OBJECT,
            clearance=Clearance(self._node.quorum_time().earliest_ms),
            reassigns=head.generation,
        )
        if (result := (await self._coordinator.run(path, change)).result).is_forbidden:
            raise locks.refusal(path, change, result.lock)
