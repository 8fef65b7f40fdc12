"""The durable record of each staged upload, by which any node can continue, complete or abort it.

A record is a system register, named by the object's path and the write. It is deleted when its upload is over.
"""

import hashlib
from collections.abc import AsyncIterator, Iterable, Iterator
from itertools import accumulate
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.model import STAGED_START, Head, attribute
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import Reader
from impl.origin.remote.bucket.interface import UploadedPart
from impl.protocol.operations import Condition, Delete, Put, Write

PART_BYTES_MIN: Final = 5 * 1024 * 1024
"""The minimum size that S3 requires of every part of a multipart upload except the last."""
_ATTRIBUTE: Final = "staged-upload"


class Part(msgspec.Struct, frozen=True, array_like=True):
    """A planned part of a multipart upload to an origin. `sent` is None until the origin has the part."""

    number: int
    size_bytes: int
    sent: UploadedPart | None = None


class StagedUpload(msgspec.Struct, frozen=True, kw_only=True):
    """The plan and the progress of a multipart upload that sends a head's body to its origin.

    `origin` is the origin's id, and `id` is the upload's id there. `generation` and `write` (`write_of`) identify the
    head, and `event` is the id of the Stage trace event. The object's label names these three.
    """

    path: str
    origin: str
    generation: int
    write: str
    id: str = ""
    body_key: str = ""
    """The key of the separate body, if `path` is a version's register."""
    event: str = ""
    etag: str | None = None
    """The cluster's etag of the body that `parts` make up."""
    parts: tuple[Part, ...] = ()
    sender: str = ""
    """The node that is sending the missing parts. It saves the record at every heartbeat."""
    failures: int = 0
    """The number of shipments that have failed at the origin since the upload last gained a part."""
    saved_at_ms: int = 0

    def is_of(self, head: Head) -> bool:
        """Return whether this upload is for a head, by comparing their origins, generations and ETags.

        The caller must already know that the head was made by the upload's `write`.
        """
        return (self.origin, self.generation, self.etag) == (head.origin, head.generation, head.etag)

    @property
    def is_whole(self) -> bool:
        """Whether the origin has received all parts of the upload."""
        return all(part.sent for part in self.parts)

    def missing(self) -> Iterator[tuple[int, range]]:
        """Yield the number of each part that the origin lacks, with its range of bytes in the body."""
        for part, end in zip(self.parts, accumulate(part.size_bytes for part in self.parts), strict=True):
            if part.sent is None:
                yield part.number, range(end - part.size_bytes, end)

    def with_sent(self, sent: Iterable[UploadedPart]) -> "StagedUpload":
        """Return a copy of this upload in which these parts are also marked as received by the origin."""
        taken = {each.number: each for each in sent}
        return replace(self, parts=tuple(replace(part, sent=taken.get(part.number, part.sent)) for part in self.parts))


def equal_parts(size_bytes: int, part_bytes: int) -> tuple[Part, ...]:
    """Divide a body into unsent parts of `part_bytes`, numbered from 1. The last part may be smaller."""
    starts = range(0, size_bytes, part_bytes)
    return tuple(Part(number, min(part_bytes, size_bytes - start)) for number, start in enumerate(starts, start=1))


class StagingRecords:
    """The replicated records of multipart uploads to origins, by which any node can continue or abort an upload.

    Each method may raise the errors of reading or writing a register, such as NoQuorum.
    """

    def __init__(self, context: NodeContext, reader: Reader, coordinator: Coordinator, lister: Lister) -> None:
        self._context = context
        self._reader = reader
        self._coordinator = coordinator
        self._lister = lister

    async def find(self, path: str, write: str) -> StagedUpload | None:
        """Return the recorded upload for a write to a path, or None. `write` is a result of `write_of`."""
        head = await self._reader.head(_register(path, write))
        return None if head is None or head.deleted else _decoded(head)

    async def all(self) -> AsyncIterator[StagedUpload]:
        """Yield all recorded uploads of the whole cluster."""
        after, limit = None, self._context.settings.advanced.list_page_paths
        while True:
            page = await self._lister.page(STAGED_START, limit, after, False)
            for _, head in page.items:
                yield _decoded(head)
            if (after := page.next_after) is None:
                return

    async def create(self, upload: StagedUpload) -> bool:
        """Record a new upload and return True, or return False if its write already has another upload."""
        return await self._put(upload, Condition("absent"))

    async def save(self, upload: StagedUpload) -> bool:
        """Update an upload's record and return True, or return False if it has none, as after another node ended it."""
        return await self._put(upload, Condition("etag_is", _digest(upload.id)))

    async def delete(self, upload: StagedUpload) -> None:
        """Delete an upload's record, but not the record of a later upload for the same write."""
        await self._run(upload, Delete(condition=Condition("etag_is", _digest(upload.id))))

    async def _put(self, upload: StagedUpload, condition: Condition) -> bool:
        encoded = msgspec.json.encode(replace(upload, saved_at_ms=self._context.clock.now_ms())).decode()
        put = Put(condition=condition, etag=_digest(upload.id), body=b"", attributes=((_ATTRIBUTE, encoded),))
        return await self._run(upload, put)

    async def _run(self, upload: StagedUpload, change: Write) -> bool:
        change = replace(change, write_id=self._context.random.token(), updated_at_ms=self._context.clock.now_ms())
        return (await self._coordinator.run(_register(upload.path, upload.write), change)).outcome != "refused"


def _register(path: str, write: str) -> str:
    return f"{STAGED_START}{_digest(path)}/{write}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def _decoded(head: Head) -> StagedUpload:
    return msgspec.json.decode(attribute(head.attributes, _ATTRIBUTE), type=StagedUpload)
