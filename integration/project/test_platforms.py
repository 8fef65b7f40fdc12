"""A command that cannot work on a machine says so in one sentence, before it does anything."""

import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

import tracegen.cli.main
from impl.server import command_line
from integration.support.packages import ROOT


@pytest.fixture
def on_macos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Pretend to be on macOS, and return the working directory, which is empty."""
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    monkeypatch.setattr(os, "umask", lambda _: 0)  # `amberio` would change it for all later tests
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_tracegen_starts_no_nodes_without_linux(on_macos: Path) -> None:
    result = CliRunner().invoke(tracegen.cli.main.app, ["demo"])
    (line,) = result.output.splitlines()
    assert result.exit_code == 2 and "needs Linux" in line and not any(on_macos.iterdir())


@pytest.mark.parametrize("command", ["--config config.yaml", "cache s3://photos", "recover s3://photos"])
def test_no_node_starts_without_linux(command: str, on_macos: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command_line.main(command.split()) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "needs Linux" in line and not any(on_macos.iterdir())


def test_the_help_needs_no_linux(on_macos: Path) -> None:
    assert command_line.main(["quickstart", "--help"]) == 0
    assert CliRunner().invoke(tracegen.cli.main.app, ["demo", "--help"]).exit_code == 0


@pytest.mark.parametrize(
    ("program", "script", "message"),
    [
        ("uname", "echo Darwin", "need Linux"),
        ("python3", "echo CPython 3.10.13", "Python 3.11 to 3.14 is needed"),
        ("python3", "echo CPython 3.15.0", "Python 3.11 to 3.14 is needed"),
        ("python3", "echo PyPy 3.11.13", "Python 3.11 to 3.14 is needed"),
        ("python3", 'case "$2" in *ensurepip*) exit 1;; esac; echo CPython 3.11.2', "python3-venv"),
    ],
)
def test_the_setup_refuses_an_unsupported_machine(program: str, script: str, message: str, tmp_path: Path) -> None:
    (folder := tmp_path / "ci").mkdir()
    (folder / program).write_text(f"#!/bin/sh\n{script}\n")
    (folder / program).chmod(0o755)
    setup = shutil.copy(ROOT / "ci/setup", folder)
    ended = subprocess.run([setup], env={"PATH": f"{folder}:{os.environ['PATH']}"}, capture_output=True, text=True)
    (line,) = ended.stderr.splitlines()
    assert ended.returncode == 2 and message in line and not (tmp_path / ".venv").exists()


@pytest.mark.deep
def test_the_checker_calls_nothing_that_python_lacks_on_macos() -> None:
    options = ("--platform=darwin", f"--cache-dir={os.devnull}", "--exclude=/tests/", "--package=checker")
    ended = subprocess.run([sys.executable, "-m", "mypy", *options], cwd=ROOT, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stdout
