"""Access to objects with the rights of one identity, confined to one directory.

The catalog and Delta Sharing reach objects only through this module. Every location is checked when it is used, because
locations come from metadata, manifests and logs that clients write.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from impl.access.credentials import Identity
from impl.base.errors import AmberioError
from impl.base.model import PART_BYTES, PATH_BYTES_MAX, Head
from impl.base.request_scope import LISTING_BYTES, reserve
from impl.components.lakehouse.catalog.entries import is_within
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden, NoSuchFile
from impl.protocol.operations import NO_CONDITION
from impl.services.buckets.service import Buckets
from impl.services.encryption.envelope import Method
from impl.services.encryption.streams import Content
from impl.services.objects.versions import delete_current
from impl.services.outbox import Origin
from impl.services.registers import walk
from impl.services.rules.bucket import Bucket

SCHEME: Final = "s3://"
METADATA_BYTES_MAX: Final = 32 * 1024 * 1024
LISTED_BYTES: Final = 128
"""The estimated memory of one entry of a listing, excluding its location."""


@dataclass(frozen=True)
class Files:
    """Access to the objects below `directory`, an s3:// URL, with the rights of `identity`.

    `may` takes an S3 action and an object key, and returns whether the action is allowed. The methods take locations as
    s3:// URLs, and raise Forbidden if a location is outside the directory or the action is not allowed.
    """

    buckets: Buckets
    bucket: Bucket
    directory: str
    identity: Identity
    may: Callable[[str, str], bool]

    def at(self, directory: str) -> "Files":
        """Return a copy with the same rights that is confined to another directory, or to a single file."""
        return replace(self, directory=directory)

    def may_all(self, action: str) -> bool:
        """Return whether an S3 action is allowed on the directory's prefix.

        A policy may still deny it for an object.
        """
        return self.may(action, key_of(self.bucket, f"{self.directory}/"))

    def require(self, action: str, location: str) -> str:
        """Check that an S3 action is allowed on a location, and return the object's path as "bucket/key".

        Raises Forbidden if the location is outside the directory, or the action is not allowed.
        """
        if not is_within(location, self.directory):
            raise Forbidden(f"{location[:200]} is outside {self.directory}, the only place that the server uses for it")
        key = key_of(self.bucket, location)
        if not self.may(action, key):
            raise Forbidden(f"{action} on {location} is not allowed")
        return f"{self.bucket.name}/{key}"

    async def open(self, location: str) -> tuple[Head, Content]:
        """Return an object's head (its metadata) and a reader of its plaintext. Raises NoSuchFile if it is missing."""
        path = self.require("s3:GetObject", location)
        head = await self.buckets.node.head(path)
        if head is None or head.deleted:
            raise NoSuchFile(f"Location does not exist: {location}")
        await self.buckets.guard.require_same(self.bucket)
        return head, await self.buckets.encryption.content(path, head)

    async def read(self, location: str) -> bytes:
        """Read a whole metadata file, and charge its size to the current request's memory budget.

        Raises:
            NoSuchFile: The file does not exist.
            CatalogError: The file is larger than METADATA_BYTES_MAX.
        """
        head, content = await self.open(location)
        check_size(location, head.size_bytes, METADATA_BYTES_MAX)
        await reserve("result", head.size_bytes)
        return await content.read(0, head.size_bytes)

    async def write(self, location: str, body: bytes, source: Method | None) -> None:
        """Create an object, unless one exists at that location already.

        `source` is the encryption of the data from which the body derives, if any (see `Encryption.store_in`).
        """
        path = self.require("s3:PutObject", location)
        content_type = "application/json" if location.endswith(".json") else "application/octet-stream"
        await self.buckets.create_object(self.bucket, self._origin, path, body, content_type, source=source)

    async def delete(self, location: str) -> None:
        """Delete an object, with the same effect as an S3 DeleteObject request without a version id."""
        path, node = self.require("s3:DeleteObject", location), self.buckets.writers.into(self.bucket, self._origin)
        await self.buckets.guard.require_same(self.bucket)
        await delete_current(node, self.bucket, path, condition=NO_CONDITION, write_id=None)

    async def listed(self) -> AsyncIterator[tuple[str, Head]]:
        """Yield the s3:// location and the head (metadata) of every object below the directory."""
        async for path, head in walk(self.buckets.node, self.require("s3:GetObject", f"{self.directory}/")):
            yield SCHEME + path, head

    async def times_ms(self) -> dict[str, int]:
        """Return the Unix time in milliseconds at which each object below the directory was written, by location.

        Raises DocumentTooLarge if the listing exceeds the request's memory budget.
        """
        times, size_bytes = {}, 0
        await reserve("listing", LISTING_BYTES)
        async for location, head in self.listed():
            size_bytes += len(location) + LISTED_BYTES
            await reserve(self.directory, size_bytes)
            times[location] = head.updated_at_ms
        return times

    @property
    def _origin(self) -> Origin:
        return Origin("iceberg", account=self.identity.owner)


