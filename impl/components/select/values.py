"""The values of a query: those of JSON, times, and MISSING. Records have no schema, so types are dynamic. Pure."""

from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import Decimal
from itertools import chain, count
from typing import Any, Final, NamedTuple

import msgspec

from impl.components.select.query import QueryError

MISSING: Final = msgspec.UNSET
"""The value of a field that a record lacks. It counts as NULL, but is left out of JSON."""
NUMBERS: Final = (int, float, Decimal)
ResultRow = Sequence[tuple[str, object]]


class Fields(NamedTuple):
    """A CSV record, and the names in its header. Each field is also known by its position: `_1`, `_2`…"""

    names: Sequence[str]
    values: Sequence[str]


class Name(NamedTuple):
    """The name of a field. Its case counts only if it is quoted."""

    text: str
    is_quoted: bool


def is_null(value: object) -> bool:
    """Is it NULL or MISSING?"""
    return value is None or value is MISSING


def row_of(record: object) -> ResultRow:
    """All fields of a record."""
    if isinstance(record, Fields):
        unnamed = (f"_{position}" for position in count(len(record.names) + 1))
        return list(zip(chain(record.names, unnamed), record.values, strict=False))
    return list(record.items()) if isinstance(record, dict) else [("_1", record)]


def member(value: object, step: Name | int) -> object:
    """A field of a record, or an element of an array. Raises QueryFault for a column that a CSV header lacks."""
    if isinstance(step, int):
        return value[step] if isinstance(value, list) and 0 <= step < len(value) else MISSING
    if isinstance(value, Fields):
        position = _position(value.names, step)
        if position is None and step.text.startswith("_") and step.text[1:].isdecimal():
            position = int(step.text[1:]) - 1
        if position is None:
            raise QueryError(f"There is no column {step.text!r}; use FileHeaderInfo USE, or positions such as _1.")
        return member(value.values, position)
    if not isinstance(value, dict) or (position := _position(names := list(value), step)) is None:
        return MISSING
    return value[names[position]]


def number(value: Any) -> int | float:
    """A number, or a text as a number. Raises ValueError, TypeError."""
    if isinstance(value, int) or (isinstance(value, str) and value.strip().lstrip("+-").isdecimal()):
        return int(value)
    return float(value)


def text(value: object) -> str:
    """A value as CSV shows it."""
    if isinstance(value, str):
        return value
    return "" if is_null(value) else msgspec.json.encode(value).decode().strip('"')


def timestamp(value: object) -> datetime:
    """A time, or one in ISO 8601; UTC is the default zone. Raises ValueError."""
    moment = value if isinstance(value, datetime) else datetime.fromisoformat(text(value).removesuffix("T"))
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def _position(names: Sequence[str], wanted: Name) -> int | None:
    if wanted.text in names:
        return names.index(wanted.text)
    alike = (at for at, name in enumerate(names) if name.lower() == wanted.text.lower())
    return None if wanted.is_quoted else next(alike, None)
