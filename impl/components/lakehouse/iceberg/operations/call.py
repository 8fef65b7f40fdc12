"""How an operation is declared, and what its handler is given.

    @operation("GET", TABLE)
    async def load_table(call: Call) -> Response: ...

The function's name is the operation's in metrics and logs. It must check a right before it reveals anything.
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
    """A table or view in a body."""

    namespace: Name
    name: str

    @property
    def whole(self) -> Name:
        """Its name."""
        return (*self.namespace, self.name)


@dataclass(frozen=True)
class IcebergCall:
    """An authenticated request. `segments` are the variable parts of its URL, still percent-encoded."""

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
        """The arguments in the URL."""
        return arguments.query_arguments(self.request.query)

    @property
    def namespace(self) -> Name:
        """The namespace in the URL; () if there is none."""
        return split(self.segments.get("namespace", ""))

    @property
    def s3_settings(self) -> dict[str, str]:
        """The properties with which the client finds the warehouse's files."""
        regions = dict.fromkeys(("s3.region", "client.region"), self.catalog.region)
        return {"s3.endpoint": self.request.base_url, "s3.path-style-access": "true", **regions}

    @property
    def idempotency_key(self) -> IdempotencyKey | None:
        """The key in the request's header, if any. Raises CatalogError."""
        request = self.request
        if text := request.header(b"idempotency-key"):
            return IdempotencyKey.of(text, f"{request.account} {request.operation}", self.catalog.clock.now_ms())
        return None

    def body(self, kind: type[T]) -> T:
        """The body. Raises CatalogError."""
        return arguments.json_body(self.content, kind, CatalogError)

    async def find(self, kind: EntryKind, name: Name) -> Resource:
        """Something that the body names. Raises CatalogError."""
        return await Resource.find(self.warehouse, kind, checked(name))

    async def resource(self) -> Resource:
        """What the URL names: a table, a view, a namespace or the warehouse."""
        kind: EntryKind = "view" if "view" in self.segments else "table"
        if kind in self.segments:
            return await self.find(kind, (*self.namespace, unquote_plus(self.segments[kind])))
        return await Resource.find(self.warehouse, "namespace", self.namespace)

    async def change(self, queue: str, decide: Callable[[Transaction[CatalogEntry]], Awaitable[T]]) -> T | None:
        """As `Store.change`, with the request's Idempotency-Key."""
        return await self.catalog.store.change(queue, decide, self.idempotency_key)

    async def edit(
        self, resource: Resource, action: str, edited: Callable[[CatalogEntry], CatalogEntry | None]
    ) -> CatalogEntry | None:
        """Change one entry, if the caller may. Returns it as it was; None if an earlier attempt has done this."""

        async def decide(transaction: Transaction[CatalogEntry]) -> CatalogEntry:
            entry = (await resource.within(transaction)).require(action).entry
            transaction.put(resource.path, edited(entry))
            return entry

        return await self.change(resource.require(action).path, decide)

    @property
    def after(self) -> str:
        """Where the requested page begins. Raises CatalogError."""
        try:
            return base64.b16decode(self.query.get("pageToken", "")).decode("ascii")
        except ValueError:
            raise CatalogError("pageToken was not issued by this catalog; restart the listing") from None

    async def page(self, field: str, items: AsyncIterator[tuple[str, object]]) -> Response:
        """A page of items, each of which comes with its position. A client without pagination gets all."""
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
    """An operation. `url` is below /v1/{prefix}."""

    method: str
    url: str
    handle: IcebergHandler


def operation(method: str, *urls: str) -> Callable[[IcebergHandler], IcebergHandler]:
    """Declare a function as the handler of these URLs."""

    def declare(handle: IcebergHandler) -> IcebergHandler:
        vars(handle)["rows"] = [IcebergOperation(method, url, handle) for url in urls]
        return handle

    return declare


def split(segment: str) -> Name:
    """The levels of a namespace in a URL. Java's clients encode a space as `+`. Raises CatalogError."""
    return checked(tuple(unquote_plus(segment).split(SEPARATOR))) if segment else ()
