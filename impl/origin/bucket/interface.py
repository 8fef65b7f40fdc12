"""The interface of an exclusive origin: what it promises, and what may be requested of it.

An origin is external to the node, like everything behind the interfaces of `impl/base/environment.py`. S3 (`s3.py`)
and a directory (`directory.py`) implement it, and `integration/origin/test_origin.py` tests that they do.

An object has a key, a body, a content type and a little metadata, and is always replaced as a whole. Writes are atomic:
a reader sees one object or the other, never a mixture. Reads and lists see every write that was acknowledged before
them.
"""

import re
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from email.utils import format_datetime, parsedate_to_datetime
from typing import Final, Protocol, runtime_checkable

import msgspec

from impl.base.errors import InvalidArgument, OriginCorrupted
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.bucket.native import NativeRequests
from impl.protocol.retention import NO_LOCK, ObjectLock

PAGE_MAX: Final = 1000
"""The most objects in one page of a list."""
DIGEST_NAME: Final = "amberio-sha256"
"""The metadata name under which a bucket stores an object's SHA-256. Reserved: callers cannot use it."""
MD5_NAME: Final = "amberio-md5"
"""The same for the first MD5_CHARS of its MD5, at an origin whose ETags are MD5s."""
MD5_CHARS: Final = 12
PUTS_MAX: Final = 2
"""How often an object is sent if the origin stores other bytes."""
METADATA_BYTES_MAX: Final = 2048 - len(DIGEST_NAME) - 64 - len(MD5_NAME) - MD5_CHARS
"""Names and values together; S3 has space for 2048 bytes."""
CONTENT_TYPE: Final = "application/octet-stream"
HEADERS: Final = ("content-encoding", "content-disposition", "content-language", "cache-control", "expires")
"""The headers that an object may have besides its content type; S3 has a field for each."""
HEADERS_BYTES_MAX: Final = 4096
"""Their names and values together; S3 has space for 8 KiB of headers in a request."""

Body = bytes | AsyncIterable[bytes]
Guard = Callable[[bool], Awaitable[None]]
"""Called before each attempt of a request, with whether that changes anything. Raises OriginError to prevent it."""
NO_METADATA: Final[Mapping[str, str]] = {}

# stricter than HTTP: what every client and every store reads alike
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]*")
_VALUE: Final = re.compile(r"(?:[\x21-\x7e](?:[\x20-\x7e]*[\x21-\x7e])?)?")
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")


class OriginEntry(msgspec.Struct, frozen=True):
    """An object in a list. `etag` is opaque and without quotes; the same bytes may have the same etag again.

    `modified_at_ms` is from the origin's clock; some origins only have whole seconds. `version` may name a
    native version.
    """

    key: str
    size_bytes: int
    etag: str
    modified_at_ms: int
    version: str = ""
    storage_class: str = ""
    """The origin's storage class, or "" for STANDARD."""


class OriginPage(msgspec.Struct, frozen=True):
    """Objects in the byte order of their keys. `next_token` fetches the next page; None on the last one."""

    objects: tuple[OriginEntry, ...]
    next_token: str | None


class OriginObject(msgspec.Struct, frozen=True):
    """What an origin knows about an object besides its bytes.

    `sha256` is the lower-case hex digest of the whole body. It is None for objects that others wrote, and for large
    ones that were written without a digest. `version` is its id in a bucket with versioning, and `lock` its own.
    """

    key: str
    size_bytes: int
    etag: str
    modified_at_ms: int
    content_type: str
    metadata: dict[str, str]
    sha256: str | None
    headers: dict[str, str] = {}
    has_tags: bool = False
    version: str = ""
    lock: ObjectLock = NO_LOCK
    storage_class: str = ""
    """The origin's storage class, or "" for STANDARD."""
    encryption: str = ""
    """The origin's own encryption, as in the attribute ORIGIN_ENCRYPTION."""
    unread: tuple[str, ...] = ()
    """The names, for messages, of properties that the origin reports and that no other field holds."""


