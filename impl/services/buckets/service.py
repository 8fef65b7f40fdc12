"""The service that finds, changes, lists and deletes buckets.

Each bucket is a register at a system path, so creating or deleting a bucket is as safe as any other write.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from impl.access.iam.directory import Directory
from impl.base.environment import Clock, Random
from impl.base.errors import AmberioError, AttachmentConflict, NeverWritten, Overloaded
from impl.base.model import INLINE_BODY_BYTES_MAX, Stored, WholeBody
from impl.base.request_scope import claim_share
from impl.base.s3_errors import (
    InvalidBucketName,
    InvalidBucketState,
    NoSuchBucket,
    OperationAborted,
)
from impl.node.interface import ObjectNode, Written
from impl.origin.definition import origin as definition
from impl.origin.definition.interface import TieredNode
from impl.protocol.operations import Condition
from impl.services.buckets.guard import BucketGuard
from impl.services.encryption.envelope import Method
from impl.services.encryption.service import Encryption
from impl.services.objects.quota_shares import delete_tally
from impl.services.objects.quotas import Quotas
from impl.services.objects.uploads import UploadRegisters
from impl.services.objects.writers import Writers
from impl.services.outbox import Origin
from impl.services.registers import PathQueues
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import START, Bucket, check_bucket_name

PAGE: Final = 1000
ATTEMPTS_MAX: Final = 64
"""The maximum number of attempts to change a bucket when other nodes change it concurrently."""


class Buckets:
    """The service that finds, changes, lists and deletes the cluster's buckets, for all APIs.

    Its attributes also give access to the services that a write of an object needs, such as encryption and quotas.
    """

    def __init__(
        self,
        node: TieredNode,
        clock: Clock,
        random: Random,
        region: str,
        *,
        directory: Directory,
        encryption: Encryption,
        writers: Writers,
        quotas: Quotas,
        guard: BucketGuard,
        default_origin: definition.Origin | None,
        default_origin_id: Callable[[str], str],
    ) -> None:
        self.node = node
        self.clock = clock
        self.random = random
        self.region = region
        self.directory = directory
        self.encryption = encryption
        self.writers = writers
        self.quotas = quotas
        self.guard = guard
        self.default_origin = default_origin
        self.default_origin_id = default_origin_id
        self.uploads = UploadRegisters(node)
        self.changes = PathQueues()

    def origin_id_of(self, bucket: Bucket, key: str | None) -> str:
        """Return the id of the origin that a request may have to wait for, or "" if there is none.

        `key` is None if the request concerns the bucket itself.
        """
        return bucket.origin_id or self.default_origin_id(f"{bucket.name}/{key or ''}")

    async def find(self, name: str) -> Bucket | None:
        """Return the bucket with this name, or None if it does not exist."""
        head = await self.node.head(registers.path_of(name)) if len(name) <= registers.NAME_CHARS_MAX else None
        return None if head is None or head.deleted else self._of_account(registers.of_head(name, head))

    async def require(self, name: str) -> Bucket:
        """Return the bucket with this name, or raise `NoSuchBucket` if it does not exist."""
        if (bucket := await self.find(name)) is None:
            raise NoSuchBucket(BucketName=name)
        return bucket

    async def require_or_adopt(self, name: str) -> Bucket:
        """Return the bucket with this name, creating it first if its objects are still to be imported.

        An import from the default origin may not have reached the bucket's objects yet, so the bucket may be missing.

        Raises:
            NoSuchBucket: The bucket does not exist, and nothing is to be imported under its name.
            OriginError: The origin could not be asked.
        """
        if (bucket := await self.find(name)) is not None:
            return bucket
        claim_share(self.default_origin_id(f"{name}/"))
        if len(name) <= registers.NAME_CHARS_MAX and await self.node.awaits_import(f"{name}/"):
            await self.adopt(name)
        return await self.require(name)

    async def get(self, name: str) -> Bucket:
        """Return the bucket with this name, or raise `NeverWritten`, the "not found" of the native and admin APIs."""
        if (bucket := await self.find(name)) is None:
            raise NeverWritten(f"there is no bucket {name[:100]!r}")
        return bucket

    async def change(
        self, bucket: Bucket, edit: Callable[[Bucket], Bucket], etag: str, write_id: str | None = None
    ) -> None:
        """Apply an edit to a bucket's settings, without overwriting a concurrent change.

        Args:
            bucket: The bucket as the caller has read it.
            edit: Returns the changed bucket. After a conflict, it is called again with the current bucket.
            etag: The new etag of the bucket's register, which must be unique.

        Raises:
            NoSuchBucket: The bucket has been deleted.
            OperationAborted: The bucket has been deleted and created again.
            InvalidBucketState: The bucket would have object lock or replication without versioning.
            AttachmentConflict: The bucket would have a feature that its shared origin rules out.
            Overloaded: Every attempt conflicted with another change.
        """
        async with self.changes.turn(registers.path_of(bucket.name)) as has_waited:
            found = await self.require(bucket.name) if has_waited else bucket
            for _ in range(ATTEMPTS_MAX):
                if not found.is_same(bucket):
                    raise OperationAborted()
                _check_versioning(changed := edit(found))
                check_origin(changed)
                if changed.documents.quota and not found.documents.quota:
                    await delete_tally(self.node, found)  # It has missed the writes since an earlier quota.
                if (await write_bucket(self.node, changed, etag, write_id)).outcome != "refused":
                    if not changed.documents.quota:
                        await self._forget_quota(found)
                    return
                found = await self.require(bucket.name)
        raise Overloaded(f"the bucket {bucket.name!r} is being changed too often; try again")

    async def delete(self, bucket: Bucket, token: str) -> None:
        """Delete an empty bucket, and then abort its multipart uploads.

        `token` must be unique in the cluster for each call. The errors are those of `BucketGuard.delete`, and
        `AttachmentConflict` if the bucket is still attached to an origin.
        """
        if bucket.origin is not None:
            raise AttachmentConflict(f"the bucket {bucket.name} has an origin; an operator must detach it first")
        await self.guard.delete(bucket.name, token, bucket.creation_id)
        await self._forget_quota(bucket)
        await self.uploads.end_all(bucket)

    async def create_object(
        self,
        bucket: Bucket,
        by: Origin,
        path: str,
        body: bytes,
        content_type: str,
        *,
        etag: str = "",
        source: Method | None = None,
    ) -> None:
        """Write an object that the server has generated, such as an access log, unless the object already exists.

        The bucket's quota, encryption, versioning and rules apply. No permission is checked.

        Args:
            by: The request or job behind the write, which events name.
            etag: The object's ETag unless it is encrypted, or "" to use the one that `Encryption.store_in` computes.
            source: The encryption of the data from which the body was derived. See `Encryption.store_in`.
        """

        async def create() -> None:
            inline_bytes_max = 0 if bucket.is_versioned else INLINE_BODY_BYTES_MAX
            await self.quotas.reserve(bucket, path, len(body))
            stored, sealed = await self.encryption.store_in(bucket, path, WholeBody(body), inline_bytes_max, source)
            await self.guard.require_same(bucket)
            written = await self.writers.into(bucket, by).write(
                path,
                msgspec.structs.replace(stored, etag=etag) if etag and not sealed else stored,
                condition=Condition("absent"),
                write_id=None,
                content_type=content_type,
                attributes=sealed,
                versioned=bucket.is_versioned,
            )
            if written.outcome != "refused":
                await self.guard.revalidate(bucket, path, written, self.random.token())

        await asyncio.create_task(create())  # a quota has one reservation for each task

    async def adopt(self, name: str) -> bool:
        """Create a placeholder bucket for imported objects, unless the bucket already exists.

        Only root keys may use a placeholder. The result is False if `name` is not a valid bucket name, otherwise True.
        """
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
        """Return a page of the buckets whose names start with `prefix`, and whether more follow.

        Args:
            after: The name after which the page starts, or None to start at the beginning.
            most: The maximum number of buckets, or None for no limit.
            is_shown: Returns whether to include a bucket.
        """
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
        """Return the current account name for an owner as it is stored in a register."""
        return self.directory.ring.keys.account_of(owner)

    def is_root(self, owner: str) -> bool:
        """Return whether a bucket's owner is "" (nobody) or an account that has only root keys."""
        return not owner or self.directory.ring.keys.is_operator(owner)

    async def _forget_quota(self, bucket: Bucket) -> None:
        if bucket.documents.quota:
            with suppress(AmberioError):  # Nothing reads the tally any more.
                await delete_tally(self.node, bucket)

    def _of_account(self, bucket: Bucket) -> Bucket:
        account = self.account_of(bucket.owner)
        return bucket if account == bucket.owner else msgspec.structs.replace(bucket, owner=account)


