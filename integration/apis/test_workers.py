"""A node with HTTP workers is still one node: in what it answers, counts, logs, reloads and traces."""

import asyncio
import hashlib
import http.client
import json
import os
import random
import re
import signal
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from time import sleep

import pytest
from botocore.exceptions import BotoCoreError

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import moto_server, presets
from integration.support.attached import BucketClient, attached, refusal
from integration.support.cluster import Nodes, children_of, running, wait_until
from integration.support.load import repeating
from integration.support.moto_server import Moto
from integration.support.tls import TlsNodes, certificate
from tracegen.amberio.targets.case import findings
from tracegen.core.run_paths import RunPaths
from tracegen.runner.run import run
from tracegen.systems.loading import load_scenario

pytestmark = pytest.mark.gate

ROOT = {"Authorization": f"Bearer {presets.token('AKIAROOT')}"}
GETS = 'http_request_seconds_count{operation="s3_get_object",status="200"}'


def with_workers(root: Path, count: int = 2) -> TlsNodes:
    nodes = TlsNodes(root, 1, preset=presets.ADMINISTERED, files=certificate(root, "first"))
    nodes.options, nodes.more = ("--workers", str(count)), {"audit": {"objects": True}}
    nodes.s3 = {"rules": {"access_logs_every_s": 0.5}}
    return nodes


def wait_for_workers(nodes: Nodes, count: int = 2) -> list[int]:
    wait_until(lambda: nodes.total("http_workers") == count)
    return children_of(nodes.pid("n1"))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsNodes]:
    with running(with_workers(tmp_path_factory.mktemp("workers"))) as started:
        wait_for_workers(started)
        yield started


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


@pytest.fixture
def bucket(nodes: Nodes, request: pytest.FixtureRequest) -> BucketClient:
    client = BucketClient(nodes.client(key="AKIAROOT"), re.sub(r"[^a-z0-9]+", "-", request.node.name)[:50] + "x")
    client.create_bucket()
    return client


class Connection:
    """One connection, which stays with one process."""

    def __init__(self, nodes: Nodes) -> None:
        self.http = http.client.HTTPConnection(nodes.address(), timeout=60)
        self.ask("GET", "/")

    def ask(self, method: str, target: str, body: bytes | None = None, headers: dict[str, str] = ROOT) -> int:
        self.http.request(method, target, body, headers)
        response = self.http.getresponse()
        response.read()
        self.worker = str(response.getheader("x-amberio-request-id")).split("-")[2]
        return response.status

    def close(self) -> None:
        self.http.close()


@pytest.fixture
def to_each(nodes: Nodes) -> Iterator[list[Connection]]:
    """Yield one connection to each of the two HTTP workers."""
    with ExitStack() as stack:
        by_worker: dict[str, Connection] = {}
        while len(by_worker) < 2:
            connection = stack.enter_context(closing(Connection(nodes)))
            assert connection.worker.startswith("w")
            by_worker[connection.worker] = connection
        yield list(by_worker.values())


def test_workers_serve_frequent_operations_themselves_and_forward_the_rest(nodes: Nodes, bucket: BucketClient) -> None:
    large = random.randbytes(9 * 2**20)
    forwarded = nodes.total("http_forwarded_total")
    bucket.put("large", large)
    bucket.put_object_tagging(Key="large", Tagging={"TagSet": []})
    assert nodes.total("http_forwarded_total") == forwarded + 2
    bucket.put("small", b"small")
    assert (bucket.get("small"), bucket.get("large"), bucket.get("none")) == (b"small", large, None)
    assert bucket.get("large", Range="bytes=8000000-8999999") == large[8_000_000:9_000_000]
    bucket.delete_object(Key="small")
    assert bucket.listed() == ["large"]
    assert nodes.total("http_forwarded_total") == forwarded + 2


def test_a_worker_reads_parts_from_the_disk_and_serves_none_that_is_corrupt(nodes: Nodes, bucket: BucketClient) -> None:
    first, second = random.randbytes(8 * 2**20), random.randbytes(2**20)
    bucket.put("large", first + second)
    assert [bucket.get("large", Range="bytes=-1000") for _ in range(3)] == [second[-1000:]] * 3
    (file,) = nodes.disk("n1").rglob(hashlib.sha256(second).hexdigest())
    file.write_bytes(second[:1000] + bytes(100) + second[1100:])
    with pytest.raises(BotoCoreError):  # the only copy is lost, so the response is cut off
        bucket.get("large")
    assert nodes.total("parts_corrupt_total") == 1


