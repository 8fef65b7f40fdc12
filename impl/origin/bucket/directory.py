"""A directory as the archive, for machines without cloud storage. Several processes on one machine may share it.

To `remote.py` it is a bucket, like S3. `tree.py` handles the files; its calls block, so they run on a thread pool.
"""

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import structlog

from impl.base.environment import Clock, Disk, Random, RealDisk
from impl.base.errors import ArchiveUnavailable, NotInArchive
from impl.origin.bucket.failures import of_directory
from impl.origin.bucket.interface import (
    ArchiveCondition,
    ArchivedObject,
    ArchivePage,
    ObjectLabel,
    UploadedPart,
)
from impl.origin.bucket.remote import RemoteArchive
from impl.origin.bucket.retries import ArchiveLimits
from impl.origin.bucket.tree import ArchiveTree, ObjectMetadata, PartFile

THREADS: Final = 4

log = structlog.get_logger(__name__)
T = TypeVar("T")


async def open_directory(
    root: Path,
    clock: Clock,
    random: Random,
    limits: ArchiveLimits | None = None,
    disk: Disk | None = None,
    was_there: bool = False,
) -> RemoteArchive:
    """Open the archive in this directory, which must be empty or already an archive; otherwise raises ArchiveRefused.

    A directory that is missing, full or broken is not an error here: every request tries it again.
    """
    threads = ThreadPoolExecutor(THREADS, "archive")
    tree = ArchiveTree(root, disk or RealDisk(), random, was_there)
    try:
        await asyncio.get_running_loop().run_in_executor(threads, tree.open)
    except (OSError, ArchiveUnavailable) as error:
        log.warning("the archive cannot be opened yet", directory=str(root), reason=str(error))
    except BaseException:
        threads.shutdown(wait=False)
        raise
    return RemoteArchive(DirectoryBucket(tree, threads, clock), limits or ArchiveLimits(), clock, random)


class DirectoryBucket:
    """See `ArchiveBucket`. Multipart uploads do not survive the process."""

    def __init__(self, tree: ArchiveTree, threads: ThreadPoolExecutor, clock: Clock) -> None:
        self._tree = tree
        self._threads = threads
        self._clock = clock
        self._uploads: dict[str, tuple[ObjectLabel, dict[int, PartFile]]] = {}

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: ArchiveCondition
    ) -> str:
        await self._run(partial(self._put, key, body, sha256, label, condition), key)
        return sha256

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[ArchivedObject, bytes]:
        return await self._run(partial(self._tree.read, key, start, stop, if_match), key)

    async def head_object(self, key: str) -> ArchivedObject:
        return (await self._run(partial(self._tree.about, key), key)).archived()

    async def delete_object(self, key: str, if_match: str | None) -> None:
        await self._run(partial(self._tree.delete, key, if_match), key)

    async def list_objects(self, prefix: str, after: str | None, limit: int) -> ArchivePage:
        return await self._run(partial(self._tree.page, prefix, after, limit), prefix)

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        upload = self._tree.new_token()
        self._uploads[upload] = (label, {})
        return upload

    async def get_tags(self, key: str) -> str:
        return ""

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        _, parts = self._of(upload)
        part = await self._run(partial(self._tree.keep, key, body, sha256), key)
        replaced = parts.get(number)
        parts[number] = part
        if replaced is not None:
            await self._run(partial(self._tree.drop, key, (replaced,)), key)
        return UploadedPart(number, part.token, sha256)

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: ArchiveCondition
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
            raise NotInArchive(f"there is no upload {upload}")
        return self._uploads[upload]

    def _about(self, key: str, etag: str, label: ObjectLabel, parts: tuple[PartFile, ...]) -> ObjectMetadata:
        now_ms = self._clock.now_ms()
        return ObjectMetadata(key, etag, now_ms, label.content_type, dict(label.metadata), parts, dict(label.headers))

    def _put(self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: ArchiveCondition) -> None:
        part = self._tree.keep(key, body, sha256)
        try:
            self._tree.commit(self._about(key, sha256, label, (part,)), condition)
        except BaseException:
            self._tree.drop(key, (part,))
            raise

    async def _run(self, step: Callable[[], T], what: str) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._step, step, what)

    def _step(self, step: Callable[[], T], what: str) -> T:
        try:
            self._tree.reopen_if_lost()
            return step()
        except OSError as error:
            raise of_directory(error, what) from error
