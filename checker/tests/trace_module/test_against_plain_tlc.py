"""On generated trace modules, the checker accepts a log exactly if plain TLC consumes it and refutes no rule.

The system adds the number of each event to `x`. Plain TLC gets the same module, with a configuration that has only the
rule of the system. The checker gets that rule joined with a test of progress.
"""

import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from checker.tests.trace_module.test_trace_module import READS, check, module_with
from checker.tla import tlc
from checker.tla.literals import literal

pytestmark = pytest.mark.deep

POSITIONS: Final = {"from 1": ("i", 1, "i + 1"), "from 0": ("i + 1", 0, "i + 1"), "level": ('TLCGet("level")', 0, "i")}
"""The number of the next event, the initial value of `i`, and its value after an event."""
ACCESSES: Final = {
    "direct": "Add(Log[Here])",
    "operator": "Add(At(Log, Here))",
    "let": "LET k == Here  e == Log[k] IN Add(e)",
    "ahead": r"Add(At(Log, Here)) /\ (Here < Len(Log) => Log[Here + 1].d < 99)",
    "behind": r"Add(Log[Here]) /\ (Here > 1 => Log[Here - 1].d < 99)",
}
STEPS: Final = {
    "plain": "Event",
    "branch first": r"Branch \/ Event",
    "branch last": r"Event \/ Branch",
    "hidden": r"(Here <= Len(Log) /\ Drop) \/ Event",
    "after the end": r"Event \/ (Here > Len(Log) /\ Drop)",
    "exit": r"""(Branch \/ Event) /\ TLCSet("exit", Here >= Len(Log) /\ Exits)""",
}
PROGRESS: Final = {
    "enabled": ("INVARIANT", "Here <= Len(Log) => ENABLED Next"),
    "inverted": ("INVARIANT", "~(Len(Log) < Here)"),
    "liveness": ("PROPERTY", "<>[](Here = Len(Log) + 1)"),
    "postcondition": ("POSTCONDITION", 'TLCGet("stats").diameter - 1 = Len(Log)'),
}
RULES: Final = (
    "x >= 0",
    "Here = 3 => x > 0",
    "Len(Log) < 3",
    "Here < 4",
    r"ENABLED (x >= 0 /\ x' = x /\ i' = i + 1)",
    "Here <= Len(Log) => Log[Here].d > 0",
)
JOINS: Final = {
    "infix": r"({rule}) /\ ({progress})",
    "bullets": "\n  /\\ {progress}\n  /\\ {rule}",
    "let": r"LET a == {rule}  b == {progress} IN b /\ a",
    "operator": "Both({rule}, {progress})",
    "implication": r"Len(Log) > 0 => (({progress}) /\ ({rule}))",
}
EXTRAS: Final = ("", "CONSTRAINT Bounded", "VIEW Blind")


@dataclass(frozen=True)
class Case:
    numbers: tuple[int, ...]
    position: str = "from 1"
    read: str = "direct"
    step: str = "plain"
    progress: str = "enabled"
    rule: str = RULES[0]
    join: str = "infix"
    extra: str = ""

    def body(self, position: str) -> str:
        here, first, following = POSITIONS[position]
        return rf"""Here == {here}
At(s, n) == s[n]
Both(p, q) == p /\ q
Add(e) == e.d # 0 /\ x' = x + e.d
Event == Here <= Len(Log) /\ i' = {following} /\ {ACCESSES[self.read]}
Branch == Here <= Len(Log) /\ Log[Here].d = 2 /\ i' = {following} /\ x' = x - 2
Drop == x = 3 /\ x' = -1 /\ i' = i
Init == x = 0 /\ i = {first}
Next == {STEPS[self.step]}
Bounded == x >= 0
Blind == Here
"""

    def is_meaningful(self) -> bool:
        """A level counts hidden steps as events, and an inverted invariant stops plain TLC at the end."""
        if self.position == "level" and self.step in ("hidden", "after the end"):
            return False
        return (self.progress, self.step) != ("inverted", "after the end")


def plain_tlc_accepts(case: Case, folder: Path) -> bool:
    """The log is a literal and the level a variable here, so that the bundled TLC can be the reference too."""
    (folder / "Plain.tla").write_text(f"""---- MODULE Plain ----
EXTENDS Integers, Sequences, TLC
VARIABLES x, i
Log == {literal([{"d": each} for each in case.numbers])}
Exits == FALSE
{case.body(case.position.replace("level", "from 1"))}
Rule == x = x /\\ ({case.rule})
Reports == ({"Bounded" if "Bounded" in case.extra else "TRUE"} /\\ Here > Len(Log)) => PrintT("consumed")
====""")
    (folder / "Plain.cfg").write_text(
        f"INIT Init NEXT Next INVARIANT Rule Reports {case.extra.replace('VIEW Blind', '')}"
    )
    result = tlc.locate().replay(folder / "Plain.tla", (), 256, 300)
    assert result.error is None
    return result.violated is None and '"consumed"' in result.printed


def compare(case: Case) -> bool:
    """Assert that the checker agrees with plain TLC, and return whether the log is good."""
    keyword, progress = PROGRESS[case.progress]
    rule = {"INVARIANT": case.rule, "PROPERTY": f"[]({case.rule})"}.get(keyword)
    joined = JOINS[case.join].format(rule=rule, progress=progress) if rule else progress
    body = f"{READS}Exits == TRUE\n{case.body(case.position)}Rule == {case.rule}\nAll == {joined}"
    with tempfile.TemporaryDirectory() as scratch:
        module = module_with(Path(scratch), body, f"{keyword} All {'' if rule else 'INVARIANT Rule'} {case.extra}")
        verdict = check(Path(scratch), module, [{"d": each} for each in case.numbers])
        is_good = plain_tlc_accepts(case, Path(scratch))
    if case.join == "implication":  # progress and the rule cannot be separated, so a good log need not be accepted
        assert is_good or verdict.status != "accepted"
    else:
        assert verdict.status == ("accepted" if is_good else "refused"), (verdict.reasons, verdict.anomalies)
    return is_good


@pytest.mark.parametrize(
    ("case", "is_good"),
    [
        (Case((1, 2), position="level", read="ahead", progress="inverted", join="bullets"), True),
        (Case((1, 2), step="branch first", progress="liveness", extra="VIEW Blind"), False),
        (Case((1, 2), position="from 0", step="after the end", join="let"), False),
        (Case((1, 0), read="ahead", progress="postcondition"), False),
    ],
)
def test_the_checker_agrees_with_plain_tlc_in_chosen_styles(case: Case, is_good: bool) -> None:
    assert compare(case) == is_good


@settings(max_examples=100)
@given(
    st.builds(
        Case,
        st.lists(st.sampled_from([1, 2, 3, -4, 0]), min_size=1, max_size=3).map(tuple),
        *(st.sampled_from(list(each)) for each in (POSITIONS, ACCESSES, STEPS, PROGRESS, RULES, JOINS, EXTRAS)),
    ).filter(Case.is_meaningful)
)
def test_the_checker_agrees_with_plain_tlc_in_any_style(case: Case) -> None:
    compare(case)
