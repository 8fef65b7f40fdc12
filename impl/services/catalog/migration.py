"""Converts a warehouse of the first catalog, which kept all tables of a namespace in one register, at its first use."""

from typing import Final

import msgspec

from impl.model import SYSTEM_START
from impl.protocol.change import Condition
from impl.services.catalog.entries import BLANK, Entry, Name
from impl.services.catalog.store import Transaction
from impl.services.catalog.warehouse import Warehouse
from impl.services.registers import walk, whole_body

OLD_START: Final = SYSTEM_START + "iceberg/"
REMEMBERED_MAX: Final = 10_000


class _OldNamespace(msgspec.Struct, frozen=True):
    levels: Name
    properties: dict[str, str] = {}
    tables: dict[str, str] = {}


async def migrate(warehouse: Warehouse) -> None:
    """One transaction converts everything, and creates the warehouse's own register, which shows that it is done."""
    catalog, node, root = warehouse.catalog, warehouse.catalog.node, warehouse.namespace_path(())
    if root in catalog.migrated:
        return
    listed = [(path, await node.head(path)) async for path, _ in walk(node, f"{OLD_START}{warehouse.bucket.name}/")]
    old = {path: head for path, head in listed if head is not None and not head.deleted}

    async def convert(transaction: Transaction[Entry]) -> None:
        if await transaction.get(root) is not None:
            return
        transaction.put(root, BLANK)
        for path, head in old.items():
            namespace = msgspec.json.decode(await whole_body(node, path, head), type=_OldNamespace)
            for new_path, entry in _entries(warehouse, namespace).items():
                await transaction.get(new_path)
                transaction.put(new_path, entry)

    if old:
        await catalog.store.change(root, convert)
    for path, head in old.items():
        await node.delete(path, condition=Condition("generation_is", generation=head.generation), write_id=None)
    if len(catalog.migrated) >= REMEMBERED_MAX:
        catalog.migrated.clear()
    catalog.migrated.add(root)


def _entries(warehouse: Warehouse, old: _OldNamespace) -> dict[str, Entry]:
    """Who chose the locations is not known, so no table is managed."""
    entries = {
        warehouse.namespace_path(old.levels): Entry("namespace", properties=old.properties, members=len(old.tables))
    }
    for name, file in old.tables.items():
        entries[warehouse.member_path((*old.levels, name))] = Entry("table", file, file.rsplit("/metadata/", 1)[0])
    return entries
