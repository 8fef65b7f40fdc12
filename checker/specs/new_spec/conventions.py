"""Guesses which fields of a log's records have their name, their node and their time, from the usual names of fields.

Only `checker new-spec` guesses. It writes each guess into its output, where the user can correct it.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from checker.errors import CannotCheck
from checker.trace.clocks import read_clocks
from checker.trace.logs import TIME_FIELDS
from checker.trace.omissions import plain

Flat = Mapping[str, Any]
"""A logged record as a mapping from each dotted path to its value."""

SAMPLED_MAX: Final = 10_000
MESSAGE_KEYS: Final = ("msg", "message", "MESSAGE", "text")
NODE_KEYS: Final = ("node", "node_id", "nid", "host", "server", "replica", "process", "self")
_NAME_KEYS: Final = ("event", "event.name", "event_name", "event_type", "action", "op", "kind", "type", "name")
_TIME_KEYS: Final = frozenset(
    map(plain, (*TIME_FIELDS, "t", "date", "datetime", "ms", "time_ms", "time_us", "time_ns"))
)
_VARYING: Final = re.compile(r"(?<!\w)(?=[^\W\d]*+\d)\w++")


def flattened(value: object, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted path and the value of each part of a record, at every depth."""
    for key, item in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield f"{prefix}{key}", item
        yield from flattened(item, f"{prefix}{key}.")


def sample_of(records: Sequence[Mapping[str, Any]]) -> list[Flat]:
    """Return at most `SAMPLED_MAX` records from all over a log, flattened."""
    return [dict(flattened(record)) for record in records[:: len(records) // SAMPLED_MAX + 1]]


def find(names: Iterable[str], paths: Iterable[str]) -> str | None:
    """Return the least nested path whose last key matches one of the names, or None."""
    wanted = set(map(plain, names))
    found = (path for path in paths if plain(path.rpartition(".")[2]) in wanted)
    return min(found, key=lambda path: path.count("."), default=None)


def common_paths(records: Sequence[Flat]) -> list[str]:
    """Return the paths that every record has."""
    return [path for first in records[:1] for path in first if all(path in record for record in records)]


def generalised(name: str) -> str:
    """Return a sentence with `*` for each word that has a digit, as in "became leader at term *". Names stay whole."""
    return _VARYING.sub("*", name) if " " in name else name


def action_path(records: Sequence[Flat], actions: Iterable[str]) -> str | None:
    """Return the path at which most records have the name of an action, or None.

    A single name in a few records, such as the component "WRITE", counts only if no usual field has the names.
    """
    names = set(map(plain, actions))
    found: dict[str, Counter[str]] = {}
    for record in records:
        for path, value in record.items():
            if isinstance(value, str) and plain(value) in names:
                found.setdefault(path, Counter())[plain(value)] += 1
    best = max(found, key=lambda path: found[path].total(), default=None)
    if best and len(found[best]) == 1 and 2 * found[best].total() < len(records):
        return best if name_path(records) in (None, best) else None
    return best


def name_path(records: Sequence[Flat]) -> str | None:
    """Return the usual field for a record's name that most records have, or None.

    A field `id` is the name if it identifies the message, as in the logs of MongoDB, and not the record or a request.
    """

    def is_frequent(path: str) -> bool:
        return 2 * sum(isinstance(record.get(path), str | int) for record in records) > len(records)

    path = next(filter(is_frequent, (*_NAME_KEYS, *MESSAGE_KEYS)), None)
    if path in MESSAGE_KEYS and is_frequent("id"):
        pairs = {(str(record.get("id")), generalised(str(record.get(path)))) for record in records}
        is_one_to_one = all(2 * len(pairs) < 3 * len(set(values)) for values in zip(*pairs, strict=True))
        if is_one_to_one and len(pairs) < len(records):
            return "id"
    return path


def time_path(records: Sequence[Flat]) -> str | None:
    """Return a path with a usual name at which every record has a time, or None."""
    for path in sorted(common_paths(records), key=lambda path: path.count(".")):
        if _TIME_KEYS.issuperset(map(plain, path.split("."))):
            with suppress(CannotCheck):
                read_clocks([record[path] for record in records], [""] * len(records), str)
                return path
    return None
