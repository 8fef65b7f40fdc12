"""Commits: to a table, to a view, or to several tables at once. Metadata is in the bucket before a commit names it."""

import asyncio
import re
import uuid
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from impl.api.http.exchange import Answer, json_answer
from impl.api.iceberg.catalog.entries import Entry, dotted
from impl.api.iceberg.catalog.files import METADATA_BYTES_MAX, Files
from impl.api.iceberg.catalog.resources import Resource
from impl.api.iceberg.catalog.store import Transaction
from impl.api.iceberg.errors import AlreadyExists, CatalogError, Forbidden, NoSuchNamespace
from impl.api.iceberg.formats import rebase, tables, views
from impl.api.iceberg.formats.tables import Change, Json
from impl.api.iceberg.operations.call import NO_CONTENT, TABLE, VIEW, Call, Identifier, operation
from impl.errors import AmberioError, OutcomeUnknown

TABLES_AT_ONCE_MAX: Final = 100
_VERSION: Final = re.compile(r"/(\d{1,18})-[^/]*\.metadata\.json$")


class Version(NamedTuple):
    """A metadata file. `totals` are for the metrics, where they are at hand."""

    location: str
    content: bytes
    totals: dict[str, int] | None = None

    @property
    def fields(self) -> Json:
        """Its part of an answer; a staged table has no location yet."""
        return ({"metadata-location": self.location} if self.location else {}) | {"metadata": msgspec.Raw(self.content)}


class _TableChange(Change, frozen=True, kw_only=True):
    identifier: Identifier


class _Changes(msgspec.Struct, frozen=True, rename="kebab"):
    table_changes: list[_TableChange]


@operation("POST", TABLE)
async def update_table(call: Call) -> Answer:
    """Change a table, or create a staged one."""
    resource, change = await call.resource(), call.body(Change)
    version = await call.change(_admitted(resource, change).path, partial(apply, resource, change))
    if version is None:
        try:
            version = await current(await call.resource())
        except AmberioError as error:  # any other error would tell the client that its commit had failed
            raise OutcomeUnknown(f"the commit was applied, but its result cannot be read now: {error}") from None
    observe(resource, version)
    return json_answer(200, version.fields)


@operation("POST", VIEW)
async def replace_view(call: Call) -> Answer:
    """Change a view."""
    return await update_table(call)


@operation("POST", "/transactions/commit")
async def commit_transaction(call: Call) -> Answer:
    """Change several tables, of any namespaces, atomically."""
    changes = call.body(_Changes).table_changes
    if not 0 < len({change.identifier for change in changes}) == len(changes) <= TABLES_AT_ONCE_MAX:
        raise CatalogError(f"a transaction changes 1 to {TABLES_AT_ONCE_MAX} tables, each of them once")
    named = [(_admitted(await call.find("table", change.identifier.whole), change), change) for change in changes]

    async def apply_all(transaction: Transaction[Entry]) -> list[tuple[Resource, Version]]:
        """Keeps only the totals: the metadata of all tables together may be gigabytes."""
        return [(table, (await apply(table, change, transaction))._replace(content=b"")) for table, change in named]

    for table, version in await call.change(min(table.path for table, _ in named), apply_all) or ():
        observe(table, version)
    return NO_CONTENT


def observe(table: Resource, version: Version) -> None:
    """Let the metrics show a version that was committed."""
    if version.totals is not None:
        table.warehouse.catalog.metrics.observe(table.label, version.totals)


async def current(resource: Resource) -> Version:
    """The current metadata, unfiltered. Raises AccessDenied, Forbidden, NoSuchTable, NoSuchView."""
    files, location = await resource.files(f"Load{resource.kind.title()}"), resource.entry.metadata_location
    if resource.filters:
        raise Forbidden(f"a data filter applies to the caller in {resource.label}")
    return await read_version(files.at(location), location)


async def read_version(files: Files, location: str) -> Version:
    """A metadata file. Writers can replace it, and it is pasted into answers, so it must be one JSON value."""
    content = await files.read(location)
    with tables.refusing(f"{location} is not JSON"):
        return Version(location, bytes(msgspec.json.decode(content, type=msgspec.Raw)))


