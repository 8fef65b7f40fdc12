"""A bucket at the level of single S3 requests: each method sends one request, once. `s3.py` and `directory.py`
implement it; `remote.py` builds an archive on it.

Failures are errors of `impl.errors`: ArchiveUnavailable (no answer, or the bucket itself failed; a write may have
happened), ArchiveThrottled, NotInArchive, ArchiveChanged, ArchiveCorrupted (the bytes received do not match their
digest), ArchiveRefused. Metadata is as the bucket stores it, so it includes the digest.
"""

from collections.abc import Mapping, Sequence
from typing import Final, Protocol

import msgspec

from impl.archive.interface import NO_METADATA, Archived, Page


class Label(msgspec.Struct, frozen=True):
    """An object's content type, metadata and headers."""

    content_type: str
    metadata: Mapping[str, str]
    headers: Mapping[str, str] = NO_METADATA
    """Names are from `interface.HEADERS`."""


class Condition(msgspec.Struct, frozen=True):
    """The precondition of a write: an object with this etag, no object, or none at all."""

    if_match: str | None = None
    if_absent: bool = False


ALWAYS: Final = Condition()


class UploadedPart(msgspec.Struct, frozen=True):
    """An uploaded part. Numbers start at 1; `sha256` is lower-case hex."""

    number: int
    etag: str
    sha256: str


class Bucket(Protocol):
    """The S3 requests that an archive needs."""

    async def put_object(self, key: str, body: bytes, sha256: str, label: Label, condition: Condition) -> str:
        """Return the new object's etag. Raises ArchiveChanged if the condition does not hold."""
        ...

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[Archived, bytes]:
        """Return exactly the bytes from `start` to `stop` (exclusive), or to the end of the object if that comes first.

        An empty object has an empty range at 0. Any other `start` at or beyond the end raises RangeNotSatisfiable.
        """
        ...

    async def head_object(self, key: str) -> Archived: ...

    async def delete_object(self, key: str, if_match: str | None) -> None:
        """Deleting a missing object does nothing, but raises ArchiveChanged if there is a condition."""
        ...

    async def list_objects(self, prefix: str, after: str | None, limit: int) -> Page:
        """Return a page of the objects whose keys sort after `after`. The page's token is its last key."""
        ...

    async def create_upload(self, key: str, label: Label) -> str:
        """Start a multipart upload and return its id."""
        ...

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        """Raises NotInArchive if the upload no longer exists."""
        ...

    async def complete_upload(self, key: str, upload: str, parts: Sequence[UploadedPart], condition: Condition) -> str:
        """Assemble the object from its parts and return its etag. Raises NotInArchive if the upload is gone."""
        ...

    async def abort_upload(self, key: str, upload: str) -> None:
        """Discard an upload and its parts; does nothing if there is none."""
        ...

    async def close(self) -> None: ...
