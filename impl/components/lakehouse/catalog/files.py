"""The only way in which the catalog and Delta Sharing reach objects: with somebody's rights, below one directory.

Clients write the metadata, manifests and logs in which locations are found, so every location is checked when used.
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
"""The memory of an entry of a listing, excluding its location."""


@dataclass(frozen=True)
class Files:
    """The objects below `directory`, an s3:// URL, as `identity` may use them. `may` takes an action and a key.

    All methods raise Forbidden for any other object.
    """

    buckets: Buckets
    bucket: Bucket
    directory: str
    identity: Identity
    may: Callable[[str, str], bool]

    def at(self, directory: str) -> "Files":
        """The same rights, for another directory or a single file."""
        return replace(self, directory=directory)

    def may_all(self, action: str) -> bool:
        """Is this allowed for the directory as such? A policy may still deny it for some objects."""
        return self.may(action, key_of(self.bucket, f"{self.directory}/"))

    def require(self, action: str, location: str) -> str:
        """The path of an object, if this may be done to it."""
        if not is_within(location, self.directory):
            raise Forbidden(f"{location[:200]} is outside {self.directory}, the only place that the server uses for it")
        key = key_of(self.bucket, location)
        if not self.may(action, key):
            raise Forbidden(f"{action} on {location} is not allowed")
        return f"{self.bucket.name}/{key}"

    async def open(self, location: str) -> tuple[Head, Content]:
        """An object's head and plaintext. Raises NoSuchFile."""
        path = self.require("s3:GetObject", location)
        head = await self.buckets.node.head(path)
        if head is None or head.deleted:
            raise NoSuchFile(f"Location does not exist: {location}")
        await self.buckets.guard.require_same(self.bucket)
        return head, await self.buckets.encryption.content(path, head)

    async def read(self, location: str) -> bytes:
        """A metadata file, as a document of the request. Raises NoSuchFile, and CatalogError if it is too large."""
        head, content = await self.open(location)
        check_size(location, head.size_bytes, METADATA_BYTES_MAX)
        await reserve("result", head.size_bytes)
        return await content.read(0, head.size_bytes)

    async def write(self, location: str, body: bytes, source: Method | None) -> None:
        """Write an object, unless there is one already. `source` is as for `Encryption.store_in`."""
        path = self.require("s3:PutObject", location)
        content_type = "application/json" if location.endswith(".json") else "application/octet-stream"
        await self.buckets.create_object(self.bucket, self._origin, path, body, content_type, source=source)

    async def delete(self, location: str) -> None:
        """Delete an object, as S3 would."""
        path, node = self.require("s3:DeleteObject", location), self.buckets.writers.into(self.bucket, self._origin)
        await self.buckets.guard.require_same(self.bucket)
        await delete_current(node, self.bucket, path, condition=NO_CONDITION, write_id=None)

    async def listed(self) -> AsyncIterator[tuple[str, Head]]:
        """The locations and heads of all objects in the directory."""
        async for path, head in walk(self.buckets.node, self.require("s3:GetObject", f"{self.directory}/")):
            yield SCHEME + path, head

    async def times_ms(self) -> dict[str, int]:
        """When each object in the directory was written, by location. Raises DocumentTooLarge if there are too many."""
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
    """Raises CatalogError if a file is too large to be read whole."""
    if size_bytes > bytes_max:
        raise CatalogError(f"{location} has {size_bytes} bytes; the server reads at most {bytes_max}")


def key_of(bucket: Bucket, location: str) -> str:
    """The key of a location. Raises CatalogError unless it is in this bucket."""
    start = f"{SCHEME}{bucket.name}/"
    if not location.startswith(start) or location == start:
        raise CatalogError(f"{location[:200]!r} is not in the bucket of this warehouse; use a location below {start}")
    if len(location.encode()) > PATH_BYTES_MAX or "\0" in location:
        raise CatalogError(f"{location[:200]!r} contains NUL, or has more than {PATH_BYTES_MAX} bytes")
    return location.removeprefix(start)


class Piece(NamedTuple):
    """Part of a file, with the generation and the size of the whole."""

    content: bytes
    generation: int
    size_bytes: int


class JobFiles:
    """The host of a job. A location is used with the rights of the first of `directories` that contains it.

    What is written derives from what was read, so it gets the strongest `encryption` of any file that was read before.
    """

    def __init__(self, *directories: Files) -> None:
        self.encryption: Method | None = None
        self._directories = directories
        self._written: list[str] = []

    async def read(self, location: str, start: int, length: int = PART_BYTES) -> Piece:
        """Up to `length` bytes from `start`. Raises Forbidden, NoSuchFile."""
        head, content = await self._of(location).open(location)
        if content.key is not None and (self.encryption is None or self.encryption.mode != "aws:kms"):
            self.encryption = content.key.envelope.method
        start, end = (min(offset, head.size_bytes) for offset in (start, start + length))
        return Piece(await content.read(start, end), head.generation, head.size_bytes)

    async def write(self, location: str, body: bytes) -> None:
        """Write a file, unless it exists. Raises Forbidden, QuotaExceeded."""
        await self._of(location).write(location, body, self.encryption)
        self._written.append(location)

    async def times_ms(self, directory: str) -> dict[str, int]:
        """See `Files.times_ms`."""
        return await self._of(directory).at(directory).times_ms()

    async def discard(self) -> None:
        """Delete the files that were written, as far as that is possible. Maintenance removes the rest."""
        while self._written:
            with suppress(AmberioError):
                await self._of(location := self._written.pop()).delete(location)

    def _of(self, location: str) -> Files:
        return next((each for each in self._directories if is_within(location, each.directory)), self._directories[-1])
