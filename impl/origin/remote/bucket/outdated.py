"""The marker that a site leaves beside a checkpoint which it stops updating, so that no recovery uses it unawares.

The marker is an empty object. Its key names the site's epoch and the attachment, so it never applies to the checkpoint
of a successor, or to that of a later attachment at the same place.
"""

from contextlib import suppress
from typing import Final

from impl.base.errors import NotAtOrigin
from impl.origin.definition.origin import MANIFEST_KEY, SITE_START, Origin
from impl.origin.remote.bucket.fence import SiteIdentity, read_fence
from impl.origin.remote.bucket.interface import OriginBucket

MARK_S: Final = 3.0
"""The time for which a site tries to write the marker. It may be leaving the origin because that is gone."""


async def mark(origin_bucket: OriginBucket, origin: Origin, site: SiteIdentity) -> None:
    """Mark a site's checkpoint at an origin as outdated, if the site still owns the origin. Raises OriginError."""
    prefix = origin.location.prefix
    fence, _ = await read_fence(origin_bucket, prefix)
    is_owner = fence is not None and (fence.owner, fence.state) == (site, "held")
    if is_owner and await _exists(origin_bucket, prefix + MANIFEST_KEY):
        await origin_bucket.put(prefix + _marker_key(site.epoch, origin.id), b"")


async def unmark(origin_bucket: OriginBucket, prefix: str, epoch: int, origin_id: str) -> None:
    """Remove any marker of this epoch and attachment, because the site saves there again. Raises OriginError."""
    if await is_marked(origin_bucket, prefix, epoch, origin_id):
        await origin_bucket.delete(prefix + _marker_key(epoch, origin_id))


async def is_marked(origin_bucket: OriginBucket, prefix: str, epoch: int, origin_id: str) -> bool:
    """Return whether the checkpoint of this epoch and attachment is marked as outdated. Raises OriginError."""
    return await _exists(origin_bucket, prefix + _marker_key(epoch, origin_id))


def _marker_key(epoch: int, origin_id: str) -> str:
    return f"{SITE_START}outdated-{epoch}-{origin_id}"


async def _exists(origin_bucket: OriginBucket, key: str) -> bool:
    with suppress(NotAtOrigin):
        await origin_bucket.head(key)
        return True
    return False
