"""The native API's URLs below `/archive`. All except the index are aliases of operations in origins.py.

Object paths are not normalised, because `a//b` and `a/b` are different keys in S3.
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
    """The byte range of one part of an object, from `start` to `end` (exclusive).

    `is_here` is true if the part is on this node's disk.
    """

    sha256: str
    start: int
    end: int
    is_here: bool


class IndexItem(msgspec.Struct, frozen=True):
    """A node's record of how far one object has been shipped to its origin.

    `target` is the object's key at the origin, and `archived_generation` is the generation that the origin holds.
    `is_archived` is true if the origin has the current `generation`.
    """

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
    """A page of a node's shipping records. If `is_complete` is false, those of a lost disk may be missing."""

    items: list[IndexItem]
    next_cursor: str | None
    is_complete: bool


class ArchiveUrls:
    """The handlers of the URLs below `/_/api/v1/archive` on one node.

    Shipping and restoring an object need only S3 permissions on that object here, whereas the admin API requires admin
    permissions.
    """

    def __init__(self, node: TieredNode, operations: ShippingOperations, admin: OriginsAdmin) -> None:
        self._node = node
        self._operations = operations
        self._admin = admin

    def routes(self) -> tuple[Route, ...]:
        """Return the routes of all URLs below `/_/api/v1/archive`."""
        may_list = on_list("s3:ListBucketVersions", arguments.raw_prefix)
        return (
            Route(PREFIX, {"GET": Operation("origin", self._status)}),
            Route(PREFIX + "/index", {"GET": Operation("origin_index", self.index, may_list)}),
            _route("blobs", self._admin.ship, "s3:PutObject"),
            _route("restore", self._admin.restore, "s3:RestoreObject"),
            *(_route(decision, partial(self._resolve, decision)) for decision in get_args(Decision)),
        )

    async def index(self, request: Request) -> Response:
        """Respond with a page of the shipping records of the paths that this node replicates.

        The query may have `prefix`, `cursor` and `limit`. The body is an `IndexResponse`, in byte order of the paths.
        """
        query = arguments.query_arguments(request.query)
        prefix = arguments.raw_prefix(query)
        if request.bucket is not None and self._node.is_logged(prefix):
            return json_response(200, IndexResponse([], None, True))  # any records are of a hidden bucket with its name
        is_complete = True

        async def read_page(after: str | None, limit: int) -> Page[OriginRecord]:
            nonlocal is_complete
            page = await self._operations.index(prefix, after, limit)
            is_complete &= page.is_complete
            return [(row.path, row.head, row) for row in page.records], page.next_after

        after, limit = arguments.decode_cursor(query.get("cursor")), arguments.list_limit(query.get("limit"))
        found, after = await visible_page(read_page, request.bucket, after, limit, self._node.advanced.list_page_paths)
        cursor = None if after is None else arguments.encode_cursor(after)
        return json_response(200, IndexResponse([_item(indexed) for indexed in found], cursor, is_complete))

    async def _status(self, request: Request) -> Response:
        after = arguments.query_arguments(request.query).get("after", "")
        return json_response(200, await self._admin.shipping(ShippingQuery(after)))

    async def _resolve(self, decision: Decision, params: OfPath) -> object:
        return await self._admin.resolve(Resolving(params.path, decision))


def _route(verb: str, run: Callable[[OfPath], Awaitable[object]], action: str = "") -> Route:
    """Return the route of `POST PREFIX/verb/{path}`, which responds with the result of `run` as JSON.

    The caller must be allowed the policy `action` on the object. If `action` is "", a root key is required.
    """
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
