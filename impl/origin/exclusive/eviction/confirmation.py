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
from impl.origin.bucket import labels
from impl.origin.bucket.interface import OriginEntry
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipper import Shipper
from impl.origin.exclusive.tier import OriginTier
from impl.protocol.lineage import earlier_operations
from impl.protocol.tiering import holds, may_evict

NOT_HELD: Final = "the origin does not have this version; have its bucket, directory or key_prefix been changed?"
LISTED_MIN: Final = 3
"""For fewer objects, a list is not worth its cost."""

Confirmed = dict[str, OriginEntry | str]
"""For each path, the origin's object if that has its body, or else why it must stay."""


class Confirmation:
    """Confirms for one node."""

    def __init__(self, context: NodeContext, resolver: Resolver, shipper: Shipper) -> None:
        self._clock = context.clock
        self._started_ms = context.clock.now_ms()
        self._resolver = resolver
        self._shipper = shipper
        self._lookup_lifetime_s = context.settings.shipping.lookup_lifetime_s
        self._probing = asyncio.Semaphore(context.settings.advanced.job_concurrency)

    def may_evict(self, path: str, register: Register) -> bool:
        """As `tiering.may_evict`, but it waits for all late requests whose conditions the origin may ignore."""
        if register.head is None or not may_evict(register):
            return False
        return register.is_finalized or self.checks_conditions(path, register.head, earlier_operations(register.head))

    def checks_conditions(self, path: str, head: Head, operations: set[str]) -> bool:
        """Is the origin of this head known to check the conditions of these S3 operations?"""
        tier = self._resolver.latest(path)
        return tier is not None and tier.id == head.origin and tier.checks_conditions(operations)

    async def confirm(self, heads: Mapping[str, Head], trusts_recent: bool) -> Confirmed:
        """Confirm the current versions of these shipped heads. An imported one has never been anywhere else.

        With `trusts_recent`, one that was just written takes no request, and its entry has no ETag. That is for
        large bodies in a small cache, which go too few at a time for a list.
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
        """The configuration may have changed at the node's start, and in an outage a cached body is worth most."""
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
    """An import with ORIGIN_ETAG may have its storage class from a label, which the origin does not list."""
    listed = "" if attribute(head.attributes, ORIGIN_ETAG) else attribute(head.attributes, STORAGE_CLASS)
    return OriginEntry(key, head.size_bytes, head.origin_etag, head.updated_at_ms, storage_class=listed)


async def _listed(tier: OriginTier, heads: dict[str, Head], within_s: float) -> Confirmed:
    """Those of the heads, which are in order, that lists confirm. It stops at a page that confirms too few."""
    confirmed: Confirmed = {}
    left = {tier.key_of(path): path for path in heads if not is_version(path)}
    while len(left) >= LISTED_MIN and not tier.is_directory:
        page = await tier.origin_bucket.list(tier.prefix, next(iter(left))[:-1] or None)
        found = {left[each.key]: each for each in page.objects if each.key in left}
        same = {path: each for path, each in found.items() if _has_body_of(tier, heads[path], each, within_s)}
        confirmed |= same
        if len(same) < LISTED_MIN or page.next_token is None:
            break
        left = {key: path for key, path in left.items() if key > page.objects[-1].key}
    return confirmed


def _has_body_of(tier: OriginTier, head: Head, entry: OriginEntry, within_s: float) -> bool:
    """If the ETag says nothing, the size must match, and the time must be at most `within_s` from the write."""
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
