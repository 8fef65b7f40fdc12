# /// script
# dependencies = ["tensorstore==0.1.87"]
# ///
"""TensorStore's OCDBT, the B-tree of Orbax's checkpoints: concurrent writers commit through a conditional write."""

import os

import tensorstore


def database(bucket):
    endpoint = {"endpoint": os.environ["AWS_ENDPOINT_URL"], "aws_region": os.environ["AWS_REGION"]}
    base = {"driver": "s3", "bucket": bucket, "path": "tree/", "use_conditional_write": True, **endpoint}
    return tensorstore.KvStore.open({"driver": "ocdbt", "base": base}).result()


def add(bucket, value):
    database(bucket).write(str(value), "present").result()


def read(bucket):
    return [int(key) for key in database(bucket).list().result()]
