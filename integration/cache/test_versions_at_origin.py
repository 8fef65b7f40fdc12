"""Every version of an exclusive bucket reaches its origin, below a prefix that clients cannot use."""

import random

import pytest

from integration.support.attached import Attached, attached, refusal
from integration.support.cluster import Nodes
from integration.support.moto_server import Moto
from tracegen.amberio.cluster.origin.records import OriginVersion, versions_in

pytestmark = pytest.mark.deep


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_clients_neither_see_nor_change_the_reserved_prefix(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket = attached(nodes, moto, "site/", mode=mode)
    client, hidden = bucket.clients[0], [f"site/.amberio/other/{number}" for number in range(5)]
    for key in ("site/-", *hidden, "site/a"):
        bucket.origin.put(key, b"theirs")
    for operation in ("list_objects", "list_objects_v2"):
        pages = client.s3.get_paginator(operation).paginate(Bucket=bucket.name, MaxKeys=2)
        assert [item["Key"] for page in pages for item in page.get("Contents", ())] == ["-", "a"]
    for key in (".amberio/other/0", "a/../.amberio/other/0"):
        assert refusal(client.put, key)[0] == 400
        assert refusal(client.get_object, Key=key)[0] in (400, 404)
    client.delete_objects(Delete={"Objects": [{"Key": ".amberio/other/0"}]})
    assert bucket.origin.listed(Prefix="site/.amberio/other/") == hidden


def versioned(nodes: Nodes, moto: Moto, mode: str) -> Attached:
    bucket = attached(nodes, moto, mode=mode)
    bucket.clients[0].put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    return bucket


def at_origin(bucket: Attached) -> list[OriginVersion]:
    keys = [each["Key"] for each in bucket.origin.list_objects_v2().get("Contents", ())]
    return versions_in({key: bucket.origin.get(key) or b"" for key in keys})


def test_no_delete_marker_is_made_that_could_never_be_shipped(nodes: Nodes, moto: Moto) -> None:
    client = versioned(nodes, moto, "write_back").clients[0]
    assert refusal(client.delete_object, Key=".amberio/k")[0] == 400
    assert "DeleteMarkers" not in client.list_object_versions()


def test_each_change_of_a_version_is_at_the_origin_when_it_is_acknowledged(nodes: Nodes, moto: Moto) -> None:
    bucket, large = versioned(nodes, moto, "write_through"), random.randbytes(100_000)
    client = bucket.clients[0]
    bucket.origin.put("k", b"from before")
    assert client.get("k") == b"from before"
    old, new = (client.put_object(Key="k", Body=body)["VersionId"] for body in (large, b"new"))
    marker = client.delete_object(Key="k")["VersionId"]
    assert [each.body for each in at_origin(bucket)] == [b"from before", b"", b"new", large]
    assert bucket.origin.get("k") is None
    client.put_object_tagging(Key="k", VersionId=old, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert at_origin(bucket)[-1].attributes["x-amz-tagging"] == "a=b"
    for version in (new, marker):
        client.delete_object(Key="k", VersionId=version)
    assert [each.body for each in at_origin(bucket)] == [b"from before", large]
    assert bucket.origin.get("k") == large


@pytest.mark.parametrize("size_mib", [2, 9])  # the second is shipped in parts
def test_a_large_version_is_kept_beside_its_object(nodes: Nodes, moto: Moto, size_mib: int) -> None:
    bucket, body = versioned(nodes, moto, "write_through"), random.randbytes(size_mib << 20)
    bucket.clients[0].put("k", body)
    bucket.clients[1].put_object_tagging(Key="k", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert moto.received_bytes // len(body) == 3, "as the version's body, as the object, and again with the new tags"
    assert [each.body for each in at_origin(bucket)] == [bucket.origin.get("k")] == [body]


def test_old_and_current_versions_are_evicted_read_from_the_origin_and_restored(nodes: Nodes, moto: Moto) -> None:
    bucket = versioned(nodes, moto, "write_back")
    client = bucket.clients[0]
    bodies = {
        client.put_object(Key="k", Body=body)["VersionId"]: body for body in map(random.randbytes, [999, 99_999] * 2)
    }
    bucket.evict_versions()
    moto.reset()
    assert {version: client.get("k", VersionId=version) for version in bodies} == bodies
    assert moto.sent_bytes >= sum(map(len, bodies.values()))
    client.delete_object(Key="k")
    client.delete_object(Key="gone", VersionId=client.put_object(Key="gone")["VersionId"])
    assert nodes.json("origin", "restore", f"{bucket.name}/") == {"restored": 1, "failed": 0}
    assert bucket.admin("GET cache")["cached_bytes"] >= 3 * sum(map(len, bodies.values()))  # pages, and a quorum
