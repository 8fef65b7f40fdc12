"""gRPC on a real node, with grpcio's client and with Go's: the objects of S3, under the rules of S3."""

import hashlib
import json
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base import metrics
from impl.tests.moved import assert_moved, moved
from integration.support.cluster import read_files, running, wait_until
from integration.support.grpc_client import (
    METHODS,
    TIMEOUT_S,
    Client,
    GrpcNodes,
    channel_to,
    credentials,
    from_address,
    status,
)
from integration.support.packages import from_conda_forge
from integration.support.s3_fixtures import LARGE, bucket, s3  # noqa: F401 - fixtures

# ruff: noqa: F811

CALLS_MAX = 3
PROXY = "127.0.0.3"
MIB = 1024 * 1024


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GrpcNodes]:
    more = {"grpc": {"enabled": True, "calls_max": CALLS_MAX}, "access": {"trusted_proxies": [PROXY]}}
    nodes = GrpcNodes(tmp_path_factory.mktemp("grpc"), 1, more=more)
    with running(nodes):
        yield nodes
        assert nodes.stop("n1") == 0
        assert "Traceback" not in nodes.log("n1")


@pytest.fixture(scope="module")
def alice(nodes: GrpcNodes) -> Client:
    return nodes.grpc()


def test_the_basic_bucket_and_object_calls_follow_the_contract(alice: Client) -> None:
    name = {"name": "contract"}
    assert [alice.call("CreateBucket", bucket=name).created for _ in range(2)] == [True, False]
    put = alice.call("PutObject", "contract/a", data=b"meow", content_type="text/plain", metadata={"By": "Zoë"})
    got = alice.call("GetObject", "contract/a")
    (listed,) = alice.call("ListObjects", bucket="contract").objects
    assert (got.data, got.content_type, listed.key, listed.content_type) == (b"meow", "text/plain", "a", "text/plain")
    for each in (put, got, listed, alice.call("HeadObject", "contract/a")):
        assert (each.etag, each.size, dict(each.metadata)) == (hashlib.md5(b"meow").hexdigest(), 4, {"by": "Zoë"})
        assert each.last_modified.seconds == put.last_modified.seconds > 0
    with status("FAILED_PRECONDITION", "BucketNotEmpty"):
        alice.call("DeleteBucket", bucket=name)
    assert [alice.call("DeleteObject", "contract/a").deleted for _ in range(2)] == [True, False]
    with status("NOT_FOUND", "NoSuchKey"):
        alice.call("HeadObject", "contract/a")
    assert alice.call("DeleteBucket", bucket=name).deleted
    with status("NOT_FOUND", "NoSuchBucket"):
        alice.call("ListObjects", bucket="contract")


@pytest.mark.deep
def test_any_key_names_the_same_object_as_in_s3(alice: Client, s3: Any, bucket: str, is_small: bool) -> None:
    @given(key=st.text(min_size=1, max_size=12), body=st.binary(max_size=20))
    @example(key="/../a b+c%2F?acl#\r", body=b"")
    @settings(max_examples=10 if is_small else 100)
    def holds(key: str, body: bytes) -> None:
        alice.call("PutObject", f"{bucket}/{key}", data=body)
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body
        assert alice.call("ListObjects", bucket=bucket, prefix=key, limit=1).objects[0].key == key

    holds()


def test_pages_have_each_key_and_common_prefix_once(alice: Client, bucket: str) -> None:
    for key in ("a", "b", "c d/1", "c d/2", "e"):
        alice.call("PutObject", f"{bucket}/{key}")
    asked = {"bucket": bucket, "limit": 2, "delimiter": "/", "start_after": "a", "brief": True}
    first = alice.call("ListObjects", **asked)
    last = alice.call("ListObjects", page_token=first.next_page_token, **asked)
    pages = [[*(each.key for each in page.objects), *page.common_prefixes] for page in (first, last)]
    assert (pages, last.next_page_token) == ([["b", "c d/"], ["e"]], "")


