"""Lists and absences of an exclusive bucket come from the index: within the TTL, and at any age in an outage."""

import random
import threading
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from impl.config.schema import MIB
from integration.support import encrypting
from integration.support.attached import Attached, BucketClient, refusal, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep

PARTS = {1: random.Random(1).randbytes(5 * MIB), 2: b"footer"}


def cluster(root: Path, nodes: int, **more: object) -> Nodes:
    return Nodes(root, nodes, preset=ADMINISTERED, more=encrypting.settings() | more, replication={"total_slots": 16})


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(cluster(tmp_path_factory.mktemp("nodes"), 3)) as started:
        yield started
        assert [name for name in started.names if "Traceback" in started.log(name)] == []


def known_empty(nodes: Nodes, moto: Moto, **settings: object) -> Attached:
    moto.reset()
    (bucket := unattached(nodes, moto)).admin("PUT origin", **bucket.settings() | settings)
    return bucket


def cut_uplink(moto: Moto) -> None:
    moto.trouble = lambda _: "cut"


def upload(client: BucketClient, key: str, parts: dict[int, bytes]) -> None:
    encrypting.upload(client.s3, {"Bucket": client.bucket, "Key": key}, "plain", parts)


def registers(bucket: Attached) -> set[str]:
    return {item["target"] for item in bucket.index()}


def test_write_back_goes_on_in_known_ranges_after_a_restart_in_an_outage(nodes: Nodes, moto: Moto) -> None:
    empty, warmed = (known_empty(nodes, moto, mode="write_back", ttl_s=0) for _ in range(2))
    empty.clients[0].put("data/old", b"old")
    warmed.origin.put("data/old", b"old")
    warmed.admin("POST cache/invalidate", prefix="")
    warmed.admin("POST cache/warm", prefix="data/")
    cut_uplink(moto)
    for name in nodes.names:
        nodes.kill(name)
    nodes.start(*nodes.names)
    for first, second, third in (empty.clients, warmed.clients):
        assert (first.get("data"), second.get("data/new"), third.get("data/old")) == (None, None, b"old")
        first.put("data/new", IfNoneMatch="*")
        assert refusal(second.put, "data/new", IfNoneMatch="*")[0] == 412
        upload(second, "data/parts", PARTS)
        third.delete_object(Key="data/old")
        assert third.listed(Prefix="data/", Delimiter="/") == ["data/new", "data/parts"]
    assert refusal(warmed.clients[0].get, "other")[0] == refusal(warmed.clients[0].listed)[0] == 503
    moto.reset()
    wait_until(lambda: empty.origin.listed() == warmed.origin.listed() == ["data/new", "data/parts"])