@dataclass(frozen=True)
class Fetched:
    """An object, or its bytes from `start` to `stop` (exclusive). `chunks` can be iterated once; no connection is held
    between chunks.

    Iterating raises the errors of `OriginBucket.get`, OriginChanged if the object was replaced or deleted, and
    OriginCorrupted in place of the last chunk if a whole body does not match its digest. So the bytes are only
    verified once the iteration has ended.
    """

    about: OriginObject
    start: int
    stop: int
    chunks: AsyncIterator[bytes]

    async def read(self, bytes_max: int) -> bytes:
        """Return all of the bytes. The origin decides their number, so more than `bytes_max` raise OriginCorrupted."""
        if (size_bytes := self.stop - self.start) > bytes_max:
            raise OriginCorrupted(f"{self.about.key} has {size_bytes} bytes, but can have at most {bytes_max}")
        return b"".join([chunk async for chunk in self.chunks])


class OriginBucket(Protocol):
    """A bucket. Memory per call is bounded by the part size, whatever the object's size.

    Every call may raise:
    - OriginUnavailable: no response, or the origin failed. Retry later. **A write that raised this may have happened,
      or may still happen**, as only its response may have been lost. The same holds for a cancelled write.
    - OriginThrottled: the origin asked us to slow down, or too many requests are queued here. Nothing was done.
    - OriginRefused: bad credentials, no such bucket, no space. Nothing was done; an operator must act.
    - InvalidArgument: a key, range or metadata that no origin accepts. Nothing was done.
    """

    async def put(
        self,
        key: str,
        body: Body,
        *,
        content_type: str = CONTENT_TYPE,
        metadata: Mapping[str, str] = NO_METADATA,
        headers: Mapping[str, str] = NO_METADATA,
        sha256: str | None = None,
        size_bytes: int | None = None,
        if_match: str | None = None,
        if_absent: bool = False,
        tags: str = "",
        lock: ObjectLock = NO_LOCK,
    ) -> str:
        """Create or replace an object, and return its etag. The object is durable on return.

        `sha256` is the lower-case hex digest of the whole body: the body is checked against it, and it is stored with
        the object. A large body (more than one part) without a digest is stored without one, as S3 wants metadata
        before the bytes. `size_bytes` is checked too, and allows larger parts for huge bodies: S3 takes at most ten
        thousand parts. Metadata names are lower-case, values printable ASCII (`check_metadata`); `headers` are some of
        HEADERS.

        `if_match` and `if_absent` make the write conditional on the object's etag, or on there being no object, so that
        two writers of one key do not overwrite each other. Raises OriginChanged if the condition does not hold,
        OriginCorrupted or BodyCutShort if the body does not match its digest or size, TooLarge, and whatever reading
        `body` raises; nothing was written then. If a response was lost and the retry finds its own object,
        OriginUnavailable is raised: call `head` to find out.

        `tags` are as in the header x-amz-tagging; an origin that does not take them stores the object without.
        A `lock` needs a bucket with object lock.
        """
        ...

    def part_bytes(self, size_bytes: int) -> int:
        """The size of the parts in which a body of this size is uploaded."""
        ...

    async def create_upload(self, key: str, label: "ObjectLabel", sha256: str | None) -> str:
        """Begin a multipart upload and return its id. The caller must complete or abort it.

        `sha256` is the digest of the whole body, if known. It is stored with the object, so that reads can be verified.
        Calls for the upload raise NotAtOrigin once it is over.
        """
        ...

    async def upload_part(self, key: str, upload: str, number: int, body: bytes) -> "UploadedPart":
        """Add or replace a part."""
        ...

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence["UploadedPart"], condition: "OriginCondition"
    ) -> str:
        """As `put`, with these parts as the body. Raises OriginRefused if one of them has been replaced."""
        ...

    async def abort_upload(self, key: str, upload: str) -> None:
        """Discard an upload and its parts; does nothing if it is over."""
        ...

    async def tags(self, key: str) -> str:
        """The tags of an object that `has_tags`, as in the header x-amz-tagging. Raises NotAtOrigin."""
        ...

    async def put_tags(self, key: str, tags: str, version: str) -> None:
        """Replace the tags of an object, or of a native version, and change nothing else. Raises NotAtOrigin."""
        ...

    async def get(
        self, key: str, start: int = 0, stop: int | None = None, *, if_match: str | None = None, version: str = ""
    ) -> Fetched:
        """Get an object, or its bytes from `start` to `stop` (exclusive; may be beyond the end).

        A whole body is checked against its SHA-256 if the origin has one; a range only against its length. Raises
        NotAtOrigin, RangeNotSatisfiable if `start` is beyond the object, OriginChanged if the etag differs,
        OriginCorrupted.
        """
        ...

    async def head(self, key: str, version: str = "") -> OriginObject:
        """What is known of an object, or of a native version of it, besides its bytes; raises NotAtOrigin."""
        ...

    async def delete(self, key: str, *, if_match: str | None = None) -> None:
        """Delete an object, or do nothing if there is none; with `if_match` raises OriginChanged then too."""
        ...

    async def list(self, prefix: str = "", token: str | None = None, limit: int = PAGE_MAX) -> OriginPage:
        """A page of the objects whose keys begin with `prefix`; the first, or that at the `next_token` of another.

        A token is the key after which the page begins, so any key is one. Objects written during a list may or may
        not be in it.
        """
        ...

    @property
    def native(self) -> NativeRequests | None:
        """The requests for a bucket's own versioning; None for a directory."""
        ...

    def guarded(self, guard: Guard) -> "OriginBucket":
        """A view of this origin whose requests must pass `guard`. Closing either closes both."""
        ...

    async def close(self) -> None:
        """Wait for requests in flight, then release all resources."""
        ...


