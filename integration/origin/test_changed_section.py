"""The objects that exist follow when the section `archive` is added, changed or removed."""

import random
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, running, wait_until
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate

BODIES = {f"bucket/k{number}": random.randbytes(100_000) for number in range(8)}


class Site(Nodes):
    def restart(self, archive: Mapping[str, object] | None, **more: object) -> None:
        self.close()
        self.configure(archive, **more)
        self.start()

    def configure(self, archive: Mapping[str, object] | None, **more: object) -> None:
        usual = {"archive_type": "directory", "directory": {"path": "$ROOT/archive"}, "request_lifetime_s": 6}
        self.more = more if archive is None else {"archive": {**usual, **archive}, "cache": {"size_bytes": 1}, **more}

    def fill(self) -> None:
        assert {self.put("n1", path, body).status for path, body in BODIES.items()} == {201}

    def readable(self) -> set[str]:
        return {path for path, body in BODIES.items() if self.get("n1", path).body == body}

    def pending(self) -> int:
        return sum(self.shipping(node)["pending"] for node in self.names)

    def has_parts(self) -> bool:
        return any(self.root.glob("disks/**/slots/*/parts/*"))

    def rebuild(self, archive: Mapping[str, object]) -> None:
        self.close()
        shutil.rmtree(self.root / "disks")
        self.restart(archive, init_scan={"enabled": True})

    def remove_markers(self) -> None:
        for node in self.names:
            (self.disk(node) / "needs-archive").unlink()


def site(root: Path, count: int, archive: Mapping[str, object] | None) -> Site:
    nodes = Site(root, count, preset=ADMINISTERED, replication={"total_slots": 16})
    nodes.configure(archive)
    return nodes


@pytest.mark.deep
@pytest.mark.parametrize("before", [None, {"mode": "none"}, {"key_prefix": "former/"}])
def test_a_new_origin_or_mode_gets_the_objects_that_exist(tmp_path: Path, before: dict[str, object] | None) -> None:
    with running(nodes := site(tmp_path, 1, before)):
        nodes.fill()
        nodes.restart({"mode": "write_back"})
        wait_until(lambda: "transferred" in nodes.log("n1"))
        (tmp_path / "archive").rename(tmp_path / "away")
        nodes.put("n1", "bucket/new")
        assert nodes.pending() == 1
        (tmp_path / "away").rename(tmp_path / "archive")
        nodes.rebuild({})
        assert nodes.readable() == BODIES.keys()


@pytest.mark.deep
def test_a_path_that_was_shipped_through_any_node_is_kept_up_to_date(tmp_path: Path) -> None:
    nodes = site(tmp_path, 2, {"mode": "none"})
    nodes.replication = {"factor": 1}
    with running(nodes):
        nodes.fill()
        nodes.json("origin", "ship", "bucket/")
        for path in BODIES:
            nodes.delete("n1", path)
        wait_until(lambda: not nodes.pending())
        nodes.rebuild({})
        assert not nodes.readable()


@pytest.mark.deep
@pytest.mark.parametrize("command", [("cluster", "heal"), ("origin", "restore", "bucket/")])
def test_an_origin_is_given_up_only_after_evicted_bodies_are_back(tmp_path: Path, command: tuple[str, ...]) -> None:
    is_coded = "restore" in command
    bodies = {"bodies": {"rs": {"k": 2, "m": 1}}} if is_coded else {}
    with running(nodes := site(tmp_path, 4 if is_coded else 1, {"evict": True})):
        nodes.fill()
        wait_until(lambda: not nodes.has_parts())
        nodes.close()
        for archive in (None, {"key_prefix": "other/"}):
            nodes.configure(archive)
            refused = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60)
            assert refused.returncode == 2 and "needs-archive" in refused.stderr
        nodes.restart({}, **bodies)
        nodes.wait_for("healthy")
        nodes.json(*command)
        nodes.remove_markers()
        nodes.restart(None, **bodies)
        assert nodes.readable() == BODIES.keys()


@pytest.mark.deep
def test_a_replacement_node_learns_that_the_origin_is_needed_after_eviction_is_off(tmp_path: Path) -> None:
    with running(nodes := site(tmp_path, 3, {"evict": True})):
        nodes.restart({})
        nodes.kill("n3")
        shutil.rmtree(nodes.disk("n3"))
        nodes.start("n3")
        wait_until((nodes.disk("n3") / "needs-archive").exists)
