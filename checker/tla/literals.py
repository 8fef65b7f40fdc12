"""JSON values as TLA+ literals, for the domains of type `value`, and TLC's values as JSON.

Arrays are sequences and objects are records. What JSON lacks is written as in Apalache's Informal Trace Format
(ADR-015): {"#set": [1, 2]} and {"#map": [[key, value], ...]}. That format's {"#bigint": "12"} and {"#tup": [1, 2]}
are read too.
"""

import re
from collections.abc import Collection
from functools import partial
from typing import Final

from msgspec import UNSET

from checker.tla.tla_value import Function, Set, Text, Value, parse

NULL: Final = "TraceNull"
"""The name of the TLA+ model value that represents JSON's null.

A model value is used because TLC can compare nothing else with values of every type.
"""

ABSENT: Final = "TraceAbsent"
"""The name of the TLA+ model value for an optional field that an event lacks. Python code uses UNSET for it."""

INTEGER_MAX: Final = 2**31 - 1
"""The largest integer that TLC can represent, since its integers have 32 bits."""

CORRUPTION: Final = 1_000
"""The amount by which an integer is changed to make a deliberately wrong trace.

The amount is large because the spec might allow a neighbouring value too.
"""

_ESCAPES: Final = {"\\": "\\\\", '"': '\\"', "\n": "\\n", "\t": "\\t", "\r": "\\r"}
_IN_LITERAL: Final = str.maketrans(_ESCAPES | {"\f": "\\f"})
_UNREADABLE: Final = re.compile(r"[^\t\n\r -_a-~]")
_UNESCAPED: Final = {escape: character for character, escape in _ESCAPES.items()}


def model_constants(model_values: Collection[str]) -> dict[str, str]:
    """Return a mapping from each constant that a generated TLA+ module declares to the name of its model value.

    The result covers `model_values`, and the model values for null and for absent fields.
    """
    return {NULL: NULL, ABSENT: ABSENT} | {_constant(name): name for name in model_values}


def with_model_values(formula: str, model_values: Collection[str]) -> str:
    """Return a TLA+ formula whose strings are those that TLC gets for logged text: a model value, or else ASCII."""

    def converted(string: re.Match[str]) -> str:
        return _constant(string[1]) if string[1] in model_values else as_ascii(string[0]).replace("\f", "\\f")

    return re.sub(r'"((?:[^"\\\n]|\\.)*)"', converted, formula)


def literal(value: object, *, sets: bool = False, model_values: Collection[str] = ()) -> str:
    """Convert a JSON value to the text of a TLA+ literal. For example, `{"a": [1]}` becomes `[a |-> <<1>>]`.

    Args:
        sets: Whether arrays become sets instead of sequences.
        model_values: The strings that stand for TLC's model values.

    Raises:
        ValueError: TLC cannot represent the value, such as a float or an integer of more than 32 bits.
    """
    if value is UNSET:
        return ABSENT
    inner = partial(literal, sets=sets, model_values=model_values)
    match value:
        case None:
            return NULL
        case bool():
            return str(value).upper()
        case int() if abs(value) <= INTEGER_MAX:
            return str(value)
        case str() if value in model_values:
            return _constant(value)
        case str():
            return '"' + as_ascii(value).translate(_IN_LITERAL) + '"'
        case {"#bigint": str(digits)}:
            return inner(int(digits))
        case {"#tup": list(items)}:
            return inner(tuple(items))
        case {"#set": list(members)}:
            return "{" + ", ".join(inner(member) for member in members) + "}"
        case {"#map": list(pairs)} if all(isinstance(pair, list) and len(pair) == 2 for pair in pairs):
            mapped = [f"{inner(key)} :> {inner(item)}" for key, item in pairs]
            return f"({' @@ '.join(mapped)})" if mapped else "<<>>"
        case list() if sets:
            return inner({"#set": value})
        case list() | tuple():
            return f"<<{', '.join(map(inner, value))}>>"
        case dict() if value and all(_is_field_name(key) and key not in model_values for key in value):
            return f"[{', '.join(f'{key} |-> {inner(item)}' for key, item in value.items())}]"
        case dict():
            return inner({"#map": [list(pair) for pair in value.items()]})
    raise ValueError(f"TLC has only integers of 32 bits, and not {value!r}; a domain of type rank takes larger ones")


def corrupted(value: object) -> object:
    """Return a JSON value that differs from `value`, but that TLC can compare with it without a type error."""
    match value:
        case bool():
            return not value
        case int():
            return value + CORRUPTION if value + CORRUPTION <= INTEGER_MAX else value - CORRUPTION
        case str():
            return value + "?"
        case {"#bigint": str(digits)}:
            return corrupted(int(digits))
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
    """Convert a parsed TLA+ value to JSON data, as the inverse of `literal`.

    The model value for null becomes None, and other model values become strings.
    """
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


def from_text(text: str) -> object:
    """Convert a value written in TLA+ to JSON data. For example, `[a |-> <<1>>]` becomes `{"a": [1]}`.

    Raises ValueError if the text is anything but a literal value. No expression is evaluated.
    """
    value = parse(f"({text})")
    if isinstance(value, Text) and not value.is_string and not value.text.isidentifier():
        raise ValueError(text)
    return as_json(value)


def _constant(model_value: str) -> str:
    return f"{model_value}__"  # as long as the string with its quotes, so bulleted lists stay aligned


def _is_field_name(key: str) -> bool:
    return key.isascii() and key.isidentifier() and key[0].islower()  # reserved words begin with a capital


def as_ascii(text: str) -> str:
    """Return the string that TLC gets for a text.

    TLC reads only ASCII, and no backquote. Any other character becomes a form feed followed by its code point.
    """
    return _UNREADABLE.sub(lambda found: f"\f{ord(found[0]):x};", text)
