"""Reads the metadata of tables and views on behalf of a caller, and commits changes to it. Requires pyiceberg.

A metadata file is always written to the bucket before a commit makes a catalog entry refer to it.
"""

import re
import uuid
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.errors import AmberioError
from impl.components.lakehouse.catalog.entries import CatalogEntry, digest, dotted
from impl.components.lakehouse.catalog.errors import AlreadyExists, Forbidden, NoSuchFile, NoSuchNamespace
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats import jobs, properties, rebase, tables
from impl.components.lakehouse.catalog.formats.tables import Json, TableChange
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.restrictions import restrict
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.catalog.warehouse import Catalog, members_of
from impl.services.encryption.envelope import Method

_VERSION: Final = re.compile(r"/(\d{1,18})-[^/]*\.metadata\.json$")
log = structlog.get_logger(__name__)


class MetadataFile(NamedTuple):
    """An Iceberg metadata file: its s3:// location and its JSON content.

    `totals` holds the table's size for the metrics (see `tables.totals`), or None if the size is not known. `obsolete`
    lists the earlier metadata files to delete once this one is committed.
    """

    location: str
    content: bytes
    totals: dict[str, int] | None = None
    obsolete: Sequence[Files] = ()

    @property
    def fields(self) -> Json:
        """The fields `metadata` and `metadata-location` of a REST response. A staged table has no location yet."""
        return ({"metadata-location": self.location} if self.location else {}) | {"metadata": msgspec.Raw(self.content)}


async def after_commit(table: Resource, version: MetadataFile) -> None:
    """Update a table's metrics after a commit, and delete the metadata files that the commit made obsolete.

    A file is kept if it is the current metadata of a table that was registered from it. A failed deletion is logged and
    not raised, because the commit has already succeeded.
    """
    if version.totals is not None:
        table.warehouse.catalog.metrics.observe(table.label, version.totals)
    if not version.obsolete:
        return
    try:
        in_use = {
            each["metadata"] async for _, each in members_of(table.warehouse.catalog.store, table.warehouse.bucket)
        }
        for file in version.obsolete:
            if file.directory not in in_use:
                await file.delete(file.directory)
    except AmberioError as error:
        log.warning("old metadata files were not deleted", table=table.label, reason=str(error))


async def current(resource: Resource) -> MetadataFile:
    """Read the current metadata file of a table or view, without applying data filters.

    Raises:
        AccessDenied: The caller may not load the table or view.
        Forbidden: A data filter applies to the caller, or the file may not be read.
        NoSuchTable, NoSuchView: The table or view does not exist.
    """
    return await read_version(
        resource.warehouse.catalog, await resource.metadata_file(), resource.entry.metadata_location
    )


async def read_version(catalog: Catalog, files: Files, location: str) -> MetadataFile:
    """Read the metadata file at `location` for a response, without any properties that would configure the client.

    Clients can overwrite the file, whose bytes are normally copied verbatim into the response. Raises CatalogError
    unless the file is exactly one JSON object.
    """
    content = await files.read(location)
    with tables.refusing(f"{location} is not JSON"):
        needs_filtering = properties.may_configure_clients(content)
    if needs_filtering:
        content = await catalog.run(partial(jobs.without_client_settings, location), JobFiles(files))
    return MetadataFile(location, content)


async def apply(named: Resource, change: TableChange, transaction: Transaction[CatalogEntry]) -> MetadataFile:
    """Write the metadata that results from an Iceberg commit, and add the update of the entry to a transaction.

    Returns:
        The new metadata file, or the current one if the commit has no updates or has already been applied.

    Raises:
        AccessDenied: The caller may not make this commit.
        CommitFailed: A requirement of the commit does not hold.
        CatalogError: The commit is not valid.
    """
    resource = admitted(await named.within(transaction), change)
    catalog, action = resource.warehouse.catalog, f"Update{resource.kind.title()}"
    now_ms = catalog.clock.now_ms()
    if change.creates and resource.kind == "table" and (resource.found is None or resource.found.kind == "view"):
        first = await catalog.run(partial(jobs.create_staged, change, now_ms), JobFiles())
        return await _create_staged(resource, first, transaction)
    files, entry = await resource.job_files("CreateTable" if change.creates else action), resource.entry
    transaction.undo.append(files.discard)
    rebased_list = f"{entry.location}/metadata/snap-rebased-{catalog.random.token()}.avro"
    commit = jobs.Commit(entry, change, now_ms, _rebases_by_default(resource), rebased_list)
    if (metadata := await catalog.run(partial(jobs.commit, commit), files)) is None:
        return await current(resource)
    if metadata.directory != entry.location:
        resource = resource.having(relocated(resource, entry, metadata.directory))
        await restrict(resource)
    return await publish(resource, action, metadata, transaction, files.encryption)


def relocated(resource: Resource, entry: CatalogEntry, location: str) -> CatalogEntry:
    """Return a copy of a catalog entry with a location that the caller has chosen.

    The maintenance schedule is removed, so that another user's key is never used at the new location. Raises Forbidden
    or CatalogError if the caller may not choose that location.
    """
    resource.check_choice(location, resource.name)
    resource.check_prefixes(location)
    return replace(entry, location=location, is_managed=resource.warehouse.is_owner, schedule=None)


