"""What the cache reports to Prometheus and through the admin API."""

from pathlib import Path

import jsonschema
import pytest

from impl.base import metrics
from impl.config.schema import MIB
from impl.tests.moved import assert_moved, moved
from integration.support.attached import attached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep


def test_each_metric_of_the_cache_moves_and_its_status_fits_the_openapi_document(moto: Moto, tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED, more={"cache": {"size_bytes": MIB}})) as node:
        bucket = attached(node, moto, ttl_s=0.001, serves_stale=True)
        (client,) = bucket.clients
        client.put("large", bytes(2 * MIB))
        bucket.origin.put("k", b"small")
        assert client.get("k") == b"small"
        assert_moved(
            node.scrape(),
            metrics.CACHE_READS,
            metrics.CACHE_READ_BYTES,
            metrics.CACHE_MISSES,
            metrics.CACHE_MISSED_BYTES,
            metrics.CACHE_FETCHES,
            metrics.CACHE_FETCHED_BYTES,
            metrics.ORIGIN_UP,
            metrics.ORIGIN_REQUESTS,
            metrics.ORIGIN_SENT_BYTES,
        )
        wait_until(lambda: metrics.CACHE_EVICTED_BYTES.name in moved(node.scrape()))
        assert client.get("k") == b"small"
        moto.trouble = lambda _: "cut"
        assert client.get("k") == client.get("k") == b"small"
        assert_moved(node.scrape(), metrics.CACHE_STALE_READS, metrics.CACHE_USED_BYTES, metrics.CACHE_EVICTED_BYTES)
        assert metrics.ORIGIN_UP.name not in moved(node.scrape())
        document = node.amberio("cluster", "openapi").json
        for path in ("/_admin/v1/origins", "/_admin/v1/buckets/{bucket}/cache"):
            schema = document["paths"][path]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
            found = node.request(f"GET {path.format(bucket=bucket.name)}").json
            jsonschema.validate(found, schema | {"components": document["components"]})


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_a_read_is_a_hit_unless_it_needs_the_origin(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket, sizes = attached(nodes, moto, mode=mode), {"warmed": MIB, "small": 100, "large": 9 * MIB}
    for key, size_bytes in sizes.items():
        bucket.origin.put(key, bytes(size_bytes))
    bucket.admin("POST cache/warm", prefix="warmed")
    reads = []
    for client in bucket.clients:
        for key, last in (("warmed", ""), ("small", ""), ("large", 4 * MIB - 1), ("large", "")):
            moto.reset()
            reads.append((len(client.get(key, Range=f"bytes=0-{last}") or b""), not moto.seen))
    status, hits = bucket.admin("GET cache"), [size_bytes for size_bytes, is_hit in reads if is_hit]
    assert status["hit_ratio"] == len(hits) / len(reads) == 0.75
    assert status["byte_hit_ratio"] == pytest.approx(sum(hits) / sum(size_bytes for size_bytes, _ in reads))


@pytest.mark.parametrize("mode", ["shared", "write_back"])
def test_a_read_that_fails_for_lack_of_the_origin_is_a_miss(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket = attached(nodes, moto, mode=mode)
    bucket.origin.put("uncached", b"body")
    bucket.clients[0].put("cached", b"body")
    bucket.admin("POST cache/warm", prefix="cached")
    moto.trouble = lambda _: "cut"
    assert [nodes.request(f"GET /{bucket.name}/{key}").status for key in ("cached", "uncached")] == [200, 503]
    moto.trouble = lambda _: None
    assert bucket.admin("GET cache")["hit_ratio"] == 0.5
