# /// script
# dependencies = ["zarr==2.17.1", "numcodecs<0.16", "numpy<2", "s3fs==2024.3.1"]
# ///
"""Zarr 2 on s3fs: each value has a chunk of its own, so writers never conflict."""

import zarr


def set_up(bucket):
    zarr.open_array(f"s3://{bucket}/array", mode="w", shape=16, chunks=1, dtype="i8", fill_value=0)


def add(bucket, value):
    zarr.open_array(f"s3://{bucket}/array", mode="r+")[value - 1] = value


def read(bucket):
    return [int(value) for value in zarr.open_array(f"s3://{bucket}/array", mode="r")[:] if value]
