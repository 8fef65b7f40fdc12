"""A directory as the origin, for machines without cloud storage. Several processes on one machine may share it.

To `remote.py` it is a bucket, like S3. `tree.py` handles the files; its calls block, so they run on a thread pool.
"""

import asyncio
import errno
import hashlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, TypeVar

from impl.base.environment import Clock
from impl.base.errors import NotAtOrigin, ObjectRefused, OriginError, OriginRefused, OriginUnavailable
from impl.origin.remote.bucket.interface import (
    PAGE_MAX,
    ListOptions,
    ObjectLabel,
    OriginCondition,
    OriginObject,
    OriginPage,
    Retried,
    UploadedPart,
)
from impl.origin.remote.bucket.tree import DirectoryTree, ObjectMetadata, PartFile
from impl.origin.remote.client.link import OriginLink
from impl.protocol.key_ranges import HIGHEST

THREADS: Final = 4
BY_ERRNO: Final[Mapping[int, type[OriginError]]] = {
    **dict.fromkeys((errno.ENAMETOOLONG, errno.EILSEQ, errno.EINVAL, errno.EFBIG, errno.EISDIR), ObjectRefused),
    **dict.fromkeys((errno.ENOSPC, errno.EDQUOT, errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR), OriginRefused),
}
"""The errors to raise for lasting file system errors. Any other may be transient, as on a network file system."""

T = TypeVar("T")


class DirectoryBucket:
    """The `BucketBackend` that stores objects in a directory.

    Each request opens the directory if necessary, so a missing or broken directory is used as soon as it is back.
    Unfinished multipart uploads do not survive the process.
    """

    def __init__(self, tree: DirectoryTree, link: OriginLink, clock: Clock) -> None:
        self._tree = tree
        self._link = link
        self._threads = ThreadPoolExecutor(THREADS, "origin")
        self._clock = clock
        self._uploads: dict[str, tuple[ObjectLabel, dict[int, PartFile]]] = {}

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: OriginCondition
    ) -> str:
        await self._run(partial(self._put, key, body, sha256, label, condition), key)
        self._link.traffic.sent_bytes += len(body)
        return sha256

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[OriginObject, bytes]:
        about, piece = await self._run(partial(self._tree.read, key, start, stop, if_match), key)
        self._link.traffic.fetched_bytes += len(piece)
        return about, piece

    async def head_object(self, key: str) -> OriginObject:
        return (await self._run(partial(self._tree.about, key), key)).described()

    async def delete_object(self, key: str, if_match: str | None) -> None:
        await self._run(partial(self._tree.delete, key, if_match), key)

    async def list_objects(
        self, prefix: str, after: str | None, limit: int, options: ListOptions, retried: Retried
    ) -> OriginPage:
        assert not options.is_grouped, "a directory is never asked for common prefixes"
        return await retried(partial(self.sample_objects, prefix, after, limit))  # A directory omits nothing.

    async def list_folders(self, prefix: str) -> Sequence[str]:
        folders: dict[str, None] = {}
        after: str | None = None
        while True:
            page = await self.sample_objects(prefix, after, PAGE_MAX)
            found = [each.key[: each.key.find("/", len(prefix)) + 1] for each in page.objects]
            folders |= dict.fromkeys(filter(None, found))
            if page.next_token is None:
                return list(folders)
            after = max(page.next_token, found[-1] and found[-1] + HIGHEST)

    async def sample_objects(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        return await self._run(partial(self._tree.page, prefix, after, limit), prefix)

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        upload = self._tree.new_token()
        self._uploads[upload] = (label, {})
        return upload

    async def get_tags(self, key: str) -> str:
        return ""

    async def put_tags(self, key: str, tags: str, version: str) -> None:
        raise ObjectRefused("a directory keeps tags only in labels")

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        _, parts = self._of(upload)
        part = await self._run(partial(self._tree.keep, key, body, sha256), key)
        self._link.traffic.sent_bytes += len(body)
        replaced = parts.get(number)
        parts[number] = part
        if replaced is not None:
            await self._run(partial(self._tree.drop, key, (replaced,)), key)
        return UploadedPart(number, part.token, sha256)

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: OriginCondition
    ) -> str:
        label, kept = self._of(upload)
        digests = hashlib.sha256("".join(part.sha256 for part in parts).encode()).hexdigest()
        about = self._about(key, f"{digests}-{len(parts)}", label, tuple(kept[part.number] for part in parts))
        await self._run(partial(self._tree.commit, about, condition), key)
        del self._uploads[upload]
        return about.etag

    async def abort_upload(self, key: str, upload: str) -> None:
        _, parts = self._uploads.pop(upload, (None, {}))
        await self._run(partial(self._tree.drop, key, tuple(parts.values())), key)

    async def close(self) -> None:
        await asyncio.to_thread(self._threads.shutdown)
        self._tree.close()

    def _of(self, upload: str) -> tuple[ObjectLabel, dict[int, PartFile]]:
        if upload not in self._uploads:
            raise NotAtOrigin(f"there is no upload {upload}")
        return self._uploads[upload]

    def _about(self, key: str, etag: str, label: ObjectLabel, parts: tuple[PartFile, ...]) -> ObjectMetadata:
        now_ms = self._clock.now_ms()
        return ObjectMetadata(key, etag, now_ms, label.content_type, dict(label.metadata), parts, dict(label.headers))

    def _put(self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: OriginCondition) -> None:
        part = self._tree.keep(key, body, sha256)
        try:
            self._tree.commit(self._about(key, sha256, label, (part,)), condition)
        except BaseException:
            self._tree.drop(key, (part,))
            raise

    async def _run(self, step: partial[T], what: str) -> T:
        with self._link.request(step.func.__name__.lstrip("_")):
            running = asyncio.get_running_loop().run_in_executor(self._threads, self._step, step, what)
            try:
                return await running
            finally:
                if not running.cancelled():  # a mount that hangs does not respond
                    self._link.breaker.answered()

    def _step(self, step: Callable[[], T], what: str) -> T:
        try:
            self._tree.reopen_if_lost()
            return step()
        except OSError as error:
            kind = BY_ERRNO.get(error.errno or 0, OriginUnavailable)
            raise kind(f"the origin's directory, {what}: {error.strerror}") from error
