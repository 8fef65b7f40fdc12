"""What an exclusive bucket costs, counted at its origin and on the disks, and what its objects look like there."""

import random
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from impl.base import metrics
from impl.config.schema import KIB, MIB
from impl.tests.moved import assert_moved
from integration.support import encrypting
from integration.support.attached import Attached, attached, refusal, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Fault, Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep

LARGE = random.Random(1).randbytes(24 * MIB + 123)
OVERHEAD_BYTES = 2 * MIB
"""The disk space allowed for overhead, besides the fixed write-ahead logs and reserve (docs/internals/origins.md)."""


def cluster(root: Path, nodes: int, lifetime_s: int, size_bytes: int = 1024 * MIB) -> Nodes:
    more = encrypting.settings() | {"archive": {"request_lifetime_s": lifetime_s}, "cache": {"size_bytes": size_bytes}}
    more |= {"healing": {"tombstone_grace_s": lifetime_s}}  # Metadata is kept for this long after a write.
    return Nodes(root, nodes, preset=ADMINISTERED, more=more, replication={"total_slots": 16})


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(cluster(tmp_path_factory.mktemp("nodes"), 3, 900)) as started:
        yield started
        assert [name for name in started.names if "Traceback" in started.log(name)] == []


def until_finalized(bucket: Attached, objects: int) -> None:
    copies = objects * len(bucket.nodes.names)
    wait_until(lambda: sum(item["is_archived"] and item["is_finalized"] for item in bucket.index()) == copies)


def cold(nodes: Nodes, moto: Moto, writer: str, body: bytes = LARGE) -> Attached:
    """A bucket whose object `k` is only at the origin."""
    bucket = attached(nodes, moto, mode="write_through")
    (bucket.origin if writer == "origin" else bucket.clients[0]).put("k", body)
    if writer == "cluster":
        until_finalized(bucket, 1)
        assert bucket.admin("POST cache/evict", prefix="")["size_bytes"] >= len(body)
    moto.reset()
    return bucket


def on_disk(nodes: Nodes, name: str) -> int:
    size_bytes = 0
    for pattern in ("**/*.db", "cache-*/*/*", "slots/*/parts/*"):
        for file in nodes.disk(name).glob(pattern):
            with suppress(FileNotFoundError):
                size_bytes += file.stat().st_size
    return size_bytes


@pytest.mark.parametrize("mode", ["write_back", "write_through"])
def test_a_small_write_takes_one_read_and_a_put(tmp_path: Path, moto: Moto, mode: str) -> None:
    """An overwrite takes a second read: to finalize it, or after an object of the origin has been admitted."""

    def cost(prefix: str, body: bytes, objects: int) -> Counter[str]:
        moto.reset()
        for number, client in enumerate(bucket.clients * 3):
            client.put(f"{prefix}{number}", body)
            if prefix == "theirs":
                until_finalized(bucket, 10 + number)
        until_finalized(bucket, objects)
        return Counter(line.split()[0] for line in moto.seen)

    with running(cluster(tmp_path, 3, 6)) as own:
        bucket = unattached(own, moto)
        for number in range(9):
            bucket.origin.put(f"theirs{number}", b"theirs")
        bucket.admin("PUT origin", **bucket.settings(), mode=mode)
        assert not any(client.get("missing") for client in bucket.clients)  # a node that stalls to load botocore probes
        assert cost("ours", b"new", 9) == {"GET": 9, "PUT": 9}
        assert cost("ours", b"overwritten", 9) == {"HEAD": 18, "PUT": 9}
        assert cost("theirs", b"overwritten", 18) == {"GET": 18, "PUT": 9}


