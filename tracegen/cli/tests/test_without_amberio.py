"""The harness serves other systems when Amberio's plug-in is deleted, even though its entry points are installed."""

import subprocess
import sys
from pathlib import Path

import pytest

# Python refuses to import a module whose entry in sys.modules is None, as it refuses one that is missing.
PROGRAM = """
import sys
sys.modules["tracegen.amberio"] = sys.modules["impl"] = None
from tracegen.cli.main import app
app()
"""
STALE_TOY = ("--system", "toy", "--set", "reads=cached")


def tracegen(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", PROGRAM, *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300, check=False)


def test_the_help_lists_only_the_commands_for_any_system(tmp_path: Path) -> None:
    done = tracegen(tmp_path, "--help")
    assert done.returncode == 0, done.stderr
    assert "shrink" in done.stdout and "mutants" not in done.stdout


@pytest.mark.deep
def test_a_run_of_the_toy_is_refused_and_shrunk(tmp_path: Path) -> None:
    done = tracegen(tmp_path, "run", *STALE_TOY, "--faults", "partition", "--seconds", "0", "--out", "run")
    assert done.returncode == 1 and "REFUSED" in done.stdout, done.stderr
    done = tracegen(tmp_path, "shrink", "run", *STALE_TOY, "--tries", "1", "--seconds", "1")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "run/shrunk.toml").is_file()
