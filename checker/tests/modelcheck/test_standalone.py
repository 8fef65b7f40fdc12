"""`checker model` on files as users of TLC have them: PlusCal, newer keywords, whole folders."""

import html
import json
import re
import shlex
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.report.counterexample import Change, changes
from checker.tla.counterexample import CounterexampleStep

ALGORITHM = r"""---- MODULE Race ----
EXTENDS Integers, TLC
(* --algorithm Race { variables total = 0;
   process (p \in 1..2) variables seen = 0; { Load: seen := total; Store: total := seen + 1 } }
*)
\* BEGIN TRANSLATION
\* END TRANSLATION
Counted == (\A i \in 1..2 : pc[i] = "Done") => total = 2
====
"""
CLOCK = r"""---- MODULE Clock ----
EXTENDS Integers, TLC
CONSTANT N
ASSUME N > 0
VARIABLE hour
Spec == hour = 0 /\ [][hour' = (hour + 1) % 3]_hour /\ WF_hour(hour' = (hour + 1) % 3)
Asserting == hour = 0 /\ [][hour' = hour + 1 /\ Assert(hour < 1, "<too late>")]_hour
Settles == <>[](hour = 0)
Late == hour > 0
====
"""


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def models(*arguments: str) -> tuple[int, dict[str, Any]]:
    result = CliRunner().invoke(app, ["model", *arguments, "--workers", "1", "--json"])
    return result.exit_code, {each["model"]: each for each in json.loads(result.stdout)["models"]}


def page_of(model: Any) -> str:
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", Path(model["report"]).read_text())).split())


@pytest.mark.gate
def test_pluscal_is_translated_in_a_copy_and_its_counterexample_is_reported() -> None:
    Path("Race.tla").write_text(ALGORITHM)
    Path("Race.cfg").write_text("SPECIFICATION Spec INVARIANT Counted")
    code, found = models("Race.tla")
    assert code == 1 and found["Race"]["violated"] == "Counted"
    assert re.search(r"Race: Counted is violated .* Store Race.tla:\d+ pc\[2\] .Store. .Done.", page_of(found["Race"]))
    assert (
        Path("Race.tla").read_text() == ALGORITHM
        and "Load(self) ==" in Path("runs/models/translated/Race.tla").read_text()
    )
    assert sorted(path.name for path in Path().iterdir()) == ["Race.cfg", "Race.tla", "runs"]


@pytest.mark.gate
def test_a_translation_that_differs_from_its_algorithm_is_checked_as_written_with_a_note() -> None:
    stale = "VARIABLES pc, total\nSpec == pc = <<1, 2>> /\\ total = 2 /\\ [][UNCHANGED <<pc, total>>]_pc\n\\* END"
    Path("Race.tla").write_text(ALGORITHM.replace("\\* END", stale).replace('pc[i] = "Done"', "pc[i] = pc[i]"))
    Path("Race.cfg").write_text("SPECIFICATION Spec INVARIANT Counted")
    code, found = models("Race.tla")
    assert code == 0 and "use --translate" in found["Race"]["notes"][0]
    assert models("Race.tla", "--translate")[0] == 1


@pytest.mark.deep
def test_each_configuration_in_a_folder_is_checked_as_far_as_the_bundled_tlc_can() -> None:
    Path("Clock.tla").write_text(CLOCK)
    Path("Unused.tla").write_text("not even a module")
    for name, text in {
        "Clock": "Spec ALIAS Late CHECK_DEADLOCK FALSE CONSTANT N = 1",
        "ClockPost": "Spec POSTCONDITION Late CONSTANT N = 1",
        "ClockAssumes": "Spec CONSTANT N = 0",
        "ClockAsserts": "Asserting CONSTANT N = 1",
        "ClockLoops": "Spec PROPERTY Settles CONSTANT N = 1",
        "ClockBegins": "Spec INVARIANT Late CONSTANT N = 1",
    }.items():
        Path(f"{name}.cfg").write_text(f"SPECIFICATION {text}")
    code, found = models(".")
    assert code == 2 and [name for name, each in found.items() if each["error"]] == ["ClockPost"]
    assert "has POSTCONDITION, which this TLC does not know; run `checker tlc install`" in found["ClockPost"]["error"]
    assert found["Clock"]["problem"] is None and "ALIAS" in found["Clock"]["notes"][0]
    assert found["ClockAssumes"]["problem"].startswith("Assumption line 4")
    assert "<too late>" in found["ClockAsserts"]["problem"]
    assert re.search(r"forever, from state 1.* back to 1 .*Clock.tla:6 hour 2 0", page_of(found["ClockLoops"]))
    assert "Initial predicate hour 0" in page_of(found["ClockBegins"])


@pytest.mark.deep
@pytest.mark.parametrize(
    ("body", "config", "error"),
    [
        ("ASSUME TRUE\nInit == x \\in {}\nNext == x' = x", "INIT Init NEXT Next", "the model has no states"),
        ("\\* no ASSUME", "", "the model has no states"),
        ('Init == x \\in {1, 2, 3}\nNext == x\' = x /\\ TLCSet("exit", TRUE)', "INIT Init NEXT Next", "TLC stopped"),
    ],
)
def test_a_model_that_was_not_searched_does_not_pass(body: str, config: str, error: str) -> None:
    Path("M.tla").write_text(f"---- MODULE M ----\nEXTENDS TLC\n{'VARIABLE x' if config else ''}\n{body}\n====\n")
    Path("M.cfg").write_text(config)
    code, found = models("M.tla")
    assert code == 2 and found["M"]["error"].startswith(error), found


@pytest.mark.gate
def test_new_spec_translates_pluscal_and_makes_an_event_of_each_label() -> None:
    Path("Race.tla").write_text(ALGORITHM)
    made = json.loads(CliRunner().invoke(app, ["new-spec", "Race.tla", "--json"]).stdout)
    assert made["events"][:2] == ["Load", "Store"]
    assert CliRunner().invoke(app, shlex.split(made["next"])[1:]).exit_code == 0


def test_a_step_is_shown_by_the_parts_that_it_changed() -> None:
    before = CounterexampleStep("", "", {"same": "1", "f": "(a :> [n |-> 1, m |-> 2] @@ b :> <<>>)", "net": "{1, 2}"})
    after = CounterexampleStep("", "", {"same": "1", "f": "(b :> <<7>> @@ a :> [m |-> 2, n |-> 3])", "net": "{2, 3}"})
    assert list(changes(before, after)) == [
        Change("f[a].n", "1", "3"),
        Change("f[b]", "<<>>", "<<7>>"),
        Change("members of net", "1", "3"),
    ]
