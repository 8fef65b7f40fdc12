"""Lists of a shared bucket come from the index, keep it current, and go on in an outage."""

import time
from email.utils import parsedate_to_datetime
from typing import Any

import pytest

from integration.support.attached import Attached, BucketClient, attached, refusal
from integration.support.cluster import Nodes, wait_until
from integration.support.moto_server import Moto

KEYS = ["a", "a-b", "a.txt", "a/", "a/1", "a/b/1", "a/b/2", "a0", "c/d-1", "c/d-2", "é +%"]
QUERIES = [
    {"Prefix": prefix, "Delimiter": delimiter}
    for prefix in ("", "a", "a/", "b/", "c/d")
    for delimiter in ("", "/", "-")
]


def filled(nodes: Nodes, moto: Moto, **settings: Any) -> Attached:
    bucket = attached(nodes, moto, **settings)
    for key in KEYS:
        bucket.origin.put(key, key.encode())
    moto.reset()
    return bucket


def names(client: BucketClient, operation: str = "list_objects_v2", **query: object) -> list[tuple[object, ...]]:
    pages = list(client.s3.get_paginator(operation).paginate(Bucket=client.bucket, **query))
    objects = [each for page in pages for each in page.get("Contents", ())]
    folders = [(each["Prefix"],) for page in pages for each in page.get("CommonPrefixes", ())]
    return [*((each["Key"], each["ETag"], each["Size"], each["LastModified"]) for each in objects), *folders]


@pytest.mark.deep
def test_one_list_answers_every_prefix_delimiter_and_page_through_any_node(nodes: Nodes, moto: Moto) -> None:
    bucket = filled(nodes, moto)
    expected = [names(bucket.origin, **query) for query in QUERIES]
    moto.reset()
    assert bucket.clients[0].listed() == KEYS
    assert [names(bucket.clients[1], MaxKeys=2, **query) for query in QUERIES] == expected
    assert [names(bucket.clients[2], "list_objects", MaxKeys=3, **query) for query in QUERIES] == expected
    assert len(moto.seen) == 1


@pytest.mark.deep
@pytest.mark.parametrize("is_read_only", [False, True], ids=["in S3's order", "in any order"])
def test_pages_with_folders_are_fetched_once(nodes: Nodes, moto: Moto, is_read_only: bool) -> None:
    bucket = filled(nodes, moto, is_read_only=is_read_only)
    expected = names(bucket.origin, Delimiter="/")
    assert names(bucket.clients[0], Delimiter="/", MaxKeys=2) == expected
    moto.reset()
    assert (names(bucket.clients[1], Delimiter="/"), moto.seen) == (expected, [])


@pytest.mark.deep
def test_own_writes_are_listed_at_once_and_foreign_ones_on_request(nodes: Nodes, moto: Moto) -> None:
    bucket = filled(nodes, moto)
    writer, reader, _ = bucket.clients
    reader.listed()
    writer.put("new/put", b"body")
    writer.copy_object(Key="copied", CopySource={"Bucket": bucket.name, "Key": "a"})
    writer.delete_object(Key="a")
    writer.delete_objects(Delete={"Objects": [{"Key": "c/d-1"}, {"Key": "c/d-2"}]})
    expected = names(bucket.origin, Delimiter="/")
    bucket.origin.put("foreign")
    moto.reset()
    assert (names(reader, Delimiter="/"), reader.get("a"), moto.seen) == (expected, None, [])
    assert b"foreign" in nodes.request(f"GET /{bucket.name}?list-type=2", cache_control="no-cache").body
    assert reader.get("foreign") == b""


