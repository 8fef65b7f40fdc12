"""Attaching, changing and detaching a shared origin, and steering its cache, by the admin API."""

from pathlib import Path
from typing import Any

import pytest

from impl.config.schema import MIB
from integration.support.attached import ORIGIN_SECRET, attached, cache_bytes, refusal, unattached
from integration.support.cluster import Nodes, read_files, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_only_operators_attach_and_nothing_shows_the_secret(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    nodes.client().create_bucket(Bucket=bucket.name)
    assert bucket.ask("PUT origin", by="alice", **bucket.settings()).status == 403
    shown = [bucket.ask("PUT origin", **bucket.settings()), bucket.ask("GET cache")]
    shown += [nodes.request("GET /_admin/v1/origins"), nodes.request("POST /_admin/v1/configuration/export")]
    assert all(reply.status == 200 and bucket.name.encode() in reply.body for reply in shown)
    nodes.client().put_object(Bucket=bucket.name, Key="k", Body=b"of its owner")
    assert bucket.origin.get("k") == b"of its owner"
    contents = (*(reply.body for reply in shown), *read_files(nodes.root).values())
    assert not any(ORIGIN_SECRET.encode() in content for content in contents)


@pytest.mark.parametrize(
    ("wrong", "status", "text"),
    [
        ({"url": "s3://no-such-bucket"}, 400, "NoSuchBucket"),
        ({"url": "photos"}, 400, "s3://BUCKET"),
        ({"url": "s3://photos/../other"}, 400, "s3://BUCKET"),
        ({"endpoint_url": "http://127.0.0.1:1"}, 503, "cannot be reached"),
        ({"endpoint_url": "localhost"}, 400, "use a URL"),
        ({"endpoint_url": "http://[:::]:1"}, 400, "use a URL such as"),
        ({"endpoint_url": "http://[::1]:1", "addressing": "virtual"}, 400, "no valid host"),
        ({"url": "s3://a..b", "addressing": "virtual"}, 400, "no valid host"),
        ({"secret_access_key": None}, 400, "secret_access_key"),
        ({"ttl_s": -1}, 400, "ttl_s"),
    ],
)
def test_a_wrong_origin_is_explained_and_leaves_no_bucket(
    nodes: Nodes, moto: Moto, wrong: dict[str, Any], status: int, text: str
) -> None:
    bucket = unattached(nodes, moto)
    reply = bucket.ask("PUT origin", **bucket.settings() | wrong)
    assert reply.status == status and text in reply.body.decode()
    assert nodes.request(f"HEAD /{bucket.name}").status == 404


@pytest.mark.deep
def test_a_condition_that_the_origin_would_ignore_is_refused(nodes: Nodes, moto: Moto) -> None:
    def ignore_conditions(request: dict[str, Any]) -> None:
        request.pop("HTTP_IF_NONE_MATCH", None)

    bucket, moto.trouble = unattached(nodes, moto), ignore_conditions
    assert "PutObject If-None-Match" in bucket.admin("PUT origin", **bucket.settings())["origin"]["ignored_conditions"]
    etag = bucket.origin.put("k", b"theirs")
    assert refusal(bucket.clients[0].put, "k", b"ours", IfNoneMatch="*") == (501, "NotImplemented")
    bucket.clients[0].put("k", b"ours", IfMatch=etag)


def test_an_anonymous_origin_is_read_without_a_signature_and_never_written(nodes: Nodes, moto: Moto) -> None:
    bucket, requests = unattached(nodes, moto), list[dict[str, Any]]()
    bucket.origin.put("k", b"public", ACL="public-read")
    moto.trouble = requests.append
    bucket.admin("PUT origin", url=bucket.settings()["url"], endpoint_url=moto.url, credentials="anonymous")
    assert bucket.clients[0].get("k") == b"public"
    assert refusal(bucket.clients[0].put, "k") == (403, "AccessDenied")
    assert all(each["REQUEST_METHOD"] in ("GET", "HEAD") and "HTTP_AUTHORIZATION" not in each for each in requests)


def test_a_shared_bucket_has_no_objects_or_rules_of_its_own(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    client = bucket.clients[0]
    client.create_bucket()
    client.put("local")
    assert bucket.ask("PUT origin", **bucket.settings()).code == "AttachmentConflict"
    client.delete_object(Key="local")
    bucket.admin("PUT origin", **bucket.settings())
    assert refusal(client.put_bucket_versioning, VersioningConfiguration={"Status": "Enabled"})[0] == 409
    assert refusal(client.delete_bucket)[0] == 409
    assert nodes.put("n1", f"{bucket.name}/local").code == "AttachmentConflict"
    assert nodes.get("n1", f"{bucket.name}/local").code == "AttachmentConflict"


@pytest.mark.deep
def test_warmed_objects_are_served_from_the_cache_and_pinned_ones_survive_eviction(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, "p")
    bodies = {f"w/{number:02} +": bytes(number) for number in range(66)} | {"w/large": bytes(65 * MIB), "w/z": b"z"}
    for key, body in (*bodies.items(), ("other", b"other")):
        bucket.origin.put(f"p/{key}", body)
    steps = [bucket.admin("POST cache/warm", prefix="w/")]
    while steps[-1]["next_cursor"]:
        steps.append(bucket.admin("POST cache/warm", prefix="w/", cursor=steps[-1]["next_cursor"]))
    assert sum(step["objects"] for step in steps) == len(bodies) and max(step["objects"] for step in steps) <= 64
    assert sum(step["size_bytes"] for step in steps) == sum(map(len, bodies.values()))
    bucket.pin("w/z")
    moto.reset()
    assert all(bucket.clients[1].get(key) == body for key, body in bodies.items())
    assert bucket.admin("POST cache/evict")["size_bytes"] > 65 * MIB
    assert bucket.clients[1].get("w/z") and moto.seen == []
    assert bucket.clients[1].get("w/01 +") and len(moto.seen) == 1


@pytest.mark.deep
def test_a_pinned_object_has_its_checksum_without_the_origin(nodes: Nodes, moto: Moto) -> None:
    bucket, sizes = attached(nodes, moto), {"small": 1, "large": 5 * MIB, "partly read": MIB}
    for key, size_bytes in sizes.items():
        bucket.origin.put(key, bytes(size_bytes), ChecksumAlgorithm="SHA256")
    bucket.clients[0].get("partly read", Range="bytes=0-1")
    bucket.pin("")
    moto.reset()
    assert all("ChecksumSHA256" in bucket.clients[1].head_object(Key=key, ChecksumMode="ENABLED") for key in sizes)
    assert moto.seen == []


@pytest.mark.deep
def test_the_file_shrinks_to_a_lower_limit_without_further_traffic(moto: Moto, tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as node:
        client = attached(node, moto).clients[0]
        for number in range(18):
            client.put(str(number), bytes(4 * MIB))
        node.stop("n1")
        node.more = {"cache": {"size_bytes": MIB}}
        node.start()
        client.head_object(Key="0")
        wait_until(lambda: cache_bytes(node) <= 25 * MIB)


@pytest.mark.deep
def test_access_logs_are_not_sent_where_they_cannot_be_stored(nodes: Nodes, moto: Moto) -> None:
    client = attached(nodes, moto).clients[0]
    logging = {"LoggingEnabled": {"TargetBucket": client.bucket, "TargetPrefix": "logs/"}}
    assert refusal(client.put_bucket_logging, BucketLoggingStatus=logging) == (400, "InvalidTargetBucketForLogging")
