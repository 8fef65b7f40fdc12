# /// script
# dependencies = ["pylance==15.0.0", "pyarrow==27.0.0"]
# ///
"""Lance: an append is a transaction. Cleaning up keeps the files of unfinished ones, without `delete_unverified`."""

from datetime import timedelta

import lance
import pyarrow as pa


def set_up(bucket):
    lance.write_dataset(pa.schema({"value": pa.int64()}).empty_table(), f"s3://{bucket}/table")


def add(bucket, value):
    lance.write_dataset(pa.table({"value": [value]}), f"s3://{bucket}/table", mode="append")


def read(bucket):
    return lance.dataset(f"s3://{bucket}/table").to_table()["value"].to_pylist()


def compact(bucket):
    lance.dataset(f"s3://{bucket}/table").optimize.compact_files()


def clean_up(bucket):
    lance.dataset(f"s3://{bucket}/table").cleanup_old_versions(older_than=timedelta(0))


maintenance = [compact, clean_up]
