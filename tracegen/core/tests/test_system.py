"""Tests of the utility functions in the plug-in interface."""

from pathlib import Path

import pytest

from tracegen.core.errors import HarnessError
from tracegen.core.system import program


def test_a_missing_program_is_reported_with_its_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(HarnessError, match="mined is not on the PATH; install the package mine-server"):
        program("mined", "mine-server")
    (tmp_path / "mined").touch(0o755)
    assert program("mined", "mine-server") == str(tmp_path / "mined")
