"""Keeps DeleteBucket from losing acknowledged objects to concurrent writes. Spec: Bucket.tla.

Conditional writes are atomic only within one register, and an object and its bucket are different registers. So each
side first records what it is about to do, and then checks whether the other has done the same:

    DeleteBucket    marks the bucket, lists it, and deletes it if the mark is unchanged
    a write         writes the object, reads the bucket again, and only then is acknowledged

If the write's second read comes before the mark, the listing comes after the write and sees the object. If it comes
after the mark, the write removes the mark, so the conditional delete is refused and must list again. If the bucket is
already gone, the write undoes itself and reports NoSuchBucket. If the bucket has been recreated under the same name,
the write reports that its outcome is unknown. It cannot report success, as another write that found no bucket may have
overwritten the object and then undone both. Nor can it undo itself, as it may have overwritten an object that the new
bucket has acknowledged. There are no clocks and no locks, and a mark left by a crashed node is harmless.

The same idea keeps a tenant's new bucket from adopting blobs that root keys have written outside any bucket:

    CreateBucket    reserves the name, lists it, and creates the bucket if the reservation is unchanged
    root's write    writes the blob, reads the bucket's register, cancels any reservation, and only then is acknowledged

A reservation is a delete marker in the bucket's register, so for every other request there is no bucket yet.

As in S3, uploads in progress do not keep a bucket alive: they are deleted with it (multipart.py).
"""

from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from impl.base.errors import AmberioError, Conflict, OutcomeUnknown
from impl.base.model import NULL_VERSION, Head, Stored
from impl.base.s3_errors import BucketAlreadyExists, BucketNotEmpty, NoSuchBucket, OperationAborted
from impl.node.interface import WriteResult, Written
from impl.origin.definition.interface import TieredNode
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.rules.bucket import Bucket, creation_id_of, object_path, of_head, path_of

DELETING: Final = "deleting"
"""The attribute that marks a bucket as about to be deleted."""
ATTEMPTS_MAX: Final = 16
"""The maximum number of attempts when other clients conflict. Each conflict means that some client made progress."""


_NEVER: Final = Condition("etag_is", "no bucket has this")


