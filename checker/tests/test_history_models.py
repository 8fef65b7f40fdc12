"""A manifest chooses the model that judges clients' histories: a built-in one, or its own."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.history import History, Operation, write_history
from checker.history.amberio.models import Judgement, Recorded, judge
from checker.run_file import RunFile
from checker.tests.conftest import LockRun
from checker.trace import manifest as manifests
from checker.trace.load import load

Line = tuple[str, str, int | None, int, int | None]
FIRST: Line = ("door", "write", 1, 0, 10)
SECOND: Line = ("door", "write", 2, 20, 30)
OWN = """
from checker.history import find_model
from checker.history.amberio.models import Judgement
from checker.verdict import HistoryFault

MODEL = find_model("register")

def refuses(recorded): return Judgement([HistoryFault(key="door", rule="fair", text="b never got its turn")])
def crashes(recorded): return 1 / 0
def exits(recorded): raise SystemExit(0)
def forgets(recorded): pass
"""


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
    lock.manifest.with_name("own.py").write_text(OWN)


def judged(lock: LockRun, model: str, *lines: Line) -> Judgement:
    record(lock, *lines)
    manifest = manifests.read(lock.manifest)
    return judge(model, Recorded(lock.path, manifest, load(lock.path, manifest), RunFile()))


@pytest.mark.parametrize("model", ["register", "own.py"])
def test_a_linearizable_register_is_accepted(lock: LockRun, model: str) -> None:
    assert not judged(lock, model, FIRST, SECOND, ("door", "read", 1, 25, 50)).faults


def test_a_stale_read_of_a_register_is_named_by_its_id(lock: LockRun) -> None:
    (fault,) = judged(lock, "register", FIRST, SECOND, ("door", "read", 1, 40, 50)).faults
    assert fault.key == "door" and "#3 read → 1" in fault.text


@pytest.mark.parametrize(
    ("model", "lines", "reason"),
    [
        ("register", [], "shows nothing"),
        ("stack", [], "use generations, register, .* or FILE.py:FUNCTION"),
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
    page = (Path(__file__).parents[2] / "docs/reference/manifests.md").read_text(encoding="utf-8")
    lock.manifest.with_name("fences.py").write_text(page.partition("```python")[2].partition("```")[0])
    (fault,) = judged(lock, "fences.py:judge", FIRST, SECOND, FIRST).faults
    assert fault.text == "1 was given twice"
