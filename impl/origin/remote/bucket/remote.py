"""The one `OriginBucket`: it splits large bodies into parts, checks digests both ways, and resolves lost responses.

This module decides which requests to send, and `retries.py` when. It knows nothing of S3's wire format: its backend is
passed in.
"""

import asyncio
import copy
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from typing import Final, TypeVar

import msgspec
import structlog

from impl.base.environment import Clock, Random
from impl.base.errors import (
    BodyCutShort,
    InvalidArgument,
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    OriginDenied,
    OriginError,
    OriginUnavailable,
    TooLarge,
)
from impl.origin.definition.origin import Origin
from impl.origin.remote.bucket.interface import (
    ALWAYS,
    CONTENT_TYPE,
    DEFAULT_OPTIONS,
    DIGEST_NAME,
    NO_METADATA,
    PAGE_MAX,
    Body,
    BucketBackend,
    Fetched,
    Guard,
    ListOptions,
    ObjectLabel,
    OriginCondition,
    OriginObject,
    OriginPage,
    UploadedPart,
    VersionedBucket,
    check_digest,
    check_headers,
    check_key,
    check_metadata,
    check_page,
    check_range,
)
from impl.origin.remote.bucket.native import NativeRequests, NativeVersion
from impl.origin.remote.bucket.retries import GuardedRequests, InDoubt, OriginLimits, RetriedRequests
from impl.origin.remote.bucket.unlisted import UnlistedKeys
from impl.origin.remote.client.link import OriginLink
from impl.protocol.cache import PageQuery
from impl.protocol.retention import NO_LOCK, ObjectLock

T = TypeVar("T")

PARTS_MAX: Final = 10_000
"""The maximum number of parts that S3 accepts for one object."""
INLINE_HASH_BYTES_MAX: Final = 64 * 1024
"""The largest size that is hashed on the event loop, because handing it to a thread would take longer."""
CHUNK_BYTES_MIN: Final = 64 * 1024
"""The least size of a streamed chunk. A response that breaks off before its first chunk is a failed attempt."""

log = structlog.get_logger(__name__)


