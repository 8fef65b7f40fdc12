"""`tracegen shrink` on real nodes of the toy, with a bug that needs one of the faults, and no luck."""

import json
import shutil
import sys
import tomllib
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from tracegen.cli.main import app
from tracegen.systems.loading import TOY

pytestmark = pytest.mark.deep

PLUGIN = """
import os
from tracegen.core.system import Generator
from tracegen.systems.toy.system import ToySystem

def step(session):
    session.invoke("write", str(session.unique()), 1)

class Forgetful(ToySystem):
    nodes, faults, options = ["n1"], ["pause", "kill"], {**ToySystem.options, "token": ""}
    workloads = [Generator(
        "kept", "register", step, lambda s: s.insist("read", "kept"), lambda s: s.insist("write", "kept", 1)
    )]

    def prepare(self, node):
        for file in () if os.path.exists(self.folder / "fixed") else node.data.iterdir():
            file.unlink()
"""
SYSTEM = ("--system", "forgetful.py", "--set", "token=hunter2")


def tracegen(*arguments: str) -> Result:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "argv", ["tracegen", *arguments])
        return CliRunner().invoke(app, arguments, catch_exceptions=False)


@pytest.fixture(scope="module")
def refused(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("forgetful")
    shutil.copy(TOY / "server.py", folder)
    (folder / "forgetful.py").write_text(PLUGIN)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        result = tracegen("run", *SYSTEM, "--seconds", "0", "--fault-seconds", "0.1", "--out", "run")
    assert result.exit_code == 1, result.output
    return folder


@pytest.fixture(autouse=True)
def beside_the_run(refused: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(refused)
    Path("fixed").unlink(missing_ok=True)


def test_the_reports_say_how_the_run_was_made_and_what_the_node_logged() -> None:
    verdict, page = json.loads(Path("run/verdict.json").read_text()), Path("run/report.html").read_text()
    setup = verdict["setup"]
    assert setup["command"].startswith("tracegen run --system forgetful.py --set 'token=***' --seconds 0")
    assert (setup["options"]["token"], setup["seed"], setup["versions"]["forgetful"]) == ("***", 1, "1.0")
    assert {"amberio", "python"} <= setup["versions"].keys()
    line = verdict["checks"][0]["anomalies"][0]["logs"]["n1"][0]["text"]
    assert line.startswith("stored 1 at /") and line in page
    assert "tracegen run --system forgetful.py" in page and "forgetful 1.0" in page


def test_only_the_fault_that_loses_the_write_is_left_and_the_scenario_fails() -> None:
    result = tracegen("shrink", "run", *SYSTEM, "--tries", "1")
    assert result.exit_code == 0, result.output
    assert "2 faults shrank to 1," in result.stdout and "fails in 1 of 1 runs (the original: 1 of 1)" in result.stdout
    text = Path("run/shrunk.toml").read_text()
    assert [each["nemesis"] for each in tomllib.loads(text)["faults"]] == ["kill"]
    assert "hunter2" not in text + result.output
    assert len(list(Path("run").glob("shrunk*/report.html"))) == 1
    assert tracegen("run", "run/shrunk.toml", "--set", "token=hunter2").exit_code == 1


def test_a_failure_that_does_not_recur_is_not_shrunk() -> None:
    Path("fixed").touch()
    result = tracegen("shrink", "run", *SYSTEM, "--tries", "1", "--out", "none.toml")
    assert result.exit_code == 2 and "does not reproduce: 0 of 1 runs" in result.stderr
    assert not Path("none.toml").exists()


@pytest.mark.parametrize("arguments", [(), SYSTEM[:2]])
def test_neither_plugin_nor_options_are_taken_from_the_run(arguments: tuple[str, ...]) -> None:
    result = tracegen("shrink", "run", *arguments)
    assert result.exit_code == 2 and "if you trust it" in result.stderr
