"""Test jobs for pyiceberg, which use the server's own Iceberg catalog and keep table files in its bucket."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pyarrow as pa
from job import KEY_ID, SECRET, respond
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.exceptions import (
    CommitFailedException,
    CommitStateUnknownException,
    NamespaceNotEmptyError,
    ServiceUnavailableError,
)
from pyiceberg.types import LongType

TABLE = "sales.orders"
SCHEMA = pa.schema([("writer", pa.int64()), ("turn", pa.int64())])


def catalog(url: str, bucket: str) -> Catalog:
    return load_catalog(
        "test",
        type="rest",
        uri=f"{url}/_/iceberg",
        warehouse=bucket,
        **{
            "s3.endpoint": url,
            "s3.region": "us-east-1",
            "s3.access-key-id": KEY_ID,
            "s3.secret-access-key": SECRET,
        },
    )


def append(urls: list[str], bucket: str, writers: int, turns: int) -> dict[str, Any]:
    """Create a table, and append rows to it from concurrent writers that are spread over the nodes at `urls`.

    Returns:
        The [writer, turn] rows whose commit was acknowledged (`sure`), and those whose outcome is unknown (`unsure`).
    """
    first = catalog(urls[0], bucket)
    first.create_namespace("sales")
    first.create_table(TABLE, schema=SCHEMA, properties={"commit.retry.num-retries": "20"})

    sure: list[list[int]] = []
    unsure: list[list[int]] = []

    def write(writer: int) -> None:
        table = catalog(urls[writer % len(urls)], bucket).load_table(TABLE)
        for turn in range(turns):
            row = pa.table({"writer": [writer], "turn": [turn]}, schema=SCHEMA)
            try:
                table.append(row)
                sure.append([writer, turn])
            except CommitFailedException:
                table.refresh()
            except (CommitStateUnknownException, ServiceUnavailableError, OSError):
                unsure.append([writer, turn])
                table.refresh()

    with ThreadPoolExecutor(writers) as threads:
        list(threads.map(write, range(writers)))
    return {"sure": sure, "unsure": unsure}


def read(url: str, bucket: str) -> list[list[int]]:
    """Return the table's rows as sorted [writer, turn] pairs, read through the node at `url`."""
    found = catalog(url, bucket).load_table(TABLE).scan().to_arrow()
    return sorted([row["writer"], row["turn"]] for row in found.to_pylist())


def change(url: str, bucket: str) -> dict[str, Any]:
    """Stage, fill, alter, rename and purge a table, and return what the client observed along the way."""
    lake = catalog(url, bucket)
    lake.create_namespace(("a b", "ü"), {"owner": "tests"})
    name = ("a b", "ü", "t 1")
    with lake.create_table_transaction(name, schema=SCHEMA) as staged:
        staged.set_properties(kind="staged")
    table = lake.load_table(name)
    table.append(pa.table({"writer": [1], "turn": [1]}, schema=SCHEMA))
    with table.update_schema() as schema:
        schema.add_column("price", LongType())
    table.overwrite(pa.table({"writer": [2], "turn": [2], "price": [7]}))
    old = table.snapshots()[0].snapshot_id
    lake.rename_table(name, ("a b", "ü", "t 2"))
    try:
        lake.drop_namespace(("a b", "ü"))
        is_kept = False
    except NamespaceNotEmptyError:
        is_kept = True
    renamed = lake.load_table(("a b", "ü", "t 2"))
    seen = {
        "namespaces": lake.list_namespaces(("a b",)),
        "tables": lake.list_tables(("a b", "ü")),
        "properties": [lake.load_namespace_properties(("a b", "ü")), renamed.properties],
        "rows": renamed.scan().to_arrow().to_pylist(),
        "before": renamed.scan(snapshot_id=old).to_arrow().to_pylist(),
        "is_kept": is_kept,
    }
    lake.purge_table(("a b", "ü", "t 2"))
    lake.drop_namespace(("a b", "ü"))
    return {**seen, "left": lake.list_namespaces()}


if __name__ == "__main__":
    respond({"append": append, "read": read, "change": change})
