"""`checker explain` answers from the behaviour that the replay has found, and refusals show their values."""

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.replay.path import Moment, paths, state_changes
from checker.tests.access import event_of, refusals_of
from checker.tests.replay.test_search import FETCHES, checked, log, prepared
from checker.tests.trace_module.test_trace_module import COUNTS, check, module_with, values
from checker.tla import tla_value
from checker.tla.marks import Mark

REFUSED = "p Write 1 10, m Fetch 1 20, p Commit 1 30, p Write 2 40, p Commit 2 50, p Write 3 60"


def asked(folder: Path, text: str, *words: str, top: str = "", spec: str = "", order: str = "") -> Any:
    run, options = prepared(folder, log(text), top, spec, order)
    result = CliRunner().invoke(app, ["explain", str(run), "--manifest", str(options.manifest), "--json", *words])
    return json.loads(result.stdout) if result.exit_code == 0 else (result.exit_code, result.output)


def test_the_path_leaves_out_the_branches_from_which_the_search_has_returned() -> None:
    mark = Mark("path").print("1", "VALUE")[len("PrintT(") : -1]
    visits = ['1, 1, 0, {}, <<"a">>', '2, 2, 0, {}, <<"wrong">>', "2, 1, -2, {}, <<>>", '3, 1, 0, {2}, <<"b">>']
    visits += ["4, 1, 1, {2}, <<>>", r'5, 3, 0, {}, <<"\"c\"">>', '3, 1, 0, {3}, <<"later">>']
    first, second, third = paths(mark.replace("VALUE", f"<<{each}>>") for each in visits)[1]
    assert (first.texts, second.texts, third) == (["a"], ["b"], Moment(3, frozenset(), 1, ['"c"'], 5))
    assert (second.event_since(first), third.event_since(second)) == (2, 1)


def test_only_the_first_event_has_the_whole_state() -> None:
    states = [{"s": "{1}", "f": "<<1, 2>>"}, {"s": "{1, 2}", "f": "<<1, 2>>"}, {"s": "{1, 2}", "f": "<<1, 3>>"}]
    found = state_changes(
        states,
        lambda name, value: tla_value.show(value, None, max),  # type: ignore[arg-type]
        lambda name, old, new: tla_value.changes(name, old, new, None, max),  # type: ignore[arg-type]
    )
    assert list(found) == [({"s": "{1, 2}", "f": "<1, 2>"}, ["s: + {2}"]), ({"f": "<1, 3>"}, ["f[2]: 2 → 3"])]


@pytest.mark.gate
def test_an_event_has_its_changes_its_state_and_the_enabled_actions(tmp_path: Path) -> None:
    answer = asked(tmp_path, REFUSED, "--at", "relay.ndjson:2")
    assert (answer["changes"], answer["state"]["commit"], answer["is_refused"]) == (["len[m]: 0 → 1"], "0", False)
    assert answer["enabled"] == ["Write", "Fetch(n) for n = m; n = n"]


@pytest.mark.deep
def test_by_default_the_questions_are_about_the_refused_event(tmp_path: Path) -> None:
    answer = asked(tmp_path, REFUSED, "--eval", 'len["p"] + e.k', "--when", "commit", "--when", 'len["n"]')
    assert (answer["position"], answer["is_refused"], answer["values"]) == (5, True, {'len["p"] + e.k': "4"})
    assert answer["last_changes"]["commit"]["event"].startswith("relay.ndjson:3 Commit")
    assert answer["last_changes"]['len["n"]'] == {"event": "", "value": "0", "changes": []}


@pytest.mark.deep
def test_in_a_search_the_state_is_that_of_the_behaviour_which_fits_the_later_events(tmp_path: Path) -> None:
    for has, other in ("mn", "nm"):
        text = f"p Commit 1 9, p Write 1 10, {other} Has 0 50"
        answer = asked(tmp_path, text, "--at", "1", top=FETCHES, order="late = 3")
        assert (answer["earlier_changes"], answer["changes"]) == ([f"len[{has}]: 0 → 1"], ["commit: 0 → 1"])
        assert answer["guessed"] == 1 and "Commit" in answer["enabled"]


@pytest.mark.deep
def test_the_state_that_breaks_an_invariant_can_be_asked(tmp_path: Path) -> None:
    text, spec = "p Write 1 1, p Write 2 2, n Fetch 1 3, n Fetch 2 4, p Write 3 5", 'invariants = ["Near"]'
    for top in ("", "branching = true"):
        answer = asked(tmp_path, text, "--eval", "Near", top=top, spec=spec)
        assert (answer["position"], answer["is_refused"], answer["values"]) == (4, False, {"Near": "false"})
        assert answer["violates"] == "Near"
    assert "it ends at relay.ndjson:4" in asked(tmp_path, text, "--at", "5", top="branching = true", spec=spec)[1]


