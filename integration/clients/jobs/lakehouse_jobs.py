"""Test jobs for clients of the Iceberg catalog and of Delta Sharing.

These clients are given no S3 key. Only deltalake, `purge_source` and the SQL catalog of `time_commits` get one. The
credentials are those that `Nodes` configures, and alice owns the warehouse `lake`.
"""

import json
import multiprocessing
import time
from contextlib import suppress
from datetime import datetime
from functools import partial
from importlib.resources import files
from itertools import product
from pathlib import Path
from typing import Any

import pyarrow as pa
from job import respond
from pyarrow import parquet
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.exceptions import CommitStateUnknownException, ServiceUnavailableError
from pyiceberg.transforms import BucketTransform
from pyiceberg.types import LongType

S3_KEY = {"s3.access-key-id": "AKIAALICE", "s3.secret-access-key": "AKIAALICE-secret"}
WAYS = {
    "vended": {},
    "planned": {"scan-planning-mode": "server"},
    "signed": {"header.X-Iceberg-Access-Delegation": "remote-signing"},
}


def catalog(url: str, who: str = "alice", **more: str) -> Catalog:
    key, uri = f"AKIA{who.upper()}", f"{url}/iceberg"
    oauth = {"credential": f"{key}:{key}-secret", "oauth2-server-uri": f"{uri}/v1/oauth/tokens"}
    return load_catalog("test", uri=uri, warehouse="lake", **oauth, **more)


def rows(*ids: int, email: str = "@secret") -> pa.Table:
    return pa.Table.from_pylist([{"id": n, "region": "EU" if n % 2 else "U S", "email": f"{n}{email}"} for n in ids])


def ids(found: Any) -> list[int]:
    return sorted(pa.table(found)["id"].to_pylist())


def fill(url: str, names: list[str]) -> None:
    """Create the named Iceberg tables and one Delta table, all partitioned by region.

    Versions 1 to 3 of each table add two rows each, and version 4 deletes row 1. `names` must include "renamed", a
    table whose column `email` is then renamed to `mail`.
    """
    from deltalake import DeltaTable, write_deltalake

    (lake := catalog(url)).create_namespace("db")
    for name in names:
        with lake.create_table_transaction(f"db.{name}", rows(0).schema) as staged:
            staged.update_spec().add_identity("region").commit()
            for first in (1, 3, 5):
                staged.append(rows(first, first + 1))
        lake.load_table(f"db.{name}").delete("id = 1")
    lake.load_table("db.renamed").update_schema().rename_column("email", "mail").commit()
    options, feed = _delta_options(url), {"delta.enableChangeDataFeed": "true"}
    delta = DeltaTable.create(
        "s3://lake/delta", rows(0).schema, partition_by="region", configuration=feed, storage_options=options
    )
    for first in (1, 3, 5):
        write_deltalake(delta, rows(first, first + 1), mode="append")
    delta.create_checkpoint()
    delta.delete("id = 1")


def _delta_options(url: str) -> dict[str, str]:
    options = {"endpoint_url": url, "allow_http": "true", "region": "us-east-1"}
    return options | {"access_key_id": "AKIAALICE", "secret_access_key": "AKIAALICE-secret"}


def evolve(url: str) -> dict[str, Any]:
    """Change a new table's rows, branches, schema and partitioning with pyiceberg, signing with SigV4.

    Returns:
        The values read from the final table, from its first snapshot and from a branch, and the ids that Polars reads
        from `db.orders`.
    """
    import polars

    sigv4 = {"rest.sigv4-enabled": "true", "rest.signing-region": "us-east-1"}
    sigv4 |= {"client.access-key-id": "AKIAALICE", "client.secret-access-key": "AKIAALICE-secret"}
    lake, name = load_catalog("test", uri=f"{url}/iceberg", warehouse="lake", **sigv4), ("a b", "ü", "t")
    lake.create_namespace(name[:2])
    table = lake.create_table(name, rows(0).schema)
    table.append(rows(1, 2, 3))
    first = table.current_snapshot().snapshot_id
    table.manage_snapshots().create_branch(first, "audit").commit()
    table.append(rows(9), branch="audit")
    table.overwrite(rows(4), "id = 1")
    table.upsert(rows(3, 5, email="@new"), ["id"])
    table.delete("id = 2")
    table.update_schema().add_column("price", LongType()).commit()
    table.update_spec().add_field("id", BucketTransform(2)).commit()
    table.append(rows(6))
    return {
        "emails": sorted(lake.load_table(name).scan().to_arrow()["email"].to_pylist()),
        "first": ids(table.scan(snapshot_id=first).to_arrow()),
        "branch": ids(table.scan().use_ref("audit").to_arrow()),
        "polars": ids(polars.scan_iceberg(lake.load_table("db.orders")).collect().to_arrow()),
    }


