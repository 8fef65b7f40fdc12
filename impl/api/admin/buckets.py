"""The admin operations that list the buckets of all accounts, measure their usage and set their quotas."""

from typing import Final

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.http import arguments
from impl.origin.service import CacheService
from impl.services.buckets.service import Buckets
from impl.services.objects.quotas import Usage
from impl.services.rules.bucket import START, Bucket, Quota, Versioning

PAGE: Final = 100


class BucketsQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for a page of buckets. `cursor` is the previous page's `next_cursor`, or null to start."""

    cursor: str | None = None


class BucketItem(msgspec.Struct, frozen=True):
    """A bucket in a listing. `owner` is the owning account, or "" if the bucket has no owner."""

    bucket: str
    owner: str
    created_ms: int
    versioning: Versioning
    quota: Quota


class BucketsPage(msgspec.Struct, frozen=True):
    """A page of buckets, sorted by name. `next_cursor` is null on the last page."""

    items: list[BucketItem]
    next_cursor: str | None


class UsageQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for a bucket's usage.

    A recent measurement of a large bucket is reused, unless `fresh` is true.
    """

    bucket: str
    fresh: bool = False


class BucketUsage(msgspec.Struct, frozen=True):
    """A bucket's measured usage and its quota.

    The objects of a shared bucket are at its origin, so `usage` counts none. `cached_bytes` is the space that such a
    bucket takes in the caches of the nodes that responded. It is null for all other buckets.
    """

    usage: Usage
    quota: Quota
    cached_bytes: int | None = None


class NewQuota(Quota, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A request to set a bucket's quota. A limit that is null does not apply."""

    bucket: str


class BucketsAdmin:
    """The section of the admin API for listing buckets, and for their usage and quotas."""

    def __init__(self, buckets: Buckets, caches: CacheService) -> None:
        self._buckets = buckets
        self._caches = caches

    @endpoint("GET", "/buckets", "ListBuckets")
    async def page(self, params: BucketsQuery) -> BucketsPage:
        """Return a page of the buckets of all accounts."""
        listing = await self._buckets.node.list(START, PAGE, arguments.decode_cursor(params.cursor), False)
        items = []
        for path, _ in listing.items:
            if bucket := await self._buckets.find(path.removeprefix(START)):  # a list has no documents
                items.append(BucketItem(bucket.name, bucket.owner, bucket.created_ms, bucket.versioning, _of(bucket)))
        return BucketsPage(items, listing.next_after and arguments.encode_cursor(listing.next_after))

    @endpoint("GET", "/buckets/{bucket}/usage", "GetBucketUsage", needs=("s3:ListBucket",))
    async def usage(self, params: UsageQuery) -> BucketUsage:
        """Return a bucket's quota, its numbers of objects and bytes and, for a shared bucket, the cached bytes."""
        bucket = await self._buckets.get(params.bucket)
        cached_bytes = None
        if bucket.is_shared:
            reports, _ = await self._caches.reports(bucket.name, bucket.origin_id)
            cached_bytes = sum(report.usage.cached_bytes for report in reports.values())
        return BucketUsage(await self._buckets.quotas.usage(bucket, params.fresh), _of(bucket), cached_bytes)

    @endpoint("PUT", "/buckets/{bucket}/quota", "PutBucketQuota")
    async def put_quota(self, params: NewQuota) -> Quota:
        """Replace a bucket's quota, or remove the quota if no limit is given. Return the new quota."""
        quota = Quota(params.bytes_max, params.objects_max)

        def edit(bucket: Bucket) -> Bucket:
            return bucket.with_documents(quota=None if quota == Quota() else quota)

        await self._buckets.change(await self._buckets.get(params.bucket), edit, self._buckets.random.token())
        return quota


def _of(bucket: Bucket) -> Quota:
    return bucket.documents.quota or Quota()
