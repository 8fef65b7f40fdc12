"""Writes tables with real Parquet files and manifests into a `Lake`, and reads their files back."""

import io
from functools import partial
from typing import Any

import pyarrow
from pyarrow import parquet
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record

from impl.api.iam.tests.rig import OWNER, PROPERTIES
from impl.components.lakehouse.catalog.files import JobFiles
from impl.components.lakehouse.catalog.formats import rewriting
from impl.components.lakehouse.catalog.formats.file_io import BucketIO
from impl.components.lakehouse.catalog.formats.scans import Table
from impl.components.lakehouse.catalog.formats.tables import TableChange
from integration.lakehouse.iceberg_rig import Lake, T


def field(id_: int, name: str, kind: object = "long") -> dict[str, object]:
    return {"id": id_, "name": name, "type": kind, "required": False}


def struct(*fields: object) -> dict[str, object]:
    return {"type": "struct", "fields": fields}


def as_parquet(rows: pyarrow.Table) -> bytes:
    parquet.write_table(rows, content := io.BytesIO())
    return content.getvalue()


async def evolve(lake: Lake, *fields: object) -> None:
    """Give the table `db.t` a new schema with these fields."""
    updates = [{"action": "add-schema", "schema": struct(*fields)}, {"action": "set-current-schema", "schema-id": -1}]
    await lake.ok(f"POST {T}", {"updates": updates})


async def write(lake: Lake, name: str, row: dict[str, Any], replaces: str = "") -> str:
    """Add a file with one row in the current schema to `db.t`, in place of the file `replaces`. Return its location."""
    metadata = await lake.metadata()
    (schema,) = (each for each in metadata["schemas"] if each["schema-id"] == metadata["current-schema-id"])
    rows = pyarrow.Table.from_pylist([row], schema_to_pyarrow(Schema.model_validate(schema)))
    await lake.put((location := f"{metadata['location']}/data/{name}.parquet")[5:], as_parquet(rows))
    await add_file(lake, T, location, replaces)
    return location


async def add_file(lake: Lake, table: str, location: str, replaces: str = "") -> None:
    """Commit a snapshot that adds an existing data file to a table, as `add_files` does."""
    metadata = await lake.metadata(table)
    warehouse = await lake.catalog.open(metadata["location"].split("/")[2], OWNER, PROPERTIES)
    job = partial(_added, metadata, location, replaces, lake.clock.now_ms())
    change = await lake.catalog.run(job, JobFiles(warehouse.own_files(metadata["location"])))
    await lake.ok(f"POST {table}", {"updates": change.updates})


async def _added(metadata: Any, location: str, replaces: str, now_ms: int, host: JobFiles) -> TableChange:
    fields: Any = {"content": DataFileContent.DATA, "file_format": FileFormat.PARQUET, "partition": Record()}
    added = DataFile.from_args(file_path=location, record_count=1, file_size_in_bytes=1, **fields)
    snapshot = rewriting._Snapshot(Table(metadata, BucketIO(host)))
    return snapshot.commit("overwrite" if replaces else "append", [added], {replaces} - {""}, now_ms)