async def write_bucket(
    node: ObjectNode, bucket: Bucket, etag: str, write_id: str | None = None, condition: Condition | None = None
) -> Written:
    """Write a bucket's settings to its register. The outcome is "refused" if the condition does not hold.

    Args:
        etag: The new etag of the register, which must be unique.
        condition: The condition of the write. By default, the register must still have `bucket.etag`, or must be absent
            if that is "".
    """
    body = registers.body(bucket)
    return await node.write(
        registers.path_of(bucket.name),
        Stored(body, (), len(body), etag),
        condition=condition or (Condition("etag_is", bucket.etag) if bucket.etag else Condition("absent")),
        write_id=write_id,
        content_type="",
        attributes=registers.attributes(bucket),
    )


def check_origin(bucket: Bucket) -> None:
    """Raise `AttachmentConflict` if a bucket with a shared origin has a feature such as versioning or a quota.

    These features cannot work here, because they would miss the writes that others make directly at the origin.
    """
    documents = bucket.documents
    features = {
        "versioning": bucket.versioning,
        "object lock": documents.object_lock,
        "default encryption": documents.encryption,
        "lifecycle rules": documents.lifecycle,
        "notifications": documents.notification,
        "replication": documents.replication,
        "a quota": documents.quota,
    }
    if bucket.is_shared and (used := [name for name, configured in features.items() if configured]):
        raise AttachmentConflict(f"a shared bucket cannot have {' or '.join(used)} here; configure that at its origin")


def _check_versioning(bucket: Bucket) -> None:
    """Raise `InvalidBucketState` if the bucket has object lock or replication but versioning is not enabled.

    The bucket is checked as it is about to be written, so that two concurrent changes cannot together break the rule.
    """
    if bucket.documents.object_lock is not None and not bucket.is_versioned:
        raise InvalidBucketState("Versioning must be Enabled on a bucket with an Object Lock configuration.")
    if bucket.documents.replication is not None and not bucket.is_versioned:
        raise InvalidBucketState("Versioning must be Enabled on a bucket with a replication configuration.")
