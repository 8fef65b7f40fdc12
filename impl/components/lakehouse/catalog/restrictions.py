"""Closes the files of a table in S3 to the readers whom its data filters restrict (impl/access/restrictions.py).

A filter is in the table's register, and its restriction in the bucket's. The restriction is written before the commit
that needs it, and removed after the commit that ends the filter. A failure in between therefore leaves files closed,
and never open.
"""

from collections.abc import Callable

from impl.access.restrictions import Restriction
from impl.base.errors import AmberioError, OutcomeUnknown
from impl.components.lakehouse.catalog.files import key_of
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.warehouse import Warehouse
from impl.services.rules.bucket import Bucket


async def restrict(table: Resource) -> None:
    """Close a table's location and its filtered copies to the principals of its filters, unless they are closed.

    The table's earlier directories stay closed, because they may still hold its files.

    Raises:
        InvalidRequest: The bucket's configuration would be too large.
    """
    if not table.entry.filters:
        return
    bucket = table.warehouse.bucket
    needed = {f"{key_of(bucket, each)}/" for each in (table.entry.location, table.copies)}

    def restricted(found: Bucket) -> Bucket:
        stored = {(each.table, each.id): each for each in found.restrictions}
        prefixes = tuple(sorted(needed.union(*(each.prefixes for each in stored.values() if table.owns(each)))))
        for each in table.entry.filters:
            stored[table.entry.id, each.id] = Restriction(table.entry.id, each.id, each.names, prefixes)
        return found.with_documents(restrictions=tuple(stored.values()))

    if restricted(bucket) != bucket:
        await _change(table.warehouse, restricted)


async def lift(warehouse: Warehouse, has_ended: Callable[[Restriction], bool]) -> None:
    """Remove the restrictions of data filters whose removal has been committed. Raises OutcomeUnknown if that fails."""

    def lifted(found: Bucket) -> Bucket:
        kept = tuple(each for each in found.restrictions if not has_ended(each))
        return found.with_documents(restrictions=kept)

    try:
        await _change(warehouse, lifted)
    except AmberioError as error:
        raise OutcomeUnknown(f"the data filter is gone, but may still close files; remove it again: {error}") from None


async def leftovers(table: Resource, filter_id: str) -> list[Restriction]:
    """Return the restrictions that a filter has left behind, and that the caller may lift through this table's name.

    These are the table's own. The bucket's owner may also lift those of tables that no longer exist.
    """
    warehouse = table.warehouse
    found = [each for each in warehouse.bucket.restrictions if each.id == filter_id]
    if table.found is not None and any(each.id == filter_id for each in table.found.filters):
        return []
    if not found or not warehouse.is_owner or any(map(table.owns, found)):
        return list(filter(table.owns, found))
    existing = {entry.id async for _, entry in warehouse.catalog.store.values(f"{warehouse.start}t/")}
    return [each for each in found if each.table not in existing]


async def _change(warehouse: Warehouse, edit: Callable[[Bucket], Bucket]) -> None:
    await warehouse.catalog.buckets.change(warehouse.bucket, edit, warehouse.catalog.random.token())
