"""Lists the actions of a next-state relation, and the ways in which the relation calls its operators.

Such parts are copied into generated modules. `Replacements` says whether a copy means the same as the original.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from msgspec.structs import replace

from checker.tla import expression as ex
from checker.tla import tlc_config
from checker.tla.expression import Bound, Expression, Kind
from checker.tla.libraries import without_comments
from checker.tla.tla_source import Source

Context = tuple[Bound | Expression, ...]
"""The existential quantifiers and the guards around a part of a next-state relation, outermost first."""


@dataclass(frozen=True, slots=True)
class Disjunct:
    """A part of a next-state relation: if `formula` holds within its `context`, then so does the relation.

    `name` is the operator that the formula applies, or else the text of the formula.
    """

    name: str
    context: Context
    formula: Expression

    @property
    def closed(self) -> Expression:
        """The formula inside its quantifiers and behind its guards, so that it has no free names."""
        formula = self.formula
        for each in reversed(self.context):
            formula = (
                ex.built_in(ex.EXISTS, formula, bounds=[each])
                if isinstance(each, Bound)
                else ex.all_of([formula, each] if each.is_action else [each, formula])
            )
        return formula


def named_actions(source: Source, relation: Expression) -> list[Disjunct]:
    r"""Return the actions of a next-state relation, in the order of the text.

    The relation is split at `\/`, inside `\E` and LET, and behind guards. What the whole relation conjoins to a choice
    among named actions, such as the update of a history variable, becomes part of their context. A definition is split
    too if it is only a group, which means that it has several alternatives, and at least one of them is a named action.
    For example,

        Next == Tick \/ \E n \in Node : up[n] /\ Serve(n)        Serve(n) == Read(n) \/ Write(n)

    has the actions Tick, Read and Write. `source.printer.text(action.closed)` is TLA+ that holds for the steps of one
    action, here `\E n \in Node : (up[n] /\ Read(n))`. A name occurs once for each place that calls the action.
    Alternatives that do not mention the next state, such as FALSE, are left out. Pass `source.without(...)` to keep
    definitions whole.
    """
    return list(_actions(source, relation, (), is_whole=True))


def calls(source: Source, relation: Expression) -> Iterator[Disjunct]:
    r"""Return each call of a definition that implies a next-state relation, including the calls of groups of actions.

    Calls are reached through `\/`, `\E`, IF, LET and definitions, and beside guards and UNCHANGED.
    """
    return _calls(source, ex.substituted(relation, {}), ())  # with bound names that no other formula has


def free_actions(formula: Expression, *, within_bounds: bool = False, bound: frozenset[str] = frozenset()) -> set[str]:
    r"""Return the operators that are disjuncts of a formula for all of their arguments, like `\E a, b : Send(a, b)`.

    A quantifier over a set counts only if `within_bounds` is true. `bound` has the names that are already quantified.
    """
    operator, parts = formula.operator, formula.operands
    is_free = operator == ex.EXISTS and (within_bounds or not formula.is_bounded_exists)
    if is_free or operator == ex.OR or (operator == ex.AND and len(parts) == 1):
        bound = bound.union(formula.binds)
        return {name for part in parts for name in free_actions(part, within_bounds=within_bounds, bound=bound)}
    free = bound.intersection(each.name for each in parts if each.kind == Kind.BOUND)
    return {operator} if formula.kind == Kind.DEFINITION and len(free) == len(parts) else set()


def expanded_to(source: Source, formula: Expression, operators: frozenset[str]) -> Expression:
    """Return a formula with the definitions expanded that lead to one of these operators."""
    if formula.operator in (ex.AND, ex.OR, ex.IF, ex.EXISTS, "=>", "$Case", "$Pair"):
        return replace(formula, operands=tuple(expanded_to(source, each, operators) for each in formula.operands))
    if formula.operator in operators or not (formula.kind == Kind.DEFINITION or formula.operator == ex.LET):
        return formula
    is_relevant = any(each.operator in operators for each in source.behind(formula))
    body = source.expanded(formula) if is_relevant else None
    return expanded_to(source, body, operators) if body else formula


def calling(formula: Expression, action: str) -> Expression | None:
    """Return a result of `expanded_to` without the alternatives that do not call an action, or else None."""
    match formula.operator, formula.operands:
        case ex.OR, parts:
            found = [each for part in parts if (each := calling(part, action))]
        case ex.AND | ex.EXISTS, parts:
            narrowed = ((at, each) for at, part in enumerate(parts) if (each := calling(part, action)))
            found = [replace(formula, operands=(*parts[:at], each, *parts[at + 1 :])) for at, each in narrowed]
        case ex.IF | "=>", (test, *branches):
            then, otherwise, *_ = (*(calling(each, action) for each in branches), None)
            found = [ex.built_in(ex.IF, test, then or ex.FALSE, otherwise or ex.FALSE)] if then or otherwise else []
        case "$Case", arms if action in formula.names(Kind.DEFINITION):
            pairs = (
                replace(arm, operands=(arm.operands[0], calling(arm.operands[1], action) or ex.FALSE)) for arm in arms
            )
            found = [replace(formula, operands=tuple(pairs))]
        case name, _:
            found = [formula] if name == action else []
    return ex.any_of(found) if found else None


def _is_group(source: Source, formula: Expression) -> bool:
    """Return whether a formula is a choice among several actions, all of which have names."""
    inner = list(_actions(source, formula, ()))
    return len(inner) > 1 and all(each.formula.kind == Kind.DEFINITION for each in inner)


def _actions(source: Source, formula: Expression, context: Context, *, is_whole: bool = False) -> Iterator[Disjunct]:
    match formula.operator, formula.operands:
        case ex.OR, parts:
            for part in parts:
                yield from _actions(source, part, context)
        case ex.AND, (*guards, last) if not any(each.is_action for each in guards):
            yield from _actions(source, last, (*context, *guards), is_whole=is_whole)
        case ex.AND, parts if is_whole and len(groups := [each for each in parts if _is_group(source, each)]) == 1:
            yield from _actions(source, groups[0], (*context, *(each for each in parts if each is not groups[0])))
        case ex.EXISTS, (body,):
            yield from _actions(source, body, (*context, *formula.bounds))
        case _ if formula.is_action:
            expanded = source.expanded(formula)
            is_joint = is_whole and expanded is not None and expanded.operator == ex.AND
            inner = list(_actions(source, expanded, context, is_whole=is_joint)) if expanded else []
            is_named = formula.kind == Kind.DEFINITION
            may_be_group = len(inner) > 1 or is_whole or not is_named
            if may_be_group and any(each.formula.kind == Kind.DEFINITION for each in inner):
                yield from inner
            else:
                yield Disjunct(formula.name if is_named else source.text(formula), context, formula)


def _calls(source: Source, formula: Expression, context: Context) -> Iterator[Disjunct]:
    match formula.operator, formula.operands:
        case ex.OR, parts:
            for part in parts:
                yield from _calls(source, part, context)
        case ex.EXISTS, (body,):
            yield from _calls(source, body, (*context, *formula.bounds))
        case ex.IF, (condition, then, otherwise):
            yield from _calls(source, then, (*context, condition))
            yield from _calls(source, otherwise, (*context, ex.built_in(ex.NOT, condition)))
        case ex.AND, parts:
            actions = [each for each in parts if each.is_action and each.operator != ex.UNCHANGED]
            if len(actions) == 1:
                yield from _calls(source, actions[0], (*context, *(each for each in parts if each is not actions[0])))
        case _:
            if formula.kind == Kind.DEFINITION:
                yield Disjunct(formula.name, context, formula)
            if expanded := source.expanded(formula):
                yield from _calls(source, expanded, context)


@dataclass(frozen=True)
class Replacements:
    """The definitions that a TLC configuration replaces in the module `root`, as far as they prevent copying.

    With `Start <- Other`, TLC also replaces `Start` in the body of `I!Init`. In a copy of that body, the name is
    `I!Start`, which TLC does not replace. With an unnamed INSTANCE, it is the other way round.
    """

    source: Source
    root: str
    config: str

    def misapplied_in(self, formula: Expression) -> str | None:
        """Return a replaced name that a copy of a formula would give another meaning, or None if the copy is exact."""
        calls = (each for each in formula.walk() if each.kind == Kind.DEFINITION and self._is_misapplied(each))
        return next((ex.spelling(each.name) for each in calls), None)

    def _is_misapplied(self, call: Expression) -> bool:
        definitions, word = self.source.definitions, ex.spelling(call.name)
        if not self._names & {call.name, word} or call.name not in definitions or call.span is None:
            return False
        module = definitions[call.name].module
        if call.name == word:
            return module not in self._extended and call.span.module not in self._extended
        written = self.source.quoted(call.span) if call.span.module in self._extended else ""
        if re.split(r"\W", written)[0] == re.split(r"\W", call.name)[0]:  # the author wrote the instance's name
            return False
        return call.name in self._names or (word in definitions and definitions[word].module == module)

    @cached_property
    def _names(self) -> set[str]:
        """TLC applies `Name <- [Module]Other` under every name of the definition, so such entries are left out."""
        return {each.name for each in tlc_config.constants(self.config) if not each.module}

    @cached_property
    def _extended(self) -> set[str]:
        """The root, and the modules that it extends at any depth. SANY's tree does not tell them from instances."""
        found, waiting = set[str](), {self.root}
        while waiting:
            found.add(name := waiting.pop())
            listed = re.findall(r"\bEXTENDS\s+(\w+(?:\s*,\s*\w+)*)", without_comments(self.source.texts[name]))
            waiting |= (self.source.texts.keys() & re.findall(r"\w+", " ".join(listed))) - found
        return found
