"""GetObjectAttributes, through boto3."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

from typing import Any

import pytest

from integration.support.cluster import Nodes
from integration.support.s3_fixtures import bucket, nodes, refused, s3  # noqa: F401

ALL = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]
PART = 5 * 1024 * 1024


def attributes(s3: Any, bucket: str, key: str, names: list[str], **more: Any) -> dict[str, Any]:
    response = s3.get_object_attributes(Bucket=bucket, Key=key, ObjectAttributes=names, **more)
    assert response.pop("LastModified") == s3.head_object(Bucket=bucket, Key=key)["LastModified"]
    del response["ResponseMetadata"]
    return dict(response)


@pytest.mark.deep
def test_parts_are_listed_in_pages(s3: Any, bucket: str) -> None:
    named = {"Bucket": bucket, "Key": "in parts"}
    named["UploadId"] = s3.create_multipart_upload(**named, ChecksumAlgorithm="SHA256")["UploadId"]
    sizes = [PART, PART + 1, 7]
    parts = []
    for number, size_bytes in enumerate(sizes, 1):
        sent = s3.upload_part(**named, PartNumber=number, Body=bytes(size_bytes), ChecksumAlgorithm="SHA256")
        parts.append({"PartNumber": number, "ETag": sent["ETag"], "ChecksumSHA256": sent["ChecksumSHA256"]})
    done = s3.complete_multipart_upload(**named, MultipartUpload={"Parts": parts})
    found = attributes(s3, bucket, "in parts", ALL)
    assert found["ETag"] == done["ETag"].strip('"') and found["ObjectSize"] == sum(sizes)
    assert found["Checksum"] == {
        "ChecksumSHA256": done["ChecksumSHA256"].removesuffix("-3"),
        "ChecksumType": "COMPOSITE",
    }
    assert [part["Size"] for part in found["ObjectParts"]["Parts"]] == sizes
    first = attributes(s3, bucket, "in parts", ["ObjectParts"], MaxParts=2)["ObjectParts"]
    assert (first["TotalPartsCount"], first["IsTruncated"], first["NextPartNumberMarker"]) == (3, True, 2)
    assert [part["PartNumber"] for part in first["Parts"]] == [1, 2]
    rest = attributes(s3, bucket, "in parts", ["ObjectParts"], MaxParts=2, PartNumberMarker=2)["ObjectParts"]
    assert (rest["TotalPartsCount"], rest["IsTruncated"], rest["PartNumberMarker"]) == (3, False, 2)
    assert rest["Parts"] == [{"PartNumber": 3, "Size": 7, "ChecksumSHA256": parts[2]["ChecksumSHA256"]}]
    assert "NextPartNumberMarker" not in rest
    beyond = attributes(s3, bucket, "in parts", ["ObjectParts"], PartNumberMarker=9)["ObjectParts"]
    assert not beyond["IsTruncated"] and "Parts" not in beyond


def test_invalid_requests_are_refused(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"body")
    with refused("NoSuchKey", 404):
        s3.get_object_attributes(Bucket=bucket, Key="none", ObjectAttributes=ALL)
    with refused("InvalidArgument", 400):
        s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ETag", "Colour"])
    with refused("InvalidRequest", 400):
        s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=[])
    with refused("AccessDenied", 403):
        nodes.client(key="AKIABOB").get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=ALL)
    with refused("InvalidArgument", 400):
        s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=ALL, PartNumberMarker=-1)
