"""Decides which kind of event a record of a log is, and whether a record that is none may be left out.

A filter or a pattern may not drop a record that is, or nearly is, an event, because a slip in the log or the manifest
would hide a step from the spec. To drop such records on purpose, `ignored` must list their name in full.
"""

from collections import Counter
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any, Final

from msgspec import UNSET

from checker.trace.manifest import EventKind, Manifest
from checker.trace.mapping import Where, lookup, matches
from checker.trace.omissions import plain, resembles

FILTERED: Final = "(log.where)"
"""The label under which the records that `log.where` leaves out are counted, or the end of that label."""
NAMELESS: Final = "(no name)"


class Selection:
    """The selection of events from the records of logs, under a manifest with [log].

    The methods that drop a record raise ValueError if it may not be dropped. The caller adds the record's place.

    Attributes:
        ignored: The number of dropped records, by their name or label.
        declared: The names of the records that are events or parts of them.
        joined: The names of the records that become parts of other events.
    """

    def __init__(self, manifest: Manifest) -> None:
        assert manifest.log is not None
        self.ignored: Counter[str] = Counter()
        self.joined = {name for kind in manifest.kinds.values() for name in kind.selector.joins}
        self._manifest, self._where, self._name_path = manifest, manifest.log.where, manifest.log.event or "event"
        self._kinds: dict[str, list[EventKind]] = {}
        for kind in manifest.kinds.values():
            for name in kind.selector.names:
                self._kinds.setdefault(name, []).append(kind)
        self.declared = (self._kinds.keys() | self.joined) - {""} - manifest.ignored
        self._found_paths: set[tuple[str, str]] = set()

    def name(self, record: dict[str, Any]) -> str:
        """Return the name of a record, or "" if it has none."""
        name = lookup(record, self._name_path)
        return str(name) if isinstance(name, (str, int)) else ""

    def kind(self, record: dict[str, Any], name: str) -> EventKind | None:
        """Return the first kind that selects a record with this name, or None."""
        for kind in self._kinds.get(name, ()):
            if not kind.selector.where:
                return kind
            self._found_paths.update((name, path) for path in kind.selector.where if lookup(record, path) is not UNSET)
            if matches(record, kind.selector.where):
                return kind
        return None

    def drop_filtered(self, record: dict[str, Any]) -> None:
        """Drop a record that `log.where` does not select, unless it has the name of an event."""
        if self._manifest.log and self._manifest.log.convert:  # only the conversion gives names
            self.ignored[FILTERED] += 1
            return
        name = self.name(record)
        if name in self.declared:
            like = name
        else:
            like = "" if name else next((each for each in _strings(record) if each in self.declared), "")
        if like:
            path = next(path for path, wanted in self._where.items() if not matches(record, {path: wanted}))
            value = lookup(record, path)
            cause = f"it has no {path!r}" if value is UNSET else f"its {path!r} is {value!r}"
            raise ValueError(
                f"log.where would leave out this {like!r}, because {cause}; correct the log or log.where, or list "
                f"{like!r} in `ignored`"
            )
        self.ignored[f"{name} {FILTERED}" if name and name in self._kinds else FILTERED] += 1

    def drop_unselected(self, record: dict[str, Any], name: str) -> None:
        """Drop a record that no kind selects, if `ignored` allows that."""
        if not name and "" not in self._kinds:
            raise ValueError(f"has no name at {self._name_path!r}; correct log.event or log.where")
        for kind in self._kinds.get(name, ()):
            if slip := _slip(record, kind.selector.where):
                raise ValueError(f"nearly matches event.{kind.name}, but {slip}; correct the log or `where`")
        if (name or NAMELESS) not in self.ignored and name not in self._manifest.ignored:
            self._require_pattern(name)
        self.ignored[name or NAMELESS] += 1

    def unmatched_filters(self) -> Iterator[str]:
        """Yield a message for each path in a kind's `where` that no record of that name has, if they were dropped."""
        for name in self._kinds.keys() & self.ignored.keys():
            for kind in self._kinds[name]:
                for path in (path for path in kind.selector.where if (name, path) not in self._found_paths):
                    yield f"no record named {name!r} has the path {path!r}; correct event.{kind.name}.where"

    def _require_pattern(self, name: str) -> None:
        patterns = sorted(pattern for pattern in self._manifest.ignored if fnmatchcase(name, pattern))
        if not patterns:
            raise ValueError(f"no event of {self._manifest.path} matches this {name!r}; add one, or ignore it")
        for other in sorted({*self._kinds, *self.joined, *self._manifest.kinds}):
            # A pattern that spares the declared name, such as "http.*", was written with the difference in mind.
            is_broad = all(fnmatchcase(other, pattern) for pattern in patterns)
            if plain(name) == plain(other) or (is_broad and resembles(name, other)):
                raise ValueError(
                    f"the pattern {patterns[0]!r} in `ignored` would drop this {name!r}, which nearly matches the "
                    f"event {other!r}; correct the log, `names` or `where`, or list {name!r} itself in `ignored`"
                )


def _slip(record: dict[str, Any], where: Where) -> str:
    """Return how a record narrowly fails a filter, or "" if it has a value that plainly differs.

    A value fails narrowly if only its type or case is wrong.
    """
    slip = ""
    for path, wanted in where.items():
        value, allowed = lookup(record, path), wanted if isinstance(wanted, list) else [wanted]
        if value in allowed:
            continue
        if str(value).strip().lower() not in (str(each).lower() for each in allowed):
            return ""
        slip = f"its {path!r} is {value!r} instead of {wanted!r}"
    return slip


def _strings(record: dict[str, Any]) -> Iterator[str]:
    for value in record.values():
        if isinstance(value, str):
            yield value
        elif isinstance(value, dict):
            yield from _strings(value)
