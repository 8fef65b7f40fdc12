"""An unchanged spec drives a user's code, and its behaviours can be exported as ITF."""

import json
import re
import runpy
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from itf_py import trace_from_json
from typer.testing import CliRunner

from checker.behaviours import Behaviours, SpecStep, drive, set_of, simulate
from checker.behaviours.itf import ACTION, PICKS, write_itf
from checker.cli.main import app
from checker.errors import CannotCheck
from checker.testing import CoverageWarning, assert_follows

pytestmark = pytest.mark.gate

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples/behaviours"
GAME = r"""
VARIABLES total, coin
Init == total \in {0, 1} /\ coin = 0
Add(n) == total < 6 /\ total' = total + n
Toss == total < 6 /\ coin' \in {0, 1} /\ UNCHANGED total
Cheat == total < 0 /\ UNCHANGED <<total, coin>>
Next == Toss \/ Cheat \/ \E n \in {0, 1} : Add(n + 1) /\ UNCHANGED coin
Small == total < 4
Undefined == <<TRUE>>[total + 9]
Frozen == FALSE /\ total' = total
"""
IDIOMS = r"""
CONSTANT Node
VARIABLES x, fixed
Init == x = [b |-> 0, a |-> 0] /\ fixed = <<"a \"b\\", {[to |-> {-1}]}, [n \in Node |-> TRUE], [k \in {"x y"} |-> 1]>>
Never == x = [a |-> 9, b |-> 9] /\ UNCHANGED <<x, fixed>>
Set(v) == x' = [b |-> v, a |-> 0]
Next == \/ Never
        \/ UNCHANGED <<x, fixed>>
        \/ \E <<p, q>> \in {<<1, 2>>} : x' = [a |-> p, b |-> q] /\ UNCHANGED fixed
        \/ UNCHANGED fixed /\ (Set(3) \/ Set(4))
"""


class Game:
    def __init__(self, *, step: SpecStep) -> None:
        self.total, self.coin = step.state["total"], 0

    def Add(self, amount: int) -> None:
        self.total += amount

    def Toss(self, *, step: SpecStep) -> None:
        self.coin = step.state["coin"]

    def Cheat(self) -> None:
        raise NotImplementedError

    def state(self) -> dict[str, int]:
        return {"total": self.total, "coin": self.coin}


def game_with(**methods: object) -> Any:
    return type("Changed", (Game,), methods)


def simulated(folder: Path, text: str, config: str = "") -> Behaviours:
    (folder / "Game.tla").write_text(f"---- MODULE Game ----\nEXTENDS Integers{text}====")
    (folder / "Game.cfg").write_text(f"INIT Init NEXT Next {config}")
    return simulate(folder / "Game.tla", count=40, steps=8, seed=5)


@pytest.fixture(scope="module")
def game(tmp_path_factory: pytest.TempPathFactory) -> Behaviours:
    return simulated(tmp_path_factory.mktemp("game"), GAME)


@pytest.fixture(scope="module")
def idioms(tmp_path_factory: pytest.TempPathFactory) -> Behaviours:
    return simulated(tmp_path_factory.mktemp("idioms"), IDIOMS, "CONSTANT Node = {n1}")


def test_the_example_of_the_manual_passes_and_fails_as_described(tmp_path: Path) -> None:
    code, page = (EXAMPLE / "test_cache.py").read_text(), (ROOT / "docs/verify/specs.md").read_text()
    assert code[code.index("class CacheDriver") :] in page and (EXAMPLE / "Cache.tla").read_text() in page
    runpy.run_path(str(EXAMPLE / "test_cache.py"))["test_the_cache_follows_its_spec"]()
    (tmp_path / "broken.py").write_text(re.sub(r".*move_to_end.*", "", code))
    with pytest.raises(AssertionError, match=r"(?s)after 3 steps.*seed 1.*3  Get.*keys is .* in the code"):
        assert_follows(simulate(EXAMPLE / "Cache.tla"), runpy.run_path(str(tmp_path / "broken.py"))["CacheDriver"])


def test_correct_code_takes_every_step_from_every_initial_state(game: Behaviours) -> None:
    assert len(game.all) == 40 and {steps[0].state["total"] for steps in game.all} == {0, 1}
    assert drive(game, Game).taken.total() == sum(len(steps) - 1 for steps in game.all)


def test_a_behaviour_ends_early_only_at_a_deadlock(game: Behaviours) -> None:
    early = [steps[-1].state["total"] for steps in game.all if len(steps) != 9]
    assert min(early) >= 6 and f"{len(early)} ended early" in str(game)


def test_the_shortest_difference_is_reported(game: Behaviours) -> None:
    capped = game_with(state=lambda self: {"total": min(self.total, 2)})
    assert str(drive(game, capped)).splitlines()[1:] == [
        "   0  Init: coin = 0, total = 1",
        "   1  Add(2)",
        "total is 2 in the code, and 3 in the spec",
    ]


def test_an_exception_is_a_difference_even_if_the_drivers_context_suppresses_it(game: Behaviours) -> None:
    @contextmanager
    def driver(*, step: SpecStep) -> Iterator[object]:
        with suppress(ZeroDivisionError):
            yield game_with(Toss=lambda self: 1 / 0)(step=step)

    with pytest.raises(AssertionError, match="1  Toss\nthe code raised ZeroDivisionError") as failure:
        assert_follows(game, driver)
    assert isinstance(failure.value.__cause__, ZeroDivisionError)


