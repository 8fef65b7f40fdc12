"""Converts TLA+ values to plain Python, and compares them with the values that a driver returns."""

from collections.abc import Iterable, Iterator, Mapping, Set
from typing import Any

from checker.tla import tla_value
from checker.tla.literals import as_json


class _HashableDict(dict[Any, Any]):
    """A record or function that is a member of a set, or a key."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


def plain(value: tla_value.Value) -> Any:
    """Return a new Python value for a TLA+ value. A function on 1..n becomes a tuple, and any other a dict."""
    match value:
        case tla_value.Set(members):
            return {frozen(plain(member)) for member in members}
        case tla_value.Function(pairs):
            return _sequence_or({frozen(plain(key)): plain(item) for key, item in pairs})
        case _:
            return as_json(value)


def set_of(members: Iterable[object]) -> frozenset[Any]:
    """Return a set for a driver's state. Unlike in a Python set, the members may be dicts, lists and sets."""
    return frozenset(map(frozen, members))


def frozen(value: object) -> Any:
    """Return a hashable copy of a value, in which collections are equal if they mean the same in TLA+.

    For example, `["a"]`, `("a",)` and `{1: "a"}` are the same sequence.
    """
    match value:
        case Set():
            return set_of(value)
        case Mapping():
            return _sequence_or(_HashableDict({frozen(key): frozen(item) for key, item in value.items()}))
        case [*items]:
            return tuple(map(frozen, items))
        case _:
            return value


def differences(path: str, code: object, spec: object) -> Iterator[str]:
    """Yield a sentence for each place at which two results of `frozen` differ. `path` names the whole value."""
    if code == spec:
        return
    if isinstance(code, dict) and isinstance(spec, dict) and code.keys() == spec.keys():
        for key in spec:
            yield from differences(f"{path}[{shown(key)}]", code[key], spec[key])
    elif isinstance(code, frozenset) and isinstance(spec, frozenset):
        for side, extra in (("code", code - spec), ("spec", spec - code)):
            if extra:
                yield f"{path} has {shown(extra)} only in the {side}"
    else:
        yield f"{path} is {shown(code)} in the code, and {shown(spec)} in the spec"


def shown(value: object) -> str:
    """Return a value in Python's syntax, with sets sorted so that the text is the same in every run."""
    match value:
        case Set():
            return "{" + ", ".join(sorted(map(shown, value))) + "}" if value else "set()"
        case dict():
            return "{" + ", ".join(f"{shown(key)}: {shown(item)}" for key, item in value.items()) + "}"
        case tuple():
            return "(" + ", ".join(map(shown, value)) + (",)" if len(value) == 1 else ")")
        case _:
            return repr(value)


def _sequence_or(function: dict[Any, Any]) -> object:
    indices = range(1, len(function) + 1)
    return tuple(function[index] for index in indices) if function.keys() == set(indices) else function
