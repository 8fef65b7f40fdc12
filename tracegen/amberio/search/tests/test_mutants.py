"""The measurement of the harness: what counts as caught, as escaped and as a false positive, and the exit codes."""

import json
from pathlib import Path
from typing import Any, Literal

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from tracegen.amberio.cluster.checking import HARNESS
from tracegen.amberio.mutants.groups import Group
from tracegen.amberio.search import mutants
from tracegen.amberio.search.mutants import on_real_nodes
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.cli.main import app

Result = Literal["accepted", "refused", "unchecked"]


class Trials:
    """Takes the place of runs: `broken` gives the result for a mutant and seed, `unmutated` for a baseline."""

    def __init__(self, broken: Any, unmutated: Any = lambda scenario, seed: "accepted") -> None:
        self.made: list[tuple[str | None, str, int]] = []
        self._broken = broken
        self._unmutated = unmutated

    def __call__(self, case: Case, runs: Path, group: Group, cpu_s_max: float) -> RunResult:
        self.made.append((group[0] if group else None, str(case.scenario), case.seed))
        status: Result = self._broken(*group, case.seed) if group else self._unmutated(case.scenario, case.seed)
        result = RunResult.of(["why"] * (status != "accepted"), by=HARNESS if status == "unchecked" else "trace")
        return replace(result, case=case.name, seed=case.seed)


def measured(monkeypatch: pytest.MonkeyPatch, trials: Trials, *arguments: str) -> tuple[int, str]:
    monkeypatch.setattr(mutants, "run_isolated", trials)
    result = CliRunner().invoke(app, ["mutants", *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result.exit_code, result.output


def test_all_caught_and_no_false_positive_is_a_success(monkeypatch: pytest.MonkeyPatch) -> None:
    trials = Trials(lambda mutant, seed: "refused")
    code, text = measured(monkeypatch, trials, "--seeds", "1..30")
    assert code == 0
    assert f"{len(on_real_nodes())} of {len(on_real_nodes())} mutants caught" in text
    unmutated = [(scenario, seed) for mutant, scenario, seed in trials.made if mutant is None]
    assert f"unmutated server: {len(unmutated)} of {len(unmutated)} runs pass" in text
    assert {seed for _, seed in unmutated} == set(range(1, 31))
    assert {scenario for scenario, _ in unmutated} == set(on_real_nodes().values())


def test_a_mutant_that_needs_another_seed_gets_one(monkeypatch: pytest.MonkeyPatch) -> None:
    trials = Trials(lambda mutant, seed: "refused" if seed == 2 else "accepted")
    code, _ = measured(monkeypatch, trials, "quorum-of-one")
    assert code == 0
    assert [seed for mutant, _, seed in trials.made if mutant] == [1, 2]


def test_a_mutant_that_escapes_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    trials = Trials(lambda mutant, seed: "accepted" if mutant == "reuse-generation" else "refused")
    code, text = measured(monkeypatch, trials)
    assert code == 1
    assert "reuse-generation ESCAPED 3 runs" in text
    assert f"{len(on_real_nodes()) - 1} of {len(on_real_nodes())} mutants caught" in text


def test_a_false_positive_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    trials = Trials(lambda mutant, seed: "refused", lambda scenario, seed: "refused" if seed == 3 else "accepted")
    code, text = measured(monkeypatch, trials, "--seeds", "1..30")
    assert code == 1
    assert text.count("-3 FAILS WITHOUT A MUTANT") == 1


def test_a_run_without_a_verdict_exits_with_2(monkeypatch: pytest.MonkeyPatch) -> None:
    trials = Trials(lambda mutant, seed: "refused", lambda scenario, seed: "unchecked" if seed == 3 else "accepted")
    code, text = measured(monkeypatch, trials)
    assert code == 2
    assert "-3: NO VERDICT" in text


def test_one_seed_still_gives_every_scenario_its_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    trials = Trials(lambda mutant, seed: "refused")
    measured(monkeypatch, trials, "--seeds", "5")
    assert {scenario for mutant, scenario, _ in trials.made if mutant is None} == set(on_real_nodes().values())


def test_json_is_all_that_is_printed_on_standard_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mutants, "run_isolated", Trials(lambda mutant, seed: "refused"))
    result = CliRunner().invoke(app, ["mutants", "quorum-of-one", "--json"])
    assert json.loads(result.stdout)["mutants"]["quorum-of-one"]["caught"]["case"].endswith("-process-1")
