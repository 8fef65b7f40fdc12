"""Derives from the structure of a formula that it takes one of a spec's actions, without evaluating anything.

`e.term > 0 /\\ Vote(e.node)` implies `\\E n : Vote(n)` in every state, so TLC need not check that for each event. The
rules are those for conjunction, disjunction, \\E, LET, IF and the expansion of definitions. They are incomplete: a
formula of any other form implies nothing here.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from checker.tla.tla_formula import AND, OR, Exists, If, Junction, Let, one_line, outermost
from checker.tla.tla_source import Source, call

_UNBOUNDED_EXISTS: Final = re.compile(r"\s*\\E\s([\w\s,]+):")
_UNCHANGED: Final = re.compile(r"UNCHANGED (?:(\w+)|<<([\w ,]+)>>)")


@dataclass(frozen=True, slots=True)
class Goal:
    """A statement to derive from the syntax of a TLA+ formula: that a step takes one of some actions, or stutters.

    Attributes:
        operators: The names of the actions. The goal is met if one of them holds for some arguments.
        subscript: The name of the tuple of variables, if the goal is also met when that tuple is unchanged.
        replaced: The definitions that must not be expanded, because TLC's configuration gives them another meaning.
        false: The conditions of IF that are assumed not to hold.
    """

    source: Source
    operators: Collection[str]
    subscript: str | None = None
    replaced: Collection[str] = ()
    false: Collection[str] = ()

    def follows_from(self, formula: str, expanding: frozenset[str] = frozenset()) -> bool:
        """Return whether the structure of a TLA+ formula shows that it implies this goal. False means "not shown".

        `expanding` names the definitions that are already being expanded, which stops endless recursion.
        """
        match outermost(formula):
            case Junction(operator, parts):
                return (any if operator == AND else all)(self.follows_from(part, expanding) for part in parts)
            case Exists(_, body) | Let(_, body):
                return self.follows_from(body, expanding)
            case If(condition, then, str(otherwise)):
                branches = [otherwise] if one_line(condition) in self.false else [then, otherwise]
                return all(self.follows_from(branch, expanding) for branch in branches)
            case If():
                return False
        if unchanged := _UNCHANGED.fullmatch(one_line(formula)):
            return self.subscript in re.findall(r"\w+", unchanged[1] or unchanged[2])
        name, _ = _application(formula)
        if name in self.replaced or name in expanding:
            return False
        if name in self.operators:
            return True
        definition = self.source.definitions.get(name)
        return definition is not None and self.follows_from(definition.body, expanding | {name})


def free_actions(formula: str, *, within_bounds: bool = False, bound: frozenset[str] = frozenset()) -> set[str]:
    """Return the operators that are disjuncts of a formula for all of their arguments, like `\\E a, b : Send(a, b)`.

    A quantifier over a set counts only if `within_bounds` is true. `bound` has the names that are already quantified.
    """
    if unbounded := _UNBOUNDED_EXISTS.match(formula):
        rest = re.sub(r"\S", " ", unbounded[0]) + formula[unbounded.end() :]
        return free_actions(rest, within_bounds=within_bounds, bound=bound.union(re.findall(r"\w+", unbounded[1])))
    match outermost(formula):
        case Junction(operator, parts) if operator == OR or len(parts) == 1:
            return {name for part in parts for name in free_actions(part, within_bounds=within_bounds, bound=bound)}
        case Exists(bounds, body) if within_bounds:
            return free_actions(body, within_bounds=True, bound=bound.union(dict(bounds)))
    name, arguments = _application(formula)
    are_free = len(bound.intersection(arguments)) == len(arguments)
    return {name} if name.isidentifier() and are_free else set()


def _application(formula: str) -> tuple[str, list[str]]:
    return call(formula) or (formula.strip(), [])
