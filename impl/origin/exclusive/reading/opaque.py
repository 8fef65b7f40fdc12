"""Decides which entries of an origin's list need a lookup, because they may differ from what clients have seen.

An entry is *opaque* if it has another ETag, size or storage class than the head that was evicted, as with encryption.
A list does not show which entries these are. So each multipart upload that the cluster may have shipped is looked up.
Before the evictor drops any other such head, it records that the origin has opaque entries (eviction/rows.py). From
then on, every object that the cluster may have shipped is looked up. A list must read that record after the registers.
"""

import math
from typing import Final, NamedTuple

from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.origin.exclusive.tier import DISCOVERED_START, OriginTier
from impl.origin.remote.bucket.interface import OriginEntry
from impl.protocol.lineage import is_multipart

RECORDS_OPAQUE: Final = "discovered, records opaque entries"
"""The ETag of a register below DISCOVERED_START since release 1.6. Earlier ones evicted without recording anything."""


class Opacity(NamedTuple):
    """The values of Last-Modified above which an origin's multipart uploads, and all its objects, may be opaque."""

    multipart_ms: float = math.inf
    all_ms: float = math.inf

    def covers(self, entry: OriginEntry) -> bool:
        """Return whether an entry may be opaque."""
        return entry.modified_at_ms > min(self.all_ms, self.multipart_ms if is_multipart(entry.etag) else math.inf)


ALL_OPAQUE: Final = Opacity(all_ms=-math.inf)


class Opacities:
    """The component that finds the `Opacity` of each exclusive origin."""

    def __init__(self, context: NodeContext, lister: Lister) -> None:
        self._settings = context.settings
        self._lister = lister
        self._default: Opacity | None = None

    async def of(self, tier: OriginTier, is_recorded: bool) -> Opacity:
        """Return an origin's `Opacity`, given the result of `OriginTier.has_opaque_entries`. Raises NoQuorum.

        A recovered site looks up every object of its default origin, because only the label shows whether the object
        is hidden or stale (resolver.py).
        """
        if tier.bucket:
            since_ms = tier.origin.exclusive_since_ms or math.inf
            return Opacity(since_ms, since_ms if is_recorded else math.inf)
        if is_recorded or self._settings.site.epoch:
            return ALL_OPAQUE
        return self._default or await self._of_default(tier)

    async def _of_default(self, tier: OriginTier) -> Opacity:
        """Return the default origin's `Opacity`, allowing for evictions by an earlier release or at another location.

        A cluster that does not evict may have done so before, so it looks up the objects since the search for buckets.
        """
        searches = dict((await self._lister.page(DISCOVERED_START, 2, None, include_deleted=False)).items)
        own = searches.pop(DISCOVERED_START + tier.id, None)
        if not searches and (own is None or own.etag == RECORDS_OPAQUE):
            opacity = Opacity(own.updated_at_ms if own else math.inf)
        else:
            opacity = ALL_OPAQUE if own is None or self._settings.shipping.evict else Opacity(all_ms=own.updated_at_ms)
        self._default = opacity if own else None
        return opacity
