"""Real nodes store bodies as shards, lose some, and get them back, as docs/operate/nodes-and-disks.md says.

The intervals are the defaults unless a test says otherwise, so it is a node's return that starts a repair.
"""

import os
import random
import shutil
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from checker.support.resources import spec_file
from checker.verify import Options, verify
from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.cluster import Nodes, blob, read_files, running, wait_until
from integration.support.presets import Preset
from tracegen.amberio import MANIFEST_NAME

pytestmark = pytest.mark.deep

MIB = 1024**2
RS = {"rs": {"k": 4, "m": 2}}
SOON = {"parts_every_s": 0.5, "parts_grace_s": 4.0, "scrub_bytes_per_s": 2**30}


@dataclass
class Coded(Nodes):
    preset: Preset = presets.ADMINISTERED

    def files(self, folder: str, node: str = "*") -> list[Path]:
        return sorted((self.root / "disks").glob(f"{node}/slots/*/{folder}/*[!p]"))  # not .tmp

    def shards_of(self, path: str, at: str = "n1") -> tuple[int, int]:
        """Return the number of verified shards in an object's weakest stripe, and of node losses that it survives."""
        found = self.amberio("durability", path, "--json", at=at).json
        return (found["copies"]["shards"] or {"verified": 0})["verified"], found["survives"]["nodes"]


@pytest.fixture
def six(tmp_path: Path) -> Iterator[Coded]:
    replication = {"factor": 5, "total_slots": 16}
    with running(Coded(tmp_path, 6, replication=replication, more={"bodies": RS}, trace=True)) as nodes:
        yield nodes


def test_six_nodes_store_half_as_much_again_and_serve_it_while_any_two_are_down(six: Coded) -> None:
    body = random.randbytes(12 * MIB)
    assert six.put("n1", "one", body).status == 201
    wait_until(lambda: len(six.files("shards")) == 12)
    assert [len(six.files("shards", node)) for node in six.names] == [2] * 6 and not six.files("parts")
    assert sum(file.stat().st_size for file in six.files("shards")) / len(body) == pytest.approx(1.5, abs=0.001)
    assert six.shards_of("one") == (6, 2)

    read = six.total('shards_total{what="read"}')
    assert six.get("n2", "one", range=f"bytes={3 * MIB}-{3 * MIB + 99}").body == body[3 * MIB :][:100]
    assert six.total('shards_total{what="read"}') - read == 1 + six.total('stripes_total{what="hedged"}')

    first, second = (
        next(node for node in six.names if six.files("shards", node)[0].suffix == at) for at in (".0", ".1")
    )
    at = next(node for node in six.names if node not in (first, second))
    os.kill(six.pid(first), signal.SIGSTOP)
    assert six.get(at, "one").body == body
    assert six.total('stripes_total{what="hedged"}', at) > 0
    six.kill(first)
    six.kill(second)
    assert six.get(at, "one").body == body
    assert "rs 4+2: its weakest stripe has 4 of 6 shards, 0 spare" in six.amberio("durability", "one", at=at).out
    wait_until(lambda: six.total("stripes_damaged") == 2)
    assert_moved(max(map(six.scrape, six.processes), key=lambda text: b"damaged 2" in text), metrics.STRIPES_DAMAGED)

    assert six.put(at, "two", body[:MIB]).status == 201
    assert six.total('stripes_total{what="replicated"}', at) == 1, "four shards would have no spare one"
    shutil.rmtree(six.disk(first))
    six.start(first, second)
    wait_until(lambda: [six.shards_of(path, at) for path in ("one", "two")] == [(6, 2), (6, 2)])
    assert (six.get(first, "one").body, six.get(first, "two").body) == (body, body[:MIB])
    assert_moved(six.scrape(first), metrics.SHARDS, metrics.SHARDS_STORED_BYTES, metrics.STRIPES)
    repairer = max(six.names, key=lambda node: six.total("repair_read_bytes_total", node))
    assert_moved(six.scrape(repairer), metrics.REPAIR_READ_BYTES, metrics.REPAIR_WRITTEN_BYTES)

    six.close()
    (six.root / "run.json").write_text('{"traces_only": true}')
    verdict = verify(six.root, Options(manifest=spec_file(MANIFEST_NAME)))
    assert (verdict.status, verdict.replay.spec) == ("accepted", "register and striping"), verdict


def test_a_node_is_removed_only_once_its_shards_are_elsewhere(six: Coded) -> None:
    bodies = {f"kept/{number}": random.randbytes(100_000) for number in range(8)}
    assert {six.put("n1", path, body).status for path, body in bodies.items()} == {201}
    wait_until(lambda: len(six.files("shards")) == 48)
    six.json("members", "replace", "n6", "n7", "--address", six.address("n7"))
    six.start("n7")
    six.wait_until_moved()
    assert [len(six.files("shards", node)) for node in ("n6", "n7")] == [0, 8]
    assert six.total("repair_read_bytes_total") <= 2 * 8 * 25_000, "shards are copied, and the others stay"
    for node in ("n6", "n2", "n3"):
        six.kill(node)
    assert {path: six.get("n7", path).body for path in bodies} == bodies