def test_a_change_of_a_bucket_holds_in_every_worker_once_it_is_answered(
    bucket: BucketClient, to_each: list[Connection]
) -> None:
    bucket.put("key")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": f"arn:aws:s3:::{bucket.bucket}/*"}
    bucket.delete_public_access_block()
    for _ in range(5):
        bucket.put_bucket_policy(Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        assert [each.ask("GET", f"/{bucket.bucket}/key", headers={}) for each in 2 * to_each] == [200] * 4
        bucket.delete_bucket_policy()
        assert [each.ask("GET", f"/{bucket.bucket}/key", headers={}) for each in 2 * to_each] == [403] * 4


def test_a_reload_of_keys_and_certificate_reaches_every_worker(nodes: TlsNodes, to_each: list[Connection]) -> None:
    bobs = {"Authorization": f"Bearer {presets.token('AKIABOB')}"}
    assert to_each[0].ask("PUT", "/of-bob", headers=bobs) == 200
    assert [each.ask("GET", "/of-bob", headers=bobs) for each in to_each] == [200, 200]
    nodes.write_keys(key for key in nodes.preset.keys if key["name"] != "bob")
    nodes.files = certificate(nodes.root, "second")
    nodes.config("n1")
    assert nodes.request("POST /_admin/v1/nodes/n1/reload").status == 200
    Path(nodes.files["key_file"]).unlink()
    assert [each.ask("GET", "/of-bob", headers=bobs) for each in to_each] == [403, 403]
    trusted = ssl.create_default_context(cafile=nodes.files["certificate_file"])
    with ExitStack() as stack:
        for _ in range(4):
            secure = http.client.HTTPSConnection("127.0.0.1", nodes.tls_port, context=trusted)
            stack.enter_context(closing(secure)).request("GET", "/", headers=ROOT)
            assert "-w" in str(secure.getresponse().getheader("x-amberio-request-id"))


def test_all_workers_of_a_node_share_one_rate_limit(nodes: Nodes, to_each: list[Connection]) -> None:
    alices = {"Authorization": f"Bearer {presets.token('AKIAALICE')}"}
    assert to_each[0].ask("PUT", "/of-alice", headers=alices) == 200
    assert nodes.request("PUT /_admin/v1/limits/alice", b'{"requests_per_s": 0.01}').status == 200
    assert [each.ask("GET", "/of-alice", headers=alices) for each in 2 * to_each] == [200, 503, 503, 503]


def test_a_quota_counts_what_workers_wrote_while_it_was_lifted(nodes: Nodes, bucket: BucketClient) -> None:
    def set_quota(objects: int | None) -> None:
        body = json.dumps({"objects_max": objects}).encode()
        assert nodes.request(f"PUT /_admin/v1/buckets/{bucket.bucket}/quota", body).status == 200

    set_quota(2)
    bucket.put("first")
    set_quota(None)
    bucket.put("second")
    set_quota(2)
    assert refusal(bucket.put, "third")[1] == "QuotaExceeded"


def test_metrics_and_audit_log_have_the_requests_of_all_workers(
    nodes: Nodes, bucket: BucketClient, to_each: list[Connection]
) -> None:
    bucket.put("key")
    bucket.get("key")
    before, target = nodes.total(GETS), f"/{bucket.bucket}/key"
    assert [each.ask("GET", target) for each in 3 * to_each] == [200] * 6
    assert nodes.total(GETS) == before + 6
    assert [each.ask("DELETE", target, headers={}) for each in to_each] == [403, 403]
    events = nodes.request("GET /_admin/v1/audit").json["events"]
    assert sorted(event["kind"] for event in events if event["resource"] == target) == ["denial", "denial", "object"]


def test_a_delete_that_bypasses_a_retention_is_audited_as_a_change(
    nodes: Nodes, bucket: BucketClient, to_each: list[Connection]
) -> None:
    bucket.put("key")
    target = f"/{bucket.bucket}/key"
    bypass = ROOT | {"x-amz-bypass-governance-retention": "true"}
    assert to_each[0].ask("DELETE", f"{target}?versionId=null", headers=bypass) == 204
    events = nodes.request("GET /_admin/v1/audit").json["events"]
    assert [event["kind"] for event in events if event["resource"] == target] == ["change", "object"]


def test_the_access_log_has_the_requests_of_workers(nodes: Nodes, bucket: BucketClient) -> None:
    logs = BucketClient(bucket.s3, "access-logs")
    logs.create_bucket()
    statement = {"Effect": "Allow", "Principal": {"Service": "logging.s3.amazonaws.com"}, "Action": "s3:PutObject"}
    logs.put_bucket_policy(Policy=json.dumps({"Statement": [statement | {"Resource": "arn:aws:s3:::access-logs/*"}]}))
    bucket.put_bucket_logging(BucketLoggingStatus={"LoggingEnabled": {"TargetBucket": logs.bucket, "TargetPrefix": ""}})
    bucket.get("wanted")
    wait_until(lambda: any(b"REST.GET.OBJECT wanted" in (logs.get(key) or b"") for key in logs.listed()), every_s=0.2)


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_workers_serve_a_cache_and_count_its_misses(nodes: Nodes, moto: Moto, mode: str) -> None:
    cached, body = attached(nodes, moto, mode=mode), random.randbytes(300_000)
    cached.origin.put("key", body)
    forwarded = nodes.total("http_forwarded_total")
    assert [cached.clients[0].get("key") for _ in range(3)] == [body] * 3
    counted = [nodes.total(f'cache_{what}_total{{bucket="{cached.name}"}}') for what in ("reads", "misses")]
    assert (counted, nodes.total("http_forwarded_total")) == ([3, 1], forwarded)


def test_a_client_that_leaves_midway_leaves_nothing_behind(nodes: Nodes, bucket: BucketClient) -> None:
    bucket.put("large", random.randbytes(20 * 2**20))
    head = f"/{bucket.bucket}/large HTTP/1.1\r\nHost: node\r\nAuthorization: {ROOT['Authorization']}\r\n"
    for request, resource in (f"GET {head}\r\n", "download"), (f"PUT {head}Content-Length: 9999999\r\n\r\n", "upload"):
        in_use = f'in_use{{resource="{resource}_bytes"}}'
        with socket.create_connection(("127.0.0.1", nodes.ports["n1"])) as client:
            client.sendall(request.encode() + (bytes(2**20) if resource == "upload" else b""))
            wait_until(lambda in_use=in_use: nodes.total(in_use))
        wait_until(lambda in_use=in_use: not nodes.total(in_use))
    assert bucket.head_object(Key="large")["ContentLength"] == 20 * 2**20


def test_dead_workers_are_restarted_and_the_node_serves_meanwhile(nodes: Nodes, bucket: BucketClient) -> None:
    bucket.put("key", b"kept")
    bucket.get("key")
    counted = nodes.total(GETS)
    for pid in (killed := wait_for_workers(nodes)):
        os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not set(killed) & set(children_of(nodes.pid("n1"))))
    assert nodes.request(f"GET /{bucket.bucket}/key").body == b"kept"
    wait_for_workers(nodes)
    assert (nodes.total("http_worker_restarts_total"), nodes.total(GETS)) == (2, counted + 1)
    assert_moved(nodes.scrape(), metrics.HTTP_WORKERS, metrics.HTTP_WORKER_RESTARTS)
    assert_moved(nodes.scrape(), metrics.HTTP_WORKER_CPU_SECONDS, metrics.HTTP_FORWARDED)


@pytest.mark.deep
def test_a_stop_waits_for_the_requests_of_workers_and_their_number_may_change(tmp_path: Path) -> None:
    with running(with_workers(tmp_path)) as nodes, closing(Connection(nodes)) as client:
        workers = wait_for_workers(nodes)
        assert client.ask("PUT", "/bucket") == 200
        client.http.request("PUT", "/bucket/key", headers=ROOT | {"Content-Length": "100000"})
        wait_until(lambda: nodes.total("http_in_flight") == 2)
        with ThreadPoolExecutor(1) as threads:
            stopping = threads.submit(nodes.stop, "n1")
            wait_until(lambda: '"draining"' in nodes.log("n1"))
            client.http.send(bytes(100_000))
            assert (client.http.getresponse().status, stopping.result()) == (200, 0)
        assert not any(Path(f"/proc/{pid}").exists() for pid in workers)

        nodes.options = ("--workers", "3")
        nodes.start()
        workers = wait_for_workers(nodes, 3)
        assert nodes.request("GET /bucket/key").body == bytes(100_000)
        nodes.kill("n1")
        wait_until(lambda: not any(map(is_worker, workers)), "a worker has outlived its node")


@pytest.mark.deep
def test_a_run_in_which_buckets_change_and_workers_and_nodes_are_killed_is_accepted(tmp_path: Path) -> None:
    system, scenario = load_scenario("leases-recalled", options={"workers": "2"})
    paths, killed = RunPaths(tmp_path / "run"), []

    def kill_a_worker() -> None:
        sleep(1)
        with suppress(OSError):  # a process has just ended
            pids = (int(each.name) for each in Path("/proc").glob("[0-9]*"))
            workers = [
                pid for pid in filter(is_worker, pids) if paths.root in Path(f"/proc/{pid}/cwd").resolve().parents
            ]
            has_load = any(b"leases-recalled/k0" in file.read_bytes() for file in paths.traces.glob("*.ndjson"))
            if workers and has_load and len(killed) < 2:
                killed.append(random.choice(workers))
                os.kill(killed[-1], signal.SIGKILL)

    with repeating(kill_a_worker):
        verdict = asyncio.run(run(system, scenario, paths, backend="process"))
    assert (verdict.status, bool(killed)) == ("accepted", True), (findings(verdict), verdict.reasons)


def is_worker(pid: int) -> bool:
    with suppress(OSError):
        return b"http_workers.worker" in Path(f"/proc/{pid}/cmdline").read_bytes()
    return False
