"""The decorator that declares an operation of the REST catalog, and the call object that its handler receives.

    @operation("GET", TABLE)
    async def load_table(call: IcebergCall) -> Response: ...

The function's name identifies the operation in metrics and logs. A handler must check the caller's rights before it
reveals anything.
"""

import base64
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple, TypeVar
from urllib.parse import unquote_plus

import msgspec

from impl.api.http import arguments
from impl.api.http.exchange import Request, Response, json_response
from impl.base.request_scope import reserve
from impl.components.lakehouse.catalog.entries import SEPARATOR, CatalogEntry, EntryKind, Name, checked
from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.files import LISTED_BYTES
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.store import IdempotencyKey, Transaction
from impl.components.lakehouse.catalog.warehouse import Catalog, Warehouse

NAMESPACE: Final = "/namespaces/{namespace}"
TABLE: Final = NAMESPACE + "/tables/{table}"
VIEW: Final = NAMESPACE + "/views/{view}"
NO_CONTENT: Final = Response(204)
PAGE_MAX: Final = 1000
UNPAGED_MAX: Final = 100_000
T = TypeVar("T")


class Identifier(msgspec.Struct, frozen=True):
    """The identifier of a table or view in a JSON body: the levels of its namespace, and its own name."""

    namespace: Name
    name: str

    @property
    def whole(self) -> Name:
        """The full name as one tuple: the levels of the namespace, followed by the name of the table or view."""
        return (*self.namespace, self.name)


@dataclass(frozen=True)
class IcebergCall:
    """An authenticated request to the Iceberg REST catalog, as passed to the handler of its operation.

    `content` is the body. `segments` maps each variable of the URL, such as "table", to its percent-encoded value.
    """

    request: Request
    content: bytes
    warehouse: Warehouse
    segments: Mapping[str, str]

    @property
    def catalog(self) -> Catalog:
        """The node's catalog."""
        return self.warehouse.catalog

    @cached_property
    def query(self) -> dict[str, str]:
        """The query parameters of the request's URL."""
        return arguments.query_arguments(self.request.query)

    @property
    def namespace(self) -> Name:
        """The levels of the namespace in the URL, or an empty tuple if the URL names none."""
        return split(self.segments.get("namespace", ""))

    @property
    def s3_settings(self) -> dict[str, str]:
        """The Iceberg client properties for reaching the warehouse's files: S3 endpoint, path style and region."""
        regions = dict.fromkeys(("s3.region", "client.region"), self.catalog.region)
        return {"s3.endpoint": self.request.base_url, "s3.path-style-access": "true", **regions}

    @property
    def idempotency_key(self) -> IdempotencyKey | None:
        """The request's `Idempotency-Key`, scoped to its account and operation, or None if there is no such header.

        Raises CatalogError if the header is not valid.
        """
        request = self.request
        if text := request.header(b"idempotency-key"):
            return IdempotencyKey.of(text, f"{request.account} {request.operation}", self.catalog.clock.now_ms())
        return None

    def body(self, kind: type[T]) -> T:
        """Decode the request's JSON body as the type `kind`. Raises CatalogError if the body does not fit."""
        return arguments.json_body(self.content, kind, CatalogError)

    async def find(self, kind: EntryKind, name: Name) -> Resource:
        """Look up a namespace, table or view by name. The name need not exist, and no right is checked.

        Raises CatalogError if the name is not valid.
        """
        return await Resource.find(self.warehouse, kind, checked(name))

    async def resource(self) -> Resource:
        """Look up the table, view, namespace or warehouse in the URL. It need not exist, and no right is checked."""
        kind: EntryKind = "view" if "view" in self.segments else "table"
        if kind in self.segments:
            return await self.find(kind, (*self.namespace, _decoded(self.segments[kind])))
        return await Resource.find(self.warehouse, "namespace", self.namespace)

    async def change(self, queue: str, decide: Callable[[Transaction[CatalogEntry]], Awaitable[T]]) -> T | None:
        """Run `decide` in a catalog transaction with the request's idempotency key, and return its result.

        Returns None if an earlier request with the same key has committed. See `TransactionalStore.change`.
        """
        return await self.catalog.store.change(queue, decide, self.idempotency_key)

    async def edit(
        self, resource: Resource, action: str, edited: Callable[[CatalogEntry], CatalogEntry | None]
    ) -> CatalogEntry | None:
        """Atomically replace a resource's entry by `edited(entry)`, or remove the entry if that result is None.

        Returns:
            The entry before the change, or None if an earlier request with the same idempotency key made the change.

        Raises:
            AccessDenied: The caller may not perform `action` on the resource.
        """

        async def decide(transaction: Transaction[CatalogEntry]) -> CatalogEntry:
            entry = (await resource.within(transaction)).require(action).entry
            transaction.put(resource.path, edited(entry))
            return entry

        return await self.change(resource.require(action).path, decide)

    @property
    def after(self) -> str:
        """The position after which the requested page begins, decoded from `pageToken`, or "" for the first page.

        Raises CatalogError if the token is malformed.
        """
        try:
            return base64.b16decode(self.query.get("pageToken", "")).decode("ascii")
        except ValueError:
            raise CatalogError("pageToken was not issued by this catalog; restart the listing") from None

    async def page(self, field: str, items: AsyncIterator[tuple[str, object]]) -> Response:
        """Respond with one page of a listing in the JSON field `field`, with a `next-page-token` if more follows.

        `items` yields pairs of position and item, and must start after `self.after`. A client that does not use
        pagination gets all items, up to UNPAGED_MAX. Raises CatalogError if `pageSize` is not a positive number.
        """
        size = self.query.get("pageSize", str(PAGE_MAX if "pageToken" in self.query else UNPAGED_MAX))
        if not arguments.is_number(size, 1):
            raise CatalogError(f"pageSize is {size[:20]!r}; use a positive number")
        found, last, size_bytes = list[object](), "", 0
        async for position, item in items:
            if len(found) == min(int(size), UNPAGED_MAX):
                return json_response(200, {field: found, "next-page-token": base64.b16encode(last.encode()).decode()})
            found.append(msgspec.Raw(encoded := msgspec.json.encode(item)))
            size_bytes += len(encoded) + LISTED_BYTES
            await reserve("result", size_bytes)
            last = position
        return json_response(200, {field: found, "next-page-token": None})


IcebergHandler = Callable[[IcebergCall], Awaitable[Response]]


class IcebergOperation(NamedTuple):
    """A route of the REST catalog: an HTTP method, a URL template relative to /v1/{prefix}, and their handler."""

    method: str
    url: str
    handle: IcebergHandler


def operation(method: str, *urls: str) -> Callable[[IcebergHandler], IcebergHandler]:
    """Return a decorator that declares a function as the handler of an HTTP method on the given URL templates."""

    def declare(handle: IcebergHandler) -> IcebergHandler:
        vars(handle)["rows"] = [IcebergOperation(method, url, handle) for url in urls]
        return handle

    return declare


def split(segment: str) -> Name:
    """Decode a URL segment into the levels of a namespace. Raises CatalogError if the name is not valid.

    Levels are separated by U+001F. A `+` stands for a space, because Java clients encode spaces that way.
    """
    return checked(tuple(_decoded(segment).split(SEPARATOR))) if segment else ()


def _decoded(segment: str) -> str:
    try:
        return unquote_plus(segment, errors="strict")
    except UnicodeDecodeError:
        raise CatalogError(f"the name {segment[:80]!r} is not valid UTF-8; percent-encode its UTF-8 bytes") from None
