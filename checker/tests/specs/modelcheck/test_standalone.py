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
Sane == hour < 3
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


@pytest.mark.deep
def test_a_translation_that_differs_from_its_algorithm_passes_only_if_a_fresh_one_does() -> None:
    stale = "VARIABLES pc, total\nSpec == pc = <<1, 2>> /\\ total = 2 /\\ [][UNCHANGED <<pc, total>>]_pc\n\\* END"
    Path("Race.tla").write_text(ALGORITHM.replace("\\* END", stale).replace('pc[i] = "Done"', "pc[i] = pc[i]"))
    Path("Race.cfg").write_text("SPECIFICATION Spec INVARIANT Counted")
    code, found = models("Race.tla")
    assert code == 1 and [each["violated"] for each in found.values()] == [None, "Counted"]
    assert "run the translator again" in found["Race.retranslated"]["notes"][0]


@pytest.mark.deep
def test_each_configuration_in_a_folder_is_checked_as_far_as_the_bundled_tlc_can() -> None:
    Path("Clock.tla").write_text(CLOCK)
    Path("Unused.tla").write_text("not even a module")
    for name, text in {
        "Clock": "Spec INVARIANT Sane ALIAS Late CHECK_DEADLOCK FALSE CONSTANT N = 1",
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


@pytest.mark.deep
@pytest.mark.parametrize(
    ("config", "code", "text"),
    [
        ("SPECIFICATION Spec;\nINVARIANT Late", 2, "Clock.cfg:2: TLC cannot read ';'"),
        ("SPECIFICATION Spec PROPERTY Early", 2, "Early is a state predicate"),
        ("SPECIFICATION Stuck INVARIANT Early", 2, "no action is enabled"),
        ("SPECIFICATION Spec", 2, "checks nothing"),
        ("SPECIFICATION Sure", 0, "checked: the assertions"),
        ("Late <- Sane SPECIFICATION Spec INVARIANT Late", 0, "Late <- Sane"),
    ],
)
def test_a_model_passes_only_for_what_tlc_has_checked(config: str, code: int, text: str) -> None:
    more = r"""Early == hour = 0
Stuck == hour \in {0} /\ [][hour > N /\ hour' = 1]_hour
Sure == hour = 0 /\ [][hour' = 1 /\ Assert(hour < 2, "")]_hour
===="""
    Path("Clock.tla").write_text(CLOCK.replace("====", more))
    Path("Clock.cfg").write_text(f"CHECK_DEADLOCK FALSE CONSTANT N = 1\n{config}", encoding="utf-16")
    result = CliRunner().invoke(app, ["model", "Clock.tla", "--workers", "1"])
    assert result.exit_code == code and text in " ".join(result.output.split()), result.output


LOCK = r"""---- MODULE Lock ----
EXTENDS Naturals
CONSTANT P
VARIABLES held, n
vars == <<held, n>>
Tick == n' = (n + 1) % 3 /\ UNCHANGED held
Take(p) == n = 2 /\ held' = {p} /\ UNCHANGED n
Next == Tick \/ \E p \in P : Take(p)
Spec == held = {} /\ n = 0 /\ [][Next]_vars /\ WF_vars(Tick)
Sane == held \subseteq P
Small == n < 2
Held == held
Moves == \A k \in {1} : n = k => <>(n = 0)
====
"""


def deep(*values: object) -> Any:
    return pytest.param(*values, marks=pytest.mark.deep)


@pytest.mark.parametrize(
    ("old", "new", "config", "code", "text"),
    [
        pytest.param("", "", "INVARIANT Sane CONSTRAINT Small", 2, "Take is never enabled", marks=pytest.mark.gate),
        deep("", "", "INVARIANT Sane CONSTRAINT Small \\* intended: Take", 0, "the CONSTRAINT Small hides"),
        deep("", "", "INVARIANT Sane", 0, "Small, Held, Moves (the configuration does not use it)"),
        deep("", "", "", 2, "checks only for deadlock"),
        deep("", "", "CHECK_DEADLOCK TRUE", 0, "checked: deadlock"),
        deep("", "", "INVARIANT Sane VIEW Held", 2, "the VIEW omits n"),
        deep("", "", "PROPERTY Moves", 2, "P is false in all of them"),
        deep("{1}", "{0, 1}", "PROPERTY Moves", 0, "checked: Moves"),
        deep("Tick \\/ \\E p \\in P : Take(p)", "Tick", "INVARIANT Sane", 2, "Take is defined, but"),
        deep("UNCHANGED n", "UNCHANGED vars", "INVARIANT Sane", 2, "both changes held and has it UNCHANGED"),
    ],
)
def test_a_model_that_leaves_a_part_of_its_spec_unchecked_must_say_so(
    old: str, new: str, config: str, code: int, text: str
) -> None:
    Path("Lock.tla").write_text(LOCK.replace(old, new))
    Path("Lock.cfg").write_text(f"SPECIFICATION Spec CONSTANT P = {{a}}\n{config}")
    result = CliRunner().invoke(app, ["model", "Lock.tla", "--workers", "1"])
    assert result.exit_code == code and text in " ".join(result.output.split()), result.output


def test_a_slip_in_an_embedded_configuration_is_reported_at_its_line_of_the_module() -> None:
    Path("Clock.tla").write_text(f"{CLOCK}---- CONFIG Clock ----\n\\* ====\nINVARIENT Late\n====\n")
    result = CliRunner().invoke(app, ["model", "Clock.tla"])
    assert result.exit_code == 2 and "Clock.tla:14: expected a keyword" in result.output, result.output


@pytest.mark.deep
@pytest.mark.parametrize(
    ("keyword", "code"),
    [("INVARIANT", 0), ("INVARIENT", 2)],
)
def test_new_spec_drops_no_invariant_of_a_configuration(keyword: str, code: int) -> None:
    Path("Clock.tla").write_text(CLOCK.replace("hour > 0", "hour < 3"))
    Path("Clock.cfg").write_text(f"SPECIFICATION Spec CONSTANT N = 1 CONSTRAINT Late\n{keyword} Late", "utf-16")
    result = CliRunner().invoke(app, ["new-spec", "Clock.tla"])
    assert result.exit_code == code, result.output
    if code:
        assert "Clock.cfg:2: names INVARIENT" in result.output
    else:
        assert 'invariants = ["Late"]' in Path("Clock-trace/manifest.toml").read_text()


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
