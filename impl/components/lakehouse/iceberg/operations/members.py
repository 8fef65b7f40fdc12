"""Lists, creates, registers, renames and drops the members of namespaces: tables and views, which behave alike."""

import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial

import msgspec
from msgspec.structs import replace

from impl.api.http.exchange import Response
from impl.base.errors import AmberioError, OutcomeUnknown
from impl.components.lakehouse.catalog.commits import (
    MetadataFile,
    check_free,
    count,
    current,
    publish,
    read_version,
    relocated,
    take_name,
)
from impl.components.lakehouse.catalog.compaction import to_purge
from impl.components.lakehouse.catalog.entries import CatalogEntry, EntryKind, dotted
from impl.components.lakehouse.catalog.errors import AlreadyExists, CatalogError
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats import jobs
from impl.components.lakehouse.catalog.formats.tables import Json
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.restrictions import lift, restrict
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.iceberg.operations.call import (
    NAMESPACE,
    NO_CONTENT,
    TABLE,
    VIEW,
    IcebergCall,
    Identifier,
    operation,
)
from impl.components.lakehouse.iceberg.operations.loading import loaded


class _New(msgspec.Struct, frozen=True, rename="kebab"):
    name: str
    location: str | None = None
    stage_create: bool | None = None


class _Existing(msgspec.Struct, frozen=True, rename="kebab"):
    name: str
    metadata_location: str
    overwrite: bool | None = None


class _Renaming(msgspec.Struct, frozen=True):
    source: Identifier
    destination: Identifier


@operation("HEAD", NAMESPACE, TABLE, VIEW)
async def exists(call: IcebergCall) -> Response:
    """Respond with 204 if the namespace, table or view in the URL exists, and raise a 404 error otherwise."""
    resource = await call.resource()
    _ = resource.require(f"Load{resource.kind.title()}").entry
    return NO_CONTENT


@operation("GET", NAMESPACE + "/tables", NAMESPACE + "/views")
async def list_members(call: IcebergCall) -> Response:
    """Respond with a page of the identifiers of a namespace's tables or of its views, depending on the URL."""
    kind, start = _kind(call), call.warehouse.member_path((*call.namespace, ""))
    _ = (await call.resource()).require(f"List{kind.title()}s").entry

    async def members() -> AsyncIterator[tuple[str, Identifier]]:
        async for path, summary in call.catalog.store.summaries(start, start + call.after):
            if summary["kind"] == kind:
                name = call.warehouse.member_at(path)
                yield path.removeprefix(start), Identifier(name[:-1], name[-1])

    return await call.page("identifiers", members())


@operation("POST", NAMESPACE + "/tables", NAMESPACE + "/views")
async def create(call: IcebergCall) -> Response:
    """Create a table or a view, and respond with its metadata.

    If `stage-create` is true, the metadata is only returned, and the table's first commit creates the table.
    """
    kind, asked, catalog = _kind(call), call.body(_New), call.catalog
    action = f"Create{kind.title()}"
    named = (await call.find(kind, (*call.namespace, asked.name))).require(action)
    entry = CatalogEntry(kind, location=named.new_location(), is_managed=True, creation_id=catalog.random.token())
    if asked.location:
        entry = relocated(named, entry, asked.location.rstrip("/"))
    named.check_prefixes(entry.location)
    unique = uuid.UUID(catalog.random.token(), version=4)
    job = partial(jobs.create, kind, call.body(Json), entry.location, unique, catalog.clock.now_ms())
    metadata = await catalog.run(job, JobFiles())
    new = named.having(entry)
    if asked.stage_create and kind == "table":
        check_free(named)
        await _stage(call, new)
        return await loaded(call, new, await new.files(action), MetadataFile("", metadata.content))

    async def add(transaction: Transaction[CatalogEntry]) -> MetadataFile:
        await take_name(new, transaction)
        return await publish(new, action, metadata, transaction)

    return await _added(call, new, add)