@pytest.mark.deep
def test_conditions_are_exact_and_a_retry_takes_effect_once(alice: Client, bucket: str) -> None:
    path, create = f"{bucket}/a", {"data": b"one", "if_none_match": "*"}
    first = alice.call("PutObject", path, write_id="w", **create)
    time.sleep(1)  # so that the two differ in `last_modified`
    second = alice.call("PutObject", path, data=b"two", if_match=first.etag)
    assert alice.call("PutObject", path, write_id="w", **create) == first
    with status("FAILED_PRECONDITION"):
        alice.call("PutObject", path, **create)
    for method in ("PutObject", "GetObject", "DeleteObject"):
        with status("FAILED_PRECONDITION"):
            alice.call(method, path, if_match=first.etag)
    assert alice.call("GetObject", path, if_none_match=second.etag).not_modified


def test_versions_are_read_and_deleted_by_their_id(alice: Client, s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    path = f"{bucket}/a"
    put, marker = alice.call("PutObject", path, data=b"old"), alice.call("DeleteObject", path)
    assert marker.delete_marker and alice.call("GetObject", path, version_id=put.version_id).data == b"old"
    alice.call("DeleteObject", path, version_id=marker.version_id)
    assert alice.call("GetObject", path).data == b"old"


def test_a_large_object_is_streamed_or_read_in_ranges(nodes: GrpcNodes, alice: Client, bucket: str) -> None:
    path = f"{bucket}/large"
    alice.upload(path, (LARGE[at : at + MIB] for at in range(0, len(LARGE), MIB)), size=len(LARGE)).result()
    assert b"".join(each.data for each in alice.call("GetObjectStream", path)) == LARGE
    piece = alice.call("GetObject", path, offset=8 * MIB - 5, length=10)
    assert (piece.data, piece.size) == (LARGE[8 * MIB - 5 : 8 * MIB + 5], len(LARGE))
    assert alice.call("GetObject", path, offset=len(LARGE) - 1, length=2**64 - 1).data == LARGE[-1:]
    with status("OUT_OF_RANGE"):
        alice.call("GetObject", path, offset=2**64 - 1)
    with status("RESOURCE_EXHAUSTED"):
        alice.call("GetObject", path)
    with status("RESOURCE_EXHAUSTED"):
        alice.call("PutObject", path, data=LARGE)
    abandoned = alice.call("GetObjectStream", path)
    next(abandoned)
    abandoned.cancel()
    wait_until(lambda: not moved(nodes.scrape()) & {metrics.IN_USE.name, metrics.GRPC_IN_FLIGHT.name})


@pytest.mark.parametrize("size", [None, 0, 100_000, 199_999, 200_001])
def test_a_stream_of_another_size_than_announced_writes_nothing(alice: Client, bucket: str, size: int | None) -> None:
    with status("INVALID_ARGUMENT"):
        alice.upload(f"{bucket}/a", [bytes(100_000)] * 2, size=size).result()
    assert not alice.call("ListObjects", bucket=bucket).objects


def test_no_field_can_turn_a_call_into_another_request(nodes: GrpcNodes, alice: Client, bucket: str) -> None:
    for named in ({"bucket": bucket}, {"key": bucket}, {"bucket": f"{bucket}/a", "key": "b"}, {}):
        with status("INVALID_ARGUMENT"):
            alice.call("DeleteObject", object=named)
    for fields in ({"content_type": "a\r\nb: c"}, {"metadata": {"a": "\n"}}, {"metadata": {"a: b": ""}}):
        with status("INVALID_ARGUMENT"):
            alice.call("PutObject", f"{bucket}/a", **fields)
    with status("INVALID_ARGUMENT"):
        nodes.grpc("n1", credentials("AKIAALICE") | {"x-amz-copy-source": "abc/d"}).call("PutObject", f"{bucket}/a")
    with status("INVALID_ARGUMENT"):
        alice.channel.unary_unary("/mems3.v1.ObjectStore/PutObject")(b"\xff", timeout=TIMEOUT_S)
    assert not alice.call("ListObjects", bucket=bucket).objects


@pytest.mark.parametrize("method", list(METHODS))
def test_an_outsider_gets_nothing(nodes: GrpcNodes, alice: Client, bucket: str, method: str) -> None:
    path = f"{bucket}/a"
    alice.call("PutObject", path, data=b"meow")
    outsiders = (
        ({}, "UNAUTHENTICATED"),
        (credentials("AKIAALICE") | {"x-secret-key": "wrong"}, "PERMISSION_DENIED"),
        (credentials("AKIABOB"), "ALREADY_EXISTS" if method == "CreateBucket" else "PERMISSION_DENIED"),
    )
    for metadata, expected in outsiders:
        client = nodes.grpc("n1", metadata)
        with status(expected):
            if method == "PutObjectStream":
                client.upload(path, (), size=0).result()
            elif method == "GetObjectStream":
                next(client.call(method, path))
            elif method.endswith("Object"):
                client.call(method, path)
            else:
                client.call(method, bucket=bucket if method == "ListObjects" else {"name": bucket})
    assert alice.call("GetObject", path).data == b"meow"


def test_the_permission_to_list_reveals_no_metadata(nodes: GrpcNodes, alice: Client, s3: Any, bucket: str) -> None:
    s3.delete_public_access_block(Bucket=bucket)
    alice.call("PutObject", f"{bucket}/a", metadata={"secret": "yes"})
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{bucket}"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [allow]}))
    (listed,) = nodes.grpc("n1", credentials("AKIABOB")).call("ListObjects", bucket=bucket).objects
    assert (listed.key, listed.content_type, dict(listed.metadata)) == ("a", "", {})


def test_a_policy_sees_the_address_of_the_client_and_not_of_the_relay(nodes: GrpcNodes, s3: Any, bucket: str) -> None:
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{bucket}"}
    local = {"Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [allow | local]}))
    metadata = credentials("AKIABOB") | {"x-forwarded-for": "127.0.0.1"}
    nodes.grpc("n1", metadata).call("ListObjects", bucket=bucket)
    with from_address("127.0.0.2", nodes.ports["n1"]) as port, status("PERMISSION_DENIED"):
        Client(channel_to(port), metadata).call("ListObjects", bucket=bucket)
    with from_address(PROXY, nodes.ports["n1"]) as port:
        Client(channel_to(port), metadata).call("ListObjects", bucket=bucket)


def test_an_iam_user_and_its_session_have_the_rights_of_its_policy_until_revoked(nodes: GrpcNodes, bucket: str) -> None:
    def aws(service: str, key_id: str, secret: str) -> Any:
        url = f"http://127.0.0.1:{nodes.ports['n1']}"
        return boto3.client(
            service, "us-east-1", endpoint_url=url, aws_access_key_id=key_id, aws_secret_access_key=secret
        )

    def metadata(key: dict[str, str]) -> dict[str, str]:
        return {"x-access-key": key["AccessKeyId"], "x-secret-key": key["SecretAccessKey"]}

    iam = aws("iam", *credentials("AKIAALICE").values())
    iam.create_user(UserName="writer")
    allow = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [allow]})
    iam.put_user_policy(UserName="writer", PolicyName="write", PolicyDocument=policy)
    user = metadata(iam.create_access_key(UserName="writer")["AccessKey"])
    session = aws("sts", *user.values()).get_session_token()["Credentials"]
    clients = (
        nodes.grpc("n1", user),
        nodes.grpc("n1", metadata(session) | {"x-amz-security-token": session["SessionToken"]}),
    )
    for client in clients:
        client.call("PutObject", f"{bucket}/a")
        with status("PERMISSION_DENIED"):
            client.call("GetObject", f"{bucket}/a")
    iam.delete_access_key(UserName="writer", AccessKeyId=user["x-access-key"])
    with status("PERMISSION_DENIED"):
        clients[0].call("PutObject", f"{bucket}/a")