@pytest.mark.deep
def test_text_outside_ascii_is_the_same_in_a_log_a_manifest_and_a_question(tmp_path: Path) -> None:
    spec = """definitions = 'Mine == "é" \\in TraceNodes'"""
    answer = asked(tmp_path, "é Write 1 1", "--eval", "Mine", "--eval", 'e.node = "é"', "--eval", "e.node", spec=spec)
    assert list(answer["values"].values()) == ["true", "true", "é"]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--at", "relay.ndjson:9"], "the nearest are relay.ndjson:6, relay.ndjson:5"),
        (["--at", "6"], "the replay does not take this event"),
        (["--at", "2", "--eval", "nothing"], "Unknown operator"),
        (["--at", "2", "--when", '<<7>>[len["m"]]'], "must have a value in every state"),
    ],
)
def test_a_question_without_an_answer_is_an_error(tmp_path: Path, words: list[str], message: str) -> None:
    code, output = asked(tmp_path, REFUSED, *words)
    assert code == 2 and message in output


@pytest.mark.deep
def test_a_trace_module_can_be_asked() -> None:
    folder = Path(__file__).parents[3] / "examples/trace-module"
    words = ["explain", "--json", "--trace-module", str(folder / "Trace.tla")]
    refused = json.loads(CliRunner().invoke(app, [*words, str(folder / "bad.ndjson")]).stdout)
    last = json.loads(CliRunner().invoke(app, [*words, str(folder / "good.ndjson")]).stdout)
    assert (refused["is_refused"], last["is_refused"]) == (True, False)
    assert refused["enabled"] != ["none"] and last["changes"]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("config", "at", "expected"),
    [
        ("", [], (3, "", "3")),
        ("INVARIANT Small", [], (2, "Small", "2")),
        ("PROPERTY Low", [], (2, "Low", "2")),
        ("PROPERTY Low", ["--at", "1"], (1, "", "1")),
        ("", ["--at", "4"], None),
        ("INVARIANT Small", ["--at", "3"], None),
    ],
)
def test_the_answer_about_a_trace_module_agrees_with_its_verdict(
    tmp_path: Path, config: str, at: list[str], expected: tuple[int, str, str] | None
) -> None:
    module = module_with(tmp_path, COUNTS + "\nSmall == x < 2  Low == [][x' < 2]_x", config)
    (file := tmp_path / "log.ndjson").write_text("".join(json.dumps(each) + "\n" for each in values(1, 2, 3)))
    result = CliRunner().invoke(
        app, ["explain", "--json", "--trace-module", str(module), str(file), "--eval", "x", *at]
    )
    answer = json.loads(result.stdout) if result.exit_code == 0 else None
    assert (answer and (answer["position"], answer["violates"], answer["values"]["x"])) == expected, result.output


@pytest.mark.deep
@pytest.mark.parametrize(
    ("body", "config"),
    [
        (COUNTS + "\nLow == [][\\A n \\in {2, 9} : x' < n]_x", "PROPERTY Low"),
        (COUNTS + " /\\ \\A n \\in {2, 9} : x' < n", ""),
    ],
)
def test_a_false_formula_about_the_next_state_has_its_witness(tmp_path: Path, body: str, config: str) -> None:
    [event] = check(tmp_path, module_with(tmp_path, body, config), values(1, 2, 3)).refused_events
    assert [each.split()[-1] for each in event.conjuncts[-1].differences][::2] == ["2", "2"]
    assert event.conjuncts[-1].differences[0] == "for n = 2"


@pytest.mark.deep
@pytest.mark.parametrize("top", ["", "branching = true"])
def test_a_violated_invariant_has_its_witness_and_the_report_has_the_earlier_states(tmp_path: Path, top: str) -> None:
    spec = """definitions = 'Close == \\A n \\in DOMAIN len : len["p"] > 1 => len[n] > 0'\ninvariants = ["Close"]"""
    [refusal] = refusals_of(checked(tmp_path, "p Write 1 1, m Fetch 1 2, p Write 2 3", top, spec))
    event = event_of(refusal)
    assert [line.strip() for line in event.conjuncts[0].differences] == [
        *("for n = n", 'len["p"] > 1 is true  (copy.toml)', "left:  2", "right: 1"),
        *("len[n] > 0 is FALSE  (copy.toml)", "left:  0", "right: 0"),
    ]
    assert [each.changes for each in event.context] == [["len[p]: 0 → 1"], ["len[m]: 0 → 1"], ["len[p]: 1 → 2"]]
    assert (event.context[1].action, json.loads(event.context[1].raw)["node"], event.causes) == ("Copy.tla:6", "m", [])
