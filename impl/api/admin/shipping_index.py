"""The native API's list of what a node has shipped to origins, `GET /_/api/v1/archive/index`.

Object paths are not normalised, because `a//b` and `a/b` are different keys in S3.
"""

from typing import Final

import msgspec

from impl.api.http import arguments
from impl.api.http.exchange import Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.api.native.inputs import PAGING, on_list
from impl.origin.definition.interface import OriginRecord, ShippingOperations, TieredNode
from impl.services.registers import Page, visible_page

TARGET: Final = "/_/api/v1/archive/index"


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


class ShippingIndex:
    """The handler of `GET /_/api/v1/archive/index` on one node."""

    def __init__(self, node: TieredNode, operations: ShippingOperations) -> None:
        self._node = node
        self._operations = operations

    def routes(self) -> tuple[Route, ...]:
        may_list = on_list("s3:ListBucketVersions", arguments.raw_prefix)
        return (Route(TARGET, {"GET": Operation("origin_index", self.index, may_list, ("prefix", *PAGING))}),)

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
