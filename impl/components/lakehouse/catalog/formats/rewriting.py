"""Rewrites a table's rows: merges small files, or copies the rows that pass data filters into a separate table."""

import uuid
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import reduce
from typing import Final

import pyarrow
from pyiceberg.expressions import And, BooleanExpression, parser
from pyiceberg.expressions.visitors import bind
from pyiceberg.io.pyarrow import ArrowScan, _read_all_delete_files, write_file
from pyiceberg.manifest import DataFile, ManifestEntry, ManifestFile, write_manifest, write_manifest_list
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask, WriteTask
from pyiceberg.table.metadata import TableMetadataV2
from pyiceberg.typedef import Record
from pyiceberg.types import IcebergType, ListType, MapType, NestedField, StructType
from pyiceberg.utils.bin_packing import PackingIterator
from pyparsing import ParseBaseException

from impl.components.lakehouse.catalog.entries import DataFilter
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden
from impl.components.lakehouse.catalog.formats.scans import ALL_ROWS, Table, field_ids
from impl.components.lakehouse.catalog.formats.tables import Json, TableChange, as_json, committed, refusing

GROUP_BYTES_MAX: Final = 32 * 1024 * 1024
"""The maximum total size of the Parquet files that are merged together, according to their manifests."""
ROWS_BYTES_MAX: Final = 48 * 1024 * 1024
"""The amount of decoded rows in memory at which they are written out to a file."""
REWRITTEN_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The limit on the total size of the data files that one compaction or one filtered copy rewrites."""
_OF_DATA_FILE: Final = (
    "content", "file_path", "file_format", "record_count", "file_size_in_bytes", "column_sizes", "value_counts",
    "null_value_counts", "nan_value_counts", "lower_bounds", "upper_bounds", "split_offsets",
)  # fmt: skip


def row_filter(text: str, schema: Schema) -> BooleanExpression:
    """Parse a row condition such as `region = 'EU' AND age >= 18`. The empty string selects all rows.

    Raises CatalogError if the condition is malformed or does not fit the schema.
    """
    with refusing("The row filter does not fit the table"):
        try:
            expression = parser.parse(text) if text else ALL_ROWS
        except ParseBaseException as error:
            raise ValueError(str(error)) from None
        bind(schema, expression, case_sensitive=True)
        return expression


def filtered(table: Table, filters: Sequence[DataFilter], location: str) -> Json:
    """Copy the rows and columns that pass all filters to a new table at `location`, and return its metadata.

    The copy has none of the table's history, statistics, partitions or properties, which could reveal hidden data. It
    also lacks all columns and nested fields that were added after any of the filters.

    Raises:
        Forbidden: A column has been replaced since a filter was created.
        CatalogError: The table is malformed or too large to copy.
    """
    model, schema = table.model, table.model.schema()
    ids = field_ids(schema)
    if any(ids.get(name, id_) != id_ for each in filters for name, id_ in each.field_ids.items()):
        raise Forbidden("a column was replaced since the table's data filter was made; its owner must recreate it")
    columns = [field for field in schema.fields if all(field.name in each.columns for each in filters)]
    shown = Schema(*_known_fields(columns, set.intersection(*({*each.field_ids.values()} for each in filters))))
    rows = reduce(And, [row_filter(each.row_filter, schema) for each in filters])
    with refusing("Cannot filter the table"):
        empty = {"location": location, "table-uuid": model.table_uuid, "last-column-id": shown.highest_field_id}
        empty |= {"schemas": [shown], "partition-specs": [{"spec-id": 0, "fields": []}], "last-partition-id": 999}
        empty |= {"sort-orders": [{"order-id": 0, "fields": []}], "last-updated-ms": model.last_updated_ms}
        copy = Table(as_json(TableMetadataV2.model_validate(empty)), table.io)
        tasks = table.tasks(model.current_snapshot_id, rows)
        if _size_bytes(tasks) > REWRITTEN_BYTES_MAX:
            raise CatalogError(f"the server filters at most {REWRITTEN_BYTES_MAX} bytes of a table, and this has more")
        scan = ArrowScan(model, table.io.for_rows(), shown, rows)
        added = [file for group in _packed(tasks) for file in _rewrite(scan, group, copy, Record())]
        return committed(_Snapshot(copy).commit("append", added, set(), model.last_updated_ms), copy.metadata, "", 0)


def merged(table: Table, below_bytes: int) -> tuple[list[DataFile], set[str]]:
    """Merge the data files smaller than `below_bytes` within each partition, without committing the result.

    Files with row-level deletes, and files of an earlier partition spec, are skipped.

    Returns:
        The new data files, and the locations of the files that they replace.
    """
    with refusing("Cannot compact the table"):
        model, small = table.model, defaultdict[Record, list[FileScanTask]](list)
        for task in _without_deletes(table):
            if task.file.file_size_in_bytes < below_bytes and task.file.spec_id == model.default_spec_id:
                small[task.file.partition].append(task)
        scan = ArrowScan(model, table.io.for_rows(), model.schema(), ALL_ROWS)
        added, done = list[DataFile](), list[FileScanTask]()
        for partition, tasks in small.items():
            for group in _packed(tasks):
                if len(group) > 1 and _size_bytes(done) < REWRITTEN_BYTES_MAX:
                    added += _rewrite(scan, group, table, partition)
                    done += group
        return added, {task.file.file_path for task in done}


def replacing(table: Table, added: list[DataFile], removed: set[str], now_ms: int) -> TableChange | None:
    """Write the manifests for the result of `merged`, and return the commit that swaps the old files for the new.

    `table` may be a later state than the one that was merged. Returns None if the merge no longer applies, for example
    because rows of the old files have been deleted since.
    """
    with refusing("Cannot compact the table"):
        intact = [task.file for task in _without_deletes(table) if task.file.file_path in removed]
        if {file.file_path for file in intact if file.spec_id == table.model.default_spec_id} != removed:
            return None
        if sum(file.record_count for file in intact) != sum(file.record_count for file in added):
            return None
        return _Snapshot(table).commit("replace", added, removed, now_ms)


def _known_fields(fields: Sequence[NestedField], ids: set[int]) -> list[NestedField]:
    """Return the fields with the given ids. Other fields are also removed from the structs within them."""
    return [
        field.model_copy(update={"field_type": _known_type(field.field_type, ids)})
        for field in fields
        if field.field_id in ids
    ]


def _known_type(kind: IcebergType, ids: set[int]) -> IcebergType:
    if isinstance(kind, StructType):
        return StructType(*_known_fields(kind.fields, ids))
    if isinstance(kind, ListType):
        return ListType(kind.element_id, _known_type(kind.element_type, ids), kind.element_required)
    if isinstance(kind, MapType):
        key, value = _known_type(kind.key_type, ids), _known_type(kind.value_type, ids)
        return MapType(kind.key_id, key, kind.value_id, value, kind.value_required)
    return kind


def _without_deletes(table: Table) -> list[FileScanTask]:
    return [task for task in table.tasks(table.model.current_snapshot_id) if not task.delete_files]


def _size_bytes(tasks: Sequence[FileScanTask]) -> int:
    return sum(task.file.file_size_in_bytes for task in tasks)


def _packed(tasks: Sequence[FileScanTask]) -> Iterator[list[FileScanTask]]:
    return PackingIterator(tasks, GROUP_BYTES_MAX, 1, lambda task: task.file.file_size_in_bytes)


def _decoded(scan: ArrowScan, tasks: list[FileScanTask]) -> Iterator[pyarrow.Table]:
    """Yield the rows of the scan tasks in Arrow tables of about ROWS_BYTES_MAX each.

    Private methods of the scan are used, because its public ones would decode a whole file at once.
    """
    held, held_bytes = [], 0
    for batch in filter(
        len, scan._record_batches_from_scan_tasks_and_deletes(tasks, _read_all_delete_files(scan._io, tasks))
    ):
        held.append(pyarrow.Table.from_batches([batch]))
        held_bytes += batch.nbytes
        if held_bytes >= ROWS_BYTES_MAX:
            yield pyarrow.concat_tables(held, promote_options="permissive")
            held, held_bytes = [], 0
    if held:
        yield pyarrow.concat_tables(held, promote_options="permissive")


def _rewrite(scan: ArrowScan, tasks: list[FileScanTask], into: Table, partition: Record) -> Iterator[DataFile]:
    for rows in _decoded(scan, tasks):
        task = WriteTask(uuid.uuid4(), 0, into.model.schema(), rows.to_batches())
        for file in write_file(into.io, into.model, iter([task])):
            yield DataFile.from_args(partition=partition, **{name: getattr(file, name) for name in _OF_DATA_FILE})


class _Snapshot:
    """A writer of the manifests of a new snapshot on the main branch, as pyiceberg cannot make `replace` snapshots."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._id = uuid.uuid4().int >> 65
        self._start = f"{table.model.location.rstrip('/')}/metadata/{uuid.uuid4()}"

    def commit(self, operation: str, added: list[DataFile], removed: set[str], now_ms: int) -> TableChange:
        table, model = self._table, self._table.model
        parent_id, number = model.current_snapshot_id, model.next_sequence_number()
        manifests, touched, live = list[ManifestFile](), list[ManifestEntry](), list(added)
        for manifest in table.manifests(parent_id):
            entries = manifest.fetch_manifest_entry(table.io)
            live += [entry.data_file for entry in entries if entry.data_file.file_path not in removed]
            if any(entry.data_file.file_path in removed for entry in entries):
                touched += entries
            elif entries:
                manifests.append(manifest)
        if added or touched:
            manifests.insert(0, self._manifest(added, touched, removed))
        output = table.io.new_output(f"{self._start}-list.avro")
        with write_manifest_list(model.format_version, output, self._id, parent_id, number, "deflate") as writer:
            writer.add_manifests(manifests)
        snapshot = {
            "snapshot-id": self._id,
            "parent-snapshot-id": parent_id,
            "sequence-number": number,
            "timestamp-ms": now_ms,
            "manifest-list": output.location,
            "schema-id": model.current_schema_id,
            "summary": {"operation": operation, **_counts(live, len(added), len(removed))},
        }
        main = table.metadata.get("refs", {}).get("main", {}) | {"type": "branch", "snapshot-id": self._id}
        return TableChange(
            [{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent_id}],
            [
                {"action": "add-snapshot", "snapshot": snapshot},
                {"action": "set-snapshot-ref", "ref-name": "main", **main},
            ],
        )

    def _manifest(self, added: list[DataFile], touched: list[ManifestEntry], removed: set[str]) -> ManifestFile:
        model, output = self._table.model, self._table.io.new_output(f"{self._start}-m0.avro")
        with write_manifest(model.format_version, model.spec(), model.schema(), output, self._id, "deflate") as writer:
            for file in added:
                writer.add(ManifestEntry.from_args(data_file=file))
            for entry in touched:
                (writer.delete if entry.data_file.file_path in removed else writer.existing)(entry)
        return writer.to_manifest_file()


def _counts(live: list[DataFile], added: int, removed: int) -> dict[str, str]:
    rows, positions, equalities = ([file.record_count for file in live if file.content == kind] for kind in range(3))
    counts = {
        "added-data-files": added,
        "deleted-data-files": removed,
        "total-data-files": len(rows),
        "total-records": sum(rows),
        "total-files-size": sum(file.file_size_in_bytes for file in live),
        "total-delete-files": len(live) - len(rows),
        "total-position-deletes": sum(positions),
        "total-equality-deletes": sum(equalities),
    }
    return {name: str(count) for name, count in counts.items()}
