"""A data directory is rolled back: its node detects that before it votes, and catches up as after a loss.

Otherwise it would vote for a past without the writes acknowledged since.
"""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from impl.host.birth_stamp import BIRTH_STAMP
from integration.support.cluster import WAIT_S, Nodes, running, wait_until
from integration.support.disks import disk_generation, query_number, started, wait_for_health_text, wait_until_caught_up

pytestmark = pytest.mark.deep


def snapshot(nodes: Nodes, node: str) -> Path:
    """Copy the data directory of a running node as it is at one instant."""
    copy = nodes.root / f"copy-of-{node}"
    os.kill(nodes.pid(node), signal.SIGSTOP)
    shutil.copytree(nodes.disk(node), copy)
    os.kill(nodes.pid(node), signal.SIGCONT)
    return copy


def mark(directory: Path, disk: str = "") -> int:
    """Return the watermark of the disk in `directory`, or the one that it has recorded for another node's `disk`."""
    key = f"watermark/{disk}" if disk else "watermark"
    return query_number(directory / "registers.db", f"SELECT coalesce(max(value), 0) FROM node WHERE key = '{key}'")


def wait_until_outdated(copy: Path, disk: str, observer: Path) -> None:
    """Wait until the directory `observer` records a higher watermark for a disk than the disk's copy has."""
    wait_until(lambda: mark(observer, disk) > mark(copy))


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """Three stopped nodes. Only n1 has the last write; n2 has a rolled-back disk, which n3 can detect."""
    with running(Nodes(tmp_path, 3)) as nodes:
        assert nodes.put("n1", "p", b"old").status == 201
        copy = snapshot(nodes, "n2")
        assert nodes.put("n1", "q", b"more").status == 201
        wait_until_outdated(copy, "n2/1", nodes.disk("n3"))
        nodes.kill("n3")
        assert nodes.put("n1", "p", b"new").status == 201, "n1 and n2 have it"
        nodes.kill("n2")
        nodes.kill("n1")
        shutil.rmtree(nodes.disk("n2"))
        shutil.copytree(copy, nodes.disk("n2"))
        yield nodes


@contextmanager
def running_alone(nodes: Nodes, node: str) -> Iterator["subprocess.Popen[bytes]"]:
    process = started(nodes, node)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def is_answered(nodes: Nodes, node: str) -> bool:
    try:
        health = nodes.ask(node, "GET", "/_/api/v1/healthz")
    except OSError:
        return False
    return health.status == 200 or health.code == "NoQuorum"


def test_an_acknowledged_write_outlives_the_rollback_of_a_replica_that_had_accepted_it(nodes: Nodes) -> None:
    nodes.start("n3")
    with running_alone(nodes, "n2"):
        wait_for_health_text(nodes, "n2", "waits for n1")
        assert nodes.get("n3", "p").status == 503, "nobody is there who has seen the last write"
        nodes.start("n1")
        wait_until_caught_up(nodes, "n2")
        assert [nodes.get(node, "p").body for node in nodes.names] == [b"new"] * 3
        assert disk_generation(nodes, "n2") == 2
        assert list(nodes.disk("n2").glob("registers.db.rolled-back-*")), "what was put back is kept"


@pytest.mark.deep
def test_a_rolled_back_disk_that_no_node_could_recognise_at_its_start_stops_once_one_can(nodes: Nodes) -> None:
    refused = subprocess.run(nodes.command("n2"), capture_output=True, text=True, timeout=WAIT_S)
    assert refused.returncode == 2 and f"remove {nodes.disk('n2') / BIRTH_STAMP}" in refused.stderr
    (nodes.disk("n2") / BIRTH_STAMP).unlink()
    with running_alone(nodes, "n2") as trusting:
        wait_until(lambda: is_answered(nodes, "n2"))
        nodes.start("n3")
        assert trusting.wait(WAIT_S) == 1
        assert "it was rolled back" in nodes.log("n2")
    with running_alone(nodes, "n2"):
        wait_for_health_text(nodes, "n2", "waits for n1")


def test_a_rolled_back_disk_is_recognised_though_it_lacks_only_the_last_write_before_a_crash(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3)) as nodes:
        assert nodes.put("n1", "p", b"old").status == 201
        for coordinator in ("n1", "n2"):
            copy = snapshot(nodes, "n2")
            nodes.kill("n3")  # so the vote of n2 counts
            assert nodes.put(coordinator, "p", coordinator.encode()).status == 201
            nodes.kill("n2")
            shutil.rmtree(nodes.disk("n2"))
            copy.rename(nodes.disk("n2"))
            nodes.start("n3")
            nodes.start("n2")
            assert list(nodes.disk("n2").glob("registers.db.rolled-back-*")), coordinator
            wait_until_caught_up(nodes, "n2")
            assert nodes.get("n2", "p").body == coordinator.encode()


def test_a_rolled_back_disk_beside_an_empty_disk_is_recognised(tmp_path: Path) -> None:
    """This state follows a kill between quarantining two disks, or one disk's replacement and another's rollback."""
    with running(Nodes(tmp_path, 3, disk_names=("a", "b"))) as nodes:
        paths = [f"p/{number}" for number in range(16)]
        for path in paths:
            assert nodes.put("n1", path, b"old").status == 201
        copy = snapshot(nodes, "n2")
        for path in paths:
            assert nodes.put("n1", path, b"new").status == 201
        wait_until_outdated(copy / "b", "n2/2", nodes.disk("n3") / "a")
        nodes.kill("n2")
        shutil.rmtree(nodes.disk("n2"))
        shutil.copytree(copy / "b", nodes.disk("n2") / "b")
        (nodes.disk("n2") / "a").mkdir()
        nodes.start("n2")
        assert list((nodes.disk("n2") / "b").glob("registers.db.rolled-back-*")), "it is quarantined"
        wait_until_caught_up(nodes, "n2")
        assert [disk_generation(nodes, "n2", disk) for disk in ("a", "b")] == [2, 2]
        nodes.kill("n1")
        assert {nodes.get("n3", path).body for path in paths} == {b"new"}


def restored(nodes: Nodes, node: str) -> None:
    """Declare that all nodes were restored from copies, and check that this deletes the node's cache."""
    (cache := nodes.disk(node) / f"cache-{node}.db").touch()
    done = subprocess.run([*nodes.command(node), "--restored"], capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    assert not cache.exists()


def test_a_whole_cluster_goes_on_from_copies_that_were_made_node_by_node(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3)) as nodes:
        copies = {}
        for number, node in enumerate(nodes.names):
            assert nodes.put("n3", f"p/{number}", node.encode()).status == 201
            copies[node] = snapshot(nodes, node)
        for number in range(3):
            assert nodes.put("n1", f"p/{number}", b"a mistake").status == 201
        for node in nodes.names:
            nodes.kill(node)
            shutil.rmtree(nodes.disk(node))
            copies[node].rename(nodes.disk(node))
        for node in nodes.names:
            restored(nodes, node)
        nodes.start()
        assert nodes.get("n2", "p/0").body == b"n1", "what was there before the first copy"
        for number in range(3):  # writes made between the copies may or may not be there
            assert nodes.get("n1", f"p/{number}").body != b"a mistake"
            assert nodes.put("n2", f"p/{number}", b"again").status == 201
            assert nodes.get("n3", f"p/{number}").body == b"again"
        nodes.kill("n1")
        restored(nodes, "n1")
        refused = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=WAIT_S)
        assert refused.returncode == 2
        assert "n1 was started with --restored, but not n2, n3" in refused.stderr
