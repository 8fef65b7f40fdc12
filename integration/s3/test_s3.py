"""S3 as boto3 sees it, on one and three real nodes, through both HTTP paths: common operations and refusals."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import base64
import hashlib
import io
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, running
from integration.support.presets import KEYS
from integration.support.s3_fixtures import LARGE, bucket, everywhere, nodes, refused, s3  # noqa: F401

NASTY = (
    "plain", "a b", "a+b", "a%20b", "a//b", "/leading", "//two", "trailing/", ".", "..", "../up", "./here", "a/../b",
    "größe", "日本語/ファイル", "😀", "e\u0301", "\u00e9", "&<>\"'", "q?x=1", "h#sh", "semi;colon", "tab\there",
    "x" * 1024,
    "é" * 512, "[brackets]", "{curly}", "back\\slash", "star*", "~tilde", "per%cent", "=", ":", "@", ",", "$", "!",
    "_x",
)  # fmt: skip


# -- buckets


def test_a_bucket_name_must_be_valid_and_unique(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="kept", Body=b"x")
    s3.create_bucket(Bucket=bucket)  # allowed, as in us-east-1: tools use this to make sure that their buckets exist
    assert s3.get_object(Bucket=bucket, Key="kept")["Body"].read() == b"x"
    with refused("BucketAlreadyOwnedByYou", 409):
        s3.create_bucket(Bucket=bucket, ObjectOwnership="ObjectWriter")
    with refused("BucketAlreadyExists", 409):
        nodes.client(key="AKIABOB").create_bucket(Bucket=bucket)
    for name in ("internal", "Upper", "a" * 64, "127.0.0.1"):
        assert nodes.ask("n1", "PUT", f"/{name}").status in (400, 403)
    with refused("InvalidBucketName", 400):
        s3.create_bucket(Bucket="internal")


# -- objects


@pytest.mark.deep
@pytest.mark.parametrize("size", [0, 1, 64 * 1024, 64 * 1024 + 1, len(LARGE)])
def test_an_object_is_readable_through_every_node(nodes: Nodes, bucket: str, size: int) -> None:
    first, *_ = clients = everywhere(nodes)
    body = LARGE[:size]
    put = first.put_object(Bucket=bucket, Key="k", Body=body)
    assert put["ETag"] == f'"{hashlib.md5(body).hexdigest()}"'
    for client in clients:
        got = client.get_object(Bucket=bucket, Key="k")
        assert got["Body"].read() == body
        assert (got["ETag"], got["ContentLength"], got["ContentType"]) == (put["ETag"], size, "binary/octet-stream")
        assert client.head_object(Bucket=bucket, Key="k")["ContentLength"] == size


@pytest.mark.deep
def test_any_key_is_an_object_of_its_own(s3: Any, bucket: str) -> None:
    for number, key in enumerate(NASTY):
        s3.put_object(Bucket=bucket, Key=key, Body=b"%d" % number)
    for number, key in enumerate(NASTY):
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == b"%d" % number, key
    listed = [
        item["Key"]
        for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 7})
        for item in page["Contents"]
    ]
    assert listed == sorted(NASTY, key=str.encode)
    done = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in NASTY]})
    assert {item["Key"] for item in done["Deleted"]} == set(NASTY) and "Errors" not in done
    assert "Contents" not in s3.list_objects_v2(Bucket=bucket)


def test_metadata_comes_back_as_it_was_put(s3: Any, bucket: str) -> None:
    properties: dict[str, Any] = {
        "Metadata": {"one": "1", "two-words": "a b"},
        "ContentType": "text/x-test; charset=utf-8",
        "CacheControl": "no-cache",
        "ContentDisposition": "attachment",
        "ContentEncoding": "gzip",
        "ContentLanguage": "de",
        "StorageClass": "STANDARD_IA",
    }
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", **properties)
    for got in (s3.get_object(Bucket=bucket, Key="k"), s3.head_object(Bucket=bucket, Key="k")):
        assert {name: got[name] for name in properties} == properties
    overridden = s3.get_object(
        Bucket=bucket, Key="k", ResponseContentType="text/html", ResponseContentDisposition="inline; filename=é"
    )
    assert overridden["ContentType"] == "text/html" and overridden["ContentDisposition"].startswith("inline")
    with refused("MetadataTooLarge", 400):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", Metadata={"long": "x" * 2100})
    with refused("InvalidStorageClass", 400):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", StorageClass="OUTPOSTS")


def test_reading_a_missing_key_returns_404_and_deleting_it_succeeds(s3: Any, bucket: str) -> None:
    with refused("NoSuchKey", 404):
        s3.get_object(Bucket=bucket, Key="never")
    with refused("404", 404):
        s3.head_object(Bucket=bucket, Key="never")
    assert s3.delete_object(Bucket=bucket, Key="never")["ResponseMetadata"]["HTTPStatusCode"] == 204
    with refused("NoSuchBucket", 404):
        s3.get_object(Bucket="no-such-bucket", Key="k")


@pytest.mark.deep
@pytest.mark.parametrize("size", [1000, len(LARGE)])
def test_a_range_returns_exactly_its_bytes(s3: Any, bucket: str, size: int) -> None:
    body = LARGE[:size]
    s3.put_object(Bucket=bucket, Key="k", Body=body)
    for range_header, start, end in (("bytes=0-0", 0, 1), ("bytes=10-", 10, size), ("bytes=-7", size - 7, size)):
        got = s3.get_object(Bucket=bucket, Key="k", Range=range_header)
        assert got["Body"].read() == body[start:end] and got["ContentRange"] == f"bytes {start}-{end - 1}/{size}"
        assert got["ResponseMetadata"]["HTTPStatusCode"] == 206
    with refused("InvalidRange", 416):
        s3.get_object(Bucket=bucket, Key="k", Range=f"bytes={size}-")


@pytest.mark.deep
def test_exactly_one_concurrent_create_wins(nodes: Nodes, bucket: str) -> None:
    clients = everywhere(nodes) * 3

    def make(number: int, key: str) -> str:
        try:
            clients[number].put_object(Bucket=bucket, Key=key, Body=b"%d" % number, IfNoneMatch="*")
        except Exception as error:
            return str(error.response["Error"]["Code"])  # type: ignore[attr-defined]
        return "made"

    with ThreadPoolExecutor(len(clients)) as pool:
        for race in range(8):
            outcomes = list(pool.map(make, range(len(clients)), [f"race-{race}"] * len(clients)))
            assert outcomes.count("made") == 1, outcomes
            assert set(outcomes) <= {"made", "PreconditionFailed"}
            winner = clients[0].get_object(Bucket=bucket, Key=f"race-{race}")["Body"].read()
            assert int(winner) == outcomes.index("made")


# -- checksums and encodings


@pytest.mark.deep
@pytest.mark.parametrize("algorithm", ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"])
@pytest.mark.parametrize("size", [5, len(LARGE)])
def test_a_checksum_is_checked_kept_and_returned(s3: Any, bucket: str, algorithm: str, size: int) -> None:
    put = s3.put_object(Bucket=bucket, Key="k", Body=io.BytesIO(LARGE[:size]), ChecksumAlgorithm=algorithm)
    got = s3.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    name = f"Checksum{algorithm}"
    assert got["Body"].read() == LARGE[:size] and got[name] == put[name]
    assert name not in s3.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED", Range="bytes=0-1")
    wrong = base64.b64encode(bytes(len(base64.b64decode(put[name])))).decode()
    with refused("BadDigest", 400):
        s3.put_object(Bucket=bucket, Key="other", Body=LARGE[:size], **{name: wrong})
    with refused("NoSuchKey"):
        s3.get_object(Bucket=bucket, Key="other")


# -- authentication


def test_a_wrong_signature_is_refused(nodes: Nodes, bucket: str) -> None:
    with refused("SignatureDoesNotMatch", 403):
        nodes.client(secret="not-the-secret").list_buckets()
    with refused("InvalidAccessKeyId", 403):
        nodes.client(key="AKIANOBODY", secret="nothing-of-note").put_object(Bucket=bucket, Key="k", Body=b"x")
    reply = nodes.ask("n1", "GET", "/")
    assert reply.status == 403 and b"<Code>AccessDenied</Code>" in reply.body
    assert all(secret.encode() not in reply.body for secret in KEYS.values())


@pytest.mark.parametrize("config", [{"signature_version": "s3v4"}, {}], ids=["version 4", "boto3's default"])
def test_a_presigned_url_works_with_plain_http(nodes: Nodes, bucket: str, config: dict[str, str]) -> None:
    s3 = nodes.client(**config)
    for key in ("k", "größe/a b+c"):
        put = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": key, "ContentType": "text/a"})
        request = urllib.request.Request(put, data=b"by URL", method="PUT", headers={"Content-Type": "text/a"})
        assert urllib.request.urlopen(request).status == 200
        get = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key})
        assert urllib.request.urlopen(get).read() == b"by URL"
        assert s3.head_object(Bucket=bucket, Key=key)["ContentType"] == "text/a"
        tampered = nodes.ask("n1", "GET", "/" + get.split("/", 3)[3].replace("Expires=", "Expires=1"))
        assert tampered.status == 403 and b"SignatureDoesNotMatch" in tampered.body


# -- the rest


def test_unsupported_requests_get_an_xml_error(s3: Any, nodes: Nodes, bucket: str) -> None:
    with refused("NotImplemented", 501):
        s3.get_object_torrent(Bucket=bucket, Key="k")
    with refused("NotImplemented", 501):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", ServerSideEncryption="aws:kms:dsse")
    with refused("NoSuchBucketPolicy", 404):
        s3.get_bucket_policy(Bucket=bucket)
    assert "Status" not in s3.get_bucket_versioning(Bucket=bucket)
    assert s3.get_bucket_acl(Bucket=bucket)["Grants"][0]["Permission"] == "FULL_CONTROL"
    for method, path in (("OPTIONS", "/"), ("PATCH", f"/{bucket}/k"), ("POST", "/"), ("GET", "/%zz"), ("GET", "//a")):
        reply = nodes.ask("n1", method, path)
        assert 400 <= reply.status < 502 and reply.body.startswith(b"<?xml"), (method, path, reply)


def test_even_the_connection_layer_refuses_in_xml(nodes: Nodes) -> None:
    for path, headers in (("/bucket-x/k", {"Transfer-Encoding": "gzip"}), ("/" + "k" * 9000, {})):
        reply = nodes.ask("n1", "PUT", path, headers=headers)
        assert reply.status >= 400 and reply.body.startswith(b"<?xml"), reply
        assert "error" in nodes.ask("n1", "PUT", "/_" + path, headers=headers).json


def test_a_small_native_object_has_the_md5_etag_that_s3_clients_verify(nodes: Nodes, s3: Any, bucket: str) -> None:
    nodes.put("n1", f"{bucket}/native", b"hello")
    assert s3.head_object(Bucket=bucket, Key="native")["ETag"] == '"5d41402abc4b2a76b9719d911017c592"'


def test_native_lists_and_reads_never_show_system_paths(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="seen/by both", Body=b"x")
    nodes.put("n1", "!before", b"x")
    cursor: dict[str, str] = {}
    paths: list[str] = []
    while True:
        page = nodes.page("n1", limit="3", **cursor)
        paths += [item["path"] for item in page["items"]]
        if page["next_cursor"] is None:
            break
        cursor = {"cursor": page["next_cursor"]}
    assert f"{bucket}/seen/by both" in paths and "!before" in paths
    assert not [path for path in paths if path.startswith("/")]
    assert nodes.get("n1", f"{bucket}/seen/by both").body == b"x"
    for spelling in (f"/b/{bucket}", f"//b/{bucket}"):
        assert nodes.get("n1", spelling).status == 404
        assert nodes.ask("n1", "GET", f"/_/api/v1/blobs?prefix={quote(spelling)}").json["items"] == []


@pytest.mark.deep
def test_a_node_without_keys_denies_everything_unless_anonymous_access_is_on(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    closed = Nodes(tmp_path_factory.mktemp("closed"), 1, preset=presets.S3, s3={"credentials_file": ""})
    with running(closed):
        with refused("AccessDenied", 403):
            closed.client().list_buckets()
        assert closed.ask("n1", "GET", "/").status == 403
    with running(
        Nodes(tmp_path_factory.mktemp("open"), 1, preset=presets.S3, s3={"credentials_file": "", "anonymous": True})
    ) as opened:
        assert opened.ask("n1", "PUT", "/free-for-all").status == 200
        assert opened.ask("n1", "PUT", "/free-for-all/k", b"x").status == 200
        assert opened.ask("n1", "GET", "/free-for-all/k").body == b"x"
        assert "native.anonymous and s3.anonymous" in opened.log("n1")
    with running(Nodes(tmp_path_factory.mktemp("off"), 1, preset=presets.S3, s3={"enabled": False})) as off:
        assert off.ask("n1", "GET", "/").json["error"]["code"] == "NoSuchRoute"


def test_unset_bucket_configurations_read_as_their_defaults(s3: Any, bucket: str) -> None:
    assert s3.get_bucket_request_payment(Bucket=bucket)["Payer"] == "BucketOwner"
    for read in (
        s3.get_bucket_logging,
        s3.get_bucket_notification_configuration,
        s3.get_bucket_accelerate_configuration,
    ):
        assert read(Bucket=bucket).keys() == {"ResponseMetadata"}
