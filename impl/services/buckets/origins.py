"""Attaches buckets to origins, changes the attachment, and ends it. Only operators reach this."""

from collections.abc import Callable
from contextlib import suppress
from typing import Literal

import msgspec
from msgspec.structs import replace

from impl.errors import AmberioError, AttachmentConflict, InvalidArgument, OriginUnavailable, OutcomeUnknown
from impl.keys.cluster_keys import ClusterKeys
from impl.model import Head, Stored
from impl.node.cache.calls import Key
from impl.node.cache.clean import Cache
from impl.node.interface import Written
from impl.origin.client import OriginLink
from impl.origin.definition import SEALED_KEY, AccessKey, Origin, StoredKey
from impl.origin.probe import probe, region_of
from impl.protocol.change import NO_CONDITION, Condition
from impl.s3_errors import BucketNotEmpty, OriginRefusal
from impl.services.buckets.service import Buckets, check_origin, write_bucket
from impl.services.rules.bucket import Bucket, check_bucket_name, of_head, path_of

NewCredentials = AccessKey | Literal["environment", "anonymous"]


class Attachments:
    """All methods raise AttachmentConflict if the bucket is not in a state for them."""

    def __init__(self, buckets: Buckets, cache: Cache, keys: ClusterKeys) -> None:
        self._buckets = buckets
        self._node = buckets.node
        self._cache = cache
        self._keys = keys

    async def get(self, name: str) -> tuple[Bucket, Origin]:
        """A bucket and its origin. Raises NeverWritten if there is no such bucket."""
        bucket = await self._buckets.get(name)
        if bucket.origin is None:
            raise AttachmentConflict(f"the bucket {name} has no origin; attach it to one first")
        return bucket, bucket.origin

    async def attach(self, name: str, wanted: Origin, credentials: NewCredentials, owner: str) -> Origin:
        """Test an origin, and attach a bucket to it; a missing one is created for the account `owner`.

        Raises InvalidArgument if the origin refuses the test, OriginUnavailable if it does not answer.
        """
        found = await self._buckets.find(check_bucket_name(name))
        bucket = found or Bucket(name, self._buckets.clock.now_ms(), owner, self._buckets.region)
        if self._node.is_logged(path_of(name)):
            raise AttachmentConflict(f"the bucket {name} is in log.buckets; use another name")
        self._attached(bucket, wanted)
        origin = await self._tested(replace(wanted, id=self._buckets.random.token()[:16]), credentials)
        try:
            await (self._convert(bucket, origin) if found else self._create(self._attached(bucket, origin)))
        except AmberioError as error:
            if not isinstance(error, OutcomeUnknown):
                await self._delete_key(origin)
            raise
        return origin

    async def change(
        self, name: str, edit: Callable[[Origin], Origin], credentials: NewCredentials | None = None
    ) -> Origin:
        """Change the settings of an attachment. It is tested again if they concern access. Raises as `attach`."""
        bucket, before = await self.get(name)
        origin = edit(before)
        _check_mode(origin)
        if origin.location != before.location:
            origin = replace(origin, id=self._buckets.random.token()[:16])
        if origin.location.endpoint_url != before.location.endpoint_url and credentials is None:
            raise InvalidArgument("credentials are not sent to another endpoint unless you give them again")
        if credentials or origin.id != before.id or (before.is_read_only and not origin.is_read_only):
            origin = await self._tested(origin, credentials)
        await self._replace(bucket, before, origin)
        return origin

    async def detach(self, name: str) -> None:
        """End an attachment. The objects stay at the origin, and the bucket is empty."""
        await self._replace(*await self.get(name), None)

    async def _tested(self, origin: Origin, credentials: NewCredentials | None) -> Origin:
        """The origin with what it supports, and with these credentials, which are stored."""
        origins, link = self._cache.origins, OriginLink(self._buckets.clock)
        if isinstance(credentials, AccessKey):
            origin = replace(origin, credentials=StoredKey(credentials.access_key_id, self._buckets.random.token()))
        elif credentials is not None:
            origin = replace(origin, credentials=credentials)
        key = credentials if isinstance(credentials, AccessKey) else await origins.credentials(origin)
        try:
            region = await region_of(await origins.client_with(origin, key, link))
            origin = replace(origin, location=replace(origin.location, region=region))
            origin = await probe(await origins.client_with(origin, key, link), self._buckets.random.token())
        except (OriginRefusal, OriginUnavailable, OutcomeUnknown) as error:
            raise _failed_test(origin, error, link.traffic.trouble) from error
        if isinstance(credentials, AccessKey) and isinstance(origin.credentials, StoredKey):
            await self._store_key(origin.credentials, credentials)
        return origin

    def _attached(self, bucket: Bucket, origin: Origin) -> Bucket:
        """With a new creation id, so that no write to the bucket's registers is acknowledged any more."""
        if bucket.origin is not None:
            raise AttachmentConflict(
                f"{bucket.name} is attached to {bucket.origin.location.url}; change or detach that"
            )
        _check_mode(origin)
        check_origin(attached := replace(bucket, origin=origin, creation_id=self._buckets.random.token()))
        return attached

    async def _create(self, bucket: Bucket) -> None:
        async def write(condition: Condition) -> Written:
            return await write_bucket(self._node, bucket, bucket.creation_id, condition=condition)

        if (await self._buckets.guard.create_empty(bucket.name, write)).outcome == "refused":
            raise AttachmentConflict(f"a bucket {bucket.name} has just been created; try again")

    async def _convert(self, bucket: Bucket, origin: Origin) -> None:
        async def write(head: Head, unchanged: Condition) -> Written:
            attached = self._attached(of_head(bucket.name, head), origin)
            return await write_bucket(self._node, attached, attached.creation_id, condition=unchanged)

        try:
            await self._buckets.guard.end(bucket.name, origin.id, bucket.creation_id, write)
        except BucketNotEmpty:
            raise AttachmentConflict(
                f"the bucket {bucket.name} has objects, which those of a shared origin would hide; use another name"
            ) from None
        with suppress(AmberioError):  # garbage collection ends them otherwise
            await self._buckets.uploads.end_all(bucket)

    async def _replace(self, bucket: Bucket, before: Origin, origin: Origin | None) -> None:
        def edit(found: Bucket) -> Bucket:
            if found.origin != before:
                raise AttachmentConflict(f"the origin of {bucket.name} has just been changed; try again")
            return replace(found, origin=origin)

        await self._buckets.change(bucket, edit, self._buckets.random.token())
        if origin is None or origin.credentials != before.credentials:
            await self._delete_key(before)
        if origin is None or origin.id != before.id:
            with suppress(AmberioError):  # nothing reads them any more, and eviction removes them
                await self._cache.drop(Key(bucket.name, before.id, ""), with_pages=True)

    async def _store_key(self, stored: StoredKey, key: AccessKey) -> None:
        sealed = await self._keys.seal(msgspec.json.encode(key), stored.path)
        await self._node.write(
            stored.path,
            Stored(b"", (), 0, stored.name),
            condition=NO_CONDITION,
            write_id=None,
            content_type="",
            attributes=((SEALED_KEY, sealed),),
        )

    async def _delete_key(self, origin: Origin) -> None:
        if isinstance(origin.credentials, StoredKey):
            with suppress(AmberioError):  # it stays sealed, and unused
                await self._node.delete(origin.credentials.path, condition=NO_CONDITION, write_id=None)


def _check_mode(origin: Origin) -> None:
    if not origin.is_shared:
        raise InvalidArgument(f"mode is {origin.mode}, which only the section `archive` offers; use shared")


def _failed_test(origin: Origin, error: AmberioError, trouble: str | None) -> AmberioError:
    where = f"{origin.location.url} at {origin.location.endpoint_url or 'AWS'}"
    if error.status == 503:
        return OriginUnavailable(f"{where} cannot be reached: {trouble or error}; check the endpoint")
    remedy = "check its name and the credentials"
    if error.status == 403 and not origin.is_read_only:
        remedy += "; if they may only read, attach it read-only"
    return InvalidArgument(f"{where} answers {error.code} ({str(error).rstrip('.')}); {remedy}")
