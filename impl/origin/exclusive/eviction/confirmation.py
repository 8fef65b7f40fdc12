"""Asks origins whether they still have objects, before the cluster gives up its own copies.

A record says only that an origin once had an object: someone may have replaced it since, or the configuration may name
another origin. One page of a list confirms many objects by their ETag, or, if that is not the MD5 of their bytes, by
their size and time. The others take a HEAD.
"""

import asyncio
import hashlib
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from impl.base.errors import AmberioError
from impl.base.model import ORIGIN_ETAG, Head, Register, attribute, is_version
from impl.base.summary import STORAGE_CLASS
from impl.node.context import NodeContext
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.shipper import Shipper
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import PAGE_MAX, OriginEntry
from impl.protocol.lineage import earlier_operations
from impl.protocol.tiering import holds, may_evict

NOT_HELD: Final = "the origin does not have this version; have its bucket, directory or key_prefix been changed?"
LISTED_MIN: Final = 3
"""The minimum number of objects for which a list is worth its cost, compared with a HEAD for each."""

Confirmed = dict[str, OriginEntry | str]
"""A mapping from each path to the origin's object that holds its body, or to the reason why it must not be evicted."""


class Confirmation:
    """The component that checks whether origins still have objects, before a node evicts its own copies."""

    def __init__(self, context: NodeContext, resolver: Resolver, shipper: Shipper) -> None:
        self._clock = context.clock
        self._started_ms = context.clock.now_ms()
        self._resolver = resolver
        self._shipper = shipper
        self._lookup_lifetime_s = context.settings.shipping.lookup_lifetime_s
        self._probing = asyncio.Semaphore(context.settings.advanced.job_concurrency)

    def may_evict(self, path: str, register: Register) -> bool:
        """Return whether a register's body is shipped, and safe from late requests, so that it may be evicted.

        In addition to the rule of `tiering.may_evict`, the shipment must be finalized if the origin may ignore the
        conditions of earlier requests. No request is sent.
        """
        if register.head is None or not may_evict(register):
            return False
        return register.is_finalized or self.checks_conditions(path, register.head, earlier_operations(register.head))

    def checks_conditions(self, path: str, head: Head, operations: set[str]) -> bool:
        """Return whether a head's origin is known to enforce the conditions of these S3 operations."""
        tier = self._resolver.latest(path)
        return tier is not None and tier.id == head.origin and tier.checks_conditions(operations)

    async def confirm(self, heads: Mapping[str, Head], trusts_recent: bool) -> Confirmed:
        """Ask the origins whether they still have the current versions of shipped heads, which are keyed by path.

        An imported head takes no request, because its body has never been anywhere else. If `trusts_recent` is true,
        neither does a head that was just written, whose entry then has no ETag. That option is for large bodies in a
        small cache, which are evicted too few at a time for a list.

        Returns:
            For each path, the origin's object, or a text that says why the path must not be evicted. Errors are
            returned as such texts.
        """
        confirmed: Confirmed = {}
        by_origin: defaultdict[str, dict[str, Head]] = defaultdict(dict)
        for path, head in sorted(heads.items()):
            by_origin[head.origin][path] = head
        for own in by_origin.values():
            try:
                confirmed |= await self._confirm_at_origin(own, trusts_recent)
            except AmberioError as error:
                confirmed |= dict.fromkeys(own, str(error))
        return confirmed

    async def _confirm_at_origin(self, heads: dict[str, Head], trusts_recent: bool) -> Confirmed:
        tier = await self._resolver.holding(*next(iter(heads.items())))
        confirmed: Confirmed = {}
        for path, head in heads.items():
            if not await self._resolver.may_release(path, head):
                confirmed[path] = NOT_HELD
            elif head.is_imported:
                confirmed[path] = _entry_of_import(tier.key_of(path), head)
            elif trusts_recent and self._is_recent(tier, head):
                confirmed[path] = OriginEntry(tier.key_of(path), head.stored_bytes, "", head.updated_at_ms)
        confirmed |= await _listed(
            tier, {path: head for path, head in heads.items() if path not in confirmed}, self._lookup_lifetime_s
        )
        left = [path for path in heads if path not in confirmed]
        probed = await asyncio.gather(*(self._probe(tier, path, heads[path]) for path in left))
        return confirmed | dict(zip(left, probed, strict=True))

    def _is_recent(self, tier: OriginTier, head: Head) -> bool:
        """Return whether a head was written so recently that its shipment is trusted without a request.

        Writes from before the node's start do not count, because the configuration may have changed. No write counts
        during an outage, when a cached body is most valuable.
        """
        is_since_start = head.recent[-1].at_ms > self._started_ms
        age_ms = abs(self._clock.now_ms() - head.recent[-1].at_ms)
        return is_since_start and not tier.monitor.has_failed and age_ms < 1000 * self._lookup_lifetime_s

    async def _probe(self, tier: OriginTier, path: str, head: Head) -> OriginEntry | str:
        try:
            async with self._probing:
                seen = await self._shipper.seen(path, head)
                if is_version(path) and not await self._shipper.records.has_body(tier, path, head):
                    return NOT_HELD
        except AmberioError as error:
            return str(error)
        if seen.etag is None or not holds(head, seen):
            return NOT_HELD
        return OriginEntry(tier.key_of(path), head.stored_bytes, seen.etag, seen.modified_at_ms)


def _entry_of_import(key: str, head: Head) -> OriginEntry:
    """Return the entry that the origin would list for an imported head.

    The storage class of a head with ORIGIN_ETAG is left out, because it may come from a label, which lists do not show.
    """
    listed = "" if attribute(head.attributes, ORIGIN_ETAG) else attribute(head.attributes, STORAGE_CLASS)
    return OriginEntry(key, head.size_bytes, head.origin_etag, head.updated_at_ms, storage_class=listed)


async def _listed(tier: OriginTier, heads: dict[str, Head], within_s: float) -> Confirmed:
    """Return the entries that confirm heads in the origin's lists. `heads` must be sorted by path.

    Listing stops at the first page that confirms fewer than LISTED_MIN heads.
    """
    confirmed: Confirmed = {}
    left = {tier.key_of(path): path for path in heads if not is_version(path)}
    while len(left) >= LISTED_MIN and not tier.is_directory:
        page = await tier.origin_bucket.sample(tier.prefix, next(iter(left))[:-1] or None, PAGE_MAX)
        found = {left[each.key]: each for each in page.objects if each.key in left}
        same = {path: each for path, each in found.items() if _has_body_of(tier, heads[path], each, within_s)}
        confirmed |= same
        if len(same) < LISTED_MIN or page.next_token is None:
            break
        left = {key: path for key, path in left.items() if key > page.objects[-1].key}
    return confirmed


def _has_body_of(tier: OriginTier, head: Head, entry: OriginEntry, within_s: float) -> bool:
    """Return whether a listed object holds a head's body.

    If the ETags cannot be compared, the size must match, and the object's time must be within `within_s` of the write.
    """
    has_md5_etags = tier.origin.may_have_md5_etags
    if head.body is not None and has_md5_etags:
        return entry.etag == hashlib.md5(head.body + labels.trailer(head), usedforsecurity=False).hexdigest()
    trailer = labels.trailer(head)
    if entry.size_bytes != head.stored_bytes + len(trailer):
        return False
    if entry.etag == head.etag:
        return not trailer
    is_opaque = not has_md5_etags or bool(trailer) or "-" in f"{entry.etag}{head.etag}"
    return is_opaque and abs(entry.modified_at_ms - head.recent[-1].at_ms) < 1000 * within_s
