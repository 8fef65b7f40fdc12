"""The encoding and decoding of the files of Iceberg and Delta tables, as query engines write them. No I/O.

pyarrow and pyiceberg are imported on first use, because that takes a second and most runs have no tables.
"""

import io
import json
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, Final

import fastavro

from tracegen.amberio.model.lakehouse import COLUMNS, DELTA_TABLE, DELTA_URL, row
from tracegen.amberio.model.steps import Document

TYPES: Final = {
    "id": "long",
    "region": "string",
    "price": "decimal(9, 2)",
    "notes": {"type": "list", "element-id": 10, "element": "string", "element-required": False},
    "labels": {"type": "map", "key-id": 11, "key": "string", "value-id": 12, "value": "int", "value-required": False},
}
IDS: Final = {name: at for at, name in enumerate(TYPES, 1)}


def schema(columns: Sequence[str] = COLUMNS) -> Document:
    """Return an Iceberg schema with the named columns, whose types come from `TYPES`."""
    return {
        "type": "struct",
        "fields": [{"id": IDS[it], "name": it, "type": TYPES[it], "required": False} for it in columns],
    }


def appended(start: str, snapshot: Document, ids: tuple[int, ...], inherited: list[Any]) -> dict[str, bytes]:
    """Build the data file, manifest and manifest list of an Iceberg append, and return their contents by location.

    Args:
        start: The common prefix of the three locations.
        snapshot: The new snapshot, with its `snapshot-id` and `sequence-number`.
        ids: The ids of the appended rows.
        inherited: The entries of the parent snapshot's manifest list.
    """
    low, high = ([{"key": 1, "value": bound(ids).to_bytes(8, "little")}] for bound in (min, max))
    content, of_entries, of_lists = _parquet(ids), *_avro_schemas()
    file = {"content": 0, "file_path": f"{start}.parquet", "file_format": "PARQUET", "partition": {}}
    file |= {"record_count": len(ids), "file_size_in_bytes": len(content), "lower_bounds": low, "upper_bounds": high}
    manifest = _avro(of_entries, [{"status": 1, "snapshot_id": snapshot["snapshot-id"], "data_file": file}])
    listed: dict[str, object] = {each["name"]: 0 for each in of_lists["fields"] if each["type"] in ("int", "long")}
    listed |= dict.fromkeys(("sequence_number", "min_sequence_number"), snapshot["sequence-number"])
    listed |= {"manifest_path": f"{start}-m0.avro", "manifest_length": len(manifest), "added_files_count": 1}
    listed |= {"added_snapshot_id": snapshot["snapshot-id"], "added_rows_count": len(ids)}
    return {
        f"{start}.parquet": content,
        f"{start}-m0.avro": manifest,
        f"{start}.avro": _avro(of_lists, [listed, *inherited]),
    }


def delta_table() -> Iterator[tuple[str, bytes]]:
    """Yield the location and content of each data file and log file of the sample table `DELTA_TABLE`."""
    metadata = {"id": "clicks", "format": {"provider": "parquet"}, "schemaString": json.dumps(schema())}
    commits: list[list[object]] = [[{"protocol": {"minReaderVersion": 1}}, {"metaData": metadata}]]
    for ids in DELTA_TABLE.tip.files:
        yield f"{DELTA_URL}/{ids[0]}.parquet", _parquet(ids)
        stats = json.dumps({"numRecords": len(ids), "minValues": {"id": min(ids)}, "maxValues": {"id": max(ids)}})
        commits += [[{"add": {"path": f"{ids[0]}.parquet", "partitionValues": {}, "dataChange": True, "stats": stats}}]]
    for version, actions in enumerate(commits):
        yield f"{DELTA_URL}/_delta_log/{version:020}.json", "\n".join(map(json.dumps, actions)).encode()


def records(content: bytes) -> list[Any]:
    """Decode an Avro file, and return its records."""
    return list(fastavro.reader(io.BytesIO(content)))


def rows(content: bytes) -> list[Document]:
    """Decode a Parquet file, and return its rows, sorted by the column `id`."""
    from pyarrow import BufferReader, parquet

    return sorted(
        parquet.ParquetFile(BufferReader(content)).read(use_threads=False).to_pylist(), key=lambda it: it["id"]
    )


def _parquet(ids: tuple[int, ...]) -> bytes:
    import pyarrow.parquet

    types = zip(COLUMNS, ("int64", "string"), strict=True)
    fields = [pyarrow.field(name, kind, metadata={"PARQUET:field_id": str(IDS[name])}) for name, kind in types]
    pyarrow.parquet.write_table(
        pyarrow.Table.from_pylist([*map(row, ids)], pyarrow.schema(fields)), output := io.BytesIO()
    )
    return output.getvalue()


def _avro(avro_schema: Any, written: list[Any]) -> bytes:
    fastavro.writer(output := io.BytesIO(), avro_schema, written, "deflate", sync_marker=bytes(16))
    return output.getvalue()


@cache
def _avro_schemas() -> list[Any]:
    from pyiceberg.manifest import MANIFEST_ENTRY_SCHEMAS, MANIFEST_LIST_FILE_SCHEMAS
    from pyiceberg.utils.schema_conversion import AvroSchemaConversion

    convert = AvroSchemaConversion().iceberg_to_avro
    return [
        convert(MANIFEST_ENTRY_SCHEMAS[2], "manifest_entry"),
        convert(MANIFEST_LIST_FILE_SCHEMAS[2], "manifest_file"),
    ]
