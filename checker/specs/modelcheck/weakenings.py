"""Every way to weaken a spec by one condition: each conjunct of each action, and each assignment that an action makes.

This covers the operators that replay events, as the manifest names them, and the actions that they apply. Each must be
a flat list of conjuncts. A guard becomes TRUE, and so does each operand of a conjunction inside a guard; an assignment
`x' = ...` becomes UNCHANGED x. This module only produces text; checker/specs/modelcheck/weaken.py has TLC try it.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from checker.errors import CannotCheck
from checker.replay.driver import source_of
from checker.tla import expression as ex
from checker.tla import tla_source
from checker.tla.expression import Definition, Expression
from checker.tla.libraries import without_comments
from checker.tla.tla_source import one_line
from checker.trace.manifest import Manifest

_AND: Final = "/\\"


@dataclass(frozen=True, slots=True)
class Weakening:
    """The removal of one condition from one operator of a TLA+ spec.

    The text `instead` replaces the text `part`, which is all or some of `conjunct`. A guard is replaced by TRUE, and an
    assignment to `x` by `UNCHANGED x`.
    """

    operator: str
    conjunct: str
    part: str
    instead: str
    weak: str
    """The text of the conjunct after the condition has been removed."""
    module: str
    lines: range
    """The lines of the module that the conjunct occupies, from 0."""

    @property
    def is_of_guard(self) -> bool:
        return self.instead == "TRUE"

    @property
    def name(self) -> str:
        where = "" if self.part == self.conjunct else f" in {self.conjunct}"
        return f"{self.operator}: {self.instead} instead of {self.part}{where}"


def weakenings(manifest: Manifest) -> list[Weakening]:
    """Return every way to remove one guard or assignment from the actions that a manifest replays, in its order.

    Raises CannotCheck if the manifest has no hand-written trace module, or if an action is not a flat list of
    conjuncts.
    """
    source = source_of(manifest)
    return [
        Weakening(operator.name, source.text(conjunct), part, instead, weak, operator.module, _lines(conjunct))
        for operator in _operators(manifest, source)
        for conjunct in operator.conjuncts
        for part, instead, weak in _ways(conjunct, source)
    ]


def weakened(text: str, weakening: Weakening) -> str:
    """Return the text of a TLA+ module with one condition removed, as `weakening` describes. Line numbers are kept."""
    lines = text.splitlines(keepends=True)
    _replace(lines, weakening.lines, weakening.weak)
    return "".join(lines)


def switched(text: str, weakenings: Sequence[tuple[int, Weakening]], switch: str, extended: str) -> str:
    """Return the text of a TLA+ module in which a variable selects which one of several conditions is removed.

    Args:
        text: The original module.
        weakenings: Pairs of a value of the variable and the weakening that this value selects.
        switch: The name of the variable.
        extended: The name of the module that declares the variable. It is added to EXTENDS.
    """
    lines = text.splitlines(keepends=True)
    together: dict[range, list[tuple[int, Weakening]]] = {}
    for number, weakening in weakenings:
        together.setdefault(weakening.lines, []).append((number, weakening))
    for place, own in together.items():
        new = own[0][1].conjunct
        for number, weakening in own:
            new = f"IF {switch} = {number} THEN {weakening.weak} ELSE {new}"
        _replace(lines, place, new)
    return re.sub(r"^EXTENDS ", f"EXTENDS {extended}, ", "".join(lines), count=1, flags=re.MULTILINE)


def _ways(conjunct: Expression, source: tla_source.Source) -> Iterator[tuple[str, str, str]]:
    """Yield (removed part, replacement, resulting conjunct) for each way to weaken one conjunct."""
    if conjunct.operator == "=" and conjunct.operands[0].operator == ex.PRIME:
        if not (assigned := conjunct.operands[0].operands[0]).operands:
            instead = f"UNCHANGED {source.text(assigned)}"
            yield source.text(conjunct), instead, instead
    elif not conjunct.has_prime and _applied_action(conjunct, source) is None:
        for part in (conjunct, *parts(conjunct)):
            assert conjunct.span and part.span
            text, whole, own = source.texts[part.span.module], source.offsets(conjunct.span), source.offsets(part.span)
            weak = f"{text[whole.start : own.start]}TRUE{text[own.stop : whole.stop]}"
            yield source.text(part), "TRUE", one_line(without_comments(weak))


def parts(condition: Expression) -> list[Expression]:
    r"""Return the operands of all conjunctions inside a condition, such as `a` and `b` in `x => (a /\ b)`."""
    return list(dict.fromkeys(part for each in condition.walk() if each.operator == ex.AND for part in each.operands))


def _lines(conjunct: Expression) -> range:
    assert conjunct.span is not None
    return range(conjunct.span.line - 1, conjunct.span.last_line)


def _replace(lines: list[str], place: range, new: str) -> None:
    """Replace the conjunct on these lines; the number of lines stays the same."""
    head = lines[place.start]
    lines[place.start] = head[: head.index(_AND) + len(_AND)] + f" {new}\n"
    for number in place[1:]:
        lines[number] = "\n"


def _operators(manifest: Manifest, source: tla_source.Source) -> list[Definition]:
    """Return the TLA+ operators that replay a manifest's events, and the actions that they call, without duplicates.

    Raises CannotCheck if the manifest has no hand-written trace module, or if one of the operators is not a flat list
    of conjuncts.
    """
    if manifest.spec is not None:
        raise CannotCheck(f"{manifest.path}: has [spec], but weakening needs a trace_module written by hand")
    found: dict[str, Definition] = {}
    waiting = [kind.replay for kind in manifest.kinds.values()]
    for name in waiting:
        operator = source.definitions.get(name)
        if operator is None or not _is_flat_list(operator, source):
            raise CannotCheck(
                f"{manifest.modules / manifest.trace_module}.tla: {name} is not a flat list of conjuncts, so its "
                "conditions cannot be weakened one by one"
            )
        found[name] = operator
        for conjunct in operator.conjuncts:
            action = _applied_action(conjunct, source)
            if action is not None and action.name not in waiting:
                waiting.append(action.name)
    return list(found.values())


def _applied_action(conjunct: Expression, source: tla_source.Source) -> Definition | None:
    """Return the action's definition if a conjunct is a single call of an action, and otherwise None."""
    operator = source.definitions.get(conjunct.operator) if conjunct.operands else None
    return operator if operator is not None and operator.body.has_prime else None


def _is_flat_list(operator: Definition, source: tla_source.Source) -> bool:
    """Return whether a definition is a conjunction that is laid out with bullets, so that it can be edited by lines."""
    return bool(operator.conjuncts) and "!" not in operator.name and source.text(operator.body).startswith("/\\")
