"""A node with the only copy of its data starts after a crash during `amberio disk add`."""

import shutil
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from impl.base.environment import RealDisk
from impl.config.cluster import DiskSettings
from impl.node.startup.disks import directories_of, open_by_table
from impl.node.tests.rig import SETTINGS
from impl.protocol.disks import with_disk
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.layout import DISK_TABLE
from impl.storage.memory import MemoryQuota
from impl.storage.multidisk.databases import Databases
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.discovery import NO_MEMBER, Label, find_disks
from impl.storage.reserve import Reserve

SPACE = MemoryQuota(2**40)


class Crash(BaseException):
    pass


def found_in(root: Path) -> Directories:
    node = replace(SETTINGS.node("n1"), disks=(DiskSettings(root / "a"), DiskSettings(root / "b")))
    return directories_of(node, find_disks(node, lambda _: RealDisk()), lambda _: RealDisk(), lambda _: SPACE)


def started(root: Path) -> Directories:
    directories, databases = found_in(root), Databases(SETTINGS, SPACE, may_migrate=False)
    options = StoreOptions("n1", 2**20, 1, is_only_copy=lambda: True)
    with ExitStack() as undo:
        open_by_table(
            directories, databases, options, lambda at: DataDisk(databases.open(at, at.number), options), undo
        )
    return directories


def add_third_disk(root: Path, crash_after_disk: int) -> None:
    def crash(number: int, table: object) -> None:
        if number == crash_after_disk:
            raise Crash

    directories, path = found_in(root), root / "new"
    directories.change()
    joining = DataDirectory(3, path, RealDisk(), Reserve(path, lambda _: SPACE))
    joining.disk.write_durably(path / DISK_TABLE, [Label(NO_MEMBER, directories.table).encoded()])
    directories.written.subscribe(crash)
    with pytest.raises(Crash):
        directories.change(partial(with_disk, number=3, path=str(path), weight=1.0), joining=joining)


@pytest.mark.parametrize("crash_after_disk", [1, 2, 3])
def test_a_disk_is_in_service_once_any_table_names_it(tmp_path: Path, crash_after_disk: int) -> None:
    add_third_disk(tmp_path, crash_after_disk)
    assert sorted(started(tmp_path).serving) == [1, 2, 3]
    assert found_in(tmp_path).is_current


def test_the_leftovers_of_an_interrupted_disk_add_are_not_put_into_service(tmp_path: Path) -> None:
    add_third_disk(tmp_path, crash_after_disk=2)
    shutil.copytree(tmp_path / "new", tmp_path / "remains")
    started(tmp_path).change(lambda table: replace(table, slots=(3,)))
    shutil.rmtree(tmp_path / "new")
    (tmp_path / "remains").rename(tmp_path / "new")
    assert sorted(started(tmp_path).serving) == [1, 2]
