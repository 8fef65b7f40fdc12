"""An origin behind a cluster: write-through, write-back and read-through, with moto's S3 as the origin."""

import sqlite3
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import moto_server
from integration.support.cluster import blob, read_files, running, wait_until
from integration.support.moto_server import Moto
from integration.support.tiered import TieredNodes, at_origin, body_at_origin, tiered, until_shipped

pytestmark = pytest.mark.gate

LARGE = bytes(range(256)) * 1000


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


@pytest.fixture(scope="module")
def back(moto: Moto, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TieredNodes]:
    """Three nodes in write-back mode."""
    with running(tiered(moto, tmp_path_factory.mktemp("back"), 3, mode="write_back")) as started:
        yield started


@pytest.fixture(scope="module")
def through(moto: Moto, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TieredNodes]:
    """Three nodes in write-through mode."""
    with running(tiered(moto, tmp_path_factory.mktemp("through"), 3, mode="write_through")) as started:
        yield started


def rows(nodes: TieredNodes, node: str, paths: set[str]) -> set[str]:
    """Return the subset of the paths that have a row in a node's database."""
    with sqlite3.connect(f"file:{nodes.disk(node) / 'registers.db'}?mode=ro", uri=True) as database:
        return {path for (path,) in database.execute("SELECT path FROM registers")} & paths


def is_import_done(nodes: TieredNodes, node: str) -> bool:
    return bool(nodes.shipping(node)["discovery"] == "done")


@pytest.mark.deep
def test_write_back_ships_an_object_under_its_key_with_its_metadata(moto: Moto, back: TieredNodes) -> None:
    small = back.ask("n1", "PUT", blob("photos/small"), b"small", {"content-type": "text/plain"})
    assert small.status == 201
    assert back.ask("n2", "PUT", "/photos", b"").status == 200
    headers = {"content-type": "image/png", "x-amz-meta-place": "Rome"}
    assert back.ask("n2", "PUT", "/photos/large", LARGE, headers).status == 200
    until_shipped(back)
    body, content_type, metadata = at_origin(moto, back, "photos/small")
    assert (body, content_type, metadata["amberio-generation"]) == (b"small", "text/plain", "1")
    body, content_type, metadata = at_origin(moto, back, "photos/large")
    assert (body, content_type, metadata["place"]) == (LARGE, "image/png", "Rome")
    back.put("n3", "photos/small", b"newer")
    back.ask("n1", "DELETE", blob("photos/large"))
    until_shipped(back)
    assert body_at_origin(moto, back, "photos/small") == b"newer"
    assert at_origin(moto, back, "photos/large") is None


@pytest.mark.deep
def test_an_outage_of_the_origin_costs_no_write_in_write_back_mode(moto: Moto, back: TieredNodes) -> None:
    moto.trouble = lambda _: "cut"
    try:
        for number in range(40):
            assert back.ask("n1", "PUT", blob(f"outage/{number}"), b"%d" % number).status == 201
        wait_until(lambda: back.pending("n1") == 40, "n1 lacks what the others have accepted")
        back.kill("n1")  # the others also have what is waiting
        assert back.ask("n2", "PUT", blob("outage/0"), b"again").status == 201
    finally:
        moto.reset()
    wait_until(lambda: not back.pending("n2") and not back.pending("n3"), "the others do not ship")
    assert body_at_origin(moto, back, "outage/0") == b"again"
    assert all(body_at_origin(moto, back, f"outage/{number}") == b"%d" % number for number in range(1, 40))
    back.start("n1")


@pytest.mark.deep
def test_a_write_through_that_the_origin_does_not_take_is_unknown_and_shipped_later(
    moto: Moto, through: TieredNodes
) -> None:
    moto.trouble = lambda _: "cut"
    try:
        unknown = through.ask("n1", "PUT", blob("doubt"), b"once", {"x-amberio-write-id": "w1"})
        assert (unknown.status, unknown.code) == (503, "OutcomeUnknown")
        assert unknown.headers["x-amberio-outcome"] == "unknown"
    finally:
        moto.reset()

    def answered() -> bool:
        reply = through.ask("n2", "PUT", blob("doubt"), b"once", {"x-amberio-write-id": "w1"})
        return reply.status == 200 and bool(reply.json["idempotent_replay"])

    wait_until(answered, "the retry does not find its write")
    assert body_at_origin(moto, through, "doubt") == b"once"
    wait_until(lambda: through.ask("n1", "PUT", blob("after"), b"").status == 201, "the circuit of n1 stays open")