def test_a_cluster_is_not_healthy_until_the_shards_of_a_new_disk_are_rebuilt(tmp_path: Path) -> None:
    bodies = {"rs": {"k": 2, "m": 1}, "repair_bytes_per_s": 500_000}
    with running(Coded(tmp_path, 3, replication={"total_slots": 1}, more={"bodies": bodies})) as nodes:
        assert {nodes.put("n1", f"kept/{number}", random.randbytes(100_000)).status for number in range(30)} == {201}
        wait_until(lambda: len(nodes.files("shards")) == 90)
        nodes.stop("n2")
        backup = ("backup", "node", tmp_path / "n2.zip", "--conf", nodes.config("n2"), "--node", "n2")
        assert "--all-stopped" in str(nodes.amberio(*backup)) and nodes.amberio(*backup, "--all-stopped").code == 0
        shutil.rmtree(nodes.disk("n2"))
        nodes.start("n2")
        seen: list[bytes] = []

        def is_noticed() -> bool:  # by the peers, which may be just after the node has started
            seen.extend(text for text in map(nodes.scrape, nodes.names) if b"\namberio_stripes_unchecked 1" in text)
            return bool(seen)

        wait_until(is_noticed)
        assert_moved(seen[0], metrics.STRIPES_UNCHECKED)
        nodes.wait_for("healthy")
        assert len(nodes.files("shards", "n2")) == 30


def test_heal_rebuilds_shards_that_are_missing(tmp_path: Path) -> None:
    with running(Coded(tmp_path, 3, more={"bodies": {"rs": {"k": 2, "m": 1}}})) as nodes:
        assert {nodes.put("n1", f"kept/{number}", random.randbytes(100_000)).status for number in range(4)} == {201}
        wait_until(lambda: len(nodes.files("shards")) == 12)
        nodes.wait_for("healthy")
        for file in nodes.files("shards", "n2"):
            file.unlink()
        assert nodes.amberio("cluster", "heal").code == 0
        assert len(nodes.files("shards", "n2")) == 4


def test_versions_are_converted_and_back_and_clients_see_no_change(tmp_path: Path) -> None:
    def restart_with(bodies: object) -> None:
        nodes.more = {"bodies": bodies}
        for node in nodes.names:
            nodes.stop(node)
            nodes.start(node)
            assert seen(node) == before

    def seen(at: str) -> object:
        replies = [nodes.ask(at, "GET", f"{blob('kept/a')}?version={number}") for number in (1, 2)]
        return [(each.body, each.headers["etag"], each.headers["x-amberio-generation"]) for each in replies]

    with running(Coded(tmp_path, 3, replication={"total_slots": 4}, healing=SOON)) as nodes:
        for path in ("kept/a", "kept/a", "scratch/a"):
            assert nodes.ask("n1", "PUT", f"{blob(path)}?versioned=true", random.randbytes(200_000)).status == 201
        before = seen("n1")
        restart_with({**RS, "rules": [{"prefix": "scratch/", "replication": 1}]})
        wait_until(lambda: (len(nodes.files("parts")), len(nodes.files("shards"))) == (0, 13))
        assert (seen("n1"), nodes.shards_of("kept/a"), nodes.shards_of("scratch/a")) == (before, (6, 1), (1, 0))

        corrupt = next(file for file in nodes.files("shards") if file.suffix == ".5")
        intact = corrupt.read_bytes()
        corrupt.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
        wait_until(lambda: read_files(corrupt.parent).get(corrupt) == intact)

        restart_with({})
        wait_until(lambda: (len(nodes.files("parts")), len(nodes.files("shards"))) == (9, 0))
        assert seen("n2") == before


def test_a_version_whose_body_is_lost_keeps_no_other_from_being_converted(tmp_path: Path) -> None:
    with running(Coded(tmp_path, 3, replication={"total_slots": 1}, healing=SOON)) as nodes:
        bodies = [random.randbytes(100_000) for _ in range(3)]
        for body in bodies:
            assert nodes.ask("n1", "PUT", f"{blob('kept/a')}?versioned=true", body).status == 201
        wait_until(lambda: len(nodes.files("parts")) == 9)
        nodes.close()
        for file in nodes.files("parts"):
            if file.read_bytes() == bodies[1]:
                file.unlink()
        nodes.more = {"bodies": {"rs": {"k": 2, "m": 1}}}
        nodes.start()
        wait_until(lambda: (len(nodes.files("parts")), len(nodes.files("shards"))) == (0, 6))
        assert [nodes.ask("n2", "GET", f"{blob('kept/a')}?version={at}").body for at in (1, 3)] == bodies[::2]


def test_a_coded_body_is_shipped_and_comes_back_when_all_its_shards_are_gone(tmp_path: Path) -> None:
    (tmp_path / "archive").mkdir()
    archive = {"archive_type": "directory", "directory": {"path": str(tmp_path / "archive")}}
    with running(Coded(tmp_path, 3, more={"bodies": {"rs": {"k": 2, "m": 1}}, "archive": archive})) as nodes:
        body = random.randbytes(9 * MIB)
        assert nodes.put("n1", "photos/one", body).status == 201
        wait_until(lambda: len(nodes.files("shards")) == 6)
        for file in nodes.files("shards"):
            file.unlink()
        assert nodes.shards_of("photos/one") == (0, -1)
        assert nodes.request("POST /_admin/v1/origins/restore?path=photos/one", at="n2").status == 200
        shutil.rmtree(tmp_path / "archive")
        wait_until(lambda: nodes.shards_of("photos/one") == (3, 1))
        assert nodes.get("n3", "photos/one").body == body
