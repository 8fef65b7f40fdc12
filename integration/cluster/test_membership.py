"""Real nodes come, go and die, by the commands of docs/operate/nodes-and-disks.md."""

import hashlib
import re
from pathlib import Path

import pytest

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.cluster import Nodes, running, wait_until
from integration.support.disks import accepted
from integration.support.load import under_load
from tracegen.amberio.cluster.upgrades import unpacked

pytestmark = pytest.mark.gate

BODIES = {f"kept/{number}": b"%d" % number * (70_000 if number < 3 else 10) for number in range(12)}


def fill(nodes: Nodes) -> None:
    for path, body in BODIES.items():
        assert nodes.put("n1", path, body).status == 201


def assert_all_there(nodes: Nodes, at: str) -> None:
    assert {path: nodes.get(at, path).body for path in BODIES} == BODIES
    wait_until(lambda: nodes.amberio("durability", at=at).code == 0)


@pytest.mark.deep
def test_all_nodes_are_replaced_under_load_and_no_request_fails(tmp_path: Path) -> None:
    with running(
        Nodes(tmp_path, 3, preset=presets.ADMINISTERED, replication={"total_slots": 32}, limits={"request_s": 14})
    ) as nodes:
        fill(nodes)
        nodes.request("PUT /photos")
        upload = re.findall("<UploadId>(.*?)<", nodes.request("POST /photos/cat?uploads").body.decode())[0]
        etag = nodes.request(f"PUT /photos/cat?partNumber=1&uploadId={upload}", b"c" * 70_000).headers["etag"]

        assert "2 nodes cannot hold 3 replicas" in str(nodes.amberio("members", "remove", "n3"))
        assert "writes need every replica" in str(nodes.amberio("members", "factor", 2, "--dry-run"))
        assert "is not a weight" in str(nodes.amberio("members", "set", "n3", "--weight", "nan"))
        replace = ("members", "replace", "n3", "n4", "--address", nodes.address("n4"))
        plan = nodes.json(*replace, "--dry-run")
        assert (plan["gains"], plan["losses"], nodes.json("members", "status")["epoch"]) == ({"n4": 32}, {"n3": 32}, 0)
        with under_load(nodes, ("n1", "n2")):
            nodes.json("members", "limit", "1K")
            assert nodes.json(*replace)["epoch"] == nodes.json(*replace, at="n2")["epoch"]
            nodes.start("n4")
            wait_until(lambda: nodes.ask("n1", "GET", "/_/api/v1/healthz").json.get("slots_moving") == 32)
            assert_moved(nodes.scrape(), metrics.MEMBERSHIP_EPOCH, metrics.SLOTS_MOVING)
            nodes.json("members", "pause")
            nodes.kill("n4")
            nodes.start("n4")
            nodes.json("members", "limit", "64M")
            assert nodes.amberio("members", "status").code == 1
            nodes.json("members", "resume")
            nodes.wait_until_moved()
        wait_until(lambda: b"not a member" in nodes.put("n3", "late", b"").body)
        assert "use another node" in str(nodes.amberio("members", "wait", at="n3"))
        assert nodes.amberio("members", "status", at="n3").code == 1, "it cannot know of later epochs"
        nodes.kill("n3")

        nodes.seed = "n4"
        with under_load(nodes, ("n4",)):
            nodes.kill("n2")
            assert nodes.amberio("durability", "kept/0", "--json").json["copies"]["missing"] == ["n2"]
            nodes.json("members", "replace", "n2", "n5", "--address", nodes.address("n5"), "--dead")
            nodes.json("members", "replace", "n1", "n6", "--address", nodes.address("n6"))
            nodes.start("n5", "n6")
            nodes.wait_until_moved("n4")
        nodes.kill("n1")

        assert_all_there(nodes, "n5")
        assert [each["node"] for each in nodes.json("nodes", "list", at="n6")] == ["n4", "n5", "n6"]
        parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        nodes.request(f"POST /photos/cat?uploadId={upload}", f"{parts}</CompleteMultipartUpload>".encode(), at="n6")
        assert nodes.request("GET /photos/cat", at="n5").body == b"c" * 70_000

        next(nodes.disk("n6").rglob(hashlib.sha256(BODIES["kept/1"]).hexdigest())).write_bytes(b"x" * 70_000)
        counted = nodes.amberio("durability", "--json", at="n5").json
        assert {each["path"]: each["missing"] for each in counted["examples"]}["kept/1"] == ["n6"]
        assert_moved(nodes.scrape("n4"), metrics.OBJECTS_SHORT)
        next(nodes.disk("n5").rglob(hashlib.sha256(BODIES["kept/2"]).hexdigest())).unlink()
        assert nodes.amberio("cluster", "heal", "--no-verify", at="n5").code == 0, "the ballots agree"
        assert nodes.amberio("durability", "kept/2", at="n5").code == 1
        assert nodes.amberio("cluster", "heal", at="n5").code == 0
        assert nodes.amberio("durability", at="n5").code == 0

        for node in ("n4", "n5", "n6"):
            next(nodes.disk(node).rglob(hashlib.sha256(BODIES["kept/0"]).hexdigest())).unlink()
        in_vain = nodes.amberio("cluster", "heal", at="n5")
        assert (in_vain.code, "still lack a verified copy" in str(in_vain)) == (1, True)
        assert nodes.amberio("cluster", "heal", "--json", at="n5").json.keys() == {"n4", "n5", "n6"}