def test_the_code_may_choose_another_result_of_the_same_call(game: Behaviours) -> None:
    report = drive(game, game_with(Toss=lambda self: None))
    assert report.difference is None and "abandoned" in str(report)


def test_the_code_may_not_choose_the_result_of_other_arguments(game: Behaviours) -> None:
    assert drive(game, game_with(Add=lambda self, amount: Game.Add(self, 1))).difference


def test_a_driver_that_ignores_the_initial_state_gets_advice(game: Behaviours) -> None:
    assert "several initial states" in str(drive(game, lambda: Game(step=game.all[0][0])))


def test_untested_actions_and_variables_are_reported(game: Behaviours) -> None:
    with pytest.warns(CoverageWarning, match="never taken: Cheat\nvariables that were not compared: coin"):
        assert_follows(game, game_with(state=lambda self: {"total": self.total}))


async def asynchronous(self: Game) -> None:
    pass


@pytest.mark.parametrize(
    ("methods", "message"),
    [
        ({"Cheat": None, "Add": None}, r"add methods for Cheat, Add\(n\)"),
        ({"state": lambda self: {}}, "one or more of coin, total"),
        ({"state": lambda self: {"coin": 0, "sum": 0}}, r"unknown variables \(sum\)"),
        ({"Toss": asynchronous}, "is asynchronous"),
    ],
)
def test_a_driver_that_does_not_fit_is_an_error(game: Behaviours, methods: dict[str, object], message: str) -> None:
    with pytest.raises(CannotCheck, match=message):
        drive(game, game_with(**methods))


def test_behaviours_without_steps_do_not_pass(game: Behaviours) -> None:
    with pytest.raises(CannotCheck, match="nothing was tested"):
        drive(replace(game, all=[game.all[0][:1]]), Game)


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("INVARIANT Small", "violates its own invariant Small"),
        ("ACTION_CONSTRAINT Frozen", "no behaviour has a step"),
        ("ACTION_CONSTRAINT Undefined", "cannot simulate Game: (?!.*successor)"),
    ],
)
def test_a_broken_spec_is_an_error(tmp_path: Path, config: str, message: str) -> None:
    with pytest.raises(CannotCheck, match=message):
        simulated(tmp_path, GAME, config)


@pytest.mark.deep
def test_behaviours_stay_within_a_constraint(tmp_path: Path) -> None:
    assert max(steps[-1].state["total"] for steps in simulated(tmp_path, GAME, "CONSTRAINT Small").all) == 3


def test_unnamed_and_nested_actions_are_labelled(idioms: Behaviours) -> None:
    assert {str(step) for steps in idioms.all for step in steps[1:]} == {"Next(1, 2)", "Set(3)", "Set(4)"}
    assert list(map(len, idioms.all)) == [9] * 40


def test_values_are_plain_python(idioms: Behaviours) -> None:
    assert idioms.all[0][0].state["fixed"] == ('a "b\\', set_of([{"to": {-1}}]), {"n1": True}, {"x y": 1})


def test_itf_py_reads_every_kind_of_value(idioms: Behaviours, tmp_path: Path) -> None:
    trace = trace_from_json(json.loads(write_itf(idioms, tmp_path, has_plain_picks=True)[0].read_text()))
    text, [record], *functions = trace.states[0].values["fixed"]
    assert (text, record.to, functions) == ('a "b\\', {-1}, [{"n1": True}, {"x y": 1}])
    calls = [(state.values[ACTION], *state.values[PICKS].values()) for state in trace.states[1:]]
    assert calls == [(step.action, *step.arguments) for step in idioms.all[0][1:]]


def test_itf_has_the_picks_in_the_form_of_quint(game: Behaviours, tmp_path: Path) -> None:
    states = [state for file in write_itf(game, tmp_path) for state in json.loads(file.read_text())["states"]]
    calls = [(state[ACTION], state[PICKS]) for state in states]
    assert calls[0] == ("init", {"n": {"tag": "None", "value": {"#tup": []}}})
    assert ("Add", {"n": {"tag": "Some", "value": {"#bigint": "2"}}}) in calls


def test_the_command_replaces_only_the_earlier_files_of_its_spec(tmp_path: Path) -> None:
    for name in ("Cache_7.itf.json", "Cache_kept.itf.json"):
        (tmp_path / name).touch()
    options = ["--itf", str(tmp_path), "--behaviours", "1", "--steps", "4", "--plain-picks", "--json"]
    result = CliRunner().invoke(app, ["model", str(EXAMPLE / "Cache.tla"), *options])
    [file] = json.loads(result.stdout)["files"]
    assert len(trace_from_json(json.loads(Path(file).read_text())).states) == 5
    assert {each.name for each in tmp_path.iterdir()} == {"Cache_0.itf.json", "Cache_kept.itf.json"}


@pytest.mark.parametrize("options", [["--itf", "out"], ["Lock.tla", "--seed", "2"]])
def test_the_command_rejects_options_that_would_have_no_effect(options: list[str]) -> None:
    result = CliRunner().invoke(app, ["model", *options])
    assert result.exit_code == 2 and "--itf" in result.output