def test_a_cached_list_keeps_the_checksum_algorithms_that_the_origin_has_shown(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    client = bucket.clients[0]
    bucket.origin.put_object(Key="foreign", Body=bytes(1_000_000), ChecksumAlgorithm="SHA1")
    client.listed()
    heads = moto.answered_heads
    client.put_object(Key="own", Body=b"body", ChecksumAlgorithm="SHA256")
    wait_until(lambda: moto.answered_heads > heads, "no HEAD has followed the PUT")
    assert client.get_object(Key="foreign", Range="bytes=0-0")["Body"].read() == bytes(1)  # It shows no checksum.
    moto.reset()
    assert [each.get("ChecksumAlgorithm") for each in client.list_objects_v2()["Contents"]] == [["SHA1"], ["SHA256"]]
    assert moto.seen == []


@pytest.mark.deep
@pytest.mark.parametrize("checksum", [{"ChecksumAlgorithm": "SHA1"}, {}], ids=["sha1", "default"])
def test_a_list_asks_the_origin_once_for_the_checksum_algorithm_of_an_object_that_was_only_read_by_range(
    nodes: Nodes, moto: Moto, checksum: dict[str, str]
) -> None:
    def algorithms(client: BucketClient) -> list[object]:
        return [each.get("ChecksumAlgorithm") for each in client.list_objects_v2()["Contents"]]

    bucket = attached(nodes, moto)
    bucket.clients[0].listed()
    bucket.origin.put("k", bytes(1_000_000), **checksum)
    expected = algorithms(bucket.origin)
    assert expected == [["SHA1"]] or not checksum
    for requests in (1, 0):
        nodes.request(f"GET /{bucket.name}/k", range="bytes=0-0", cache_control="no-cache")
        moto.reset()
        assert (algorithms(bucket.clients[0]), len(moto.seen)) == (expected, requests)


@pytest.mark.deep
def test_a_list_reveals_changed_objects_but_renews_none(nodes: Nodes, moto: Moto) -> None:
    bucket = filled(nodes, moto)
    bucket.admin("POST cache/warm")
    bucket.origin.put("a", b"changed")
    bucket.origin.delete_object(Key="a0")
    time.sleep(2)
    moto.reset()
    assert nodes.request(f"GET /{bucket.name}", cache_control="max-age=1").headers["x-amberio-cache"] == "miss"
    reply = nodes.request(f"GET /{bucket.name}/a/1")
    assert (reply.body, int(reply.headers["age"]) >= 2, len(moto.seen)) == (b"a/1", True, 1)
    assert (bucket.clients[1].get("a0"), bucket.clients[2].get("a")) == (None, b"changed")


@pytest.mark.deep
@pytest.mark.parametrize("query", [{}, {"KeyMarker": "a"}, {"MaxKeys": 1}, {"Delimiter": "-"}], ids=str)
def test_a_list_of_versions_reveals_a_deletion_and_keeps_the_other_entries(
    nodes: Nodes, moto: Moto, query: dict[str, object]
) -> None:
    bucket = filled(nodes, moto)
    bucket.admin("POST cache/warm")
    bucket.origin.delete_object(Key="a0")
    lister, reader, _ = bucket.clients
    list(lister.s3.get_paginator("list_object_versions").paginate(Bucket=bucket.name, **query))
    assert reader.get("a0") is None
    moto.trouble = lambda _: "cut"
    assert reader.listed() == [key for key in KEYS if key != "a0"]


@pytest.mark.deep
@pytest.mark.parametrize(("settings", "status"), [({}, "hit"), ({"ttl_s": 0, "serves_stale": True}, "stale")])
def test_nothing_that_leaves_an_object_unchanged_stops_it_from_being_served_in_an_outage(
    nodes: Nodes, moto: Moto, settings: dict[str, object], status: str
) -> None:
    bucket = filled(nodes, moto, **settings)
    bucket.admin("POST cache/warm", prefix="c/")
    client, key = bucket.clients[0], "c/d-1"
    client.get_object_tagging(Key=key)
    client.head_object(Key=key, PartNumber=1)
    client.list_object_versions(Prefix="c/")
    assert refusal(client.put, key, IfNoneMatch="*")[0] == 412
    moto.trouble = lambda _: "cut"
    assert refusal(client.put, key)[0] == refusal(client.put, "c/new")[0] == refusal(client.listed)[0] == 503
    for client in bucket.clients:
        assert client.get_object_acl(Key=key)
        assert (client.get(key), client.get("c/new"), client.get("c")) == (key.encode(), None, None)
        assert client.listed(Prefix="c/") == ["c/d-1", "c/d-2"]
    assert nodes.request(f"GET /{bucket.name}?prefix=c/").headers["x-amberio-cache"] == status


def test_a_put_is_listed_although_the_link_failed_right_after_it(nodes: Nodes, moto: Moto) -> None:
    client = attached(nodes, moto).clients[0]
    assert client.listed() == []
    moto.trouble = lambda request: None if request["REQUEST_METHOD"] == "PUT" else "cut"
    client.put("last", b"body")
    assert client.listed() == ["last"]


def test_invalidating_a_prefix_forgets_its_absences_and_no_others(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    assert bucket.clients[0].listed() == []
    for key in ("a/1", "b/1", "c/1"):
        bucket.origin.put(key)
    bucket.admin("POST cache/invalidate", prefix="b/")
    assert [bucket.clients[1].listed(Prefix=prefix) for prefix in ("a/", "b/", "c/")] == [[], ["b/1"], []]


@pytest.mark.deep
def test_a_new_folder_leaves_no_gap_in_a_pinned_listing(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.pin("c/")
    bucket.origin.put("c/new/1")
    assert b"c/new/" in nodes.request(f"GET /{bucket.name}?prefix=c/&delimiter=/", cache_control="no-cache").body
    wait_until(lambda: bucket.admin("GET cache")["pins"][0]["is_ready"])
    moto.trouble = lambda _: "cut"
    assert bucket.clients[0].listed(Prefix="c/") == ["c/new/1"]


@pytest.mark.deep
def test_a_change_whose_head_fails_is_acknowledged_only_if_its_key_can_be_listed(nodes: Nodes, moto: Moto) -> None:
    client = attached(nodes, moto).clients[0]
    client.put("old", b"old")
    client.listed()
    upload = {"Key": "uploaded", "UploadId": client.create_multipart_upload(Key="uploaded")["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": client.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
    moto.trouble = lambda request: "cut" if request["REQUEST_METHOD"] in ("HEAD", "GET") else None
    client.put_object(Key="put", Body=b"new", ContentType="a/b", Metadata={"by": "us"})
    client.copy_object(Key="copy", CopySource=f"{client.bucket}/old")
    assert refusal(client.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts})[0] == 503
    assert refusal(client.put_object_tagging, Key="old", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})[0] == 503
    assert refusal(client.delete_objects, Delete={"Objects": [{"Key": "old", "VersionId": "1"}]})[0] == 503
    assert client.listed() == ["copy", "old", "put"]
    found = client.get_object(Key="put")
    assert (found["Body"].read(), found["ContentType"], found["Metadata"]) == (b"new", "a/b", {"by": "us"})


@pytest.mark.deep
def test_a_read_and_a_list_wait_for_the_head_that_follows_a_put(nodes: Nodes, moto: Moto) -> None:
    first, second, third = (bucket := attached(nodes, moto)).clients
    first.listed()
    moto.reset()
    moto.hold_s, heads = 0.3, moto.answered_heads
    first.put_object(Key="listed")
    listed = second.list_objects_v2()["Contents"][0]["LastModified"]
    first.put_object(Key="read")
    assert third.get("read") == b"" and moto.answered_heads == heads + 2
    assert [line.split()[0] for line in moto.seen] == ["PUT", "HEAD"] * 2
    assert listed == bucket.origin.head_object(Key="listed")["LastModified"]


def test_a_cached_list_shows_the_status_of_a_restore_to_clients_that_ask(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("k", StorageClass="GLACIER")
    bucket.origin.restore_object(Key="k", RestoreRequest={"Days": 1})
    client = bucket.clients[0]
    client.listed()
    expiry = parsedate_to_datetime(client.head_object(Key="k")["Restore"].split('"')[3])
    (asked,) = client.list_objects_v2(OptionalObjectAttributes=["RestoreStatus"])["Contents"]
    assert asked["RestoreStatus"] == {"IsRestoreInProgress": False, "RestoreExpiryDate": expiry}
    assert "RestoreStatus" not in client.list_objects_v2()["Contents"][0]


@pytest.mark.parametrize("prefix", ["", "site/"])
def test_reserved_keys_make_no_common_prefix_in_a_list_of_versions(nodes: Nodes, moto: Moto, prefix: str) -> None:
    def common_prefixes() -> list[str]:
        return [each["Prefix"] for each in bucket.clients[0].list_object_versions(Delimiter="b")["CommonPrefixes"]]

    bucket = attached(nodes, moto, prefix)
    bucket.origin.put(f"{prefix}.amberio/left")
    bucket.origin.put(f"{prefix}ab")
    assert common_prefixes() == ["ab"]
    bucket.origin.put(f"{prefix}.ambient/shown")
    assert common_prefixes() == [".amb", "ab"]
