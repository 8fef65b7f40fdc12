"""The registers of multipart uploads: where they are, and how they end.

An upload is a register, and each of its parts another:

    /u/<bucket>/<start of the upload id>/<key in hex>/<upload id>    hex keeps the order of keys, and prefixes
    /p/<upload id>/<number, five digits>

An upload id starts with a hash of its bucket's creation id. So the uploads of a deleted bucket do not appear in a new
one of the same name.

An upload is over once its register is deleted, or its bucket. The registers of its parts must go then, too, as they
keep bytes on the disks. The request that ends an upload deletes them. What it leaves, because its node died or lost its
quorum, or because a part arrived late, is found by `end_leftovers`.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final

from impl.base.errors import AmberioError
from impl.base.model import UPLOAD_PARTS_START, UPLOADS_START, Head
from impl.origin.interface import TieredNode
from impl.protocol.operations import NO_CONDITION
from impl.services.registers import is_ours, walk
from impl.services.rules.bucket import Bucket, creation_id_of, path_of

_ID_START_CHARACTERS: Final = 16
_ABOVE: Final = "\U0010ffff"
"""Sorts after every number of a part."""


def upload_path(bucket: str, key: str, upload_id: str) -> str:
    """The path of an upload's register."""
    return f"{UPLOADS_START}{bucket}/{upload_id[:_ID_START_CHARACTERS]}/{key.encode().hex()}/{upload_id}"


def part_path(upload_id: str, number: int) -> str:
    """The path of a part's register."""
    return f"{UPLOAD_PARTS_START}{upload_id}/{number:05}"


def part_number(path: str) -> int:
    """The number of the part at this path."""
    return int(path.rpartition("/")[2])


def id_start(creation_id: str) -> str:
    """The first characters of the ids of all uploads to the bucket with this creation id."""
    return hashlib.sha256(creation_id.encode()).hexdigest()[:_ID_START_CHARACTERS]


def start_of(bucket: Bucket) -> str:
    """The start of the paths of a bucket's uploads."""
    return f"{UPLOADS_START}{bucket.name}/{id_start(bucket.creation_id)}/"


class UploadRegisters:
    """Reads and deletes the registers of uploads and parts."""

    def __init__(self, node: TieredNode) -> None:
        self._node = node

    async def find(self, bucket: Bucket, key: str, upload_id: str) -> Head | None:
        """The head of an upload's register; None if this bucket has no such upload in progress."""
        head = await self._node.head(upload_path(bucket.name, key, upload_id))
        return None if head is None or head.deleted or not upload_id.startswith(id_start(bucket.creation_id)) else head

    def of_key(self, bucket: Bucket, key: str) -> AsyncIterator[tuple[str, Head]]:
        """The paths and heads of a key's uploads."""
        return self._all(f"{start_of(bucket)}{key.encode().hex()}/")

    async def parts(self, upload_id: str) -> dict[int, Head]:
        """The parts of an upload, by number."""
        return {part_number(path): head async for path, head in self._all(f"{UPLOAD_PARTS_START}{upload_id}/")}

    async def end(self, path: str) -> None:
        """Delete an upload, and then its parts, so that it accepts no more. Raises what the node raises for the upload.

        Parts that cannot be deleted now are left to `end_leftovers`. A part that is written after the parts were listed
        finds no upload, and is deleted by its own request.
        """
        await self._delete(path)
        with suppress(AmberioError):
            await self._delete_parts(path.rpartition("/")[2])

    async def end_all(self, bucket: Bucket) -> None:
        """End the uploads of a bucket that was deleted; those that cannot be ended now are left to `end_leftovers`."""
        with suppress(AmberioError):
            async for path, _ in self._all(start_of(bucket)):
                await self.end(path)

    async def end_leftovers(self) -> None:
        """Delete what is left of uploads that are over, if this node is responsible. Raises AmberioError.

        An upload is registered before its first part, and a list has every write that was acknowledged before it began.
        So if a list of uploads lacks that of a part which was seen before, it is over.

        An upload, its parts and its bucket are in one store. Each is checked alone, so hidden buckets keep theirs.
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
        """The ids of all uploads with parts, each with the path of its first part."""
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
        """The start of the ids of the current bucket's uploads; "" if there is no bucket of this name."""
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
