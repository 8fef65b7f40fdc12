# /// script
# dependencies = ["deltalake==1.7.0", "pyarrow==27.0.0"]
# ///
"""Delta Lake (delta-rs): an append is a transaction, and compaction does not change the table's rows."""

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake


def set_up(bucket):
    DeltaTable.create(f"s3://{bucket}/table", pa.schema({"value": pa.int64()}))


def add(bucket, value):
    write_deltalake(f"s3://{bucket}/table", pa.table({"value": [value]}), mode="append")


def read(bucket):
    return DeltaTable(f"s3://{bucket}/table").to_pyarrow_table()["value"].to_pylist()


def compact(bucket):
    DeltaTable(f"s3://{bucket}/table").optimize.compact()


maintenance = [compact]  # a vacuum without a retention period is documented as unsafe beside other clients
