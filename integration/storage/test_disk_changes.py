"""Disks are added, drained, lost and replaced while real nodes serve."""

import os
import random
import shutil
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import combinations, count
from pathlib import Path
from typing import Any

import pytest

from checker.support.resources import spec_file
from checker.verify import Options, verify
from impl.storage.tests.test_disk_failures import _mount
from integration.support import moto_server
from integration.support.attached import attached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.disks import fill
from integration.support.load import repeating
from integration.support.logged import Logged, contents
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED, DIRECTORY_ARCHIVE
from integration.support.tiered import tiered
from tracegen.amberio import MANIFEST_NAME
from tracegen.amberio.cluster.upgrades import unpacked

pytestmark = pytest.mark.gate

SIX = tuple("abcdef")
RS_4_2 = {"bodies": {"rs": {"k": 4, "m": 2}, "rules": [{"prefix": "plain/"}]}}
SLOTS = {"total_slots": 64}


def cluster(root: Path, size: int, *disks: str, **fields: Any) -> Nodes:
    return Nodes(root, size, disk_names=disks, preset=ADMINISTERED, replication=SLOTS, **fields)


@pytest.fixture
def moto() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


class Objects:
    """The bodies that were acknowledged."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._numbers = count()
        self.bodies: dict[str, bytes] = {}
        for bucket in ("coded", "plain"):
            assert nodes.request(f"PUT /{bucket}").status == 200

    def write(self, times: int, at: str = "n1") -> None:
        for _ in range(times):
            number = next(self._numbers)
            path = f"/{'plain' if number % 5 == 0 else 'coded'}/{number % 97}"
            body = random.Random(number).randbytes(100 if number % 2 else 70_000)
            written = self._nodes.request(f"PUT {path}", body, at=at)
            assert written.status == 200, written
            self.bodies[path] = body

    def check(self, at: str = "n1") -> None:
        for path, body in self.bodies.items():
            got = self._nodes.request(f"GET {path}", at=at)
            assert (got.status, got.body == body) == (200, True), (path, got.body[:300])
        self.check_list(at)

    def check_list(self, at: str) -> None:
        listed = self._nodes.request("GET /coded?list-type=2", at=at)
        assert listed.body.count(b"<Key>") == sum(path.startswith("/coded/") for path in self.bodies), listed

    @contextmanager
    def load(self, at: str = "n1") -> Iterator[None]:
        """Write, read and list in a thread for the duration of the block, and assert that no request fails."""
        ended, errors = threading.Event(), []

        def run() -> None:
            try:
                while not ended.wait(0.02):
                    self.write(2, at)
                    path = random.choice(list(self.bodies))
                    assert self._nodes.request(f"GET {path}", at=at).body == self.bodies[path]
                    self.check_list(at)
            except Exception as error:
                errors.append(error)

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
        assert not errors


def disk(nodes: Nodes, *arguments: object) -> Any:
    return nodes.json("disk", *arguments, "--wait", 120)


def disks_of(nodes: Nodes, node: str = "n1") -> dict[int, dict[str, Any]]:
    return {each["disk"]: each for each in nodes.request(f"GET /_admin/v1/nodes/{node}").json["disks"]}


def refusal(nodes: Nodes, *arguments: object) -> str:
    ended = nodes.amberio("disk", *arguments)
    assert ended.code != 0, ended
    return str(ended)


def unplug(directory: Path) -> None:
    """Remove a disk's directory atomically. Deleting its files one by one would look like corruption instead."""
    shutil.rmtree(directory.rename(directory.with_name("unplugged")))


def survived_disks(nodes: Nodes) -> tuple[int, int]:
    """Return the exit code of `amberio durability`, and the number of lost disks that every slot survives."""
    ended = nodes.amberio("durability", "--json")
    return ended.code, min(of.get("disks", of["nodes"]) for of in ended.json["slots"].values())


