r"""Derives the *side condition* under which a formula implies `[Next]_vars`, without evaluating anything.

If Next has the disjunct `\E n \in Node : up[n] /\ Vote(n, term)`, then a step of `Vote(e.node, e.term)` is a step of
Next provided that `e.node \in Node /\ up[e.node] /\ e.term = term`. TLC can check that much faster than Next, for which
it would try all arguments of all actions.

The rules are those for conjunction, disjunction, \E, IF, LET and the expansion of definitions. They are sound but
incomplete: a formula of any other form implies nothing here, and a step whose condition is false may still happen to
be a step of another action.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from checker.tla import expression as ex
from checker.tla.actions import Disjunct
from checker.tla.expression import TRUE, Bound, Expression, Kind, canonical
from checker.tla.tla_source import Source

_PRIMING: Final = (ex.PRIME, ex.UNCHANGED, ex.OR_UNCHANGED, "$AngleAct", "\\cdot")
_Facts = tuple[Expression, ...]
"""Formulas that are known to hold, and that a condition therefore need not repeat."""


@dataclass(frozen=True, slots=True)
class Goal:
    """A statement to derive from a TLA+ formula: that a step takes one of some actions, or stutters.

    Attributes:
        source: The spec, without the definitions to which TLC's configuration gives another meaning.
        calls: The calls that meet the goal within their contexts, from `actions.calls`.
        operators: The names of actions that meet the goal with any arguments.
        subscript: The tuple of variables, if the goal is also met when that tuple is unchanged.
        false: The conditions of IF that are assumed not to hold.
    """

    source: Source
    calls: Sequence[Disjunct] = ()
    operators: Collection[str] = ()
    subscript: Expression | None = None
    false: Collection[Expression] = ()

    def follows_from(self, formula: Expression) -> bool:
        """Return whether a formula implies this goal without any condition. False means "not shown"."""
        return self.condition(formula) == TRUE

    def condition(self, formula: Expression, facts: _Facts = ()) -> Expression | None:
        """Return a condition under which a step of `formula` meets this goal, or None if none can be derived.

        The condition may have primes, and may have no value for other steps. It repeats a part of the formula only to
        find out which of several alternatives with different conditions the step has taken.
        """
        match formula.operator, formula.operands:
            case ex.AND, parts:
                found = [each for part in parts if (each := self.condition(part, (*facts, *parts)))]
                return ex.any_of(found) if found else self._stuttering(parts)
            case ex.OR, parts:
                return self._of_disjunction(parts, facts)
            case ex.EXISTS, (body,):
                members = (ex.built_in("\\in", each.element, each.members) for each in formula.bounds if each.members)
                inner = self.condition(body, (*facts, *members))
                if inner is None or inner.free_names.isdisjoint(formula.binds):
                    return inner
                return ex.built_in(ex.EXISTS, ex.all_of([body, inner]), bounds=formula.bounds)
            case ex.IF, (test, then, otherwise):
                second = self.condition(otherwise, facts)
                first = second if canonical(test) in map(canonical, self.false) else self.condition(then, facts)
                if first is None or second is None:
                    return None
                return first if canonical(first) == canonical(second) else ex.built_in(ex.IF, test, first, second)
            case ex.UNCHANGED, _:
                return self._stuttering([formula])
        return self._of_call(formula, facts)

    def _of_disjunction(self, parts: Sequence[Expression], facts: _Facts) -> Expression | None:
        found = [each for part in parts if (each := self.condition(part, facts))]
        if len(found) < len(parts):
            return None
        if len(set(map(canonical, found))) == 1:
            return found[0]
        return ex.any_of(map(ex.all_of, zip(parts, found, strict=True)))

    def _of_call(self, call: Expression, facts: _Facts) -> Expression | None:
        if call.operator in self.operators:
            return TRUE
        matches = (self._match(call, each, facts) for each in self.calls if each.name == call.operator)
        if found := list(filter(None, matches)):
            return ex.any_of(found)
        if self.subscript and not call.is_action:
            return None
        body = self.source.expanded(call)
        return body and self.condition(body, facts)

    def _stuttering(self, conjuncts: Iterable[Expression]) -> Expression | None:
        kept = {part for each in conjuncts if each.operator == ex.UNCHANGED for part in self._parts(each.operands[0])}
        return TRUE if self.subscript and kept.issuperset(self._parts(self.subscript)) else None

    def _parts(self, state: Expression) -> Iterator[Hashable]:
        """Yield the components of nested tuples, such as the variables of `vars`."""
        if state.operator == ex.TUPLE:
            for each in state.operands:
                yield from self._parts(each)
        elif body := self.source.expanded(state):
            yield from self._parts(body)
        else:
            yield canonical(state)

    def _match(self, call: Expression, disjunct: Disjunct, facts: _Facts) -> Expression | None:
        """Return the condition under which a call is an instance of a disjunct that calls the same operator."""
        pairs = list(_differences(call, disjunct.formula))
        if any(given.operator == ex.LAMBDA for given, _ in pairs):
            return None
        values = {wanted.name: given for given, wanted in reversed(pairs) if wanted.kind == Kind.BOUND}
        for each in disjunct.context:
            if isinstance(each, Bound) and not values.keys() >= set(each.names):
                values = {name: value for name, value in values.items() if name not in each.names}
        guards = [each for each in disjunct.context if isinstance(each, Expression)]
        sets = [each.members for each in disjunct.context if isinstance(each, Bound) and each.members]
        if any(side.level for pair in pairs for side in pair) and self._primes_names(call, *guards, *sets):
            # An argument that depends on the state changes its value under a prime, and a bound name does not.
            own = [Bound((name,), ex.built_in("$SetEnumerate", value)) for name, value in values.items()]
            inner = _within(disjunct, {name: ex.bound_name(name) for name in values}, disjunct.formula, ())
            return ex.built_in(ex.EXISTS, inner, bounds=own) if inner and own else inner
        sides = ((given, ex.substituted(wanted, values)) for given, wanted in pairs)
        equations = (ex.built_in("=", left, right) for left, right in sides if canonical(left) != canonical(right))
        return _within(disjunct, values, ex.all_of(equations), facts)

    def _primes_names(self, *formulas: Expression) -> bool:
        """Return whether a parameter or a bound name may come under a prime in the formulas or their definitions."""
        return any(
            (each.operator in _PRIMING and each.free_names)
            or (each.kind == Kind.DEFINITION and self._is_unknown_action(each.name))
            for each in self.source.behind(*formulas)
        )

    def _is_unknown_action(self, name: str) -> bool:
        return name not in self.source.definitions and self.source.named(name).is_action


def _differences(given: Expression, wanted: Expression) -> Iterator[tuple[Expression, Expression]]:
    """Yield the pairs of operands in which two calls differ. Tuples and records of the same form are taken apart."""
    for left, right in zip(given.operands, wanted.operands, strict=True):
        if left.operator == right.operator == ex.TUPLE and len(left.operands) == len(right.operands):
            yield from _differences(left, right)
        elif left.operator == right.operator == ex.RECORD and _fields(left).keys() == _fields(right).keys():
            for name, pair in _fields(left).items():
                yield from _differences(pair, _fields(right)[name])
        elif right.free_names or canonical(left) != canonical(right):
            yield left, right


def _fields(record: Expression) -> dict[str, Expression]:
    return {pair.operands[0].name: pair for pair in record.operands}


def _within(disjunct: Disjunct, values: dict[str, Expression], inner: Expression, facts: _Facts) -> Expression | None:
    """Return `inner` in the context of a disjunct, in which a quantifier of a name in `values` becomes a membership.

    The result is None if TLC would have to find a value for an unbounded name.
    """
    known = set(map(canonical, facts))
    for each in reversed(disjunct.context):
        if isinstance(each, Expression):
            guard = each
        elif each.members is None:
            if each.names[0] in inner.free_names - values.keys():
                return None
            continue
        elif each.names[0] in values:
            guard = ex.built_in("\\in", each.element, each.members)
        else:
            bound = Bound(each.names, ex.substituted(each.members, values), each.is_tuple)
            inner = ex.built_in(ex.EXISTS, inner, bounds=[bound])
            continue
        if canonical(guard := ex.substituted(guard, values)) not in known:
            inner = ex.all_of([guard, *(inner.operands if inner.operator == ex.AND else [inner])])
    return inner
