"""The jobs that work on the content of a table's files. They run in worker processes, never in the node itself.

Each function is a job (impl/job_processes/pool.py) whose last argument is its host, which provides file access. An
argument named `file` is the location of a metadata file. Every job raises CatalogError for malformed input, and passes
on the errors of its host.
"""

import re
import uuid
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import unquote

import msgspec

from impl.components.lakehouse.catalog.entries import CatalogEntry, DataFilter, EntryKind
from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.files import METADATA_BYTES_MAX, SCHEME, JobFiles
from impl.components.lakehouse.catalog.formats import properties, rebase, scans, tables, views
from impl.components.lakehouse.catalog.formats.file_io import BucketIO, read_file
from impl.components.lakehouse.catalog.formats.tables import Json, TableChange

_ANY_SCHEME: Final = re.compile(r"^\w+://")
T = TypeVar("T")


class Metadata(NamedTuple):
    """The content of a new metadata file, yet to be written, for the table or view in `directory`.

    `totals` holds the table's size (see `tables.totals`), and is None for a view. `obsolete` lists the locations of the
    metadata files to delete once this one is committed.
    """

    content: bytes
    directory: str
    totals: dict[str, int] | None
    obsolete: Sequence[str] = ()


class TableSummary(NamedTuple):
    """The facts that maintenance needs from a metadata file: the table's directory, size and `gc.enabled`.

    If `collectable` is false, other tables may use the table's files, so none may be deleted.
    """

    directory: str
    totals: dict[str, int]
    collectable: bool


@dataclass(frozen=True)
class Commit:
    """The input of the `commit` job: a change, and the catalog entry of the table or view to which it applies.

    Attributes:
        rebases: Whether to rebase a conflicting append if the table itself does not set `rebase.PROPERTY`.
        rebased_list: The location at which a rebase writes its new manifest list.
    """

    entry: CatalogEntry
    change: TableChange
    now_ms: int
    rebases: bool
    rebased_list: str


async def refusing_malformed(job: Callable[[Any], Awaitable[T]], host: JobFiles) -> T:
    """Run a job and return its result, converting the errors that malformed files cause into CatalogError.

    Clients control every field of a table's files, so any field may have the wrong type.
    """
    with tables.refusing("Cannot read the table"):
        return await job(host)


async def create(kind: EntryKind, body: Json, directory: str, unique: uuid.UUID, now_ms: int, _: JobFiles) -> Metadata:
    """Return the first metadata of a new table or view, from the body of the request. `unique` becomes its UUID."""
    return _encoded(kind, (tables.created if kind == "table" else views.created)(body, directory, unique, now_ms), {})


async def create_staged(change: TableChange, now_ms: int, _: JobFiles) -> Metadata:
    """Return the metadata that results from the first commit of a staged table."""
    return _encoded("table", tables.committed(change, {}, "", now_ms), {})


async def commit(asked: Commit, files: JobFiles) -> Metadata | None:
    """Return the metadata that results from a commit, or None if the commit is empty or has already been applied.

    Raises CommitFailed if a requirement of the commit does not hold.
    """
    entry, change, file = asked.entry, asked.change, asked.entry.metadata_location
    base = await _decoded(file, files)
    if not change.all("set-location") and _directory(base) != entry.location:
        raise CatalogError(f"{file} was altered: its location is not {entry.location}; set one")
    if tables.is_applied(change, base):
        return None
    if properties.is_true(base, rebase.PROPERTY, asked.rebases):
        change = await rebase.rebased(change, base, files, asked.rebased_list) or change
    metadata = (tables.committed if entry.kind == "table" else views.committed)(change, base, file, asked.now_ms)
    if not change.updates:
        return None
    return _encoded(entry.kind, metadata, base)._replace(obsolete=properties.obsolete_files(base, metadata))


async def validate(kind: EntryKind, file: str, files: JobFiles) -> str:
    """Check that a metadata file describes a table or a view, as `kind` says, and return the directory that it names.

    Raises CatalogError if the file does not.
    """
    metadata = await _decoded(file, files)
    (tables.parsed if kind == "table" else views.parsed)(metadata)
    return _directory(metadata)


async def summarize(file: str, files: JobFiles) -> TableSummary:
    """Read the metadata file at `file`, and return the directory, size and `gc.enabled` of its table or view."""
    metadata = await _decoded(file, files)
    return TableSummary(_directory(metadata), tables.totals(metadata), properties.is_true(metadata, "gc.enabled", True))


async def without_client_settings(file: str, files: JobFiles) -> bytes:
    """Return the JSON of a metadata file, without the properties that would configure a client."""
    return msgspec.json.encode(await _decoded(file, files))


async def only_referenced_snapshots(file: str, files: JobFiles) -> bytes:
    """Return the JSON of a metadata file, keeping only the snapshots to which a branch or a tag points."""
    whole = await _decoded(file, files)
    return msgspec.json.encode(whole | {"snapshots": tables.with_snapshots(whole, set())["snapshots"]})


