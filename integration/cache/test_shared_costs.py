"""What a shared bucket costs, counted at its origin and on the disks."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from impl.config.schema import KIB, MIB
from integration.support.attached import attached, cache_bytes, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED, token

pytestmark = pytest.mark.gate

LARGE = random.Random(1).randbytes(32 * MIB + 123)


@pytest.mark.deep
def test_attaching_costs_the_same_whatever_the_origin_holds_and_leaves_nothing(nodes: Nodes, moto: Moto) -> None:
    costs = set()
    for count in (0, 40):
        bucket = unattached(nodes, moto)
        bucket.origin.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
        for number in range(count):
            bucket.origin.put(f"{number}")
        moto.reset()
        bucket.admin("PUT origin", **bucket.settings())
        costs.add(len(moto.seen))
        left = bucket.origin.list_object_versions()
        assert len(left.get("Versions", ())) + len(left.get("DeleteMarkers", ())) == count
        assert "Uploads" not in bucket.origin.list_multipart_uploads()
    assert len(costs) == 1


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [1, 64 * KIB, 64 * KIB + 1, 4 * MIB, None])
def test_a_cold_read_is_one_request_and_a_warm_one_none(nodes: Nodes, moto: Moto, size_bytes: int | None) -> None:
    bucket, body = attached(nodes, moto), None if size_bytes is None else LARGE[:size_bytes]
    if body is not None:
        bucket.origin.put("k", body)
    moto.reset()
    assert all(client.get("k") == body for client in bucket.clients * 2)
    assert len(moto.seen) == 1


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [0, 1000, MIB + 1])
def test_a_write_costs_a_head_and_leaves_the_object_cached(nodes: Nodes, moto: Moto, size_bytes: int) -> None:
    bucket = attached(nodes, moto)
    bucket.clients[0].put("k", LARGE[:size_bytes])
    assert all(client.get("k") == LARGE[:size_bytes] for client in bucket.clients)
    bucket.clients[1].delete_object(Key="k")
    assert all(client.get("k") is None for client in bucket.clients)
    assert [line.split()[0] for line in moto.seen] == ["PUT", "HEAD", "DELETE"]


@pytest.mark.deep
@pytest.mark.parametrize("span", ["-4096", f"{len(LARGE) - 4096}-{len(LARGE) - 1}", f"{len(LARGE) - 4096}-"])
def test_reading_the_end_of_an_object_fetches_only_those_pages(nodes: Nodes, moto: Moto, span: str) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("k", LARGE)
    moto.reset()
    assert all(client.get("k", Range=f"bytes={span}") == LARGE[-4096:] for client in bucket.clients)
    assert moto.sent_bytes <= 128 * KIB
    assert len(moto.seen) <= (3 if span.endswith("-") else 1)  # an open range: perhaps the size, and its two blocks


def test_a_read_is_a_hit_only_if_its_first_bytes_were_cached(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("k", b"body")
    bucket.clients[0].head_object(Key="k")
    assert [nodes.request(f"GET /{bucket.name}/k").headers["x-amberio-cache"] for _ in range(2)] == ["miss", "hit"]


@pytest.mark.deep
def test_twelve_cold_readers_share_one_fetch_and_the_cluster_keeps_one_copy(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("k", LARGE)
    moto.reset()
    moto.hold_s = 0.2
    with ThreadPoolExecutor(12) as pool:
        assert all(pool.map(lambda client: client.get("k") == LARGE, bucket.clients * 4))
    assert moto.sent_bytes == len(LARGE)
    assert moto.most > 1
    status = bucket.admin("GET cache")
    assert len(LARGE) < status["cached_bytes"] < 1.01 * len(LARGE)
    assert status["saved_bytes"] == 11 * len(LARGE)


@pytest.mark.deep
def test_a_node_copies_an_object_of_one_block_until_that_is_replaced_or_evicted(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)

    def transfers(body: bytes) -> int:
        before_bytes = nodes.total("link_sent_bytes_total")
        assert all(client.get("k") == body for client in bucket.clients)
        return int(nodes.total("link_sent_bytes_total") - before_bytes) // len(body)

    bucket.origin.put("k", first := LARGE[:MIB])
    assert transfers(first) == 2
    transfers(first)  # A body that the origin sends slowly arrives in parts, and leaves no copy.
    assert transfers(first) == 0
    assert bucket.admin("GET cache")["cached_bytes"] < 1.1 * MIB
    bucket.origin.put("k", second := LARGE[-MIB:])
    bucket.admin("POST cache/invalidate", prefix="")
    assert transfers(second) == 2
    bucket.admin("POST cache/evict", prefix="")
    moto.reset()
    assert (transfers(second), moto.sent_bytes) == (2, MIB)


@pytest.mark.deep
def test_sequential_range_reads_are_prefetched(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    bucket.origin.put("k", LARGE[: 4 * MIB])
    moto.reset()
    for at in range(0, 4 * MIB, 64 * KIB):
        assert bucket.clients[0].get("k", Range=f"bytes={at}-{at + 64 * KIB - 1}") == LARGE[at : at + 64 * KIB]
    assert len(moto.seen) <= 20
    assert moto.sent_bytes == 4 * MIB


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [1, MIB])
def test_revalidating_an_object_fetches_no_bytes(nodes: Nodes, moto: Moto, size_bytes: int) -> None:
    bucket = attached(nodes, moto, ttl_s=0)
    bucket.clients[0].put("k", LARGE[:size_bytes])
    moto.reset()
    assert all(client.get("k") == LARGE[:size_bytes] for client in bucket.clients)
    assert [line.split()[0] for line in moto.seen] == ["HEAD"] * 3


@pytest.mark.deep
def test_a_copy_moves_no_bytes(nodes: Nodes, moto: Moto) -> None:
    source, target = attached(nodes, moto, "in"), attached(nodes, moto, "out")
    source.origin.put("in/a b", LARGE[:MIB])
    moto.reset()
    target.clients[0].copy_object(Key="copy", CopySource={"Bucket": source.name, "Key": "a b"})
    assert ([line.split()[0] for line in moto.seen], moto.received_bytes) == (["PUT", "HEAD"], 0)
    assert moto.sent_bytes < KIB
    assert target.origin.get("out/copy") == LARGE[:MIB]


@pytest.mark.deep
def test_a_large_write_reaches_the_origin_while_it_arrives(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)

    def pieces() -> Iterator[bytes]:
        yield LARGE[:MIB]
        wait_until(lambda: bucket.admin("GET cache")["nodes"]["n1"]["traffic"]["sent_bytes"] >= MIB // 2)
        yield LARGE[MIB:]

    headers = {"Authorization": f"Bearer {token('AKIAROOT')}", "Content-Length": str(len(LARGE))}
    assert nodes.ask("n1", "PUT", f"/{bucket.name}/k", pieces(), headers).status == 200
    assert bucket.origin.get("k") == LARGE


@pytest.mark.deep
def test_the_disk_stays_within_the_limit_and_a_scan_spares_what_is_pinned_or_used(moto: Moto, tmp_path: Path) -> None:
    limit_bytes = 8 * MIB
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED, more={"cache": {"size_bytes": limit_bytes}})) as node:
        bucket = attached(node, moto)
        (client,) = bucket.clients
        client.put("pinned", LARGE[:MIB])
        bucket.pin("pin")
        client.put("used", LARGE[:MIB])
        assert client.get("used") == client.get("used")
        for number in range(1000):
            client.put(f"small/{number}", LARGE[: 48 * KIB])
        bucket.origin.put("large", LARGE)
        assert client.get("large") == LARGE
        moto.reset()
        assert client.get("pinned") == client.get("used") == LARGE[:MIB]
        assert moto.seen == []
        assert cache_bytes(node) <= limit_bytes + 24 * MIB
        assert node.total("cache_used_bytes") <= limit_bytes
