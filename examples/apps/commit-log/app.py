"""A commit log whose requests are also checked against its own specification, CommitLog.tla.

With `--set bug=stale-parent`, a writer that loses a race commits with its old parent. Every value is still read exactly
once, so only the specification notices.
"""

import json

import boto3
from botocore.exceptions import ClientError

manifest = "manifest.toml"
options = {"bug": ""}


def add(bucket, value):
    s3 = boto3.client("s3")
    values = first_seen = read(bucket)
    while value not in values:  # a 412 may be the answer to a retry of our own commit
        base = first_seen if options["bug"] == "stale-parent" else values
        commit = json.dumps({"value": value, "parent": base[-1] if base else 0})
        try:
            s3.put_object(Bucket=bucket, Key=f"log/{len(values) + 1}", Body=commit, IfNoneMatch="*")
            return
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (409, 412):
                raise
        values = read(bucket)


def read(bucket):
    s3, values = boto3.client("s3"), []
    try:
        while True:
            values.append(json.load(s3.get_object(Bucket=bucket, Key=f"log/{len(values) + 1}")["Body"])["value"])
    except s3.exceptions.NoSuchKey:
        return values
