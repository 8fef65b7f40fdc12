"""What clients see of the objects of a shared bucket, beside others who write to its origin."""

import base64
import http.client
import json
import random
import zlib
from typing import Any

import pytest
import urllib3

from impl.config.schema import KIB, MIB
from integration.support.attached import BucketClient, attached, refusal
from integration.support.cluster import Nodes
from integration.support.moto_server import Moto

BODY = random.Random(2).randbytes(9 * MIB)
PROPERTIES = {
    "ContentType": "text/x-test",
    "ContentEncoding": "gzip",
    "CacheControl": "max-age=5",
    "ContentDisposition": "inline",
    "Metadata": {"colour": "deep  red"},
}


def properties(client: BucketClient, key: str) -> dict[str, Any]:
    head = client.head_object(Key=key)
    tags = client.get_object_tagging(Key=key)["TagSet"]
    return {name: head[name] for name in (*PROPERTIES, "ETag", "ContentLength")} | {"tags": tags}


@pytest.mark.deep
@pytest.mark.parametrize("key", ["plain", "a b/ü+%2F&=?#", "folder/", "a//b"])
def test_an_object_is_the_same_at_the_origin_in_the_cache_and_after_eviction(
    nodes: Nodes, moto: Moto, key: str
) -> None:
    bucket = attached(nodes, moto, "site 1")
    bucket.clients[0].put(key, b"body", Tagging="a=b", **PROPERTIES)
    cached = properties(bucket.clients[1], key)
    bucket.admin("POST cache/evict")
    assert cached == properties(bucket.origin, f"site 1/{key}") == properties(bucket.clients[2], key)
    assert cached.items() >= (PROPERTIES | {"tags": [{"Key": "a", "Value": "b"}]}).items()
    assert bucket.clients[1].listed() == [key]


def test_every_kind_of_write_is_seen_at_once_through_every_node(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, "p")
    client, local = bucket.clients[0], BucketClient(bucket.clients[0].s3, f"{bucket.name}-local")

    def seen() -> set[bytes | None]:
        return {each.get("k") for each in bucket.clients}

    assert seen() == {None}
    client.put("k", b"put")
    assert seen() == {b"put"}
    client.put("source", b"copy")
    client.copy_object(Key="k", CopySource=f"{bucket.name}/source")
    assert seen() == {b"copy"}
    local.create_bucket()
    local.put("source", BODY[:MIB], Tagging="a=b", **PROPERTIES)
    client.copy_object(Key="k", CopySource=f"{local.bucket}/source")
    assert seen() == {BODY[:MIB]}
    local.copy_object(Key="back", CopySource=f"{bucket.name}/k")
    assert properties(local, "back") == properties(local, "source")

    upload = {"Key": "k", "UploadId": client.create_multipart_upload(Key="k")["UploadId"]}
    client.upload_part(**upload, PartNumber=1, Body=b"part ")
    client.upload_part_copy(**upload, PartNumber=2, CopySource=f"{bucket.name}/source")
    client.upload_part_copy(**upload, PartNumber=3, CopySource=f"{local.bucket}/source", CopySourceRange="bytes=1-2")
    assert [each["Key"] for each in client.list_multipart_uploads()["Uploads"]] == ["k"]
    parts = [{"PartNumber": each["PartNumber"], "ETag": each["ETag"]} for each in client.list_parts(**upload)["Parts"]]
    completed = client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert (completed["Bucket"], completed["Key"]) == (bucket.name, "k")
    assert seen() == {b"part copy" + BODY[1:3]}

    form = nodes.client("n2", "AKIAROOT", signature_version="s3v4").generate_presigned_post(bucket.name, "k")
    assert urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", BODY[:MIB])}).status == 204
    assert seen() == {BODY[:MIB]}
    assert client.delete_objects(Delete={"Objects": [{"Key": "k"}]})["Deleted"] == [{"Key": "k"}]
    assert seen() == {None}