def check_key(key: str) -> None:
    """Raises InvalidArgument if the key is empty, longer than KEY_BYTES_MAX bytes, or not UTF-8."""
    try:
        size_bytes = len(key.encode())
    except UnicodeEncodeError:
        raise InvalidArgument(f"the origin key {key!r} is not valid UTF-8") from None
    if not 0 < size_bytes <= KEY_BYTES_MAX:
        raise InvalidArgument(f"the origin key has {size_bytes} bytes; 1 to {KEY_BYTES_MAX} are allowed")


def check_metadata(content_type: str, metadata: Mapping[str, str]) -> None:
    """Raises InvalidArgument for metadata that some S3 clients would not return unchanged.

    Names consist of a-z, 0-9, `.`, `_` and `-`; values are printable ASCII without leading or trailing spaces. Callers
    must encode any other text.
    """
    if not content_type or not _VALUE.fullmatch(content_type):
        raise InvalidArgument(f"the content type {content_type!r} is not printable ASCII; use one such as text/plain")
    for name, value in metadata.items():
        if not _NAME.fullmatch(name) or name in (DIGEST_NAME, MD5_NAME):
            raise InvalidArgument(f"the metadata name {name!r} is taken, or is not of a-z, 0-9 and ._-")
        if not _VALUE.fullmatch(value):
            raise InvalidArgument(f"the metadata {name!r} has the value {value!r}; use printable ASCII, trimmed")
    size_bytes = sum(len(name) + len(value) for name, value in metadata.items())
    if size_bytes > METADATA_BYTES_MAX:
        raise InvalidArgument(f"the metadata has {size_bytes} bytes; at most {METADATA_BYTES_MAX} are allowed")


def check_headers(headers: Mapping[str, str]) -> None:
    """Raises InvalidArgument for headers that some S3 clients would not return unchanged."""
    for name, value in headers.items():
        if name not in HEADERS:
            raise InvalidArgument(f"an origin keeps no header {name!r}; use one of {', '.join(HEADERS)}")
        if not value or not _VALUE.fullmatch(value):
            raise InvalidArgument(f"the header {name} has the value {value!r}; use printable ASCII, trimmed")
        if name == "expires" and not _is_http_date(value):
            raise InvalidArgument(f"the header expires has the value {value!r}; use an HTTP date")
    size_bytes = sum(len(name) + len(value) for name, value in headers.items())
    if size_bytes > HEADERS_BYTES_MAX:
        raise InvalidArgument(f"the headers have {size_bytes} bytes; at most {HEADERS_BYTES_MAX} are allowed")


