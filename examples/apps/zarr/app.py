# /// script
# requires-python = ">=3.12"
# dependencies = ["zarr==3.5.0", "s3fs==2026.9.0"]
# ///
"""Zarr 3 on s3fs: each value has a chunk of its own, so writers never conflict. A chunk of zeros is deleted."""

import zarr


def set_up(bucket):
    zarr.create_array(f"s3://{bucket}/array", shape=(16,), chunks=(1,), dtype="int64", fill_value=0)


def add(bucket, value):
    zarr.open_array(f"s3://{bucket}/array", mode="r+")[value - 1] = value


def remove(bucket, value):
    zarr.open_array(f"s3://{bucket}/array", mode="r+")[value - 1] = 0


def read(bucket):
    return [int(value) for value in zarr.open_array(f"s3://{bucket}/array", mode="r")[:] if value]