def test_no_read_is_older_than_what_a_list_or_a_failed_condition_has_shown(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    first, second, _ = bucket.clients
    assert first.get("k") is None
    bucket.origin.put("k", b"theirs")
    assert refusal(first.put, "k", b"ours", IfNoneMatch="*") == (412, "PreconditionFailed")
    assert second.get("k") == b"theirs"
    bucket.origin.put("k", b"listed")
    assert first.listed() == ["k"]
    assert second.get("k") == b"listed"
    assert first.get("k", IfMatch=bucket.origin.put("k", b"known")) == b"known"


@pytest.mark.deep
def test_a_response_never_mixes_two_versions(nodes: Nodes, moto: Moto) -> None:
    bucket, other = attached(nodes, moto), BODY[::-1]
    for key in ("start cached", "end cached"):
        bucket.origin.put(key, BODY)
        bucket.clients[0].get(key, Range=f"bytes=0-{4 * MIB}" if key == "start cached" else "bytes=-100")
        bucket.origin.put(key, other)
    assert bucket.clients[1].get("end cached") == other
    with pytest.raises((http.client.IncompleteRead, ConnectionError)):
        nodes.request(f"GET /{bucket.name}/start%20cached")
    assert bucket.clients[1].get("start cached") == other


@pytest.mark.deep
def test_ranges_and_conditions_of_reads_are_those_of_the_origin(nodes: Nodes, moto: Moto) -> None:
    bucket, rng = attached(nodes, moto), random.Random(3)
    etag, client = bucket.origin.put("k", BODY), bucket.clients[0]
    edges = [at + step for at in (1, 64 * KIB, 4 * MIB, 8 * MIB, len(BODY) - 2) for step in (-1, 0, 1)]
    for _ in range(25):
        if rng.random() < 0.5:
            bucket.admin("POST cache/evict")
        first, last = sorted(rng.choices(edges, k=2))
        assert rng.choice(bucket.clients).get("k", Range=f"bytes={first}-{last}") == BODY[first : last + 1]
    assert refusal(client.get, "k", Range=f"bytes={len(BODY)}-") == (416, "InvalidRange")
    assert refusal(client.get, "k", IfNoneMatch=etag)[0] == 304
    assert refusal(client.get, "k", IfMatch='"other"')[0] == 412


@pytest.mark.deep
def test_lists_show_the_keys_below_the_prefix_and_no_others(nodes: Nodes, moto: Moto) -> None:
    bucket, keys = attached(nodes, moto, "p"), ["a", "b c/d", "b c/e", "p/f+"]
    for key in ("o", "p/", "pp", *(f"p/{key}" for key in keys)):
        bucket.origin.put(key)
    client = bucket.clients[0]
    for operation in ("list_objects", "list_objects_v2"):
        pages = client.s3.get_paginator(operation).paginate(Bucket=bucket.name, PaginationConfig={"PageSize": 1})
        assert list(filter(None, pages.search("Contents[].Key"))) == keys
    page = client.list_objects_v2(Delimiter="/", StartAfter="a")
    assert (page["Name"], page["CommonPrefixes"]) == (bucket.name, [{"Prefix": "b c/"}, {"Prefix": "p/"}])


def test_no_read_returns_an_older_version_than_one_that_was_read_by_its_id(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    bucket.clients[0].put("k", b"old")
    version = bucket.origin.put_object(Key="k", Body=b"new")["VersionId"]
    assert [bucket.clients[0].get("k", VersionId=version), bucket.clients[1].get("k")] == [b"new", b"new"]
    marker = bucket.origin.delete_object(Key="k")["VersionId"]
    assert nodes.request(f"HEAD /{bucket.name}/k?versionId={marker}").status in (404, 405)
    assert bucket.clients[1].get("k") is None


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [10, 512 * KIB, MIB + 1])
@pytest.mark.parametrize("is_intact", [True, False])
def test_the_origin_stores_a_body_only_if_its_trailing_checksum_holds(
    nodes: Nodes, moto: Moto, size_bytes: int, is_intact: bool
) -> None:
    bucket, body = attached(nodes, moto), BODY[:size_bytes]
    checksum = base64.b64encode(zlib.crc32(body if is_intact else b"other").to_bytes(4))
    reply = nodes.request(
        f"PUT /{bucket.name}/k",
        b"%x\r\n%b\r\n0\r\nx-amz-checksum-crc32:%b\r\n\r\n" % (size_bytes, body, checksum),
        x_amz_content_sha256="STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        content_encoding="aws-chunked",
        x_amz_decoded_content_length=str(size_bytes),
        x_amz_trailer="x-amz-checksum-crc32",
    )
    assert reply.status == (200 if is_intact else 400), reply
    assert bucket.origin.get("k") == (body if is_intact else None)


def test_our_policies_apply_to_hits_and_cannot_be_evaded_at_the_origin(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    root, bob = bucket.clients[0], BucketClient(nodes.client("n1", "AKIABOB"), bucket.name)
    allowed = {"Action": ["s3:GetObject", "s3:PutObject"], "Resource": f"arn:aws:s3:::{bucket.name}/public/*"}
    root.delete_public_access_block()
    root.put_bucket_policy(Policy=json.dumps({"Statement": [{"Effect": "Allow", "Principal": "*", **allowed}]}))
    root.put("secret", b"secret")
    root.put("public/tagged", b"public", Tagging="a=b")
    assert bob.get("public/tagged") == b"public"
    assert "TagCount" not in bob.get_object(Key="public/tagged")
    for key in ("secret", "public/missing"):
        assert refusal(bob.get, key) == (403, "AccessDenied")
    for key in ("secret", "public/missing", "public/tagged"):
        assert refusal(bob.copy_object, Key="public/copy", CopySource=f"{bucket.name}/{key}") == (403, "AccessDenied")
    moto.reset()
    assert refusal(bob.get, "public/../secret")[0] == 400
    assert refusal(bob.upload_part, Key="public/k", UploadId="", PartNumber=1)[0] == 400
    assert refusal(root.put, "k", ACL="public-read") == (400, "AccessControlListNotSupported")
    assert bob.get("public/tagged") and moto.seen == []


@pytest.mark.deep
def test_select_reads_through_the_cache(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("t.csv", b"1,a\n2,b\n")
    formats = {"InputSerialization": {"CSV": {}}, "OutputSerialization": {"CSV": {}}}
    query = {"Expression": "select _2 from s3object", "ExpressionType": "SQL"}
    events = bucket.clients[0].select_object_content(Key="t.csv", **query, **formats)["Payload"]
    assert [event["Records"]["Payload"] for event in events if "Records" in event] == [b"a\nb\n"]
