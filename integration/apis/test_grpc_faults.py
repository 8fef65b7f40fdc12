"""gRPC and the health checks when things go wrong: kills, no quorum, a full disk, a stop, stalled clients. And TLS."""

import json
import os
import random
import signal
import threading
from collections.abc import Iterator
from pathlib import Path

import grpc
import psutil
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from impl.base import metrics
from impl.tests.moved import assert_moved, moved
from integration.support.cluster import running, wait_until
from integration.support.disks import fill
from integration.support.grpc_client import OPTIONS, TIMEOUT_S, Client, GrpcNodes, channel_to, credentials, status
from integration.support.tls import certificate

pytestmark = pytest.mark.deep
BUCKET = {"name": "bucket"}


def watch(client: Client) -> Iterator[str]:
    """Yield each status that the gRPC health service reports."""
    for each in health_pb2_grpc.HealthStub(client.channel).Watch(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S):
        yield each.ServingStatus.Name(each.status)


def readiness(nodes: GrpcNodes) -> tuple[int, str, list[str]]:
    """Return the HTTP status of n1's `/_ready`, the status in its body, and the names of the failing checks."""
    reply = nodes.ask("n1", "GET", "/_ready")
    return reply.status, reply.json["status"], [each["name"] for each in reply.json["checks"] if each["message"]]


def test_a_node_without_a_quorum_says_so_and_acknowledged_writes_survive_kills(tmp_path: Path) -> None:
    nodes = GrpcNodes(tmp_path, 3)
    with running(nodes):
        client = nodes.grpc()
        statuses = watch(client)
        assert next(statuses) == "SERVING"
        client.call("CreateBucket", bucket=BUCKET)
        nodes.kill("n3")
        wait_until(lambda: readiness(nodes) == (200, "degraded", ["peers"]))
        put = client.call("PutObject", "bucket/a", data=b"kept", write_id="w")

        os.kill(nodes.pid("n2"), signal.SIGSTOP)  # to n1, this is a partition
        assert next(statuses) == "NOT_SERVING"
        assert readiness(nodes) == (503, "unhealthy", ["quorum", "peers"])
        assert nodes.ask("n1", "GET", "/_health").status == 200
        with status("UNAVAILABLE") as trailers:
            client.call("PutObject", "bucket/b")
        assert trailers["x-amberio-outcome"] in ("failed", "unknown")
        with status("UNAVAILABLE"):
            client.call("GetObject", "bucket/a")
        assert_moved(nodes.scrape(), metrics.SLOTS_WITHOUT_QUORUM, metrics.QUORUM_LOST, metrics.CHECK_FAILING)
        os.kill(nodes.pid("n2"), signal.SIGCONT)
        assert next(statuses) == "SERVING"

        nodes.close()
        nodes.start()
        assert nodes.grpc("n3").call("GetObject", "bucket/a").data == b"kept"
        assert nodes.grpc("n3").call("PutObject", "bucket/a", data=b"kept", write_id="w") == put


def test_a_full_disk_refuses_writes_and_serves_reads(tmp_path: Path, small_disk: Path) -> None:
    nodes = GrpcNodes(tmp_path, 1, disks={"n1": small_disk / "data"})
    with running(nodes):
        client = nodes.grpc()
        client.call("CreateBucket", bucket=BUCKET)
        client.call("PutObject", "bucket/a", data=b"kept")
        filler = fill(small_disk)
        with status("RESOURCE_EXHAUSTED", "InsufficientStorage"):
            for _ in range(20):  # the node may free some space by cutting its log
                client.call("PutObject", "bucket/b", data=random.randbytes(200_000))
        assert client.call("GetObject", "bucket/a").data == b"kept"
        wait_until(lambda: readiness(nodes) == (200, "degraded", ["disks"]))
        assert_moved(nodes.scrape(), metrics.DISK_FULL)
        filler.unlink()
        client.call("PutObject", "bucket/a", data=bytes(200_000))


