"""The interface of an exclusive origin: what it promises, and what may be requested of it.

An origin is external to the node, like everything behind the interfaces of `impl/base/environment.py`. S3 (`s3.py`)
and a directory (`directory.py`) implement it, and `integration/origin/test_origin.py` tests that they do.

An object has a key, a body, a content type and a little metadata, and is always replaced as a whole. Writes are atomic:
a reader sees one object or the other, never a mixture. Reads and lists see every write that was acknowledged before
them.
"""

import math
import re
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from email.utils import format_datetime, parsedate_to_datetime
from typing import Final, NamedTuple, Protocol, TypeVar, runtime_checkable

import msgspec

from impl.base.errors import InvalidArgument, OriginCorrupted
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.remote.bucket.native import NativeRequests
from impl.protocol.cache import ListStart
from impl.protocol.retention import NO_LOCK, ObjectLock

PAGE_MAX: Final = 1000
"""The maximum number of objects in one page of a list."""
DIGEST_NAME: Final = "amberio-sha256"
"""The metadata name under which a bucket stores an object's SHA-256. Reserved: callers cannot use it."""
MD5_NAME: Final = "amberio-md5"
"""The reserved metadata name for the first MD5_CHARS digits of an object's MD5, at origins with MD5s as ETags."""
MD5_CHARS: Final = 12
PUTS_MAX: Final = 2
"""The maximum number of times that an object is sent if the origin stores other bytes than it receives."""
NAME_PREFIX_BYTES: Final = len("x-amz-meta-")
"""The bytes that each metadata name takes in addition. AWS does not count this prefix, but MinIO does."""
METADATA_BYTES_MAX: Final = 2048 - len(DIGEST_NAME) - 64 - len(MD5_NAME) - MD5_CHARS - 2 * NAME_PREFIX_BYTES
"""The maximum total size of a caller's metadata headers: S3's 2048 bytes, less the reserved digests."""
CONTENT_TYPE: Final = "application/octet-stream"
HEADERS: Final = ("content-encoding", "content-disposition", "content-language", "cache-control", "expires")
"""The headers that an object may have besides its content type; S3 has a field for each."""
HEADERS_BYTES_MAX: Final = 4096
"""The maximum total size of the names and values of an object's headers. S3 allows 8 KiB in a request."""

Body = bytes | AsyncIterable[bytes]
Guard = Callable[[bool], Awaitable[None]]
"""A function that is awaited before each attempt of a request, and raises OriginError to prevent the attempt.

Its argument is true if the request changes anything at the origin.
"""
NO_METADATA: Final[Mapping[str, str]] = {}

# stricter than HTTP: what every client and every store reads alike
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]*")
_VALUE: Final = re.compile(r"(?:[\x21-\x7e](?:[\x20-\x7e]*[\x21-\x7e])?)?")
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")


class OriginEntry(msgspec.Struct, frozen=True):
    """An object as an origin lists it.

    `etag` is opaque and has no quotes. The same bytes may get the same ETag again. `modified_at_ms` is from the
    origin's clock, and some origins have only whole seconds. `version` is the id of a version in the origin's own
    versioning, or "".
    """

    key: str
    size_bytes: int
    etag: str
    modified_at_ms: int
    version: str = ""
    storage_class: str = ""
    """The origin's storage class, or "" for STANDARD."""


class OriginPage(msgspec.Struct, frozen=True):
    """A page of listed objects, in the byte order of their keys. `next_token` is None on the last page.

    `age_s` and `start` are those of the page's listing (client/cursors.py). `proves_absence` is false if the page was
    requested with `start-after`.
    """

    objects: tuple[OriginEntry, ...]
    next_token: str | None
    age_s: float = 0.0
    proves_absence: bool = True
    folders: tuple[str, ...] = ()
    """The common prefixes of a list with a delimiter. They count towards its limit, and can be its token."""
    start: ListStart | None = None


