"""The real disk, where a test of its users would not reach."""

import subprocess
from pathlib import Path

import pytest

from impl.base.environment import RealDisk


@pytest.mark.deep  # a thousand directories are made durable
def test_a_file_is_written_however_deep_its_directory_is(tmp_path: Path) -> None:
    """A key of S3 may have a thousand slashes, and Python gives up after as many calls."""
    file = tmp_path.joinpath(*["d"] * 1100, "file")
    try:
        RealDisk().write_durably(file, [b"kept"])
        assert file.read_bytes() == b"kept"
    finally:
        subprocess.run(["rm", "-r", tmp_path / "d"], check=True)