def test_a_buckets_default_retention_protects_what_grpc_writes(alice: Client, s3: Any) -> None:
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    put = alice.call("PutObject", "locked/a", data=b"kept")
    with status("PERMISSION_DENIED"):
        alice.call("DeleteObject", "locked/a", version_id=put.version_id)


def test_what_grpc_writes_can_be_encrypted(nodes: GrpcNodes, alice: Client, bucket: str) -> None:
    encrypting = nodes.grpc("n1", credentials("AKIAALICE") | {"x-amz-server-side-encryption": "AES256"})
    body = b"plain text" * 10_000
    encrypting.upload(f"{bucket}/a", [body], size=len(body)).result()
    assert alice.call("GetObject", f"{bucket}/a").data == body
    assert not any(b"plain text" in part for part in read_files(nodes.disk("n1"), "slots/*/parts/*").values())


def test_calls_beyond_the_limit_are_shed_fairly_and_cancelled_ones_free_their_place(
    nodes: GrpcNodes, alice: Client, bucket: str
) -> None:
    over = threading.Event()
    stalled = [alice.upload(f"{bucket}/a", iter(over.wait, True), size=MIB, data=b"x") for _ in range(CALLS_MAX)]
    try:
        wait_until(lambda: f"amberio_grpc_in_flight {CALLS_MAX}.0".encode() in nodes.scrape())
        with status("RESOURCE_EXHAUSTED", "SlowDown"):
            alice.call("ListObjects", bucket=bucket)
        health = health_pb2_grpc.HealthStub(alice.channel).Check(health_pb2.HealthCheckRequest())
        assert health.status == health.SERVING
        assert_moved(nodes.scrape(), metrics.GRPC_CALL_SECONDS, metrics.GRPC_IN_FLIGHT, metrics.GRPC_CONNECTIONS)
        with from_address("127.0.0.2", nodes.ports["n1"]) as port:
            Client(channel_to(port), credentials("AKIAALICE")).call("ListObjects", bucket=bucket)
        wait_until(lambda: any(each.done() for each in stalled))
        assert [each.code().name for each in stalled if each.done()] == ["RESOURCE_EXHAUSTED"]
    finally:
        for each in stalled:
            each.cancel()
        over.set()
    wait_until(lambda: metrics.GRPC_IN_FLIGHT.name not in moved(nodes.scrape()))
    assert not alice.call("ListObjects", bucket=bucket).objects


