"""Splits a temporal formula into its conjuncts, as TLC does with a SPECIFICATION or a PROPERTY.

A finite trace can refute a state predicate, `[]P` and `[][A]_v` ("Specifying Systems", 14.3). Universal quantifiers
are moved into these forms. A conjunct that is none of them, nor plainly fairness or liveness, is unrecognised: nothing
may be claimed about it.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

from checker.tla.sany import Level
from checker.tla.tla_formula import AND, Exists, If, Junction, connectives, outermost, universal
from checker.tla.tla_source import Source, call, can_rename, renamed

_STRING_OR_TUPLE: Final = re.compile(r'"(?:[^"\\]|\\.)*"|<<|>>')
# `[]` also separates the arms of a CASE, but there it follows an operand.
_TEMPORAL: Final = re.compile(
    r"<>|~>|-\+->|\b[WS]F_|\\EE|\\AA|(?:^|[(~:,=>]|/\\|\\/|\\l?(?:and|or|not)|\b(?:IN|THEN|ELSE))\s*\[\]"
)
_QUALIFIED: Final = re.compile(r"\w+(?:!\w+)*")
_BOX_ACTION: Final = re.compile(r"(\s*\[\]\s*\[)(.*)\]_\s*([\w!]+|<<.*>>|\(.*\))\s*", re.DOTALL)

Kind = Literal["initial", "invariant", "action", "fairness", "liveness", "unrecognised"]


@dataclass(frozen=True, slots=True)
class Part:
    """A conjunct of a temporal formula, classified by kind, such as an invariant or a fairness condition.

    `text` keeps its original columns. `is_rewritten` is true if the text was derived by substituting arguments or
    moving a quantifier, so that TLC would not find this form in the original formula.
    """

    kind: Kind
    text: str
    is_rewritten: bool = False

    @property
    def is_safety(self) -> bool:
        """Whether the conjunct is an initial predicate, `[]P` or `[][A]_v`, which TLC can check step by step."""
        return self.kind in ("initial", "invariant", "action")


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

    init: Sequence[str]
    next: str | None
    other: Sequence[Part]
    subscript: str | None = None


def parts(source: Source, formula: str) -> list[Part]:
    """Split a temporal formula into classified conjuncts, expanding temporal definitions, also those of instances."""
    return list(_parts(source, formula, frozenset(), frozenset()))


def is_safety(source: Source, formula: str) -> bool:
    """Return whether TLC can check a property step by step as it is written, without its algorithm for liveness."""
    return all(part.is_safety and not part.is_rewritten for part in parts(source, formula))


def split(source: Source, formula: str) -> Specification | None:
    r"""Split a formula of the form `Init /\ [][Next]_v /\ ...` into its parts, or return None if it has another form.

    If several conjuncts have the form `[][A]_v`, the next-state relation is the action called Next, or else the first.
    """
    found = parts(source, formula)
    initial = [part.text for part in found if part.kind == "initial"]
    boxes = {part: box for part in found if part.kind == "action" and (box := _BOX_ACTION.fullmatch(part.text))}
    if not initial or not boxes:
        return None
    step = min(boxes, key=lambda part: (boxes[part][2].strip() != "Next", part.is_rewritten))
    other = [part for part in found if part != step and part.kind not in ("initial", "fairness")]
    return Specification(
        initial, re.sub(r"\S", " ", boxes[step][1]) + boxes[step][2], other, " ".join(boxes[step][3].split())
    )


def specification(source: Source, formula: str = "Spec") -> Specification:
    r"""Return the initial predicate, the next-state relation and the other conjuncts of a spec's main formula.

    If the formula is not of the form `Init /\ [][Next]_v`, the result uses the definitions called Init and Next, as far
    as they exist.
    """
    if found := split(source, formula):
        return found
    plain = source.levels.keys() - {name for name, definition in source.definitions.items() if definition.parameters}
    other = [Part("unrecognised", formula)] if formula in source.levels else []
    return Specification(["Init"] if "Init" in plain else [], "Next" if "Next" in plain else None, other)


def _parts(source: Source, formula: str, bound: frozenset[str], inside: frozenset[str]) -> Iterator[Part]:
    """Yield the classified conjuncts of a temporal formula.

    `bound` has the names that enclosing quantifiers bind, and `inside` the definitions that are being expanded.
    """
    text = formula.strip()
    operator, arguments = call(text) or (text, [])
    if _QUALIFIED.fullmatch(text) and text not in (*source.levels, "TRUE", "FALSE"):
        yield Part("unrecognised", formula)
    elif not _is_temporal(source, formula):
        yield Part("initial", formula)
    elif operator not in inside and (body := expanded(source, operator, arguments, bound)):
        for part in _parts(source, body, bound, inside | {operator}):
            yield replace(part, is_rewritten=part.is_rewritten or bool(arguments))
    elif isinstance(junction := outermost(formula), Junction) and junction.operator == AND:
        for conjunct in junction.parts:
            yield from _parts(source, conjunct, bound, inside)
    elif quantified := universal(formula):
        sets, body = quantified
        yield from (_for_all(source, sets, part) for part in _parts(source, body, bound.union(sets), inside))
    else:
        yield Part(_kind(source, formula, inside), formula)


def expanded(source: Source, operator: str, arguments: Sequence[str], bound: frozenset[str]) -> str | None:
    """Return an operator's body with its arguments substituted, or None if textual substitution would be unsafe."""
    definition = source.definitions.get(operator)
    if definition is None or len(definition.parameters) != len(arguments) or "\n" in "".join(arguments):
        return None
    body = definition.body
    names = {name: f"{name}_{operator.replace('!', '_')}" for name in bound}  # the body may bind the same names
    for name, argument in zip(definition.parameters, arguments, strict=True):
        names[name] = argument if argument.isidentifier() else f"({argument})"
    return renamed(body, names) if all(map(str.isidentifier, names)) and can_rename(body, names) else None


