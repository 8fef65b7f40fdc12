"""Versions over S3: kept, named, deleted by markers, listed, and as consistent as any write."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.exceptions import ClientError

from integration.support.cluster import Nodes
from integration.support.s3_fixtures import LARGE, bucket, everywhere, nodes, s3  # noqa: F401

pytestmark = pytest.mark.gate


def versioning(s3: Any, bucket: str, status: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


@pytest.fixture
def versioned(s3: Any, bucket: str) -> str:
    versioning(s3, bucket, "Enabled")
    return bucket


def put(s3: Any, bucket: str, key: str, body: bytes, **more: Any) -> str:
    return str(s3.put_object(Bucket=bucket, Key=key, Body=body, **more)["VersionId"])


def body_of(s3: Any, bucket: str, key: str, version: str | None = None) -> bytes:
    more = {} if version is None else {"VersionId": version}
    return bytes(s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read())


def refusal(call: Any, **arguments: Any) -> ClientError:
    with pytest.raises(ClientError) as raised:
        call(**arguments)
    return raised.value


def code_of(error: ClientError) -> str:
    return str(error.response["Error"]["Code"])


def listed(s3: Any, bucket: str, **more: Any) -> list[tuple[str, str, bool, bool]]:
    """Return (key, version id, is latest, is delete marker) for the listed versions, and then the delete markers."""
    response = s3.list_object_versions(Bucket=bucket, **more)
    both = [(entry, False) for entry in response.get("Versions", ())]
    both += [(entry, True) for entry in response.get("DeleteMarkers", ())]
    return [(entry["Key"], entry["VersionId"], entry["IsLatest"], marker) for entry, marker in both]


def test_a_delete_adds_a_marker_and_keeps_older_versions(s3: Any, versioned: str) -> None:
    first = put(s3, versioned, "k", b"first")
    deleted = s3.delete_object(Bucket=versioned, Key="k")
    assert deleted["DeleteMarker"] is True
    marker = deleted["VersionId"]
    gone = refusal(s3.get_object, Bucket=versioned, Key="k")
    assert code_of(gone) == "NoSuchKey"
    assert gone.response["ResponseMetadata"]["HTTPHeaders"]["x-amz-delete-marker"] == "true"
    assert body_of(s3, versioned, "k", first) == b"first"
    not_an_object = refusal(s3.get_object, Bucket=versioned, Key="k", VersionId=marker)
    assert code_of(not_an_object) == "MethodNotAllowed"
    assert not_an_object.response["ResponseMetadata"]["HTTPHeaders"]["allow"] == "DELETE"
    assert "Contents" not in s3.list_objects_v2(Bucket=versioned)
    assert s3.delete_object(Bucket=versioned, Key="k", VersionId=marker)["DeleteMarker"] is True
    assert body_of(s3, versioned, "k") == b"first"


def test_an_object_from_before_versioning_is_the_null_version(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    assert "VersionId" not in s3.head_object(Bucket=bucket, Key="k")
    versioning(s3, bucket, "Enabled")
    new = put(s3, bucket, "k", b"new")
    assert body_of(s3, bucket, "k", "null") == b"old"
    versioning(s3, bucket, "Suspended")
    assert put(s3, bucket, "k", b"newest") == "null"
    assert body_of(s3, bucket, "k") == body_of(s3, bucket, "k", "null") == b"newest"
    assert body_of(s3, bucket, "k", new) == b"new"
    deleted = s3.delete_object(Bucket=bucket, Key="k")
    assert (deleted["DeleteMarker"], deleted["VersionId"]) == (True, "null")
    assert sorted(listed(s3, bucket)) == sorted([("k", new, False, False), ("k", "null", True, True)])


@pytest.mark.deep
def test_large_versions_copies_and_uploads_keep_their_bytes(s3: Any, versioned: str) -> None:
    first = put(s3, versioned, "k", LARGE)
    second = put(s3, versioned, "k", b"small")
    copied = s3.copy_object(
        Bucket=versioned, Key="copy", CopySource={"Bucket": versioned, "Key": "k", "VersionId": first}
    )
    assert copied["CopySourceVersionId"] == first
    assert body_of(s3, versioned, "copy", copied["VersionId"]) == LARGE
    restored = s3.copy_object(
        Bucket=versioned, Key="k", CopySource={"Bucket": versioned, "Key": "k", "VersionId": first}
    )["VersionId"]
    assert body_of(s3, versioned, "k") == LARGE
    upload = s3.create_multipart_upload(Bucket=versioned, Key="k")["UploadId"]
    part = s3.upload_part(Bucket=versioned, Key="k", UploadId=upload, PartNumber=1, Body=b"part")
    completed = s3.complete_multipart_upload(
        Bucket=versioned,
        Key="k",
        UploadId=upload,
        MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]},
    )["VersionId"]
    assert [version for _, version, _, _ in listed(s3, versioned, Prefix="k")] == [completed, restored, second, first]
    assert body_of(s3, versioned, "k") == b"part"
    assert body_of(s3, versioned, "k", second) == b"small"


@pytest.mark.deep
def test_exactly_one_concurrent_create_wins_in_a_versioned_bucket(nodes: Nodes, versioned: str) -> None:
    clients = everywhere(nodes)

    def create(number: int) -> str | None:
        client = clients[number % len(clients)]
        try:
            return put(client, versioned, "raced", b"%d" % number, IfNoneMatch="*")
        except ClientError as error:
            assert code_of(error) == "PreconditionFailed"
            return None

    with ThreadPoolExecutor(8) as pool:
        made = [version for version in pool.map(create, range(24)) if version is not None]
    assert len(made) == 1
    assert [version for _, version, _, _ in listed(clients[0], versioned)] == made


@pytest.mark.deep
def test_writes_through_all_nodes_at_once_each_keep_their_version(nodes: Nodes, versioned: str) -> None:
    """A write with an unknown outcome is retried by its client, and still makes only one version.

    There are 16 writes, because a path remembers no more: a retry after 16 other writes has an unknown outcome.
    """
    clients = [nodes.client(node, retries={"total_max_attempts": 5}) for node in nodes.names]
    with ThreadPoolExecutor(8) as pool:
        ids = list(pool.map(lambda n: put(clients[n % len(clients)], versioned, "k", b"%d" % n), range(16)))
    for number, version in enumerate(ids):
        assert body_of(clients[number % len(clients)], versioned, "k", version) == b"%d" % number
    assert {version for _, version, _, _ in listed(clients[0], versioned)} == set(ids)


def test_many_versions_are_deleted_at_once(s3: Any, versioned: str) -> None:
    ids = [put(s3, versioned, "k", b"x") for _ in range(3)]
    objects = [{"Key": "k", "VersionId": ids[0]}, {"Key": "k", "VersionId": ids[2]}, {"Key": "other"}]
    deleted = s3.delete_objects(Bucket=versioned, Delete={"Objects": objects})["Deleted"]
    assert [(entry["Key"], entry.get("VersionId"), entry.get("DeleteMarker", False)) for entry in deleted] == [
        ("k", ids[0], False),
        ("k", ids[2], False),
        ("other", None, True),
    ]
    assert [version for key, version, _, _ in listed(s3, versioned) if key == "k"] == [ids[1]]


@pytest.mark.deep
def test_amendments_at_once_through_all_nodes_lose_no_write(nodes: Nodes, versioned: str) -> None:
    clients = everywhere(nodes)
    first = put(clients[0], versioned, "k", b"first")

    def do(number: int) -> str | None:
        client = clients[number % len(clients)]
        if number % 2:
            return put(client, versioned, "k", b"%d" % number)
        tags = {"TagSet": [{"Key": "by", "Value": str(number)}]}
        client.put_object_tagging(Bucket=versioned, Key="k", VersionId=first, Tagging=tags)
        return None

    with ThreadPoolExecutor(4) as pool:
        made = {version for version in pool.map(do, range(12)) if version is not None}
    assert {version for _, version, _, _ in listed(clients[0], versioned)} == {first, *made}
    assert len(clients[0].get_object_tagging(Bucket=versioned, Key="k", VersionId=first)["TagSet"]) == 1


@pytest.mark.deep
def test_tags_and_acl_changed_at_once_are_both_changed(nodes: Nodes, bucket: str) -> None:
    clients = everywhere(nodes)
    clients[0].delete_public_access_block(Bucket=bucket)
    with ThreadPoolExecutor(2) as pool:
        for number in range(12):
            one, other = clients[number % len(clients)], clients[-1]
            key = f"k{number}"
            one.put_object(Bucket=bucket, Key=key, Body=b"x")
            tags = {"TagSet": [{"Key": "a", "Value": "1"}]}
            both = (
                pool.submit(one.put_object_tagging, Bucket=bucket, Key=key, Tagging=tags),
                pool.submit(other.put_object_acl, Bucket=bucket, Key=key, ACL="public-read"),
            )
            for each in both:
                each.result()
            assert one.get_object_tagging(Bucket=bucket, Key=key)["TagSet"] == tags["TagSet"]
            assert len(other.get_object_acl(Bucket=bucket, Key=key)["Grants"]) == 2


@pytest.mark.deep
@pytest.mark.parametrize("version", ["", "abc", "-1", "01", "9" * 40, "1.5"])
def test_a_version_id_that_nobody_gave_out_is_refused_clearly(s3: Any, versioned: str, version: str) -> None:
    put(s3, versioned, "k", b"x")
    error = refusal(s3.get_object, Bucket=versioned, Key="k", VersionId=version)
    assert (code_of(error), error.response["ResponseMetadata"]["HTTPStatusCode"]) == ("InvalidArgument", 400)


@pytest.mark.deep
def test_versions_that_have_left_the_head_are_read_tagged_listed_and_deleted(nodes: Nodes, bucket: str) -> None:
    s3, other = everywhere(nodes)[0], everywhere(nodes)[-1]
    s3.put_object(Bucket=bucket, Key="k", Body=b"before versioning")
    versioning(s3, bucket, "Enabled")
    bodies = {"null": b"before versioning"}
    for number in range(30):
        bodies[put(s3, bucket, "k", b"%d" % number)] = b"%d" % number
    tags, tagged = [{"Key": "a", "Value": "b"}], list(bodies)[2]
    other.put_object_tagging(Bucket=bucket, Key="k", VersionId=tagged, Tagging={"TagSet": tags})
    assert s3.get_object_tagging(Bucket=bucket, Key="k", VersionId=tagged)["TagSet"] == tags
    assert {version: body_of(other, bucket, "k", version) for version in bodies} == bodies
    while bodies:
        pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 13})
        assert list(pages.search("Versions[].VersionId")) == list(bodies)[::-1]
        assert body_of(s3, bucket, "k") == list(bodies.values())[-1]
        gone = list(bodies)[-1 if len(bodies) % 2 else len(bodies) // 2]
        other.delete_object(Bucket=bucket, Key="k", VersionId=gone)
        del bodies[gone]
    s3.delete_bucket(Bucket=bucket)
