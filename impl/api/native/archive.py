"""The operator's API for the archive, next to the native API (rows A5, B4): its state, and changes on demand.

Paths are exact: `a//b` and `a/b` are two keys of S3.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import msgspec

from impl.api.http import arguments
from impl.api.http.exchange import Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.api.native.inputs import on_list, on_object
from impl.base.errors import InvalidArgument, NeverWritten
from impl.base.model import version_path
from impl.node.versions.reading import versions_of
from impl.origin.interface import ArchiveOperations, OriginRecord, TieredNode
from impl.services.registers import Page, visible_page

PREFIX: Final = "/_/api/v1/archive"
BLOBS: Final = PREFIX + "/blobs/"
RESTORE: Final = PREFIX + "/restore/"
KEEP_OURS: Final = PREFIX + "/keep-ours/"
TAKE_THEIRS: Final = PREFIX + "/take-theirs/"
REFUSED_MAX: Final = 100
"""How many of the refused paths are listed at a time, from the one `after`; `quarantined` counts them all."""


class Range(msgspec.Struct, frozen=True):
    """Bytes `start` to `end` (exclusive) of an archived object. `is_here`: they are on this node's disk."""

    sha256: str
    start: int
    end: int
    is_here: bool


class IndexItem(msgspec.Struct, frozen=True):
    """This node's record of a path. `target` is its key in the archive, which holds `archived_generation`."""

    path: str
    generation: int
    version: int
    deleted: bool
    size_bytes: int
    target: str
    archived_generation: int
    is_archived: bool
    is_finalized: bool
    ranges: list[Range]


class IndexResponse(msgspec.Struct, frozen=True):
    items: list[IndexItem]
    next_cursor: str | None


class ArchivedResponse(msgspec.Struct, frozen=True):
    path: str
    generation: int
    target: str


class RestoredResponse(msgspec.Struct, frozen=True):
    """`may_be_evicted`: eviction is on, so the body may leave the disks again at any time."""

    path: str
    size_bytes: int
    may_be_evicted: bool


class RefusedItem(msgspec.Struct, frozen=True):
    """A path that the archive refuses while it accepts others. `is_dropped`: an operator chose not to archive it.

    `is_conflict`: someone else has changed the object there.
    """

    path: str
    reason: str
    since_ms: int
    is_dropped: bool
    is_conflict: bool


class DecidedResponse(msgspec.Struct, frozen=True):
    path: str
    generation: int


