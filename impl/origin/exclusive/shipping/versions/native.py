"""Locks and deletes the native versions of an origin that has versioning (impl/origin/remote/bucket/native.py).

A lifecycle rule can expire the origin's noncurrent versions at any time, so a version's record and body are current
objects there, and get its lock. The ordinary objects that shipments replace are only duplicates. The exception is a
native version to which a release before 1.5 has *linked* a record (../links.py), and which is deleted with that record.
"""

from contextlib import suppress
from typing import Final

import structlog

from impl.base.environment import Clock
from impl.base.errors import Fenced, NotAtOrigin, OriginRefused, OriginUnusable
from impl.base.model import Head, object_of, version_path
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.interface import OriginObject
from impl.origin.remote.bucket.native import NativeVersion, binding, extended
from impl.protocol.retention import NO_LOCK, ObjectLock, lock_of
from impl.protocol.tiering import Seen

RETENTION_MS_MIN: Final = 30_000
"""The shortest remaining retention that is set at an origin, which refuses one that has ended by its own clock."""

log = structlog.get_logger(__name__)


class NativeVersions:
    """The component that locks and deletes the versions that an origin's own versioning keeps.

    Unless a method says otherwise, `path` and `head` are those of a version's register. Each method may raise
    OriginError.
    """

    def __init__(self, site: str, clock: Clock) -> None:
        self._site = site
        self._clock = clock

    async def lock_for(self, tier: OriginTier, head: Head) -> ObjectLock:
        """Return the retention and legal hold to set on a version at the origin, or NO_LOCK if there are none.

        An origin without object lock gets none. A retention that ends within RETENTION_MS_MIN is left out.
        """
        if (lock := lock_of(head.attributes)) is NO_LOCK or not (await tier.monitor.features()).has_lock:
            return NO_LOCK
        return binding(lock, self._clock.now_ms() + RETENTION_MS_MIN)

    async def lock_body(self, tier: OriginTier, path: str, head: Head) -> None:
        """Apply a version's retention and legal hold to its separate body, if it has one. No retention is shortened."""
        ours, native = await self.lock_for(tier, head), tier.origin_bucket.native
        if native is None or ours == NO_LOCK or not records.is_separate(head.stored_bytes):
            return
        if (about := await tier.find(tier.body_key(path, head))) is None:
            return
        if retention := extended(theirs := binding(about.lock, self._clock.now_ms()), ours):
            changes_mode = theirs.mode not in (None, retention.mode)  # even a stricter one needs a bypass
            await native.put_retention(about.key, about.version, retention, changes_mode)
        if ours.hold not in (None, about.lock.hold):
            await native.put_hold(about.key, about.version, ours.hold == "ON")

    async def delete_duplicate(self, tier: OriginTier, path: str, replaced: Seen) -> None:
        """Delete the origin's own version that a shipment of the object `path` has replaced, if it is redundant.

        It is redundant if the version has a record, and that record does not link to it.
        """
        if not (replaced.labelled and replaced.name and replaced.native and tier.origin_bucket.native):
            return
        record = await tier.find(tier.key_of(version_path(path, replaced.version)))
        seen = record and labels.seen(record, self._site)
        if seen and seen.name == replaced.name and seen.link != replaced.native:
            await tier.origin_bucket.native.delete_version(tier.key_of(path), replaced.native)

    async def former(self, tier: OriginTier, path: str, head: Head) -> list[NativeVersion]:
        """Return the origin's own versions that only earlier heads of a version's register have needed.

        They may be deleted if `head` is still current afterwards. Bodies come before their records, and delete markers
        come last.
        """
        if (native := tier.origin_bucket.native) is None:
            return []
        own = "" if head.deleted else tier.body_key(path, head)
        bodies = [
            each for each in await native.list_versions(tier.version_key("bodies", path) + "/") if each.key != own
        ]
        listed = [each for each in await native.list_versions(tier.key_of(path)) if each.key == tier.key_of(path)]
        links: dict[NativeVersion, str] = {}
        for each in (each for each in listed if not each.is_marker):
            if (about := await tier.find(each.key, each.id)) and labels.CLUSTER in about.metadata:
                links[each] = about.metadata.get(labels.LINK, "")
        needed = {"", *(link for each, link in links.items() if each.is_latest)}
        key = tier.key_of(object_of(path))
        linked = [NativeVersion(key, link, False, False) for link in sorted(set(links.values()) - needed)]
        markers = [each for each in listed if each.is_marker]
        is_all_ours = len(links) + len(markers) == len(listed)
        return [*bodies, *linked, *(each for each in links if not each.is_latest), *(markers if is_all_ours else ())]

    async def delete(self, tier: OriginTier, former: list[NativeVersion]) -> None:
        """Permanently delete the origin's own versions in order, and stop at the first that the origin retains.

        The later ones are kept because a delete marker must be deleted last.
        """
        for each in former:
            about = None if each.is_marker else await tier.find(each.key, each.id)
            if about is not None and binding(about.lock, self._clock.now_ms()).mode:
                return
            try:
                await _delete(tier, each, about)
            except (Fenced, OriginUnusable):
                raise
            except OriginRefused as error:
                log.warning("the origin keeps a version that is deleted here", key=each.key, reason=str(error))
                return


async def _delete(tier: OriginTier, version: NativeVersion, about: OriginObject | None) -> None:
    assert tier.origin_bucket.native is not None
    with suppress(NotAtOrigin):
        if about is not None and about.lock.hold == "ON":  # its release has not been shipped
            await tier.origin_bucket.native.put_hold(version.key, version.id, False)
        await tier.origin_bucket.native.delete_version(version.key, version.id)