def check_size(location: str, size_bytes: int, bytes_max: int) -> None:
    """Raise CatalogError if the size of the file at `location` exceeds `bytes_max`."""
    if size_bytes > bytes_max:
        raise CatalogError(f"{location} has {size_bytes} bytes; the server reads at most {bytes_max}")


def key_of(bucket: Bucket, location: str) -> str:
    """Return the object key of an s3:// location. Raises CatalogError unless it is a valid location in `bucket`."""
    start = f"{SCHEME}{bucket.name}/"
    if not location.startswith(start) or location == start:
        raise CatalogError(f"{location[:200]!r} is not in the bucket of this warehouse; use a location below {start}")
    if len(location.encode()) > PATH_BYTES_MAX or "\0" in location:
        raise CatalogError(f"{location[:200]!r} contains NUL, or has more than {PATH_BYTES_MAX} bytes")
    return location.removeprefix(start)


class Piece(NamedTuple):
    """A range of bytes from a file, with the generation (version number) and the size of the whole file."""

    content: bytes
    generation: int
    size_bytes: int


class JobFiles:
    """The file access that the node provides to a job in a worker process. This object is the job's host.

    Each location is accessed with the rights of the first of `directories` that contains it. A job's output derives
    from its input, so each file is written with the strongest encryption of any file that was read before it. The
    attribute `encryption` holds that method.
    """

    def __init__(self, *directories: Files) -> None:
        self.encryption: Method | None = None
        self._directories = directories
        self._written: list[str] = []

    async def read(self, location: str, start: int, length: int = PART_BYTES) -> Piece:
        """Read up to `length` bytes of a file, beginning at the offset `start`.

        Raises Forbidden if the job may not read the file, and NoSuchFile if the file does not exist.
        """
        head, content = await self._of(location).open(location)
        if content.key is not None and (self.encryption is None or self.encryption.mode != "aws:kms"):
            self.encryption = content.key.envelope.method
        start, end = (min(offset, head.size_bytes) for offset in (start, start + length))
        return Piece(await content.read(start, end), head.generation, head.size_bytes)

    async def write(self, location: str, body: bytes) -> None:
        """Create a file unless it exists, and remember its location for `discard`.

        Raises Forbidden if the job may not write the file, and QuotaExceeded if a quota leaves no space for it.
        """
        await self._of(location).write(location, body, self.encryption)
        self._written.append(location)

    async def times_ms(self, directory: str) -> dict[str, int]:
        """Return the Unix time in milliseconds at which each file below `directory` was written, by location."""
        return await self._of(directory).at(directory).times_ms()

    async def discard(self) -> None:
        """Delete the files that this job has written, ignoring errors. Table maintenance removes any that remain."""
        while self._written:
            with suppress(AmberioError):
                await self._of(location := self._written.pop()).delete(location)

    def _of(self, location: str) -> Files:
        return next((each for each in self._directories if is_within(location, each.directory)), self._directories[-1])
