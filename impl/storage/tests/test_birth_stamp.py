"""A data directory's birth stamp reveals every way of copying it, and nothing else."""

import subprocess
from pathlib import Path

import pytest

from impl.host import birth_stamp
from impl.host.birth_stamp import BIRTH_STAMP, is_copy, stamp_birth


@pytest.mark.parametrize(
    ("command", "is_copied"),
    [
        ("rm -r data && cp -a backup data", True),
        ("cp -a backup/. data", True),
        pytest.param("tar cf data.tar data && rm -r data && tar xf data.tar", True, marks=pytest.mark.gate),
        ("mv data moved && chmod -R g+w moved && touch moved/* && mv moved data", False),
        (f"rm -r data && cp -a backup data && rm data/{BIRTH_STAMP}", False),
    ],
)
def test_only_a_copied_directory_is_a_copy_until_it_is_stamped(command: str, is_copied: bool, tmp_path: Path) -> None:
    def run(line: str) -> None:
        subprocess.run(f"sleep 0.02 && {line} && sleep 0.02", shell=True, cwd=tmp_path, check=True)  # Ticks are coarse.

    (directory := tmp_path / "data").mkdir()
    stamp_birth(directory)
    if not birth_stamp._birth_time(directory / BIRTH_STAMP):
        pytest.skip("this file system records no birth times")
    run("cp -a data backup")
    stamp_birth(directory)
    run(command)
    assert is_copy(directory) == is_copied
    stamp_birth(directory)
    assert not is_copy(directory)


def test_without_birth_times_a_stamp_that_was_written_long_after_its_content_is_a_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(birth_stamp, "_birth_time", lambda file: None)
    stamp_birth(tmp_path)
    assert not is_copy(tmp_path)
    stamp = tmp_path / BIRTH_STAMP
    stamp.write_text(f"{float(stamp.read_text()) - 60}\n")  # as from a backup of a node that started a minute ago
    assert is_copy(tmp_path)