def assert_traces_are_accepted(nodes: Nodes) -> None:
    for node in list(nodes.processes):
        assert nodes.stop(node) == 0
    (nodes.root / "run.json").write_text('{"traces_only": true}')
    verdict = verify(nodes.root, Options(manifest=spec_file(MANIFEST_NAME)))
    assert verdict.status == "accepted", verdict


@pytest.mark.parametrize(("engine", "workers"), [("sqlite", 1), pytest.param("files", 2, marks=pytest.mark.deep)])
def test_a_node_that_began_with_one_disk_moves_to_another_while_it_serves(
    tmp_path: Path, engine: str, workers: int
) -> None:
    sections = {"storage": {"engine": engine}, "limits": {"http_workers": workers}}
    with running(cluster(tmp_path, 1, "a", more=sections)) as nodes:
        objects, first, second = Objects(nodes), nodes.disk("n1") / "a", nodes.disk("n1") / "b"
        objects.write(30)
        assert "is the last one" in refusal(nodes, "drain", "n1", 1)
        assert "is not valid UTF-8" in refusal(nodes, "add", "n1", os.fsdecode(b"/mnt/\xff"))
        with objects.load():
            assert disk(nodes, "add", "n1", second, "--weight", 3) == {"node": "n1", "disk": 2, "is_done": True}
        assert 40 <= disks_of(nodes)[2]["slots"] <= 56
        assert list(second.glob("slots/*/parts/*"))
        assert "would find none of its disks" in refusal(nodes, "drain", "n1", 1)

        nodes.kill("n1")
        nodes.start("n1")  # with the configuration that it began with
        objects.check()
        for names, changed in ((("a", "b", "new"), ["initial_cluster.nodes"]), (("a", "b"), [])):
            nodes.disk_names = names
            nodes.config("n1")
            assert nodes.json("cluster", "reload")["n1"]["restart_needed"] == changed
        with objects.load():
            disk(nodes, "drain", "n1", 1)
        assert not list(first.iterdir())
        objects.check()
        first.rmdir()
        nodes.kill("n1")
        nodes.start("n1")
        objects.check()
        assert list(disks_of(nodes)) == [2] and not first.exists()
        audited = {event["operation"] for event in nodes.request("GET /_admin/v1/audit").json["events"]}
        assert {"admin_add_disk", "admin_drain_disk"} <= audited


@pytest.mark.deep
def test_the_disk_of_the_log_tier_is_drained_after_a_restart(tmp_path: Path) -> None:
    unshipped = {"ship_every_s": 3600, "hot_bytes": 10**8}
    with running(Logged(tmp_path, 1, disk_names=("a", "b"), replication=SLOTS, settings=unshipped)) as nodes:
        nodes.client().create_bucket(Bucket="logged")
        nodes.client().put_object(Bucket="logged", Key="k", Body=b"logged")
        nodes.json("disk", "drain", "n1", 1, "--no-wait")
        wait_until(lambda: "amberio nodes restart" in nodes.amberio("disk", "list").out)
        nodes.restart("n1")
        wait_until(lambda: not any((nodes.disk("n1") / "a").iterdir()))
        assert contents(nodes.client()) == {"k": b"logged"}