class ArchiveApi:
    """The archive operations of one node."""

    def __init__(self, node: TieredNode, operations: ArchiveOperations) -> None:
        self._node = node
        self._operations = operations

    def routes(self) -> tuple[Route, ...]:
        """The routes of these operations."""
        may_restore = on_object(RESTORE, "s3:RestoreObject", arguments.raw_path)
        may_ship = on_object(BLOBS, "s3:PutObject", arguments.raw_path)
        may_list = on_list("s3:ListBucketVersions", arguments.raw_prefix)
        return (
            Route(PREFIX, {"GET": Operation("archive", self.status)}),
            Route(PREFIX + "/index", {"GET": Operation("archive_index", self.index, may_list)}),
            Route(BLOBS + ".+", {"POST": Operation("archive_put", self.archive, may_ship)}),
            Route(PREFIX + "/retry/.+", {"POST": Operation("archive_retry", self.retry)}),
            Route(PREFIX + "/drop/.+", {"POST": Operation("archive_drop", self.drop)}),
            Route(KEEP_OURS + ".+", {"POST": Operation("archive_keep_ours", self.keep_ours)}),
            Route(TAKE_THEIRS + ".+", {"POST": Operation("archive_take_theirs", self.take_theirs)}),
            Route(RESTORE + ".+", {"POST": Operation("archive_restore", self.restore, may_restore)}),
        )

    async def status(self, request: Request) -> Response:
        """What is waiting on this node to be shipped, and what the origins refuse."""
        after = arguments.query_arguments(request.query).get("after", "")
        named = await self._operations.refusals.named(after, REFUSED_MAX)
        refused = [RefusedItem(path, why.reason, why.since_ms, why.is_dropped, why.is_conflict) for path, why in named]
        return json_response(200, {**msgspec.to_builtins(self._operations.lag()), "refused": refused})

    async def index(self, request: Request) -> Response:
        """A page of this node's archive records, for the paths it replicates, in byte order of the paths."""
        query = arguments.query_arguments(request.query)
        prefix = arguments.raw_prefix(query)
        if request.bucket is not None and self._node.is_logged(prefix):
            return json_response(200, IndexResponse([], None))  # any records are of a hidden bucket with its name

        async def read_page(after: str | None, limit: int) -> Page[OriginRecord]:
            rows, next_after = await self._operations.index(prefix, after, limit)
            return [(row.path, row.head, row) for row in rows], next_after

        after, limit = arguments.decode_cursor(query.get("cursor")), arguments.list_limit(query.get("limit"))
        found, after = await visible_page(read_page, request.bucket, after, limit, self._node.advanced.list_page_paths)
        cursor = None if after is None else arguments.encode_cursor(after)
        return json_response(200, IndexResponse([_item(indexed) for indexed in found], cursor))

    async def archive(self, request: Request) -> Response:
        """Archive a path's head now, whatever the archive mode, and read the copy back."""
        path = arguments.raw_path(request.path.removeprefix(BLOBS))
        if self._node.is_logged(path):
            raise InvalidArgument(f"{path[:200]!r} is shipped with its log; see `amberio log status`")
        generation, target = await self._operations.archive(path)
        await self._for_older_versions(path, self._operations.archive)
        await self._operations.verify(path, generation)
        return json_response(200, ArchivedResponse(path, generation, target))

    async def retry(self, request: Request) -> Response:
        """Retry a path that the archive refused."""
        path = arguments.raw_path(request.path.removeprefix(f"{PREFIX}/retry/"))
        generation, target = await self._operations.archive(path)
        await self._for_older_versions(path, self._operations.archive)
        return json_response(200, ArchivedResponse(path, generation, target))

    async def drop(self, request: Request) -> Response:
        """Give up on archiving a refused path. It stays in the cluster, and is neither retried nor reported again."""
        path = arguments.raw_path(request.path.removeprefix(f"{PREFIX}/drop/"))
        return json_response(200, DecidedResponse(path, await self._operations.refusals.drop(path)))

    async def keep_ours(self, request: Request) -> Response:
        """Resolve a conflict by shipping the cluster's object, or its deletion, over the other writer's."""
        path = arguments.raw_path(request.path.removeprefix(KEEP_OURS))
        return json_response(200, DecidedResponse(path, await self._operations.conflicts.keep_ours(path)))

    async def take_theirs(self, request: Request) -> Response:
        """Resolve a conflict by making what the origin has the current version."""
        path = arguments.raw_path(request.path.removeprefix(TAKE_THEIRS))
        return json_response(200, DecidedResponse(path, await self._operations.conflicts.take_theirs(path)))

    async def restore(self, request: Request) -> Response:
        """Bring the bodies of all versions of a path back from the archive to the disks of its replicas."""
        path, cold = arguments.raw_path(request.path.removeprefix(RESTORE)), self._node.cold_tier
        is_marked = await self._for_older_versions(path, self._node.restore)
        size_bytes = 0 if is_marked else await self._node.restore(path)
        return json_response(200, RestoredResponse(path, size_bytes, cold is not None and cold.evicts))

    async def _for_older_versions(self, path: str, work: Callable[[str], Awaitable[object]]) -> bool:
        """Call `work` for their registers. Returns whether the current version is a delete marker."""
        if (head := await self._node.head(path)) is None:
            return False
        async for version in versions_of(self._node, path, head):
            if version.is_indexed and version.id != head.version and not self._node.is_logged(path):
                with suppress(NeverWritten):  # it was removed meanwhile
                    await work(version_path(path, version.id))
        return head.marker


def _item(indexed: OriginRecord) -> IndexItem:
    head = indexed.head
    ranges = []
    start = 0
    for ref in head.parts:
        ranges.append(Range(ref.digest, start, start + ref.size_bytes, ref.digest in indexed.here))
        start += ref.size_bytes
    return IndexItem(
        path=indexed.path,
        generation=head.generation,
        version=head.version,
        deleted=head.deleted,
        size_bytes=head.size_bytes,
        target=indexed.target,
        archived_generation=indexed.archived,
        is_archived=head.is_imported or indexed.archived >= head.generation,
        is_finalized=indexed.is_finalized,
        ranges=ranges,
    )
