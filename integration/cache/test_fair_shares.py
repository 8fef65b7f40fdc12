"""One origin or one account cannot use up what the others need (docs/reference/limits.md)."""

import json
import random
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from impl.config.schema import MIB
from integration.support.amberio_command import amberio
from integration.support.attached import Attached, BucketClient, attached, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto, stalled
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep

REQUESTS_MAX = 8
REQUESTS_OF_ORIGIN = 7


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    root, limits = tmp_path_factory.mktemp("node"), {"requests_max": REQUESTS_MAX}
    with running(
        Nodes(root, 1, preset=ADMINISTERED, limits=limits, more={"cache": {"size_bytes": 8 * MIB}})
    ) as started:
        yield started
        assert "Traceback" not in started.log("n1")


def begin_read(bucket: Attached, operation: str, **given: str) -> socket.socket:
    """Send a GET, and return its connection."""
    url = urlsplit(bucket.clients[0].s3.generate_presigned_url(operation, {"Bucket": bucket.name, **given}))
    connection = socket.create_connection((url.hostname, url.port))
    connection.sendall(f"GET {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n\r\n".encode())
    return connection


def begin_cold_reads(bucket: Attached, moto: Moto, stack: ExitStack) -> list[socket.socket]:
    """Stall the origin, and return the connections of reads that wait for a body, a list, and lookups."""
    bucket.origin.put("known", bytes(100_000))
    bucket.clients[0].head_object(Key="known")
    stack.enter_context(stalled(moto))
    keys = ["known", *(f"unknown-{number}" for number in range(REQUESTS_OF_ORIGIN - 2))]
    readers = [begin_read(bucket, "list_objects_v2"), *(begin_read(bucket, "get_object", Key=key) for key in keys)]
    for reader in readers:
        stack.enter_context(reader)
    wait_until(lambda: len(moto.seen) >= REQUESTS_OF_ORIGIN)
    return readers


def until_all_have_ended(readers: list[socket.socket]) -> None:
    """Half-close each connection, and assert that the node ends its request.

    The node treats a half-closed connection as closed, while the test can still read the response.
    """
    for reader in readers:
        reader.shutdown(socket.SHUT_WR)
    assert all(b"closed its connection" in reader.makefile("rb").read() for reader in readers)


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_reads_at_a_stalled_origin_stay_in_its_share_and_end_with_their_clients(
    node: Nodes, moto: Moto, mode: str
) -> None:
    bucket = attached(node, moto, mode=mode)
    bucket.clients[0].put("warm", b"1")
    with ExitStack() as stack:
        readers = begin_cold_reads(bucket, moto, stack)
        assert node.request(f"GET /{bucket.name}/warm").status == 503
        assert node.request("GET /", by="alice").status == 200
        until_all_have_ended(readers)
        assert node.request(f"GET /{bucket.name}/warm").status == 200


def test_requests_that_wait_for_a_stalled_default_origin_stay_within_its_share(tmp_path: Path, moto: Moto) -> None:
    moto.reset()
    (origin := BucketClient(moto.client, "stalled-default")).create_bucket()
    s3 = {"bucket": origin.bucket, "credentials": {"access_key_id": "key", "secret_access_key": "secret"}}
    preset = ADMINISTERED.plus(
        archive={"archive_type": "s3", "s3": s3, "mode": "write_back"},
        init_scan={"enabled": True},
        native=None,
        monitoring=None,
    )
    limits, environment = {"requests_max": 2 * REQUESTS_MAX}, {"AWS_ENDPOINT_URL_S3": moto.url}
    with (
        running(Nodes(tmp_path, 1, preset=preset, limits=limits, environment=environment)) as own,
        ExitStack() as stack,
    ):
        plain, other = Attached(own, "plain", origin), attached(own, moto, mode="write_back")
        plain.clients[0].create_bucket()
        if_tagged = {"StringEquals": {"s3:ExistingObjectTag/is": "public"}}
        allow = {"Effect": "Allow", "Action": "s3:GetObjectTagging", "Resource": "*", "Condition": if_tagged}
        user = own.user("reader", ["s3:ListBucket"], ["*"])
        policy = json.dumps({"Version": "2012-10-17", "Statement": [allow]})
        own.iam("PutUserPolicy", "root", UserName="reader", PolicyName="tags", PolicyDocument=policy)
        for bucket in (plain, other):
            bucket.clients[0].put("warm", b"1")
        stack.enter_context(stalled(moto))
        share = 13  # Seven eighths of the account's 14 requests, rounded up.
        for number in range(share):
            stack.enter_context(begin_read(plain, "get_object", Key=f"cold-{number}"))
        wait_until(lambda: sum("cold-" in line for line in moto.seen) >= share)
        for api in ("", "/_/api/v1/blobs"):
            assert [own.request(f"GET {api}/{each.name}/warm").status for each in (plain, other)] == [503, 200], api
        assert refusal(other.clients[0].copy_object, Key="copy", CopySource="plain/warm") == (503, "SlowDown")
        reader = BucketClient(own.client("n1", user["key"], user["secret"]), plain.name)
        assert refusal(reader.get_object_tagging, Key="deferred") == (503, "SlowDown")
        assert not any("deferred" in line for line in moto.seen)


def test_reads_end_with_the_clients_of_http_workers(tmp_path: Path, moto: Moto) -> None:
    own = Nodes(tmp_path, 1, preset=ADMINISTERED)
    own.options = ("--workers", "2")
    with running(own), ExitStack() as stack:
        wait_until(lambda: own.total("http_workers") == 2)
        until_all_have_ended(begin_cold_reads(attached(own, moto), moto, stack))


@pytest.mark.parametrize("reason", ["quarantined", "unfinalized"])
def test_dirty_bytes_slow_down_only_the_writers_of_their_origin(node: Nodes, moto: Moto, reason: str) -> None:
    def put(bucket: Attached, key: str, body: bytes) -> int:
        return node.request(f"PUT /{bucket.name}/{key}", body).status

    def dirty_bytes() -> int:
        return int(full.admin("GET cache")["nodes"]["n1"]["lag"]["dirty_bytes"].get(reason, 0))

    full, other = (attached(node, moto, mode=mode) for mode in ("write_back", "write_through"))
    body = random.randbytes(9 * MIB)
    if reason == "quarantined":
        moto.trouble = lambda request: "refuse" if request["PATH_INFO"].endswith("/large") else None
    else:  # a late request could replace bytes that the key has had before
        for earlier in (body, b"between"):
            assert put(full, "large", earlier) == 200
            full.admin("POST origin/flush")
    assert put(full, "large", body) == 200
    assert [put(other, key, b"1") for key in "ab"] == [200, 200]
    wait_until(lambda: dirty_bytes() >= len(body))
    assert put(full, "small", b"1") == 503
    assert node.request("GET /_/api/v1/healthz").json["status"] == "degraded"
    status = amberio(node.ports["n1"], "origin", "status", full.name)
    assert status.code == 1 and f"MiB {reason}" in status.out
    full.clients[0].delete_object(Key="large")
    assert put(full, "small", b"1") == 200
