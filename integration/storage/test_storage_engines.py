"""Real nodes on the engines `memory` and `files`, as docs/internals/storage.md describes them."""

import json
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, running, wait_until
from integration.support.disks import wait_until_caught_up

pytestmark = pytest.mark.deep
BODIES = {f"kept/{number}": bytes([number]) * (10 if number % 3 else 100_000) for number in range(6)}


@dataclass
class OnEngines(Nodes):
    """A cluster in which `engines` maps nodes to storage engines. Other nodes use the default engine."""

    engines: Mapping[str, str] = field(default_factory=dict)

    def config(self, node: str) -> Path:
        file = super().config(node)
        file.write_text(json.dumps(json.loads(file.read_text()) | {"storage": {"engine": self.engines.get(node)}}))
        return file

    def put_all(self, node: str) -> None:
        for path, body in BODIES.items():
            assert self.put(node, path, body).status == 201

    def get_all(self, node: str) -> dict[str, bytes]:
        return {path: self.get(node, path).body for path in BODIES}

    def refusal(self, node: str, *options: str) -> str:
        ended = subprocess.run([*self.command(node), *options], capture_output=True, text=True, timeout=60)
        assert ended.returncode
        return ended.stderr


def all_on(engine: str, root: Path, count: int = 3) -> OnEngines:
    return OnEngines(root, count, engines=dict.fromkeys(("n1", "n2", "n3"), engine))


def test_a_cluster_in_memory_keeps_everything_while_its_nodes_are_killed_in_turn(tmp_path: Path) -> None:
    with running(nodes := all_on("memory", tmp_path)):
        nodes.put_all("n1")
        for node in nodes.names:
            nodes.kill(node)
            nodes.start(node)
            wait_until_caught_up(nodes, node)
            assert "caught up after a lost disk" in nodes.log(node)
        assert nodes.get_all("n2") == BODIES
        assert not list(tmp_path.glob("disks/*/slots")), "bodies are in memory, too"


def test_a_cluster_in_memory_that_loses_a_quorum_answers_nothing_until_all_of_it_starts_again(tmp_path: Path) -> None:
    nodes = all_on("memory", tmp_path)
    with running(nodes):
        nodes.put_all("n1")
        for node in ("n1", "n2"):
            nodes.kill(node)
        nodes.limits = {"request_s": 0.5}  # only while all requests must fail
        nodes.start("n1", "n2")
        assert [nodes.get(node, "kept/1").status for node in nodes.names] == [503] * 3
        assert nodes.put("n1", "kept/1", b"other").status == 503
        nodes.close()
        nodes.limits = {}
        nodes.start()
        assert nodes.get("n1", "kept/1").status == 404 and nodes.put("n1", "kept/1", b"rewritten").status == 201


def test_a_node_in_memory_cannot_be_declared_new(tmp_path: Path) -> None:
    assert "without --init" in all_on("memory", tmp_path).refusal("n1", "--init")


def test_files_outlive_a_kill_of_their_only_node_and_can_be_read_by_hand(tmp_path: Path) -> None:
    with running(nodes := all_on("files", tmp_path, 1)):
        nodes.put_all("n1")
        nodes.kill("n1")
        nodes.start("n1")
        assert nodes.get_all("n1") == BODIES
    records = nodes.disk("n1") / "files/records/registers/kept"
    assert (records / "1.rec").read_bytes().split(b"\n", 2)[2] == BODIES["kept/1"]
    (part,) = json.loads((records / "3.rec").read_bytes().splitlines()[1])["register"]["head"]["parts"]
    assert next(nodes.disk("n1").glob(f"slots/*/parts/{part['digest']}")).read_bytes() == BODIES["kept/3"]


def test_a_node_changes_its_engine_on_an_empty_disk_and_recovers_from_files_removed_by_hand(tmp_path: Path) -> None:
    with running(nodes := OnEngines(tmp_path, 3, engines={"n3": "memory"})):
        nodes.put_all("n1")
        nodes.stop("n2")
        nodes.engines = {"n2": "files", "n3": "memory"}
        assert "holds data of the engine sqlite, but storage.engine is files" in nodes.refusal("n2")
        shutil.rmtree(nodes.disk("n2"))
        nodes.start("n2")
        wait_until_caught_up(nodes, "n2")
        record = nodes.disk("n2") / "files/records/registers/kept/1.rec"
        wait_until(record.exists)
        nodes.stop("n2")
        record.unlink()
        nodes.start("n2")
        wait_until_caught_up(nodes, "n2")
        assert (nodes.disk("n2") / "files.damaged").is_dir()
        wait_until(record.exists)
        nodes.kill("n1")
        assert nodes.get_all("n2") == BODIES


def test_a_cluster_in_memory_does_under_kills_what_the_specification_allows(tmp_path: Path) -> None:
    """This test uses real processes, because the simulator can run `engine-files` but not `engine-memory`."""
    for command in (["tracegen", "run", "engine-memory", "--no-check", "--out"], ["checker", "verify"]):
        ended = subprocess.run([sys.executable, "-m", *command, tmp_path / "run"], capture_output=True, timeout=300)
        assert ended.returncode == 0, ended.stdout.decode()[-3000:]
