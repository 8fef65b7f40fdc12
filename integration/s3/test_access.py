"""Access over S3 without policies: real nodes, boto3, two access keys and an anonymous client."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

from typing import Any

import pytest

from integration.support.cluster import Nodes
from integration.support.s3_fixtures import bucket, everywhere, nodes, outcome, policy_of, refused, s3, who  # noqa: F401

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_a_new_bucket_is_accessible_only_to_its_owner(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    for outsider in (who(nodes, "other"), who(nodes, "nobody")):
        for operation, arguments in (
            ("get_object", {"Key": "k"}),
            ("get_object", {"Key": "missing"}),
            ("put_object", {"Key": "new", "Body": b"y"}),
            ("delete_object", {"Key": "k"}),
            ("delete_objects", {"Delete": {"Objects": [{"Key": "k"}]}}),
            ("list_objects_v2", {}),
            ("create_multipart_upload", {"Key": "k"}),
            ("get_bucket_acl", {}),
            ("put_bucket_acl", {"ACL": "public-read"}),
            ("put_bucket_versioning", {"VersioningConfiguration": {"Status": "Enabled"}}),
            ("delete_bucket", {}),
        ):
            assert outcome(getattr(outsider, operation), Bucket=bucket, **arguments) == "AccessDenied", operation
        with refused("NoSuchBucket", 404):
            outsider.list_objects_v2(Bucket="never-made")
    assert bucket not in [found["Name"] for found in who(nodes, "other").list_buckets()["Buckets"]]
    with refused("AccessDenied", 403):
        who(nodes, "nobody").list_buckets()
    with refused("AccessDenied", 403):
        who(nodes, "nobody").create_bucket(Bucket="made-by-nobody")
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


@pytest.mark.deep
def test_list_buckets_pages_show_only_the_callers_buckets(nodes: Nodes, bucket: str) -> None:
    names = [f"{bucket}-{number}" for number in range(9)]
    owners = [("owner", "other", "other")[number % 3] for number in range(9)]
    for name, owner in zip(names, owners, strict=True):
        who(nodes, owner).create_bucket(Bucket=name)
    for somebody, size in (("owner", 2), ("other", 2), ("other", 3), ("other", 100)):
        pages = who(nodes, somebody).get_paginator("list_buckets")
        pages = list(pages.paginate(Prefix=f"{bucket}-", PaginationConfig={"PageSize": size}))
        own = [name for name, owner in zip(names, owners, strict=True) if owner == somebody]
        assert [found["Name"] for page in pages for found in page["Buckets"]] == own
        assert len(pages) == -(-len(own) // size)


@pytest.mark.deep
def test_a_public_read_acl_allows_anonymous_reads_and_nothing_else(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="public", Body=b"seen", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="private", Body=b"x")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="uploaded", ACL="public-read")["UploadId"]
    part = s3.upload_part(Bucket=bucket, Key="uploaded", UploadId=upload, PartNumber=1, Body=b"part")["ETag"]
    s3.complete_multipart_upload(
        Bucket=bucket, Key="uploaded", UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]}
    )
    for node in nodes.names:
        assert nodes.ask(node, "GET", f"/{bucket}/public").body == b"seen"
        assert nodes.ask(node, "GET", f"/{bucket}/uploaded").body == b"part"
        assert nodes.ask(node, "HEAD", f"/{bucket}/public").status == 200
        assert nodes.ask(node, "GET", f"/{bucket}/public?response-content-type=text/html").status == 400
        for method, key in (
            ("PUT", "public"),
            ("DELETE", "public"),
            ("GET", "private"),
            ("GET", "missing"),
            ("GET", ""),
        ):
            assert nodes.ask(node, method, f"/{bucket}/{key}", b"" if method == "PUT" else None).status == 403
    who(nodes, "other").create_bucket(Bucket=f"{bucket}-others")
    copied = {"Bucket": f"{bucket}-others", "Key": "copy"}
    who(nodes, "other").copy_object(**copied, CopySource={"Bucket": bucket, "Key": "public"})
    assert who(nodes, "other").get_object(**copied)["Body"].read() == b"seen"
    with refused("AccessDenied", 403):
        who(nodes, "other").copy_object(**copied, CopySource={"Bucket": bucket, "Key": "private"})
    with refused("AccessDenied", 403):
        who(nodes, "nobody").get_object(**copied)
    other = who(nodes, "other")
    upload = other.create_multipart_upload(**copied)["UploadId"]
    for key, expected in (("public", "ok"), ("private", "AccessDenied"), ("missing", "AccessDenied")):
        source = {"Bucket": bucket, "Key": key}
        arguments = {**copied, "UploadId": upload, "PartNumber": 1, "CopySource": source}
        assert outcome(other.upload_part_copy, **arguments) == expected
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    for name in ("other", "nobody"):
        outsider = who(nodes, name)
        keys = [item["Key"] for item in outsider.list_objects_v2(Bucket=bucket)["Contents"]]
        assert keys == ["private", "public", "uploaded"]
        assert outcome(outsider.get_object, Bucket=bucket, Key="private") == "AccessDenied"
        assert outcome(outsider.get_object, Bucket=bucket, Key="missing") == "NoSuchKey"
        assert outcome(outsider.put_object, Bucket=bucket, Key="new", Body=b"") == "AccessDenied"
    s3.put_object(Bucket=bucket, Key="public", Body=b"no longer")
    assert nodes.ask("n1", "GET", f"/{bucket}/public").status == 403


def test_each_version_is_as_public_as_its_own_acl_says(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    public, private, last = (
        s3.put_object(Bucket=bucket, Key="k", Body=acl.encode(), ACL=acl)["VersionId"]
        for acl in ("public-read", "private", "public-read")
    )

    def read(version: str = "") -> int:
        return nodes.ask(nodes.names[-1], "GET", f"/{bucket}/k" + (f"?versionId={version}" if version else "")).status

    assert [read(), read(public), read(private), read(last), read("99")] == [200, 200, 403, 200, 403]
    marker = s3.delete_object(Bucket=bucket, Key="k")["VersionId"]
    assert [read(), read(public), read(private), read(marker)] == [403, 200, 403, 403]
    s3.put_object_acl(Bucket=bucket, Key="k", VersionId=public, ACL="private")
    assert [read(public), read(last)] == [403, 200]
    assert nodes.ask("n1", "DELETE", f"/{bucket}/k?versionId={public}").status == 403


@pytest.mark.deep
def test_reading_or_copying_tags_needs_its_own_permission(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="a=b")
    s3.put_object(Bucket=bucket, Key="untagged", Body=b"x")
    allow = {"Effect": "Allow", "Principal": {"AWS": "AKIABOB"}, "Action": "s3:GetObject", "Resource": "/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [allow]))
    other = who(nodes, "other")
    copies = {"Bucket": f"{bucket}-others", "Key": "copy"}
    other.create_bucket(Bucket=copies["Bucket"])
    assert "TagCount" not in other.get_object(Bucket=bucket, Key="k")
    assert s3.get_object(Bucket=bucket, Key="k")["TagCount"] == 1
    assert outcome(other.get_object_tagging, Bucket=bucket, Key="k") == "AccessDenied"
    assert outcome(other.copy_object, **copies, CopySource=f"{bucket}/k") == "AccessDenied"
    assert outcome(other.copy_object, **copies, CopySource=f"{bucket}/k", TaggingDirective="REPLACE") == "ok"
    arguments = {"TaggingDirective": "REPLACE", "Tagging": "c=d"}
    assert outcome(other.copy_object, **copies, CopySource=f"{bucket}/k", **arguments) == "ok"
    assert outcome(other.copy_object, **copies, CopySource=f"{bucket}/untagged") == "ok"
    s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [allow, allow | {"Action": "s3:GetObjectTagging"}]))
    assert outcome(other.copy_object, **copies, CopySource=f"{bucket}/k") == "ok"
    assert other.get_object_tagging(**copies)["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert outcome(other.put_object_tagging, Bucket=bucket, Key="k", Tagging={"TagSet": []}) == "AccessDenied"


@pytest.mark.deep
def test_object_and_bucket_acls_are_reported_and_enforced(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="public", Body=b"", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="private", Body=b"", ACL="bucket-owner-full-control")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "public"})
    s3.copy_object(Bucket=bucket, Key="public-copy", CopySource={"Bucket": bucket, "Key": "private"}, ACL="public-read")
    for key, grants in (("public", 2), ("private", 1), ("copy", 1), ("public-copy", 2)):
        access = s3.get_object_acl(Bucket=bucket, Key=key)
        assert len(access["Grants"]) == grants and access["Grants"][0]["Grantee"]["ID"] == access["Owner"]["ID"]
        assert access["Grants"][1:] == [
            {
                "Grantee": {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"},
                "Permission": "READ",
            }
        ] * (grants - 1)
    for client in everywhere(nodes):
        for acl, status in (("public-read", 200), ("private", 403)):
            client.put_object_acl(Bucket=bucket, Key="private", ACL=acl)
            assert [nodes.ask(node, "GET", f"/{bucket}/private").status for node in nodes.names] == [status] * len(
                nodes.names
            )
    assert "x-amz-acl" not in s3.head_object(Bucket=bucket, Key="public")["ResponseMetadata"]["HTTPHeaders"]
    for client in everywhere(nodes):
        client.put_bucket_acl(Bucket=bucket, ACL="public-read")
        assert len(s3.get_bucket_acl(Bucket=bucket)["Grants"]) == 2
        access = s3.get_bucket_acl(Bucket=bucket)
        s3.put_bucket_acl(Bucket=bucket, AccessControlPolicy={"Owner": access["Owner"], "Grants": access["Grants"][:1]})
        assert len(client.get_bucket_acl(Bucket=bucket)["Grants"]) == 1
    with refused("InvalidBucketAclWithBlockPublicAccessError", 400):
        s3.create_bucket(Bucket=f"{bucket}-open", ACL="public-read")
