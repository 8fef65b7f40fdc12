"""Test jobs for delta-rs, which commits by creating the next numbered log object only if it is absent."""

import hashlib
import random
from typing import Any

import pyarrow as pa
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from deltalake.exceptions import CommitFailedError
from job import KEY_ID, SECRET, respond

TRIES_MAX = 50


def options(url: str) -> dict[str, str]:
    return {
        "aws_endpoint": url,
        "aws_access_key_id": KEY_ID,
        "aws_secret_access_key": SECRET,
        "aws_region": "us-east-1",
        "aws_allow_http": "true",
        "aws_conditional_put": "etag",
    }


def rows(writer: int, turn: int, count: int) -> pa.Table:
    columns = {"writer": [writer] * count, "turn": [turn] * count, "number": list(range(count))}
    return pa.table({name: pa.array(values, pa.int64()) for name, values in columns.items()})


def make(url: str, uri: str) -> None:
    """Create an empty Delta table.

    Do not call this concurrently: delta-rs would create several tables, and some writers would fail.
    """
    DeltaTable.create(uri, schema=rows(0, 0, 0).schema, storage_options=options(url))


def append(url: str, uri: str, writer: int, turns: int, count: int) -> list[int]:
    """Make `turns` commits of `count` rows each, and return the table's version as read after each commit.

    If another writer has taken a commit's number, delta-rs tries the next number. When delta-rs gives up, this function
    tries the commit again, up to `TRIES_MAX` times in all.
    """
    seen = []
    for turn in range(turns):
        for _ in range(TRIES_MAX):
            try:
                write_deltalake(uri, rows(writer, turn, count), mode="append", storage_options=options(url))
                break
            except CommitFailedError:
                continue
        else:
            raise AssertionError(f"writer {writer} was always forestalled")
        seen.append(DeltaTable(uri, storage_options=options(url)).version())
    return seen


def _rows(table: DeltaTable, query: str) -> list[dict[str, Any]]:
    """Run a SQL query, in which the table is named `t`, with delta-rs's own engine, and return the rows.

    `to_pyarrow_table` is avoided because PyArrow reads in threads that call back into Python, and those threads
    occasionally abort the process when it exits.
    """
    rows = QueryBuilder().register("t", table).execute(query).read_all()
    return list(pa.table(rows).to_pylist())


def _counts(table: DeltaTable) -> dict[str, int]:
    """Return the row count of each commit, keyed by "writer.turn", and assert that no row is duplicated."""
    grouped = "select writer, turn, count(*) as n, count(distinct number) as d from t group by writer, turn"
    commits = _rows(table, grouped)
    assert all(each["n"] == each["d"] for each in commits), commits
    return {f"{each['writer']}.{each['turn']}": each["n"] for each in commits}


def read(url: str, uri: str) -> dict[str, Any]:
    """Return a summary of a Delta table and its history.

    The summary has the version numbers (`history`), the number of rows that remain from each commit (`commits`), and
    the number of rows in each version (`past`).
    """
    newest = DeltaTable(uri, storage_options=options(url))
    past = [DeltaTable(uri, version, options(url)) for version in range(newest.version() + 1)]
    return {
        "history": sorted(entry["version"] for entry in newest.history()),
        "commits": _counts(newest),
        "past": [_rows(each, "select count(*) as n from t")[0]["n"] for each in past],
    }


def alter(url: str, uri: str) -> dict[str, Any]:
    """Merge and delete rows, compact the table, write a checkpoint, and remove the files of older versions.

    Returns:
        The result of `read` before the changes (`before`), the rows that remain from each commit as counts (`after`),
        and the URIs of the table's data files (`files`).
    """
    before = read(url, uri)
    table = DeltaTable(uri, storage_options=options(url))
    changes = pa.concat_tables([rows(0, 0, 10), rows(99, 0, 10)])
    where = "t.writer = s.writer and t.turn = s.turn and t.number = s.number"
    merge = table.merge(changes, where, source_alias="s", target_alias="t")
    merge.when_matched_delete().when_not_matched_insert_all().execute()
    table.delete("writer = 1 and turn = 0")
    table.optimize.compact()
    table.create_checkpoint()
    table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    newest = DeltaTable(uri, storage_options=options(url))
    return {"before": before, "after": _counts(newest), "files": sorted(newest.file_uris())}


def _digest(bodies: list[bytes]) -> str:
    return hashlib.sha256(b"".join(sorted(hashlib.sha256(body).digest() for body in bodies))).hexdigest()


def churn(url: str, bucket: str, seed: int) -> list[str]:
    """Overwrite a table, append to it, compact it, write a checkpoint and vacuum, three times.

    Return a digest of the table's rows after each write, computed without reading the table.
    """
    uri, rng, committed = f"s3://{bucket}/table", random.Random(seed), []
    for _ in range(3):
        bodies: list[bytes] = []
        for mode in ("overwrite", "append", "append", "append"):
            written = [rng.randbytes(1000) for _ in range(rng.choice((1, 30, 200)))]
            write_deltalake(uri, pa.table({"body": written}), mode=mode, storage_options=options(url))
            bodies += written
            committed.append(_digest(bodies))
        table = DeltaTable(uri, storage_options=options(url))
        table.optimize.compact()
        table.create_checkpoint()
        table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    return committed


def read_copies(directories: list[str]) -> list[str]:
    """Read the table of `churn` in local copies of its bucket. Return the digest or the error for each copy."""
    found = []
    for directory in directories:
        try:
            found.append(_digest([row["body"] for row in _rows(DeltaTable(f"{directory}/table"), "select * from t")]))
        except Exception as error:
            found.append(repr(error))
    return found


if __name__ == "__main__":
    respond(globals())
