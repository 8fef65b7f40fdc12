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
from impl.origin.interface import TieredNode
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.rules.bucket import Bucket, creation_id_of, object_path, of_head, path_of

DELETING: Final = "deleting"
"""The attribute that marks a bucket as about to be deleted."""
ATTEMPTS_MAX: Final = 16
"""How often to retry after a conflict with another client; each conflict means that some client made progress."""


_NEVER: Final = Condition("etag_is", "no bucket has this")


class BucketGuard:
    """Creates and deletes buckets, and confirms writes into them."""

    def __init__(self, node: TieredNode, before_creation: Callable[[str], Awaitable[None]]) -> None:
        self._node = node
        self._before_creation = before_creation
        """Returns once no recovery would bring back what was deleted under a name. Raises AmberioError."""

    async def create_empty(self, name: str, write: Callable[[Condition], Awaitable[Written]]) -> Written:
        """Create a bucket by calling `write`, provided that nothing is stored under its name. "refused": it exists.

        Raises BucketAlreadyExists if something is stored, and OperationAborted if every attempt hit a conflict.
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
        """For a write that began outside any bucket: raises Conflict if an account has created this one since.

        Otherwise `create_empty` will see everything that was written before this call.
        """
        for _ in range(ATTEMPTS_MAX):
            head = await self._node.head(path_of(name))
            if head is not None and not head.deleted and (owner := of_head(name, head).owner):
                raise Conflict(f"{owner} has created the bucket {name} meanwhile, and owns whatever is written there")
            if head is None or not head.marker or await self._cancel(name, head):
                return
        raise Conflict(f"a bucket {name} is being created; try again")

    async def _cancel(self, name: str, reservation: Head) -> bool:
        """Remove a reservation; False if the register has changed since."""
        unchanged = Condition("generation_is", generation=reservation.generation)
        return (await self._node.delete(path_of(name), condition=unchanged, write_id=None)).outcome != "refused"

    async def delete(self, bucket: str, token: str, creation_id: str | None = None) -> None:
        """Delete an empty bucket. `token` must be unique in the cluster for each call.

        With a `creation_id`, only that bucket: another client may have made a new one of this name meanwhile.
        An existing mark serves as well as a new one: the listing sees every write that was acknowledged before it.
        Raises NoSuchBucket, BucketNotEmpty, and OperationAborted if every attempt conflicted with a write.
        """

        async def delete(head: Head, unchanged: Condition) -> Written:
            return await self._node.delete(path_of(bucket), condition=unchanged, write_id=None)

        await self.end(bucket, token, creation_id, delete)

    async def end(
        self, bucket: str, token: str, creation_id: str | None, write: Callable[[Head, Condition], Awaitable[Written]]
    ) -> None:
        """The same with any `write` that ends this creation id, which is as a deletion and a creation in one step."""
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
        """Is there nothing in the bucket that prevents its deletion? What is yet to be imported does, too."""
        if await self._node.awaits_import(object_path(bucket, "")):
            return False
        found = await self._node.list(object_path(bucket, ""), 1, None, False, with_older=True)
        return not found.items

    async def require_same(self, bucket: Bucket) -> None:
        """Raises NoSuchBucket if the bucket was deleted, even if another now has its name."""
        head = await self._node.head(path_of(bucket.name))
        if head is None or head.deleted or creation_id_of(head) != bucket.creation_id:
            raise NoSuchBucket(BucketName=bucket.name)

    async def revalidate(self, bucket: Bucket, path: str, written: WriteResult, token: str) -> None:
        """Confirm that a write can be acknowledged: its bucket exists, and a delete of it will see the object.

        Call this before acknowledging anything that must keep a bucket from being deleted, with the bucket as it was
        when the request began. This is the write's second read. Raises NoSuchBucket if the write was undone, and
        OutcomeUnknown if that is uncertain or the bucket has been recreated.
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
        """The bucket's creation id, once no delete can succeed without listing again; None if the bucket is gone."""
        for attempt in range(ATTEMPTS_MAX):
            head = await self._node.head(path_of(name))
            if head is None or head.deleted:
                return None
            if not is_marked(head) or await self._rewrite(name, head, f"used-{token}-{attempt}", marked=False):
                return creation_id_of(head)
        raise OutcomeUnknown("written, but the bucket was repeatedly marked for deletion; try again")

    async def _rewrite(self, bucket: str, head: Head, etag: str, *, marked: bool) -> bool:
        """Set or clear the mark if the bucket's register is still at `head`. Returns whether that was done.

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
    """The condition for undoing a write: none for its own version, but the null version may be replaced by now."""
    if written.version != NULL_VERSION:
        return NO_CONDITION
    return Condition("generation_is", generation=written.generation)


def is_marked(bucket: Head) -> bool:
    """Is the bucket with this head marked for deletion?"""
    return DELETING in dict(bucket.attributes)
