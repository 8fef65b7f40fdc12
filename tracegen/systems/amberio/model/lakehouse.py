"""The part of the state that is tables and shares.

There is one warehouse. The server chooses the names and contents of its files, so it is not among `State.buckets`.
A row is its `id`; its `region` follows from that, and its other columns are null.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tracegen.systems.amberio.model.steps import ACCOUNTS, Caller, Chosen, Document

WAREHOUSE: Final = "lake"
WAREHOUSE_URL: Final = f"s3://{WAREHOUSE}"
OWNER: Final = ACCOUNTS[0]
COLUMNS: Final = ("id", "region")
ROW_FILTERS: Final = {"": range(100), "id < 50": range(50), "region = 'EU'": range(0, 100, 2)}
"""The ids that each lets through."""


class Snapshot(NamedTuple):
    """`number` is its sequence number. `files` has the rows of each data file, oldest first."""

    number: int = 0
    operation: str = ""
    files: tuple[tuple[int, ...], ...] = ()


@dataclass(frozen=True)
class Entry:
    """A table, a view, a namespace, or the warehouse. `settings` has the bodies of requests by the end of their URL."""

    kind: str = "namespace"
    properties: Mapping[str, str] = field(default_factory=dict)
    settings: Mapping[str, Document] = field(default_factory=dict)
    roles: Mapping[str, list[str]] = field(default_factory=dict)
    filters: tuple[Document, ...] = ()
    uuid: Chosen | None = None
    metadata_file: Chosen | None = None
    directory: str = ""
    """Its location is a new directory in this one."""
    added: Chosen | None = None
    """Distinguishes it from the same table before that was dropped and registered again."""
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
"""It is written with the warehouse, and never changes."""


class SharedTable(NamedTuple):
    """`shown` is as the admin API has it. `added` is that of its `Entry`, and `provider` has shared it."""

    shown: Document
    added: Chosen | None
    provider: Caller


class Recipient(NamedTuple):
    """`shares` says of each whether it still exists. `tokens` has the first day on which each is expired."""

    shares: Mapping[str, bool] = {}
    networks: tuple[str, ...] = ()
    tokens: Mapping[Chosen, int] = {}


class FileUrl(NamedTuple):
    """The URL of a file of the table with this `uuid`, from the response to a `query`."""

    query: Document
    day: int
    uuid: Chosen | None
    rows: tuple[int, ...]
    has_retired_key: bool = False


def row(id_: int, columns: tuple[str, ...] = COLUMNS) -> Document:
    """The values of a row that are not null."""
    return {
        name: value for name, value in zip(COLUMNS, (id_, "US" if id_ % 2 else "EU"), strict=True) if name in columns
    }


def kind_of(operation: str, parameters: Document) -> str:
    """What the parameter `name` of an operation of the catalog names."""
    is_namespace = "Namespace" in operation or operation in ("ListTables", "ListViews")
    return parameters.get("kind") or ("namespace" if is_namespace else "view" if "View" in operation else "table")


def parent_of(name: str) -> str:
    """Names have dots between their levels. That of the warehouse is ""."""
    return name.rpartition(".")[0]
