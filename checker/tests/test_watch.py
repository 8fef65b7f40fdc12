"""`checker verify --watch` notices each change of an input, and shows no verdict that is older than the files."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from checker.cli import watch
from checker.errors import CannotCheck
from checker.support import signals
from checker.tla import tlc

EXAMPLE = Path(__file__).parents[2] / "examples/trace-module"


def save_by_renaming(file: Path) -> None:
    """Replace a file by another of the same size and time."""
    shutil.copy2(file, draft := file.with_name(".draft"))
    draft.replace(file)


@pytest.mark.parametrize(
    ("edit", "name", "is_change"),
    [
        (save_by_renaming, "spec/Spec.tla", True),
        (Path.unlink, "spec/Spec.tla", True),
        (Path.touch, "spec/New.tla", True),
        (Path.touch, "elsewhere/missing.txt", True),
        (Path.touch, "run/n2.log", True),
        (Path.touch, "run/report.html", False),
        (Path.mkdir, "run/out", False),
        (save_by_renaming, "run/rechecked/junit.xml", False),
        (Path.touch, "run/.n1.log.swp", False),
        (Path.touch, "spec/notes.txt", False),
    ],
)
def test_only_what_a_check_could_read_is_a_change(
    tmp_path: Path, edit: Callable[[Path], None], name: str, is_change: bool
) -> None:
    for folder in ("spec", "run", "run/rechecked", "elsewhere"):
        (tmp_path / folder).mkdir()
    (tmp_path / "spec/Spec.tla").write_text("text")
    (tmp_path / "run/rechecked/junit.xml").write_text("text")
    outputs = [tmp_path / each for each in ("spec/../run/report.html", "run/out/junit.xml", "run/rechecked")]
    inputs = watch.Inputs([tmp_path / "run"], outputs)
    with inputs.recorded(), TemporaryDirectory() as scratch:
        Path(scratch, "Copy.tla").write_text((tmp_path / "spec/Spec.tla").read_text())
        Path(scratch, "Copy.tla").read_text()
        list((tmp_path / "run").iterdir())
        (tmp_path / "run/rechecked/junit.xml").read_text()
        with suppress(FileNotFoundError):
            (tmp_path / "elsewhere/missing.txt").read_text()
    edit(tmp_path / name)
    assert bool(inputs.changes()) == is_change


def test_a_stale_result_is_not_shown_and_an_error_does_not_end_the_watch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The input is a module, which must also be imported again."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    (file := tmp_path / "watched_module.py").write_text("VERSION = 1")
    shown: list[int] = []

    def check() -> int:
        version: int = import_module("watched_module").VERSION
        if version < 100:
            file.write_text(f"VERSION = {version}0")
        if version == 10:
            raise CannotCheck("the spec is broken")
        return version

    def show(version: int) -> None:
        shown.append(version)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        watch.watch(check, show, [], [], [])
    assert shown == [100]
    assert "the spec is broken" in capsys.readouterr().err


def test_no_run_of_tlc_begins_after_an_interrupt() -> None:
    try:
        with pytest.raises(KeyboardInterrupt):
            signals.interrupt()
        with pytest.raises(KeyboardInterrupt):
            tlc.Tool(Path("java"), Path("tla2tools.jar")).replay(Path("M.tla"), (), 256, None)
    finally:
        signals.INTERRUPTED.clear()


@pytest.mark.deep
def test_the_command_follows_edits_and_leaves_no_process(tmp_path: Path) -> None:
    folder = shutil.copytree(EXAMPLE, tmp_path / "example")
    shutil.copy(folder / "good.ndjson", log := folder / "log.ndjson")
    spec = (folder / "Tickets.tla").read_text()
    arguments = ["verify", "--watch", "--json", "--trace-module", "Trace.tla", log.name, "--out", "."]
    with subprocess.Popen([sys.executable, "-m", "checker", *arguments], cwd=folder, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout
            statuses = (json.loads(line)["status"] for line in process.stdout)
            assert next(statuses) == "accepted"
            (folder / "Tickets.tla").write_text(spec.replace("====", "Broken == ====", 1))
            assert next(statuses) == "unchecked"
            (folder / "bad.ndjson").replace(log)
            (folder / "Tickets.tla").write_text(spec)
            assert next(each for each in statuses if each != "unchecked") == "refused"
            children = [
                pid for each in Path(f"/proc/{process.pid}/task").glob("*/children") for pid in each.read_text().split()
            ]
        finally:
            os.kill(process.pid, signal.SIGINT)
    assert len(children) == 1 and not Path("/proc", children[0]).exists()
