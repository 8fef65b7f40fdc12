"""Finds the columns that a Parquet file has and its table does not have, such as dropped ones. All calls block.

Recipients download whole files, so they could read these columns. The file's own footer decides, because a table's
metadata does not reliably say with which schema a file was written.
"""

from dataclasses import dataclass
from typing import Final

import pyarrow

from impl.components.lakehouse.catalog.errors import CatalogError, NoSuchFile
from impl.components.lakehouse.catalog.files import METADATA_BYTES_MAX, JobFiles, check_size
from impl.components.lakehouse.catalog.formats.tables import Json
from impl.job_processes.child import blocking

TAIL_BYTES: Final = 16 * 1024
"""The size of the end of a file that is read first. Most footers fit into it."""
_FIELD_ID: Final = b"PARQUET:field_id"


@dataclass(frozen=True)
class Columns:
    """The columns that the recipients of a table may read.

    Attributes:
        schema: The table's latest schema, in Spark's JSON form.
        field_ids: The ids of an Iceberg table's fields, which tell a dropped column from a later one of the same name.
        of_writers: The names of the columns that writers add to files for their own bookkeeping.
    """

    schema: Json | str
    field_ids: frozenset[int] | None = None
    of_writers: tuple[str, ...] = ()

    def check(self, files: JobFiles, location: str) -> None:
        """Raise CatalogError if a data file has any other column, or is not Parquet.

        A file that does not exist, for example after a vacuum, reveals nothing and is accepted.
        """
        try:
            written = _schema_of(files, location)
        except NoSuchFile:
            return
        if self._has_more(pyarrow.struct([each for each in written if each.name not in self.of_writers]), self.schema):
            raise CatalogError(
                "a file has a column that was dropped from the table or renamed; rewrite the files first"
            )

    def _has_more(self, written: pyarrow.DataType, kind: Json | str) -> bool:
        """Return whether an Arrow type has a field, at any depth, that is missing from the Spark type `kind`."""
        if isinstance(kind, str):
            return written.num_fields > 0 and kind != "variant"
        if pyarrow.types.is_struct(written):
            types = {_name_in_files(field).lower(): field["type"] for field in kind.get("fields", ())}
            return any(
                field.name.lower() not in types
                or self._has_other_id(field)
                or self._has_more(field.type, types[field.name.lower()])
                for field in written
            )
        if pyarrow.types.is_map(written):
            keys, values = kind.get("keyType", ""), kind.get("valueType", "")
            return self._has_more(written.key_type, keys) or self._has_more(written.item_type, values)
        return written.num_fields > 0 and self._has_more(written.field(0).type, kind.get("elementType", ""))

    def _has_other_id(self, field: pyarrow.Field) -> bool:
        id_ = (field.metadata or {}).get(_FIELD_ID)
        return id_ is not None and self.field_ids is not None and int(id_) not in self.field_ids


def _name_in_files(field: Json) -> str:
    return str((field.get("metadata") or {}).get("delta.columnMapping.physicalName", field["name"]))


def _schema_of(files: JobFiles, location: str) -> pyarrow.Schema:
    from pyarrow import parquet  # lazy import: it takes a while, and few requests need it

    size_bytes = blocking(files.read(location, 0, 0)).size_bytes
    tail = blocking(files.read(location, max(size_bytes - TAIL_BYTES, 0), TAIL_BYTES)).content
    if not tail.endswith(b"PAR1"):
        raise CatalogError("the table has a file that is not Parquet, or whose footer is encrypted; rewrite it first")
    footer_bytes = int.from_bytes(tail[-8:-4], "little") + 8
    if footer_bytes > len(tail):
        check_size("the footer of a Parquet file", footer_bytes, METADATA_BYTES_MAX)
        tail = blocking(files.read(location, max(size_bytes - footer_bytes, 0), footer_bytes)).content
    return parquet.read_schema(pyarrow.BufferReader(tail))