class ListOptions(NamedTuple):
    """The options of `OriginBucket.list`.

    A page may continue an earlier listing of its prefix, which some stores serve from a snapshot (client/cursors.py).

    Attributes:
        max_age_s: The age that such a listing may have had when the caller's own list began.
        lifetime_s: The age at which such a listing is begun again in any case. With 0, no listing is continued.
        passed_max: As in `Reach`. It must be infinite if a decision rests on the absence of a key.
        start: As in `Reach`.
        is_grouped: Whether to send the delimiter `/`. The origin must not be a directory then.
        timeout_s: The time to wait for each of the origin's responses, including retries, or None for no limit.
    """

    max_age_s: float = 0
    lifetime_s: float = math.inf
    passed_max: float = math.inf
    start: ListStart | None = None
    is_grouped: bool = False
    timeout_s: float | None = None


DEFAULT_OPTIONS: Final = ListOptions()

T = TypeVar("T")


class Retried(Protocol):
    """A function that queues one request to an origin, repeats it after transient errors, and returns its result."""

    async def __call__(self, request: Callable[[], Awaitable[T]], /) -> T: ...


class OriginObject(msgspec.Struct, frozen=True):
    """The properties of an object at an origin, without its body.

    `sha256` is the lower-case hex digest of the whole body. It is None for objects that others wrote, and for large
    objects that were written without a digest. `version` is the object's id if the origin's bucket has versioning, and
    otherwise "". `lock` is the retention and legal hold that the origin itself enforces.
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
    """The origin's server-side encryption and any KMS key id after a space, as in ORIGIN_ENCRYPTION, or ""."""
    unread: tuple[str, ...] = ()
    """The names, for messages, of properties that the origin reports and that no other field holds."""
    archive_headers: dict[str, str] = {}
    """The headers x-amz-restore and x-amz-archive-status, if the origin has sent them."""


@dataclass(frozen=True)
class Fetched:
    """The result of `OriginBucket.get`: an object's properties, and its bytes from `start` to `stop` (exclusive).

    `chunks` can be iterated once. It holds a connection between chunks only if the read is streamed, and `close` then
    releases the connection. Iterating raises the errors of `OriginBucket.get`, and OriginChanged if the object has been
    replaced or deleted. If a whole body does not match its digest, OriginCorrupted is raised in place of the last
    chunk. The bytes are therefore verified only once the iteration has ended.
    """

    about: OriginObject
    start: int
    stop: int
    chunks: AsyncIterator[bytes]
    close: Callable[[], None] = lambda: None

    async def read(self, bytes_max: int) -> bytes:
        """Read all chunks and return them joined. Raises OriginCorrupted if they would exceed `bytes_max`."""
        if (size_bytes := self.stop - self.start) > bytes_max:
            raise OriginCorrupted(f"{self.about.key} has {size_bytes} bytes, but can have at most {bytes_max}")
        return b"".join([chunk async for chunk in self.chunks])


