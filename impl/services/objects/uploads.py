"""The registers of multipart uploads: their paths, and their deletion.

An upload has one register, and each of its parts has another. Hexadecimal preserves the order and prefixes of keys:

    /u/<bucket>/<start of the upload id>/<key in hex>/<upload id>
    /p/<upload id>/<number, five digits>

An upload id starts with a hash of its bucket's creation id, so the uploads of a deleted bucket do not appear in a new
bucket of the same name.

An upload ends when its register or its bucket is deleted. The request that ends it also deletes the registers of its
parts, because they keep bytes on the disks. Parts are left behind if that request's node dies or loses its quorum, or
if a part arrives late. `end_leftovers` deletes those parts.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final

from impl.base.errors import AmberioError
from impl.base.model import UPLOAD_PARTS_START, UPLOADS_START, Head
from impl.origin.definition.interface import TieredNode
from impl.protocol.operations import NO_CONDITION
from impl.services.registers import is_ours, walk
from impl.services.rules.bucket import Bucket, creation_id_of, path_of

_ID_START_CHARACTERS: Final = 16
_ABOVE: Final = "\U0010ffff"
"""A character that sorts after every part number, used to skip the rest of an upload in a listing."""


def upload_path(bucket: str, key: str, upload_id: str) -> str:
    """Return the path of the register that represents a multipart upload."""
    return f"{UPLOADS_START}{bucket}/{upload_id[:_ID_START_CHARACTERS]}/{key.encode().hex()}/{upload_id}"


def destination_of(path: str) -> str:
    """Return the path of the object that an upload will become, given a path that `upload_path` has built."""
    bucket, _, key, _ = path.removeprefix(UPLOADS_START).split("/")
    return f"{bucket}/{bytes.fromhex(key).decode()}"


def part_path(upload_id: str, number: int) -> str:
    """Return the path of the register that holds one part of a multipart upload."""
    return f"{UPLOAD_PARTS_START}{upload_id}/{number:05}"


def part_number(path: str) -> int:
    """Return the part number in a path that `part_path` has built."""
    return int(path.rpartition("/")[2])


def id_start(creation_id: str) -> str:
    """Return the prefix shared by the ids of all uploads to the bucket with this creation id."""
    return hashlib.sha256(creation_id.encode()).hexdigest()[:_ID_START_CHARACTERS]


def start_of(bucket: Bucket) -> str:
    """Return the path prefix of the registers of a bucket's multipart uploads."""
    return f"{UPLOADS_START}{bucket.name}/{id_start(bucket.creation_id)}/"


class UploadRegisters:
    """Read and delete access to the registers that store multipart uploads and their parts."""

    def __init__(self, node: TieredNode) -> None:
        self._node = node

    async def find(self, bucket: Bucket, key: str, upload_id: str) -> Head | None:
        """Return the head of an upload's register, or None if the bucket has no such upload in progress."""
        head = await self._node.head(upload_path(bucket.name, key, upload_id))
        return None if head is None or head.deleted or not upload_id.startswith(id_start(bucket.creation_id)) else head

    def of_key(self, bucket: Bucket, key: str) -> AsyncIterator[tuple[str, Head]]:
        """Yield the path and head of the register of each upload in progress for an object key."""
        return self._all(f"{start_of(bucket)}{key.encode().hex()}/")

    async def parts(self, upload_id: str) -> dict[int, Head]:
        """Return the heads of an upload's parts, by part number."""
        return {part_number(path): head async for path, head in self._all(f"{UPLOAD_PARTS_START}{upload_id}/")}

    async def end(self, path: str) -> None:
        """Delete the multipart upload whose register is at `path`, and then its parts.

        The upload is deleted first, so that it accepts no more parts. An error in that step propagates. Parts that
        cannot be deleted now are left to `end_leftovers`. If a part is written after the parts were listed, its own
        request finds no upload and deletes the part.
        """
        await self._delete(path)
        with suppress(AmberioError):
            await self._delete_parts(path.rpartition("/")[2])

    async def end_all(self, bucket: Bucket) -> None:
        """Delete all multipart uploads of a deleted bucket. After an error, leave the rest to `end_leftovers`."""
        with suppress(AmberioError):
            async for path, _ in self._all(start_of(bucket)):
                await self.end(path)

    async def end_leftovers(self) -> None:
        """Delete orphaned parts, and the uploads of deleted buckets, as far as they are assigned to this node.

        Parts are listed before uploads. An upload is registered before its first part, and a listing includes every
        write that was acknowledged before it began. If a part's upload is not listed, that upload has therefore ended.

        An upload, its parts and its bucket are always in the same store. Each store is checked separately, so a bucket
        that is hidden by another store keeps its uploads.

        Raises:
            AmberioError: A read or a deletion failed.
        """
        for store in self._node.stores():
            await UploadRegisters(store)._end_leftovers()

    async def _end_leftovers(self) -> None:
        with_parts = {upload_id: first async for upload_id, first in self._with_parts()}
        going_on: set[str] = set()
        stands: dict[tuple[str, str], bool] = {}
        async for path, _ in self._all(UPLOADS_START):
            bucket, start, _, upload_id = path.removeprefix(UPLOADS_START).split("/")
            if (bucket, start) not in stands:  # asked after the list, as the bucket may just have been made again
                stands[bucket, start] = start == await self._id_start(bucket)
            if stands[bucket, start]:
                going_on.add(upload_id)
            elif is_ours(self._node, path):
                await self._delete(path)
        for upload_id in sorted(with_parts.keys() - going_on):
            if is_ours(self._node, with_parts[upload_id]):
                await self._delete_parts(upload_id)

    async def _with_parts(self) -> AsyncIterator[tuple[str, str]]:
        """Yield (upload id, path of the first part) for each upload id under which parts are stored."""
        after: str | None = None
        while True:
            page = await self._node.list(UPLOAD_PARTS_START, self._node.advanced.list_page_paths, after, False)
            firsts: dict[str, str] = {}
            for path, _ in page.items:
                firsts.setdefault(path.removeprefix(UPLOAD_PARTS_START).partition("/")[0], path)
            for first in firsts.items():
                yield first
            if page.next_after is None or not firsts:
                return
            after = f"{UPLOAD_PARTS_START}{next(reversed(firsts))}/{_ABOVE}"  # skips its other parts

    async def _id_start(self, bucket: str) -> str:
        """Return the prefix of the upload ids of the named bucket, or "" if the bucket does not exist."""
        head = await self._node.head(path_of(bucket))
        return "" if head is None or head.deleted else id_start(creation_id_of(head))

    async def _delete_parts(self, upload_id: str) -> None:
        numbers = sorted(await self.parts(upload_id))
        for first in range(0, len(numbers), self._node.advanced.job_concurrency):
            some = numbers[first : first + self._node.advanced.job_concurrency]
            await asyncio.gather(*(self._delete(part_path(upload_id, number)) for number in some))

    async def _delete(self, path: str) -> None:
        await self._node.delete(path, condition=NO_CONDITION, write_id=None)

    def _all(self, start: str) -> AsyncIterator[tuple[str, Head]]:
        return walk(self._node, start)
