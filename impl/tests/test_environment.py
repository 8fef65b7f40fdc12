"""Edge cases of `RealDisk` that the tests of its callers do not reach."""

import subprocess
from pathlib import Path

import pytest

from impl.base.environment import RealDisk


@pytest.mark.deep  # a thousand directories are made durable
def test_a_file_is_written_however_deep_its_directory_is(tmp_path: Path) -> None:
    """An S3 key may have a thousand slashes, which would reach Python's recursion limit."""
    file = tmp_path.joinpath(*["d"] * 1100, "file")
    try:
        RealDisk().write_durably(file, [b"kept"])
        assert file.read_bytes() == b"kept"
    finally:
        subprocess.run(["rm", "-r", tmp_path / "d"], check=True)
