"""What bucket policies allow: real nodes, boto3, two access keys and an anonymous client."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

from pathlib import Path
from typing import Any

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, running
from integration.support.s3_fixtures import bucket, nodes, outcome, policy_of, refused, s3, who  # noqa: F401

pytestmark = pytest.mark.gate

POLICIES: dict[str, list[dict[str, Any]]] = {
    "none": [],
    "read for all": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "/*"}],
    "list for other": [{"Effect": "Allow", "Principal": {"AWS": "AKIABOB"}, "Action": "s3:ListBucket", "Resource": ""}],
    "all for other": [
        {"Effect": "Allow", "Principal": {"AWS": ["arn:aws:iam:::user/AKIABOB"]}, "Action": "s3:*",
         "Resource": ["", "/*"]}
    ],
    "but not for owner": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "/*"},
        {"Effect": "Deny", "Principal": {"AWS": "AKIAALICE"}, "Action": "s3:*", "Resource": ["", "/*"]},
    ],
    "only from elsewhere": [
        {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "/*",
         "Condition": {"NotIpAddress": {"aws:SourceIp": "203.0.113.0/24"}}}
    ],
    "from here in the clear": [
        {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:DeleteObject"], "Resource": "/th*",
         "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}, "Bool": {"aws:SecureTransport": False}}}
    ],
}  # fmt: skip
"""Statements; their resources are given without the ARN up to the bucket's name."""

OPERATIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "get": ("get_object", {"Key": "there"}),
    "miss": ("get_object", {"Key": "missing"}),
    "list": ("list_objects_v2", {}),
    "put": ("put_object", {"Key": "new", "Body": b"y"}),
    "copy": ("copy_object", {"Key": "new", "CopySource": "{bucket}/there"}),
    "delete": ("delete_object", {"Key": "there-too"}),
    "policy": ("get_bucket_policy", {}),
    "tags": ("put_bucket_tagging", {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}),
}

MAY = """
    none                    owner   get list put copy delete policy tags  miss=NoSuchKey
    none                    other                                         miss=AccessDenied
    none                    nobody                                        miss=AccessDenied
    read for all            owner   get list put copy delete policy tags  miss=NoSuchKey
    read for all            other   get                                   miss=AccessDenied
    read for all            nobody  get                                   miss=AccessDenied
    list for other          other   list                                  miss=NoSuchKey
    list for other          nobody                                        miss=AccessDenied
    all for other           owner   get list put copy delete policy tags  miss=NoSuchKey
    all for other           other   get list put copy delete policy tags  miss=NoSuchKey
    all for other           nobody                                        miss=AccessDenied
    but not for owner       owner   policy                                miss=AccessDenied
    but not for owner       other   get                                   miss=AccessDenied
    but not for owner       nobody  get                                   miss=AccessDenied
    only from elsewhere     owner   list put delete policy tags           miss=AccessDenied
    only from elsewhere     nobody                                        miss=AccessDenied
    from here in the clear  other   get delete                            miss=AccessDenied
    from here in the clear  nobody  get delete                            miss=AccessDenied
"""
"""A policy, a caller, the operations that it may use, and the response for a missing key."""


