"""The data directory: one process at a time, and one format."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import apsw
import pytest

from impl.base.environment import RealDisk
from impl.base.errors import ConfigError
from impl.storage.layout import DirectoryLock
from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.rig import only_disk, store_on


def test_a_second_process_is_refused_with_the_pid_of_the_first(tmp_path: Path) -> None:
    lock = DirectoryLock(tmp_path)
    attempt = (
        "import sys, pathlib\nfrom impl.storage.layout import DirectoryLock\nDirectoryLock(pathlib.Path(sys.argv[1]))"
    )
    refused = subprocess.run(
        [sys.executable, "-c", attempt, str(tmp_path)], capture_output=True, text=True, check=False
    )
    assert refused.returncode == 1 and "DirectoryInUse" in refused.stderr
    assert f"process {os.getpid()} uses this data directory" in refused.stderr
    lock.release()
    subprocess.run([sys.executable, "-c", attempt, str(tmp_path)], check=True)


def test_a_lock_ends_with_its_process_however_that_ends(tmp_path: Path) -> None:
    attempt = (
        "import os, sys, pathlib\nfrom impl.storage.layout import DirectoryLock\n"
        "lock = DirectoryLock(pathlib.Path(sys.argv[1]))\n"
    )
    attempt += "os.abort()"
    ended = subprocess.run([sys.executable, "-c", attempt, str(tmp_path)], capture_output=True, check=False)
    assert ended.returncode < 0
    DirectoryLock(tmp_path).release()


def test_no_write_creates_a_data_directory_again_that_has_disappeared(tmp_path: Path) -> None:
    directory, disk = tmp_path / "mounted" / "data", RealDisk()
    lock, file = DirectoryLock(directory), directory / "slots" / "1" / "part"
    elsewhere = directory.parent.rename(tmp_path / "unmounted") / "data" / "lock"
    for write in (
        partial(disk.write_durably, file, [b""]),
        partial(disk.write, file, b""),
        partial(disk.move, elsewhere, file),
    ):
        with pytest.raises(OSError, match="removed or unmounted"):
            write()
    assert not directory.parent.exists()
    lock.release()
    DirectoryLock(directory).release()


def test_a_directory_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(ConfigError, match=r"file.*check disks"):
        DirectoryLock(tmp_path / "file" / "data")


def test_a_database_of_another_format_is_refused_and_left_alone(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    only_disk(store_on(Sqlite(file), 0)).engine.close()
    connection = apsw.Connection(str(file))
    connection.pragma("user_version", 77)
    connection.close()
    before = file.read_bytes()
    with pytest.raises(ConfigError, match=r"registers.db: has format 77, this version reads formats"):
        store_on(Sqlite(file), 0)
    assert file.read_bytes() == before


def test_a_file_that_is_no_database_is_refused_and_left_alone(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    file.write_bytes(b"somebody's diary" * 1000)
    with pytest.raises(ConfigError, match=r"registers.db: cannot be used as a database"):
        store_on(Sqlite(file), 0)
    assert file.read_bytes() == b"somebody's diary" * 1000
