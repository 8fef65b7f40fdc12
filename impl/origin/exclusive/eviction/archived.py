"""Restores the bodies that an exclusive origin's own lifecycle rules have archived, and reports their state.

The cluster does not learn of such a transition, and cannot record it, since a changed head is shipped again with its
body. So each node remembers the objects that it has found archived, and asks the origin only about those.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from impl.base.errors import ObjectArchived, OriginError
from impl.base.model import Head, attribute, is_version, version_path
from impl.base.summary import STORAGE_CLASS
from impl.config.tiers import ShippingSettings
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.writer import OriginWriter
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import records
from impl.origin.remote.bucket.interface import OriginObject
from impl.protocol.tiering import evict_after_ms
from impl.protocol.versions import has_history

ARCHIVAL_CLASSES: Final = ("GLACIER", "DEEP_ARCHIVE")
KNOWN_MAX: Final = 100_000
"""The maximum number of archived objects that a node remembers."""


class ArchivedBodies:
    """The implementation of `ArchiveOperations`, which documents the methods."""

    def __init__(self, settings: ShippingSettings, resolver: Resolver, lookup: Lookup, writer: OriginWriter) -> None:
        self._settings = settings
        self._resolver = resolver
        self._lookup = lookup
        self._writer = writer
        self._known: dict[tuple[str, str], None] = {}

    def note(self, path: str, version_id: str) -> None:
        self._known[path, version_id] = None
        if len(self._known) > KNOWN_MAX:
            del self._known[next(iter(self._known))]

    async def state(self, path: str, version_id: str, head: Head) -> Mapping[str, str]:
        if (path, version_id) not in self._known and not _was_imported_as_archived(head):
            return {}
        with suppress(OriginError):
            if found := await self._find(path, head):
                return {STORAGE_CLASS: found[1].storage_class, **found[1].archive_headers}
            self._known.pop((path, version_id), None)
        return {}

    async def restore(self, path: str, version_id: str, head: Head | None, document: bytes) -> int | None:
        if (found := await self._find(path, head)) is None:
            return None
        tier, about = found
        assert tier.origin_bucket.native is not None
        await self._writer.writable_route(path)
        self.note(path, version_id)
        with suppress(ObjectArchived):  # InvalidObjectState here means that the class needs no restore.
            return await tier.origin_bucket.native.restore_object(about.key, about.version, document)
        self._known.pop((path, version_id), None)
        return None

    async def _find(self, path: str, head: Head | None) -> tuple[OriginTier, OriginObject] | None:
        """Return the origin and its object that holds a version's body, unless that object has the standard class."""
        if head is not None and head.is_indexed:
            path = version_path(path, head.version)
            if (head := await self._lookup.head(path)) is None:
                return None
        if head is not None and not (head.is_imported or self._settings.is_cache(head.origin)):
            return None
        tier = await self._resolver.find(path, head) if head else (await self._resolver.route(path)).lookup
        if tier is None or tier.is_directory or not tier.can_hold(path):
            return None
        about = await _holder(tier, path, head) if head else await tier.find(tier.key_of(path))
        return (tier, about) if about and about.storage_class else None


async def _holder(tier: OriginTier, path: str, head: Head) -> OriginObject | None:
    """Return the object from which a head's body is fetched, or None if the origin does not have that body."""
    has_own_object = (is_version(path) or has_history(head)) and records.is_separate(head.stored_bytes)
    if has_own_object and (body := await tier.separate_body(path, head)):
        return await tier.find(body.key, body.version)
    about = await tier.find(tier.key_of(path))
    if about is None or is_version(path):
        return about
    is_other = about.size_bytes < head.stored_bytes or tier.has_other_bytes(
        about.etag, head.etag or "", head.attributes
    )
    return None if is_other else about


def _was_imported_as_archived(head: Head) -> bool:
    """Return whether a head has an archival class that the origin has reported, and not one of the cluster's own."""
    is_archival = head.is_only_at_origin and attribute(head.attributes, STORAGE_CLASS) in ARCHIVAL_CLASSES
    return is_archival and evict_after_ms(head.attributes) is None
