"""Finds the files of a table: those that a scan must read, and all that its metadata refers to."""

from collections.abc import Iterator
from typing import Any, Final

from pyiceberg.catalog.rest.scan_planning import PlanTableScanRequest
from pyiceberg.conversions import to_json
from pyiceberg.expressions import AlwaysTrue, BooleanExpression
from pyiceberg.manifest import DataFile, ManifestEntry, ManifestEntryStatus, ManifestFile, read_manifest_list
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask, ManifestGroupPlanner
from pyiceberg.table.metadata import TableMetadata

from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.formats.file_io import BucketIO
from impl.components.lakehouse.catalog.formats.tables import (
    Json,
    ancestry,
    parsed,
    refusing,
    snapshots_of,
    with_snapshots,
)

FILES_MAX: Final = 100_000
ALL_ROWS: Final = AlwaysTrue()
_HARMLESS: Final = ("schema.name-mapping.default", "write.parquet.", "write.metadata.metrics.")
_CONTENTS: Final = ("data", "position-deletes", "equality-deletes")


class Table:
    """An Iceberg table as one metadata file describes it, with access to its manifests.

    `metadata` is the decoded JSON, and `model` is pyiceberg's form of it. The model keeps only the properties about
    file formats, because other properties could make pyiceberg import the classes that they name.
    """

    def __init__(self, metadata: Json, io: BucketIO) -> None:
        harmless = {k: v for k, v in metadata.get("properties", {}).items() if k.startswith(_HARMLESS)}
        self.metadata = metadata
        self.io = io
        self.model = parsed(with_snapshots(metadata, set()) | {"properties": harmless})
        self.snapshots = snapshots_of(metadata)

    def manifests(self, snapshot_id: int | None) -> list[ManifestFile]:
        """Return the manifests of a snapshot, or an empty list if `snapshot_id` is None.

        pyiceberg's cache is bypassed, because all accounts would share it. Raises CatalogError if the snapshot does not
        exist or has more than FILES_MAX files.
        """
        if snapshot_id is None:
            return []
        if snapshot_id not in self.snapshots:
            raise CatalogError(f"the table has no snapshot {snapshot_id}")
        found = list(read_manifest_list(self.io.new_input(self.snapshots[snapshot_id]["manifest-list"])))
        if (
            count := sum((each.added_files_count or 0) + (each.existing_files_count or 0) for each in found)
        ) > FILES_MAX:
            raise CatalogError(f"the snapshot has {count} files; the server handles at most {FILES_MAX}")
        return found

    def tasks(self, snapshot_id: int | None, rows: BooleanExpression = ALL_ROWS) -> list[FileScanTask]:
        """Return the data files of a snapshot that may contain rows matching `rows`, each with its delete files."""
        return list(ManifestGroupPlanner(self.model, self.io, rows).plan_files(self.manifests(snapshot_id)))

    def changes(self, snapshot_id: int) -> Iterator[ManifestEntry]:
        """Yield the manifest entries of the files that a snapshot has added or deleted."""
        for manifest in self.manifests(snapshot_id):
            if manifest.added_snapshot_id == snapshot_id:
                for entry in manifest.fetch_manifest_entry(self.io, discard_deleted=False):
                    if entry.status != ManifestEntryStatus.EXISTING and entry.snapshot_id == snapshot_id:
                        yield entry


def referenced(table: Table) -> set[str]:
    """Return the locations of all files to which a table's metadata refers, directly or through its manifests.

    Raises CatalogError if any manifest or manifest list cannot be read.
    """
    with refusing("Cannot read the table's manifests"):
        model = table.model
        found = {each.metadata_file for each in model.metadata_log}
        found |= {each.statistics_path for each in (*model.statistics, *model.partition_statistics)}
        found.update(lists := [snapshot["manifest-list"] for snapshot in table.snapshots.values()])
        for manifest in dict.fromkeys(each for one in lists for each in read_manifest_list(table.io.new_input(one))):
            found.add(manifest.manifest_path)
            found |= {entry.data_file.file_path for entry in manifest.fetch_manifest_entry(table.io)}
        return found


def planned(table: Table, body: Json) -> Json:
    """Plan a scan: return the `ScanTasks` for a `PlanTableScanRequest` of the Iceberg REST specification.

    Raises CatalogError if the request is not valid or the table's manifests cannot be read.
    """
    with refusing("Cannot plan the scan"):
        asked, model = PlanTableScanRequest.model_validate(body), table.model
        last = asked.end_snapshot_id or asked.snapshot_id or model.current_snapshot_id
        if asked.use_snapshot_schema and last is not None:
            schema_id = table.snapshots[last].get("schema-id", model.current_schema_id)
            model = model.model_copy(update={"current_schema_id": schema_id})
        rows = ALL_ROWS if asked.filter is None else asked.filter
        planner = ManifestGroupPlanner(model, table.io, rows, asked.case_sensitive)
        if asked.start_snapshot_id is None:
            tasks = list(planner.plan_files(table.manifests(last)))
        else:
            manifests = _appended(table, asked.start_snapshot_id, last)
            tasks = list(planner.plan_files(manifests, lambda entry: entry.status == ManifestEntryStatus.ADDED))
        deletes = {file: at for at, file in enumerate({file for task in tasks for file in task.delete_files})}
        described = [
            {"data-file": _described(task.file, model), "residual-filter": body.get("filter", True)}
            | ({"delete-file-references": [deletes[file] for file in task.delete_files]} if task.delete_files else {})
            for task in tasks
        ]
        return {"file-scan-tasks": described, "delete-files": [_described(file, model) for file in deletes]}


def _appended(table: Table, after_id: int, last_id: int | None) -> Iterator[ManifestFile]:
    for snapshot in ancestry(table.metadata, last_id):
        if (id_ := snapshot["snapshot-id"]) == after_id:
            return
        if snapshot["summary"]["operation"] == "append":
            yield from (each for each in table.manifests(id_) if each.added_snapshot_id == id_)
    raise CatalogError(f"snapshot {after_id} is not an ancestor of {last_id}")


def _described(file: DataFile, model: TableMetadata) -> Json:
    fields = model.specs()[file.spec_id].partition_type(model.schema()).fields
    values: list[tuple[Any, Any]] = [(field.field_type, file.partition[at]) for at, field in enumerate(fields)]
    return {
        "content": _CONTENTS[file.content],
        "file-path": file.file_path,
        "file-format": file.file_format.name.lower(),
        "spec-id": file.spec_id,
        "partition": [None if value is None else to_json(kind, value) for kind, value in values],
        "file-size-in-bytes": file.file_size_in_bytes,
        "record-count": file.record_count,
    }


def field_ids(schema: Schema) -> dict[str, int]:
    """Return the field id of each column, including nested ones, keyed by the column's full name."""
    return {name: schema.find_field(name).field_id for name in schema.column_names}
