"""Every way to weaken a spec by one condition: each conjunct of each action, and each assignment that an action makes.

This covers the operators that replay events, as the manifest names them, and the actions that they apply. Each must be
a flat list of conjuncts. A guard becomes TRUE, and so does each operand of a conjunction inside a guard; an assignment
`x' = ...` becomes UNCHANGED x. This module only produces text; checker/modelcheck/weaken.py has TLC try it.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from checker.replay.conditions import applied_action, operators
from checker.replay.driver import source_of
from checker.tla import tla_source
from checker.trace.manifest import Manifest

_ASSIGNMENT = re.compile(r"^(\w+)'\s*=(?!=)")
_AND: Final = "/\\"
_OPENING, _CLOSING = ("(", "[", "{", "<<"), (")", "]", "}", ">>")
_REACHING: Final = ("\\A", "\\E", "CHOOSE", "IF", "LET")
"""Tokens whose scope extends as far to the right as possible: up to a closing bracket, or to a token that ends it."""

_LOOSER: Final = ("\\/", "=>", "<=>", ":", "==", "THEN", "ELSE", "IN", ",")
"""Tokens that bind less tightly than a conjunction, and so end its operands."""

_ENDED_BY: Final = {"THEN": ("IF",), "ELSE": ("IF",), "IN": ("LET",), "==": ("LET",)}
"""The keywords that continue an IF or a LET, each with its opening keyword. They end all scopes opened since then."""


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
        Weakening(operator.name, conjunct, part, instead, weak, operator.module, lines)
        for operator in operators(manifest, source)
        for conjunct, lines in zip(operator.conjuncts, operator.lines, strict=True)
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


def _ways(conjunct: str, source: tla_source.Source) -> Iterator[tuple[str, str, str]]:
    """Yield (removed part, replacement, resulting conjunct) for each way to weaken one conjunct."""
    if assigned := _ASSIGNMENT.match(conjunct):
        instead = f"UNCHANGED {assigned[1]}"
        yield conjunct, instead, instead
    elif not tla_source.has_prime(conjunct) and applied_action(conjunct, source) is None:
        yield conjunct, "TRUE", "TRUE"
        for begin, end in parts(conjunct):
            yield conjunct[begin:end], "TRUE", f"{conjunct[:begin]}TRUE{conjunct[end:]}"


def parts(text: str) -> list[tuple[int, int]]:
    r"""Return the (start, end) character offsets of the operands of all conjunctions inside a TLA+ condition.

    For example, the operands in `x => (a /\ b)` are `a` and `b`.
    """
    found: list[tuple[int, int]] = []
    # open scopes: of brackets, and of each quantifier, IF or LET, which extend as far as they can
    scopes = [_Scope("", 0)]

    def close(at: int) -> None:
        if scopes[-1].operands:
            found.extend([*scopes[-1].operands, _stripped(text, scopes[-1].begin, at)])
            scopes[-1].operands.clear()

    def leave(at: int, openings: Sequence[str]) -> None:
        while len(scopes) > 1 and scopes[-1].opening not in openings:
            close(at)
            scopes.pop()

    for at, token in tla_source.tokens(text):
        if token in _REACHING or token in _OPENING:
            scopes.append(_Scope(token, at + len(token)))
        elif token in _CLOSING:
            leave(at, _OPENING)
            close(at)
            scopes.pop()
        elif token == _AND:
            scopes[-1].operands.append(_stripped(text, scopes[-1].begin, at))
            scopes[-1].begin = at + len(token)
        elif token in _LOOSER:
            leave(at, _ENDED_BY.get(token, (scopes[-1].opening,)))
            close(at)
            scopes[-1].begin = at + len(token)
    leave(len(text), ())
    close(len(text))
    return found


@dataclass(slots=True)
class _Scope:
    """An open bracket, quantifier, IF or LET, with the start of its current operand and the spans of earlier ones."""

    opening: str
    begin: int
    operands: list[tuple[int, int]] = field(default_factory=list)


def _stripped(text: str, begin: int, end: int) -> tuple[int, int]:
    inner = text[begin:end]
    return begin + len(inner) - len(inner.lstrip()), end - len(inner) + len(inner.rstrip())


def _replace(lines: list[str], place: range, new: str) -> None:
    """Replace the conjunct on these lines; the number of lines stays the same."""
    head = lines[place.start]
    lines[place.start] = head[: head.index(_AND) + len(_AND)] + f" {new}\n"
    for number in place[1:]:
        lines[number] = "\n"
