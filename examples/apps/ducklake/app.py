# /// script
# dependencies = ["duckdb==1.5.5", "duckdb-extension-httpfs==1.5.5", "duckdb-extension-ducklake==1.5.5"]
# ///
"""DuckLake: statements are transactions. The catalogue is a shared DuckDB file, which one client can open at a time."""

import os
import sysconfig
from pathlib import Path

import duckdb

single_writer = True


def run(bucket, statement):
    host, shared = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"), os.environ["SHARED_DIR"]
    with duckdb.connect() as database:
        for extension in Path(sysconfig.get_path("purelib")).glob("duckdb_extension_*/**/*.duckdb_extension"):
            database.load_extension(str(extension))
        database.execute(f"CREATE SECRET (TYPE s3, ENDPOINT '{host}', URL_STYLE 'path', USE_SSL false)")
        settings = f"DATA_PATH 's3://{bucket}/lake/', DATA_INLINING_ROW_LIMIT 0"
        database.execute(f"ATTACH 'ducklake:{shared}/catalogue.db' AS lake ({settings})")
        return database.execute(statement).fetchall()


def set_up(bucket):
    run(bucket, "CREATE TABLE lake.t (value BIGINT)")


def add(bucket, value):
    run(bucket, f"INSERT INTO lake.t VALUES ({value})")


def read(bucket):
    return [value for (value,) in run(bucket, "FROM lake.t")]


def compact(bucket):
    run(
        bucket,
        "CALL ducklake_merge_adjacent_files('lake');"
        "CALL ducklake_expire_snapshots('lake', older_than => now());"
        "CALL ducklake_cleanup_old_files('lake', cleanup_all => true)",
    )


maintenance = [compact]
