"""Nodes that lost their disks: each learns which disk generation it begins, catches up, and is a full member again.

A node begins no disk generation before enough others have reported which one it is, and does not vote before it has
their state.
"""

import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import apsw
import pytest

from integration.support import presets
from integration.support.cluster import WAIT_S, Nodes, running
from integration.support.disks import (
    accepted,
    disk_generation,
    query_number,
    started,
    wait_for_health_text,
    wait_until_caught_up,
)

pytestmark = pytest.mark.deep


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with running(Nodes(tmp_path, 3, trace=True)) as nodes:
        yield nodes


def behind(nodes: Nodes, node: str, disk: str = "") -> int:
    """Return the number of slots that a node's disk records as still having to catch up."""
    return query_number(nodes.disk(node) / disk / "registers.db", "SELECT count(*) FROM behind")


def known(nodes: Nodes, node: str, of: str) -> int:
    """Return the disk generation that `node` has recorded for the node `of`, or 0 if there is none."""
    return query_number(
        nodes.disk(node) / "registers.db",
        f"SELECT coalesce(max(disk_generation), 0) FROM disk_generations WHERE node = '{of}'",
    )


def test_the_nodes_of_a_new_cluster_are_in_their_first_disk_generation_and_know_it_of_each_other(nodes: Nodes) -> None:
    for node in nodes.names:
        assert (disk_generation(nodes, node), behind(nodes, node)) == (1, 0)
        for other in set(nodes.names) - {node}:
            assert known(nodes, node, other) == 1


def test_a_node_that_lost_its_disk_catches_up_and_is_a_full_member(nodes: Nodes) -> None:
    bodies = {f"kept/{number}": bytes([number]) * (10 if number % 5 else 100_000) for number in range(20)}
    for path, body in bodies.items():
        assert nodes.put("n1", path, body).status == 201
    nodes.kill("n2")
    shutil.rmtree(nodes.disk("n2"))
    for number in range(0, 20, 4):
        bodies[f"kept/{number}"] = b"new" * (number + 1)
        assert nodes.put("n3", f"kept/{number}", bodies[f"kept/{number}"]).status == 201
    assert nodes.delete("n1", "kept/1").status == 200
    nodes.start("n2")
    wait_until_caught_up(nodes, "n2")
    assert (disk_generation(nodes, "n2"), behind(nodes, "n2"), accepted(nodes, "n2")) == (2, 0, 20)
    assert [known(nodes, node, "n2") for node in ("n1", "n3")] == [2, 2]
    nodes.kill("n1")
    for path, body in bodies.items():
        reply = nodes.get("n3", path)
        assert (reply.status, reply.body) == ((410, reply.body) if path == "kept/1" else (200, body)), path
    assert nodes.put("n2", "kept/1", b"again").status == 201, "with the vote of the one that was lost"
    assert nodes.get("n3", "kept/1").body == b"again"


def test_one_of_two_nodes_loses_its_disk_and_both_serve_every_acknowledged_write_again(tmp_path: Path) -> None:
    """Both must have each write, as is the default for two nodes."""
    with running(Nodes(tmp_path, 2)) as nodes:
        bodies = {f"kept/{number}": bytes([number]) * (10 if number % 5 else 100_000) for number in range(20)}
        for path, body in bodies.items():
            assert nodes.put("n1", path, body).status == 201
        assert nodes.delete("n2", "kept/1").status == 200
        nodes.kill("n2")
        shutil.rmtree(nodes.disk("n2"))
        nodes.start("n2")
        wait_until_caught_up(nodes, "n2")
        for node in nodes.names:
            for path, body in bodies.items():
                reply = nodes.get(node, path)
                assert (reply.status, reply.body) == ((410, reply.body) if path == "kept/1" else (200, body)), path
        for node in nodes.names:
            assert nodes.put(node, "kept/2", b"again").status == 201


def test_an_unrecoverable_body_does_not_block_the_recovery_of_other_objects(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 2)) as nodes:
        assert nodes.put("n1", "good", b"good").status == 201
        before = set(nodes.disk("n1").rglob("slots/**/*"))
        assert nodes.put("n1", "lost", bytes(200_000)).status == 201
        (part,) = (file for file in set(nodes.disk("n1").rglob("slots/**/*")) - before if file.is_file())
        nodes.kill("n2")
        shutil.rmtree(nodes.disk("n2"))
        part.write_bytes(b"x" + part.read_bytes()[1:])
        nodes.start("n2")
        wait_until_caught_up(nodes, "n2")
        assert {nodes.get(node, "good").body for node in nodes.names} == {b"good"}
        assert nodes.get("n2", "lost").status >= 500, "it is an error, and neither a 404 nor other bytes"
        assert nodes.put("n2", "lost", b"rewritten").status in (200, 201)
        assert {nodes.get(node, "lost").body for node in nodes.names} == {b"rewritten"}


