"""Brings a page of objects to where their bucket's origin says they belong: ships, moves, fetches or leaves them.

Each step can be repeated, by any node, while clients write. A write that a pass misses assigns its own head
(`Tiering.through`). impl/services/buckets/transfers.py runs the passes, and records their progress.

A pass begins with the objects, which queues their versions, and goes on with the registers of those. That of a detach
ends with what the default origin has kept of the bucket (stale_copies.py).
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

import msgspec

from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    NeverWritten,
    NoQuorum,
    OriginConflict,
    OriginThrottled,
    OriginUnavailable,
    Overloaded,
)
from impl.base.model import NULL_VERSION, VERSIONS_START, WHOLE_OBJECT, Head, is_version, object_of, version_id_of
from impl.config.tiers import DEFAULT_START
from impl.node.context import NodeContext
from impl.node.coordinator import locks
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import Reader
from impl.node.replica.records import OriginRecords
from impl.node.versions.reading import versions_of
from impl.origin.definition.interface import TieredNode
from impl.origin.exclusive.reading.overlay import unaddressable_paths
from impl.origin.exclusive.resolver import Route
from impl.origin.exclusive.shipping.order.barriers import BehindQuarantine, HeldBack
from impl.origin.exclusive.tiering import Tiering
from impl.origin.exclusive.transfer.stale_copies import StaleCopies, remove_placeholder
from impl.protocol.operations import NO_CONDITION, Condition, Delete
from impl.protocol.origin_fields import OriginTerms
from impl.protocol.retention import NO_LOCK, Clearance, lock_of

ATTEMPTS_MAX: Final = 10
STALE_OBJECTS: Final = "/stale/objects "
"""The prefix of the positions of `stale_step` among objects. A token of the default origin's list follows it."""
STALE_RECORDS: Final = "/stale/records "
"""The prefix of the positions of `stale_step` among records. A token of the default origin's list follows it."""
_UNADDRESSABLE: Final = (
    "it cannot be fetched, because the origin could take a key with '.', '..', '//' or '\\' for another; rename or "
    "delete it there, or run `amberio origin detach --objects abandon` to leave behind all that is not fetched"
)
_OF_ALL: Final = (NoQuorum, OriginUnavailable, OriginThrottled)


class TransferStep(msgspec.Struct, frozen=True):
    """The result of transferring or shipping one page of a bucket's paths.

    Attributes:
        objects: The number of objects that are now where they belong.
        size_bytes: The total size of those objects.
        failed: The error message for each path that has failed.
        next_after: The position from which the next step continues, or None at the end.
    """

    objects: int
    size_bytes: int
    failed: dict[str, str]
    next_after: str | None


