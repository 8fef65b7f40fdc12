"""`tracegen matrix`: what counts as a scenario's own mutant, what need not be tried, and what is kept."""

import math
from pathlib import Path

import pytest
from typer.testing import CliRunner

from tracegen.cli import app
from tracegen.mutants import catalogue, matrix_command
from tracegen.mutants.auto.attempts import Attempt
from tracegen.mutants.matrix import Matrix, Trials, Worth
from tracegen.mutants.reach import Reach
from tracegen.scenario import Scenario
from tracegen.systems.amberio.watch.findings import By

ANYWHERE, SELDOM, NEVER = "lowest-head", "evict-unsettled", "recover-once"
EVERY_LINE = frozenset(range(1, 2000))


def reach(scenario: str, cpu_s: float, *mutants: str) -> Reach:
    """A scenario that executes all the code that these mutants change."""
    files = {file for mutant in mutants for file in catalogue.find(mutant).files}
    return Reach(Attempt(1, scenario), cpu_s, dict.fromkeys(files, EVERY_LINE))


class Attempts:
    """Which scenarios catch which mutant. `made` lists the attempts."""

    def __init__(self, caught: dict[str, set[str]]) -> None:
        self.made: list[tuple[str, str]] = []
        self._caught = caught

    def __call__(self, mutant: str, scenario: Scenario) -> tuple[By, ...]:
        self.made.append((mutant, scenario.name))
        return ("trace",) if scenario.name in self._caught.get(mutant, ()) else ()


REACHED = (reach("demo", 9.0, ANYWHERE, SELDOM), reach("quiet", 1.0, ANYWHERE), reach("kill-one", 3.0, ANYWHERE))
CAUGHT = {ANYWHERE: {"kill-one", "demo"}, SELDOM: {"demo"}}


def carried_out(attempts: Attempts, kept: Path, end_s: float = math.inf) -> Matrix:
    trials = Trials([ANYWHERE, SELDOM, NEVER], REACHED, kept)
    trials.carry_out(attempts, end_s, lambda _: None)
    return trials.matrix()


def test_a_mutant_belongs_to_the_cheapest_scenario_that_catches_it(tmp_path: Path) -> None:
    attempts = Attempts(CAUGHT)
    found = carried_out(attempts, tmp_path)
    assert found.scenarios == (
        Worth("quiet", 1.0, ()),
        Worth("kill-one", 3.0, (ANYWHERE,)),
        Worth("demo", 9.0, (SELDOM,)),
    )
    assert (found.escaped, found.open) == ((NEVER,), ())
    assert sorted(attempts.made) == sorted([(SELDOM, "demo"), (ANYWHERE, "quiet"), (ANYWHERE, "kill-one")])


def test_what_is_known_is_not_tried_again_unless_a_file_has_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert carried_out(Attempts(CAUGHT), tmp_path, end_s=0).open == (SELDOM, ANYWHERE)
    first = carried_out(Attempts(CAUGHT), tmp_path)
    again = Attempts({})
    assert carried_out(again, tmp_path) == first
    assert again.made == []
    monkeypatch.setattr("tracegen.mutants.matrix._digest", lambda mutant, scenario: f"changed {mutant}")
    assert carried_out(again, tmp_path).escaped == (SELDOM, ANYWHERE, NEVER)


@pytest.mark.parametrize(("catches", "left", "code"), [((ANYWHERE,), (SELDOM,), 0), ((), (), 1), ((), (SELDOM,), 2)])
def test_the_table_and_the_exit_code_show_which_scenario_has_no_mutant(
    catches: tuple[str, ...], left: tuple[str, ...], code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenarios = Worth("quiet", 1.0, (NEVER,)), Worth("demo", 9.0, catches)
    monkeypatch.setattr(matrix_command, "_fill", lambda *_: Matrix(scenarios, (), left))
    done = CliRunner().invoke(app, ["matrix"])
    assert done.exit_code == code
    assert f"{1 + bool(catches)} of 2 scenarios catch a mutant of their own" in done.stdout
    assert f"demo          9.0  {''.join(catches) or '-'}" in done.stdout
