"""Shared by the tests of this folder: a simulated clock, no jitter, and a scripted bucket."""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from impl.base.environment import Disk, RealClock, RealDisk, RealRandom
from impl.base.errors import NotAtOrigin
from impl.origin.remote.bucket.directory import DirectoryBucket
from impl.origin.remote.bucket.interface import (
    ListOptions,
    ObjectLabel,
    OriginCondition,
    OriginObject,
    OriginPage,
    Retried,
    UploadedPart,
)
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.tree import DirectoryTree
from impl.origin.remote.client.link import OriginLink


class Clock:
    """A clock that only advances when something sleeps on it."""

    def __init__(self) -> None:
        self.s = 1000.0
        self.slept: list[float] = []

    def now_ms(self) -> int:
        return int(self.s * 1000)

    def monotonic_s(self) -> float:
        return self.s

    async def sleep(self, seconds: float) -> None:
        self.slept.append(seconds)
        self.s += seconds
        await asyncio.sleep(0)


class FixedRandom:
    """A random source with a constant jitter and sequentially numbered tokens."""

    def __init__(self, jitter: float = 0.5) -> None:
        self._jitter = jitter
        self._tokens = 0

    def uniform(self) -> float:
        return self._jitter

    def token(self) -> str:
        self._tokens += 1
        return f"{self._tokens:032x}"


async def nothing(operation: str) -> None:
    return None


class StubBucket:
    """An in-memory bucket with the hooks `before` and `after`, which run around requests and may raise."""

    def __init__(self) -> None:
        self.objects: dict[str, tuple[OriginObject, bytes]] = {}
        self.uploads: dict[str, tuple[ObjectLabel, dict[int, bytes]]] = {}
        self.asked: list[str] = []
        self.before: Callable[[str], Awaitable[None]] = nothing
        self.after: Callable[[str], Awaitable[None]] = nothing

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: OriginCondition
    ) -> str:
        await self._ask("put_object")
        self._keep(key, body, label)
        await self.after("put_object")
        return "etag"

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[OriginObject, bytes]:
        await self._ask("get_object")
        if key not in self.objects:
            raise NotAtOrigin(key)
        about, body = self.objects[key]
        return about, body[start:stop]

    async def head_object(self, key: str) -> OriginObject:
        await self._ask("head_object")
        if key not in self.objects:
            raise NotAtOrigin(key)
        return self.objects[key][0]

    async def delete_object(self, key: str, if_match: str | None) -> None:
        await self._ask("delete_object")
        self.objects.pop(key, None)
        await self.after("delete_object")

    async def list_objects(
        self, prefix: str, after: str | None, limit: int, options: ListOptions, retried: Retried
    ) -> OriginPage:
        return await retried(lambda: self.sample_objects(prefix, after, limit))

    async def list_folders(self, prefix: str) -> Sequence[str]:
        return ()

    async def sample_objects(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        await self._ask("list_objects")
        return OriginPage((), None)

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        await self._ask("create_upload")
        upload = f"upload-{len(self.asked)}"
        self.uploads[upload] = (label, {})
        return upload

    async def put_tags(self, key: str, tags: str, version: str) -> None:
        raise NotImplementedError

    async def get_tags(self, key: str) -> str:
        raise NotImplementedError

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        await self._ask("upload_part")
        assert hashlib.sha256(body).hexdigest() == sha256
        self.uploads[upload][1][number] = body
        await self.after("upload_part")
        return UploadedPart(number, f"part-{number}", sha256)

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: OriginCondition
    ) -> str:
        await self._ask("complete_upload")
        if upload not in self.uploads:
            raise NotAtOrigin(upload)
        label, bodies = self.uploads.pop(upload)
        self._keep(key, b"".join(bodies[part.number] for part in parts), label)
        await self.after("complete_upload")
        return "etag"

    async def abort_upload(self, key: str, upload: str) -> None:
        await self._ask("abort_upload")
        self.uploads.pop(upload, None)

    async def close(self) -> None:
        return None

    def _keep(self, key: str, body: bytes, label: ObjectLabel) -> None:
        about = OriginObject(key, len(body), "etag", 1, label.content_type, dict(label.metadata), None)
        self.objects[key] = (about, body)

    async def _ask(self, operation: str) -> None:
        self.asked.append(operation)
        await self.before(operation)


def in_tree(tree: DirectoryTree, limits: OriginLimits) -> RemoteBucket:
    """Return the origin in a real directory."""
    link = OriginLink(clock := RealClock())
    return RemoteBucket(DirectoryBucket(tree, link, clock), link, limits, clock, RealRandom())


def open_directory(root: Path, limits: OriginLimits, disk: Disk | None = None, was_there: bool = False) -> RemoteBucket:
    return in_tree(DirectoryTree(root, disk or RealDisk(), RealRandom(), was_there), limits)