def _is_http_date(value: str) -> bool:
    try:
        return format_datetime(parsedate_to_datetime(value), usegmt=True) == value
    except (ValueError, OverflowError):
        return False


def check_digest(sha256: str | None) -> None:
    """Raises InvalidArgument unless this is a SHA-256 in lower-case hex."""
    if sha256 is not None and not _DIGEST.fullmatch(sha256):
        raise InvalidArgument(f"{sha256!r} is not a SHA-256 in lower-case hex")


def check_range(start: int, stop: int | None) -> None:
    """Raises InvalidArgument for a range that is empty for every object."""
    if start < 0 or (stop is not None and stop <= start):
        raise InvalidArgument(f"there are no bytes from {start} to {stop}; the second is exclusive")


def check_page(token: str | None, limit: int) -> None:
    """Raises InvalidArgument for a token or page size that no origin accepts."""
    if not 1 <= limit <= PAGE_MAX:
        raise InvalidArgument(f"a page of {limit} objects; 1 to {PAGE_MAX} are allowed")
    if token is not None:
        check_key(token)


class ObjectLabel(msgspec.Struct, frozen=True):
    """An object's content type, metadata and headers."""

    content_type: str
    metadata: Mapping[str, str]
    headers: Mapping[str, str] = NO_METADATA
    """Names are from `interface.HEADERS`."""
    tags: str = ""
    lock: ObjectLock = NO_LOCK


class OriginCondition(msgspec.Struct, frozen=True):
    """The precondition of a write: an object with this etag, no object, or none at all."""

    if_match: str | None = None
    if_absent: bool = False


ALWAYS: Final = OriginCondition()


class UploadedPart(msgspec.Struct, frozen=True, array_like=True):
    """An uploaded part. Numbers start at 1; `sha256` is lower-case hex."""

    number: int
    etag: str
    sha256: str


class BucketBackend(Protocol):
    """The S3 requests on which `remote.py` builds an `OriginBucket`: each method sends one request, once.

    Failures are OriginUnavailable (no response, or the bucket failed; a write may have happened), OriginThrottled,
    NotAtOrigin, OriginChanged, OriginCorrupted, OriginRefused. Metadata is as stored, so it includes the digest.
    """

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: OriginCondition
    ) -> str:
        """Return the new object's etag. Raises OriginChanged if the condition does not hold."""
        ...

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[OriginObject, bytes]:
        """Return exactly the bytes from `start` to `stop` (exclusive), or to the end of the object if that comes first.

        An empty object has an empty range at 0. Any other `start` at or beyond the end raises RangeNotSatisfiable.
        """
        ...

    async def head_object(self, key: str) -> OriginObject: ...

    async def delete_object(self, key: str, if_match: str | None) -> None:
        """Deleting a missing object does nothing, but raises OriginChanged if there is a condition."""
        ...

    async def list_objects(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        """Return a page of the objects whose keys sort after `after`. The page's token is its last key."""
        ...

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        """Start a multipart upload and return its id."""
        ...

    async def get_tags(self, key: str) -> str: ...

    async def put_tags(self, key: str, tags: str, version: str) -> None: ...

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        """Raises NotAtOrigin if the upload no longer exists."""
        ...

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: OriginCondition
    ) -> str:
        """Assemble the object from its parts and return its etag. Raises NotAtOrigin if the upload is gone."""
        ...

    async def abort_upload(self, key: str, upload: str) -> None:
        """Discard an upload and its parts; does nothing if there is none."""
        ...

    async def close(self) -> None: ...


@runtime_checkable
class VersionedBucket(NativeRequests, Protocol):
    """What an `BucketBackend` has besides, if it is an S3 store."""

    async def get_version(self, key: str, start: int, stop: int, version: str) -> tuple[OriginObject, bytes]: ...

    async def head_version(self, key: str, version: str) -> OriginObject: ...
