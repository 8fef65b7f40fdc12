"""Shared buckets while the origin, nodes and disks fail."""

import random
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from integration.support.attached import Attached, BucketClient, attached, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Fault, Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate

KEYS = [f"k{number}" for number in range(4)]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ("refuse", (503, "ServiceUnavailable")),
        ("throttle", (503, "SlowDown")),
        ("fail", (503, "ServiceUnavailable")),
        ("cut", (503, "ServiceUnavailable")),
    ],
)
def test_an_error_of_the_origin_is_never_a_500(
    nodes: Nodes, moto: Moto, fault: Fault, expected: tuple[int, str]
) -> None:
    bucket = attached(nodes, moto)
    bucket.clients[0].put("cached", b"cached")
    moto.trouble = lambda _: fault
    for client in bucket.clients:
        assert refusal(client.get, "k") == refusal(client.put, "k", b"x") == refusal(client.listed) == expected
        assert client.get("cached") == b"cached"


def test_the_origins_retry_after_reaches_the_client_through_any_node(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    moto.trouble = lambda _: "throttle"
    assert {nodes.request(f"GET /{bucket.name}/k", at=node).headers.get("retry-after") for node in nodes.names} == {"0"}


@pytest.mark.parametrize("fault", ["cut", "refuse"])
def test_the_status_follows_the_origin_without_any_client(nodes: Nodes, moto: Moto, fault: Fault) -> None:
    bucket = attached(nodes, moto)
    moto.trouble = lambda _: fault
    assert nodes.amberio("origin", "status", bucket.name).code == 1
    assert nodes.request("GET /_/api/v1/healthz").json["status"] == "degraded"
    moto.reset()
    assert not any(report["traffic"]["trouble"] for report in bucket.admin("GET cache")["nodes"].values())


@pytest.mark.deep
def test_a_write_whose_response_is_lost_is_sent_once_and_has_an_unknown_outcome(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    etag = bucket.clients[0].put("k", b"old")
    moto.reset()
    moto.trouble = lambda request: "lose" if request["REQUEST_METHOD"] == "PUT" else None
    reply = nodes.request(f"PUT /{bucket.name}/k", b"new", if_match=etag)
    assert (reply.status, reply.headers["x-amberio-outcome"], len(moto.seen)) == (503, "unknown", 1)
    assert bucket.clients[1].get("k") == b"new"


@pytest.mark.deep
def test_an_expired_object_is_served_in_an_outage_only_if_allowed_and_is_marked(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, ttl_s=0)
    read = f"GET /{bucket.name}/k"
    bucket.clients[0].put("k", b"body")
    moto.trouble = lambda _: "cut"
    assert nodes.request(read).status == 503
    bucket.admin("POST origin", serves_stale=True)
    for node in nodes.names:
        reply = nodes.request(read, at=node)
        assert (reply.body, reply.headers["x-amberio-cache"]) == (b"body", "stale")
    assert nodes.request(read, cache_control="no-cache").status == 503
    assert any(report["traffic"]["trouble"] for report in bucket.admin("GET cache")["nodes"].values())
    moto.trouble = lambda _: "refuse"
    wait_until(lambda: b"InvalidAccessKeyId" in nodes.request(read).body)


@pytest.mark.deep
def test_nodes_that_were_paused_in_turn_show_the_writes_that_they_missed_in_an_outage(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    for key in (*KEYS, "folder/n2", "folder/n3", "other/n2", "other/n3", "other/z"):
        bucket.clients[0].put(key, b"old")
    bucket.clients[0].listed()
    for paused, key in zip(("n2", "n3"), KEYS, strict=False):
        nodes.processes[paused].send_signal(signal.SIGSTOP)
        wait_until(lambda: bucket.admin("GET cache")["silent"])
        wait_until(lambda key=key: nodes.request(f"PUT /{bucket.name}/{key}", b"").status == 200)
        for folder in ("folder", "other"):
            bucket.clients[0].delete_object(Key=f"{folder}/{paused}")
        nodes.processes[paused].send_signal(signal.SIGCONT)
        wait_until(lambda: not bucket.admin("GET cache")["silent"])
    moto.trouble = lambda _: "cut"
    for node, client in zip(nodes.names, bucket.clients, strict=True):
        wait_until(lambda at=node: all(nodes.request(f"GET /{bucket.name}/{key}", at=at).status == 200 for key in KEYS))
        assert [client.get(key) for key in KEYS] == [b"", b"", b"old", b"old"]
        assert client.listed() == sorted([*KEYS, "other/z"])
        assert client.listed(Delimiter="/", MaxKeys=1) == KEYS
        assert client.list_objects_v2(Delimiter="/")["CommonPrefixes"] == [{"Prefix": "other/"}]


@pytest.mark.deep
def test_the_cache_outlasts_a_kill_and_is_fetched_again_if_its_file_is_damaged(moto: Moto, tmp_path: Path) -> None:
    body = random.Random(4).randbytes(2**20)
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as node:
        bucket = attached(node, moto)
        bucket.clients[0].put("k", body)
        assert bucket.clients[0].get("k") == body  # This waits until the pages are in their file.
        node.kill("n1")
        moto.trouble = lambda _: "cut"
        node.start()
        assert node.request(f"GET /{bucket.name}/k").body == body
        for pattern in ("cache-n1/*/*", "cache-n1.db"):
            moto.reset()
            node.stop("n1")
            with next(node.disk("n1").glob(pattern)).open("r+b") as file:
                file.seek(10)
                file.write(b"damage" * 20)
            node.start()
            assert node.request(f"GET /{bucket.name}/k").body == body
            assert 0 < moto.sent_bytes <= len(body)


@pytest.mark.deep
def test_two_clusters_and_a_direct_client_lose_no_increment(nodes: Nodes, moto: Moto, tmp_path: Path) -> None:
    """Each increment appends its own name, so that the counter shows which of them it holds."""
    first, rng, acknowledged = attached(nodes, moto), random.Random(5), list[bytes]()

    def increment(number: int, client: BucketClient) -> None:
        attempts, done = count(), 0
        while done < 8:
            name = b"%d.%d" % (number, attempt := next(attempts))
            assert attempt < 5000
            try:
                found = client.get_object(Key="counter")
                client.put("counter", found["Body"].read() + b" " + name, IfMatch=found["ETag"])
            except ClientError as error:
                assert error.response["ResponseMetadata"]["HTTPStatusCode"] in (412, 503)
            except BotoCoreError:
                pass
            else:
                acknowledged.append(name)
                done += 1
            time.sleep(0.05 * rng.random())

    def fault(request: dict[str, Any]) -> Fault | None:
        is_hit = request.get("HTTP_USER_AGENT") == "amberio" and rng.random() < 0.15
        return rng.choice(("lose", "cut", "fail", "throttle")) if is_hit else None

    with running(Nodes(tmp_path, 3, preset=ADMINISTERED)) as others, ThreadPoolExecutor(7) as pool:
        second = Attached(others, first.name, first.origin)
        second.admin("PUT origin", **second.settings())
        first.origin.put("counter", b"start")
        moto.trouble = fault
        ended = pool.map(increment, count(), (*first.clients, *second.clients, first.origin))
        wait_until(lambda: len(acknowledged) >= 10)
        others.kill("n2")
        others.start("n2")
        list(ended)
    held = Counter((first.origin.get("counter") or b"").split())
    assert [held[name] for name in acknowledged] == [1] * 56