@operation("POST", NAMESPACE + "/register", NAMESPACE + "/register-view")
async def register(call: IcebergCall) -> Response:
    """Add a table or view to the catalog from an existing metadata file.

    The caller must be able to read that file with its own S3 permissions.
    """
    kind, asked = _kind(call), call.body(_Existing)
    named = (await call.find(kind, (*call.namespace, asked.name))).require(f"Create{kind.title()}")
    named.check_choice(asked.metadata_location, call.namespace)
    file = call.warehouse.own_files(asked.metadata_location)
    location = await call.catalog.run(partial(jobs.validate, kind, asked.metadata_location), JobFiles(file))
    version = await read_version(call.catalog, file, asked.metadata_location)
    named.check_choice(location, call.namespace)
    named.check_prefixes(location)
    _check_home(version.location, location)
    entry = CatalogEntry(kind, version.location, location, call.warehouse.is_owner, call.catalog.random.token())

    async def add(transaction: Transaction[CatalogEntry]) -> MetadataFile:
        now, old = await named.within(transaction), entry
        if asked.overwrite and now.found is not None and now.found.kind == kind:
            old = now.require(f"Drop{kind.title()}").entry
        else:
            await take_name(named, transaction)
        new = replace(
            entry,
            policy=old.policy,
            roles=old.roles,
            bindings=old.bindings,
            creation_id=old.creation_id,
            tags=old.tags,
            filters=old.filters,
        )
        await restrict(named.having(new))
        transaction.put(named.path, new)
        return version

    return await _added(call, named.having(entry), add)


@operation("POST", "/tables/rename", "/views/rename")
async def rename(call: IcebergCall) -> Response:
    """Rename a table or a view, also into another namespace, atomically. Its policies and filters go with it."""
    kind, asked = _kind(call), call.body(_Renaming)
    actions = (f"Load{kind.title()}", f"Rename{kind.title()}")
    source = (await call.find(kind, asked.source.whole)).require(*actions)
    target = (await call.find(kind, asked.destination.whole)).having(None).require(f"Create{kind.title()}")

    async def move(transaction: Transaction[CatalogEntry]) -> None:
        now = (await source.within(transaction)).require(*actions)
        entry = now.entry
        if (other := await transaction.get(target.path)) is not None:
            names = f"{dotted(source.name)} to {dotted(target.name)}"
            raise AlreadyExists(f"Cannot rename {names}. {other.kind.title()} already exists")
        await now.check_rename(target.having(entry))
        if source.parent_path != target.parent_path:
            target.check_prefixes(entry.location)
            await count(source, -1, transaction)
            await count(target, 1, transaction)
        transaction.put(source.path, None)
        transaction.put(target.path, entry)

    await call.change(source.path, move)
    call.catalog.metrics.observe(source.label, {})
    return NO_CONTENT


@operation("DELETE", TABLE, VIEW)
async def drop(call: IcebergCall) -> Response:
    """Remove a table or a view from the catalog; with purgeRequested=true, then delete its files."""
    named, purges = await call.resource(), call.query.get("purgeRequested", "").lower() == "true"
    action = f"Drop{named.kind.title()}"

    async def remove(transaction: Transaction[CatalogEntry]) -> tuple[Resource, list[tuple[Files, str]]]:
        resource = await named.within(transaction)
        _ = resource.require(action).entry
        await count(resource, -1, transaction)
        transaction.put(resource.path, None)
        return resource, await to_purge(resource, action) if purges else []

    dropped, purged = await call.change(named.require(action).parent_path, remove) or (None, [])
    call.catalog.metrics.observe(named.label, {})
    for files, location in purged:
        try:
            await files.delete(location)
        except AmberioError as error:
            raise OutcomeUnknown(f"dropped, but files are left in {files.directory}; delete them: {error}") from None
    if dropped is not None and dropped.entry.filters:
        await lift(call.warehouse, dropped.owns)
    return NO_CONTENT


def _check_home(file: str, location: str) -> None:
    """Raise CatalogError unless a metadata file is in the `metadata` directory of the location that it claims.

    Otherwise the file's writer could name any directory, which the server would then lend, share and purge.
    """
    if file.rpartition("/")[0] != f"{location}/metadata":
        raise CatalogError(f"{file} claims the location {location}; if that is right, copy it to {location}/metadata/")


def _kind(call: IcebergCall) -> EntryKind:
    return "view" if call.request.path.endswith(("/views", "/register-view", "/views/rename")) else "table"


async def _stage(call: IcebergCall, table: Resource) -> None:
    path = call.warehouse.staged_path(table.name, table.entry.location)
    _ = (await call.resource()).entry

    async def note(transaction: Transaction[CatalogEntry]) -> None:
        await transaction.get(path)
        transaction.put(path, CatalogEntry("staged"))

    if table.entry.is_managed:
        await call.catalog.store.change(path, note)


async def _added(
    call: IcebergCall, new: Resource, add: Callable[[Transaction[CatalogEntry]], Awaitable[MetadataFile]]
) -> Response:
    files = await new.files(f"Create{new.kind.title()}")
    if (version := await call.change(new.parent_path, add)) is not None:
        return await loaded(call, new, files, version)
    earlier = await call.find(new.kind, new.name)
    return await loaded(call, earlier, await earlier.files(f"Load{new.kind.title()}"), await current(earlier))
