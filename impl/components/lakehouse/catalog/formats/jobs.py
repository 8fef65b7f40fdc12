"""All work on the content of a table's files. It runs in a worker process: the node itself decodes none of them.

Each function is a job (impl/job_processes/pool.py) whose last argument is its host. A `file` is the location of a
metadata file. All raise CatalogError for malformed input, and the errors of the host.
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
    """The `content` of a new metadata file for the table in `directory`.

    `totals` are None for a view. The `obsolete` metadata files are to be deleted once this one is committed.
    """

    content: bytes
    directory: str
    totals: dict[str, int] | None
    obsolete: Sequence[str] = ()


class TableSummary(NamedTuple):
    """What maintenance needs to know of a metadata file. If it is not `collectable`, other tables may use its files."""

    directory: str
    totals: dict[str, int]
    collectable: bool


@dataclass(frozen=True)
class Commit:
    """A change to the table or view with this `entry`.

    `rebases` is the default of `rebase.PROPERTY`, and `rebased_list` the location for the manifest list of a rebase.
    """

    entry: CatalogEntry
    change: TableChange
    now_ms: int
    rebases: bool
    rebased_list: str


async def refusing_malformed(job: Callable[[Any], Awaitable[T]], host: JobFiles) -> T:
    """Run another job. Writers control every field of a table's files, so any of them may have the wrong type."""
    with tables.refusing("Cannot read the table"):
        return await job(host)


async def create(kind: EntryKind, body: Json, directory: str, unique: uuid.UUID, now_ms: int, _: JobFiles) -> Metadata:
    """The first metadata of a table or a view."""
    return _encoded(kind, (tables.created if kind == "table" else views.created)(body, directory, unique, now_ms), {})


async def create_staged(change: TableChange, now_ms: int, _: JobFiles) -> Metadata:
    """The metadata after the first commit of a staged table."""
    return _encoded("table", tables.committed(change, {}, "", now_ms), {})


async def commit(asked: Commit, files: JobFiles) -> Metadata | None:
    """The metadata after a commit; None if it stays as it is. Raises CommitFailed if a requirement does not hold."""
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
    """The directory that a metadata file names, if the file describes a table, or a view."""
    metadata = await _decoded(file, files)
    (tables.parsed if kind == "table" else views.parsed)(metadata)
    return _directory(metadata)


async def summarize(file: str, files: JobFiles) -> TableSummary:
    """The summary of a table or a view."""
    metadata = await _decoded(file, files)
    return TableSummary(_directory(metadata), tables.totals(metadata), properties.is_true(metadata, "gc.enabled", True))


async def only_referenced_snapshots(file: str, files: JobFiles) -> bytes:
    """The metadata with only the snapshots of branches and tags."""
    whole = await _decoded(file, files)
    return msgspec.json.encode(whole | {"snapshots": tables.with_snapshots(whole, set())["snapshots"]})


async def plan_scan(file: str, asked: Json, plan_id: str, files: JobFiles) -> bytes:
    """The response to a `PlanTableScanRequest`."""
    tasks = scans.planned(await open_table(file, files), asked)
    return msgspec.json.encode({"status": "completed", "plan-id": plan_id, **tasks})


async def check_filter(file: str, condition: str, files: JobFiles) -> tuple[tuple[str, ...], dict[str, int]]:
    """The names of the table's columns, and the ids of all fields. Raises CatalogError unless the condition fits."""
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import: it imports most of pyarrow

    schema = (await open_table(file, files)).model.schema()
    rewriting.row_filter(condition, schema)
    return tuple(field.name for field in schema.fields), scans.field_ids(schema)


async def write_filtered(file: str, filters: Sequence[DataFilter], directory: str, files: JobFiles) -> bytes:
    """Copy what the filters let through to `directory`, and return the metadata of the copy."""
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import, as above

    return msgspec.json.encode(rewriting.filtered(await open_table(file, files), filters, directory))


async def merge_files(file: str, below_bytes: int, files: JobFiles) -> tuple[list[Any], set[str]]:
    """See `rewriting.merged`."""
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import, as above

    return rewriting.merged(await open_table(file, files), below_bytes)


async def replace_files(
    file: str, added: list[Any], removed: set[str], now_ms: int, files: JobFiles
) -> TableChange | None:
    """See `rewriting.replacing`."""
    from impl.components.lakehouse.catalog.formats import rewriting  # lazy import, as above

    return rewriting.replacing(await open_table(file, files), added, removed, now_ms)


async def expire(file: str, now_ms: int, age_ms: int, keep: int, files: JobFiles) -> tuple[list[str], list[int]]:
    """The names of the references, and the ids of the snapshots, that are no longer retained."""
    metadata = await _decoded(file, files)
    names = properties.expired_refs(metadata, now_ms)
    refs = {name: ref for name, ref in metadata.get("refs", {}).items() if name not in names}
    return names, properties.expired_snapshots(metadata | {"refs": refs}, now_ms, age_ms, keep)


async def find_orphans(file: str, candidates: list[str], files: JobFiles) -> list[str]:
    """Those of these locations that the metadata does not lead to."""
    kept = {_canonical(location) for location in (file, *scans.referenced(await open_table(file, files)))}
    return [location for location in candidates if _canonical(location) not in kept]


async def open_table(file: str, files: JobFiles) -> scans.Table:
    """For jobs: the table as of a metadata file."""
    return scans.Table(await _decoded(file, files), BucketIO(files))


async def _decoded(file: str, files: JobFiles) -> Json:
    return tables.decode(await read_file(files, file, METADATA_BYTES_MAX))


def _encoded(kind: EntryKind, metadata: Json, base: Json) -> Metadata:
    properties.check(metadata, base)
    if len(content := msgspec.json.encode(metadata)) > METADATA_BYTES_MAX:
        raise CatalogError(f"the metadata would have {len(content)} bytes, of {METADATA_BYTES_MAX}; expire snapshots")
    return Metadata(content, _directory(metadata), tables.totals(metadata) if kind == "table" else None)


def _directory(metadata: Json) -> str:
    return str(metadata.get("location")).rstrip("/")


def _canonical(location: str) -> str:
    """Engines spell one object in several ways: with s3a://, doubled slashes, or percent signs."""
    return re.sub("/+", "/", unquote(_ANY_SCHEME.sub(SCHEME, location)))
