"""The catalog's background work: it runs scheduled maintenance, and removes registers that nothing needs any more."""

import dataclasses
from contextlib import suppress
from typing import Final

import structlog
from msgspec.structs import replace

from impl.access.credentials import ANONYMOUS
from impl.access.policy_conditions import BACKGROUND, RequestProperties
from impl.base.errors import AmberioError
from impl.base.model import CATALOGS_START, TRANSACTIONS_START, Head, attribute
from impl.base.request_scope import DocumentBudget, request_scope
from impl.base.requester import is_account
from impl.components.lakehouse.catalog.entries import CatalogEntry, MaintenanceSchedule
from impl.components.lakehouse.catalog.errors import NoSuchWarehouse
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.restrictions import restrict
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.catalog.warehouse import Catalog, Warehouse
from impl.protocol.operations import Condition
from impl.services.registers import is_ours, walk
from impl.services.stores import require_not_hidden

EVERY_S: Final = 300.0
STAGED_MS: Final = 7 * 86_400_000

log = structlog.get_logger(__name__)


async def run_pass(catalog: Catalog, documents: DocumentBudget) -> None:
    """Visit the catalog registers assigned to this node: run the maintenance that is due, and remove leftovers.

    A failure is logged and counted, and does not stop the work on other registers.
    """
    async for path, head in walk(catalog.node, CATALOGS_START):
        if is_ours(catalog.node, path):
            is_account("")
            try:
                with request_scope(documents):
                    await (
                        catalog.store.tidy(path, head)
                        if path.startswith(TRANSACTIONS_START)
                        else _visit(catalog, path, head)
                    )
            except Exception as error:
                catalog.metrics.maintenance["failures"] += 1
                log.warning(
                    "maintenance failed", path=path, text=str(error), exc_info=not isinstance(error, AmberioError)
                )


async def _visit(catalog: Catalog, path: str, head: Head) -> None:
    now_ms, warehouse = catalog.clock.now_ms(), await _warehouse_of(catalog, path)
    if warehouse is None or (
        attribute(head.attributes, "kind") == "staged" and now_ms > head.updated_at_ms + STAGED_MS
    ):
        await catalog.node.delete(path, condition=Condition("etag_is", head.etag), write_id=None)
        return
    if attribute(head.attributes, "kind") == "table":
        await _close_files(warehouse, path)
    if (due_ms := attribute(head.attributes, "due-ms")) and int(due_ms) <= now_ms:
        await _maintain(warehouse, path, now_ms)
    else:
        await catalog.store.tidy(path, head)


async def _close_files(warehouse: Warehouse, path: str) -> None:
    """Give the bucket the restrictions of a table's data filters if it lacks them, as it may after a recovery."""
    if (entry := await warehouse.catalog.store.get(path)) is not None and entry.filters:
        table = await Resource.find(warehouse, "table", warehouse.member_at(path))
        await restrict(table.having(entry))


async def _warehouse_of(catalog: Catalog, path: str) -> Warehouse | None:
    """Return the warehouse to which a catalog register belongs, or None if its bucket has been deleted.

    Raises Conflict if the bucket may only be hidden, not deleted.
    """
    properties = RequestProperties(catalog.clock.now_ms(), catalog.region, BACKGROUND)
    bucket = path.removeprefix(CATALOGS_START).partition("/")[0]
    with suppress(NoSuchWarehouse):
        warehouse = await catalog.open(bucket, ANONYMOUS, properties)
        if path.startswith(warehouse.start):
            return warehouse
    await require_not_hidden(catalog.node, bucket)
    return None


async def _maintain(warehouse: Warehouse, path: str, now_ms: int) -> None:
    """Run the scheduled maintenance of the table at `path`, unless another node advances its due time first."""
    from impl.components.lakehouse.catalog.compaction import maintain  # lazy import: it needs pyiceberg

    async def take(transaction: Transaction[CatalogEntry]) -> MaintenanceSchedule | None:
        entry = await transaction.get(path)
        if entry is None or entry.schedule is None or entry.schedule.due_ms > now_ms:
            return None
        moved = replace(entry.schedule, due_ms=now_ms + entry.schedule.every_s * 1000)
        transaction.put(path, replace(entry, schedule=moved))
        return moved

    if (schedule := await warehouse.catalog.store.change(path, take)) is not None:
        theirs = dataclasses.replace(warehouse, identity=await warehouse.catalog.holder_of(schedule.key))
        is_account(theirs.identity.owner)
        table = await Resource.find(theirs, "table", warehouse.member_at(path))
        if table.entry.schedule == schedule:
            await maintain(table, schedule.plan)
