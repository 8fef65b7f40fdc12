"""Test jobs for Polars, which has a built-in S3 client."""

from typing import Any

import polars as pl
from job import KEY_ID, SECRET, respond

DAYS = 5


def options(url: str) -> dict[str, str]:
    return {
        "aws_endpoint_url": url,
        "aws_access_key_id": KEY_ID,
        "aws_secret_access_key": SECRET,
        "aws_region": "us-east-1",
        "aws_allow_http": "true",
    }


def frame(rows: int) -> pl.DataFrame:
    """Return a reproducible data frame with 16 bytes in each row: a number and its incompressible hash."""
    numbers = pl.int_range(rows, eager=True).alias("number")
    return pl.DataFrame([numbers, numbers.hash(seed=1).alias("hash")])


def write(url: str, bucket: str, rows: int) -> None:
    """Write `frame(rows)` as one Parquet object, in 64 row groups whose statistics let a reader skip groups."""
    frame(rows).write_parquet(
        f"s3://{bucket}/one.parquet",
        row_group_size=-(-rows // 64),
        compression="uncompressed",
        storage_options=options(url),
    )


def read(url: str, bucket: str, rows: int) -> bool:
    """Return whether the Parquet object that `write` stored reads back as `frame(rows)`."""
    return pl.read_parquet(f"s3://{bucket}/one.parquet", storage_options=options(url)).equals(frame(rows))


def some(urls: list[str], bucket: str, rows: int, low: int, high: int) -> list[bool]:
    """Return, for each URL, whether a lazy scan for the rows numbered `low` to `high` gives the expected values."""
    expected = frame(rows).filter(pl.col("number").is_between(low, high)).select("hash")
    lazy = [pl.scan_parquet(f"s3://{bucket}/one.parquet", storage_options=options(url)) for url in urls]
    return [
        one.filter(pl.col("number").is_between(low, high)).select("hash").collect().equals(expected) for one in lazy
    ]


def partitions(url: str, bucket: str, rows: int) -> dict[str, Any]:
    """Write a frame as partitioned Parquet, NDJSON and CSV, and return whether each reads back correctly.

    The Parquet files are read both whole, through a glob pattern, and with a filter on the partition column `day`.
    """
    there = options(url)
    written = frame(rows).with_columns((pl.col("number") % DAYS).cast(pl.String).add("/+ ö").alias("day"))
    written.write_parquet(f"s3://{bucket}/set/", partition_by="day", storage_options=there)
    lazy = pl.scan_parquet(f"s3://{bucket}/set/**/*.parquet", hive_partitioning=True, storage_options=there)
    written.lazy().sink_ndjson(f"s3://{bucket}/lines.ndjson", storage_options=there)
    written.lazy().sink_csv(f"s3://{bucket}/lines.csv", storage_options=there)
    by_day = lazy.filter(pl.col("day") == "3/+ ö").select(pl.col("number").sort()).collect()["number"].to_list()
    csv = pl.scan_csv(f"s3://{bucket}/lines.csv", storage_options=there).collect()
    return {
        "whole": lazy.sort("number").select(written.columns).collect().equals(written),
        "by_day": by_day == list(range(3, rows, DAYS)),
        "ndjson": pl.scan_ndjson(f"s3://{bucket}/lines.ndjson", storage_options=there).collect().equals(written),
        "csv": csv.select("number", "day").equals(written.select("number", "day")),
    }


if __name__ == "__main__":
    respond(globals())
