"""Describes an application that keeps its state in S3. Check it with: tracegen app toy

This example keeps a list in one object. Replace the bodies of the functions with calls of your application. The
variables AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY lead to the bucket. Leave your retries on.

To run in your application's environment, pass --python, or list its packages here: uv add --script app.py PACKAGE
"""

import json

import boto3

# The functions of the other models: register (write, read), counter (add, read), append (append, read) and
# mutex (acquire, release).
model = "set"

# The errors that promise that a call had no effect, as classes or regular expressions. To see a finding, enable this
# line: if a response is lost, boto3's retry gets that error although the write took effect.
# definite_errors = ["PreconditionFailed"]

s3 = boto3.client("s3")


def set_up(bucket: str) -> None:
    """Create the empty state. This runs at the beginning of every schedule."""
    s3.put_object(Bucket=bucket, Key="values", Body="[]")


def add(bucket: str, value: int) -> None:
    """Store a unique integer. Returning acknowledges the value, and an exception leaves the outcome unknown."""
    old = s3.get_object(Bucket=bucket, Key="values")
    s3.put_object(Bucket=bucket, Key="values", Body=json.dumps([*json.load(old["Body"]), value]), IfMatch=old["ETag"])


def read(bucket: str) -> list[int]:
    """Return all stored integers, including any duplicates."""
    return list(json.load(s3.get_object(Bucket=bucket, Key="values")["Body"]))


# maintenance = [compact]  # functions of the bucket that must not change the state
# views = [read_by_index]  # functions of the bucket that must agree with `read`
# single_writer = True  # if your manual allows only one writer at a time

# If your manual prescribes a procedure after a crash, such as removing a lock, define it as `recover(bucket)`.
