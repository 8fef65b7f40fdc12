"""The buckets of all accounts, their usage and their quotas."""

from typing import Final

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.http import arguments
from impl.services.buckets.service import Buckets
from impl.services.objects.quotas import Usage
from impl.services.rules.bucket import START, Bucket, Quota, Versioning

PAGE: Final = 100


class BucketsQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`cursor` is from the last page."""

    cursor: str | None = None


class BucketItem(msgspec.Struct, frozen=True):
    """A bucket. `owner` is an account, or "" for none."""

    bucket: str
    owner: str
    created_ms: int
    versioning: Versioning
    quota: Quota


class BucketsPage(msgspec.Struct, frozen=True):
    """Buckets, by name."""

    items: list[BucketItem]
    next_cursor: str | None


class UsageQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`fresh`: list even a large bucket that was measured a short time ago."""

    bucket: str
    fresh: bool = False


class BucketUsage(msgspec.Struct, frozen=True):
    """What a bucket holds, and what it may hold."""

    usage: Usage
    quota: Quota


class NewQuota(Quota, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The quota of a bucket."""

    bucket: str


class BucketsAdmin:
    """The operations on buckets."""

    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets

    @endpoint("GET", "/buckets", "ListBuckets")
    async def page(self, params: BucketsQuery) -> BucketsPage:
        """A page of the buckets of all accounts."""
        listing = await self._buckets.node.list(START, PAGE, arguments.decode_cursor(params.cursor), False)
        items = []
        for path, _ in listing.items:
            if bucket := await self._buckets.find(path.removeprefix(START)):  # a list has no documents
                items.append(BucketItem(bucket.name, bucket.owner, bucket.created_ms, bucket.versioning, _of(bucket)))
        return BucketsPage(items, listing.next_after and arguments.encode_cursor(listing.next_after))

    @endpoint("GET", "/buckets/{bucket}/usage", "GetBucketUsage", needs=("s3:ListBucket",))
    async def usage(self, params: UsageQuery) -> BucketUsage:
        """The objects and bytes in a bucket, found by listing it, and its quota."""
        bucket = await self._buckets.get(params.bucket)
        return BucketUsage(await self._buckets.quotas.usage(bucket, params.fresh), _of(bucket))

    @endpoint("PUT", "/buckets/{bucket}/quota", "PutBucketQuota")
    async def put_quota(self, params: NewQuota) -> Quota:
        """Replace a bucket's quota; without any limit, remove it."""
        quota = Quota(params.bytes_max, params.objects_max)

        def edit(bucket: Bucket) -> Bucket:
            return bucket.with_documents(quota=None if quota == Quota() else quota)

        await self._buckets.change(await self._buckets.get(params.bucket), edit, self._buckets.random.token())
        return quota


def _of(bucket: Bucket) -> Quota:
    return bucket.documents.quota or Quota()
