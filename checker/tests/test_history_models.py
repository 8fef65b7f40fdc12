"""A manifest chooses the model that judges clients' histories: a built-in one, or its own."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker import manifest as manifests
from checker.cli import app
from checker.errors import CannotCheck
from checker.history.models import Judgement, Recorded, judge
from checker.load import load
from checker.run_file import RunFile
from checker.tests.conftest import LockRun

Line = tuple[str, str, int | None, int, int | None]
FIRST: Line = ("door", "write", 1, 0, 10)
SECOND: Line = ("door", "write", 2, 20, 30)
OWN = """
from checker.history.models import Judgement
from checker.verdict import HistoryFault

def refuses(recorded): return Judgement([HistoryFault(key="door", rule="fair", text="b never got its turn")])
def crashes(recorded): return 1 / 0
def exits(recorded): raise SystemExit(0)
def forgets(recorded): pass
"""


def record(lock: LockRun, *lines: Line) -> None:
    lock.turns(1)
    names = ("key", "kind", "value", "invoke_us", "return_us")
    text = "".join(json.dumps(dict(zip(names, line, strict=True))) + "\n" for line in lines)
    (lock.write() / "history.ndjson").write_text(text)
    lock.manifest.with_name("own.py").write_text(OWN)


def judged(lock: LockRun, model: str, *lines: Line) -> Judgement:
    record(lock, *lines)
    manifest = manifests.read(lock.manifest)
    return judge(model, Recorded(lock.path, manifest, load(lock.path, manifest), RunFile()))


@pytest.mark.parametrize(
    "lines",
    [
        pytest.param([SECOND, ("door", "read", 1, 25, 50)], id="concurrent read"),
        pytest.param([("door", "write", 2, 20, None), ("door", "read", 1, 40, 50)], id="unanswered write"),
        pytest.param([("door", "read", None, 40, None)], id="unanswered read"),
        pytest.param([("gate", "read", None, 40, 50)], id="another key"),
    ],
)
def test_a_linearizable_register_is_accepted(lock: LockRun, lines: list[Line]) -> None:
    assert not judged(lock, "register", FIRST, *lines).faults


def test_a_stale_read_of_a_register_is_named_by_its_line(lock: LockRun) -> None:
    (fault,) = judged(lock, "register", FIRST, SECOND, ("door", "read", 1, 40, 50)).faults
    assert fault.key == "door" and "the read of 1 in line 3" in fault.text


@pytest.mark.parametrize(
    ("model", "lines", "reason"),
    [
        ("register", [], "has no operation"),
        ("register", [FIRST, FIRST], ":2: writes 1 to door"),
        ("register", [("door", "write", 1, 10, 0)], ":1: it returned before"),
        ("queue", [], "use generations, register or FILE.py:FUNCTION"),
        ("missing.py:refuses", [], "FileNotFoundError"),
        ("own.py:crashes", [], "ZeroDivisionError"),
        ("own.py:exits", [], "SystemExit"),
        ("own.py:forgets", [], "return a Judgement"),
    ],
)
def test_a_model_that_cannot_judge_gives_no_verdict(lock: LockRun, model: str, lines: list[Line], reason: str) -> None:
    with pytest.raises(CannotCheck, match=reason):
        judged(lock, model, *lines)


def test_a_model_beside_the_manifest_refuses_a_run_that_tlc_accepts(lock: LockRun) -> None:
    record(lock, FIRST)
    lock.manifest.write_text('history = "own.py:refuses"\n' + lock.manifest.read_text())
    result = CliRunner().invoke(app, ["verify", str(lock.path), "--manifest", str(lock.manifest)])
    assert result.exit_code == 1 and "b never got its turn" in result.output
    assert "b never got its turn" in (lock.path / "report.html").read_text()


def test_the_model_in_the_manual_works(lock: LockRun) -> None:
    page = (Path(__file__).parents[2] / "docs/manifests.md").read_text(encoding="utf-8")
    lock.manifest.with_name("fences.py").write_text(page.partition("```python")[2].partition("```")[0])
    (fault,) = judged(lock, "fences.py:judge", FIRST, SECOND, FIRST).faults
    assert fault.text == "1 was given twice"
