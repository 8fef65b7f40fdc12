"""The model's state of Iceberg tables and Delta Sharing.

All tables are in one bucket, the warehouse. The server chooses the names and contents of the files there, so the
warehouse is not among `State.buckets`. A row is represented by its integer `id` alone: its `region` follows from the
id, and its other columns are null.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tracegen.amberio.model.steps import ACCOUNTS, Caller, Chosen, Document

WAREHOUSE: Final = "lake"
WAREHOUSE_URL: Final = f"s3://{WAREHOUSE}"
OWNER: Final = ACCOUNTS[0]
COLUMNS: Final = ("id", "region")
ROW_FILTERS: Final = {"": range(100), "id < 50": range(50), "region = 'EU'": range(0, 100, 2)}
"""The row filter expressions that steps use, each with the ids of the rows that pass it."""


class Snapshot(NamedTuple):
    """A snapshot of a table, with its sequence `number`.

    `files` has the row ids of each data file, oldest file first.
    """

    number: int = 0
    operation: str = ""
    files: tuple[tuple[int, ...], ...] = ()


@dataclass(frozen=True)
class Entry:
    """An entry of the Iceberg catalog: a table, a view, a namespace, or the warehouse at the root.

    `settings` maps the last segment of a setting's URL, such as "quota", to the request body that set it.
    """

    kind: str = "namespace"
    properties: Mapping[str, str] = field(default_factory=dict)
    settings: Mapping[str, Document] = field(default_factory=dict)
    roles: Mapping[str, list[str]] = field(default_factory=dict)
    filters: tuple[Document, ...] = ()
    uuid: Chosen | None = None
    metadata_file: Chosen | None = None
    directory: str = ""
    """The URL of the parent directory, in which the server creates the location of the table or view."""
    added: Chosen | None = None
    """The id of the entry's addition to the catalog. It changes if a table is dropped and registered again."""
    may_be_lent: bool = True
    columns: tuple[str, ...] = COLUMNS
    snapshots: tuple[Snapshot, ...] = ()
    sql: str | None = None

    @property
    def tip(self) -> Snapshot:
        return self.snapshots[-1] if self.snapshots else Snapshot()


DELTA_URL: Final = f"{WAREHOUSE_URL}/clicks"
DELTA_TABLE: Final = Entry(
    "table", snapshots=(Snapshot(1, "append", ((1, 2),)), Snapshot(2, "append", ((1, 2), (70,))))
)
"""The Delta Lake table that is written when the warehouse is created, and never changes."""


class SharedTable(NamedTuple):
    """A table in a share of Delta Sharing.

    Attributes:
        shown: The table's description, as the admin API returns it.
        added: The value of `Entry.added` when the table was shared.
        provider: The access key that shared the table, with whose rights the table is read.
    """

    shown: Document
    added: Chosen | None
    provider: Caller


class Recipient(NamedTuple):
    """A recipient of Delta Sharing.

    Attributes:
        shares: The name of each granted share, and whether that share still exists.
        networks: The CIDR blocks from which the recipient may connect. If there are none, any address is allowed.
        tokens: Each bearer token, and the first day of the run on which it is expired.
    """

    shares: Mapping[str, bool] = {}
    networks: tuple[str, ...] = ()
    tokens: Mapping[Chosen, int] = {}


class FileUrl(NamedTuple):
    """The model's record of a data file's URL that a Delta Sharing query has returned.

    Attributes:
        query: The token, share, schema and table name of the query.
        day: The day of the run on which the URL was issued.
        uuid: The UUID of the file's table.
        rows: The ids of the rows in the file.
        has_retired_key: Whether the default master key has been rotated since the URL was issued.
    """

    query: Document
    day: int
    uuid: Chosen | None
    rows: tuple[int, ...]
    has_retired_key: bool = False


def row(id_: int, columns: tuple[str, ...] = COLUMNS) -> Document:
    """Return the non-null values that the row with this id has in `columns`, by column name."""
    return {
        name: value for name, value in zip(COLUMNS, (id_, "US" if id_ % 2 else "EU"), strict=True) if name in columns
    }


def kind_of(operation: str, parameters: Document) -> str:
    """Return whether the parameter `name` of a catalog operation means a "namespace", a "view" or a "table"."""
    is_namespace = "Namespace" in operation or operation in ("ListTables", "ListViews")
    return parameters.get("kind") or ("namespace" if is_namespace else "view" if "View" in operation else "table")


def parent_of(name: str) -> str:
    """Return the parent of a dotted catalog name: "a" for "a.b", and "" (the warehouse) for "a"."""
    return name.rpartition(".")[0]
