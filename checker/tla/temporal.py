"""Splits a temporal formula into its conjuncts, as TLC does with a SPECIFICATION or a PROPERTY.

A finite trace can refute a state predicate, `[]P` and `[][A]_v` ("Specifying Systems", 14.3). Universal quantifiers
are moved into these forms. A conjunct that is none of them, nor plainly fairness or liveness, is unrecognised: nothing
may be claimed about it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from checker.tla import expression as ex
from checker.tla.expression import Bound, Expression, Level
from checker.tla.tla_source import Source

Kind = Literal["initial", "invariant", "action", "fairness", "liveness", "unrecognised"]


@dataclass(frozen=True, slots=True)
class Part:
    """A conjunct of a temporal formula, classified by kind, such as an invariant or a fairness condition.

    `is_rewritten` is true if the formula was derived by substituting arguments or moving a quantifier, so that TLC
    would not find this form in the original.
    """

    kind: Kind
    formula: Expression
    is_rewritten: bool = False

    @property
    def is_safety(self) -> bool:
        """Whether the conjunct is an initial predicate, `[]P` or `[][A]_v`, which TLC can check step by step."""
        return self.kind in ("initial", "invariant", "action")

    def text(self, source: Source) -> str:
        """Return the conjunct for people."""
        return source.printer.text(self.formula) if self.is_rewritten else source.text(self.formula)


@dataclass(frozen=True, slots=True)
class Specification:
    r"""A TLA+ specification of the form `Init /\ [][Next]_vars /\ ...`, split into its parts.

    Attributes:
        init: The conjuncts of the initial predicate.
        next: The next-state relation, or None if none was found.
        other: All remaining conjuncts, except fairness conditions.
        subscript: The expression `vars`, or None for all variables. A step that leaves it unchanged need not satisfy
            `next`.
    """

    init: Sequence[Expression]
    next: Expression | None
    other: Sequence[Part]
    subscript: Expression | None = None


def parts(source: Source, formula: Expression) -> list[Part]:
    """Split a temporal formula into classified conjuncts, expanding temporal definitions, also those of instances."""
    return list(_parts(source, formula))


def is_safety(source: Source, name: str) -> bool:
    """Return whether TLC can check a named property step by step as it is, without its algorithm for liveness."""
    return all(part.is_safety and not part.is_rewritten for part in parts(source, source.named(name)))


def split(source: Source, formula: Expression) -> Specification | None:
    r"""Split a formula of the form `Init /\ [][Next]_v /\ ...` into its parts, or return None if it has another form.

    If several conjuncts have the form `[][A]_v`, the next-state relation is the action called Next, or else the first.
    """
    found = parts(source, formula)
    initial = [part.formula for part in found if part.kind == "initial"]
    boxes = {part: part.formula.operands[0].operands for part in found if part.kind == "action"}
    if not initial or not boxes:
        return None
    step = min(boxes, key=lambda part: (boxes[part][0].operator != "Next", part.is_rewritten))
    other = [part for part in found if part != step and part.kind not in ("initial", "fairness")]
    return Specification(initial, boxes[step][0], other, boxes[step][1])


def specification(source: Source, formula: Expression) -> Specification:
    r"""Return the initial predicate, the next-state relation and the other conjuncts of a spec's main formula.

    If the formula is not of the form `Init /\ [][Next]_v`, the result uses the definitions called Init and Next, as far
    as they exist.
    """
    if found := split(source, formula):
        return found
    plain = {name: source.named(name) for name, each in source.definitions.items() if not each.parameters}
    other = [Part("unrecognised", formula)] if formula.operator in source.levels else []
    return Specification([plain["Init"]] if "Init" in plain else [], plain.get("Next"), other)


def _parts(source: Source, formula: Expression) -> Iterator[Part]:
    if formula.kind == ex.Kind.DEFINITION and formula.name not in source.levels:
        yield Part("unrecognised", formula)
    elif formula.level <= Level.STATE:
        yield Part("initial", formula)
    elif formula.level == Level.TEMPORAL and (body := source.expanded(formula)):
        for part in _parts(source, body):
            yield replace(part, is_rewritten=part.is_rewritten or bool(formula.operands))
    elif formula.operator == ex.AND:
        for conjunct in formula.operands:
            yield from _parts(source, conjunct)
    elif formula.operator == ex.FOR_ALL:
        yield from (_for_all(source, formula.bounds, part) for part in _parts(source, formula.operands[0]))
    else:
        yield Part(_kind(source, formula), formula)


def _for_all(source: Source, bounds: Sequence[Bound], part: Part) -> Part:
    """Return a conjunct universally quantified over `bounds`.

    The quantifier is moved inside `[]`. That is valid only for constant sets, so with other sets an invariant or an
    action becomes unrecognised.
    """
    outside = ex.built_in(ex.FOR_ALL, part.formula, bounds=bounds)
    if part.kind not in ("invariant", "action"):
        return Part(part.kind, outside, is_rewritten=True)
    if any(each.members is None or each.members.level != Level.CONSTANT for each in bounds):
        return Part("unrecognised", outside)
    inside = ex.built_in(ex.FOR_ALL, part.formula.operands[0], bounds=bounds)
    if part.kind == "action":
        inside = ex.built_in(ex.OR_UNCHANGED, inside, source.all_variables)
    return Part(part.kind, ex.built_in("[]", inside), is_rewritten=True)


def _kind(source: Source, formula: Expression) -> Kind:
    """Classify a temporal formula that is not a conjunction."""
    match formula.operator, formula.operands:
        case "~>" | "<>", _:
            return "liveness"
        case "$WF" | "$SF", _:
            return "fairness"
        case "[]", (operand,) if operand.operator == ex.OR_UNCHANGED:
            return "action"
        case "[]", (operand,) if operand.level <= Level.STATE:
            return "invariant"
        case "[]" | "=>" | ex.EXISTS, (*_, operand):
            if {part.kind for part in _parts(source, operand)} <= {"fairness", "liveness"}:
                return "liveness"
    return "unrecognised"