def test_a_stopping_node_warns_its_clients_and_finishes_their_calls(tmp_path: Path) -> None:
    nodes = GrpcNodes(tmp_path, 1, limits={"drain_s": 600})
    with running(nodes):
        client, warned = nodes.grpc(), threading.Event()
        client.call("CreateBucket", bucket=BUCKET)
        statuses = watch(client)
        assert next(statuses) == "SERVING"
        upload = client.upload("bucket/a", (piece for piece in [b"late"] if warned.wait(TIMEOUT_S)), size=4)
        wait_until(lambda: metrics.GRPC_IN_FLIGHT.name in moved(nodes.scrape()))
        os.kill(nodes.pid("n1"), signal.SIGTERM)
        assert list(statuses) == ["NOT_SERVING"]
        warned.set()
        assert upload.result().size == 4
        wait_until(lambda: '"stopped"' in nodes.log("n1"))
        assert "connections cut" not in nodes.log("n1") and "Traceback" not in nodes.log("n1")


def test_a_client_that_stops_sending_or_reading_loses_its_call(tmp_path: Path) -> None:
    nodes = GrpcNodes(tmp_path, 1, limits={"body_stall_s": 5, "write_stall_s": 5})
    with running(nodes):
        small_window = (*OPTIONS, ("grpc.http2.bdp_probe", 0))
        reader = Client(grpc.insecure_channel(f"127.0.0.1:{nodes.ports['n1']}", small_window), credentials("AKIAALICE"))
        reader.call("CreateBucket", bucket=BUCKET)
        reader.upload("bucket/a", [bytes(10**6)] * 12, size=12 * 10**6).result()
        unread, over = reader.call("GetObjectStream", "bucket/a"), threading.Event()
        next(unread)
        assert_moved(nodes.scrape(), metrics.IN_USE)
        with status("DEADLINE_EXCEEDED", "RequestTimeout"):
            nodes.grpc().upload("bucket/b", iter(over.wait, True), size=4).result()
        over.set()
        wait_until(lambda: not moved(nodes.scrape()) & {metrics.IN_USE.name, metrics.GRPC_IN_FLIGHT.name})
        with pytest.raises(grpc.RpcError):
            list(unread)
        assert "Traceback" not in nodes.log("n1")


def test_policies_see_whether_a_call_came_by_tls_and_the_relay_cannot_be_skipped(tmp_path: Path) -> None:
    files = certificate(tmp_path, "own")
    nodes = GrpcNodes(tmp_path, 1, listeners=("tls", "grpc"), more={"tls": files})
    ports = {"plain": nodes.ports["n1"]} | {kind: port for (_, kind), port in nodes.listener_ports.items()}
    trust = grpc.ssl_channel_credentials(Path(files["certificate_file"]).read_bytes())
    condition = {"Bool": {"aws:SecureTransport": "true"}}
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bucket/*"}
    with running(nodes):
        nodes.grpc().call("CreateBucket", bucket=BUCKET)
        policy = json.dumps({"Statement": [allow | {"Condition": condition}]})
        nodes.client().delete_public_access_block(Bucket="bucket")
        nodes.client().put_bucket_policy(Bucket="bucket", Policy=policy)
        for kind in nodes.listeners:
            channel = grpc.secure_channel(f"127.0.0.1:{ports[kind]}", trust, OPTIONS)
            Client(channel, credentials("AKIABOB")).call("PutObject", "bucket/a")
        with status("PERMISSION_DENIED"):
            nodes.grpc("n1", credentials("AKIABOB")).call("PutObject", "bucket/a")
        sockets = psutil.Process(nodes.pid("n1")).net_connections()
        (internal,) = {each.laddr.port for each in sockets if each.status == "LISTEN"} - set(ports.values())
        with status("UNAVAILABLE"):
            Client(channel_to(internal), credentials("AKIAALICE")).call("PutObject", "bucket/a")
