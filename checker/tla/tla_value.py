"""Parses values that TLC prints, and shows them as the trace has them: [3, n1] rather than 13.

A manifest gives a shape to each of the spec's variables, so that their numbers can be decoded:

    ticket                  a domain of the manifest, or a shape that it names
    {ticket}                a set
    <ticket>                a sequence
    [node -> ticket]        a function
    (at: ticket, n: int)    a record
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeVar

from checker.errors import CannotCheck

INTERVAL_MAX: Final = 1_000_000
"""The maximum number of members of an interval `a..b` that is parsed. The text may come from a log."""

_VALUE_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*"|<<|>>|\|->|:>|@@|\.\.|-?\d+|\w+|\S')
_SHAPE_TOKEN: Final = re.compile(r"->|\w+|[{}<>\[\]():,]")
_T = TypeVar("_T")


# -- values ------------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Set:
    members: tuple["Value", ...]


@dataclass(frozen=True, slots=True)
class Function:
    """A TLA+ function, as (argument, value) pairs.

    A record has `Text` arguments, and a sequence has 1, 2, 3 and so on.
    """

    pairs: tuple[tuple["Value", "Value"], ...]
    is_record: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class Text:
    """A TLA+ string if `is_string` is true.

    Otherwise a model value, field name or unparsed value, as TLC printed it.
    """

    text: str
    is_string: bool = field(default=False, compare=False)


Value = int | bool | Text | Set | Function


def parse(text: str) -> Value:
    """Parse a value that TLC printed; if it cannot be parsed, return all of it as a Text."""
    tokens = _VALUE_TOKEN.findall(text)
    try:
        value, rest = _value(tokens, 0)
    except (IndexError, ValueError):
        return Text(text)
    return value if rest == len(tokens) else Text(text)


def items_of(value: Value) -> list[Value]:
    """Return the items of a sequence, or none for any other value."""
    return [item for _, item in value.pairs] if isinstance(value, Function) else []


def _value(tokens: list[str], at: int) -> tuple[Value, int]:
    token = tokens[at]
    if token == "{":
        members, at = _many(tokens, at + 1, "}", ",", _value)
        return Set(tuple(members)), at
    if token == "<<":
        members, at = _many(tokens, at + 1, ">>", ",", _value)
        return Function(tuple(enumerate(members, start=1))), at
    if token == "[" and "".join(tokens[at + 2 : at + 7]) == "\\in{}|->" and tokens[at + 8] == "]":
        return Function(()), at + 9  # the empty function, written as [x \in {} |-> x]
    if token == "[":
        pairs, at = _many(tokens, at + 1, "]", ",", _field)
        return Function(tuple(pairs), is_record=True), at
    if token == "(":
        operands, at = _many(tokens, at + 1, ")", "@@", _operand)
        return operands[0] if len(operands) == 1 else _merged(operands), at
    if token.lstrip("-").isdigit():
        if tokens[at + 1 : at + 2] == [".."] and int(tokens[at + 2]) - int(token) < INTERVAL_MAX:
            return Set(tuple(range(int(token), int(tokens[at + 2]) + 1))), at + 3
        return int(token), at + 1
    if token in ("TRUE", "FALSE"):
        return token == "TRUE", at + 1
    if token.startswith('"') and len(token) > 1:
        return Text(token[1:-1], is_string=True), at + 1
    if token.isidentifier():  # a model value
        return Text(token), at + 1
    raise ValueError(token)


def _field(tokens: list[str], at: int) -> tuple[tuple[Value, Value], int]:
    arrow = tokens.index("|->", at + 1)
    if "\\" in (name := "".join(tokens[at:arrow])):  # TLC prints any key from JSON as it is, such as trace-id
        raise ValueError(name)
    value, end = _value(tokens, arrow + 1)
    return (Text(name), value), end


def _operand(tokens: list[str], at: int) -> tuple[Value, int]:
    """Parse `key :> value`, or a single value."""
    first, at = _value(tokens, at)
    if tokens[at] != ":>":
        return first, at
    value, at = _value(tokens, at + 1)
    return Function(((first, value),)), at


def _merged(operands: list[Value]) -> Function:
    """Return the functions joined by `@@`, which prefers the leftmost value for each argument."""
    functions = [each for each in operands if isinstance(each, Function)]
    if not functions or len(functions) < len(operands):
        raise ValueError("@@")
    pairs: dict[str, tuple[Value, Value]] = {}
    for pair in (pair for function in functions for pair in function.pairs):
        pairs.setdefault(repr(pair[0]), pair)  # a string and a model value of the same name differ only in `repr`
    return Function(tuple(pairs.values()))


def _many(
    tokens: list[str], at: int, end: str, separator: str, one: Callable[[list[str], int], tuple[_T, int]]
) -> tuple[list[_T], int]:
    found: list[_T] = []
    while tokens[at] != end:
        if found:
            if tokens[at] != separator:
                raise ValueError(tokens[at])
            at += 1
        item, at = one(tokens, at)
        found.append(item)
    return found, at + 1


# -- shapes ------------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Shape:
    """A type for a TLA+ value, which says how to decode the numbers in it back to the values of a trace.

    Attributes:
        domain: The manifest's domain of a single value, such as "node".
        member: The shape of the members of a set or sequence, or of the values of a function.
        index: The shape of the arguments of a function.
        fields: The shape of each field of a record.
    """

    domain: str = ""
    member: "Shape | None" = None
    index: "Shape | None" = None
    fields: Mapping[str, "Shape"] | None = None


def parse_shape(text: str, named: Mapping[str, str]) -> Shape:
    """Parse a manifest's description of a variable's type, such as `[node -> {ticket}]`.

    `named` has the text of each shape that may be referred to by name. Raises CannotCheck if the description is
    malformed.
    """
    tokens = _SHAPE_TOKEN.findall(text)
    try:
        shape, end = _shape(tokens, 0, named)
    except IndexError:
        end = -1
        shape = Shape()
    except ValueError as error:
        raise CannotCheck(f"the shape {text!r} of a variable cannot be read at {str(error)!r}") from error
    if end != len(tokens):
        raise CannotCheck(f"the shape {text!r} of a variable cannot be read to its end")
    return shape


def _shape(tokens: list[str], at: int, named: Mapping[str, str]) -> tuple[Shape, int]:
    token = tokens[at]
    if token in ("{", "<"):
        member, at = _shape(tokens, at + 1, named)
        _expect(tokens, at, "}" if token == "{" else ">")
        return Shape(member=member), at + 1
    if token == "[":
        index, at = _shape(tokens, at + 1, named)
        _expect(tokens, at, "->")
        member, at = _shape(tokens, at + 1, named)
        _expect(tokens, at, "]")
        return Shape(index=index, member=member), at + 1
    if token == "(":
        fields: dict[str, Shape] = {}
        while tokens[at] != ")":
            _expect(tokens, at + 2, ":")
            fields[tokens[at + 1]], at = _shape(tokens, at + 3, named)
            if tokens[at] not in (",", ")"):
                raise ValueError(tokens[at])
        return Shape(fields=fields), at + 1
    if not token.isidentifier():
        raise ValueError(token)
    if token in named:
        return parse_shape(named[token], named), at + 1
    return Shape(domain=token), at + 1


def _expect(tokens: list[str], at: int, token: str) -> None:
    if tokens[at] != token:
        raise ValueError(tokens[at])


# -- showing -----------------------------------------------------------------------------------------------------------

Decode = Callable[[str, int], str]
"""A function that takes a domain's name and a number that TLC sees, and returns the logged value as text."""


