# /// script
# dependencies = ["arcticdb==6.28.2"]
# ///
"""ArcticDB: clients may write different symbols at once, and the shared list of symbols has each that was written."""

import os

import numpy as np
from arcticdb import Arctic


def connect(bucket):
    host, port = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://").split(":")
    return Arctic(f"s3://{host}:{bucket}?port={port}&aws_auth=true")


def set_up(bucket):
    connect(bucket).create_library("library").list_symbols()  # the first listing builds the list of symbols


def add(bucket, value):  # concurrent writes to one symbol are not supported, so each value gets its own
    connect(bucket)["library"].write(f"symbol-{value}", np.array([value]))


def read(bucket):
    library = connect(bucket)["library"]
    return [library.read(symbol).data[0] for symbol in library.list_symbols() if library.has_symbol(symbol)]
