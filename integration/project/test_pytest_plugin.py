"""The installed pytest plug-in does not disturb a project whose own modules have the names of our packages."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TESTS = """
import checker, impl, tracegen

def test_own_modules():
    assert checker.MINE and impl.MINE and tracegen.MINE

def test_fixture(record_history):
    pass
"""


@pytest.mark.gate
def test_a_project_keeps_its_own_checker_tracegen_and_impl(tmp_path: Path) -> None:
    (tmp_path / "tracegen").mkdir()
    for name in ("checker.py", "impl.py", "tracegen/__init__.py"):
        (tmp_path / name).write_text("MINE = True")
    (tmp_path / "test_mine.py").write_text(TESTS)
    plugins = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"].values()
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    command = [sys.executable, "-P", "-m", "pytest", *(f"-p{plugin}" for plugin in plugins)]
    ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120)
    assert "1 passed, 1 error" in ended.stdout, ended.stdout + ended.stderr
    assert "needs Amberio's package checker" in ended.stdout