def show(value: Value, shape: Shape | None, decode: Decode) -> str:
    """Return a TLA+ value as readable text, with numbers decoded to logged values where `shape` gives their domain."""
    match value:
        case bool():
            return str(value).lower()
        case int():
            return decode(shape.domain, value) if shape is not None and shape.domain else str(value)
        case Text(text):  # this undoes `literals.as_ascii`
            return re.sub(r"\\\\|\\f([0-9a-f]{1,5});", lambda at: chr(int(at[1], 16)) if at[1] else at[0], text)
        case Set(members):
            inner = shape.member if shape is not None else None
            if shape is not None and shape.domain == "set":
                inner = Shape(domain="node")
            return "{" + ", ".join(show(member, inner, decode) for member in members) + "}"
        case Function(pairs):
            return _show_function(pairs, shape, decode)


def _show_function(pairs: tuple[tuple[Value, Value], ...], shape: Shape | None, decode: Decode) -> str:
    shape = shape or Shape()
    is_sequence = [key for key, _ in pairs] == list(range(1, len(pairs) + 1))
    if is_sequence and shape.index is None and not shape.fields:
        return "<" + ", ".join(show(value, shape.member, decode) for _, value in pairs) + ">"
    shown = []
    for key, value in pairs:
        name = show(key, shape.index, decode)
        shown.append(f"{name}: {show(value, (shape.fields or {}).get(name, shape.member), decode)}")
    return "(" + ", ".join(shown) + ")"