class BucketGuard:
    """The protocol that orders the creation and deletion of buckets with concurrent object writes (Bucket.tla).

    A bucket is never deleted while it holds an acknowledged object, provided that every writer calls `revalidate`
    before it acknowledges its write.
    """

    def __init__(self, node: TieredNode, before_creation: Callable[[str], Awaitable[None]]) -> None:
        self._node = node
        self._before_creation = before_creation
        """A hook that waits until no recovery could bring back what was deleted under a bucket name.

        The hook may raise `AmberioError`.
        """

    async def create_empty(self, name: str, write: Callable[[Condition], Awaitable[Written]]) -> Written:
        """Create a bucket, provided that no objects are stored under its name.

        Args:
            write: Writes the bucket's register under the given condition. It may be called more than once.

        Returns:
            The result of `write`. The outcome "refused" means that the bucket already exists.

        Raises:
            BucketAlreadyExists: There is no such bucket, but objects are stored under its name.
            OperationAborted: Every attempt conflicted with another request.
        """
        for _ in range(ATTEMPTS_MAX):
            head = await self._node.head(path_of(name))
            if head is not None and not head.deleted:
                return await write(_NEVER)  # a retry still gets its first outcome
            if head is None or not head.marker:
                found = Condition("generation_is", generation=head.generation if head else 0)
                await self._node.mark(path_of(name), condition=found, write_id=None, versioned=False)
            elif await self.is_empty(name):
                await self._before_creation(name)
                written = await write(Condition("generation_is", generation=head.generation))
                if written.outcome != "refused":
                    return written
            elif await self._cancel(name, head):
                raise BucketAlreadyExists(BucketName=name)
        raise OperationAborted()

    async def require_unowned(self, name: str) -> None:
        """Check that no account has created the bucket `name` since a write outside any bucket began.

        Any reservation of the name is cancelled, so `create_empty` will see everything that was written before this
        call.

        Raises:
            Conflict: An account now owns the bucket, or the name was reserved again at every attempt.
        """
        for _ in range(ATTEMPTS_MAX):
            head = await self._node.head(path_of(name))
            if head is not None and not head.deleted and (owner := of_head(name, head).owner):
                raise Conflict(f"{owner} has created the bucket {name} meanwhile, and owns whatever is written there")
            if head is None or not head.marker or await self._cancel(name, head):
                return
        raise Conflict(f"a bucket {name} is being created; try again")

    async def _cancel(self, name: str, reservation: Head) -> bool:
        """Remove the reservation of a bucket name. Return False if the register has changed since it was read."""
        unchanged = Condition("generation_is", generation=reservation.generation)
        return (await self._node.delete(path_of(name), condition=unchanged, write_id=None)).outcome != "refused"

    async def delete(self, bucket: str, token: str, creation_id: str | None = None) -> None:
        """Delete a bucket if it is empty.

        The bucket is marked, listed, and then deleted if the mark is unchanged. A mark that another request has left is
        reused, because the listing sees every write that was acknowledged before that mark.

        Args:
            token: A string that is unique in the cluster for each call.
            creation_id: If given, only the bucket with this id is deleted, and not a newer bucket of the same name.

        Raises:
            NoSuchBucket: The bucket does not exist, or has another creation id.
            BucketNotEmpty: The bucket contains an object or a version.
            OperationAborted: Every attempt conflicted with a write.
        """

        async def delete(head: Head, unchanged: Condition) -> Written:
            return await self._node.delete(path_of(bucket), condition=unchanged, write_id=None)

        await self.end(bucket, token, creation_id, delete)

    async def end(
        self, bucket: str, token: str, creation_id: str | None, write: Callable[[Head, Condition], Awaitable[Written]]
    ) -> None:
        """Delete an empty bucket, or replace it with a new one, by means of a write that the caller supplies.

        The other arguments and the errors are those of `delete`.

        Args:
            write: Called with the bucket's head and a condition. Under that condition, it must either delete the bucket
                or give it a new creation id, which acts as a deletion and a creation in one step.
        """
        for attempt in range(ATTEMPTS_MAX):
            head = await self._node.head(path_of(bucket))
            if head is None or head.deleted or creation_id not in (None, creation_id_of(head)):
                raise NoSuchBucket(BucketName=bucket)
            mark = head.etag if is_marked(head) else f"mark-{token}-{attempt}"
            if not is_marked(head) and not await self._rewrite(bucket, head, f"{mark}", marked=True):
                continue
            if not await self.is_empty(bucket):
                marked = msgspec.structs.replace(head, etag=mark)
                await self._rewrite(bucket, marked, f"kept-{token}-{attempt}", marked=False)
                raise BucketNotEmpty(BucketName=bucket)
            written = await write(head, Condition("etag_is", mark))
            if written.outcome != "refused":
                return
        raise OperationAborted()

    async def is_empty(self, bucket: str) -> bool:
        """Return whether a bucket has no objects, no older versions, and no pending import from its origin."""
        if await self._node.awaits_import(object_path(bucket, "")):
            return False
        found = await self._node.list(object_path(bucket, ""), 1, None, False, with_older=True)
        return not found.items

    async def require_same(self, bucket: Bucket) -> None:
        """Raise `NoSuchBucket` if the bucket has been deleted, even if a new bucket now has its name.

        Call this after all slow work, just before a write is committed. `revalidate` can undo neither a locked version
        nor a write into a new bucket.
        """
        head = await self._node.head(path_of(bucket.name))
        if head is None or head.deleted or creation_id_of(head) != bucket.creation_id:
            raise NoSuchBucket(BucketName=bucket.name)

    async def revalidate(self, bucket: Bucket, path: str, written: WriteResult, token: str) -> None:
        """Confirm that a write may be acknowledged: its bucket exists, and DeleteBucket will see the object.

        Call this method before acknowledging any write that must keep a bucket from being deleted. It reads the bucket
        again, and clears the mark of any deletion in progress.

        Args:
            bucket: The bucket as it was when the request began.
            token: A string that is unique in the cluster for each call.

        Raises:
            NoSuchBucket: The bucket is gone, and the write has been undone.
            OutcomeUnknown: The bucket has been recreated, or the check or the undoing failed.
        """
        try:
            stands = await self._stands(bucket.name, token)
            if stands is None:
                condition = _still_there(written)
                await self._node.delete(path, condition=condition, write_id=None, version=written.version)
        except OutcomeUnknown:
            raise
        except AmberioError as error:
            raise OutcomeUnknown(f"written, but it is not known whether the bucket still exists: {error}") from error
        if stands is None:
            raise NoSuchBucket(BucketName=bucket.name)
        if stands != bucket.creation_id:
            raise OutcomeUnknown("the bucket was concurrently deleted and recreated; try again")

    async def _stands(self, name: str, token: str) -> str | None:
        """Clear any deletion mark, and return the bucket's creation id, or None if the bucket is gone.

        Afterwards, no deletion can succeed without listing the bucket again.
        """
        for attempt in range(ATTEMPTS_MAX):
            head = await self._node.head(path_of(name))
            if head is None or head.deleted:
                return None
            if not is_marked(head) or await self._rewrite(name, head, f"used-{token}-{attempt}", marked=False):
                return creation_id_of(head)
        raise OutcomeUnknown("written, but the bucket was repeatedly marked for deletion; try again")

    async def _rewrite(self, bucket: str, head: Head, etag: str, *, marked: bool) -> bool:
        """Set or clear the deletion mark if the bucket is unchanged since `head`, and return whether it was.

        Etags are never reused, so a mark that was cleared and set again counts as a different mark.
        """
        kept = tuple(pair for pair in head.attributes if pair[0] != DELETING)
        written = await self._node.write(
            path_of(bucket),
            Stored(head.body, head.parts, head.size_bytes, etag),
            condition=Condition("etag_is", head.etag),
            write_id=None,
            content_type=head.content_type,
            attributes=(*kept, (DELETING, "1")) if marked else kept,
        )
        return written.outcome != "refused"


def _still_there(written: WriteResult) -> Condition:
    """Return the condition under which a write is undone.

    A version with its own id needs no condition. The null version does, as another write may have replaced it.
    """
    if written.version != NULL_VERSION:
        return NO_CONDITION
    return Condition("generation_is", generation=written.generation)


def is_marked(bucket: Head) -> bool:
    """Return whether the head of a bucket's register is marked for deletion."""
    return DELETING in dict(bucket.attributes)