def test_an_object_is_shipped_although_the_origins_response_is_lost(moto: Moto, through: TieredNodes) -> None:
    lost: list[str] = []

    def lose_one(environ: dict[str, Any]) -> moto_server.Fault | None:
        if environ["REQUEST_METHOD"] == "PUT" and environ["PATH_INFO"].endswith("/lost-answer") and not lost:
            lost.append(environ["PATH_INFO"])
            return "lose"
        return None

    moto.trouble = lose_one
    try:
        reply = through.ask("n1", "PUT", blob("lost-answer"), b"kept")
        assert reply.status in (201, 503) and lost
    finally:
        moto.reset()
    until_shipped(through)
    assert body_at_origin(moto, through, "lost-answer") == b"kept"


def test_parts_that_no_replica_has_come_from_the_origin_once_and_stay(moto: Moto, through: TieredNodes) -> None:
    """Concurrent range reads share one fetch from the origin, which new nodes may still be probing."""
    assert through.ask("n1", "PUT", blob("evicted"), LARGE).status == 201
    through.wait_until_replicated("evicted")
    for node in through.names:
        for part in through.disk(node).glob("slots/*/parts/*"):
            part.unlink()
    moto.reset()
    moto.hold_s = 0.2
    with ThreadPoolExecutor(8) as readers:
        replies = list(
            readers.map(
                lambda at: through.ask("n1", "GET", blob("evicted"), headers={"Range": f"bytes={at}-{at + 99}"}),
                range(0, 8000, 1000),
            )
        )
    assert [reply.body for reply in replies] == [LARGE[at : at + 100] for at in range(0, 8000, 1000)]
    assert sum(request.startswith("GET") and "/evicted?" in request for request in moto.seen) == 1
    assert_moved(through.scrape(), metrics.FETCHES_SHARED)
    moto.reset()
    assert through.ask("n1", "GET", blob("evicted")).body == LARGE
    assert [request for request in moto.seen if "/evicted?" in request] == []


@pytest.mark.deep
def test_a_write_replaces_only_what_the_default_origin_had_when_it_was_taken_over(moto: Moto, tmp_path: Path) -> None:
    nodes = tiered(moto, tmp_path, 1, mode="write_through")
    nodes.more = {"init_scan": {"enabled": True}}
    moto.client.put_object(Bucket=nodes.bucket, Key="old/before", Body=b"theirs")
    with running(nodes):
        wait_until(lambda: is_import_done(nodes, "n1"))
        nodes.kill("n1")
        time.sleep(1)  # Last-Modified has whole seconds
        moto.client.put_object(Bucket=nodes.bucket, Key="old/since", Body=b"theirs")
        nodes.start("n1")
        assert [nodes.ask("n1", "PUT", f"/old/{key}", b"ours").status for key in ("before", "since")] == [200, 409]