def test_a_node_that_lost_its_disk_does_not_vote_before_all_others_have_heard_of_it(nodes: Nodes) -> None:
    assert nodes.put("n1", "p", b"x").status == 201
    nodes.kill("n2")
    shutil.rmtree(nodes.disk("n2"))
    process = started(nodes, "n2")
    try:
        end_s = time.monotonic() + WAIT_S
        while not (nodes.disk("n2") / "registers.db").exists() or "a disk was lost" not in nodes.log("n2"):
            assert time.monotonic() < end_s
            time.sleep(0.005)
        nodes.kill("n3")
        status = nodes.put("n1", "q", b"z").status
        assert status == 503 or behind(nodes, "n2") == 0, "one of two is no quorum, if the other one forgot"
        nodes.start("n3")
        wait_until_caught_up(nodes, "n2")
        assert nodes.put("n2", "q", b"z").status in (200, 201)
    finally:
        process.kill()
        process.wait()


def test_with_too_few_others_an_empty_disk_waits_and_says_for_whom(nodes: Nodes) -> None:
    for node in ("n2", "n3"):
        nodes.kill(node)
    shutil.rmtree(nodes.disk("n2"))
    waiting = started(nodes, "n2")
    try:
        wait_for_health_text(
            nodes, "n2", "n2 is uninitialised: it asks the others whether its disk is new, and waits for n3; "
        )
        assert nodes.ask("n2", "PUT", "/_/api/v1/blobs/p", b"x").status == 503
        assert nodes.ask("n2", "GET", "/_/api/v1/nodes").status == 503
        assert [nodes.ask("n2", "GET", probe).status for probe in ("/_health", "/_ready")] == [200, 503]
        assert (
            query_number(nodes.disk("n2") / "registers.db", "SELECT count(*) FROM node WHERE key = 'disk_generation'")
            == 0
        )
        nodes.start("n3")
        wait_until_caught_up(nodes, "n2")
        assert disk_generation(nodes, "n2") == 2, "it had what it waited for"
    finally:
        waiting.kill()
        waiting.wait()


def test_a_node_that_waits_can_be_stopped(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 3)
    waiting = started(nodes, "n1")
    wait_for_health_text(nodes, "n1", "waits for n2, n3")
    waiting.terminate()
    assert waiting.wait(WAIT_S) == 0


def test_nodes_whose_disks_are_declared_new_wait_for_nobody(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 3)
    try:
        for node in ("n1", "n2"):
            assert started(nodes, node, init=True).wait(WAIT_S) == 0
            assert disk_generation(nodes, node) == 1
        nodes.start("n1", "n2")
        assert nodes.put("n1", "p", b"x").status == 201
        assert started(nodes, "n3", init=True).wait(WAIT_S) == 0
        nodes.start("n3")
        assert nodes.get("n3", "p").body == b"x"
    finally:
        nodes.close()


def test_a_disk_that_was_replaced_and_comes_back_is_caught_up_as_an_empty_one_is(nodes: Nodes) -> None:
    assert nodes.put("n1", "p", b"old").status == 201
    nodes.kill("n2")
    old = nodes.disk("n2").rename(nodes.root / "old")
    assert nodes.put("n1", "p", b"new").status == 201
    for node in ("n1", "n3"):  # they have been introduced to the disk that replaced it
        assert nodes.stop(node) == 0
        connection = apsw.Connection(str(nodes.disk(node) / "registers.db"))
        connection.execute("UPDATE disk_generations SET disk_generation = 2 WHERE node = 'n2'")
        connection.close()
    nodes.start("n1", "n3")
    old.rename(nodes.disk("n2"))
    nodes.start("n2")
    wait_until_caught_up(nodes, "n2")
    assert disk_generation(nodes, "n2") == 3
    nodes.kill("n1")
    assert nodes.get("n2", "p").body == b"new"


def test_of_several_disks_one_that_came_back_empty_is_caught_up(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, disk_names=("a", "b"))) as nodes:
        paths = [f"p/{number}" for number in range(30)]
        assert all(nodes.put("n1", path, path.encode()).status == 201 for path in paths)
        nodes.kill("n2")
        shutil.rmtree(nodes.disk("n2") / "b")
        (nodes.disk("n2") / "b").mkdir()
        nodes.start("n2")
        wait_until_caught_up(nodes, "n2")
        assert disk_generation(nodes, "n2", "a") == disk_generation(nodes, "n2", "b") == 2
        assert accepted(nodes, "n2", "a") + accepted(nodes, "n2", "b") == len(paths)
        nodes.kill("n1")
        for path in paths:
            assert nodes.get("n2", path).body == path.encode()


@pytest.mark.parametrize("count", [2, 3])
def test_the_parts_of_an_unfinished_upload_outlive_the_replacement_of_every_disk(tmp_path: Path, count: int) -> None:
    with running(Nodes(tmp_path, count, preset=presets.CLOSED, replication={"total_slots": 4})) as nodes:
        nodes.wait_for("healthy")
        assert nodes.request("PUT /photos").status == 200
        (upload_id,) = re.findall("<UploadId>(.*?)<", nodes.request("POST /photos/one?uploads", b"").body.decode())
        target, body = f"/photos/one?uploadId={upload_id}", bytes(100_000)
        etag = nodes.request(f"PUT {target}&partNumber=1", body).headers["etag"]
        for node in nodes.names:
            nodes.stop(node)
            shutil.rmtree(nodes.disk(node))
            nodes.start(node)
            nodes.wait_for("healthy")
        part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        nodes.request(f"POST {target}", f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode())
        assert nodes.request("GET /photos/one").body == body