@pytest.mark.deep
def test_only_an_empty_directory_of_its_own_becomes_a_disk(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 2, "a", more={"archive": DIRECTORY_ARCHIVE})) as nodes:
        own, used = nodes.disk("n1") / "a", tmp_path / "used"
        used.mkdir()
        (used / "thesis.tex").touch()
        (tmp_path / "link").symlink_to(own)
        (tmp_path / "loop").symlink_to(tmp_path / "loop")
        (tmp_path / "firm" / "audit").mkdir(parents=True)  # a name that a data directory has, too
        reasons = {
            "relative": "not an absolute path",
            own: "is disk 1 of n1 already",
            tmp_path / "link": "is disk 1 of n1 already",
            own / "inner": "are nested",
            own.parent: "are nested",
            used: "it has 'thesis.tex'",
            used / "thesis.tex": "cannot be used",
            tmp_path / "loop": "cannot be used",
            tmp_path / "firm": "it has 'audit'",
            tmp_path / "archive" / "inner": "archive.directory.path",
            tmp_path / "not" / "mounted": "mount the disk first",
            nodes.disk("n2") / "a": "holds the data of node n2",
            nodes.disk("n2") / "a" / "inner": "is within the data directory",
        }
        for path, reason in reasons.items():
            assert reason in refusal(nodes, "add", "n1", path)
        assert "is not a weight" in refusal(nodes, "add", "n1", tmp_path / "new", "--weight", 0)
        assert "is in service" in refusal(nodes, "replace", "n1", 1, tmp_path / "new")
        assert "has no disk 7" in refusal(nodes, "drain", "n1", 7)
        assert [each.name for each in used.iterdir()] == ["thesis.tex"] and list(disks_of(nodes)) == [1]

        nodes.stop("n1")
        nodes.disk_names = ("a", "b")  # a start adds it
        nodes.start("n1")
        wait_until(lambda: disks_of(nodes).get(2, {}).get("slots"))
        assert "add `weight: 1` to n1" in nodes.log("n1")


@pytest.mark.deep
def test_one_node_with_six_disks_survives_the_loss_of_two_and_then_of_two_more(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, *SIX, more=RS_4_2)) as nodes:
        objects, home = Objects(nodes), nodes.disk("n1")
        objects.write(20)
        nodes.user("carol", ["s3:*"], ["*"])
        client = nodes.client(key="AKIAROOT")
        upload = {"Bucket": "plain", "Key": "up"}
        upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
        etag = client.upload_part(**upload, PartNumber=1, Body=bytes(100_000))["ETag"]
        assert survived_disks(nodes) == (0, 2)
        assert "5 disks would be left" in refusal(nodes, "drain", "n1", 1)

        with objects.load():
            unplug(home / "a")
            unplug(home / "b")
            wait_until(lambda: Counter(each["status"] for each in disks_of(nodes).values())["failed"] == 2)
        objects.check()
        assert survived_disks(nodes)[1] < 2
        with objects.load():
            disk(nodes, "replace", "n1", 1)
            disk(nodes, "replace", "n1", 2, home / "spare")
        nodes.wait_for("healthy")
        assert survived_disks(nodes) == (0, 2)

        nodes.kill("n1")
        unplug(home / "c")
        unplug(home / "f")
        nodes.start("n1")
        objects.check()
        objects.write(4)
        assert nodes.iam("GetUser", UserName="carol")
        client = nodes.client(key="AKIAROOT")
        client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        assert nodes.request("GET /plain/up").body == bytes(100_000)
        assert [*filter(Path.exists, (home / name for name in "bcf"))] == []


@pytest.mark.deep
def test_any_two_of_six_disks_may_be_lost_after_a_kill(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, *SIX, more=RS_4_2)) as nodes:
        objects, home, copy = Objects(nodes), nodes.disk("n1"), tmp_path / "copy"
        objects.write(20)
        image, exported = tmp_path / "image", tmp_path / "exported"
        image.write_bytes(random.Random(1).randbytes(2**20))
        nodes.json("volumes", "import", "data", image)
        nodes.json("volumes", "snapshots", "create", "data@before")
        nodes.kill("n1")
        home.rename(copy)
        for lost in combinations(SIX, 2):
            for name in set(SIX).difference(lost):
                shutil.copytree(copy / name, home / name)
            nodes.start("n1")
            objects.check()
            nodes.json("volumes", "snapshots", "export", "data@before", exported)
            assert exported.read_bytes() == image.read_bytes(), lost
            exported.unlink()
            nodes.kill("n1")
            shutil.rmtree(home)