class OriginBucket(Protocol):
    """The operations on the objects of an exclusive origin, which is an S3 bucket or a directory.

    Writes are atomic, and reads and lists see every write that was acknowledged before them. The memory that a call
    needs is bounded by the part size, whatever the size of the object.

    Every request may raise:

    - OriginUnavailable: The origin has not responded, or has failed. Retry later. **A write that raised this may have
      happened, or may still happen**, as only its response may have been lost. The same holds for a cancelled write.
    - OriginThrottled: The origin has asked for fewer requests, or too many are queued here. Nothing was done.
    - OriginRefused: The credentials are bad, or the bucket is missing or full. Nothing was done; an operator must act.
    - InvalidArgument: No origin would accept the key, the range or the metadata. Nothing was done.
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
        """Create or replace an object, and return its ETag. The object is durable on return.

        Args:
            body: The bytes, whole or as a stream. An error of the stream propagates, and nothing is written.
            metadata: User metadata with lower-case names and printable ASCII values; see `check_metadata`.
            headers: Headers of the object, whose names are among HEADERS.
            sha256: The lower-case hex digest of the whole body, which is checked and stored with the object. If it is
                None, a body of several parts is stored without a digest, because S3 wants metadata before the bytes.
            size_bytes: The size of the body, which is checked. It allows larger parts for a huge body, because S3
                accepts at most 10,000 parts.
            if_match: Write only if the object has this ETag, so that two writers do not overwrite each other.
            if_absent: Write only if there is no object. This excludes `if_match`.
            tags: The tags, as in the header x-amz-tagging. If the origin refuses them, the object is stored without.
            lock: The retention and legal hold. They need a bucket with object lock.

        Raises:
            OriginChanged: The condition does not hold. Nothing was written.
            OriginCorrupted, BodyCutShort: The body does not match its digest, or its size. Nothing was written.
            TooLarge: The body needs too many parts. Nothing was written.
            OriginUnavailable: The outcome is unknown, as when a response was lost and the retry has found its own
                object. Call `head` to find out.
        """
        ...

    def part_bytes(self, size_bytes: int) -> int:
        """Return the size of the parts in which a body of `size_bytes` is uploaded."""
        ...

    async def create_upload(self, key: str, label: "ObjectLabel", sha256: str | None) -> str:
        """Begin a multipart upload and return its id. The caller must complete or abort it.

        `sha256` is the digest of the whole body, if known. It is stored with the object, so that reads can be verified.
        Calls for the upload raise NotAtOrigin once it is over.
        """
        ...

    async def upload_part(self, key: str, upload: str, number: int, body: bytes) -> "UploadedPart":
        """Add or replace a part of a multipart upload, and return the receipt that `complete_upload` needs.

        Parts are numbered from 1. Raises NotAtOrigin if the upload no longer exists.
        """
        ...

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence["UploadedPart"], condition: "OriginCondition"
    ) -> str:
        """Create or replace an object from the parts of a multipart upload, and return its ETag.

        Raises:
            OriginChanged: The condition does not hold.
            NotAtOrigin: The upload no longer exists, or has met a conflict and must be begun again.
            OriginRefused: One of the parts has been replaced since it was uploaded.
        """
        ...

    async def abort_upload(self, key: str, upload: str) -> None:
        """Discard a multipart upload and its parts. Do nothing if the upload no longer exists."""
        ...

    async def tags(self, key: str) -> str:
        """Return an object's tags as in the header x-amz-tagging, such as `a=1&b=2`.

        `OriginObject.has_tags` shows whether this request is needed. Raises NotAtOrigin if there is no such object.
        """
        ...

    async def put_tags(self, key: str, tags: str, version: str) -> None:
        """Replace the tags of an object, and change nothing else. Raises NotAtOrigin if there is no such object.

        `tags` is as in the header x-amz-tagging. `version` is an id in the origin's own versioning, or "" for the
        current version.
        """
        ...

    async def get(
        self,
        key: str,
        start: int = 0,
        stop: int | None = None,
        *,
        if_match: str | None = None,
        version: str = "",
        is_streamed: bool = False,
    ) -> Fetched:
        """Begin to read an object, or its bytes from `start` to `stop` (exclusive).

        `stop` may be beyond the end. `version` is an id in the origin's own versioning, or "" for the current version.
        A whole body is checked against its SHA-256 if the origin has one, and a range only against its length.
        If `is_streamed` is true, chunks come as they arrive. The caller must read them promptly, and close the result.

        Raises:
            NotAtOrigin: There is no such object.
            RangeNotSatisfiable: `start` is beyond the end of the object.
            OriginChanged: The object's ETag differs from `if_match`.
            OriginCorrupted: The stored object is damaged.
        """
        ...

    async def head(self, key: str, version: str = "") -> OriginObject:
        """Return the properties of an object, without its body. Raises NotAtOrigin if there is no such object.

        `version` is an id in the origin's own versioning, or "" for the current version.
        """
        ...

    async def delete(self, key: str, *, if_match: str | None = None) -> None:
        """Delete an object, or do nothing if there is none.

        If `if_match` is given, raises OriginChanged unless an object with that ETag exists.
        """
        ...

    async def list(
        self, prefix: str = "", token: str | None = None, limit: int = PAGE_MAX, options: ListOptions = DEFAULT_OPTIONS
    ) -> OriginPage:
        """Return a page of up to `limit` objects whose keys begin with `prefix`.

        `token` is None for the first page, and otherwise the key after which the page begins, such as the `next_token`
        of the previous page. Objects that are written during a list may or may not appear in it.

        A page far from all earlier ones costs a listing of the keys before it. Raises TimeoutError if a response takes
        longer than the options allow.
        """
        ...

    async def sample(self, prefix: str, after: str | None = None, limit: int = 1) -> OriginPage:
        """Return some objects with a prefix that sort after a key, usually the first `limit`, in about one request.

        The page may omit any object. But if `after` is None, it is empty only if the prefix has no objects.
        """
        ...

    async def folders(self, prefix: str) -> Sequence[str]:
        """Return all folders directly below a prefix, each with that prefix and a final slash. Some may be empty."""
        ...

    @property
    def native(self) -> NativeRequests | None:
        """The requests for an S3 bucket's own versioning and object lock, or None if the origin is a directory."""
        ...

    def guarded(self, guard: Guard) -> "OriginBucket":
        """Return a view of this bucket that awaits `guard` before each request. Closing either closes both."""
        ...

    async def close(self) -> None:
        """Wait for requests in flight, then release all resources."""
        ...


