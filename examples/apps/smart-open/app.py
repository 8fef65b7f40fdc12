# /// script
# dependencies = ["smart_open==10.1.0", "boto3"]
# ///
"""smart_open: a read returns one version of an object. A mixture of two is reported as -1, which nobody has written."""

import boto3
import smart_open

model = "register"
parameters = {"client": boto3.client("s3")}


def write(bucket, value):
    with smart_open.open(f"s3://{bucket}/file", "w", transport_params=parameters) as file:
        file.write(f"{value:07}\n" * 50_000)


def read(bucket):
    with smart_open.open(f"s3://{bucket}/file", transport_params=parameters) as file:
        lines = set(file)
    return int(lines.pop()) if len(lines) == 1 else -1