@pytest.mark.deep
def test_the_data_of_a_cluster_version_without_disk_tables_is_spread_after_the_upgrade(tmp_path: Path) -> None:
    earlier = {"PYTHONPATH": str(unpacked("2ea47b6b")), "PYTHONSAFEPATH": "1"}
    more = RS_4_2 | {"initial_cluster_version": 1}
    with running(cluster(tmp_path, 1, *SIX, more=more, environment=earlier)) as nodes:
        objects, home = Objects(nodes), nodes.disk("n1")
        objects.write(20)
        nodes.stop("n1")
        assert not [
            file for pattern in ("*/disk-table", "*/mirrors", "*/slots/*/shards") for file in home.glob(pattern)
        ]
        nodes.environment = {}
        nodes.start("n1")
        wait_until(lambda: survived_disks(nodes) == (0, 2), every_s=1)
        nodes.kill("n1")
        unplug(home / "d")
        unplug(home / "e")
        nodes.start("n1")
        objects.check()


@pytest.mark.deep
def test_a_backup_has_the_disks_that_were_added(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, "a")) as nodes:
        objects, backup = Objects(nodes), tmp_path / "n1.zip"
        objects.write(20)
        disk(nodes, "add", "n1", nodes.disk("n1") / "b")
        nodes.stop("n1")
        nodes.json("backup", "node", backup, "--conf", nodes.config("n1"))
        shutil.rmtree(nodes.disk("n1"))
        nodes.disk_names = ("x", "y")
        nodes.json("restore", "node", backup, "--conf", nodes.config("n1"))
        nodes.start("n1")
        objects.check()
        nodes.wait_for("healthy")


@pytest.mark.deep
def test_a_node_that_has_joined_starts_again_with_the_disk_that_it_gained(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, "a")) as nodes:
        objects = Objects(nodes)
        nodes.list_added("n2")
        nodes.json("members", "add", "n2", "--address", nodes.address("n2"))
        nodes.start("n2")
        nodes.wait_until_moved()
        objects.write(20, "n2")
        disk(nodes, "add", "n2", tmp_path / "more")
        nodes.kill("n2")
        nodes.start("n2")
        assert [each["status"] for each in disks_of(nodes, "n2").values()] == ["healthy", "healthy"]
        objects.check("n2")


@pytest.mark.deep
def test_empty_mount_points_do_not_replace_disks_whose_data_would_be_lost(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, *SIX, more=RS_4_2)) as nodes:
        objects, home = Objects(nodes), nodes.disk("n1")
        objects.write(20)
        nodes.stop("n1")
        for name in "abc":
            (home / name).rename(tmp_path / name)
            (home / name).mkdir()
        ended = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60, check=False)
        assert "at least half of the disks are missing" in ended.stderr
        (home / "d" / "missing-disks-are-lost").touch()
        nodes.start("n1")
        assert "no other node or disk has the registers" in refusal(nodes, "replace", "n1", 1)
        nodes.stop("n1")
        for name in "abc":
            shutil.rmtree(home / name)
            (tmp_path / name).rename(home / name)
        nodes.start("n1")
        objects.check()
        nodes.wait_for("healthy")


@pytest.mark.deep
def test_the_advice_for_a_disk_of_garbage_brings_back_its_data_from_the_other_disks(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, *SIX, more=RS_4_2)) as nodes:
        objects, damaged = Objects(nodes), nodes.disk("n1") / "b"
        objects.write(6)
        nodes.stop("n1")
        for name in ("disk-table", "registers.db"):
            (damaged / name).write_bytes(b"garbage" * 1000)
        ended = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60, check=False)
        assert all(text in ended.stderr for text in (f"move {damaged} aside", "other disks", "amberio disk replace"))
        damaged.rename(tmp_path / "aside")
        nodes.start("n1")
        disk(nodes, "replace", "n1", 2)
        objects.check()


