"""A trace module's configuration means what it means to plain TLC, and its log may be saved in any usual way."""

import gzip
from pathlib import Path
from typing import Final

import pytest

from checker.errors import CannotCheck
from checker.tests.trace_module.test_trace_module import COUNTS, READS, check, module_with, values
from checker.tla import tlc
from checker.tla.literals import literal
from checker.trace_module.log import read_log

COUNTER: Final = r"""---- MODULE Counter ----
EXTENDS Integers
VARIABLE x
Start == x = 0
Small == x < 100
Step == x' = x + 1
Nothing == CHOOSE v : v \notin Int
Init == Start /\ x \in Int
Safe == Small /\ x >= 0
Known == x # Nothing /\ x >= 0
Spec == Init /\ [][Step]_x
Fair == Init /\ [][Step]_x /\ WF_x(Step)
====
"""
RULES: Final = r"""
VARIABLE l
Anywhere == x > 0
Tiny == x < 7
Jump == x' = x + 2
TraceInit == l = 1 /\ x = 5
TraceNext == l <= Len(Log) /\ x' = Log[l].x /\ l' = l + 1
I == INSTANCE Counter
Refines == I!Init /\ [][I!Step]_x
Whole == I!Spec
IsFair == I!Fair
IsSafe == I!Safe
IsKnown == I!Known
Direct == I!Small
Joined == I!Safe /\ (l <= Len(Log) => ENABLED TraceNext)
====
"""
EXTENDS: Final = ", Counter\n"
INSTANTIATES: Final = "\nVARIABLE x\nINSTANCE Counter\n"
LOG: Final = values(6, 7, 8)


def write(folder: Path, head: str, config: str) -> Path:
    (folder / "Counter.tla").write_text(COUNTER)
    for name, modules, log in (("Trace", "Json", READS), ("Plain", "TLC", f"Log == {literal(LOG)}")):
        (folder / f"{name}.tla").write_text(f"---- MODULE {name} ----\nEXTENDS Sequences, {modules}{head}{log}{RULES}")
        (folder / f"{name}.cfg").write_text(f"INIT TraceInit NEXT TraceNext CONSTANT {config}")
    return folder / "Trace.tla"


@pytest.mark.parametrize(
    ("head", "config", "is_good"),
    [
        pytest.param(EXTENDS, "Small <- Tiny INVARIANT Joined", False, marks=pytest.mark.gate),
        *(
            pytest.param(*each, marks=pytest.mark.deep)
            for each in (
                (EXTENDS, "Start <- Anywhere PROPERTY Refines", True),
                (EXTENDS, "Small <- Tiny PROPERTY Refines", False),
                (EXTENDS, "Small <- Tiny INVARIANT IsSafe", False),
                (EXTENDS, "Small <- Tiny INVARIANT Direct", True),
                (EXTENDS, "Small <- [Counter]Tiny INVARIANT IsSafe", False),
                (EXTENDS, "I!Small <- Tiny INVARIANT IsSafe", True),
                (EXTENDS, "Nothing = Nothing INVARIANT IsKnown", True),
                (EXTENDS, "Init <- Anywhere PROPERTY Whole", True),
                (EXTENDS, "Init <- Anywhere Step <- Jump PROPERTY Whole", False),
                (INSTANTIATES, "Small <- Tiny INVARIANT Safe", True),
                (INSTANTIATES, "Init <- Anywhere PROPERTY Spec", False),
            )
        ),
    ],
)
def test_a_replacement_applies_where_plain_tlc_applies_it(
    tmp_path: Path, head: str, config: str, is_good: bool
) -> None:
    verdict = check(tmp_path, write(tmp_path, head, config), LOG)
    plain = tlc.locate().replay(tmp_path / "Plain.tla", (), 256, 300)
    assert plain.error is None and (plain.violated is None) == is_good
    assert verdict.status == ("accepted" if is_good else "refused"), (verdict.reasons, verdict.anomalies)
    assert verdict.events == len(LOG)
    assert is_good or verdict.anomalies[0].event.violated == config.split()[-1]  # type: ignore[union-attr]


@pytest.mark.deep
def test_a_formula_that_cannot_be_split_exactly_gives_no_verdict(tmp_path: Path) -> None:
    module = write(tmp_path, EXTENDS, "Init <- Anywhere PROPERTY IsFair")
    assert "must split IsFair inside an INSTANCE" in check(tmp_path, module, LOG, set_aside=["IsFair"]).reasons[0]


@pytest.mark.gate
@pytest.mark.parametrize(
    ("config", "reason"),
    [
        ("\nINVARIENT Small", "M.cfg:2: expected a keyword"),
        ("\nNEXT Next", "M.cfg:2: NEXT is also in line 1"),
        ("_POSSIBLE Small", "does not support _POSSIBLE"),
        ("ALIAS Gone", "M.cfg:1: names Gone"),
        ("PROPERTY Small", "Small is a state predicate"),
    ],
)
def test_no_part_of_a_configuration_is_dropped(tmp_path: Path, config: str, reason: str) -> None:
    module = module_with(tmp_path, COUNTS + "\nSmall == x < 1", config)
    assert reason in check(tmp_path, module, values(1, 2)).reasons[0]


@pytest.mark.deep
def test_a_log_of_which_every_event_is_skipped_is_not_accepted(tmp_path: Path) -> None:
    body = r"""Add == x' = x + 1
Spec == x = 0 /\ [][Add]_x
Init == x = 0 /\ i = 1
Next == i <= Len(Log) /\ i' = i + 1 /\ IF Log[i].event = "Add" THEN Add ELSE x' = x"""
    verdict = check(tmp_path, module_with(tmp_path, READS + body), [{"event": "add"}])
    assert "takes no step of the spec" in verdict.reasons[0]


@pytest.mark.parametrize("has_lines", [True, False])
@pytest.mark.parametrize(("name", "encoding"), [("a", "utf-8-sig"), ("a", "utf-16"), ("a.gz", "utf-8")])
def test_a_log_is_read_in_any_usual_form_unless_it_is_empty(
    tmp_path: Path, name: str, encoding: str, has_lines: bool
) -> None:
    def saved(text: str) -> Path:
        (tmp_path / name).write_bytes(gzip.compress(text.encode()) if ".gz" in name else text.encode(encoding))
        return tmp_path / name

    text = '{"x": "é"}\r\n' if has_lines else '[\r\n{"x": "é"}]'
    assert read_log(saved(text), has_lines=has_lines).records == [{"x": "é"}]
    with pytest.raises(CannotCheck, match="nothing to check"):
        read_log(saved("\r\n"), has_lines=has_lines)
