"""The operations that commit: to a table, to a view, or to several tables at once."""

from functools import partial
from typing import Final

import msgspec

from impl.api.http.exchange import Response, json_response
from impl.base.errors import AmberioError, OutcomeUnknown
from impl.components.lakehouse.catalog.commits import MetadataFile, admitted, after_commit, apply, current
from impl.components.lakehouse.catalog.entries import CatalogEntry
from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.formats.tables import TableChange
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.iceberg.operations.call import (
    NO_CONTENT,
    TABLE,
    VIEW,
    IcebergCall,
    Identifier,
    operation,
)

TABLE_CONCURRENCY: Final = 100


class _TableChange(TableChange, frozen=True, kw_only=True):
    identifier: Identifier


class _Changes(msgspec.Struct, frozen=True, rename="kebab"):
    table_changes: list[_TableChange]


@operation("POST", TABLE)
async def update_table(call: IcebergCall) -> Response:
    """Commit a change to a table, and respond with its new metadata. A staged table's first commit creates it."""
    resource, change = await call.resource(), call.body(TableChange)
    version = await call.change(admitted(resource, change).path, partial(apply, resource, change))
    if version is None:
        try:
            version = await current(await call.resource())
        except AmberioError as error:  # any other error would tell the client that its commit had failed
            raise OutcomeUnknown(f"the commit was applied, but its result cannot be read now: {error}") from None
    await after_commit(resource, version)
    return json_response(200, version.fields)


@operation("POST", VIEW)
async def replace_view(call: IcebergCall) -> Response:
    """Commit a change to a view, and respond with its new metadata."""
    return await update_table(call)


@operation("POST", "/transactions/commit")
async def commit_transaction(call: IcebergCall) -> Response:
    """Commit changes to several tables atomically. The tables may be in different namespaces."""
    changes = call.body(_Changes).table_changes
    if not 0 < len({change.identifier for change in changes}) == len(changes) <= TABLE_CONCURRENCY:
        raise CatalogError(f"a transaction changes 1 to {TABLE_CONCURRENCY} tables, each of them once")
    named = [(admitted(await call.find("table", change.identifier.whole), change), change) for change in changes]

    async def apply_all(transaction: Transaction[CatalogEntry]) -> list[tuple[Resource, MetadataFile]]:
        """Apply all changes, discarding the content of the new metadata files, which may total gigabytes."""
        return [(table, (await apply(table, change, transaction))._replace(content=b"")) for table, change in named]

    for table, version in await call.change(min(table.path for table, _ in named), apply_all) or ():
        await after_commit(table, version)
    return NO_CONTENT
