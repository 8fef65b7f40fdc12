"""Attaching, changing and detaching an exclusive origin, in a cluster that has no section `archive` to ship to."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest

from integration.support.attached import Attached, BucketClient, attached, refusal, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate

LARGE = random.randbytes(100_000)
LAG_BYTES = 3 * len(LARGE)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    more = {"archive": {"lag_bytes_max": LAG_BYTES}, "advanced": {"job_page_rows": 4}}
    with running(Nodes(tmp_path_factory.mktemp("nodes"), 3, preset=ADMINISTERED, more=more)) as cluster:
        yield cluster
        assert [name for name in cluster.names if "Traceback" in cluster.log(name)] == []


def contents(client: BucketClient, prefix: str = "") -> dict[str, bytes | None]:
    return {key.removeprefix(prefix): client.get(key) for key in client.listed(Prefix=prefix)}


def fill(client: BucketClient, name: str, prefix: str = "") -> dict[str, bytes]:
    bodies = {f"{name}/small é+": b"small", f"{name}/large": LARGE, f"{name}/empty": b""}
    for key, body in bodies.items():
        client.put(prefix + key, body)
    return bodies


def transfer(bucket: Attached) -> Any:
    reply = bucket.ask("GET cache")
    assert reply.status in (200, 409), reply
    return reply.json.get("transfer")


def take_down(moto: Moto, bucket: Attached, key: str = "") -> None:
    moto.trouble = lambda request: "fail" if f"{bucket.origin.bucket}/{key}" in request["PATH_INFO"] else None


@pytest.mark.deep
def test_requests_at_the_origin_do_not_depend_on_what_it_holds(nodes: Nodes, moto: Moto) -> None:
    def cost(call: Any, *arguments: object, **given: object) -> int:
        moto.reset()
        call(*arguments, **given)
        return sum(bucket.origin.bucket in request for request in moto.seen)

    costs = set()
    for count in (0, 30):
        bucket = unattached(nodes, moto)
        for number in range(count):
            bucket.origin.put(f"k{number}", b"theirs")
        costs.add(cost(bucket.admin, "PUT origin", **bucket.settings(), mode="write_through"))
    assert len(costs) == 1
    client = bucket.clients[0]
    bucket.admin("POST cache/invalidate", prefix="")
    assert [cost(each.get, "k0") for each in bucket.clients] == [1, 0, 0]
    assert [cost(client.get, "missing") for _ in range(2)] == [1, 0]
    assert [cost(each.listed) for each in bucket.clients] == [1, 0, 0]
    assert [cost(client.put, key, b"ours") for key in ("k0", "new", "k1")] == [2, 2, 3], "k1 must be admitted first"


@pytest.mark.deep
def test_lists_and_conditions_see_the_origin_merged_with_unshipped_changes(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, "in", mode="write_back")
    client, expected = bucket.clients[0], fill(bucket.origin, "a", "in/") | fill(bucket.origin, "c", "in/")
    bucket.origin.put("outside")
    moto.trouble = lambda request: "throttle" if request["REQUEST_METHOD"] in ("PUT", "DELETE") else None
    expected |= fill(client, "b")
    for key in [key for key in expected if key.startswith("a/")]:
        client.delete_object(Key=key)
        del expected[key]
    assert bucket.clients[1].listed(MaxKeys=2) == sorted(expected)
    assert client.list_objects_v2(Delimiter="/")["CommonPrefixes"] == [{"Prefix": "b/"}, {"Prefix": "c/"}]
    assert refusal(client.put, "c/large", IfNoneMatch="*")[0] == 412
    native = nodes.page("n3", prefix=bucket.name)["items"]
    assert [item["path"] for item in native] == [f"{bucket.name}/{key}" for key in sorted(expected)]
    assert bucket.ask("POST origin/flush").status == 503
    moto.reset()
    nodes.json("origin", "flush", bucket.name, "--wait")
    assert contents(bucket.origin, "in/") == expected


@pytest.mark.deep
def test_attaching_ships_existing_objects_and_destroys_nothing_at_the_origin(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    (client := bucket.clients[0]).create_bucket()
    expected = fill(client, "ours") | fill(bucket.origin, "theirs")
    for key in fill(client, "theirs"):
        client.delete_object(Key=key)
    bucket.admin("PUT origin", **bucket.settings(), mode="write_back")
    assert client.listed() == sorted(expected)
    wait_until(lambda: not transfer(bucket))
    assert contents(bucket.origin) == contents(client) == expected


@pytest.mark.deep
def test_a_move_takes_everything_along_while_clients_write_and_all_nodes_are_killed(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, "old", mode="write_through")
    client = bucket.clients[0]
    expected = fill(client, "a") | fill(bucket.origin, "b", "old/") | fill(bucket.origin, "z", "old/")
    moto.trouble = lambda request: "refuse" if request["PATH_INFO"].endswith("old/z/large") else None
    bucket.admin("POST origin", url=bucket.settings("new")["url"])
    expected |= fill(client, "during")
    for key in ("a/large", "z/empty"):
        client.delete_object(Key=key)
        del expected[key]
    wait_until(lambda: f"{bucket.name}/z/large" in transfer(bucket)["failed"])
    assert "z/large" in nodes.amberio("origin", "status", bucket.name).out
    assert bucket.ask("DELETE origin").code == "AttachmentConflict"
    wait_until(lambda: bucket.admin("POST cache/evict", prefix="during/")["size_bytes"] > 0)
    for node in nodes.names:
        nodes.kill(node)
    moto.reset()
    nodes.start()
    wait_until(lambda: not transfer(bucket))
    for key in bucket.origin.listed(Prefix="old/"):
        bucket.origin.delete_object(Key=key)
    assert contents(bucket.origin, "new/") == contents(client) == expected


@pytest.mark.deep
@pytest.mark.parametrize("objects", ["fetch", "leave", "abandon"])
def test_detaching_keeps_each_object_on_the_side_that_was_asked_for(nodes: Nodes, moto: Moto, objects: str) -> None:
    bucket = attached(nodes, moto, mode="write_back")
    client, theirs = bucket.clients[0], fill(bucket.origin, "theirs")
    client.get("theirs/large")
    if objects == "abandon":
        take_down(moto, bucket)
    ours = fill(client, "ours")
    nodes.json("origin", "detach", bucket.name, "--objects", objects)
    take_down(moto, bucket)
    assert contents(client) == {"fetch": ours | theirs, "leave": {}, "abandon": ours}[objects]
    moto.reset()
    client.delete_object(Key="ours/large")
    assert contents(bucket.origin) == (theirs if objects == "abandon" else ours | theirs)
    if objects == "leave":
        bucket.admin("PUT origin", **bucket.settings(), mode="write_back")
        assert contents(client) == ours | theirs


@pytest.mark.deep
def test_a_first_write_while_the_origin_is_tested_is_shipped(nodes: Nodes, moto: Moto) -> None:
    def write(request: dict[str, Any]) -> None:
        if f"{bucket.origin.bucket}/" in request["PATH_INFO"]:
            moto.reset()
            client.put("k", b"ours")

    bucket = unattached(nodes, moto)
    (client := bucket.clients[0]).create_bucket()
    moto.trouble = write
    bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
    wait_until(lambda: not transfer(bucket))
    assert contents(bucket.origin) == {"k": b"ours"}


@pytest.mark.deep
def test_changes_after_the_start_of_a_detach_do_not_reach_the_origin(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    before = fill(client := bucket.clients[0], "ours")
    moto.trouble = lambda request: "refuse" if "list-type" in request["QUERY_STRING"] else None
    bucket.admin("DELETE origin")
    client.delete_object(Key="ours/large")
    client.put("ours/empty", b"later")
    moto.reset()
    wait_until(lambda: not transfer(bucket))
    assert contents(bucket.origin) == before
    assert (client.get("ours/large"), client.get("ours/empty")) == (None, b"later")


@pytest.mark.deep
@pytest.mark.parametrize("fault", [None, "lose"])
@pytest.mark.parametrize("change", ["tags", "delete"])
def test_a_delayed_shipment_does_not_undo_a_newer_change(nodes: Nodes, moto: Moto, change: str, fault: Any) -> None:
    def delay_first_put(request: dict[str, Any]) -> Any:
        if request["REQUEST_METHOD"] != "PUT" or not request["PATH_INFO"].endswith("/k") or arrived.is_set():
            return None
        arrived.set()
        overtaken.wait(30)
        return fault

    bucket, arrived, overtaken = attached(nodes, moto, mode="write_through"), Event(), Event()
    if change == "tags":
        bucket.clients[0].put("k", b"same")
    moto.trouble = delay_first_put
    with ThreadPoolExecutor(1) as pool:
        older = pool.submit(bucket.clients[0].put, "k", b"same", Tagging="is=older")
        assert arrived.wait(30)
        if change == "tags":
            bucket.clients[1].put("k", b"same", Tagging="is=newer")
        else:
            bucket.clients[1].delete_object(Key="k")
        overtaken.set()
        older.result()
    tags = [bucket.origin.get_object_tagging(Key=key)["TagSet"] for key in bucket.origin.listed(Prefix="k")]
    assert tags == ([[{"Key": "is", "Value": "newer"}]] if change == "tags" else [])


def test_a_replaced_object_is_a_conflict_for_tagging_and_flushing(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", LARGE)
    (client := bucket.clients[0]).head_object(Key="k")
    bucket.origin.put("k", b"replaced")
    tags = {"TagSet": [{"Key": "a", "Value": "b"}]}
    assert refusal(client.put_object_tagging, Key="k", Tagging=tags) == (409, "OriginConflict")
    assert list(bucket.admin("POST origin/flush")["failed"]) == [f"{bucket.name}/k"]
    status = nodes.amberio("origin", "status", bucket.name)
    assert status.code == 1 and f"not shipped {bucket.name}/k" in status.out
    bucket.origin.put("k", LARGE)
    assert bucket.admin("POST origin/flush")["failed"] == {}


@pytest.mark.deep
@pytest.mark.parametrize("tags", ["%FF=1", "a=1&a=2", "a=%3C", "aws%3Aown=1"])
def test_an_object_with_tags_that_no_client_could_set_is_readable(nodes: Nodes, moto: Moto, tags: str) -> None:
    bucket = attached(nodes, moto, mode="write_through", is_read_only=True)
    bucket.origin.put("k", b"theirs", Metadata={"amberio-tags": tags})
    assert bucket.clients[0].get("k") == b"theirs"
    assert bucket.clients[0].get_object_tagging(Key="k")


@pytest.mark.deep
def test_a_bucket_restored_over_its_tombstones_is_detached_whole(nodes: Nodes, moto: Moto, tmp_path: Path) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    client, theirs = bucket.clients[0], fill(bucket.origin, "theirs")
    assert nodes.amberio("backup", "config", tmp_path / "config").code == 0
    nodes.json("origin", "detach", bucket.name)
    for key in theirs:
        client.delete_object(Key=key)
    client.delete_bucket()
    assert nodes.amberio("restore", "config", tmp_path / "config").code == 0
    wait_until(lambda: not transfer(bucket))
    nodes.json("origin", "detach", bucket.name)
    assert contents(client) == theirs


@pytest.mark.deep
def test_a_restore_gives_an_origin_no_second_writer(nodes: Nodes, moto: Moto, tmp_path: Path) -> None:
    first = attached(nodes, moto, mode="write_through")
    assert nodes.amberio("backup", "config", tmp_path / "config").code == 0
    nodes.json("origin", "detach", first.name)
    first.clients[0].delete_bucket()
    Attached(nodes, f"{first.name}-next", first.origin).admin("PUT origin", **first.settings(), mode="write_through")
    assert "only one writer" in nodes.amberio("restore", "config", tmp_path / "config").err
    assert refusal(first.clients[0].head_bucket)[0] == 404


@pytest.mark.deep
def test_the_outage_and_backlog_of_one_origin_do_not_stop_another(nodes: Nodes, moto: Moto) -> None:
    down, up = (attached(nodes, moto, mode="write_back") for _ in range(2))
    take_down(moto, down)
    for number in range(4):
        down.clients[0].put(f"k{number}", LARGE)
    wait_until(lambda: down.admin("GET cache")["nodes"]["n1"]["lag"]["pending_bytes"] > LAG_BYTES)
    down.clients[0].put("beyond the limit of the default origin")
    down.admin("POST origin", lag_s_max=0.001)
    assert refusal(down.clients[0].put, "more") == (503, "SlowDown")
    wait_until(lambda: up.admin("GET cache")["nodes"]["n1"]["lag"]["pending"] == 0)
    expected = fill(up.clients[0], "ours")
    wait_until(lambda: contents(up.origin) == expected)
    moto.reset()
    wait_until(lambda: len(down.origin.listed()) == 5)


@pytest.mark.deep
def test_a_read_only_origin_is_read_and_refuses_writes(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_back", is_read_only=True)
    client, theirs = bucket.clients[0], fill(bucket.origin, "theirs")
    assert refusal(client.put, "k") == refusal(client.delete_object, Key="theirs/large") == (403, "AccessDenied")
    assert contents(client) == theirs


@pytest.mark.deep
def test_unsafe_origin_settings_are_refused(nodes: Nodes, moto: Moto) -> None:
    bucket, other = attached(nodes, moto, mode="write_back"), unattached(nodes, moto)
    assert b"detach it" in bucket.ask("POST origin", mode="shared").body
    assert b"overlaps" in bucket.ask("POST origin", url=bucket.settings("within")["url"]).body
    assert b"one writer" in other.ask("PUT origin", **bucket.settings("within")).body
    moto.trouble = lambda request: request.pop("HTTP_IF_NONE_MATCH", None) and None
    strict = other.settings() | {"mode": "write_back", "accepts_ignored_conditions": None}
    assert b"PutObject If-None-Match" in other.ask("PUT origin", **strict).body


@pytest.mark.deep
def test_a_list_is_refused_and_reported_before_its_client_gives_up_on_a_silent_origin(nodes: Nodes, moto: Moto) -> None:
    bucket, is_back = attached(nodes, moto, mode="write_back"), Event()
    client = bucket.clients[0]  # it waits for a minute, as AWS's clients do

    def silent(request: dict[str, Any]) -> None:
        if "list-type" in request["QUERY_STRING"] and bucket.origin.bucket in request["PATH_INFO"]:
            is_back.wait()

    moto.trouble = silent
    try:
        assert refusal(client.listed)[0] == 503
        assert "no response to a list" in nodes.log("n1")
    finally:
        is_back.set()
    assert client.listed() == []


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["fetch", "move"])
def test_a_transfer_names_a_key_that_it_cannot_fetch_and_waits(nodes: Nodes, moto: Moto, kind: str) -> None:
    bucket = attached(nodes, moto, "old/", mode="write_through")
    for key in ("old/a/../b", "old/plain"):
        bucket.origin.put(key, b"theirs")
    if kind == "move":
        bucket.admin("POST origin", url=bucket.settings("new/")["url"])
    else:
        bucket.admin("DELETE origin")
    wait_until(lambda: transfer(bucket)["failed"])
    assert list(transfer(bucket)["failed"]) == [f"{bucket.name}/a/../b"]
    bucket.origin.delete_object(Key="old/a/../b")
    wait_until(lambda: not bucket.ask("GET cache").json.get("transfer"))
    assert contents(bucket.clients[0]) == {"plain": b"theirs"}
