"""Splits a temporal formula into its conjuncts, as TLC does with a SPECIFICATION or a PROPERTY.

A finite trace can refute a state predicate, `[]P` and `[][A]_v` ("Specifying Systems", 14.3). Everything else counts as
liveness here, including whatever is not recognised, so a doubt never leads to the claim that something was checked.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

from checker.tla_formula import AND, Junction, body_of, outermost
from checker.tla_source import NAME, Source, renamed

_STRING_OR_TUPLE: Final = re.compile(r'"(?:[^"\\]|\\.)*"|<<|>>')
# `[]` also separates the arms of a CASE, but there it follows an operand.
_TEMPORAL: Final = re.compile(
    r"<>|~>|-\+->|\b[WS]F_|\\EE|\\AA|(?:^|[(~:,=>]|/\\|\\/|\\l?(?:and|or|not)|\b(?:IN|THEN|ELSE))\s*\[\]"
)
_QUALIFIED: Final = re.compile(r"\w+(?:!\w+)*")
_BOX_ACTION: Final = re.compile(r"(\s*\[\]\s*\[)(.*)\]_\s*(?:[\w!]+|<<.*>>|\(.*\))\s*", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Part:
    """A conjunct. `text` keeps its columns."""

    kind: Literal["initial", "invariant", "action", "liveness"]
    text: str


def parts(source: Source, formula: str) -> list[Part]:
    """The conjuncts of a formula, through all definitions and instances that are temporal."""
    return list(_parts(source, formula))


def is_safety(source: Source, formula: str) -> bool:
    """Does TLC check this property without its algorithm for liveness?"""
    return all(part.kind != "liveness" for part in parts(source, formula))


def split(source: Source, specification: str) -> tuple[Sequence[str], str] | None:
    """The conjuncts of the initial predicate, and the next-state relation, of `Init /\\ [][Next]_v /\\ ...`."""
    found = parts(source, specification)
    initial = [part.text for part in found if part.kind == "initial"]
    boxes = [_BOX_ACTION.fullmatch(part.text) for part in found if part.kind == "action"]
    if initial and len(boxes) == 1 and (box := boxes[0]):
        return initial, re.sub(r"\S", " ", box[1]) + box[2]
    return None


def init_and_next(source: Source, specification: str = "Spec") -> tuple[Sequence[str], str | None]:
    """Like `split`, but if there is no such formula, the definitions Init and Next, as far as they exist."""
    if found := split(source, specification):
        return found
    plain = {name for name, definition in source.definitions.items() if not definition.parameters}
    return ["Init"] if "Init" in plain else [], "Next" if "Next" in plain else None


def _parts(source: Source, formula: str) -> Iterator[Part]:
    text = formula.strip()
    prefix, _, rest = text.partition("!")
    if _QUALIFIED.fullmatch(text) and prefix not in (*source.definitions, *source.variables, "TRUE", "FALSE"):
        yield Part("liveness", formula)
    elif not _is_temporal(source, formula):
        yield Part("initial", formula)
    elif text in source.definitions:
        yield from _parts(source, body_of(source.definitions[text]))
    elif _QUALIFIED.fullmatch(text) and (instance := source.instance(prefix)):
        inner, substitutions = instance
        names = {name: f"{prefix}!{name}" for name in inner.definitions} | substitutions
        yield from (replace(part, text=renamed(part.text, names)) for part in _parts(inner, rest))
    elif isinstance(junction := outermost(formula), Junction) and junction.operator == AND:
        for conjunct in junction.parts:
            yield from _parts(source, conjunct)
    elif junction is None and text.startswith("[]") and not _is_temporal(source, text[2:]):
        yield Part("action" if _BOX_ACTION.fullmatch(text) else "invariant", formula)
    else:
        yield Part("liveness", formula)


def _is_temporal(source: Source, formula: str) -> bool:
    waiting, seen = [formula], set[str]()
    while waiting:
        text = waiting.pop()
        used = (source.definitions.keys() & NAME.findall(text)) - seen
        waiting += (source.definitions[name].body for name in used)
        seen |= used
        if _TEMPORAL.search(_STRING_OR_TUPLE.sub("0", text)):
            return True
        for prefix, name in re.findall(r"(\w+)(?:\([^()]*\))?!(\w[\w!]*)", text):
            if (instance := source.instance(prefix)) and _is_temporal(instance[0], name):
                return True
    return False
