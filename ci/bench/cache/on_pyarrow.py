"""A script that times PyArrow's read of one column of a Parquet file at an S3 endpoint, and prints JSON.

Run it as `on_pyarrow.py HOST KEY_ID SECRET REGION PATH COLUMN`. It prints the seconds and the MD5 of the values. The
query has its own process because nothing else can stop it.
"""

import hashlib
import json
import sys
import time

import pyarrow.dataset  # or `read_table` would import it while it is timed
import pyarrow.fs
import pyarrow.parquet


def md5_of(column: pyarrow.ChunkedArray) -> str:
    """Return the MD5 of the values of a column of numbers."""
    return hashlib.md5(column.combine_chunks().buffers()[1]).hexdigest()


def main(host: str, key_id: str, secret: str, region: str, path: str, column: str) -> None:
    endpoint = f"http://{host}"
    files = pyarrow.fs.S3FileSystem(access_key=key_id, secret_key=secret, region=region, endpoint_override=endpoint)
    began_s = time.monotonic()
    found = pyarrow.parquet.read_table(path, filesystem=files, columns=[column])
    print(json.dumps([time.monotonic() - began_s, md5_of(found[column])]))


if __name__ == "__main__":
    main(*sys.argv[1:])