async def plan_scan(file: str, asked: Json, plan_id: str, files: JobFiles) -> bytes:
    """Plan a scan of the table whose metadata is at `file`, and return the JSON response.

    `asked` is a `PlanTableScanRequest` of the Iceberg REST specification.
    """
    tasks = scans.planned(await open_table(file, files), asked)
    return msgspec.json.encode({"status": "completed", "plan-id": plan_id, **tasks})


async def check_filter(file: str, condition: str, files: JobFiles) -> tuple[tuple[str, ...], dict[str, int]]:
    """Check a row filter against a table's schema, and raise CatalogError if the filter is not valid for it.

    Returns:
        The names of the top-level columns, and the id of every field, including nested ones, by its full name.
    """
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import: it imports most of pyarrow

    schema = (await open_table(file, files)).model.schema()
    rewriting.row_filter(condition, schema)
    return tuple(field.name for field in schema.fields), scans.field_ids(schema)


async def write_filtered(file: str, filters: Sequence[DataFilter], directory: str, files: JobFiles) -> bytes:
    """Copy the rows and columns that pass all filters to `directory`, and return the copy's metadata as JSON."""
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import, as above

    return msgspec.json.encode(rewriting.filtered(await open_table(file, files), filters, directory))


async def merge_files(file: str, below_bytes: int, files: JobFiles) -> tuple[list[Any], set[str]]:
    """Merge a table's data files that are smaller than `below_bytes`, without committing (see `rewriting.merged`).

    Returns:
        The new data files, and the locations of the files that they replace.
    """
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import, as above

    return rewriting.merged(await open_table(file, files), below_bytes)


async def replace_files(
    file: str, added: list[Any], removed: set[str], now_ms: int, files: JobFiles
) -> TableChange | None:
    """Return the commit that replaces the `removed` data files by the `added` ones (see `rewriting.replacing`).

    Returns None if rows of the removed files have changed since they were merged.
    """
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import, as above

    return rewriting.replacing(await open_table(file, files), added, removed, now_ms)


async def expire(file: str, now_ms: int, age_ms: int, keep: int, files: JobFiles) -> tuple[list[str], list[int]]:
    """Return the names of a table's expired branches and tags, and the ids of its expired snapshots.

    Snapshots younger than `age_ms`, and the latest `keep` snapshots of each branch, are retained as described in
    `properties.expired_snapshots`. Nothing is changed.
    """
    metadata = await _decoded(file, files)
    names = properties.expired_refs(metadata, now_ms)
    refs = {name: ref for name, ref in metadata.get("refs", {}).items() if name not in names}
    return names, properties.expired_snapshots(metadata | {"refs": refs}, now_ms, age_ms, keep)


async def find_orphans(file: str, candidates: list[str], files: JobFiles) -> list[str]:
    """Return the locations in `candidates` to which the metadata file `file` does not refer, even indirectly."""
    return await without(candidates, await references_below(file, "", files), files)


async def references_below(file: str, directory: str, files: JobFiles) -> set[str]:
    """Return the normalized locations of a table's files, including `file`, that are below `directory` ("" for any)."""
    start = directory and _canonical(f"{directory}/")
    locations = map(_canonical, (file, *scans.referenced(await open_table(file, files))))
    return {location for location in locations if location.startswith(start)}


async def without(candidates: Sequence[str], references: set[str], _: JobFiles) -> list[str]:
    """Return the locations in `candidates` that are not among the results of `references_below`."""
    return [location for location in candidates if _canonical(location) not in references]


async def open_table(file: str, files: JobFiles) -> scans.Table:
    """Read the metadata file at `file`, and return the table that it describes. Call this only within a job."""
    return scans.Table(await _decoded(file, files), BucketIO(files))


async def _decoded(file: str, files: JobFiles) -> Json:
    return properties.without_client_settings(tables.decode(await read_file(files, file, METADATA_BYTES_MAX)))


def _encoded(kind: EntryKind, metadata: Json, base: Json) -> Metadata:
    properties.check(metadata, base)
    if len(content := msgspec.json.encode(metadata)) > METADATA_BYTES_MAX:
        raise CatalogError(f"the metadata would have {len(content)} bytes, of {METADATA_BYTES_MAX}; expire snapshots")
    return Metadata(content, _directory(metadata), tables.totals(metadata) if kind == "table" else None)


def _directory(metadata: Json) -> str:
    return str(metadata.get("location")).rstrip("/")


def _canonical(location: str) -> str:
    """Normalize a location for comparison, since engines may write s3a://, doubled slashes or percent-encoding."""
    return re.sub("/+", "/", unquote(_ANY_SCHEME.sub(SCHEME, location)))
