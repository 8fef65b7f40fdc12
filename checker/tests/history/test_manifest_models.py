"""A manifest chooses the model that checks clients' histories: a built-in one, or its own."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.history import Check, History, Operation, TracedRun, write_history
from checker.tests.conftest import LockRun
from checker.trace import manifest as manifests
from checker.trace.load import load
from checker.verify import check_traced_history

Line = tuple[str, str, int | None, int, int | None]
FIRST: Line = ("door", "write", 1, 0, 10)
SECOND: Line = ("door", "write", 2, 20, 30)
REGISTER = "from checker.history import find_model\nMODEL = find_model('register')"
OWN = """
import sys
from checker.history import Anomaly, Check
from checker.history.models.registers import Register

class Own(Register):
    def check_run(self, run):
        return {}

MODEL = Own()
"""
RESULTS = {
    "refuses": '[Check("history", [Anomaly("fair", "b never got its turn", key=run.traces.keys[0])])]',
    "crashes": "1 / 0",
    "exits": "sys.exit(0)",
    "forgets": "None",
}


def record(lock: LockRun, *lines: Line) -> None:
    lock.turns(1)
    operations = [
        Operation(
            id=number,
            client="c",
            key=key,
            function=function,
            argument=value if function == "write" else None,
            result=value,
            outcome="ok",
            invoke_us=invoke_us,
            return_us=return_us,
        )
        for number, (key, function, value, invoke_us, return_us) in enumerate(lines, 1)
    ]
    write_history(History(operations), lock.write() / "history.ndjson")
    lock.manifest.with_name("own.py").write_text(REGISTER)
    for name, result in RESULTS.items():
        lock.manifest.with_name(f"{name}.py").write_text(OWN.format(result))


def checked(lock: LockRun, model: str, *lines: Line) -> Check:
    record(lock, *lines)
    manifest = manifests.read(lock.manifest)
    name = str(lock.manifest.with_name(model)) if model.endswith(".py") else model
    (check,) = check_traced_history(TracedRun(lock.path, manifest, load(lock.path, manifest)), name)
    return check


@pytest.mark.parametrize("model", ["register", "own.py"])
def test_a_linearizable_register_is_accepted(lock: LockRun, model: str) -> None:
    assert checked(lock, model, FIRST, SECOND, ("door", "read", 1, 25, 50)).status == "accepted"


def test_a_stale_read_of_a_register_is_named_by_its_id(lock: LockRun) -> None:
    (anomaly,) = checked(lock, "register", FIRST, SECOND, ("door", "read", 1, 40, 50)).anomalies
    assert anomaly.key == "door" and "#3 read → 1" in map(str, anomaly.witness)


@pytest.mark.parametrize(
    ("model", "lines", "reason"),
    [
        ("register", [], "shows nothing"),
        ("stack", [], "name a Python file, a manifest, or one of register"),
        ("missing.py", [], "there is no model"),
        ("crashes.py", [], "ZeroDivisionError"),
        ("exits.py", [], "SystemExit"),
        ("forgets.py", [], "return a list of Check"),
    ],
)
def test_a_model_that_cannot_check_gives_no_verdict(lock: LockRun, model: str, lines: list[Line], reason: str) -> None:
    check = checked(lock, model, *lines)
    assert check.status == "unchecked" and reason in check.reasons[0]


@pytest.mark.deep
def test_a_model_beside_the_manifest_refuses_a_run_that_tlc_accepts(lock: LockRun) -> None:
    record(lock, FIRST)
    lock.manifest.write_text('history = "refuses.py"\n' + lock.manifest.read_text())
    result = CliRunner().invoke(app, ["verify", str(lock.path), "--manifest", str(lock.manifest)])
    assert result.exit_code == 1 and "b never got its turn" in result.output
    assert "b never got its turn" in (lock.path / "report.html").read_text()


def test_the_model_in_the_manual_works(lock: LockRun) -> None:
    page = (Path(__file__).parents[3] / "docs/reference/manifests.md").read_text(encoding="utf-8")
    section = page.partition("## History models")[2]
    lock.manifest.with_name("fences.py").write_text(section.partition("```python")[2].partition("```")[0])
    (anomaly,) = checked(lock, "fences.py", FIRST, SECOND, FIRST).anomalies
    assert anomaly.explanation == "1 was given twice"
