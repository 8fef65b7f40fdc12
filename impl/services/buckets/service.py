"""Buckets: each is a register at a system path, so creating and deleting one is as safe as any other write."""

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from impl.access.credentials import KeyRing
from impl.access.iam.directory import Directory
from impl.environment import Clock
from impl.node.interface import ObjectNode
from impl.s3_errors import (
    InvalidBucketName,
    NoSuchBucket,
)
from impl.services.buckets.guard import BucketGuard
from impl.services.buckets.registers import write_bucket
from impl.services.objects.quotas import Quotas
from impl.services.objects.writers import Writers
from impl.services.registers import PathQueues
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import START, Bucket, check_bucket_name

PAGE: Final = 1000


class Buckets:
    """The buckets of the cluster, and what a change of their objects goes through."""

    def __init__(
        self,
        node: ObjectNode,
        clock: Clock,
        region: str,
        keys: KeyRing,
        writers: Writers,
        *,
        quotas: Quotas,
        directory: Directory | None,
    ) -> None:
        self.directory = directory
        self.writers = writers
        self.guard = BucketGuard(node)
        self.quotas = quotas
        self.changes = PathQueues()
        self.node = node
        self.clock = clock
        self.region = region
        self._keys = keys

    async def require(self, name: str) -> Bucket:
        """The current bucket of this name. Raises NoSuchBucket."""
        head = await self.node.head(registers.path_of(name))
        if head is None or head.deleted:
            raise NoSuchBucket(BucketName=name)
        return self._of_account(registers.of_head(name, head))

    async def adopt(self, name: str) -> bool:
        """Create a closed bucket for imported objects if there is none. False if the name is invalid."""
        try:
            check_bucket_name(name)
        except InvalidBucketName:
            return False
        bucket = registers.placeholder(name, self.clock.now_ms(), self.region)
        await write_bucket(self.node, bucket, bucket.creation_id)
        return True

    async def listed(
        self, prefix: str, after: str | None, most: int | None, is_shown: Callable[[Bucket], bool]
    ) -> tuple[Sequence[Bucket], bool]:
        """The first `most` buckets to show after a name, and whether there are more."""
        buckets: Sequence[Bucket] = ()
        while most is None or len(buckets) <= most:
            page = await self.node.list(START + prefix, PAGE, None if after is None else START + after, False)
            found = (self._of_account(registers.of_head(path.removeprefix(START), head)) for path, head in page.items)
            buckets = (*buckets, *filter(is_shown, found))
            if page.next_after is None:
                break
            after = page.next_after.removeprefix(START)
        return buckets[:most], most is not None and len(buckets) > most

    def account_of(self, owner: str) -> str:
        """The current account for an owner that a register names."""
        return self._keys.keys.account_of(owner)

    def is_root(self, owner: str) -> bool:
        """Does a bucket with this owner belong to root keys alone?"""
        return not owner or self._keys.keys.is_operator(owner)

    def _of_account(self, bucket: Bucket) -> Bucket:
        account = self.account_of(bucket.owner)
        return bucket if account == bucket.owner else msgspec.structs.replace(bucket, owner=account)
