"""The values of a query: those of JSON, times, and MISSING. Records have no schema, so types are dynamic. Pure."""

from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import ROUND_HALF_UP, Context, Decimal
from itertools import chain, count
from typing import Any, Final, NamedTuple

import msgspec

from impl.components.select.query import QueryError

MISSING: Final = msgspec.UNSET
"""The value of a field that a record lacks. It counts as NULL, but is left out of JSON."""
NUMBERS: Final = (int, float, Decimal)
DECIMALS: Final = Context(prec=38, rounding=ROUND_HALF_UP, Emin=-999, Emax=999)
"""The arithmetic of the type DECIMAL, which has 38 digits in Amazon S3 and in Parquet's usual encoding."""
JSON: Final = msgspec.json.Encoder(decimal_format="number")
Number = Any
"""An int, a float or a Decimal. The last two cannot be operands of one operation; `numbers` converts them."""
ResultRow = Sequence[tuple[str, object]]


class Fields(NamedTuple):
    """A CSV record, and the names in its header. Each field is also known by its position: `_1`, `_2`…"""

    names: Sequence[str]
    values: Sequence[str]


class Name(NamedTuple):
    """The name of a field in a query. The name is case-sensitive only if it is quoted."""

    text: str
    is_quoted: bool


def is_null(value: object) -> bool:
    """Return whether a value is SQL NULL (None) or MISSING (an absent field)."""
    return value is None or value is MISSING


def row_of(record: object) -> ResultRow:
    """Return all fields of a record as pairs of name and value. An unnamed field is named by position, as in `_1`."""
    if isinstance(record, Fields):
        unnamed = (f"_{position}" for position in count(len(record.names) + 1))
        return list(zip(chain(record.names, unnamed), record.values, strict=False))
    return list(record.items()) if isinstance(record, dict) else [("_1", record)]


def member(value: object, step: Name | int) -> object:
    """Return a record's field by name, or an array's element by index, or MISSING if there is none.

    For a CSV record, raises QueryError if the name is neither in the header nor a position such as `_1`.
    """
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


def number(value: Any) -> Number:
    """Return a number unchanged, or a numeric string as an int or a float. Raises ValueError or TypeError otherwise."""
    if isinstance(value, Decimal):
        return value
    if isinstance(value, int) or (isinstance(value, str) and value.strip().lstrip("+-").isdecimal()):
        return int(value)
    return float(value)


def decimal(value: Any) -> Decimal:
    """Convert a finite number or a numeric string to a Decimal. Raises ValueError or TypeError otherwise."""
    checked = number(value)
    if not (exact := Decimal(value if isinstance(value, str) else str(checked))).is_finite():
        raise ValueError(f"{exact} is not a decimal number")
    return DECIMALS.create_decimal(exact)


def numbers(left: object, right: object) -> tuple[Number, Number]:
    """Convert the two operands of an arithmetic operation to numbers. If either is a Decimal, both are."""
    convert = decimal if isinstance(left, Decimal) or isinstance(right, Decimal) else number
    return convert(left), convert(right)


def text(value: object) -> str:
    """Format a value for CSV output: a string as it is, NULL as "", and anything else as in JSON."""
    if isinstance(value, str):
        return value
    return "" if is_null(value) else JSON.encode(value).decode().strip('"')


def timestamp(value: object) -> datetime:
    """Convert a datetime or an ISO 8601 string to an aware datetime, assuming UTC if it has no zone.

    Raises ValueError if the value cannot be parsed.
    """
    moment = value if isinstance(value, datetime) else datetime.fromisoformat(text(value).removesuffix("T"))
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def _position(names: Sequence[str], wanted: Name) -> int | None:
    if wanted.text in names:
        return names.index(wanted.text)
    alike = (at for at, name in enumerate(names) if name.lower() == wanted.text.lower())
    return None if wanted.is_quoted else next(alike, None)
