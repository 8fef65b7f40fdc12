"""`tracegen matrix`: what counts as a scenario's own mutant, and what is kept."""

from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from typer.testing import CliRunner

from tracegen import scenario as scenarios
from tracegen.cli import app
from tracegen.mutants import catalogue, matrix_command
from tracegen.mutants.auto.attempts import HUNG, Attempt, Run
from tracegen.mutants.auto.operators import mutants_of
from tracegen.mutants.auto.trying import Runner
from tracegen.mutants.catalogue import Change
from tracegen.mutants.matrix import Matrix, Worth

CHEAPEST_FIRST = ("quiet", "pause-one", "demo")
WRITTEN = {
    name: msgspec.structs.replace(catalogue.find(name), shown_by=scenario)
    for name, scenario in {"lowest-head": "pause-one", "evict-unsettled": "demo", "recover-once": "demo"}.items()
}
GENERATED = {f"x.py:2 ({made.what})": made for made in mutants_of("x.py", "def pair():\n    return 0, 1\n")}
NAMES = {made.change: name for name, made in GENERATED.items()} | {one.change[0]: name for name, one in WRITTEN.items()}
Cells = set[tuple[str, str]]
cells = st.sets(st.tuples(st.sampled_from(CHEAPEST_FIRST), st.sampled_from(sorted(NAMES.values()))))


def catching(caught: Cells) -> Runner:
    def run(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float) -> Run:
        return Run(attempt, "wrong" * any((attempt.scenario, NAMES.get(each)) in caught for each in changes), 1.0)

    return run


def worths(reached: Cells, run: Runner, kept: Path, accusing: str = "") -> list[Worth]:
    honest = []
    for cost, scenario in enumerate(CHEAPEST_FIRST):
        hits = {made.name: 1 for name, made in GENERATED.items() if (scenario, name) in reached}
        honest.append(Run(Attempt(1, scenario), "wrong" if scenario == accusing else "", cost, hits))
    matrix = Matrix(honest[::-1], WRITTEN, list(GENERATED.values()), run, kept / "runs")
    for stage in (matrix.nominate, matrix.contest):
        for each in matrix.scenarios:
            stage(each)
    return [matrix.worth(each) for each in matrix.scenarios]


@given(caught=cells, only_reached=cells)
def test_a_mutant_belongs_to_the_cheapest_scenario_that_catches_it(caught: Cells, only_reached: Cells) -> None:
    with TemporaryDirectory() as kept:
        found = worths(caught | only_reached, catching(caught), Path(kept))
    assert tuple(worth.scenario for worth in found) == CHEAPEST_FIRST
    first = {name: next(each for each in CHEAPEST_FIRST if (each, name) in caught) for _, name in caught}
    for worth in found:
        candidates = [*GENERATED, *(name for name in WRITTEN if WRITTEN[name].shown_by == worth.scenario)]
        own = {name for name in first if first[name] == worth.scenario}
        assert set(worth.catches) <= own
        assert worth.catches or own.isdisjoint(candidates)


@given(caught=cells)
def test_a_second_call_makes_no_run_again(caught: Cells) -> None:
    with TemporaryDirectory() as kept:
        first = worths(caught, catching(caught), Path(kept))
        assert worths(caught, lambda *run: pytest.fail(f"made again: {run}"), Path(kept)) == first


@pytest.mark.parametrize("mutant", ["lowest-head", *GENERATED])
def test_a_scenario_that_the_honest_server_fails_catches_nothing(mutant: str, tmp_path: Path) -> None:
    caught = {("quiet", mutant), ("pause-one", mutant)}
    found = worths(caught, catching(caught), tmp_path, accusing="quiet")
    assert found[:2] == [Worth("quiet", 0, (), "wrong"), Worth("pause-one", 1, (mutant,))]


def test_a_cheaper_scenario_takes_over_a_mutant_that_was_written_for_another(tmp_path: Path) -> None:
    found = worths(set(), catching({("pause-one", "recover-once"), ("demo", "recover-once")}), tmp_path)
    assert [worth.catches for worth in found] == [(), ("recover-once",), ()]


def test_a_run_that_was_stopped_is_no_witness(tmp_path: Path) -> None:
    found = worths({("quiet", name) for name in GENERATED}, lambda attempt, *_: Run(attempt, HUNG, 1.0), tmp_path)
    assert not any(worth.catches for worth in found)


def test_mutants_name_only_scenarios_that_exist() -> None:
    assert {catalogue.find(name).shown_by for name in catalogue.names()} <= {"", *scenarios.names()}


@pytest.mark.parametrize(("catches", "code"), [(("lowest-head",), 0), ((), 1)])
def test_the_table_and_the_exit_code_show_which_scenario_has_no_mutant(
    catches: tuple[str, ...], code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    matrix = [Worth("quiet", 1.0, ("recover-once",)), Worth("demo", 9.0, catches)]
    monkeypatch.setattr(matrix_command, "_fill", lambda *_: matrix)
    done = CliRunner().invoke(app, ["matrix"])
    assert done.exit_code == code
    assert f"{1 + bool(catches)} of 2 scenarios catch a mutant of their own" in done.stdout
    assert f"demo          9.0  {''.join(catches) or '-'}" in done.stdout