@pytest.mark.deep
def test_a_node_starts_with_the_cluster_record_of_any_disk_and_reports_a_new_one_that_it_cannot_read(
    tmp_path: Path,
) -> None:
    with running(cluster(tmp_path, 1, *"abc")) as nodes:
        objects, home = Objects(nodes), nodes.disk("n1")
        objects.write(4)
        nodes.kill("n1")
        (home / "a" / "cluster.json").write_bytes(bytes(200))
        (home / "b" / "cluster.json").unlink()
        (home / "b" / "cluster.json").mkdir()  # it can be neither read nor replaced
        (home / "d").touch()
        nodes.disk_names = tuple("abcd")
        nodes.start("n1")
        objects.check()
        assert (home / "a" / "cluster.json").read_bytes() == (home / "c" / "cluster.json").read_bytes()
        wait_until(lambda: "configuration is not used" in nodes.amberio("cluster", "status").out)


@pytest.mark.deep
def test_a_disk_whose_shards_may_be_needed_is_not_replaced_unless_it_is_given_up(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 1, *SIX, more=RS_4_2)) as nodes:
        objects, home = Objects(nodes), nodes.disk("n1")
        objects.write(6)
        for name in "ace":  # each database keeps a copy
            (home / name).rename(tmp_path / name)
        assert "drain n1 1 --force" in refusal(nodes, "replace", "n1", 1, home / "spare", "--no-wait")
        assert not (home / "spare").exists()
        disk(nodes, "drain", "n1", 1, "--force")
        nodes.stop("n1")
        for name in "ce":
            (tmp_path / name).rename(home / name)
        nodes.start("n1")
        objects.check()


@pytest.mark.deep
def test_a_node_writes_through_without_its_failed_disk_and_tlc_accepts_that(moto: Moto, tmp_path: Path) -> None:
    through = {"archive": tiered(moto, tmp_path, 3, mode="write_through").sections()["archive"]}
    with running(cluster(tmp_path, 3, "a", "b", more=through, trace=True)) as nodes:
        objects, home = Objects(nodes), nodes.disk("n2")
        objects.write(30, "n2")
        nodes.kill("n2")
        nodes.start("n2")
        objects.write(70, "n2")  # the next writes replace objects that this incarnation has not seen
        unplug(home / "b")
        wait_until(lambda: disks_of(nodes, "n2")[2]["status"] == "failed")
        objects.write(40, "n2")
        objects.check("n2")
        moto.hold_s = 1.0  # shipments are under way when the disk is replaced, and outlast the time that it waits
        with repeating(*(partial(nodes.request, f"PUT /plain/busy{each}", b"busy", at="n2") for each in range(6))):
            disk(nodes, "replace", "n2", 2)
        moto.reset()
        objects.write(10, "n2")
        objects.check("n2")
        assert_traces_are_accepted(nodes)
        assert any('"RestartWithoutDisk"' in file.read_text() for file in tmp_path.glob("traces/n2*"))


@pytest.mark.deep
def test_an_origin_is_administered_through_a_node_with_a_failed_disk(moto: Moto, tmp_path: Path) -> None:
    with running(cluster(tmp_path, 3, "a", "b")) as nodes:
        bucket, keys = attached(nodes, moto, mode="write_through"), [f"k{number}" for number in range(8)]
        for key in keys:
            bucket.clients[0].put(key, bytes(100_000))
        bucket.evict_all()
        unplug(nodes.disk("n1") / "b")
        wait_until(lambda: disks_of(nodes)[2]["status"] == "failed")
        nodes.json("origin", "status", bucket.name)
        nodes.json("origin", "flush", bucket.name, "--wait")
        for key in keys:
            bucket.origin.put(key, b"theirs")
            assert nodes.request(f"GET /{bucket.name}/{key}").status == 409
            nodes.json("origin", "take-theirs", f"{bucket.name}/{key}")
            assert nodes.request(f"GET /{bucket.name}/{key}").body == b"theirs"
            bucket.clients[0].put(key, b"ours" * 25_000)  # A foreign object cannot be restored.
        nodes.json("origin", "restore", f"{bucket.name}/")


