"""Shows the main branch of an Iceberg table as a Delta log. A version is a sequence number; 0 is the empty table.

Recipients read the Parquet files themselves, and find columns by name. A table for which that would give wrong rows is
refused: one with delete files, or with files from before a column was renamed.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import Final

import msgspec
from pyiceberg.conversions import from_bytes, to_json
from pyiceberg.manifest import DataFile, FileFormat, ManifestEntry, ManifestEntryStatus
from pyiceberg.schema import Schema, index_by_id, sanitize_column_names
from pyiceberg.types import (
    DateType,
    DecimalType,
    FixedType,
    IcebergType,
    IntegerType,
    ListType,
    LongType,
    MapType,
    StringType,
    StructType,
    TimestampType,
)

from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.formats.scans import Table, field_ids
from impl.components.lakehouse.catalog.formats.tables import Json, ancestry
from impl.components.lakehouse.sharing.columns import Columns
from impl.components.lakehouse.sharing.delta_log import Description, FileAction

_SPARK: Final = {
    **{same: same for same in ("boolean", "long", "float", "double", "date", "string", "binary")},
    "int": "integer",
    "uuid": "binary",
    "timestamp": "timestamp_ntz",
    "timestamptz": "timestamp",
}
_PROTOCOL: Final = {"minReaderVersion": 1, "minWriterVersion": 4}
_PROTOCOL_WITH_NTZ: Final = {
    "minReaderVersion": 3,
    "minWriterVersion": 7,
    "readerFeatures": ["timestampNtz"],
    "writerFeatures": ["timestampNtz", "changeDataFeed"],
}
"""The protocol of a table with timestamps without a time zone, which other readers would take for UTC."""
_WITH_BOUNDS: Final = (IntegerType, LongType, StringType, DateType)


class IcebergLog:
    """The main branch of an Iceberg table, presented as a Delta log whose versions are the sequence numbers.

    This class implements `History`. The constructor raises CatalogError unless the table has format version 2.
    """

    def __init__(self, table: Table) -> None:
        if table.model.format_version != 2:
            raise CatalogError("only tables of format version 2 can be shared: versions are their sequence numbers")
        self._table = table
        line = reversed(list(ancestry(table.metadata, table.model.current_snapshot_id)))
        self._snapshots = {snapshot.get("sequence-number", 0): snapshot for snapshot in line}
        times = {number: snapshot["timestamp-ms"] for number, snapshot in self._snapshots.items()}
        self.times_ms: dict[int, int] = times if min(times, default=1) != 1 else {0: times.get(1, 1) - 1} | times

    def describe(self, version: int) -> Description:
        """Return the Delta protocol and metadata of a version.

        No partition columns are reported, because Iceberg's data files contain all columns.
        """
        schema = self._schema(version)
        has_ntz = any(isinstance(field.field_type, TimestampType) for field in index_by_id(schema).values())
        metadata = {
            "id": str(self._table.model.table_uuid),
            "format": {"provider": "parquet", "options": {}},
            "schemaString": msgspec.json.encode(spark_type(schema.as_struct())).decode(),
            "partitionColumns": [],
            "configuration": {"delta.enableChangeDataFeed": "true"},
        }
        return Description(_PROTOCOL_WITH_NTZ if has_ntz else _PROTOCOL, metadata)

    def files(self, version: int) -> list[FileAction]:
        """Return an `add` action for each data file of a version. Raises CatalogError if clients would misread one."""
        manifests = self._table.manifests(self._snapshots.get(version, {}).get("snapshot-id"))
        return self._actions((each for one in manifests for each in one.fetch_manifest_entry(self._table.io)), version)

    def changes(self, version: int) -> list[FileAction]:
        """Return the `add` and `remove` actions of one version's snapshot. A compaction has none.

        When a file is rewritten, the rows that it keeps appear as removed and added again.
        """
        snapshot = self._snapshots.get(version)
        if snapshot is None or snapshot["summary"]["operation"] == "replace":
            return []
        return self._actions(self._table.changes(snapshot["snapshot-id"]), max(self.times_ms))

    def check_file(self, location: str) -> None:
        """Check a file's columns by its footer, unless no file of the table can have any other columns."""
        if self._columns is not None:
            self._columns.check(self._table.io.files, location)

    @cached_property
    def _columns(self) -> Columns | None:
        """The table's columns, or None if it has never dropped a field, nor imported files (with a name mapping)."""
        model, ids = self._table.model, frozenset(index_by_id(self._table.model.schema()))
        if len(ids) == model.last_column_id and model.name_mapping() is None:
            return None
        return Columns(spark_type(model.schema().as_struct()), ids)

    def _schema(self, version: int) -> Schema:
        model, schema_id = self._table.model, self._snapshots.get(version, {}).get("schema-id", -1)
        return model.schema() if version == max(self.times_ms) else model.schema_by_id(schema_id) or model.schema()

    def _actions(self, entries: Iterator[ManifestEntry], version: int) -> list[FileAction]:
        schema, actions = self._schema(version), []
        misleading = {each.schema_id for each in self._table.model.schemas if not _has_same_names(each, schema)}
        for entry in entries:
            file, writer = entry.data_file, self._snapshots.get(entry.file_sequence_number, {})
            if file.content or file.file_format != FileFormat.PARQUET:
                raise CatalogError("the table has delete files, or files that are not Parquet; rewrite them first")
            if misleading and writer.get("schema-id") in (None, *misleading):
                raise CatalogError("a column has another name in some of the table's files; rewrite them first")
            fields = {
                "path": file.file_path,
                "partitionValues": {},
                "size": file.file_size_in_bytes,
                "dataChange": True,
            }
            fields |= {"modificationTime": writer.get("timestamp-ms", 0), "stats": _statistics(file, schema)}
            actions.append(FileAction("remove" if entry.status == ManifestEntryStatus.DELETED else "add", fields))
        return actions