@pytest.mark.deep
@pytest.mark.parametrize("name", POLICIES)
def test_a_policy_says_who_may_do_what(nodes: Nodes, s3: Any, bucket: str, name: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    for key in ("there", "there-too"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    document = policy_of(bucket, POLICIES[name]) if POLICIES[name] else ""
    if document:
        s3.put_bucket_policy(Bucket=bucket, Policy=document)
    for row in (line for line in MAY.splitlines() if line.split("  ")[2:3] == [name]):
        somebody, *words = row.split(name)[1].split()
        client = who(nodes, somebody)
        for operation, (method, arguments) in OPERATIONS.items():
            arguments = {n: v.format(bucket=bucket) if isinstance(v, str) else v for n, v in arguments.items()}
            allowed = "NoSuchBucketPolicy" if operation == "policy" and not document else "ok"
            expected = allowed if operation in words else "AccessDenied"
            if operation == "miss":
                expected = words[-1].partition("=")[2]
            assert outcome(getattr(client, method), Bucket=bucket, **arguments) == expected, (row, operation)


def test_each_of_many_keys_needs_permission(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    for key in ("there", "there-too", "other"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, POLICIES["from here in the clear"]))
    objects = {"Objects": [{"Key": key} for key in ("there", "other", "there-too", "missing")]}
    done = who(nodes, "nobody").delete_objects(Bucket=bucket, Delete=objects)
    assert sorted(item["Key"] for item in done["Deleted"]) == ["there", "there-too"]
    assert sorted((item["Key"], item["Code"]) for item in done["Errors"]) == [
        ("missing", "AccessDenied"),
        ("other", "AccessDenied"),
    ]
    assert [item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["other"]


@pytest.mark.deep
def test_conditions_see_who_sends_a_request_and_how(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    other = nodes.client(key="AKIABOB", signature_version="s3v4")
    url = other.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"}).split("/", 3)[3]

    def ways() -> list[int]:
        """Return the statuses of four reads: signed, presigned, anonymous with a Referer, and anonymous without."""
        signed = 200 if outcome(other.get_object, Bucket=bucket, Key="k") == "ok" else 403
        page = {"Referer": "https://example.org/page"}
        by_url = nodes.ask("n1", "GET", f"/{url}").status
        return [
            signed,
            by_url,
            *(nodes.ask("n1", "GET", f"/{bucket}/k", None, headers).status for headers in (page, {})),
        ]

    for condition, allowed in (
        ({"StringEquals": {"aws:username": "AKIABOB"}}, [200, 200, 403, 403]),
        ({"StringEquals": {"s3:authType": "REST-HEADER"}}, [200, 403, 403, 403]),
        ({"StringEquals": {"s3:authType": "REST-QUERY-STRING"}}, [403, 200, 403, 403]),
        ({"Null": {"s3:authType": True}}, [403, 403, 200, 200]),
        ({"StringLike": {"aws:Referer": "https://example.org/*"}}, [403, 403, 200, 403]),
        ({"DateGreaterThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}}, [200] * 4),
        ({"DateLessThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}}, [403] * 4),
        ({"Bool": {"aws:SecureTransport": "true"}}, [403] * 4),
    ):
        allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "/*"}
        s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [allow | {"Condition": condition}]))
        assert ways() == allowed, condition


@pytest.mark.deep
def test_versions_have_permissions_of_their_own(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket=bucket, Key="k", Body=b"x")["VersionId"]
    other = who(nodes, "other")
    named = {"Bucket": bucket, "Key": "k", "VersionId": version}
    for of_version in (False, True):
        actions = ["GetObject", "GetObjectAcl", "GetObjectTagging", "GetObjectAttributes", "DeleteObject"]
        allow = {
            "Effect": "Allow",
            "Principal": {"AWS": "AKIABOB"},
            "Action": [f"s3:{name.replace('Object', 'ObjectVersion') if of_version else name}" for name in actions],
            "Resource": "/*",
        }
        s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [allow]))
        for method in ("get_object", "get_object_acl", "get_object_tagging", "delete_object"):
            operation = getattr(other, method)
            assert (outcome(operation, Bucket=bucket, Key="k") == "AccessDenied") == of_version, method
            assert (outcome(operation, **named) == "AccessDenied") != of_version, method
        attributes = {"ObjectAttributes": ["ETag"]}
        s3.put_object(Bucket=bucket, Key="k", Body=b"y")
        assert (outcome(other.get_object_attributes, Bucket=bucket, Key="k", **attributes) == "ok") != of_version
        done = other.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "VersionId": version}]})
        assert ("Errors" in done) != of_version
    alone = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObjectAttributes", "Resource": "/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [alone]))
    assert outcome(other.get_object_attributes, Bucket=bucket, Key="k", **attributes) == "AccessDenied"


def test_a_write_only_caller_cannot_probe_existing_objects(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"x")["ETag"]
    drop = {"Effect": "Allow", "Principal": {"AWS": "AKIABOB"}, "Action": "s3:PutObject", "Resource": "/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [drop]))
    writer = who(nodes, "other")
    for key in ("k", "missing"):
        assert outcome(writer.put_object, Bucket=bucket, Key=key, Body=b"y", IfMatch=etag) == "AccessDenied"
        assert outcome(writer.copy_object, Bucket=bucket, Key="c", CopySource=f"{bucket}/{key}") == "AccessDenied"
    for key in ("acl", "tags"):
        arguments = {"acl": {"ACL": "public-read"}, "tags": {"Tagging": "a=b"}}[key]
        assert outcome(writer.put_object, Bucket=bucket, Key=key, Body=b"y", **arguments) == "AccessDenied"
    assert outcome(writer.put_object, Bucket=bucket, Key="k", Body=b"y") == "ok"
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"y"


def test_a_malformed_policy_is_refused(s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    other = policy_of(f"{bucket}-other", POLICIES["read for all"])
    misspelt = policy_of(bucket, POLICIES["read for all"]).replace("GetObject", "GetObjet")
    for document in ("{}", "nonsense", other, misspelt, "x" * 21_000):
        with refused("MalformedPolicy", 400):
            s3.put_bucket_policy(Bucket=bucket, Policy=document)
    with refused("NoSuchBucketPolicy", 404):
        s3.get_bucket_policy(Bucket=bucket)


@pytest.mark.deep
def test_a_node_that_was_away_when_a_policy_changed_obeys_it_when_it_is_back(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, preset=presets.S3)) as nodes:
        owner = nodes.client("n1")
        owner.create_bucket(Bucket="kept")
        owner.put_object(Bucket="kept", Key="k", Body=b"x")
        owner.delete_public_access_block(Bucket="kept")
        owner.put_bucket_policy(Bucket="kept", Policy=policy_of("kept", POLICIES["read for all"]))
        assert nodes.ask("n3", "GET", "/kept/k").status == 200
        nodes.kill("n3")
        owner.delete_bucket_policy(Bucket="kept")
        assert nodes.ask("n2", "GET", "/kept/k").status == 403
        nodes.start("n3")
        assert nodes.ask("n3", "GET", "/kept/k").status == 403