LINES_MAX: Final = 8
SHOWN_CHARACTERS_MAX: Final = 400


def cut(text: str, characters_max: int = SHOWN_CHARACTERS_MAX) -> str:
    """Return a text without its middle if it is long. The end of a value is often its most recent part."""
    half = characters_max // 2
    return text if len(text) <= characters_max else f"{text[:half]} … {text[-half:]}"


def changes(name: str, old: Value, new: Value, shape: Shape | None, decode: Decode) -> list[str]:
    """Return lines that say how a variable has changed, such as "term[a]: 1 → 2" or "votes: + {b}"."""
    lines = []
    for path, before, after, is_set in _differences(name, old, new, shape, decode):
        if is_set:
            lines.append(f"{path}: - {before}" if before else f"{path}: + {after}")
        else:
            lines.append(f"{path}: {before} → {after}")
    return _few(lines)


def _few(lines: list[str]) -> list[str]:
    return lines if len(lines) <= LINES_MAX else [*lines[:LINES_MAX], f"and {len(lines) - LINES_MAX} more differences"]


def differences(left: Value, operator: str, right: Value, shape: Shape | None, decode: Decode) -> list[str]:
    """Return lines that show where the sides of a false comparison of sets, functions or records differ.

    For membership, such as that of a message in the network, `left` is compared with the most similar member of
    `right`. The list is empty for simple values, and for operators other than equality and membership. `shape`
    describes `left`.
    """
    lines: list[str] = []
    if operator == "=" and isinstance(left, Set | Function) and type(left) is type(right):
        lines = list(_compared(left, right, shape, decode))
    elif operator == "\\in" and isinstance(left, Set | Function) and isinstance(right, Set) and right.members:
        found = [(list(_compared(left, member, shape, decode)), member) for member in right.members]
        lines, nearest = min(found, key=lambda pair: (len(pair[0]), sum(map(len, pair[0]))))
        lines.insert(0, f"the nearest of {len(found)}: {show(nearest, shape, decode)}")
    return _few(lines)


def _compared(left: Value, right: Value, shape: Shape | None, decode: Decode) -> Iterator[str]:
    for path, one, other, is_set in _differences("", left, right, shape, decode):
        at = f"at {path}: " if path else ""
        yield (
            f"{at}only {'left' if one else 'right'} has {one or other}" if is_set else f"{at}left {one}, right {other}"
        )


def _differences(
    path: str, left: Value | None, right: Value | None, shape: Shape | None, decode: Decode
) -> Iterator[tuple[str, str, str, bool]]:
    """Yield each path at which two values differ, both sides there, and whether those are the extra members of sets."""
    if left == right:
        return
    shape = shape or Shape()
    if isinstance(left, Function) and isinstance(right, Function):
        lefts, rights = ({_normal(key): item for key, item in side.pairs} for side in (left, right))
        for key in lefts | rights:
            name = show(key, shape.index, decode)
            inner = (shape.fields or {}).get(name, shape.member)
            yield from _differences(f"{path}[{name}]", lefts.get(key), rights.get(key), inner, decode)
    elif isinstance(left, Set) and isinstance(right, Set):
        for own, other in ((left, right), (right, left)):
            others = set(map(_normal, other.members))
            if only := tuple(member for member in own.members if _normal(member) not in others):
                text = show(Set(only), shape, decode)
                yield (path, text, "", True) if own is left else (path, "", text, True)
    else:
        sides = ["nothing" if side is None else show(side, shape, decode) for side in (left, right)]
        yield path, sides[0], sides[1], False


def _normal(value: Value) -> Value:
    """Return a value with its members and pairs sorted, because TLC may print equal values in different orders."""
    if isinstance(value, Set):
        return Set(tuple(sorted(set(map(_normal, value.members)), key=repr)))
    if isinstance(value, Function):
        pairs = [(_normal(key), _normal(item)) for key, item in value.pairs]
        return Function(
            tuple(sorted(pairs, key=lambda pair: (pair[0], "") if isinstance(pair[0], int) else (0, repr(pair))))
        )
    return value