@pytest.mark.parametrize("writer", ["origin", "cluster"])
def test_cold_readers_fetch_only_what_they_read_and_only_once(nodes: Nodes, moto: Moto, writer: str) -> None:
    bucket = cold(nodes, moto, writer)
    assert bucket.clients[1].get("k", Range="bytes=-4096") == LARGE[-4096:]
    assert 0 < moto.sent_bytes <= 256 * KIB
    with ThreadPoolExecutor(12) as readers:
        assert all(readers.map(lambda client: client.get("k") == LARGE, bucket.clients * 4))
    assert moto.sent_bytes <= 1.1 * len(LARGE)
    moto.reset()
    assert all(client.get("k") == LARGE for client in bucket.clients) and moto.seen == []
    status = bucket.admin("GET cache")
    assert status["cached_bytes"] <= 1.1 * len(LARGE) and status["saved_bytes"] > 13.5 * len(LARGE)
    assert not any(part["is_here"] for item in bucket.index() for part in item["ranges"])


@pytest.mark.parametrize("size_bytes", [1000, 100_000, MIB])
def test_cold_readers_of_up_to_a_mebibyte_share_one_request(nodes: Nodes, moto: Moto, size_bytes: int) -> None:
    bucket = cold(nodes, moto, "origin", body := LARGE[:size_bytes])
    with ThreadPoolExecutor(12) as readers:
        assert all(readers.map(lambda client: client.get("k") == body, bucket.clients * 4))
    assert len(moto.seen) == 1
    bucket.clients[0].put("new", IfNoneMatch="*")
    assert bucket.admin("GET cache")["saved_requests"] == 11, "the lookup of a write is no fetch"


@pytest.mark.parametrize("size_bytes", [1000, 100_000])
def test_warmed_and_pinned_objects_are_read_without_the_origin(nodes: Nodes, moto: Moto, size_bytes: int) -> None:
    bucket = cold(nodes, moto, "cluster", body := LARGE[:size_bytes])
    bucket.origin.put("theirs", body)
    bucket.clients[0].put("written", body)
    bucket.pin("")
    assert bucket.admin("POST cache/warm", prefix="")["objects"] == 3
    assert bucket.admin("POST cache/evict", prefix="")["size_bytes"] == 0
    moto.reset()
    assert [bucket.clients[2].get(key) for key in ("k", "theirs", "written")] == [body] * 3 and moto.seen == []


@pytest.mark.parametrize("size_bytes", [1000, 100_000])
def test_each_node_confirms_its_evictions_in_bulk_by_listing_the_origin(
    nodes: Nodes, moto: Moto, size_bytes: int
) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    for number in range(24):
        bucket.clients[0].put(f"{number}", LARGE[number : number + size_bytes])
    until_finalized(bucket, 24)
    moto.reset()
    assert bucket.admin("POST cache/evict", prefix="")["size_bytes"] >= 24 * size_bytes
    assert len(moto.seen) <= 2 * len(nodes.names)