async def publish(
    resource: Resource,
    action: str,
    metadata: jobs.Metadata,
    transaction: Transaction[CatalogEntry],
    source: Method | None = None,
) -> MetadataFile:
    """Write a new metadata file, point the resource's entry at it within `transaction`, and return the file.

    The transaction must have read the entry already (`Begin` follows `Read` in Catalog.tla). If the transaction
    certainly fails, the file is deleted again.

    Args:
        action: The catalog action that authorizes the write, such as "UpdateTable".
        source: The encryption of the metadata file that the new one replaces, if any.
    """
    files, entry = await resource.files(action), resource.entry
    number = int(found[1]) + 1 if (found := _VERSION.search(entry.metadata_location)) else 0
    location = f"{entry.location}/metadata/{number:05}-{uuid.UUID(files.buckets.random.token())}.metadata.json"
    await files.write(location, metadata.content, source)
    transaction.undo.append(partial(files.delete, location))
    transaction.put(resource.path, replace(entry, metadata_location=location))
    return MetadataFile(location, metadata.content, metadata.totals, [files.at(each) for each in metadata.obsolete])


async def take_name(resource: Resource, transaction: Transaction[CatalogEntry]) -> None:
    """Check within a transaction that the name of a new table or view is free, and count it in its namespace.

    Raises:
        AlreadyExists: A table or view has this name.
        NoSuchNamespace: The namespace does not exist.
        Forbidden: The namespace has reached its quota.
    """
    check_free(await resource.within(transaction))
    await count(resource, 1, transaction)


def check_free(resource: Resource) -> None:
    """Raise AlreadyExists if a table or a view already has the resource's name."""
    if (found := resource.found) is not None:
        other = "" if found.kind == resource.kind else " with same name"
        raise AlreadyExists(f"{found.kind.title()}{other} already exists: {dotted(resource.name)}")


async def count(member: Resource, more: int, transaction: Transaction[CatalogEntry]) -> None:
    """Add `more` (1 or -1) to the number of tables and views in the namespace of `member`.

    Counting within the transaction makes quotas exact, and keeps the namespace from being dropped concurrently.

    Raises:
        NoSuchNamespace: The namespace does not exist.
        Forbidden: The count would exceed the namespace's quota.
    """
    name = member.name[:-1]
    if not name or (entry := await transaction.get(member.parent_path)) is None:
        raise NoSuchNamespace(f"Namespace does not exist: {dotted(name)}")
    if more > 0 and entry.members_max is not None and entry.members >= entry.members_max:
        raise Forbidden(f"{dotted(name)} has reached its quota of {entry.members_max} tables and views")
    transaction.put(member.parent_path, replace(entry, members=entry.members + more))


def admitted(resource: Resource, change: TableChange) -> Resource:
    """Return the resource if the caller may commit `change` to it, and raise AccessDenied otherwise."""
    return resource.require(("Create" if change.creates else "Update") + resource.kind.title())


async def _create_staged(
    table: Resource, metadata: jobs.Metadata, transaction: Transaction[CatalogEntry]
) -> MetadataFile:
    await take_name(table, transaction)
    location = metadata.directory
    table.check_prefixes(location)
    entry, staged = (
        CatalogEntry("table", location=location, is_managed=True, creation_id=table.warehouse.catalog.random.token()),
        table.warehouse.staged_path(table.name, location),
    )
    if await table.warehouse.catalog.store.get(staged) is not None and await transaction.get(staged) is not None:
        transaction.put(staged, None)
    else:
        entry = relocated(table, entry, location)
    return await publish(table.having(entry), "CreateTable", metadata, transaction)


def _rebases_by_default(table: Resource) -> bool:
    """Return `commit.rebase-appends` as set by the nearest namespace above a table, or False if none sets it."""
    values = [entry.properties[rebase.PROPERTY] for entry in table.ancestors if rebase.PROPERTY in entry.properties]
    return bool(values) and values[-1].lower() == "true"


async def visible(resource: Resource, file: str = "") -> tuple[Files, str]:
    """Return the directory and the metadata location of a table or view, as the caller is allowed to see it.

    If data filters apply to the caller, both belong to a filtered copy of the table, which is written on demand.

    Args:
        file: The location of a file that the caller wants to read, or "". If the file is in an earlier copy with the
            caller's filters, that copy is returned, so that a scan can continue after later commits.

    Raises:
        AccessDenied: The caller may not load the table or view.
        Forbidden: A data filter applies, but the caller does not have access through the warehouse's storage key.
    """
    files, entry = await resource.files(f"Load{resource.kind.title()}"), resource.entry
    if not resource.filters:
        return files, entry.metadata_location
    if files.identity is resource.warehouse.identity:
        raise Forbidden(f"a data filter applies in {resource.label}, which needs a role or policy and a storage key")
    await restrict(resource)  # the directory of the copies changes with the prefix that a namespace requires
    start = resource.copy_start
    named = re.match(f"{re.escape(start)}[0-9a-f]+(?=/)", file)
    copy = files.at(named[0] if named else start + digest(entry.metadata_location))
    location = f"{copy.directory}/metadata/filtered.metadata.json"
    if named:
        return copy, location
    async with resource.warehouse.catalog.copying.turn(location):
        with suppress(NoSuchFile):
            await copy.open(location)
            return copy, location
        job = partial(jobs.write_filtered, entry.metadata_location, resource.filters, copy.directory)
        both = JobFiles(files.at(entry.metadata_location), copy, files)
        await both.write(location, await resource.warehouse.catalog.run(job, both, is_long=True))
    return copy, location