@pytest.mark.deep
def test_a_bucket_that_was_there_before_the_cluster_is_taken_over_on_demand(moto: Moto, tmp_path: Path) -> None:
    """An import fetches bodies on demand, and continues when a node is killed."""
    nodes = tiered(moto, tmp_path, 3, mode="write_back")
    put = {"Bucket": nodes.bucket, "ContentType": "text/plain", "Metadata": {"who": "before"}}
    for number in range(45):
        moto.client.put_object(Key=f"old-bucket/{number:03}", Body=b"%d" % number, **put)
    moto.client.put_object(Key="old-bucket/large", Body=LARGE * 40, **put)
    moto.client.put_object(Key="with//slashes", Body=b"no path", **put)
    nodes.more = {"init_scan": {"enabled": True, "page_size": 10}}
    moto.reset()
    moto.hold_s = 0.05
    with running(nodes):
        early = nodes.ask("n2", "GET", blob("old-bucket/044"))
        assert (early.status, early.body) == (200, b"44"), "not imported yet, and there all the same"
        assert nodes.ask("n2", "PUT", blob("old-bucket/043"), b"x", {"If-None-Match": "*"}).status == 412
        assert nodes.ask("n3", "PUT", blob("old-bucket/042"), b"newer").status == 201
        nodes.kill("n1")
        nodes.start("n1")
        moto.hold_s = 0.0
        wait_until(lambda: is_import_done(nodes, "n1"), "the import does not end")
        of_objects = f"GET /{nodes.bucket}/old-bucket/"
        fetched = {each.removeprefix(of_objects) for each in moto.seen if each.startswith(of_objects)}
        assert fetched - {"042?"} == {"044?"}, "one was read, and the other is probed for its shipment"
        assert nodes.request("POST /_admin/v1/origins/ship?path=old-bucket/001").status == 200, "it is there"
        listed = nodes.ask("n3", "GET", "/old-bucket?list-type=2")
        assert listed.status == 200 and listed.body.count(b"<Key>") == 46
        assert nodes.ask("n1", "GET", blob("old-bucket/042")).body == b"newer"
        reply = nodes.ask("n1", "GET", "/old-bucket/007")
        assert (reply.body, reply.headers["content-type"], reply.headers["x-amz-meta-who"]) == (
            b"7",
            "text/plain",
            "before",
        )
        middle = nodes.ask("n2", "GET", blob("old-bucket/large"), headers={"Range": "bytes=9000000-9000099"})
        assert middle.body == (LARGE * 40)[9000000:9000100]
        moto.reset()
        assert (
            nodes.ask("n2", "GET", blob("old-bucket/large"), headers={"Range": "bytes=8999000-8999009"}).status == 206
        )
        assert not any(each.startswith(of_objects) for each in moto.seen), "what was read is kept"
        assert nodes.ask("n1", "GET", blob("old-bucket/large")).body == LARGE * 40
        # a newer version must not remove the only copy
        versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        assert nodes.ask("n1", "PUT", "/old-bucket?versioning", versioning).status == 200
        assert nodes.ask("n1", "PUT", "/old-bucket/large", b"version 2").status == 200
        until_shipped(nodes)
        assert body_at_origin(moto, nodes, "old-bucket/large") == b"version 2"
        assert nodes.ask("n1", "GET", "/old-bucket/large?versionId=null").body == LARGE * 40


@pytest.mark.deep
def test_operators_can_locate_ship_and_restore_objects_on_demand(moto: Moto, back: TieredNodes) -> None:
    """The origin index shows which ranges of an object are on a node's disks."""
    assert back.ask("n1", "PUT", blob("demand/large"), LARGE * 40).status == 201
    reply = back.request("POST /_admin/v1/origins/ship?path=demand/large", at="n2")
    assert (reply.status, reply.json["generation"], reply.json["target"]) == (200, 1, "demand/large")
    assert body_at_origin(moto, back, "demand/large") == LARGE * 40
    back.wait_until_replicated("demand/large")
    until_shipped(back)

    def indexed(node: str) -> Any:
        return back.ask(node, "GET", "/_/api/v1/archive/index?prefix=demand/").json["items"][0]

    item = indexed("n3")
    assert (item["is_archived"], item["is_finalized"], item["archived_generation"]) == (True, True, 1)
    spans = [(part["start"], part["end"], part["is_here"]) for part in item["ranges"]]
    assert spans == [(0, 8 * 1024**2, True), (8 * 1024**2, len(LARGE) * 40, True)]

    def is_everywhere() -> bool:  # a write quorum has it when the client is answered, the third node a moment later
        return all(part["is_here"] for node in back.names for part in indexed(node)["ranges"])

    wait_until(is_everywhere, "the third replica has no parts")
    for node in back.names:
        for part in item["ranges"]:
            next(back.disk(node).glob(f"slots/*/parts/{part['sha256']}")).unlink()
    assert not any(part["is_here"] for part in indexed("n1")["ranges"])
    assert back.request("POST /_admin/v1/origins/restore?path=demand/large").json["size_bytes"] == len(LARGE) * 40
    wait_until(is_everywhere, "not restored")
    assert back.request("POST /_admin/v1/origins/restore?path=demand/nothing").status == 404


