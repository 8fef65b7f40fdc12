"""The metadata of tables and views: what a caller may read of it, and commits. It needs pyiceberg.

Metadata is in the bucket before a commit names it.
"""

import hashlib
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
from impl.components.lakehouse.catalog.entries import CatalogEntry, dotted
from impl.components.lakehouse.catalog.errors import AlreadyExists, Forbidden, NoSuchFile, NoSuchNamespace
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats import jobs, rebase, tables
from impl.components.lakehouse.catalog.formats.tables import Json, TableChange
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.store import Transaction
from impl.services.encryption.envelope import Method

_VERSION: Final = re.compile(r"/(\d{1,18})-[^/]*\.metadata\.json$")
log = structlog.get_logger(__name__)


class MetadataFile(NamedTuple):
    """A metadata file. `totals` are for the metrics, where they are at hand.

    `obsolete` are earlier metadata files, to be deleted once this one is committed.
    """

    location: str
    content: bytes
    totals: dict[str, int] | None = None
    obsolete: Sequence[Files] = ()

    @property
    def fields(self) -> Json:
        """Its part of a response; a staged table has no location yet."""
        return ({"metadata-location": self.location} if self.location else {}) | {"metadata": msgspec.Raw(self.content)}


async def after_commit(table: Resource, version: MetadataFile) -> None:
    """Update the metrics, and delete the obsolete files. Never raises: the commit has succeeded."""
    if version.totals is not None:
        table.warehouse.catalog.metrics.observe(table.label, version.totals)
    try:
        for file in version.obsolete:
            await file.delete(file.directory)
    except AmberioError as error:
        log.warning("old metadata files were not deleted", table=table.label, reason=str(error))


async def current(resource: Resource) -> MetadataFile:
    """The current metadata, unfiltered. Raises AccessDenied, Forbidden, NoSuchTable, NoSuchView."""
    return await read_version(await resource.metadata_file(), resource.entry.metadata_location)


async def read_version(files: Files, location: str) -> MetadataFile:
    """A metadata file. Writers can replace it, and it is pasted into answers, so it must be one JSON value."""
    content = await files.read(location)
    with tables.refusing(f"{location} is not JSON"):
        msgspec.json.decode(content, type=msgspec.Raw)
    return MetadataFile(location, content)


async def apply(named: Resource, change: TableChange, transaction: Transaction[CatalogEntry]) -> MetadataFile:
    """Add a commit to a transaction, and write its metadata. Raises CommitFailed if a requirement does not hold."""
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
    return await publish(resource, action, metadata, transaction, files.encryption)


def relocated(resource: Resource, entry: CatalogEntry, location: str) -> CatalogEntry:
    """An entry at a location that the caller has chosen. Another key's schedule does not follow it there."""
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
    """Write a new metadata file, and have the entry name it. Spec: Begin, which must follow the entry's Read.

    `source` is the encryption of the file that it replaces.
    """
    files, entry = await resource.files(action), resource.entry
    number = int(found[1]) + 1 if (found := _VERSION.search(entry.metadata_location)) else 0
    location = f"{entry.location}/metadata/{number:05}-{uuid.UUID(files.buckets.random.token())}.metadata.json"
    await files.write(location, metadata.content, source)
    transaction.undo.append(partial(files.delete, location))
    transaction.put(resource.path, replace(entry, metadata_location=location))
    return MetadataFile(location, metadata.content, metadata.totals, [files.at(each) for each in metadata.obsolete])


async def take_name(resource: Resource, transaction: Transaction[CatalogEntry]) -> None:
    """Take a free name, and count it in its namespace. Raises AlreadyExists, NoSuchNamespace, Forbidden."""
    check_free(await resource.within(transaction))
    await count(resource, 1, transaction)


def check_free(resource: Resource) -> None:
    """Raises AlreadyExists if a table or a view has this name."""
    if (found := resource.found) is not None:
        other = "" if found.kind == resource.kind else " with same name"
        raise AlreadyExists(f"{found.kind.title()}{other} already exists: {dotted(resource.name)}")


async def count(member: Resource, more: int, transaction: Transaction[CatalogEntry]) -> None:
    """Count a member in or out. This makes quotas exact, and keeps a namespace from being dropped meanwhile."""
    name = member.name[:-1]
    if not name or (entry := await transaction.get(member.parent_path)) is None:
        raise NoSuchNamespace(f"Namespace does not exist: {dotted(name)}")
    if more > 0 and entry.members_max is not None and entry.members >= entry.members_max:
        raise Forbidden(f"{dotted(name)} has reached its quota of {entry.members_max} tables and views")
    transaction.put(member.parent_path, replace(entry, members=entry.members + more))


def admitted(resource: Resource, change: TableChange) -> Resource:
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
    """The nearest namespace that has the property decides."""
    values = [entry.properties[rebase.PROPERTY] for entry in table.ancestors if rebase.PROPERTY in entry.properties]
    return bool(values) and values[-1].lower() == "true"


async def visible(resource: Resource, file: str = "") -> tuple[Files, str]:
    """The directory that the caller may read, and the location of its metadata. Raises AccessDenied, Forbidden.

    If `file` is in an earlier copy with the caller's filters, it is that one: a scan outlasts later commits.
    """
    files, entry = await resource.files(f"Load{resource.kind.title()}"), resource.entry
    if not resource.filters:
        return files, entry.metadata_location
    if files.identity is resource.warehouse.identity:
        raise Forbidden(f"a data filter applies in {resource.label}, which needs a role or policy and a storage key")
    start = f"{copies_of(resource)}/{digest(resource.filters)}-"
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


def copies_of(table: Resource) -> str:
    """The directory of a table's filtered copies. No namespace has this one (`slashed`)."""
    return f"{table.base_location}/_filtered/{digest(table.entry.location)}"


def digest(*values: object) -> str:
    """A name that changes with any of these values."""
    return hashlib.sha256(msgspec.json.encode(values)).hexdigest()[:32]