@pytest.mark.deep
def test_tlc_accepts_a_cluster_whose_disks_are_added_lost_replaced_and_drained_under_load(tmp_path: Path) -> None:
    with running(cluster(tmp_path, 3, "a", "b", more=RS_4_2, trace=True)) as nodes:
        objects, home = Objects(nodes), nodes.disk("n2")
        objects.write(20)
        for stripe in {file.stem for file in home.glob("*/slots/*/shards/*")}:
            assert sorted(file.parts[-5] for file in home.glob(f"*/slots/*/shards/{stripe}.*")) == ["a", "b"]
        shards = nodes.json("durability", "coded/2")["copies"]["shards"]
        assert shards["survives"] == {"nodes": 1, "racks": 1, "disks": 2}
        with objects.load("n2"):
            disk(nodes, "add", "n2", home / "c")
        with objects.load():
            unplug(home / "b")
            wait_until(lambda: disks_of(nodes, "n2")[2]["status"] == "failed")
            slots = nodes.request("GET /_admin/v1/cluster").json["slots"]
            assert slots["degraded"] == disks_of(nodes, "n2")[2]["slots"] > 0
            disk(nodes, "replace", "n2", 2)
        nodes.json("cluster", "heal")  # n2 has missed the writes that came while it was catching up.
        with objects.load("n2"):
            disk(nodes, "drain", "n2", 1)
        assert nodes.request("GET /_admin/v1/nodes/n2").json["incarnation"] == 1

        nodes.kill("n2")
        unplug(home / "c")
        nodes.start("n2")
        assert disks_of(nodes, "n2")[3]["reason"] == "does not exist"
        objects.write(6)
        disk(nodes, "replace", "n2", 3)
        nodes.wait_for("healthy")
        assert nodes.amberio("durability").code == 0
        nodes.kill("n1")
        objects.check("n2")
        assert_traces_are_accepted(nodes)


@pytest.mark.deep
def test_a_node_moves_off_a_disk_that_another_program_has_filled(tmp_path: Path, small_disk: Path) -> None:
    with running(cluster(tmp_path, 1, "", disks={"n1": small_disk})) as nodes:
        (objects := Objects(nodes)).write(20)
        os.truncate(small_disk / "reserve", (small_disk / "reserve").stat().st_size // 2)  # as lent to a delete
        fill(small_disk)
        disk(nodes, "add", "n1", tmp_path / "large", "--weight", 3, "--wait", 60)
        objects.check()


@pytest.mark.deep
@pytest.mark.parametrize("body_bytes", [60_000, 200_000])
def test_a_full_disk_is_relieved_by_another(tmp_path: Path, body_bytes: int) -> None:
    small = tmp_path / "disks" / "n1" / "a"
    small.mkdir(parents=True)
    if (mounted := _mount(small, "size=16m")).returncode != 0:
        pytest.skip(f"cannot mount a small file system here: {mounted.stderr.strip()}")
    try:
        with running(cluster(tmp_path, 1, "a")) as nodes:
            objects = Objects(nodes)
            for number in count():
                path, body = f"/coded/{number}", random.randbytes(body_bytes)
                if nodes.request(f"PUT {path}", body).status != 200:
                    break
                objects.bodies[path] = body
            disk(nodes, "add", "n1", tmp_path / "large", "--weight", 3)
            wait_until(lambda: disks_of(nodes)[1]["free_bytes"] > 6 * 2**20)
            objects.write(40)
            objects.check()
            for number in range(60):
                nodes.request(f"PUT /plain/more{number}", random.randbytes(200_000))
            assert "the other disks lack space" in refusal(nodes, "drain", "n1", 2)
    finally:
        subprocess.run(["umount", "--lazy", str(small)], check=True)
