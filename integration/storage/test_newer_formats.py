"""A node refuses a data directory that a later release has written, and changes nothing on any of its disks."""

import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import apsw
import pytest
from msgspec.structs import replace

from impl.base.environment import RealDisk
from impl.config.cluster import DiskSettings
from impl.node.startup.disks import directories_of, open_by_table
from impl.node.tests.rig import SETTINGS
from impl.storage import engines
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engine import Batch, UnsupportedFormat
from impl.storage.files import FilesBackend
from impl.storage.keyvalue.records import DIGEST, pack
from impl.storage.layout import DATABASE, DISK_TABLE
from impl.storage.memory import MemoryQuota
from impl.storage.multidisk.databases import Databases
from impl.storage.multidisk.discovery import find_disks, with_disks_in_use
from integration.support.cluster import Nodes, running

NEWER = 999
SPACE = MemoryQuota(2**40)


def make_newer(directory: Path, engine: str, *, is_in_log: bool) -> None:
    """Raise the format of a database. If `is_in_log` is true, only its log has the number, as after a kill."""
    if engine == "sqlite":
        with closing(apsw.Connection(str(directory / DATABASE))) as connection:
            connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, int(is_in_log))
            connection.pragma("user_version", NEWER)
        return
    backend, changes = FilesBackend(directory / "files", RealDisk()), {DIGEST: pack(DIGEST, {"format": NEWER})}
    backend.log(changes)
    backend.apply(changes)
    if not is_in_log:
        backend.checkpoint()


def create(directory: Path, engine: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    with closing(engines.open_engine(engine, directory, engines.EngineOptions(RealDisk(), SPACE))) as opened:
        opened.commit(Batch(numbers={"disk_generation": 1}))


def contents(root: Path) -> dict[Path, bytes]:
    """Return all files below `root`, except the index of a log, which SQLite rebuilds whenever it opens one."""
    return {file: file.read_bytes() for file in root.rglob("*") if file.is_file() and not file.name.endswith("-shm")}


@pytest.mark.parametrize("engine", ["sqlite", "files"])
@pytest.mark.parametrize("is_in_log", [False, True])
@pytest.mark.parametrize("place", ["b", "b/mirrors/1"])
def test_a_newer_database_on_any_disk_is_found_before_a_label_is_read(
    tmp_path: Path, engine: str, is_in_log: bool, place: str
) -> None:
    for name in ("a", "b", "b/mirrors/1"):
        create(tmp_path / name, engine)
    make_newer(tmp_path / place, engine, is_in_log=is_in_log)
    (tmp_path / "a" / DISK_TABLE).mkdir()  # Reading it would fail.
    before = contents(tmp_path)
    node = replace(SETTINGS.node("n1"), disks=(DiskSettings(tmp_path / "a"), DiskSettings(tmp_path / "b")))
    with pytest.raises(UnsupportedFormat, match=rf"{place}/\S+: has format {NEWER}, .* nothing was changed"):
        with_disks_in_use(node)
    assert contents(tmp_path) == before


@pytest.mark.parametrize("copies", [(2,), (2, 1)])
def test_a_newer_database_is_not_taken_for_a_failed_disk(tmp_path: Path, copies: tuple[int, ...]) -> None:
    node = replace(SETTINGS.node("n1"), disks=(DiskSettings(tmp_path / "a"), DiskSettings(tmp_path / "b")))
    for disk in node.disks:
        create(disk.path, "sqlite")
    directories = directories_of(node, find_disks(node, lambda _: RealDisk()), lambda _: RealDisk(), lambda _: SPACE)
    directories.change(lambda table: table.with_changed(2, copies=copies))
    make_newer(tmp_path / "b", "sqlite", is_in_log=False)
    databases, options = Databases(SETTINGS, SPACE, may_migrate=True), StoreOptions("n1", 2**20, 1)
    with ExitStack() as undo, pytest.raises(UnsupportedFormat):
        open_by_table(
            directories, databases, options, lambda at: DataDisk(databases.open(at, at.number), options), undo
        )
    assert not any(each.failure for each in directories.by_number.values())


def test_a_corrupt_format_number_is_not_taken_for_a_newer_one(tmp_path: Path) -> None:
    create(tmp_path, "sqlite")
    with (tmp_path / DATABASE).open("r+b") as file:
        file.seek(60)  # user_version
        file.write(b"\1")
    engines.check_formats(tmp_path)


@pytest.mark.deep
def test_a_node_exits_on_a_newer_directory_and_changes_no_file(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1)) as nodes:
        assert nodes.put("n1", "cat", b"meow").status == 201
        assert nodes.stop("n1") == 0
        make_newer(nodes.disk("n1"), "sqlite", is_in_log=False)
        for name in ("cluster.json", "settings.json"):
            (nodes.disk("n1") / name).write_bytes(b"a later format")
        before = contents(nodes.disk("n1"))
        refused = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60, check=False)
        assert refused.returncode == 2 and f"has format {NEWER}" in refused.stderr
        assert contents(nodes.disk("n1")) == before
