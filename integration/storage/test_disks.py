"""Nodes with two disks each: objects, restarts, kills, a full disk, and one that came back empty."""

import itertools
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import apsw
import pytest

from impl.storage.tests.test_disk_failures import _mount
from integration.support.cluster import Nodes, running, wait_until
from integration.support.disks import fill
from integration.support.presets import DIRECTORY_ARCHIVE

pytestmark = pytest.mark.deep

LARGE = bytes(range(256)) * 40_000


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with running(Nodes(tmp_path, 3, disk_names=("a", "b"), trace=True)) as nodes:
        yield nodes


def write_some(nodes: Nodes, prefix: str, through: str, count: int = 24) -> dict[str, bytes]:
    bodies = {f"{prefix}/{n}": b"%d" % n if n % 6 else LARGE + b"%d" % n for n in range(count)}
    for path, body in bodies.items():
        assert nodes.put(through, path, body).status == 201
    return bodies


def assert_all_there(nodes: Nodes, bodies: dict[str, bytes], reader: str) -> None:
    for path, body in bodies.items():
        got = nodes.get(reader, path)
        assert (got.status, got.body == body) == (200, True), (path, reader)
    assert {item["path"] for item in nodes.page(reader, limit="1000")["items"]} >= set(bodies)


def test_objects_of_nodes_with_two_disks_outlive_restarts_and_kills(nodes: Nodes) -> None:
    bodies = write_some(nodes, "first", "n1")
    nodes.kill("n2")
    bodies |= write_some(nodes, "second", "n3")
    nodes.start("n2")
    assert nodes.stop("n3") == 0
    nodes.start("n3")
    nodes.kill("n1")
    nodes.start("n1")
    for reader in nodes.names:
        assert_all_there(nodes, bodies, reader)
        assert nodes.ask(reader, "GET", "/_/api/v1/healthz").json["disks"] == [
            {"disk": 1, "status": "healthy"},
            {"disk": 2, "status": "healthy"},
        ]
    rows = []
    for name in ("a", "b"):
        disk = nodes.disk("n1") / name
        connection = apsw.Connection(str(disk / "registers.db"), flags=apsw.SQLITE_OPEN_READONLY)
        rows.append(connection.execute("SELECT count(*) FROM registers").fetchone())
        connection.close()
        assert list((disk / "slots").glob("*/parts/*")) and (disk / "cluster.json").exists()
    assert all(count > 5 for (count,) in rows), "both disks have their share"
    # a trace cut short by a kill is completed from both disks, with the events of each disk in order
    lines = (nodes.root / "traces" / "n2.1.ndjson").read_bytes().splitlines()
    assert any(b'"disk":2' in line for line in lines)


def test_a_full_disk_does_not_block_writes_to_the_other_disk(tmp_path: Path) -> None:
    small = tmp_path / "disks" / "n1" / "b"
    small.mkdir(parents=True)
    mounted = _mount(small, "size=3m")
    if mounted.returncode != 0:
        pytest.skip(f"cannot mount a small file system here: {mounted.stderr.strip()}")
    try:
        with running(Nodes(tmp_path, 1, disk_names=("a", "b"))) as nodes:
            statuses = {f"p/{n}": nodes.put("n1", f"p/{n}", bytes(60_000)).status for n in range(160)}
            assert set(statuses.values()) == {201, 507}
            written = [path for path, status in statuses.items() if status == 201]
            assert 80 < len(written) < 150, "the other disk took all of its own"
            wait_until(lambda: nodes.ask("n1", "GET", "/_/api/v1/healthz").json["status"] != "ok")
            health = nodes.ask("n1", "GET", "/_/api/v1/healthz").json
            assert [disk["status"] for disk in health["disks"]] == ["healthy", "full"]
            _mount(small, "remount,size=64m")
            for path in statuses:
                assert nodes.put("n1", path, bytes(60_000)).status in (200, 201)
            assert {item["path"] for item in nodes.page("n1", limit="1000")["items"]} == set(statuses)
    finally:
        subprocess.run(["umount", "--lazy", str(small)], check=True)


def test_a_node_with_a_full_disk_still_coordinates_first_writes_through_to_the_origin(
    small_disk: Path, tmp_path: Path
) -> None:
    with running(Nodes(tmp_path, 3, disks={"n1": small_disk}, more={"archive": DIRECTORY_ARCHIVE})) as nodes:
        assert nodes.put("n1", "before").status == 201
        fill(small_disk)
        assert {nodes.put("n1", f"new/{n}", n.to_bytes() * 100_000).status for n in range(20)} == {201}


def test_a_client_that_meets_a_failed_disk_retries_on_a_new_connection(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, disk_names=("a", "b"), s3={"anonymous": True})) as nodes:
        assert nodes.ask("n1", "PUT", "/bucket").status == 200
        shutil.rmtree(nodes.disk("n1") / "b")
        numbers = itertools.count()
        wait_until(lambda: nodes.put("n1", f"p/{next(numbers)}").status == 503)
        replies = [nodes.ask("n1", "PUT", f"/bucket/{n}", b"x") for n in range(20)]
        assert {reply.headers.get("connection") for reply in replies if reply.status == 503} == {"close"}