@pytest.mark.deep
def test_a_cluster_that_has_replaced_a_node_is_verified_with_the_traces_of_that_node(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, preset=presets.ADMINISTERED, trace=True, replication={"total_slots": 8})) as nodes:
        fill(nodes)
        nodes.json("members", "add", "never", "--address", "127.0.0.1:1")
        nodes.json("members", "dead", "never")
        nodes.json("members", "replace", "n3", "n4", "--address", nodes.address("n4"))
        nodes.start("n4")
        nodes.wait_until_moved()
        nodes.kill("n3")
        assert nodes.put("n4", "kept/0", b"again").status == 201
        without = nodes.amberio("verify")
        assert (without.code, "there is no trace of n3, which" in without.out) == (2, True), without

        (trace,) = tmp_path.rglob("n3.*.ndjson")
        with trace.open("ab") as torn:
            torn.write(b'{"node":')
        verdict = nodes.json("verify", "--removed", trace.parent)
        assert (verdict["status"], sorted(verdict["timeline"])) == ("accepted", ["n1", "n2", "n3", "n4"])


@pytest.fixture
def earlier_version() -> dict[str, str]:
    """Return the environment in which a node runs release 0.1."""
    return {"PYTHONPATH": str(unpacked("5e121704")), "PYTHONSAFEPATH": "1"}


@pytest.mark.deep
def test_a_node_is_replaced_in_a_cluster_of_an_earlier_version(earlier_version: dict[str, str], tmp_path: Path) -> None:
    with running(
        Nodes(tmp_path, 3, preset=presets.ADMINISTERED, environment=earlier_version, replication={"total_slots": 32})
    ) as nodes:
        fill(nodes)
        for node in nodes.names:
            nodes.stop(node)
        nodes.environment = {}
        nodes.start()
        nodes.json("members", "replace", "n3", "n4", "--address", nodes.address("n4"))
        nodes.start("n4")
        nodes.wait_until_moved()
        assert_all_there(nodes, "n2")
        nodes.kill("n1")
        assert {path: nodes.get("n4", path).body for path in BODIES} == BODIES


@pytest.mark.deep
def test_a_single_node_of_an_earlier_version_grows_into_three_replicas(
    earlier_version: dict[str, str], tmp_path: Path
) -> None:
    with running(Nodes(tmp_path, 1, preset=presets.ADMINISTERED, environment=earlier_version)) as nodes:
        fill(nodes)
        nodes.stop("n1")
        nodes.environment, nodes.healing = {}, {"tombstone_grace_s": 0.1, "tombstones_every_s": 0.2}
        nodes.start()
        nodes.put("n1", "forgotten", b"")
        nodes.delete("n1", "forgotten")
        wait_until(lambda: nodes.get("n1", "forgotten").status == 404)
        nodes.list_added("n2", "n3")
        for node in ("n2", "n3"):
            nodes.json("members", "add", node, "--address", nodes.address(node))
        nodes.json("members", "factor", 3)
        nodes.start("n2", "n3")
        nodes.wait_until_moved()
        assert_all_there(nodes, "n2")
        nodes.kill("n1")
        assert {path: nodes.get("n3", path).body for path in BODIES} == BODIES
        assert nodes.put("n3", "forgotten", b"").json["generation"] == 3, "the slot's floor has moved, too"


@pytest.mark.deep
def test_an_object_that_is_lost_stops_a_move_but_keeps_no_other_from_being_copied(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, preset=presets.ADMINISTERED, replication={"total_slots": 4})) as nodes:
        assert nodes.put("n1", "a-lost", bytes(100_000)).status == 201
        assert {nodes.put("n1", f"kept/{number}", b"x").status for number in range(150)} == {201}
        wait_until(lambda: len(list(nodes.root.glob("disks/*/slots/*/parts/*[!p]"))) == 3)
        for file in nodes.root.glob("disks/*/slots/*/parts/*"):
            file.unlink()
        nodes.json("members", "replace", "n3", "n4", "--address", nodes.address("n4"))
        nodes.start("n4")
        wait_until(lambda: "a-lost" in str(nodes.amberio("members", "status")))
        assert accepted(nodes, "n4") == 150
        assert nodes.delete("n1", "a-lost").status == 200
        nodes.wait_until_moved()