@pytest.mark.parametrize("opening", [b"PUT / HTTP/1.1\r\nhost: a\r\n\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"])
def test_the_protocol_is_recognised_if_its_first_byte_comes_alone(nodes: GrpcNodes, opening: bytes) -> None:
    with socket.create_connection(("127.0.0.1", nodes.ports["n1"]), TIMEOUT_S) as connection:
        connection.sendall(opening[:1])
        time.sleep(0.05)
        connection.sendall(opening[1:])
        response = connection.recv(100)
    settings_frame = 4
    assert response[3] == settings_frame if opening.startswith(b"PRI") else response.startswith(b"HTTP/1.1 405")


@pytest.mark.clients
def test_a_go_client_needs_only_reflection(nodes: GrpcNodes, bucket: str) -> None:
    command = [from_conda_forge("grpcurl"), "-plaintext"]
    command += [f"-H={name}: {value}" for name, value in credentials("AKIAALICE").items()]

    def grpcurl(method: str, *sent: object) -> str:
        arguments = ["-d", " ".join(map(json.dumps, sent)), f"127.0.0.1:{nodes.ports['n1']}", method]
        done = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S)
        return done.stdout + done.stderr

    named = {"object": {"bucket": bucket, "key": "a"}}
    assert "mems3.v1.ObjectStore" in grpcurl("list")
    assert '"SERVING"' in grpcurl("grpc.health.v1.Health/Check", {})
    assert "Code: NotFound" in grpcurl("mems3.v1.ObjectStore/GetObject", named)
    grpcurl("mems3.v1.ObjectStore/PutObjectStream", named | {"size": 6, "data": "YWJj"}, {"data": "ZGVm"})
    assert json.loads(grpcurl("mems3.v1.ObjectStore/GetObject", named))["data"] == "YWJjZGVm"
    assert '"YWJjZGVm"' in grpcurl("mems3.v1.ObjectStore/GetObjectStream", named)
