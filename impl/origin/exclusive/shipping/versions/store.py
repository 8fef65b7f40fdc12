"""Writes and deletes the records and bodies of versions at an origin. `Shipper` decides when.

impl/origin/remote/bucket/records.py describes their layout.
"""

from contextlib import suppress
from typing import Final
from zlib import crc32

import structlog
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import AmberioError, NotAtOrigin, OriginChanged, OriginDenied, OriginUnavailable
from impl.base.model import NULL_VERSION, Head, is_version, version_id_of
from impl.node.coordinator.reader import Reader
from impl.origin.exclusive.shipping.staging.stager import Stager, UploadLost, needs_staging
from impl.origin.exclusive.shipping.versions.native import NativeVersions
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.interface import ALWAYS
from impl.protocol.tiering import Seen

UPLOADS_MAX: Final = 4
"""The maximum number of times that one shipment begins the upload of a body."""

log = structlog.get_logger(__name__)


class RecordStore:
    """The component that writes and deletes the bodies of versions at origins, and the records that describe them.

    Unless a method says otherwise, `path` and `head` are those of a version's register. Each method may raise
    OriginError, and a method that sends a body also raises the errors of reading it.
    """

    def __init__(self, site: str, reader: Reader, stager: Stager, clock: Clock) -> None:
        self._native = NativeVersions(site, clock)
        self._site = site
        self._reader = reader
        self._stager = stager

    async def put_record(
        self, tier: OriginTier, path: str, head: Head, seen: Seen, ship: str, *, signature: str
    ) -> None:
        """Write a version's record to the origin, and lock its body there if necessary (spec: ShipRecord).

        `put_body` must be called first.

        Args:
            seen: The result of the probe of the record's key. OriginChanged is raised if it no longer holds.
            ship: The id of the Ship trace event.
            signature: The signature of the record, or "" if the version has no ACL or lock.
        """
        link = seen.link if seen.name == records.name_of(head) else ""  # The linked version is deleted with the record.
        await self._native.lock_body(tier, path, head)
        key, is_separate = tier.key_of(path), records.is_separate(head.stored_bytes)
        body = b"" if is_separate else await self._stager.read(path, head, range(head.stored_bytes))
        await tier.origin_bucket.put(
            key,
            records.encode(replace(records.record_of(path, head), link=link, signature=signature), body),
            metadata=labels.record_label(head, self._site, ship, link, key=key).metadata,
            if_match=seen.etag,
            if_absent=not seen.is_present,
            lock=await self._native.lock_for(tier, head),
        )

    async def has_body(self, tier: OriginTier, path: str, head: Head) -> bool:
        """Return whether the origin has a version's body, assuming that it has the record, which holds a small body."""
        return not records.is_separate(head.stored_bytes) or await tier.separate_body(path, head) is not None

    async def put_body(self, tier: OriginTier, path: str, head: Head) -> None:
        """Make sure that a version's large body is a separate object, before its record is written (spec: ShipBody).

        A small body is sent later within its record.
        """
        if records.is_separate(head.stored_bytes) and await tier.own_body(path, head) is None:
            await self.send_body(tier, path, head)

    async def copy_linked(self, tier: OriginTier, path: str, head: Head) -> None:
        """Give a version's large body a separate object with its lock, if the version's record has a link."""
        if records.is_separate(head.stored_bytes) and await tier.link_of(path, records.name_of(head)):
            await self.put_body(tier, path, head)
            await self._native.lock_body(tier, path, head)

    async def send_body(self, tier: OriginTier, path: str, head: Head) -> None:
        """Write a version's large body to the origin as a separate object. Do nothing for a small body.

        The write needs no condition, because all requests for its key have the same bytes.
        """
        if not records.is_separate(head.stored_bytes):
            return
        for attempt in range(UPLOADS_MAX):
            if attempt and await tier.find(tier.body_key(path, head)):  # another node has completed the upload
                return
            if not needs_staging(tier, head):
                key, metadata = tier.body_key(path, head), labels.body_label(head).metadata
                async with tier.sending(head.stored_bytes):
                    body = await self._stager.read(path, head, range(head.stored_bytes))
                    await tier.origin_bucket.put(key, body, metadata=metadata)
                return
            if upload := await self._stager.stage(tier, path, head, await self._stager.find(tier, path, head)):
                with suppress(UploadLost):
                    await self._stager.complete(tier, upload, ALWAYS)
                    await self._stager.forget(upload)
                    return
        raise OriginUnavailable(f"the origin keeps losing the upload of {path!r}; try again")

    async def finalize(self, tier: OriginTier, path: str, head: Head) -> None:
        """Correct a version's legal hold at the origin, and delete the bodies and records of its earlier heads.

        Call this only once no older request can arrive, because such a request may set a hold again or need a body.
        """
        if not head.deleted and (await self._native.lock_for(tier, head)).hold:
            await self._native.lock_body(tier, path, head)
        await self._delete_former(tier, path, head)

    async def _delete_former(self, tier: OriginTier, path: str, head: Head) -> None:
        """Delete the leftovers of earlier heads, once this head's record or deletion is final (spec: DeleteBody)."""
        if (await tier.monitor.features()).has_versioning:
            with suppress(OriginDenied):  # listing versions needs a permission of its own
                if (native := await self._native.former(tier, path, head)) and await self._is_last(tier, path, head):
                    await self._native.delete(tier, native)
                return
        listed = await tier.origin_bucket.list(tier.version_key("bodies", path) + "/")
        own = "" if head.deleted else tier.body_key(path, head)
        if (former := [each.key for each in listed.objects if each.key != own]) and await self._is_last(
            tier, path, head
        ):
            for key in former:
                await tier.origin_bucket.delete(key)

    async def _is_last(self, tier: OriginTier, path: str, head: Head) -> bool:
        """Return whether the head is still current and has displaced no record, so that leftovers may be deleted.

        Otherwise an object that was just listed may belong to a later null version, or to the displaced record.
        """
        now = await self._reader.head(path)
        if now is None or now.generation != head.generation:
            return False
        return not (await tier.origin_bucket.sample(tier.version_key("displaced", path) + "/")).objects

    async def displace(self, tier: OriginTier, path: str, etag: str) -> None:
        """Copy an unexpected object at a record's key into the folder `displaced`, before it is overwritten.

        An earlier cluster may have made a version with the same id. Nothing is copied if the object no longer has
        `etag`.
        """
        key = f"{tier.version_key('displaced', path)}/{crc32(etag.encode()):08x}"
        with suppress(OriginChanged, NotAtOrigin):
            await tier.origin_bucket.put(key, (await tier.origin_bucket.get(tier.key_of(path), if_match=etag)).chunks)
            log.warning("the origin had another record for this version", path=path, kept_as=key)

    async def put_label(self, tier: OriginTier, path: str, head: Head) -> None:
        """Write the record for the properties of the ordinary object `path` that do not fit into its metadata."""
        content = records.encode(records.record_of(path, head))
        await tier.origin_bucket.put(tier.label_key(path, labels.record_name(head)), content)

    async def delete_replaced(self, tier: OriginTier, path: str, head: Head, replaced: Seen) -> None:
        """Delete the records and bodies that only the `replaced` object needed. Call this after any shipment.

        Errors are ignored, because leftovers only take space. The earlier bodies of a null version are deleted here
        too, because one that is overwritten all the time is never finalized. That is safe because no two records have
        the same bytes, so a late request cannot bring an earlier record back in place of a later one.
        """
        is_null = is_version(path) and version_id_of(path) == NULL_VERSION
        with suppress(AmberioError):  # it only takes space
            if replaced.record:
                await tier.origin_bucket.delete(tier.label_key(path, replaced.record))
            if not is_version(path):
                await self._native.delete_duplicate(tier, path, replaced)
            elif is_null and replaced.is_present and records.is_separate(head.stored_bytes):
                await self._delete_former(tier, path, head)