def check_key(key: str) -> None:
    """Raise InvalidArgument if the key is empty, is longer than KEY_BYTES_MAX bytes, or is not valid UTF-8."""
    try:
        size_bytes = len(key.encode())
    except UnicodeEncodeError:
        raise InvalidArgument(f"the origin key {key!r} is not valid UTF-8") from None
    if not 0 < size_bytes <= KEY_BYTES_MAX:
        raise InvalidArgument(f"the origin key has {size_bytes} bytes; 1 to {KEY_BYTES_MAX} are allowed")


def check_metadata(content_type: str, metadata: Mapping[str, str]) -> None:
    """Raise InvalidArgument for a content type or metadata that some S3 clients would not return unchanged.

    Names must consist of a-z, 0-9, `.`, `_` and `-`, and must not be reserved for digests. Values must be printable
    ASCII without leading or trailing spaces, so callers must encode any other text. The total size is limited to
    METADATA_BYTES_MAX.
    """
    if not content_type or not _VALUE.fullmatch(content_type):
        raise InvalidArgument(f"the content type {content_type!r} is not printable ASCII; use one such as text/plain")
    for name, value in metadata.items():
        if not _NAME.fullmatch(name) or name in (DIGEST_NAME, MD5_NAME):
            raise InvalidArgument(f"the metadata name {name!r} is taken, or is not of a-z, 0-9 and ._-")
        if not _VALUE.fullmatch(value):
            raise InvalidArgument(f"the metadata {name!r} has the value {value!r}; use printable ASCII, trimmed")
    size_bytes = sum(NAME_PREFIX_BYTES + len(name) + len(value) for name, value in metadata.items())
    if size_bytes > METADATA_BYTES_MAX:
        raise InvalidArgument(f"the metadata has {size_bytes} bytes; at most {METADATA_BYTES_MAX} are allowed")


def check_headers(headers: Mapping[str, str]) -> None:
    """Raise InvalidArgument for headers that some S3 clients would not return unchanged."""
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
    """Raise InvalidArgument unless the value is None or a SHA-256 in lower-case hex."""
    if sha256 is not None and not _DIGEST.fullmatch(sha256):
        raise InvalidArgument(f"{sha256!r} is not a SHA-256 in lower-case hex")


def check_range(start: int, stop: int | None) -> None:
    """Raise InvalidArgument if `start` is negative, or if the exclusive `stop` is not greater than `start`."""
    if start < 0 or (stop is not None and stop <= start):
        raise InvalidArgument(f"there are no bytes from {start} to {stop}; the second is exclusive")


