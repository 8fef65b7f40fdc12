"""Takes a TLA+ formula apart, one level at a time: conjunction, disjunction, \\E, LET and IF.

Each part is text that keeps its columns, since bulleted lists depend on them ("Specifying Systems", 15.2.2). Whatever
is not recognised stays whole.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise, takewhile
from typing import Final, NamedTuple

from checker.tla import tla_source

AND: Final = "/\\"
OR: Final = "\\/"
_OPENING: Final = ("(", "[", "{", "<<", "LET", "IF")
_CLOSING: Final = (")", "]", "}", ">>", "IN", "ELSE")
_GREEDY: Final = ("\\E", "\\A", "\\exists", "\\forall", "LET", "IF", "CASE", "CHOOSE")
"""The TLA+ tokens that begin an expression which extends as far to the right as possible."""
_CONNECTIVES: Final = (AND, OR, "\\land", "\\lor", "=>", "<=>", "\\equiv", "~>", "-+->")
_OPERAND_END = re.compile(r"""(?!ENABLED$)\w+|".*"|[)\]}']|>>""")


@dataclass(frozen=True, slots=True)
class Junction:
    """A TLA+ conjunction or disjunction, bulleted or infix. `parts` has the text of each operand."""

    operator: str
    parts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Exists:
    """An existentially quantified TLA+ formula. `bounds` has a (name, text of its set) pair for each bound name."""

    bounds: tuple[tuple[str, str], ...]
    body: str


@dataclass(frozen=True, slots=True)
class Let:
    """A TLA+ LET expression. `head` is the text from LET up to and including IN, and `body` is the rest."""

    head: str
    body: str


@dataclass(frozen=True, slots=True)
class If:
    """A TLA+ IF expression, or an implication `condition => then`, for which `otherwise` is None."""

    condition: str
    then: str
    otherwise: str | None


Formula = Junction | Exists | Let | If


class _Token(NamedTuple):
    start: int
    text: str
    column: int
    depth: int  # of brackets, which themselves count as outside


def outermost(text: str) -> Formula | None:
    """Split a TLA+ formula at its outermost conjunction, disjunction, existential quantifier, LET, IF or implication.

    Returns None for any other formula. A formula in parentheses is returned as a conjunction with one part. The text
    must have no comments.
    """
    tokens = list(_tokens(text))
    outer = [token for token in tokens if token.depth == 0]
    if not outer:
        return None
    first = outer[0].text
    if first == "(" and len(outer) == 2:
        return Junction(AND, (_between(text, *outer),))
    if first in (AND, OR):
        return _bulleted(text, tokens)
    if first == "\\E":
        return _exists(text, outer)
    if first == "LET" and len(outer) > 1:
        return Let(text[: outer[1].start + len("IN")], _between(text, outer[1], None))
    if first == "IF" and len(outer) > 1:
        then = next((token for token in tokens if token.text == "THEN" and token.depth == 1), outer[1])
        return If(_between(text, outer[0], then), _between(text, then, outer[1]), _between(text, outer[1], None))
    return _infix(text, outer)


def universal(text: str) -> tuple[dict[str, str], str] | None:
    r"""Split `\A x \in S, ... : body` into the set of each bound name and the body. Returns None for other formulas."""
    outer = [token for token in _tokens(text) if token.depth == 0]
    found = _exists(text, outer) if outer and outer[0].text in ("\\A", "\\forall") else None
    return (dict(found.bounds), found.body) if found else None


def connectives(text: str) -> set[str]:
    """Return the infix logical operators of a TLA+ formula that are outside all brackets and quantifiers."""
    outer = (token.text for token in _tokens(text) if token.depth == 0)
    return set(takewhile(lambda token: token not in _GREEDY, outer)).intersection(_CONNECTIVES)


def one_line(text: str) -> str:
    """Return the text on one line, with each run of whitespace reduced to a single space and both ends stripped."""
    return " ".join(text.split())


def _tokens(text: str) -> Iterator[_Token]:
    depth = 0
    for start, token in tla_source.tokens(text):
        depth -= token in _CLOSING
        yield _Token(start, token, start - text.rfind("\n", 0, start) - 1, depth)
        depth += token in _OPENING


def _between(text: str, before: _Token | None, after: _Token | None) -> str:
    start, column = (before.start + len(before.text), before.column + len(before.text)) if before else (0, 0)
    return " " * column + text[start : after.start if after else None].rstrip()


def _split(text: str, separators: Sequence[_Token | None]) -> tuple[str, ...]:
    return tuple(_between(text, before, after) for before, after in pairwise(separators))


def _bulleted(text: str, tokens: Sequence[_Token]) -> Junction | None:
    first = tokens[0]
    bullets = [token for token in tokens if token.column <= first.column]
    if any((token.text, token.column) != (first.text, first.column) for token in bullets):
        return None
    return Junction(first.text, _split(text, [*bullets, None]))


def _exists(text: str, outer: Sequence[_Token]) -> Exists | None:
    colon = next((place for place, token in enumerate(outer) if token.text == ":"), None)
    if colon is None or any(token.text in _GREEDY for token in outer[1:colon]):
        return None
    commas = [token for token in outer[:colon] if token.text == ","]
    bounds: list[tuple[str, str]] = []
    members = ""
    for bound in reversed(_split(text, [outer[0], *commas, outer[colon]])):  # in `i, j \in S`, i has the set of j
        name, keyword, rest = bound.partition("\\in")
        if keyword:
            members = re.sub(r"\S", " ", name + keyword) + rest
        if not members or not name.strip().isidentifier():
            return None
        bounds.insert(0, (name.strip(), members))
    return Exists(tuple(bounds), _between(text, outer[colon], None))


def _infix(text: str, outer: Sequence[_Token]) -> Junction | If | None:
    operators: list[_Token] = []
    for before, token in pairwise(outer):
        if before.text in _GREEDY or (token.text in (AND, OR) and not _OPERAND_END.fullmatch(before.text)):
            break
        if token.text == "=>":
            return If(_between(text, None, token), _between(text, token, None), None)
        if token.text in (AND, OR, "<=>", "\\equiv", "~>", "-+->"):
            operators.append(token)
    if {token.text for token in operators} not in ({AND}, {OR}):
        return None
    return Junction(operators[0].text, _split(text, [None, *operators, None]))
