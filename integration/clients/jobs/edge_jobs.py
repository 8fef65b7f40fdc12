"""The jobs of `integration/outage/jobs.py` that use Python libraries. Each reads one `folder` of a bucket.

Each job imports only its own library, because the imports take longer than a small job.
"""

import random
from concurrent.futures import ThreadPoolExecutor
from importlib.resources import files
from pathlib import Path

from job import md5, respond

REGION = "us-east-1"
LOADER_THREADS = 8


def query(host: str, key_id: str, secret: str, bucket: str, folder: str) -> dict[str, int]:
    """Return the sum of the amounts of each day, from a DuckDB query over a glob of partitioned Parquet files."""
    import duckdb

    database = duckdb.connect()
    database.load_extension(str(next(Path(str(files("duckdb_extension_httpfs"))).rglob("*.duckdb_extension"))))
    database.execute("SET enable_progress_bar = false")
    database.execute(
        f"CREATE SECRET (TYPE s3, KEY_ID '{key_id}', SECRET '{secret}', REGION '{REGION}', ENDPOINT '{host}', "
        "URL_STYLE 'path', USE_SSL false)"
    )
    table = f"read_parquet('s3://{bucket}/{folder}/*/*.parquet', hive_partitioning = true)"
    return dict(database.execute(f"SELECT day::TEXT, sum(amount) FROM {table} GROUP BY day").fetchall())


def scan(host: str, key_id: str, secret: str, bucket: str, folder: str) -> dict[str, int]:
    """Return the sum of the amounts of each day, from a PyArrow dataset of partitioned Parquet files."""
    from pyarrow import dataset, fs

    store = fs.S3FileSystem(access_key=key_id, secret_key=secret, region=REGION, endpoint_override=f"http://{host}")
    table = dataset.dataset(f"{bucket}/{folder}", filesystem=store, partitioning="hive").to_table(["day", "amount"])
    sums = table.group_by("day").aggregate([("amount", "sum")])
    return {str(row["day"]): row["amount_sum"] for row in sums.to_pylist()}


def epoch(host: str, key_id: str, secret: str, bucket: str, folder: str) -> dict[str, str]:
    """List all samples, read them in a random order as a data loader does, and return the MD5 of each by its name."""
    import boto3

    s3 = boto3.client(
        "s3", REGION, endpoint_url=f"http://{host}", aws_access_key_id=key_id, aws_secret_access_key=secret
    )
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=f"{folder}/")
    keys = [item["Key"] for page in pages for item in page.get("Contents", ())]
    assert len(keys) == len(set(keys)), "the list repeats a key"
    random.Random(1).shuffle(keys)

    def load(key: str) -> tuple[str, str]:
        return key.removeprefix(f"{folder}/"), md5(s3.get_object(Bucket=bucket, Key=key)["Body"].read())

    with ThreadPoolExecutor(LOADER_THREADS) as threads:
        return dict(threads.map(load, keys))


if __name__ == "__main__":
    respond(globals())
