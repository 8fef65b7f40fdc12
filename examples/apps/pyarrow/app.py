# /// script
# dependencies = ["pyarrow==27.0.0"]
# ///
"""Apache Arrow: a Parquet dataset has every file that was written, and none that was deleted."""

import os

import pyarrow as pa
import pyarrow.dataset
import pyarrow.fs


def files():
    return pyarrow.fs.S3FileSystem(endpoint_override=os.environ["AWS_ENDPOINT_URL"], region=os.environ["AWS_REGION"])


def add(bucket, value):
    pyarrow.dataset.write_dataset(
        pa.table({"value": [value]}),
        f"{bucket}/dataset",
        format="parquet",
        filesystem=files(),
        basename_template=f"{value}-{{i}}.parquet",
        existing_data_behavior="overwrite_or_ignore",
    )


def remove(bucket, value):
    files().delete_file(f"{bucket}/dataset/{value}-0.parquet")


def read(bucket):
    return pyarrow.dataset.dataset(f"{bucket}/dataset", filesystem=files()).to_table()["value"].to_pylist()
