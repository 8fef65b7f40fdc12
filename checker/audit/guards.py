r"""Finds the parts of a spec's conditions that no trace has exercised.

An accepted trace says nothing about `b` in `a => b` if `a` never held, in `a \/ b` if `a` always held, or in
`\A x \in S : b` if `S` was always empty. The traces are therefore replayed with copies of the modules, in which each
such part reports its first evaluation.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from checker.replay.driver import STEP
from checker.tla import expression as ex
from checker.tla.expression import Definition, Expression, Kind, Span
from checker.tla.libraries import without_comments
from checker.tla.marks import Mark
from checker.tla.tla_source import Source

_MODULE: Final = "Guards__"
_EVALUATED: Final = Mark("evaluated")
_TEXT: Final = rf"""---- MODULE {_MODULE} ----
LOCAL INSTANCE TLC
Evaluated__(n__) ==
    IF n__ \in TLCGet(9990) THEN TRUE ELSE TLCSet(9990, TLCGet(9990) \cup {{n__}}) /\ {_EVALUATED.print("n__")}
ASSUME TLCSet(9990, {{}})
====
"""
_ON_PATH: Final = Mark("exercised")
ALONG_PATH: Final = rf"""VARIABLE guards__
Begin__(k__) == TLCSet(9990, {{}})
Init__ == TraceSearchInit /\ guards__ = {{}}
Next__ == TraceSearch /\ guards__' = IF TraceIsLogged THEN guards__ \cup TLCGet(9990) ELSE guards__
Report__ == cursor <= Len(Traces[trace]) \/ \A n__ \in guards__ : {_ON_PATH.print("n__")}
"""
"""TLA+ with which a search reports only what it has evaluated for the logged steps of the behaviour that fits."""
_CONNECTIVES: Final = (ex.AND, ex.OR, ex.NOT, "=>", "\\equiv", "=", ex.IF, ex.EXISTS, ex.FOR_ALL, ex.LET)


class _Part(NamedTuple):
    """A watched expression. It is a gap if it was never evaluated although the part `outer` around it was."""

    name: str
    outer: Span | None


class Guards:
    """The conditions in some formulas, and in the definitions that they use, and which of them TLC has evaluated."""

    def __init__(self, source: Source, formulas: Iterable[Expression]) -> None:
        self._source = source
        self._parts: dict[Span, _Part] = {}
        self._whole: set[Span] = set()
        """The guards to evaluate as values. In an action, TLC would try every disjunct, even after a true one."""
        self._evaluated: set[Span] = set()
        for each in formulas:
            for call in each.walk():
                self._enter(call)

    def watching(self, texts: Mapping[str, str]) -> dict[str, str]:
        """Return modules that report what TLC evaluates, by name. `texts` has the originals, laid out as the source."""
        around = [(span, "(IF (", ") THEN TRUE ELSE FALSE)") for span in self._whole]
        around += [(span, f"(IF Evaluated__({n}) THEN (", ") ELSE FALSE)") for n, span in enumerate(self._parts)]
        source, watching = replace(self._source, texts=texts), {**texts, _MODULE: _TEXT}
        for module in {span.module for span in self._parts}:
            own = [(source.offsets(span), before, after) for span, before, after in around if span.module == module]
            watching[module] = _extending(module, _wrapped(texts[module], own))
        return watching

    def record(self, printed: Iterable[str], *, is_along_path: bool = False) -> None:
        """Take note of what TLC has printed in a run with the modules of `watching`."""
        spans = list(self._parts)
        self._evaluated.update(
            spans[number] for number, _ in (_ON_PATH if is_along_path else _EVALUATED).found_in(printed)
        )

    def unexercised(self) -> Iterator[str]:
        """Yield "Operator: text" for the outermost parts that were not evaluated, in the definitions that were."""
        return (
            part.name
            for span, part in self._parts.items()
            if span not in self._evaluated and part.outer in self._evaluated
        )

    def _enter(self, call: Expression) -> None:
        definition = self._source.definitions.get(call.operator)
        if definition is None or not (span := definition.body.span) or span in self._parts:
            return
        is_constant = not definition.parameters and not definition.body.level  # TLC evaluates it before the replay
        if span.module in self._source.texts and definition.body.operator != ex.RECURSIVE_FUNCTION and not is_constant:
            if definition.body.operator in _CONNECTIVES:
                self._parts[span] = _Part(definition.name, None)
            if not definition.is_recursive or span in self._parts:
                self._visit(definition, definition.body, span)

    def _visit(self, definition: Definition, formula: Expression, outer: Span) -> None:
        self._enter(formula)
        operands = formula.operands if formula.operator in _CONNECTIVES else ()
        if formula.operator == "=" and formula.is_action:
            return
        for number, each in enumerate(operands):
            if not each.span or not _is_inside(each.span, outer):  # an INSTANCE has substituted it
                continue
            if formula.is_action and not each.is_action and any(p.operator == ex.OR for p in self._source.behind(each)):
                self._whole.add(each.span)
            is_watched = _is_conditional(formula, number) and STEP not in each.names(Kind.VARIABLE)
            if is_watched:
                self._parts[each.span] = _Part(f"{ex.spelling(definition.name)}: {self._source.text(each)}", outer)
            self._visit(definition, each, each.span if is_watched else outer)


def _is_conditional(formula: Expression, number: int) -> bool:
    """Return whether a formula can hold without the evaluation of its operand with this number, counted from 0."""
    operand = formula.operands[number]
    if operand.kind in (Kind.NUMBER, Kind.STRING) or operand.operator in ("TRUE", "FALSE", ex.UNCHANGED):
        return False
    if formula.operator == ex.AND:  # the conjunction may be an alternative that was never taken
        return number > 0 and not operand.is_action
    return formula.operator == ex.FOR_ALL or (number > 0 and formula.operator in ("=>", ex.OR, ex.IF))


def _is_inside(span: Span, outer: Span) -> bool:
    return span.module == outer.module and outer.line <= span.line <= outer.last_line


def _wrapped(text: str, around: Iterable[tuple[slice, str, str]]) -> str:
    """Insert text before and after nested ranges. All of the original keeps its column, as bulleted lists need."""
    insertions: dict[int, str] = {}
    for place, before, after in sorted(around, key=lambda each: (each[0].start, -each[0].stop)):
        insertions[place.start] = insertions.get(place.start, "") + before
        insertions[place.stop] = after + insertions.get(place.stop, "")
    for at in sorted(insertions, reverse=True):
        indentation = re.sub(r"\S", " ", text[text.rfind("\n", 0, at) + 1 : at])
        text = f"{text[:at]}{insertions[at]}\n{indentation}{text[at:]}"
    return text


def _extending(module: str, text: str) -> str:
    """Return a module's text with our module added to its EXTENDS. Its comments are removed."""
    head = re.search(rf"-{{4,}}\s*MODULE\s+{module}\s*-{{4,}}", text)
    assert head is not None
    body = re.sub(r"\A\s*EXTENDS\b", ",", without_comments(text[head.end() :]))
    return f"{head[0]}\nEXTENDS {_MODULE}{body}"