def duck(url: str, statements: list[str]) -> list[Any]:
    """Run SQL statements in DuckDB with the catalog attached as `lake`, and return the last statement's rows."""
    import duckdb

    database = duckdb.connect()
    for name in ("httpfs", "avro", "iceberg"):
        database.load_extension(str(next(Path(str(files(f"duckdb_extension_{name}"))).rglob("*.duckdb_extension"))))
    database.sql(
        f"ATTACH 'lake' AS lake (TYPE iceberg, ENDPOINT '{url}/iceberg', CLIENT_ID 'AKIAALICE', "
        "CLIENT_SECRET 'AKIAALICE-secret')"
    )
    return [database.execute(statement).fetchall() for statement in statements][-1]


def read(url: str, name: str, who: str, others: list[str]) -> dict[str, Any]:
    """Read a table as the user `who` in each access mode of `WAYS`, and probe what else that access permits.

    Returns:
        A [columns, reached] pair for each mode. `reached` lists the locations in `others` that could be read, followed
        by "write" if a file could be written at the table's location.
    """
    seen = {}
    for way, properties in WAYS.items():
        table, reached = catalog(url, who, **properties).load_table(name), []
        for location in others:
            with suppress(Exception), table.io.new_input(location).open() as file:
                reached.append(file.read() and location)
        with suppress(Exception):
            with table.io.new_output(f"{table.location()}/data/{way}").create(overwrite=True) as file:
                file.write(b"x")
            reached.append("write")
        seen[way] = [table.scan("id > 0").to_arrow().sort_by("id").to_pydict(), reached]
    return seen


def revoke(url: str) -> dict[str, list[bool]]:
    """Return for each way of access whether bob can read a file of `db.lent` while he has a role, and afterwards."""
    owner, seen = catalog(url), {}
    owner.create_table("db.lent", rows(0).schema).append(rows(1))
    binding = f"{url}/iceberg/v1/lake/namespaces/db/tables/lent/role-binding"

    def can_read(table: Any) -> bool:
        with suppress(Exception), table.io.new_input(table.metadata_location).open() as file:
            return bool(file.read())
        return False

    for way in ("vended", "signed"):
        owner._session.put(binding, json={"role": "TableReader", "principals": ["bob"]}).raise_for_status()
        seen[way] = [can_read(table := catalog(url, "bob", **WAYS[way]).load_table("db.lent"))]
        owner._session.put(binding, json={"role": "TableReader", "principals": []}).raise_for_status()
        seen[way].append(can_read(table))
    return seen


def purge_source(url: str) -> list[int]:
    """Add the data file of one table to another, purge the first table, and return the ids in the second."""
    lake = catalog(url, **S3_KEY, **{"header.X-Iceberg-Access-Delegation": "none"})
    source, heir = (lake.create_table(f"db.{name}", rows(0).schema) for name in ("source", "heir"))
    with source.io.new_output(location := f"{source.location()}/data/rows.parquet").create() as file:
        parquet.write_table(rows(1, 2), file)
    for table in (source, heir):
        table.add_files([location])
    lake.purge_table("db.source")
    return ids(lake.load_table("db.heir").scan().to_arrow())


def drop_emails(url: str) -> None:
    """Create the Iceberg table `db.narrow` and the Delta table `narrow`, and then drop the column `email` of each.

    The Iceberg table keeps its file. The Delta table is overwritten, so only its version 0 has the column.
    """
    from deltalake import write_deltalake

    (table := catalog(url).create_table("db.narrow", rows(0).schema)).append(rows(1))
    table.update_schema().delete_column("email").commit()
    write = partial(write_deltalake, "s3://lake/narrow", storage_options=_delta_options(url))
    write(rows(1))
    write(rows(1).drop_columns("email"), mode="overwrite", schema_mode="overwrite")


def write_local_time(url: str, time_of_day: str) -> None:
    """Create the table `db.local`, whose only value is an ISO 8601 timestamp without a time zone."""
    local = pa.table({"at": [datetime.fromisoformat(time_of_day)]})
    catalog(url).create_table("db.local", local.schema).append(local)