@pytest.mark.deep
def test_only_shipped_objects_are_evicted_and_they_stay_readable(moto: Moto, tmp_path: Path) -> None:
    """Above the cache's size limit, only parts that the origin has confirmed are evicted."""
    nodes = tiered(moto, tmp_path, 3, mode="write_back", evict=True)
    nodes.more = {"cache": {"size_bytes": 1_000_000}}
    bodies = {f"evict/{number}": LARGE + b"%d" % number for number in range(12)}

    def on_disk(node: str) -> int:
        return sum(map(len, read_files(nodes.disk(node), "slots/*/parts/*").values()))

    with running(nodes):
        moto.trouble = lambda _: "cut"
        try:
            for path, body in bodies.items():
                assert nodes.ask("n1", "PUT", blob(path), body).status == 201
            nodes.wait_until_replicated(*bodies)
            time.sleep(2.5)
            assert all(on_disk(node) == sum(map(len, bodies.values())) for node in nodes.names)
        finally:
            moto.reset()
        wait_until(lambda: all(on_disk(node) <= 1_000_000 for node in nodes.names), "nothing is evicted")
        for path, body in bodies.items():
            assert nodes.ask("n2", "GET", blob(path)).body == body


@pytest.mark.deep
def test_a_tombstone_is_collected_only_after_its_deletion_is_finalized_at_the_origin(
    moto: Moto, tmp_path: Path
) -> None:
    """A tombstone stays while its deletion is unshipped, or an older request may still reach the origin."""
    lifetime_s = 4.0
    nodes = tiered(moto, tmp_path, 3, mode="write_back", request_lifetime_s=lifetime_s)
    nodes.more = {"healing": {"every_s": 0.2, "tombstone_grace_s": 0.1, "tombstones_every_s": 0.1}}
    paths = {f"gone/{number}" for number in range(4)}

    with running(nodes):
        for path in paths:
            assert nodes.put("n1", path, LARGE).status == 201
        until_shipped(nodes)
        moto.trouble = lambda _: "cut"
        try:
            for path in paths:
                assert nodes.delete("n2", path).status == 200
            nodes.wait_until_replicated(*paths)
            time.sleep(0.5)
            assert all(rows(nodes, node, paths) == paths for node in nodes.names), "the origin has it all yet"
            shipped_s = time.monotonic()
        finally:
            moto.reset()
        wait_until(lambda: not any(rows(nodes, node, paths) for node in nodes.names), "not all is forgotten")
        assert time.monotonic() - shipped_s >= lifetime_s, (
            "forgotten while a request that was older may have been alive"
        )
        for path in paths:
            assert {nodes.get(node, path).status for node in nodes.names} == {404}
            assert at_origin(moto, nodes, path) is None
            assert nodes.put("n3", path, b"rewritten").json["generation"] == 3
        until_shipped(nodes)
        assert {body_at_origin(moto, nodes, path) for path in paths} == {b"rewritten"}


@pytest.mark.deep
def test_the_tags_of_an_imported_object_can_be_changed_in_write_through_mode(moto: Moto, tmp_path: Path) -> None:
    nodes = tiered(moto, tmp_path, 1, mode="write_through")
    nodes.more = {"init_scan": {"enabled": True}}
    moto.client.put_object(Bucket=nodes.bucket, Key="old/1", Body=LARGE)
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    with running(nodes):
        wait_until(lambda: is_import_done(nodes, "n1"), "the import does not end")
        assert nodes.ask("n1", "PUT", "/old/1?tagging", tags).status == 200
        assert b"<Key>a</Key>" in nodes.ask("n1", "GET", "/old/1?tagging").body
        assert nodes.ask("n1", "GET", "/old/1").body == LARGE


@pytest.mark.deep
def test_a_node_ends_in_time_though_its_origin_is_silent(moto: Moto, tmp_path: Path) -> None:
    nodes = tiered(moto, tmp_path, 1, mode="write_back")
    with running(nodes):
        moto.hold_s = 30.0
        try:
            assert nodes.ask("n1", "PUT", blob("held"), b"held").status == 201
            wait_until(lambda: moto.seen != [], "nothing is shipped")
            assert nodes.stop("n1") == 0, "it does not wait for an answer, which would be too late"
        finally:
            moto.reset()