class Transferrer:
    """The component that ships, moves or fetches a bucket's objects, a page at a time, when its origin changes.

    It also executes flushes, which ship all pending writes.
    """

    def __init__(
        self,
        context: NodeContext,
        tiering: Tiering,
        node: TieredNode,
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
        """Return whether the cluster has any object or tombstone in a bucket. Raises NoQuorum."""
        return bool((await self._lister.page(f"{bucket}/", 1, None, include_deleted=True)).items)

    async def is_in_default_origin(self, bucket: str) -> bool:
        """Return whether lookups at the default origin would find any object of a bucket. Raises OriginError."""
        if (tier := self.resolver.default_route.lookup) is None:
            return False
        return not await self._tiering.overlay.confirm_empty(tier, f"{bucket}/")

    async def why_late(self) -> str | None:
        """Return why a late request may still undo a shipment, or None if none can."""
        return await self._tiering.running.why_late()

    async def step(self, bucket: str, after: str | None, *, is_flush: bool = False) -> TransferStep:
        """Bring the next page of a bucket's paths to where its origin's record says that they belong.

        Failures of single paths are reported in the result.

        Args:
            bucket: The bucket, or "" for the paths of the default origin.
            after: The `next_after` of the previous step, or None to begin.
            is_flush: Whether to only ship the paths.

        Raises:
            NoQuorum, OriginUnavailable, OriginThrottled: A failure concerns all paths.
            Overloaded: A path cannot be flushed now, or a late request could still undo its shipment, so the client
                must repeat the step. A transfer instead returns to such a path in its next pass.
        """
        settings, prefix = self._context.settings, bucket and f"{bucket}/"
        rows, page = settings.advanced.job_page_rows, None
        if after is not None and is_version(after):
            prefix = VERSIONS_START + prefix
        elif not is_flush and (route := await self.resolver.route(prefix)).former is not None:
            for tier in route.sources:
                await self._tiering.lookup.importer.await_all(tier)
            page = await self._tiering.overlay.page(prefix, rows, after, True, False, is_abridged=True)
        page = page or await self._lister.page(prefix, rows, after, include_deleted=True)
        items = [(path, head) for path, head in page.items if await self._is_due(bucket, path, head, is_flush)]
        failed = await (self._flush_page(dict(items)) if is_flush else self._transfer_page(prefix, dict(items)))
        if is_version(prefix):
            return TransferStep(0, 0, {object_of(path): why for path, why in failed.items()}, page.next_after)
        if not is_flush:
            failed |= await self._left_behind(prefix, after, page.next_after)
        sizes = [head.size_bytes for path, head in items if not head.deleted and path not in failed]
        return TransferStep(len(sizes), sum(sizes), failed, page.next_after or await self._first_version(prefix))

    async def stale_step(self, bucket: str, after: str, *, with_records: bool) -> TransferStep:
        """Replace or delete a page of the default origin's outdated copies of a bucket that is being detached.

        `after` is STALE_OBJECTS at first, and then the `next_after` of the previous step. If `with_records` is true,
        the version records follow the objects. Errors are handled as in `step`.
        """
        if (tier := self.resolver.default) is None:
            return TransferStep(0, 0, {}, None)
        copies = StaleCopies(self._context, self._tiering, self._node, self._coordinator, tier)
        start = STALE_RECORDS if after.startswith(STALE_RECORDS) else STALE_OBJECTS
        keys, token = await copies.page(bucket, after.removeprefix(start) or None, of_records=start == STALE_RECORDS)
        failed = await self._for_each(keys, partial(copies.supersede, bucket))
        following = STALE_RECORDS if with_records and start == STALE_OBJECTS else None
        return TransferStep(0, 0, failed, following if token is None else start + token)

    async def _flush_page(self, heads: dict[str, Head]) -> dict[str, str]:
        """Flush some paths, and return the failures. Raises Overloaded while a late request could undo the result."""
        failed: dict[str, str] = {}
        if not (late := await self._tiering.running.await_older(heads)):
            failed = await self._for_each([*heads], partial(self._flush_in_order, {}), raised=(*_OF_ALL, Overloaded))
            late = await self._tiering.running.await_older(heads)  # The flush may have abandoned a request itself.
        if late:
            raise Overloaded(next(iter(late.values())))
        return failed

    async def _transfer_page(self, prefix: str, heads: dict[str, Head]) -> dict[str, str]:
        """Transfer some paths, and return the failures.

        Nothing repairs an origin after its detachment. A path therefore stays with such an origin until it is shipped
        and no late request can undo that.
        """
        route = await self.resolver.route(prefix.removeprefix(VERSIONS_START))
        left = route.former.id if route.former and route.transfer in ("fetch", "leave") else None
        leaving = {path: head for path, head in heads.items() if head.origin == left and not head.is_imported}
        failed = await self._tiering.running.await_older(leaving)
        failed |= await self._for_each(
            [path for path in leaving if path not in failed],
            lambda path: self._ship(path, leaving[path], checks_recent=True),
        )
        failed = await self._tiering.running.await_older(leaving) | failed
        return failed | await self._for_each([path for path in heads if path not in failed], self._transfer)

    async def _for_each(
        self, paths: list[str], work: Callable[[str], Awaitable[None]], raised: tuple[type[AmberioError], ...] = _OF_ALL
    ) -> dict[str, str]:
        """Run `work` for each path, and return the reasons of its failures by path. Errors in `raised` propagate.

        All versions of an object may wait for the same path (versions/order.py). A batch therefore has to fit into
        the queue of one path, or it would overflow that queue again in every pass.
        """
        settings, failed = self._context.settings, {}
        concurrency = min(
            settings.shipping.ship_concurrency, settings.advanced.job_concurrency, settings.advanced.path_queue_max
        )
        for first in range(0, len(paths), concurrency):
            batch = paths[first : first + concurrency]
            for path, error in zip(batch, await asyncio.gather(*map(work, batch), return_exceptions=True), strict=True):
                if isinstance(error, AmberioError) and not isinstance(error, raised):
                    failed[path] = str(error)
                elif error is not None:
                    raise error
        return failed

    async def _left_behind(self, prefix: str, after: str | None, until: str | None) -> dict[str, str]:
        """Return paths in (after, until] that a move or fetch cannot take from a bucket's origin, with the reason."""
        route = await self.resolver.route(prefix)
        if route.transfer not in ("move", "fetch") or route.former is None or not route.former.bucket:
            return {}
        return dict.fromkeys(await unaddressable_paths(route.former, after, until), _UNADDRESSABLE)

    async def _first_version(self, prefix: str) -> str | None:
        """Return the position at which the version registers for a prefix begin, or None if there are none."""
        page = await self._lister.page(VERSIONS_START + prefix, 1, None, include_deleted=True)
        return VERSIONS_START + prefix if page.items else None

    async def _is_due(self, bucket: str, path: str, head: Head, is_flush: bool) -> bool:
        """Return whether a step with these arguments has to handle a path of its page."""
        route = await self.resolver.route(path)
        if not head.origin and not route.origin_for(path):  # it stays in the cluster until it is shipped on demand
            return bool(bucket) and bool(route.transfer)
        if bucket:
            return True
        is_default = route.target is self.resolver.default and not route.transfer and not self._node.is_logged(path)
        is_own = bool(head.version_ids) and not head.is_imported
        return is_default and (is_flush or (is_own and head.origin != route.origin_for(path, head.origin)))

    async def _flush_in_order(self, retries: dict[str, asyncio.Event], path: str) -> None:
        """Flush a path. A quarantined object that it waits for is retried first, once for all paths of the step."""
        passed: set[str] = set()
        while True:
            try:
                return await self._flush(path)
            except BehindQuarantine as behind:
                if behind.quarantined in passed:
                    raise
                passed.add(first := behind.quarantined)
            if first not in retries:
                retries[first] = asyncio.Event()
                try:
                    with suppress(AmberioError):  # Its own flush reports that.
                        await self._tiering.refusals.retry(first, may_wait=False)
                finally:
                    retries[first].set()
            await retries[first].wait()

    async def _flush(self, path: str) -> None:
        if (head := await self._reader.head(path)) is None:
            return
        route = await self.resolver.route(path)
        if route.target and (route.target.bucket or not route.transfer) and head.origin != route.target.id:
            await self._tiering.assigner.assign(path)
            head = await self._reader.head(path) or head
        await self._tiering.queue_versions(path, head)
        await self._ship(path, head, checks_recent=True)
        why = (await self._context.store.registers.read_or_bypass(path)).quarantined
        if why is not None and why.is_conflict and not await self._tiering.is_held(path, head):  # a read has found it
            raise OriginConflict(why.reason)

    async def _transfer(self, path: str) -> None:
        if self.resolver.default and not is_version(path) and (await self.resolver.route(path)).transfer == "abandon":
            await remove_placeholder(self._node, path)
        for _ in range(ATTEMPTS_MAX):
            if (head := await self._tiering.lookup.head(path)) is None:
                return
            route = await self.resolver.route(path)
            if await self._is_on_both_sides(path, head, route):
                await self._tiering.assigner.assign(path, on_demand=True)
                continue
            if head.deleted or head.origin == route.origin_for(path, head.origin):
                await self._tiering.queue_versions(path, head)
                with suppress(HeldBack):  # It stays queued. Deletions wait for the end of an attachment.
                    await self._ship(path, head, may_wait=route.transfer != "attach")
                    if head.origin and not head.is_imported:
                        await self._tiering.verify(path, head.generation)
                return
            await self._relocate(path, head, route)
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def _is_on_both_sides(self, path: str, head: Head, route: Route) -> bool:
        """Return whether the origin that is being attached has a key whose object would otherwise not be shipped."""
        if route.transfer != "attach" or route.target is None or head.deleted or route.origin_for(path, head.origin):
            return False
        return self._tiering.lookup.may_have(route.target, path) and bool(
            await route.target.find(route.target.key_of(path))
        )

    async def _relocate(self, path: str, head: Head, route: Route) -> None:
        """Take one step for a head that has the wrong origin: reassign it, restore it, or remove it from the cluster.

        An object with versions or a lock is never left to a detached origin, because another attachment would not find
        them.
        """
        is_own = bool(head.origin) and not head.origin.startswith(DEFAULT_START)
        if route.former is not None and route.transfer != "move" and head.origin == route.former.id:
            await self._ship(path, head)  # a detached origin has all that was written before
            if (
                route.transfer == "leave"
                and not is_version(path)
                and await self._is_plain(path, head)
                and await self._is_safe_there(path, head)
            ):
                return await self._remove(path, head)
        is_abandoned = route.transfer == "abandon" and is_own
        if head.is_only_at_origin and is_abandoned:
            return await self._remove(path, head)
        try:
            with suppress(NeverWritten):  # it was deleted meanwhile
                await (self._node.restore if head.is_only_at_origin else self._tiering.assigner.assign)(path)
        except ChecksumMismatch:
            if not is_abandoned or head.version != NULL_VERSION:
                raise
            await self._remove(path, head)
        return None

    async def _is_plain(self, path: str, head: Head) -> bool:
        """Return whether an object has only the null version, and no lock. An index can outlive all other versions."""
        if head.version_ids != (NULL_VERSION,) or lock_of(head.attributes) is not NO_LOCK:
            return False
        async with aclosing(versions_of(self._node, path, head, wanted=2)) as versions:
            async for version in versions:
                if version.id != NULL_VERSION:
                    return False
        return True

    async def _is_safe_there(self, path: str, head: Head) -> bool:
        """Return whether the origin holds a head for good, so that the cluster may remove its own copy.

        Raises Overloaded while a late request could still replace the object with an older one (spec: Evict).
        """
        if head.is_imported:
            return True
        if not await self._records.is_finalized(path, head.generation):
            raise Overloaded("it is shipped, and leaves the cluster once archive.request_lifetime_s has passed")
        return await self._tiering.is_held(path, head)

    async def _ship(self, path: str, head: Head, *, checks_recent: bool = False, may_wait: bool = True) -> None:
        """Ship a head that has an origin, unless it is recorded as shipped.

        If `checks_recent` is true, a shipment that is not finalized is probed again, because a late request may have
        undone it. `may_wait` is as in `OriginQuarantine.retry`.
        """
        await self._tiering.await_other_node(path, head)
        register = await self._context.store.registers.read_or_bypass(path)
        if head.origin and (register.archived < head.generation or (checks_recent and not register.is_finalized)):
            with suppress(NeverWritten):  # its tombstone was collected meanwhile
                await self._tiering.refusals.retry(path, may_wait=may_wait)

    async def _remove(self, path: str, head: Head) -> None:
        """Delete an object from the cluster alone, unless it has been written since. Raises Locked."""
        if is_version(path):
            await self._node.delete(object_of(path), condition=NO_CONDITION, write_id=None, version=version_id_of(path))
            return
        change = Delete(
            write_id=self._context.random.token(),
            condition=Condition("generation_is", generation=head.generation),
            updated_at_ms=self._context.clock.now_ms(),
            version=WHOLE_OBJECT,
            clearance=Clearance(self._node.quorum_time().earliest_ms),
            terms=OriginTerms(reassigns=head.generation),
        )
        if (result := (await self._tiering.loader.apply(path, change, self._coordinator.run)).result).is_forbidden:
            raise locks.refusal(path, change, result.lock)