def check_page(token: str | None, limit: int) -> None:
    """Raise InvalidArgument for a list token or a page size that no origin accepts."""
    if not 1 <= limit <= PAGE_MAX:
        raise InvalidArgument(f"a page of {limit} objects; 1 to {PAGE_MAX} are allowed")
    if token is not None:
        check_key(token)


class ObjectLabel(msgspec.Struct, frozen=True):
    """The properties that are written with an object's body: content type, metadata, headers, tags and lock."""

    content_type: str
    metadata: Mapping[str, str]
    headers: Mapping[str, str] = NO_METADATA
    """The object's HTTP headers by name. The names are among HEADERS."""
    tags: str = ""
    lock: ObjectLock = NO_LOCK


class OriginCondition(msgspec.Struct, frozen=True):
    """The precondition of a write: the object has the ETag `if_match`, or is absent. The default always holds."""

    if_match: str | None = None
    if_absent: bool = False


ALWAYS: Final = OriginCondition()


class UploadedPart(msgspec.Struct, frozen=True, array_like=True):
    """An uploaded part. Numbers start at 1; `sha256` is lower-case hex."""

    number: int
    etag: str
    sha256: str


class BucketBackend(Protocol):
    """The single requests from which `RemoteBucket` builds an `OriginBucket`.

    An implementation sends each request once, and leaves retries to its caller. It raises OriginUnavailable if there is
    no response or the store has failed, in which case a write may have happened. Its other errors are OriginThrottled,
    NotAtOrigin, OriginChanged, OriginCorrupted and OriginRefused. Metadata is passed as it is stored, so it includes
    the digest.
    """

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: OriginCondition
    ) -> str:
        """Create or replace an object, and return its ETag. Raises OriginChanged if the condition does not hold."""
        ...

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[OriginObject, bytes]:
        """Return an object's properties, and exactly its bytes from `start` to `stop` (exclusive) or to its end.

        An empty object has an empty range at 0. Any other `start` at or beyond the end raises RangeNotSatisfiable.
        Raises OriginChanged if `if_match` is given and the object has another ETag.
        """
        ...

    async def head_object(self, key: str) -> OriginObject: ...

    async def delete_object(self, key: str, if_match: str | None) -> None:
        """Delete an object if it exists. If `if_match` is given, raise OriginChanged unless it has that ETag.

        A missing object also fails that condition.
        """
        ...

    async def list_objects(
        self, prefix: str, after: str | None, limit: int, options: ListOptions, retried: Retried
    ) -> OriginPage:
        """Return a page of the objects whose keys sort after `after`. The page's token is its last key.

        A page may need any number of requests. This method must send each of them through `retried`.
        """
        ...

    async def sample_objects(self, prefix: str, after: str | None, limit: int) -> OriginPage: ...

    async def list_folders(self, prefix: str) -> Sequence[str]: ...

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        """Start a multipart upload and return its id."""
        ...

    async def get_tags(self, key: str) -> str: ...

    async def put_tags(self, key: str, tags: str, version: str) -> None: ...

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        """Add or replace a part of a multipart upload. Raises NotAtOrigin if the upload no longer exists."""
        ...

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: OriginCondition
    ) -> str:
        """Assemble the object from its parts and return its etag. Raises NotAtOrigin if the upload is gone."""
        ...

    async def abort_upload(self, key: str, upload: str) -> None:
        """Discard a multipart upload and its parts. Do nothing if the upload no longer exists."""
        ...

    async def close(self) -> None: ...


@runtime_checkable
class VersionedBucket(NativeRequests, Protocol):
    """The additional requests of a `BucketBackend` for S3: streamed reads, and the store's own versions and locks."""

    async def open_object(self, key: str, start: int, stop: int, if_match: str | None, version: str) -> Fetched:
        """Begin to read what `get_object` returns, of a version or else the current one. The caller must close it."""
        ...

    async def head_version(self, key: str, version: str) -> OriginObject: ...
