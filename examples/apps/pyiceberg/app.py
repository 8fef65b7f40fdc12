# /// script
# dependencies = ["pyiceberg[sql-sqlite]==0.12.0", "pyarrow==27.0.0"]
# ///
"""PyIceberg: an append and a delete are transactions. The catalogue is an SQLite file that the clients share."""

import os

import pyarrow as pa
import pyiceberg.io.pyarrow  # noqa: F401 # imported once here, and not by every client
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import CommitFailedException

definite_errors = [CommitFailedException]


def catalogue(bucket):
    s3 = {"s3.endpoint": os.environ["AWS_ENDPOINT_URL"], "s3.region": os.environ["AWS_REGION"]}
    return SqlCatalog(
        "lake", uri=f"sqlite:///{os.environ['SHARED_DIR']}/catalogue.db", warehouse=f"s3://{bucket}", **s3
    )


def set_up(bucket):
    catalogue(bucket).create_namespace_if_not_exists("lake")
    catalogue(bucket).create_table("lake.table", pa.schema({"value": pa.int64()}))


def add(bucket, value):
    catalogue(bucket).load_table("lake.table").append(pa.table({"value": [value]}))


def remove(bucket, value):
    catalogue(bucket).load_table("lake.table").delete(f"value = {value}")


def read(bucket):
    return catalogue(bucket).load_table("lake.table").scan().to_arrow()["value"].to_pylist()
