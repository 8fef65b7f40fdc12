"""`tracegen matrix`: what counts as a scenario's own mutant, and what is kept."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from typer.testing import CliRunner

from tracegen.cli import app
from tracegen.mutants import catalogue, matrix_command
from tracegen.mutants.auto.attempts import Attempt, Run
from tracegen.mutants.auto.operators import mutants_of
from tracegen.mutants.catalogue import Change
from tracegen.mutants.matrix import Worth, worths

ANYWHERE, SELDOM, NEVER = "lowest-head", "evict-unsettled", "recover-once"
WRITTEN = {name: catalogue.find(name) for name in (ANYWHERE, SELDOM, NEVER)}
COMMON, RARE = GENERATED = mutants_of("x.py", "def pair():\n    return 0, 1\n")
HONEST = (
    Run(Attempt(1, "demo"), "", 9.0),
    Run(Attempt(1, "accusing"), "wrong", 0.5),
    Run(Attempt(1, "quiet"), "", 1.0, {COMMON.name: 1}),
    Run(Attempt(1, "pause-one"), "", 2.0, {COMMON.name: 1}),
    Run(Attempt(1, "kill-one"), "", 3.0, {COMMON.name: 2, RARE.name: 1}),
)
MATRIX = [
    Worth("accusing", 0.5, ()),
    Worth("quiet", 1.0, (ANYWHERE,)),
    Worth("pause-one", 2.0, ()),
    Worth("kill-one", 3.0, ("x.py:2 (1 is 2)",)),
    Worth("demo", 9.0, (SELDOM,)),
]


def scripted(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float) -> Run:
    shown = {*WRITTEN[ANYWHERE].change, COMMON.change, RARE.change}
    shown.update(WRITTEN[SELDOM].change if attempt.scenario == "demo" else ())
    return Run(attempt, "wrong" if shown.intersection(changes) or attempt.scenario == "accusing" else "", 1.0)


def test_a_mutant_belongs_to_the_cheapest_scenario_that_catches_it(tmp_path: Path) -> None:
    assert list(worths(HONEST, WRITTEN, GENERATED, scripted, 2, tmp_path / "kept")) == MATRIX


def test_a_second_call_goes_on_where_the_first_was_stopped(tmp_path: Path) -> None:
    first = worths(HONEST, WRITTEN, GENERATED, scripted, 1, tmp_path / "kept")
    done = {next(first).scenario, next(first).scenario}

    def only_new(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float) -> Run:
        assert attempt.scenario not in done
        return scripted(attempt, changes, cpu_s_max)

    assert list(worths(HONEST, WRITTEN, GENERATED, only_new, 1, tmp_path / "kept")) == MATRIX


@pytest.mark.parametrize(("catches", "code"), [((ANYWHERE,), 0), ((), 1)])
def test_the_table_and_the_exit_code_show_which_scenario_has_no_mutant(
    catches: tuple[str, ...], code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    matrix = [Worth("quiet", 1.0, (NEVER,)), Worth("demo", 9.0, catches)]
    monkeypatch.setattr(matrix_command, "_fill", lambda *_: matrix)
    done = CliRunner().invoke(app, ["matrix"])
    assert done.exit_code == code
    assert f"{1 + bool(catches)} of 2 scenarios catch a mutant of their own" in done.stdout
    assert f"demo          9.0  {''.join(catches) or '-'}" in done.stdout
