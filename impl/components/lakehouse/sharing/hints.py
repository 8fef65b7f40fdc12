"""Uses the hints of a Delta Sharing query to skip data files. No I/O.

Clients filter the rows again, so a hint that is not understood must keep the file.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import date
from typing import Any, Final

import msgspec

from impl.components.lakehouse.catalog.formats.tables import Json

_VALUES: Final[dict[str, Callable[[Any], Any]]] = {
    **dict.fromkeys(("byte", "short", "integer", "long"), int),
    "string": str,
    "date": date.fromisoformat,
}
"""The parser of values for each Spark type whose file statistics are used to skip files.

Floats are excluded because their bounds ignore NaN, and timestamps because their bounds are rounded.
"""
_POSSIBLE: Final[dict[str, Callable[[Any, Any, Any], bool]]] = {
    "equal": lambda low, high, value: low <= value <= high,
    "lessThan": lambda low, high, value: low < value,
    "lessThanOrEqual": lambda low, high, value: low <= value,
    "greaterThan": lambda low, high, value: high > value,
    "greaterThanOrEqual": lambda low, high, value: high >= value,
}
_OF_SQL: Final = dict(zip(("=", "<", "<=", ">", ">="), _POSSIBLE, strict=True))
_SQL: Final = re.compile(r"(\w+) *(=|<=?|>=?) *(?:'([^'\\]*)'|(-?\d+))")
_NOT_UNDERSTOOD: Final = (LookupError, TypeError, ValueError, RecursionError)


def predicate_of(json_hint: str | None, sql_hints: Sequence[str]) -> Json:
    """Combine a query's JSON and SQL predicate hints into one JSON `and` predicate, ignoring unparsable hints."""
    children = []
    with suppress(*_NOT_UNDERSTOOD):
        children.append(msgspec.json.decode(json_hint or ""))
    for hint in sql_hints:
        if found := _SQL.fullmatch(hint.strip("() ")):
            literal = {"value": found[4], "valueType": "long"} if found[4] else {"value": found[3]}
            children.append({"op": _OF_SQL[found[2]], "children": [{"name": found[1]}, literal]})
    return {"op": "and", "children": children}


def may_match(predicate: Json, file: Json, types: Json) -> bool:
    """Return whether a data file may contain a row that satisfies the predicate. If in doubt, return True.

    Args:
        file: The fields of the file's `add` action, with its partition values and statistics.
        types: The Spark type of each column, by column name.
    """
    with suppress(*_NOT_UNDERSTOOD):
        if predicate["op"] in ("and", "or"):
            return (all if predicate["op"] == "and" else any)(
                may_match(each, file, types) for each in predicate["children"]
            )
        column, literal = predicate["children"]
        read = _VALUES[types[column["name"]]]
        if read is not str or literal.get("valueType", "string") == "string":
            low, high = _bounds(file, column["name"], is_text=read is str)
            return _POSSIBLE[predicate["op"]](read(low), read(high), read(literal["value"]))
    return True


def up_to(rows: int, files: Sequence[Json]) -> Iterator[Json]:
    """Yield files in order until their statistics show that together they have at least `rows` rows."""
    for file in files:
        if rows <= 0:
            return
        yield file
        with suppress(*_NOT_UNDERSTOOD):
            rows -= msgspec.json.decode(file["stats"])["numRecords"]


def _bounds(file: Json, column: str, is_text: bool) -> tuple[object, object]:
    if value := file["partitionValues"].get(column):
        return value, value
    statistics = msgspec.json.decode(file["stats"])
    low, high = statistics["minValues"][column], statistics["maxValues"][column]
    return (low or "", high + "\U0010ffff") if is_text else (low, high)  # texts may have been cut short
