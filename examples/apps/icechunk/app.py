# /// script
# dependencies = ["icechunk==1.1.21", "zarr==3.1.5"]
# ///
"""Icechunk: commits are serializable, and a ConflictError means that another commit came first."""

import importlib
import os

import zarr

icechunk = importlib.import_module("icechunk")  # in each client, because version 2 does not survive a fork
definite_errors = [icechunk.ConflictError]


def storage(bucket):
    endpoint = {"endpoint_url": os.environ["AWS_ENDPOINT_URL"], "allow_http": True, "force_path_style": True}
    return icechunk.s3_storage(bucket=bucket, prefix="repository", from_env=True, **endpoint)


def set_up(bucket):
    session = icechunk.Repository.create(storage(bucket)).writable_session("main")
    zarr.create_array(session.store, shape=(0,), chunks=(1,), dtype="int64")
    session.commit("create the array")


def add(bucket, value):
    session = icechunk.Repository.open(storage(bucket)).writable_session("main")
    zarr.open_array(session.store).append([value])
    session.commit(f"add {value}")


def read(bucket):
    return zarr.open_array(icechunk.Repository.open(storage(bucket)).readonly_session("main").store, mode="r")[:]