def spark_type(kind: IcebergType) -> Json | str:
    """Convert an Iceberg type to Spark's JSON form, which Delta uses. Raises CatalogError if it has no equivalent."""
    if isinstance(kind, StructType):
        fields = [
            {"name": f.name, "type": spark_type(f.field_type), "nullable": f.optional, "metadata": {}}
            for f in kind.fields
        ]
        return {"type": "struct", "fields": fields}
    if isinstance(kind, ListType):
        return {
            "type": "array",
            "elementType": spark_type(kind.element_type),
            "containsNull": not kind.element_required,
        }
    if isinstance(kind, MapType):
        types = {"keyType": spark_type(kind.key_type), "valueType": spark_type(kind.value_type)}
        return {"type": "map", **types, "valueContainsNull": not kind.value_required}
    if isinstance(kind, DecimalType):
        return f"decimal({kind.precision},{kind.scale})"
    if isinstance(kind, FixedType) or str(kind) in _SPARK:
        return _SPARK.get(str(kind), "binary")
    raise CatalogError(f"Delta has no type for {kind}, so the table cannot be shared")


def _has_same_names(written: Schema, read: Schema) -> bool:
    old, new = field_ids(sanitize_column_names(written)), field_ids(read)
    ids = set(old.values())
    return all(old.get(name) == id_ for name, id_ in new.items() if name in old or id_ in ids)


def _statistics(file: DataFile, schema: Schema) -> str:
    statistics: Json = {"numRecords": file.record_count}
    for name, bounds in (("minValues", file.lower_bounds or {}), ("maxValues", file.upper_bounds or {})):
        statistics[name] = {
            field.name: to_json(field.field_type, from_bytes(field.field_type, bounds[field.field_id]))
            for field in schema.fields
            if isinstance(field.field_type, _WITH_BOUNDS) and field.field_id in bounds
        }
    return msgspec.json.encode(statistics).decode()
