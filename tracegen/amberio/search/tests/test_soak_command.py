"""`tracegen soak`: it counts its runs, ends in time, and keeps only runs that failed.

Here, what takes long is replaced: the runs and their checks. `test_soak.py` makes real ones.
"""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import pytest
from typer.testing import CliRunner

from checker.tests.support import verdict_with
from checker.verdict import Verdict
from impl.tests.waiting import run_in_idle_time
from tracegen.amberio.search import soak
from tracegen.amberio.system import Amberio
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

RUN_S: Final = 10.0
MINUTES: Final = "0.5"
"""Time for three runs."""


class Runs:
    """Fake runs that each take RUN_S and end with the next of `results`. The last result repeats."""

    def __init__(self, *results: str) -> None:
        self.made = 0
        self._results = results

    @property
    def result(self) -> str:
        return self._results[min(self.made, len(self._results)) - 1]

    def monotonic(self) -> float:
        return self.made * RUN_S

    async def execute(self, system: object, scenario: object, run_paths: RunPaths, **_: Any) -> Any:
        self.made += 1
        run_paths.make()
        if self.result == "not made":
            raise HarnessError("no engine answers")
        if self.result == "endless":
            await asyncio.Event().wait()
        return SimpleNamespace(inadequate=["nothing bit"] if self.result == "no evidence" else [])

    async def check(self, checkers: object, run_paths: RunPaths, options: object) -> Verdict:
        status: Any = {"accepted": "accepted", "failed": "refused"}.get(self.result, "unchecked")
        return verdict_with(status, "n1 died")


def soaked(monkeypatch: pytest.MonkeyPatch, runs: Path, *results: str) -> tuple[int, list[dict[str, Any]]]:
    """Run `tracegen soak` on fake runs with the given results, and return its exit code and its JSON lines."""
    replace(monkeypatch, Runs(*results))
    done = CliRunner().invoke(app, ["soak", "--minutes", MINUTES, "--runs", str(runs), "--json"])
    assert done.exception is None or isinstance(done.exception, SystemExit), done.exception
    return done.exit_code, [json.loads(line) for line in done.stdout.splitlines()]


def replace(monkeypatch: pytest.MonkeyPatch, runs: Runs) -> None:
    monkeypatch.setattr(soak, "time", runs)
    monkeypatch.setattr(soak, "record", runs.execute)
    monkeypatch.setattr(soak, "check", runs.check)


@pytest.mark.parametrize(
    ("results", "code"),
    [
        (("accepted",), 0),
        (("no evidence", "accepted"), 0),
        (("accepted", "failed", "accepted"), 1),
        (("not made", "failed", "accepted"), 1),
        (("accepted", "not made", "accepted"), 2),
        (("no evidence",), 2),
    ],
)
def test_runs_are_counted_until_the_time_is_over_and_only_failed_ones_are_kept(
    results: tuple[str, ...], code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found, lines = soaked(monkeypatch, tmp_path, *results)
    assert found == code
    assert [line["result"] for line in lines] == [*results, *[results[-1]] * (3 - len(results))]
    assert [line["seed"] for line in lines] == [1, 2, 3]
    kept = [line["run"] for line in lines if line["result"] in ("failed", "not made")]
    assert sorted(kept) == sorted(map(str, tmp_path.iterdir()))


def test_an_adequate_run_that_cannot_be_checked_has_failed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    code, lines = soaked(monkeypatch, tmp_path, "unchecked", "accepted")
    assert (code, lines[0]["result"]) == (1, "failed")


def test_if_runs_cannot_be_made_the_test_ends_early(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Runs, "monotonic", lambda self: 0.0)  # each fails at once, so the time would never be over
    code, lines = soaked(monkeypatch, tmp_path, "accepted", "not made")
    assert code == 2
    assert [line["result"] for line in lines] == ["accepted", "not made", "not made", "not made"]
    assert lines[-1]["why"] == "no engine answers"


def test_nothing_is_left_of_a_run_that_is_interrupted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = Runs("endless")
    replace(monkeypatch, runs)

    async def follow() -> None:
        async for _ in soak.soak(Amberio.with_mutants, "process", 1, 60.0, tmp_path, lambda _: None):
            pass

    with pytest.raises(TimeoutError):
        run_in_idle_time(asyncio.wait_for(follow(), 0.1))  # which cancels it, as Ctrl-C does
    assert runs.made == 1
    assert list(tmp_path.iterdir()) == []