class RemoteBucket:
    """The implementation of `OriginBucket`, which adds retries, splitting and digest checks to a backend.

    A body is read by requests of at most `OriginLimits.part_bytes`. A streamed read continues a broken response.
    `current` returns the origin's latest record. If that says that the origin may hide keys, `list` adds those.
    """

    def __init__(
        self,
        bucket: BucketBackend,
        link: OriginLink,
        limits: OriginLimits,
        clock: Clock,
        random: Random,
        current: Callable[[], Origin] | None = None,
    ) -> None:
        self._current = current
        self._bucket = bucket
        self._versioned = bucket if isinstance(bucket, VersionedBucket) else None
        self._limits = limits
        self._unguarded = RetriedRequests(link, limits, clock, random)
        self._requests: RetriedRequests | GuardedRequests = self._unguarded
        self.link = link
        self._threads = ThreadPoolExecutor(1, "origin-digests")
        self._aborts: set[asyncio.Task[None]] = set()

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
        check_key(key)
        check_metadata(content_type, metadata)
        check_headers(headers)
        check_digest(sha256)
        if if_match is not None and if_absent:
            raise InvalidArgument("an object cannot both have an etag and be absent; give one condition")
        label = ObjectLabel(content_type, metadata, headers, tags, lock)
        condition = OriginCondition(if_match, if_absent)
        reading = _Reading(key, sha256, size_bytes)
        async with aclosing(cut(body, self.part_bytes(size_bytes or 0))) as parts:
            first, is_last = await anext(parts)
            digest = await self._digest(reading, first)
            if is_last:
                self._check_put(reading)
                return await self._put_object(key, first, digest, label, condition)
            label = _labelled(label, sha256)
            async with self._uploading(key, label) as upload:
                sent = await self._put_parts(key, upload, first, digest, parts, reading)
                return await self._complete(key, upload, sent, condition, label, reading.size_bytes)

    def part_bytes(self, size_bytes: int) -> int:
        return max(self._limits.part_bytes, -(-size_bytes // PARTS_MAX))

    async def create_upload(self, key: str, label: ObjectLabel, sha256: str | None = None) -> str:
        check_key(key)
        label = _labelled(label, sha256)
        return await self._requests.ask("create_upload", partial(self._bucket.create_upload, key, label))

    async def upload_part(self, key: str, upload: str, number: int, body: bytes) -> UploadedPart:
        return await self._upload_part(key, upload, number, body, await self._digest(_Reading(key, None, None), body))

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: OriginCondition
    ) -> str:
        complete = partial(self._bucket.complete_upload, key, upload, parts, condition)
        return await self._requests.ask("complete_upload", complete)

    async def abort_upload(self, key: str, upload: str) -> None:
        try:
            await self._requests.ask("abort_upload", partial(self._bucket.abort_upload, key, upload))
        except OriginError as error:
            self.link.uploads_left += 1
            log.warning("an upload was not aborted; let the bucket expire it", key=key, upload=upload, error=str(error))
            raise

    async def tags(self, key: str) -> str:
        return await self._requests.ask("get_tags", partial(self._bucket.get_tags, key))

    async def put_tags(self, key: str, tags: str, version: str) -> None:
        await self._requests.ask("put_tags", partial(self._bucket.put_tags, key, tags, version))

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
        check_key(key)
        check_range(start, stop)
        first_stop = start + self._limits.part_bytes
        first_stop = first_stop if stop is None else min(stop, first_stop)
        response = _OpenResponse(CHUNK_BYTES_MIN if is_streamed else self._limits.part_bytes)
        about, piece = await self._get_object(response, key, start, first_stop, if_match, version)
        about = _with_digest(about)
        end = about.size_bytes if stop is None else min(stop, about.size_bytes)
        return Fetched(about, start, end, self._pieces(response, about, start, end, piece, version), response.close)

    async def head(self, key: str, version: str = "") -> OriginObject:
        check_key(key)
        if version:
            head = partial(self._with_versions().head_version, key, version)
            return _with_digest(await self._requests.ask("head_object", head))
        return _with_digest(await self._requests.ask("head_object", partial(self._bucket.head_object, key)))

    async def delete(self, key: str, *, if_match: str | None = None) -> None:
        check_key(key)
        await self._requests.ask("delete_object", partial(self._bucket.delete_object, key, if_match))

    async def list(
        self, prefix: str = "", token: str | None = None, limit: int = PAGE_MAX, options: ListOptions = DEFAULT_OPTIONS
    ) -> OriginPage:
        async def retried(request: Callable[[], Awaitable[T]]) -> T:
            async with asyncio.timeout(options.timeout_s):
                return await self._requests.ask("list_objects", request)

        check_page(token, limit)
        page = await self._bucket.list_objects(prefix, token, limit, options, retried)
        if self._current is None or not (origin := self._current()).may_hide_keys:
            return page
        query = PageQuery(prefix, token or "", limit, options.is_grouped)
        try:
            return await UnlistedKeys(self, origin.location.prefix).complete(page, query, options.timeout_s)
        except OriginDenied:
            if origin.is_read_only:  # Its key may be limited to some folders.
                return page
            raise

    async def sample(self, prefix: str, after: str | None = None, limit: int = 1) -> OriginPage:
        check_page(after, limit)
        return await self._requests.ask("list_objects", partial(self._bucket.sample_objects, prefix, after, limit))

    async def folders(self, prefix: str) -> Sequence[str]:
        return await self._requests.ask("list_objects", partial(self._bucket.list_folders, prefix))

    @property
    def native(self) -> NativeRequests | None:
        return self._versioned and _Native(self._versioned, self._requests)

    def guarded(self, guard: Guard) -> "RemoteBucket":
        view = copy.copy(self)
        view._requests = GuardedRequests(self._unguarded, guard)
        return view

    async def close(self) -> None:
        """Wait for aborts of uploads, then release all resources."""
        while self._aborts:
            await asyncio.wait(self._aborts)
        await self._bucket.close()
        await asyncio.to_thread(self._threads.shutdown)

    # -- writing

    async def _put_object(
        self, key: str, body: bytes, digest: str, label: ObjectLabel, condition: OriginCondition
    ) -> str:
        put = partial(self._bucket.put_object, key, body, digest, _labelled(label, digest), condition)
        return await self._requests.ask("put_object", put)

    @asynccontextmanager
    async def _uploading(self, key: str, label: ObjectLabel) -> AsyncIterator[str]:
        """Create a multipart upload and yield its id. Abort the upload if the block fails or is cancelled."""
        upload = await self.create_upload(key, label)
        try:
            yield upload
        except (Exception, asyncio.CancelledError) as error:
            abort = asyncio.ensure_future(self._try_to_abort(key, upload))
            self._aborts.add(abort)
            abort.add_done_callback(self._aborts.discard)
            if not isinstance(error, asyncio.CancelledError):
                await asyncio.shield(abort)
            if isinstance(error, NotAtOrigin):
                raise OriginUnavailable(f"the upload of {key} is gone; begin again") from error
            raise

    async def _put_parts(
        self,
        key: str,
        upload: str,
        body: bytes,
        digest: str,
        rest: AsyncIterator[tuple[bytes, bool]],
        reading: "_Reading",
    ) -> Sequence[UploadedPart]:
        sent = [await self._upload_part(key, upload, 1, body, digest)]
        async for body, _ in rest:
            if len(sent) == PARTS_MAX:
                raise TooLarge(f"{key} has more than {PARTS_MAX} parts of {len(body)} bytes; state its size beforehand")
            sent.append(await self._upload_part(key, upload, len(sent) + 1, body, await self._digest(reading, body)))
        self._check_put(reading)
        return sent

    async def _upload_part(self, key: str, upload: str, number: int, body: bytes, digest: str) -> UploadedPart:
        send = partial(self._bucket.upload_part, key, upload, number, body, digest)
        return await self._requests.ask("upload_part", send)

    async def _complete(
        self,
        key: str,
        upload: str,
        parts: Sequence[UploadedPart],
        condition: OriginCondition,
        label: ObjectLabel,
        size_bytes: int,
    ) -> str:
        try:
            return await self.complete_upload(key, upload, parts, condition)
        except InDoubt as in_doubt:
            # equal bytes do not prove who wrote them, and a condition exists to tell writers apart
            if condition != ALWAYS or DIGEST_NAME not in label.metadata:
                raise
            return await self._is_there_after_all(key, size_bytes, label, in_doubt)

    async def _is_there_after_all(self, key: str, size_bytes: int, label: ObjectLabel, in_doubt: InDoubt) -> str:
        """Return the object's etag if it is exactly what was to be written: an earlier attempt has completed it."""
        try:
            there = await self._requests.ask("head_object", partial(self._bucket.head_object, key))
        except OriginError:
            raise in_doubt from None
        if (there.size_bytes, there.content_type, there.metadata) != (size_bytes, label.content_type, label.metadata):
            raise in_doubt
        return there.etag

    async def _try_to_abort(self, key: str, upload: str) -> None:
        with suppress(OriginError):
            await self.abort_upload(key, upload)

    # -- reading

    def _with_versions(self) -> VersionedBucket:
        if self._versioned is None:
            raise NotAtOrigin("a directory has no native versions")
        return self._versioned

    async def _get_object(
        self, response: "_OpenResponse", key: str, start: int, stop: int, if_match: str | None, version: str
    ) -> tuple[OriginObject, bytes]:
        """Request a range, and return the object's properties with the first chunk. `response` has any further ones."""

        async def attempt() -> tuple[OriginObject, bytes]:
            if self._versioned is None and not version:
                return await self._bucket.get_object(key, start, stop, if_match)
            fetched = await self._with_versions().open_object(key, start, stop, None if version else if_match, version)
            return fetched.about, await response.begin(fetched)

        return await self._requests.ask("get_object", attempt)

    async def _pieces(
        self, response: "_OpenResponse", about: OriginObject, start: int, stop: int, piece: bytes, version: str
    ) -> AsyncIterator[bytes]:
        is_whole = start == 0 and stop == about.size_bytes
        reading = _Reading(about.key, about.sha256 if is_whole else None, stop - start)
        at = start
        while True:
            at += len(piece)
            if is_whole:
                await self._digest(reading, piece)
            else:
                reading.size_bytes += len(piece)
            if at >= stop:
                break
            yield piece
            with suppress(OriginUnavailable):
                if piece := await response.chunk():
                    continue
            try:
                _, piece = await self._get_object(
                    response, about.key, at, min(stop, at + self._limits.part_bytes), about.etag, version
                )
            except NotAtOrigin:
                raise OriginChanged(f"{about.key} was deleted while it was read") from None
        if reading.mismatch() is not None:
            self.link.corrupted += 1
            raise OriginCorrupted(f"{about.key} in the origin: {reading.mismatch()}")
        if piece:
            yield piece

    # -- digests

    async def _digest(self, reading: "_Reading", piece: bytes) -> str:
        """Add a piece to the digest of the whole body, and return the piece's own digest."""
        if len(piece) <= INLINE_HASH_BYTES_MAX:
            return reading.take(piece)
        return await asyncio.get_running_loop().run_in_executor(self._threads, reading.take, piece)

    def _check_put(self, reading: "_Reading") -> None:
        mismatch = reading.mismatch()
        if mismatch is None:
            return
        if reading.is_of_another_size:
            raise BodyCutShort(f"the body for {reading.key}: {mismatch}; nothing was written")
        self.link.corrupted += 1
        raise OriginCorrupted(f"the body for {reading.key}: {mismatch}; nothing was written")


class _Native:
    """A wrapper around `NativeRequests` that queues and retries each request."""

    def __init__(self, bucket: NativeRequests, requests: RetriedRequests | GuardedRequests) -> None:
        self._bucket = bucket
        self._ask = requests.ask

    async def get_versioning(self) -> bool:
        return await self._ask("get_settings", self._bucket.get_versioning)

    async def get_lock_configuration(self) -> bool:
        return await self._ask("get_settings", self._bucket.get_lock_configuration)

    async def list_versions(self, prefix: str) -> list[NativeVersion]:
        return await self._ask("list_versions", partial(self._bucket.list_versions, prefix))

    async def delete_version(self, key: str, version: str) -> None:
        await self._ask("delete_version", partial(self._bucket.delete_version, key, version))

    async def put_retention(self, key: str, version: str, lock: ObjectLock, bypass: bool) -> None:
        await self._ask("put_lock", partial(self._bucket.put_retention, key, version, lock, bypass))

    async def put_hold(self, key: str, version: str, is_on: bool) -> None:
        await self._ask("put_lock", partial(self._bucket.put_hold, key, version, is_on))

    async def restore_object(self, key: str, version: str, document: bytes) -> int:
        return await self._ask("restore_object", partial(self._bucket.restore_object, key, version, document))


class _OpenResponse:
    """The response that a read is receiving, if any, in chunks of at least `chunk_bytes`."""

    def __init__(self, chunk_bytes: int) -> None:
        self._chunk_bytes = chunk_bytes
        self._fetched: Fetched | None = None
        self._left_bytes = 0

    async def begin(self, fetched: Fetched) -> bytes:
        """Go on with a new response, and return its first chunk."""
        self._fetched, self._left_bytes = fetched, fetched.stop - fetched.start
        return await self.chunk()

    async def chunk(self) -> bytes:
        """Return the next chunk, or b"" if there is none. The response is closed when it ends or fails."""
        pieces, size_bytes = list[bytes](), 0
        with ExitStack() as at_end:
            at_end.callback(self.close)
            while self._fetched and (piece := await anext(self._fetched.chunks, b"")):
                pieces.append(piece)
                size_bytes, self._left_bytes = size_bytes + len(piece), self._left_bytes - len(piece)
                if size_bytes >= self._chunk_bytes and self._left_bytes:
                    at_end.pop_all()
                    break
        return b"".join(pieces)

    def close(self) -> None:
        if self._fetched is not None:
            self._fetched.close()
        self._fetched = None


class _Reading:
    """The digest and size of a body so far, and what they must be at the end."""

    def __init__(self, key: str, sha256: str | None, size_bytes: int | None) -> None:
        self.key = key
        self.sha256 = sha256
        self.size_bytes = 0
        self._wanted_bytes = size_bytes
        self._digest = hashlib.sha256()

    def take(self, piece: bytes) -> str:
        """Add the next piece, and return its own digest."""
        is_first = not self.size_bytes
        self.size_bytes += len(piece)
        self._digest.update(piece)
        return self._digest.hexdigest() if is_first else hashlib.sha256(piece).hexdigest()

    @property
    def is_of_another_size(self) -> bool:
        return self._wanted_bytes is not None and self.size_bytes != self._wanted_bytes

    def mismatch(self) -> str | None:
        """Return how the whole body differs from its declared size or digest, or None if it matches."""
        if self.is_of_another_size:
            return f"it has {self.size_bytes} bytes, but {self._wanted_bytes} were declared"
        if self.sha256 is not None and self._digest.hexdigest() != self.sha256:
            return f"it has the SHA-256 {self._digest.hexdigest()}, but {self.sha256} was declared"
        return None


async def cut(body: Body, part_bytes: int) -> AsyncGenerator[tuple[bytes, bool], None]:
    """Split a body into parts of `part_bytes`, each with whether it is the last. An empty body is one empty part."""
    if isinstance(body, bytes):
        for start in range(0, max(len(body), 1), part_bytes):
            yield body[start : start + part_bytes], start + part_bytes >= len(body)
        return
    buffer = bytearray()
    async for chunk in body:
        buffer += chunk
        while len(buffer) > part_bytes:
            yield bytes(memoryview(buffer)[:part_bytes]), False
            del buffer[:part_bytes]
    yield bytes(buffer), True


def _labelled(label: ObjectLabel, digest: str | None) -> ObjectLabel:
    if digest is None:
        return label
    return msgspec.structs.replace(label, metadata={**label.metadata, DIGEST_NAME: digest})


def _with_digest(about: OriginObject) -> OriginObject:
    """Move the digest from the metadata, where only this module expects it, to its own field."""
    metadata = {name: value for name, value in about.metadata.items() if name != DIGEST_NAME}
    return msgspec.structs.replace(about, metadata=metadata, sha256=about.metadata.get(DIGEST_NAME))
