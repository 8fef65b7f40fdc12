"""Reads the times and vector clocks by which a manifest's [order] sorts events. No other value is taken for one."""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from itertools import pairwise
from typing import Any, Final, NamedTuple

from checker.errors import CannotCheck
from checker.trace.mapping import DURATION, Duration

Instant = int | float

COUNTS_AN_EVENT_MAX: Final = 1000
"""The most that an entry of an array may have counted for each event of the run, if the array is a vector clock."""

_NUMBER: Final = "a number"
_NAMED: Final = "an object of counts"
_PAIRS: Final = "a list of pairs"
_ARRAY: Final = "an array of counts"
_UNITS_NS: Final = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9}
_FRACTION: Final = re.compile(r"\.[0-9]+")
_SECONDS: Final = frozenset(("seconds", "secs", "sec", "tv_sec", "secs_since_epoch", "epochSecond"))
_NANOSECONDS: Final = frozenset(("nanos", "nanoseconds", "nsec", "tv_nsec", "nanos_since_epoch", "nanoOfSecond"))


class Clocks(NamedTuple):
    """A sortable number for each event.

    A time becomes nanoseconds since 1970, unless it is a plain number, whose unit is not known.
    A vector clock becomes the sum of its entries, which is larger than the sum of
    every earlier clock. Unlike a time, it never runs backwards, so it overrules the order of the lines.
    """

    instants: list[Instant]
    are_vectors: bool
    are_numbers: bool


def read_clocks(values: Sequence[Any], nodes: Sequence[str], place: Callable[[int], str]) -> Clocks:
    """Convert the value that each event has at `order.field`.

    Args:
        nodes: The node of each event.
        place: A function that returns the file and line of the event at an index, for messages.

    Raises:
        CannotCheck: A value is neither a time nor a vector clock, or the values are of several forms.
    """
    instants, first = [], ""
    for index, value in enumerate(values):
        if (read := _read(value)) is None:
            raise CannotCheck(
                f"{place(index)}: has no number, time or vector clock to order it by; correct order.field"
            )
        if read[0] != (first := first or read[0]):
            raise CannotCheck(
                f"{place(index)}: order.field is {read[0]}, but {first} in {place(0)}; log all times in one form"
            )
        instants.append(read[1])
    doubt = (
        _doubt_on_names(values, nodes)
        if first == _NAMED
        else _doubt_on_arrays(values, nodes)
        if first == _ARRAY
        else ""
    )
    if doubt:
        raise CannotCheck(
            f"{place(0)}: order.field is {values[0]!r}, which is not a vector clock, because {doubt}; log a time as "
            "one number, or a vector clock as an object with the names that log.node gives"
        )
    return Clocks(instants, first in (_NAMED, _PAIRS, _ARRAY), first == _NUMBER)


def duration(value: Duration, key: str, *, of_numbers: bool) -> Instant:
    """Return a duration in the unit of the instants. `of_numbers` says whether that unit is not known.

    Raises CannotCheck, naming the manifest's `key`, if the duration has a unit and the times have none, or vice versa.
    """
    if isinstance(value, str) and (found := re.match(DURATION, value)):
        if of_numbers:
            raise CannotCheck(f"{key} is {value!r}, but the times are plain numbers; give a number in their unit")
        return int(Decimal(found[1]) * _UNITS_NS[found[2]])
    if value and not of_numbers:
        raise CannotCheck(f'{key} is {value:g}, which has no unit; write a text such as "{value:g}ms"')
    return int(value) if float(value).is_integer() else float(value)


def _read(value: Any) -> tuple[str, Instant] | None:
    """Return the form of a value in words, and its instant, or None if it has no known form."""
    with suppress(ValueError, TypeError):
        match value:
            case bool():
                return None
            case int() | float():
                return _NUMBER, value
            case str():
                return (_NUMBER, int(value)) if value.isdecimal() else _time(value)
            case dict() if value and value.keys() <= _SECONDS | _NANOSECONDS:  # Protobuf omits a part that is 0
                parts = (_count(part) * (10**9 if key in _SECONDS else 1) for key, part in value.items())
                return "seconds and nanoseconds", sum(parts)
            case dict():
                return _NAMED, sum(map(_count, value.values()))
            case list() if value and isinstance(value[0], list):
                return _PAIRS, sum(_count(count) for _, count in value)
            case list() if all(isinstance(count, int) for count in value):
                return _ARRAY, sum(value)
    return None


def _count(value: object) -> int:
    if not isinstance(value, int | str):
        raise TypeError
    return int(value)


def _time(text: str) -> tuple[str, int]:
    """Convert an RFC 3339 time to nanoseconds since 1970, keeping the digits that `datetime` would drop."""
    time, fraction = datetime.fromisoformat(text), _FRACTION.search(text)
    whole = time.replace(microsecond=0, tzinfo=time.tzinfo or UTC).timestamp()
    form = f"a time {'with' if time.tzinfo else 'without'} a zone"
    return form, int(whole) * 10**9 + (int(fraction[0][1:10].ljust(9, "0")) if fraction else time.microsecond * 1000)


def _doubt_on_names(clocks: Sequence[dict[str, int]], nodes: Sequence[str]) -> str:
    """Return why objects are not vector clocks, or "" if they are."""
    return "none of its keys is a node" if set(nodes).isdisjoint(set().union(*clocks)) else ""


def _doubt_on_arrays(clocks: Sequence[list[int]], nodes: Sequence[str]) -> str:
    """Return why arrays are not vector clocks, or "" if they are. They may be [seconds, nanoseconds], for example."""
    if max(max(clock, default=0) for clock in clocks) > COUNTS_AN_EVENT_MAX * len(clocks):
        return "its entries are too large to count the run's events"
    by_node = sorted(zip(nodes, map(sum, clocks), clocks, strict=True))
    for (node, _, before), (other, _, after) in pairwise(by_node):
        if node == other and any(map(int.__gt__, before, after)):
            return f"neither of {before} and {after} on the node {node} follows the other"
    return ""
