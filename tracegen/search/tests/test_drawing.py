"""The scenarios that a search draws for a plug-in, and the verdict that it gives on their outcomes."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from checker.tests.access import verdict_with
from checker.verdict.known import KnownFinding
from tracegen.core.errors import HarnessError
from tracegen.core.scenario import Rotation, Scenario
from tracegen.runner.scenario_file import to_toml
from tracegen.search.drawing import DrawnScenarios
from tracegen.search.report import SearchReport
from tracegen.search.strategy import Outcome, SearchSpace
from tracegen.systems.loading import load, load_scenario

FLAWED = str(Path(__file__).with_name("flawed"))
FAULTS = ("kill", "pause", "partition", "delay", "packet_loss", "bit_flip")


def drawn(system: str, count: int = 30, **fields: Any) -> list[Scenario]:
    space = SearchSpace(system, 1, **fields)
    return list(map(DrawnScenarios(load(system, space.options), space).draw, range(count)))


def rotations(scenarios: list[Scenario]) -> list[Rotation]:
    return [each.rotation for each in scenarios if each.rotation]


def test_a_seed_always_draws_the_same_scenario_which_can_be_read_back(tmp_path: Path) -> None:
    fields: dict[str, Any] = {"faults": FAULTS, "files": "*.db", "backend": "docker"}
    for scenario, again in zip(drawn("toy", **fields), drawn("toy", **fields), strict=True):
        (file := tmp_path / "drawn.toml").write_text(to_toml(scenario))
        assert load_scenario(str(file))[1] == replace(again, path=file)


def test_each_run_has_a_few_compatible_faults_and_as_many_runs_as_faults_have_all() -> None:
    kinds = [set(each.faults) for each in rotations(drawn("toy", 100, faults=FAULTS, backend="docker"))]
    assert set(map(len, kinds)) == {1, 2, 3}
    assert not any({"delay", "packet_loss"} <= each for each in kinds)
    assert all(set().union(*kinds[at : at + len(FAULTS)]) == set(FAULTS) for at in range(90))


def test_a_variable_option_is_drawn_unless_it_is_set() -> None:
    assert {each.options["size"] for each in drawn(FLAWED)} == {"large", "small"}
    assert {each.options["size"] for each in drawn(FLAWED, options={"size": "huge"})} == {"huge"}


@pytest.mark.gate
def test_triggers_are_drawn_from_the_events_of_the_manifest() -> None:
    triggers = {each.when for each in rotations(drawn(FLAWED, options={"manifest": "manifest.toml"}))}
    assert triggers == {(), ("Recover",), ("Serve",), ("Recover", "Serve")}


@pytest.mark.parametrize(
    "fields",
    [
        {"faults": ["meteor"]},
        {"targets": ["meteor"]},
        {"backend": "meteor"},
        {"known": [KnownFinding("-", anomaly="a", fault="meteor")]},
    ],
)
def test_a_wrong_name_is_refused_before_any_run(fields: dict[str, Any]) -> None:
    with pytest.raises(HarnessError, match="meteor"):
        drawn("toy", 0, **fields)


@pytest.mark.parametrize(
    ("results", "fields", "last_line"),
    [
        ("accepted accepted", {}, "ACCEPTED: no finding in 2 runs"),
        ("accepted inadequate", {}, "ACCEPTED: no finding in 2 runs; 1 run tested too little to count"),
        ("accepted unchecked", {}, "COULD NOT CHECK: 2 runs ended; 1 run could not be checked"),
        ("refused unchecked", {}, "REFUSED: 1 new finding in 1 of 2 runs; 1 run could not be checked"),
        ("", {}, "COULD NOT CHECK: 0 runs ended; no run could be checked"),
        ("accepted", {"unfinished": "interrupted"}, "COULD NOT CHECK: 1 run ended; interrupted"),
        ("accepted", {"saved_left": ["old"]}, "COULD NOT CHECK: 1 run ended; 1 saved scenario did not run"),
    ],
)
def test_the_last_line_says_what_a_search_left_unchecked(results: str, fields: dict[str, Any], last_line: str) -> None:
    fields = {"unfinished": "", **fields}
    report = SearchReport(system="toy", first_seed=1, directory="runs", **fields)
    for number, result in enumerate(results.split()):
        verdict = verdict_with(result.replace("inadequate", "unchecked"))
        report.add(Outcome(f"toy-{number}", verdict, may_be_inadequate=result == "inadequate"))
    assert report.as_text().endswith(f"verdict    {last_line}")