def test_the_status_counts_each_replica_of_a_body_until_it_is_evicted(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    for key, size_bytes in (("small", 1000), ("large", 100_000), ("pinned", 200_000)):
        bucket.clients[0].put(key, random.randbytes(size_bytes))  # a part that another test has pinned would stay
    until_finalized(bucket, 3)
    wait_until(lambda: bucket.admin("GET cache")["cached_bytes"] == 3 * 301_000)
    bucket.pin("pinned")
    bucket.admin("POST cache/evict", prefix="")
    pinned_bytes = bucket.admin("GET cache")["pinned_bytes"]
    assert pinned_bytes // 200_000 == 2
    wait_until(lambda: bucket.admin("GET cache")["cached_bytes"] - pinned_bytes == pytest.approx(3 * 200_000, abs=2000))


def test_invalidated_keys_are_looked_up_again_unless_the_cluster_wrote_them(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    client = bucket.clients[1]
    client.put("a/written", b"ours")
    for key in ("a", "a/imported", "b"):
        bucket.origin.put(key, b"old")
        client.get(key)
    assert client.get("a/missing") is None
    expected = {"a": b"new", "a/imported": b"new", "a/missing": b"new", "a/written": b"ours", "b": b"old"}
    for key in expected:
        bucket.origin.put(key, b"new")
    assert bucket.admin("POST cache/invalidate", prefix="a")["silent"] == {}
    assert {key: client.get(key) for key in expected} == expected


def test_eviction_waits_for_finalization_only_if_a_late_request_could_replace_the_object(
    nodes: Nodes, moto: Moto
) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    histories = {"other": b"abc", "same": b"ddd", "returned": b"efe"}
    for key, history in histories.items():
        for byte in history:
            bucket.clients[0].put(key, bytes([byte]) * 100_000)

    def left() -> set[str]:
        bucket.admin("POST cache/evict", prefix="")
        return {item["target"] for item in bucket.index() if item["ranges"][0]["is_here"]}

    wait_until(lambda: left() == {"returned"})
    assert all(bucket.clients[1].get(key) == history[-1:] * 100_000 for key, history in histories.items())


def test_headers_metadata_and_tags_are_the_same_on_both_sides(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    headers = {"ContentType": "text/csv", "CacheControl": "max-age=5", "ContentLanguage": "de"}
    for key, writer, reader in (
        ("ours", bucket.clients[0], bucket.origin),
        ("theirs", bucket.origin, bucket.clients[1]),
    ):
        etag = writer.put(key, b"body", Metadata={"note": "kept"}, Tagging="team=a%20b", **headers)
        found = reader.get_object(Key=key)
        assert (headers | {"ETag": etag}).items() <= found.items() and found["Metadata"]["note"] == "kept"
        assert reader.get_object_tagging(Key=key)["TagSet"] == [{"Key": "team", "Value": "a b"}]
        bucket.clients[2].put_object_tagging(Key=key, Tagging={"TagSet": (tags := [{"Key": "new", "Value": "tag"}])})
        assert bucket.origin.get_object_tagging(Key=key)["TagSet"] == tags


@pytest.mark.parametrize("writer", ["origin", "cluster"])
@pytest.mark.parametrize(("fault", "status"), [("refuse", 503), ("throttle", 503)])
def test_an_error_of_the_origin_reaches_the_reader(
    nodes: Nodes, moto: Moto, writer: str, fault: Fault, status: int
) -> None:
    bucket = cold(nodes, moto, writer, LARGE[:1000])
    moto.trouble = lambda _: fault
    assert nodes.request(f"GET /{bucket.name}/k").status == status


def test_an_operator_resolves_conflicts_either_way(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    for choice, kept in (("keep-ours", b"ours"), ("take-theirs", b"theirs")):
        bucket.clients[0].put(choice, b"first")
        bucket.origin.put(choice, b"theirs")
        assert refusal(bucket.clients[0].put, choice, b"ours") == (409, "OriginConflict")
        listed = nodes.amberio("origin", "conflicts")
        assert listed.code == 1 and choice in listed.out
        assert nodes.amberio("origin", choice, f"{bucket.name}/{choice}").code == 0
        assert bucket.origin.get(choice) == bucket.clients[1].get(choice) == kept


@pytest.mark.parametrize("size_bytes", [60 * KIB, 500 * KIB])
def test_the_disk_holds_the_limit_after_several_times_as_much(
    tmp_path: Path, moto: Moto, size_bytes: int, is_small: bool
) -> None:
    """Each key is written twice, and some are then deleted, all within the default request lifetime."""

    def fits() -> bool:
        return max(on_disk(own, name) for name in own.names) <= 1.2 * limit_bytes + OVERHEAD_BYTES

    limit_bytes = 8 * MIB
    keys = (3 if is_small else 6) * limit_bytes // size_bytes // 2
    with running(cluster(tmp_path, 3, 900, limit_bytes)) as own:
        clients, written = attached(own, moto, mode="write_through").clients, {}
        moto.reset()
        for at in range(2 * keys):
            key, body = f"{at % keys:04}", LARGE[at : at + size_bytes]
            written[key] = clients[at % 3].put(key, body), body
        wait_until(fits)
        assert len(moto.seen) <= 3 * (2 * keys)
        for key in list(written)[::10]:
            clients[0].delete_object(Key=key)
            del written[key]
        for key in list(written)[::3]:
            found = clients[1].get_object(Key=key)
            assert (found["ETag"], found["Body"].read()) == written[key]
        wait_until(fits)
        for name in own.names:
            own.stop(name)  # which moves the logs into the files
        assert fits()


@pytest.mark.parametrize("kind", ["plain", "much metadata", "large", "uploaded", "copied", *encrypting.ENCRYPTED])
def test_metadata_is_evicted_and_comes_back_the_same(tmp_path: Path, moto: Moto, kind: str) -> None:
    """Only Last-Modified becomes the origin's. A list looks up no plain object, unless others are listed differently.

    The origin lists another ETag for an encrypted object, and for a small multipart upload (shipped in one PUT).
    """

    def described() -> object:
        listed = [(item["Key"], item["ETag"], item["Size"]) for item in client.list_objects_v2(Prefix="0")["Contents"]]
        found = client.get_object(Key="0", ChecksumMode="ENABLED", **encrypting.READING.get(kind, {}))
        found |= {"Body": hash(found["Body"].read()), "ResponseMetadata": None, "LastModified": None}
        return listed, found, client.get_object_tagging(Key="0")["TagSet"]

    with running(cluster(tmp_path, 1, 6, MIB)) as own:
        bucket = attached(own, moto, mode="write_through")
        (client,), note = bucket.clients, {"note": "n" * (2000 if kind == "much metadata" else 1000)}
        given = {"Metadata": note, "Tagging": "a=b", "CacheControl": "private"} | encrypting.WRITING.get(kind, {})
        if kind == "copied":
            bucket.origin.put("source", LARGE[:100_000])
            client.copy_object(Key="0", CopySource=f"{bucket.name}/source", MetadataDirective="REPLACE", **given)
        elif kind == "uploaded":
            encrypting.upload(client.s3, {"Bucket": bucket.name, "Key": "0"}, "plain", {1: LARGE[:1000]})
        else:
            client.put("0", LARGE[: 9 * MIB if kind == "large" else 1000], **given)
        before, numbers = described(), count()

        def is_evicted_after_more() -> bool:
            """The keys descend, or eviction could follow them for ever without coming round."""
            client.put(f"more{9999 - next(numbers)}{'x' * 900}", b"body", Metadata={"note": "n" * 1000})
            return "0" not in {item["target"] for item in bucket.index()}

        wait_until(is_evicted_after_more)
        assert_moved(own.scrape(), metrics.EVICTED_REGISTERS)
        assert described() == before
        wait_until(lambda: len(bucket.index()) <= 64)
        moto.reset()
        assert len(client.listed(Prefix="more")) == next(numbers)
        lookups = sum(line.startswith("HEAD") and "/more" in line for line in moto.seen)
        assert lookups < 3 or kind in ("uploaded", *encrypting.ENCRYPTED), "eviction may still confirm its last two"
        client.put("0", b"overwritten")
        assert "Contents" not in bucket.origin.list_objects_v2(Prefix=".amberio/labels/") or kind == "much metadata"


def test_dirty_data_that_fills_the_cache_is_kept_and_slows_writes_down(tmp_path: Path, moto: Moto) -> None:
    def put(number: int) -> int:
        return own.request(f"PUT /{bucket.name}/{number}", LARGE[number : number + MIB]).status

    with running(cluster(tmp_path, 1, 900, 8 * MIB)) as own:
        bucket = attached(own, moto, mode="write_back")
        moto.trouble = lambda request: "throttle" if request["REQUEST_METHOD"] == "PUT" else None
        assert [put(number) for number in range(9)] == [200] * 8 + [503]
        assert b"SlowDown" in own.request(f"PUT /{bucket.name}/small", b"").body
        assert_moved(own.scrape(), metrics.DIRTY_BYTES)
        assert all(bucket.clients[0].get(f"{number}") == LARGE[number : number + MIB] for number in range(8))
        moto.reset()
        wait_until(lambda: put(8) == 200)