def _for_all(source: Source, sets: Mapping[str, str], part: Part) -> Part:
    """Return a conjunct universally quantified over `sets`, which maps each bound name to its set.

    The quantifier is moved inside `[]`. That is valid only for constant sets, so with other sets an invariant or an
    action becomes unrecognised.
    """
    head = "".join(f"\\A {name} \\in\n{members}\n:\n" for name, members in sets.items())
    if part.kind not in ("invariant", "action"):
        return Part(part.kind, head + part.text, is_rewritten=True)
    if source.level_of_names(" ".join(sets.values())) != Level.CONSTANT:
        return Part("unrecognised", head + part.text)
    operand = head + part.text.replace("[]", "  ", 1)
    text = f"[](\n{operand}\n)" if part.kind == "invariant" else f"[][\n{operand}\n]_<<{', '.join(source.variables)}>>"
    return Part(part.kind, text, is_rewritten=True)


def _kind(source: Source, formula: str, inside: frozenset[str]) -> Kind:
    """Classify a temporal formula that is not a conjunction."""
    text, infix = formula.strip(), connectives(formula)
    match outermost(formula):
        case If(_, operand, None) | Exists(_, operand):
            pass
        case None if "~>" in infix or (text.startswith("<>") and not infix):
            return "liveness"
        case None if text.startswith(("WF_", "SF_")) and not infix:
            return "fairness"
        case None if text.startswith("[]") and not infix:
            operand = formula.replace("[]", "  ", 1)
            if not _is_temporal(source, operand):
                return "action" if _BOX_ACTION.fullmatch(text) else "invariant"
        case _:
            return "unrecognised"
    kinds = {part.kind for part in _parts(source, operand, frozenset(), inside)}
    return "liveness" if kinds <= {"fairness", "liveness"} else "unrecognised"


def _is_temporal(source: Source, formula: str) -> bool:
    return source.level_of_names(formula) == Level.TEMPORAL or bool(
        _TEMPORAL.search(_STRING_OR_TUPLE.sub("0", formula))
    )
