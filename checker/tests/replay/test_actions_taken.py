"""The verdict counts the actions of the spec, and not the kinds of events."""

from pathlib import Path

import pytest

from checker.replay import actions_taken
from checker.report import as_text
from checker.verdict import Verdict
from checker.verify import Options, verify

pytestmark = pytest.mark.gate

SPEC = r"""---- MODULE C ----
EXTENDS Integers
VARIABLE x
Init == x = 0
Up == x' = x + 1
Down == x' = x - 1
Reset == x > 5 /\ x' = 0
Next == Up \/ Down \/ Reset
===="""


def verdict_of(folder: Path, action: str, more: str = "", spec: str = "") -> Verdict:
    """Return the verdict on a log with one step, after which the counter is 1."""
    (folder / "C.tla").write_text(SPEC)
    (folder / "log.ndjson").write_text('{"event": "Step", "up": true}\n{"event": "Look", "x": 1}\n')
    fields = "up = 'value'" if "e.up" in action else ""
    (folder / "m.toml").write_text(
        f"name = 'C'\nvary_fields = false\nbranching = true\nlog = {{}}\n{more}\n"
        f"spec = {{ module = 'C', observe = {{ x = 'x' }} {spec} }}\nevent.Look.fields = {{ x = 'value' }}\n"
        f"event.Step = {{ action = '''{action}''', fields = {{ {fields} }} }}\n"
    )
    return verify(folder / "log.ndjson", Options(folder / "m.toml"))


@pytest.mark.deep
@pytest.mark.parametrize(
    ("action", "spec"),
    [
        (r"Down \/ Up", ", check_next = false"),
        ("x' = x + 1", ""),
        ("IF e.up THEN Up ELSE Down", ", check_next = false"),
        ("CASE e.up -> Up [] OTHER -> Down", ""),
        ("Next", ""),
    ],
)
def test_only_the_action_of_the_accepted_behaviour_counts(tmp_path: Path, action: str, spec: str) -> None:
    text = as_text(verdict_of(tmp_path, action, spec=spec))
    assert 'The run took 1 of the 3 actions of "C"; never taken: Down, Reset.' in text


@pytest.mark.deep
def test_a_run_without_a_required_action_gets_no_verdict(tmp_path: Path) -> None:
    verdict = verdict_of(tmp_path, "Up", "required_actions = ['Up', 'Reset', 'Rest']")
    never, misspelt = verdict.reasons
    assert verdict.status == "unchecked" and "never took the required action C.Reset" in never
    assert "C.Rest is not among" in misspelt


@pytest.mark.deep
def test_an_action_that_later_events_may_take_is_not_known(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(actions_taken, "EVENTS_MAX", 2)
    verdict = verdict_of(tmp_path, r"Down \/ Up", spec=", check_next = false")
    assert verdict.scope.specs[0].actions == {"Up": True, "Down": None, "Reset": False}
    assert [verdict.requiring([name]).status for name in ("Up", "Down")] == ["accepted", "unchecked"]


@pytest.mark.deep
def test_a_run_is_no_behaviour_of_a_spec_whose_action_was_replaced(tmp_path: Path) -> None:
    verdict = verdict_of(tmp_path, "Down", spec=", constants = { Down = 'Up' }")
    assert verdict.status == "accepted" and "behaviour of" not in as_text(verdict)
