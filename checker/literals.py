"""JSON values as TLA+ literals, for the domains of type `value`, and TLC's values as JSON.

Arrays are sequences and objects are records. What JSON lacks is written as in Apalache's Informal Trace Format
(ADR-015): {"#set": [1, 2]} and {"#map": [[key, value], ...]}.
"""

import re
from typing import Final

from checker.tla_value import Function, Set, Text, Value

NULL: Final = "TraceNull"
"""JSON's null is a model value, because TLC can compare nothing else with values of every type."""

INTEGER_MAX: Final = 2**31 - 1
"""TLC's integers have 32 bits."""

CORRUPTION: Final = 1_000
"""How far a canary moves an integer. Its neighbour might be another choice that the spec allows."""

_ESCAPES: Final = {"\\": "\\\\", '"': '\\"', "\n": "\\n", "\t": "\\t", "\r": "\\r"}
_UNESCAPED: Final = {escape: character for character, escape in _ESCAPES.items()}


def literal(value: object, *, sets: bool = False) -> str:
    """The TLA+ for a JSON value; with `sets`, its arrays are sets. Raises ValueError if TLC has no such value."""
    match value:
        case None:
            return NULL
        case bool():
            return str(value).upper()
        case int() if abs(value) <= INTEGER_MAX:
            return str(value)
        case str():
            return '"' + "".join(map(_escaped, value)) + '"'
        case {"#set": list(members)}:
            return "{" + ", ".join(literal(member, sets=sets) for member in members) + "}"
        case {"#map": list(pairs)} if all(isinstance(pair, list) and len(pair) == 2 for pair in pairs):
            mapped = [f"{literal(key, sets=sets)} :> {literal(item, sets=sets)}" for key, item in pairs]
            return f"({' @@ '.join(mapped)})" if mapped else "<<>>"
        case list() if sets:
            return literal({"#set": value}, sets=sets)
        case list() | tuple():
            return f"<<{', '.join(map(literal, value))}>>"
        case dict() if value and all(map(_is_field_name, value)):
            return f"[{', '.join(f'{key} |-> {literal(item, sets=sets)}' for key, item in value.items())}]"
        case dict():
            return literal({"#map": [list(pair) for pair in value.items()]}, sets=sets)
    raise ValueError(f"TLC has only integers of 32 bits, and not {value!r}; a domain of type rank takes larger ones")


def corrupted(value: object) -> object:
    """A different value that TLC can compare with this one."""
    match value:
        case bool():
            return not value
        case int():
            return value + CORRUPTION if value + CORRUPTION <= INTEGER_MAX else value - CORRUPTION
        case str():
            return value + "?"
        case {"#set": list(members)}:
            return {"#set": [*members, None]}
        case {"#map": [[key, item], *rest]}:
            return {"#map": [[key, corrupted(item)], *rest]}
        case [first, *rest]:
            return [corrupted(first), *rest]
        case dict() if value and "#map" not in value:
            key = next(iter(value))
            return {**value, key: corrupted(value[key])}
        case _:
            return [None]


def as_json(value: Value) -> object:
    """The JSON whose `literal` is this value. Model values other than NULL become strings."""
    match value:
        case Text(text):
            return None if text == NULL else re.sub(r"\\.", lambda escape: _UNESCAPED.get(escape[0], escape[0]), text)
        case Set(members):
            return {"#set": [as_json(member) for member in members]}
        case Function(pairs):
            keys, items = [as_json(key) for key, _ in pairs], [as_json(item) for _, item in pairs]
            if keys == list(range(1, len(pairs) + 1)):
                return items
            if all(isinstance(key, str) for key in keys):
                return dict(zip(keys, items, strict=True))
            return {"#map": [list(pair) for pair in zip(keys, items, strict=True)]}
        case _:
            return value


def _is_field_name(key: str) -> bool:
    return key.isascii() and key.isidentifier() and key[0].islower()  # reserved words begin with a capital


def _escaped(character: str) -> str:
    """TLC reads only ASCII, and no backquote. Any other character becomes a form feed and its code point."""
    if character in _ESCAPES:
        return _ESCAPES[character]
    return character if " " <= character <= "~" and character != "`" else f"\\f{ord(character):x};"
