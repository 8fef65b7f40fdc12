"""Modules whose position passes the end of a wrong log, although plain TLC refutes that log."""

from pathlib import Path
from typing import Final

import pytest

from checker.tests.trace_module.test_trace_module import COUNTS, READS, check, module_with, statuses, values

pytestmark = pytest.mark.deep

STEP: Final = COUNTS.replace("Next", "Step") + "\n"
DIAMETER: Final = '\nPost == TLCGet("stats").diameter - 1 = Len(Log)'
JUMPS: Final = STEP + r"Next == Step \/ (i <= Len(Log) /\ ~(ENABLED Step) /\ i' = Len(Log) + 1 /\ x' = x)"
FETCHES: Final = (
    READS
    + r"""Init == x = 0 /\ i = 1
Next == \/ x = 0 /\ IF i <= Len(Log) THEN x' = Log[i].x /\ i' = i + 1 ELSE UNCHANGED <<x, i>>
        \/ x > 0 /\ x = i - 1 /\ x' = 0 /\ i' = i"""
)


@pytest.mark.parametrize(
    ("body", "config", "wrong"), [(FETCHES, "", (1, 9)), (JUMPS + DIAMETER, "POSTCONDITION Post", (9, 2))]
)
def test_a_late_step_or_a_jump_hides_no_event(tmp_path: Path, body: str, config: str, wrong: tuple[int, ...]) -> None:
    verdict = check(tmp_path, module_with(tmp_path, body, config), values(1, 2), values(*wrong))
    assert statuses(verdict) == ["accepted", "refused"]


def test_events_that_a_step_passes_over_are_a_limit(tmp_path: Path) -> None:
    assert "no step began at 2 events" in str(check(tmp_path, module_with(tmp_path, JUMPS), values(9, 2, 3)).limits)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("i = 1", "i = 2", "--position"),
        ('("any.ndjson")', r'(IF TRUE THEN "a" ELSE "b") \o ndJsonDeserialize("c")', "several files"),
    ],
)
def test_events_that_would_be_left_out_give_no_verdict(tmp_path: Path, old: str, new: str, reason: str) -> None:
    assert reason in check(tmp_path, module_with(tmp_path, COUNTS.replace(old, new)), values(9, 1)).reasons[0]


def test_an_action_does_not_count_for_a_step_that_neither_calls_it_nor_changes_anything(tmp_path: Path) -> None:
    body = (
        READS
        + r"""Reset == x' = 0  Look == UNCHANGED x  Spec == x = 0 /\ [][Reset \/ Look]_x
Init == x = 0 /\ i = 1  Next == i <= Len(Log) /\ Log[i].x = x /\ i' = i + 1 /\ Look"""
    )
    assert check(tmp_path, module_with(tmp_path, body), values(0)).scope.specs[0].actions == {
        "Reset": False,
        "Look": True,
    }
