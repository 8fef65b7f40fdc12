"""The comparison of a response with the model's prediction.

A prediction describes the whole response: a field that the prediction lacks must be absent. Empty and absent values are
equal, as SDKs hardly distinguish them. Where the server has a choice, the prediction has a `Chosen` or one of the
patterns below.
"""

import reprlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from operator import eq
from typing import Any, Final

from tracegen.amberio.model.steps import Chosen, Document

Learned = dict[Chosen, Any]
"""The actual value of each `Chosen` placeholder, as far as responses have revealed it."""

_EMPTY: Final[tuple[object, ...]] = (None, "", b"", [], (), {})
_BRIEF: Final = reprlib.Repr()
_BRIEF.maxstring = _BRIEF.maxother = 100
_BRIEF.maxdict = _BRIEF.maxlist = 12


@dataclass(frozen=True)
class Satisfying:
    """A pattern that matches any value for which the predicate `holds` is true."""

    description: str
    holds: Callable[[Any], object] = field(compare=False, repr=False)


ANY: Final = Satisfying("anything", lambda _: True)
PRESENT: Final = Satisfying("not empty", lambda value: value not in _EMPTY)


@dataclass(frozen=True)
class Including:
    """A pattern that matches a dictionary whose given fields match. Other fields are ignored."""

    fields: Document


@dataclass(frozen=True)
class Unordered:
    """A pattern that matches a list with exactly the given items, in any order."""

    items: Sequence[object]


@dataclass(frozen=True)
class OneOf:
    """A pattern that matches a value if any of the given options matches it."""

    options: Sequence[object]


def difference(predicted: Any, found: Any, learned: Learned) -> str:
    """Describe the first difference between a value and its predicted pattern, or return "" if they match.

    An example of the result is ".Contents.0.Size is 5; predicted: 7". Values found for new `Chosen` placeholders are
    added to `learned`, even if a later field differs.
    """
    match predicted:
        case Chosen() if predicted in learned or found not in _EMPTY:
            predicted = learned.setdefault(predicted, found)
        case dict() if isinstance(found, dict | None):
            found = found or {}
            return _first(((name, predicted.get(name), found.get(name)) for name in predicted | found), learned)
        case list() | tuple() if isinstance(found, list | tuple) and len(found) == len(predicted):
            return _first(zip(range(len(found)), predicted, found, strict=True), learned)
        case Including(fields) if isinstance(found, dict):
            return _first(((name, each, found.get(name)) for name, each in fields.items()), learned)
        case Unordered(items) if len(found or ()) == len(items):
            return _unordered(items, list(found or ()), learned)
        case OneOf(options) if any(matches(each, found, learned) for each in options):
            return ""
        case Satisfying() if predicted.holds(found):
            return ""
    if predicted == found or (predicted in _EMPTY and found in _EMPTY):
        return ""
    if isinstance(predicted, bytes) and isinstance(found, bytes) and max(len(predicted), len(found)) > 16:
        same = sum(takewhile(bool, map(eq, predicted, found)))
        return f" has {len(found)} bytes; predicted: {len(predicted)}; they differ from offset {same}"
    return f" is {_BRIEF.repr(found)}; predicted: {_BRIEF.repr(predicted)}"


def matches(predicted: object, found: object, learned: Learned) -> bool:
    """Return whether a value matches its predicted pattern.

    Values found for new `Chosen` placeholders are added to `learned` only on a match.
    """
    known = len(learned)
    if not difference(predicted, found, learned):
        return True
    while len(learned) > known:
        learned.popitem()
    return False


def _first(fields: Iterable[tuple[object, object, object]], learned: Learned) -> str:
    for name, predicted, found in fields:
        if predicted != found and (differs := difference(predicted, found, learned)):
            return f".{name}{differs}"
    return ""


def _unordered(items: Sequence[object], found: list[object], learned: Learned) -> str:
    """Pair each predicted item with a member of `found`. Return "", or a description of an unmatched item.

    Items with the fewest candidates go first, so that an item with an unknown id does not take another's place.
    """
    for item in sorted(items, key=lambda item: sum(matches(item, each, dict(learned)) for each in found)):
        at = next((at for at, each in enumerate(found) if matches(item, each, learned)), None)
        if at is None:
            return f" lacks {_BRIEF.repr(item)}; it has {_BRIEF.repr(found)}"
        del found[at]
    return ""