def receive_local_time(profile: dict[str, Any]) -> list[str]:
    """Read the shared table `local.db.local` with the official client's defaults, and return its timestamps."""
    import delta_sharing

    Path("profile").write_text(json.dumps(profile))
    return [each.isoformat() for each in delta_sharing.load_as_pandas("profile#local.db.local")["at"]]


def race(urls: list[str], turns: int) -> None:
    """Append `turns` rows to the table `db.race` from each of several concurrent processes, one for each URL.

    A commit whose outcome is unknown is sent again, unchanged, to the first node.
    """
    import pyarrow.dataset  # noqa: F401 - once for all processes
    import pyiceberg.catalog.rest
    import pyiceberg.io.pyarrow  # noqa: F401

    processes = [
        multiprocessing.get_context("fork").Process(target=_append, args=(urls, at, turns)) for at in range(len(urls))
    ]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    assert [process.exitcode for process in processes] == [0] * len(urls)


def _append(urls: list[str], writer: int, turns: int) -> None:
    lake = catalog(urls[0])
    table, commit, lake.uri = lake.load_table("db.race"), lake.commit_table, f"{urls[writer]}/iceberg"

    def insisting(*arguments: Any) -> Any:
        for _ in range(60):
            with suppress(OSError, CommitStateUnknownException, ServiceUnavailableError):
                return commit(*arguments)
            lake.uri = f"{urls[0]}/iceberg"
            time.sleep(0.5)
        raise TimeoutError

    lake.commit_table = insisting
    for turn in range(turns):
        table.append(pa.table({"n": [writer * turns + turn]}))


def time_commits(url: str, database: str, commits: int) -> dict[str, list[float]]:
    """Time commits alternately in Amberio's catalog and in pyiceberg's SQL catalog at the URI `database`.

    Returns:
        The duration of each commit in seconds, under the keys "Amberio" and "PostgreSQL".
    """
    s3 = {"s3.endpoint": url, **S3_KEY}
    sql = load_catalog("sql", type="sql", uri=database, warehouse="s3://lake/sql", **s3, **{"s3.region": "us-east-1"})
    sql.create_namespace("db")
    tables = {
        name: each.create_table("db.timed", rows(0).schema)
        for name, each in (("Amberio", catalog(url)), ("PostgreSQL", sql))
    }
    times: dict[str, list[float]] = {name: [] for name in tables}
    for turn, name in product(range(commits), tables):
        began_s = time.perf_counter()
        tables[name].transaction().set_properties(turn=str(turn)).commit_transaction()
        times[name].append(time.perf_counter() - began_s)
    return times


def receive(profile: dict[str, Any], names: list[str]) -> dict[str, Any]:
    """Read shared tables with the official Delta Sharing client in both response formats, and return the results."""
    import delta_sharing

    Path("profile").write_text(json.dumps(profile))
    client = delta_sharing.SharingClient("profile")
    one_by_one = client._rest_client.list_all_tables
    client._rest_client.list_all_tables = lambda **given: one_by_one(max_results=1, **given)
    seen: dict[str, Any] = {"tables": [each.name for each in client.list_all_tables()]}
    sides = [{"op": "column", "name": "id", "valueType": "long"}, {"op": "literal", "value": "4", "valueType": "long"}]
    for name, is_delta in product(names, (False, True)):
        url = f"profile#partners.db.{name}"
        load = partial(delta_sharing.load_as_pandas, url, use_delta_format=is_delta or None)
        changes = delta_sharing.load_table_changes_as_pandas(url, starting_version=3, use_delta_format=is_delta)
        seen[f"{name} {is_delta}"] = {
            "rows": load().sort_values("id").to_dict("list"),
            "version": delta_sharing.get_table_version(url),
            "first": ids(load(version=1)),
            "by time": ids(load(timestamp="2999-01-01T00:00:00Z")),
            "limited": len(load(limit=2)),
            "hinted": ids(load(jsonPredicateHints=json.dumps({"op": "greaterThan", "children": sides}))),
            "changes": sorted(changes[["_commit_version", "_change_type", "id"]].values.tolist()),
        }
    return seen


if __name__ == "__main__":
    of_catalog = fill, evolve, duck, read, revoke, purge_source, drop_emails, write_local_time, race, time_commits
    respond({job.__name__: job for job in (*of_catalog, receive, receive_local_time)})
