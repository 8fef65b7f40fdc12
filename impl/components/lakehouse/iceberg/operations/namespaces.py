"""Operations on namespaces. A namespace needs no parent: one that only has children is listed, but has no entry."""

from collections.abc import AsyncIterator

import msgspec
from msgspec.structs import replace

from impl.api.http.exchange import Response, json_response
from impl.components.lakehouse.catalog.entries import CatalogEntry, Name, decoded, dotted
from impl.components.lakehouse.catalog.errors import AlreadyExists, NamespaceNotEmpty, NoSuchNamespace, Unprocessable
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.iceberg.operations.call import NAMESPACE, NO_CONTENT, IcebergCall, operation, split


class _NewNamespace(msgspec.Struct, frozen=True):
    namespace: Name
    properties: dict[str, str] | None = None


class _NewProperties(msgspec.Struct, frozen=True):
    updates: dict[str, str] | None = None
    removals: list[str] | None = None


@operation("GET", "/namespaces")
async def list_namespaces(call: IcebergCall) -> Response:
    """Respond with a page of the namespaces directly below the warehouse, or below the query's `parent`."""
    name = split(call.query.get("parent", "").replace("+", "%2B"))  # some clients encode it twice
    parent = (await Resource.find(call.warehouse, "namespace", name)).require("ListNamespaces")
    if name and parent.found is None and await anext(_children(parent), None) is None:
        raise NoSuchNamespace(f"Namespace does not exist: {dotted(name)}")
    return await call.page("namespaces", _children(parent, call.after))


@operation("POST", "/namespaces")
async def create_namespace(call: IcebergCall) -> Response:
    """Create a namespace with the given properties. Raises AlreadyExists if the namespace exists."""
    asked = call.body(_NewNamespace)
    namespace = (await call.find("namespace", asked.namespace)).require("CreateNamespace")

    async def create(transaction: Transaction[CatalogEntry]) -> None:
        if await transaction.get(namespace.path) is not None:
            raise AlreadyExists(f"Namespace already exists: {dotted(namespace.name)}")
        transaction.put(namespace.path, CatalogEntry("namespace", properties=asked.properties or {}))

    await call.change(namespace.path, create)
    return json_response(200, {"namespace": namespace.name, "properties": asked.properties or {}})


@operation("GET", NAMESPACE)
async def load_namespace_metadata(call: IcebergCall) -> Response:
    """Respond with the name and the properties of the namespace in the URL."""
    namespace = (await call.resource()).require("LoadNamespace")
    return json_response(200, {"namespace": namespace.name, "properties": namespace.entry.properties})


@operation("DELETE", NAMESPACE)
async def drop_namespace(call: IcebergCall) -> Response:
    """Delete a namespace. Raises NamespaceNotEmpty if it contains tables, views or other namespaces."""
    namespace = (await call.resource()).require("DropNamespace")
    has_children = await anext(_children(namespace), None) is not None

    def dropped(entry: CatalogEntry) -> None:
        if entry.members or has_children:
            content = "tables or views" if entry.members else "other namespaces"
            raise NamespaceNotEmpty(f"Namespace {dotted(namespace.name)} is not empty. It contains {content}")

    await call.edit(namespace, "DropNamespace", dropped)
    return NO_CONTENT


@operation("POST", NAMESPACE + "/properties")
async def update_properties(call: IcebergCall) -> Response:
    """Set and remove properties of a namespace, and respond with the names that were updated, removed or missing.

    Raises Unprocessable if the request both sets and removes a property.
    """
    asked = call.body(_NewProperties)
    updates, removals = asked.updates or {}, set(asked.removals or ())
    if both := sorted(removals.intersection(updates)):
        raise Unprocessable(f"these would be both set and removed: {', '.join(both)[:200]}")

    def edited(entry: CatalogEntry) -> CatalogEntry:
        return replace(entry, properties={k: v for k, v in (entry.properties | updates).items() if k not in removals})

    before = await call.edit(await call.resource(), "UpdateNamespace", edited)
    missing = removals.difference(removals if before is None else before.properties)
    return json_response(
        200, {"updated": [*updates], "removed": sorted(removals - missing), "missing": sorted(missing)}
    )


async def _children(parent: Resource, after: str = "") -> AsyncIterator[tuple[str, Name]]:
    start = parent.path + ("!" if parent.name else "")
    async for path, _ in parent.warehouse.catalog.store.summaries(start, start + after):
        if (level := path.removeprefix(start).partition("!")[0]) != after:
            yield level, (*parent.name, *decoded(level))
            after = level