def test_lists_and_missing_keys_cost_nothing_within_the_ttl(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    for key in (keys := ["a/1", "a/2", "b"]):
        bucket.origin.put(key)
    bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
    moto.reset()
    for client in bucket.clients:
        assert (client.listed(MaxKeys=1), client.listed(Delimiter="/"), client.get("a/3")) == (keys, ["b"], None)
    assert [line for line in moto.seen if bucket.origin.bucket in line] == []


@pytest.mark.parametrize(("line", "fields"), [("POST origin", {"ttl_s": 0}), ("POST cache/invalidate", {"prefix": ""})])
def test_an_object_of_another_writer_appears_after_the_ttl_or_an_invalidation(
    nodes: Nodes, moto: Moto, line: str, fields: dict[str, object]
) -> None:
    bucket = known_empty(nodes, moto, mode="write_through", ttl_s=3600)
    client = bucket.clients[0]
    for key in ("listed", "read"):
        bucket.origin.put(key)
    assert (client.get("read"), client.listed()) == (None, [])
    bucket.admin(line, **fields)
    assert (client.get("read"), client.listed()) == (b"", ["listed", "read"])


def test_no_cache_shows_an_object_of_another_writer_at_once(nodes: Nodes, moto: Moto) -> None:
    bucket = known_empty(nodes, moto, mode="write_through", ttl_s=3600)
    for name in nodes.names:
        client, keys = BucketClient(nodes.client(name, "AKIAROOT"), bucket.name), [f"{name}/listed", f"{name}/read"]
        for key in keys:
            bucket.origin.put(key)
        assert (client.get(keys[1]), client.listed(Prefix=name)) == (None, [])
        client.s3.meta.events.register(
            "before-call.s3", lambda params, **_: params["headers"].update({"Cache-Control": "no-cache"})
        )
        assert (client.get(keys[1]), client.listed(Prefix=name)) == (b"", keys)


def test_lists_that_contradict_each_other_leave_no_gap_in_a_known_range(nodes: Nodes, moto: Moto) -> None:
    def overtake_the_first_list(request: dict[str, str]) -> None:
        if bucket.origin.bucket in request["PATH_INFO"] and "prefix=data" in request["QUERY_STRING"]:
            if (number := next(lists)) == 0:
                bucket.clients[1].listed(Prefix="data/")
                bucket.origin.put("data/new")
            elif number == 2:
                cut_uplink(moto)
                is_cut.set()

    bucket, lists, is_cut = known_empty(nodes, moto, mode="write_back", ttl_s=0), count(), threading.Event()
    moto.trouble = overtake_the_first_list
    bucket.clients[0].listed(Prefix="data/")
    wait_until(is_cut.is_set)
    wait_until(lambda: b"data/new" in nodes.request(f"GET /{bucket.name}?prefix=data/").body)


def test_a_detach_fetches_objects_that_the_index_does_not_know(nodes: Nodes, moto: Moto) -> None:
    bucket = known_empty(nodes, moto, mode="write_through", ttl_s=3600)
    bucket.origin.put("theirs", b"theirs")
    nodes.json("origin", "detach", bucket.name)
    assert bucket.clients[0].get("theirs") == b"theirs"


def test_a_slow_origin_renews_expired_entries_in_the_background(nodes: Nodes, moto: Moto) -> None:
    bucket = known_empty(nodes, moto, mode="write_through", ttl_s=0)
    bucket.origin.put("theirs")
    moto.hold_s = 4
    assert bucket.clients[0].listed() == []
    wait_until(lambda: bucket.clients[1].listed() == ["theirs"])


@pytest.mark.parametrize("mode", ["write_back", "write_through"])
def test_large_writes_stay_warm_after_their_shipment(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket, body = known_empty(nodes, moto, mode=mode), b"".join(PARTS.values())
    upload(bucket.clients[0], "parts", PARTS)
    bucket.clients[0].put("whole", 2 * body)
    nodes.json("origin", "flush", bucket.name, "--wait")
    cut_uplink(moto)
    assert (bucket.clients[1].get("parts"), bucket.clients[2].get("whole")) == (body, 2 * body)


def test_evicted_registers_are_listed_the_same_in_an_outage(tmp_path: Path, moto: Moto) -> None:
    def listed() -> object:
        return [(item["Key"], item["ETag"], item["Size"]) for item in client.list_objects_v2(Prefix="0")["Contents"]]

    def are_evicted_after_more() -> bool:
        client.put(f"more{9999 - next(numbers)}", Metadata={"note": "n" * 1500})
        return not any(key.startswith("0") for key in registers(bucket))

    brief = {"archive": {"request_lifetime_s": 4}, "healing": {"tombstone_grace_s": 1}}
    with running(cluster(tmp_path, 1, **brief, cache={"size_bytes": 2 * MIB})) as own:
        bucket, numbers = unattached(own, moto), count()
        bucket.origin.put("0 deleted")
        bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
        (client,) = bucket.clients
        client.delete_object(Key="0 deleted")
        client.put("0 plain", b"body")
        client.put("0 encrypted", b"body", ServerSideEncryption="AES256")
        upload(client, "0 parts", {1: b"body"})
        before = listed()
        wait_until(are_evicted_after_more)
        cut_uplink(moto)
        assert listed() == before
        assert client.get("0 deleted") is None and refusal(client.put, "0 plain", IfNoneMatch="*")[0] == 503


@pytest.mark.parametrize("pin", ["", "large"])
def test_a_full_backlog_does_not_displace_the_index_or_a_pin(tmp_path: Path, moto: Moto, pin: str) -> None:
    with running(cluster(tmp_path, 1, cache={"size_bytes": 8 * MIB})) as own:
        bucket = unattached(own, moto)
        bucket.origin.put("large", PARTS[1])
        bucket.origin.put("small")
        bucket.admin("PUT origin", **bucket.settings(), mode="write_back")
        bucket.pin(pin)
        bucket.admin("POST cache/warm", prefix="")
        cut_uplink(moto)
        bucket.clients[0].put("dirty", random.randbytes(8 * MIB))
        wait_until(lambda: bucket.admin("GET cache")["nodes"]["n1"]["lag"]["throttled"])
        assert refusal(bucket.clients[0].put, "more", b"x") == (503, "SlowDown")
        assert bucket.clients[0].get("large") == PARTS[1]
        assert bucket.clients[0].listed() == ["dirty", "large", "small"]
