"""A crash of `tracegen` or `checker` ends with exit code 2, wherever it happens, because 0 and 1 are verdicts."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from checker.cli.main import app as checker
from checker.cli.program import run_program

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    ("ending", "exit_code"),
    [
        *((typer.Exit(code), code) for code in (0, 1, 2)),
        *((SystemExit(code), 2) for code in (None, 0, 1, "text")),
        *((kind(), 2) for kind in (RecursionError, MemoryError, EOFError, GeneratorExit, typer.Abort)),
        (BrokenPipeError(32, "Broken pipe"), 2),
        (typer.BadParameter("wrong"), 2),
    ],
    ids=repr,
)
def test_only_a_commands_own_exit_is_a_verdict(
    ending: BaseException, exit_code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = typer.Typer()

    @app.command()
    def command() -> None:
        raise ending

    monkeypatch.setattr(sys, "argv", ["program"])
    for name in ("stdout", "stderr", "excepthook"):  # Typer replaces them
        monkeypatch.setattr(sys, name, getattr(sys, name))
    with pytest.raises(SystemExit) as ended:
        run_program(app, "program", str)
    assert ended.value.code == exit_code


def _run_script(script: str, folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a command as its installed script would. Modules in `folder` take the place of installed ones."""
    module, function = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"][script].split(":")
    command = [sys.executable, "-c", f"from {module} import {function}; {function}()", *arguments]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=120)


@pytest.mark.parametrize("script", ["amberio", "checker", "tracegen"])
def test_a_broken_installation_is_no_verdict(script: str, tmp_path: Path) -> None:
    (tmp_path / "typer.py").write_text("raise ImportError('half installed')")
    ended = _run_script(script, tmp_path, "--help")
    assert ended.returncode == 2 and "half installed" in ended.stderr


@pytest.mark.deep
def test_a_plugins_exit_is_no_verdict(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(
        "from tracegen.core.system import System\nclass Mine(System):\n    def bound(self, scenario): raise SystemExit"
    )
    ended = _run_script("tracegen", tmp_path, "run", "--system", "mine.py")
    assert ended.returncode == 2 and "mine.py:3" in ended.stderr


def test_a_second_file_or_name_for_an_option_is_an_error_but_a_second_number_is_not(tmp_path: Path) -> None:
    def errors(*options: str) -> str:
        result = CliRunner().invoke(checker, ["verify", str(tmp_path / "missing"), *options])
        assert result.exit_code == 2
        return result.output

    assert "given twice" in errors("--manifest", "a.toml", "--manifest=b.toml")
    assert "given twice" not in errors("--jvms", "1", "--jvms", "2", "--timeout", "1", "--timeout", "2")
