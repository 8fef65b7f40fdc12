"""An action is derived from a formula only if every way to satisfy the formula takes that action."""

from functools import cache

import pytest

from checker.tests.access import parsed
from checker.tla.actions import calls, free_actions, named_actions
from checker.tla.expression import Expression
from checker.tla.implication import Goal
from checker.tla.tla_source import Source

pytestmark = pytest.mark.gate

SPEC = r"""EXTENDS Integers
CONSTANTS S, T(_), p, q
VARIABLES x, w, other
vars == <<x, w>>
Tick == x' = x + 1
Send(a) == x' = a   Drop(a) == x' = a   Take(a) == x' = a   Pick(a) == x' = a   Put(a) == x' = a   Skip(a) == x' = a
Move(a, b) == x' = a   Copy(a, b) == x' = a   Keep(a) == x' = a'
Group(n) == Take(n) \/ (w > n /\ Copy(n, w))
Next == \/ Tick \/ Take(0)
        \/ \E a : Drop(a) \/ Skip(a + 1)
        \/ \E a \in S : Send(a) \/ Group(a) \/ Keep(a) \/ \E b \in T(a) : Move(a, b) \/ Pick(b)
        \/ \E <<a, b>> \in S : Put([k |-> a, v |-> <<b, b>>]) /\ UNCHANGED w"""


@cache
def spec() -> tuple[Source, dict[str, Expression]]:
    return parsed(SPEC, [*dict(FOLLOWS), *dict(FREE), *dict(CONDITIONS)])


FOLLOWS = [
    (r"x > 0 /\ Send(x)", True),
    (r"Send(1) \/ (x = 0 /\ UNCHANGED <<other, vars>>)", True),
    (r"\E y \in S : LET z == y IN IF z THEN Send(z) ELSE UNCHANGED vars", True),
    (r"Send(1) \/ x' = 0", False),
    (r"Send(1) /\ x > 0 => Send(2)", False),
    (r"Send(1) /\ x <=> w", False),
    (r"\A y \in S : x /\ Send(y)", False),
    (r"~Send(1)", False),
    (r"ENABLED Send(1)", False),
    (r"Send(1) = Send(2)", False),
    (r"IF Send(1) THEN TRUE ELSE Send(2)", False),
    (r"IF x THEN TRUE ELSE w /\ Send(2)", False),
    (r"UNCHANGED <<vars[1]>>", False),
    (r"UNCHANGED other", False),
    (r"UNCHANGED x", False),
    (r"UNCHANGED x /\ UNCHANGED w", True),
    ("Send(1) /\\ /\\ x > 0\n           /\\ x < 9\n  => w", False),
    (r"LET RECURSIVE R(_) R(n) == Send(n) \/ R(n) IN R(1)", False),
]


@pytest.mark.deep
@pytest.mark.parametrize(("formula", "follows"), FOLLOWS)
def test_an_action_follows_only_if_every_alternative_takes_it(formula: str, follows: bool) -> None:
    source, trees = spec()
    assert Goal(source, operators={"Send"}, subscript=source.named("vars")).follows_from(trees[formula]) == follows


FREE = [
    (r"Tick \/ \E a, b : Move(a, b) \/ Drop(b)", {"Tick", "Move", "Drop"}),
    (r"\E a : Move(a, a) \/ Drop(1) \/ Take(a + 1)", set()),
    (r"\E a : a > 0 /\ Drop(a)", set()),
    (r"\E a \in S : Drop(a)", set()),
]


@pytest.mark.parametrize(("formula", "actions"), FREE)
def test_an_action_is_free_only_if_nothing_restricts_its_arguments(formula: str, actions: set[str]) -> None:
    assert free_actions(spec()[1][formula]) == actions


CONDITIONS = [
    (r"Tick \/ Drop(p) \/ UNCHANGED vars \/ Next", "TRUE"),
    ("Move(p, q)", r"(p \in S) /\ (q \in T(p))"),
    ("Copy(p, q)", r"(p \in S) /\ (w > p) /\ (q = w)"),
    ("Take(p)", r"(p = 0) \/ (p \in S)"),
    ("Pick(p)", r"\E a \in S : (p \in T(a))"),
    ("Put([v |-> <<q, 1>>, k |-> p])", r"(<<p, q>> \in S) /\ (UNCHANGED w) /\ (1 = q)"),
    (r"\E a \in S : Send(a)", "TRUE"),
    (r"\E a \in q : a > 0 /\ Send(p)", r"p \in S"),
    (r"\E a \in q : Pick(a)", r"\E a \in q : (Pick(a) /\ (\E a_1 \in S : (a \in T(a_1))))"),
    (r"Send(p) \/ Tick", r"(Send(p) /\ (p \in S)) \/ Tick"),
    ("LET Do(a) == Send(a + 1) IN IF q THEN Do(p) ELSE Tick", r"IF q THEN ((p + 1) \in S) ELSE TRUE"),
    ("Keep(w)", r"\E a \in {w} : ((a \in S) /\ Keep(a))"),
    ("Skip(p)", None),
    (r"Send(p) \/ x' = 0", None),
]


@pytest.mark.parametrize(("formula", "expected"), CONDITIONS)
def test_the_side_condition_is_what_next_demands_beyond_the_formula(formula: str, expected: str | None) -> None:
    source, trees = spec()
    goal = Goal(source, list(calls(source, source.named("Next"))), subscript=source.named("vars"))
    condition = goal.condition(trees[formula])
    assert (condition and source.printer.text(condition)) == expected


def test_the_actions_of_a_group_are_listed_with_their_quantifiers_and_guards() -> None:
    source, _ = spec()
    actions = {each.name: source.printer.text(each.closed) for each in named_actions(source, source.named("Next"))}
    assert "Group" not in actions and actions["Copy"] == r"\E a \in S : ((w > a) /\ Copy(a, w))"
