"""A correct application that notices if its objects are not the very ones that it wrote.

It needs HTTPS and versioning. Its catalogue is in the shared directory, and has everything that S3 said about each
object: the ETag of an upload in parts, the version id, the time of the write, and the tags.
"""

import json
import os
from pathlib import Path

import boto3

https = versioning = True
s3 = boto3.client("s3")
catalogue = Path(os.environ["SHARED_DIR"])


def facts(where):
    head = s3.head_object(**where)
    return [head["ETag"], head["LastModified"].isoformat(), s3.get_object_tagging(**where)["TagSet"]]


def add(bucket, value):
    assert s3.meta.endpoint_url.startswith("https:")
    where = {"Bucket": bucket, "Key": "value"}
    upload = {**where, "UploadId": s3.create_multipart_upload(**where, Tagging="keep=yes")["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=str(value))["ETag"]}
    where["VersionId"] = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})["VersionId"]
    s3.delete_object(Bucket=bucket, Key="value")  # only hides the version
    (catalogue / f"{value}.tmp").write_text(json.dumps([where, facts(where)]))
    (catalogue / f"{value}.tmp").rename(catalogue / f"{value}.json")


def read(bucket):
    entries = [json.loads(file.read_text()) for file in catalogue.glob("*.json")]
    return [int(s3.get_object(**where)["Body"].read()) for where, seen in entries if facts(where) == seen and seen[2]]
