"""The native API's URLs below `/archive`. Apart from the index, they are other names for operations of origins.py.

Paths are exact: `a//b` and `a/b` are two keys of S3.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, get_args

import msgspec

from impl.api.admin.origins import Decision, OfPath, OriginsAdmin, Resolving, ShippingQuery
from impl.api.http import arguments
from impl.api.http.exchange import Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.api.native.inputs import on_list, on_object
from impl.origin.interface import OriginRecord, ShippingOperations, TieredNode
from impl.services.registers import Page, visible_page

PREFIX: Final = "/_/api/v1/archive"


class Range(msgspec.Struct, frozen=True):
    """Bytes `start` to `end` (exclusive) of a shipped object. `is_here`: they are on this node's disk."""

    sha256: str
    start: int
    end: int
    is_here: bool


class IndexItem(msgspec.Struct, frozen=True):
    """This node's record of a path. `target` is its key in the origin, which holds `archived_generation`."""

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


class ArchiveUrls:
    """Serves these URLs on one node. Unlike the admin API, shipping and restoring need only rights to the object."""

    def __init__(self, node: TieredNode, operations: ShippingOperations, admin: OriginsAdmin) -> None:
        self._node = node
        self._operations = operations
        self._admin = admin

    def routes(self) -> tuple[Route, ...]:
        """Return the routes of all URLs."""
        may_list = on_list("s3:ListBucketVersions", arguments.raw_prefix)
        return (
            Route(PREFIX, {"GET": Operation("origin", self._status)}),
            Route(PREFIX + "/index", {"GET": Operation("origin_index", self.index, may_list)}),
            _route("blobs", self._admin.ship, "s3:PutObject"),
            _route("restore", self._admin.restore, "s3:RestoreObject"),
            *(_route(decision, partial(self._resolve, decision)) for decision in get_args(Decision)),
        )

    async def index(self, request: Request) -> Response:
        """A page of this node's origin records, for the paths it replicates, in byte order of the paths."""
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

    async def _status(self, request: Request) -> Response:
        after = arguments.query_arguments(request.query).get("after", "")
        return json_response(200, await self._admin.shipping(ShippingQuery(after)))

    async def _resolve(self, decision: Decision, params: OfPath) -> object:
        return await self._admin.resolve(Resolving(params.path, decision))


def _route(verb: str, run: Callable[[OfPath], Awaitable[object]], action: str = "") -> Route:
    """Return the route of `POST PREFIX/verb/{path}`. It needs the policy action on the object, or else a root key."""
    start, name = f"{PREFIX}/{verb}/", f"origin_{verb.replace('-', '_')}"

    async def handle(request: Request) -> Response:
        return json_response(200, await run(OfPath(arguments.raw_path(request.path.removeprefix(start)))))

    operation = (
        Operation(name, handle, on_object(start, action, arguments.raw_path)) if action else Operation(name, handle)
    )
    return Route(start + ".+", {"POST": operation})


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