async def apply(named: Resource, change: Change, transaction: Transaction[Entry]) -> Version:
    """Add a commit to a transaction, and write its metadata. Raises CommitFailed if a requirement does not hold."""
    resource = _admitted(await named.within(transaction), change)
    now_ms, action = resource.warehouse.catalog.clock.now_ms(), f"Update{resource.kind.title()}"
    if change.creates and resource.kind == "table" and (resource.found is None or resource.found.kind == "view"):
        return await _create_staged(
            resource, await asyncio.to_thread(tables.committed, change, {}, "", now_ms), transaction
        )
    before = await current(resource)
    base = tables.decode(before.content)
    if not change.all("set-location") and str(base.get("location")).rstrip("/") != resource.entry.location:
        raise CatalogError(f"{before.location} was altered: its location is not {resource.entry.location}; set one")
    if tables.is_applied(change, base):
        return before
    if _rebases(resource, base):
        change = await _rebased(await resource.files(action), change, base, transaction)
    committed = tables.committed if resource.kind == "table" else views.committed
    metadata = await asyncio.to_thread(committed, change, base, before.location, now_ms)
    if not change.updates:
        return before
    if (location := metadata["location"].rstrip("/")) != resource.entry.location:
        resource = resource.having(relocated(resource, resource.entry, location))
    return await publish(resource, action, metadata, transaction)


def relocated(resource: Resource, entry: Entry, location: str) -> Entry:
    """An entry at a location that the caller has chosen. Another key's schedule does not follow it there."""
    resource.check_choice(location, resource.name)
    resource.check_prefixes(location)
    return replace(entry, location=location, is_managed=resource.warehouse.is_owner, schedule=None)


async def publish(resource: Resource, action: str, metadata: Json, transaction: Transaction[Entry]) -> Version:
    """Write a new metadata file, and have the entry name it. Spec: Begin, which must follow the entry's Read."""
    files, entry, content = await resource.files(action), resource.entry, msgspec.json.encode(metadata)
    if len(content) > METADATA_BYTES_MAX:
        raise CatalogError(f"the metadata would have {len(content)} bytes, of {METADATA_BYTES_MAX}; expire snapshots")
    number = int(found[1]) + 1 if (found := _VERSION.search(entry.metadata_location)) else 0
    location = f"{entry.location}/metadata/{number:05}-{uuid.UUID(files.objects.random.token())}.metadata.json"
    await files.write(location, content)
    transaction.undo.append(partial(files.delete, location))
    transaction.put(resource.path, replace(entry, metadata_location=location))
    return Version(location, content, tables.totals(metadata) if resource.kind == "table" else None)


async def claim(resource: Resource, transaction: Transaction[Entry]) -> None:
    """Take a free name, and count it in its namespace. Raises AlreadyExists, NoSuchNamespace, Forbidden."""
    check_free(await resource.within(transaction))
    await count(resource, 1, transaction)


def check_free(resource: Resource) -> None:
    """Raises AlreadyExists if a table or a view has this name."""
    if (found := resource.found) is not None:
        other = "" if found.kind == resource.kind else " with same name"
        raise AlreadyExists(f"{found.kind.title()}{other} already exists: {dotted(resource.name)}")


async def count(member: Resource, more: int, transaction: Transaction[Entry]) -> None:
    """Count a member in or out. This makes quotas exact, and keeps a namespace from being dropped meanwhile."""
    name = member.name[:-1]
    if not name or (entry := await transaction.get(member.parent_path)) is None:
        raise NoSuchNamespace(f"Namespace does not exist: {dotted(name)}")
    if more > 0 and entry.members_max is not None and entry.members >= entry.members_max:
        raise Forbidden(f"{dotted(name)} has reached its quota of {entry.members_max} tables and views")
    transaction.put(member.parent_path, replace(entry, members=entry.members + more))


def _admitted(resource: Resource, change: Change) -> Resource:
    return resource.require(("Create" if change.creates else "Update") + resource.kind.title())


async def _create_staged(table: Resource, metadata: Json, transaction: Transaction[Entry]) -> Version:
    await claim(table, transaction)
    location = metadata["location"].rstrip("/")
    table.check_prefixes(location)
    entry, staged = (
        Entry("table", location=location, is_managed=True),
        table.warehouse.staged_path(table.name, location),
    )
    if await table.warehouse.catalog.store.get(staged) is not None and await transaction.get(staged) is not None:
        transaction.put(staged, None)
    else:
        entry = relocated(table, entry, location)
    return await publish(table.having(entry), "CreateTable", metadata, transaction)


def _rebases(table: Resource, base: Json) -> bool:
    """The table's property decides, or else that of the nearest namespace that has it."""
    for properties in (base.get("properties", {}), *(entry.properties for entry in reversed(table.ancestors))):
        if rebase.PROPERTY in properties:
            return str(properties[rebase.PROPERTY]).lower() == "true"
    return False


async def _rebased(files: Files, change: Change, base: Json, transaction: Transaction[Entry]) -> Change:
    location = f"{files.directory}/metadata/snap-rebased-{files.objects.random.token()}.avro"
    if (moved := await rebase.rebased(change, base, files, location)) is None:
        return change
    transaction.undo.append(partial(files.delete, location))
    return moved
