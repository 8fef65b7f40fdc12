"""An action is derived from a formula only if every way to satisfy the formula takes that action."""

import pytest

from checker.tla.implication import Goal, free_actions
from checker.tla.tla_source import Source

GOAL = Goal(Source({}, (), (), {}, {}), {"Send"}, "vars")


@pytest.mark.parametrize(
    ("formula", "follows"),
    [
        (r"x > 0 /\ Send(x)", True),
        (r"Send(1) \/ (x = 0 /\ UNCHANGED <<other, vars>>)", True),
        (r"\E y \in S : LET z == y IN IF z THEN Send(z) ELSE UNCHANGED vars", True),
        (r"Send(1) \/ x' = 0", False),
        (r"Send(1) /\ x > 0 => Send(2)", False),
        (r"Send(1) /\ x <=> y", False),
        (r"\A y \in S : x /\ Send(y)", False),
        (r"~Send(1)", False),
        (r"ENABLED Send(1)", False),
        (r"Send(1) = Send(2)", False),
        (r"IF Send(1) THEN TRUE ELSE Send(2)", False),
        (r"IF x THEN TRUE ELSE y /\ Send(2)", False),
        (r"UNCHANGED <<vars[1]>>", False),
        (r"UNCHANGED other", False),
    ],
)
def test_an_action_follows_only_if_every_alternative_takes_it(formula: str, follows: bool) -> None:
    assert GOAL.follows_from(formula) == follows


@pytest.mark.parametrize(
    ("formula", "actions"),
    [
        (r"Tick \/ \E a, b : Send(a, b) \/ Drop(b)", {"Tick", "Send", "Drop"}),
        (r"\E a : Send(a, a) \/ Drop(1) \/ Take(a + 1)", set()),
        (r"\E a : a > 0 /\ Drop(a)", set()),
        (r"\E a \in Node : Drop(a)", set()),
    ],
)
def test_an_action_is_free_only_if_nothing_restricts_its_arguments(formula: str, actions: set[str]) -> None:
    assert free_actions(formula) == actions
