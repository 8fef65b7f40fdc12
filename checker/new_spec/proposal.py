"""Proposes a manifest for an existing log, by matching the names in its records with those in the spec.

Names match regardless of case and punctuation, so `request_vote` is the action `RequestVote`. Every match is a guess,
which the user reviews in the manifest.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from checker.errors import CannotCheck
from checker.new_spec.outline import Action, Outline, arguments
from checker.new_spec.skeleton import field_name, mapping_files
from checker.new_spec.walk import Taken
from checker.tla import expression as ex
from checker.tla.literals import INTEGER_MAX, literal
from checker.trace.logs import read_records

ANY_STEP: Final = "AnyStep"
"""The kind of event for records that have no name, or whose name matches no action.

The proposal does not give it the latter, because they could then be any step. The user must decide what they are.
"""

_NODE_KEYS: Final = ("node", "node_id", "nid", "host", "server", "replica", "process", "self")
_ARGUMENTS_KEYS: Final = ("args", "event_args", "arguments", "params")

_Record = Mapping[str, Any]
"""A logged record as a mapping from each dotted path to its value."""


@dataclass(frozen=True, slots=True)
class _Kind:
    """An action, its names and records in the log, and the path of each parameter that all those records have."""

    action: Action
    names: Sequence[str]
    records: Sequence[_Record]
    paths: Mapping[str, str]

    @property
    def unmatched(self) -> list[str]:
        """The names that match no action."""
        return [name for name in self.names if name and self.action.name == ANY_STEP]

    @property
    def fields(self) -> dict[str, str]:
        return {name: field_name(name) for name in self.paths}


class Proposal:
    """A guess at how an NDJSON log maps onto a spec. Raises CannotCheck if the two have no name in common.

    `outline` is the spec's outline with notes on the log. Its guessed sets have the members that the log shows.
    """

    def __init__(self, outline: Outline, log: Path) -> None:
        self.outline = outline
        self._records = [dict(_flattened(record)) for record in read_records(log)]
        self._event = _event_path(self._records, outline.actions)
        self._node = _find(_NODE_KEYS, _common_paths(self._records))
        paths = dict.fromkeys(path for record in self._records for path in record if path != self._event)
        self._variables = {name: path for name in outline.source.variables if (path := _find([name], paths))}
        if self._event is None and not self._variables:
            raise CannotCheck(
                f"{log}: no record names an action or a variable of {outline.module}; leave out --log to see a sample"
            )
        self._kinds = list(self._find_kinds())
        constants = {**outline.constants, **dict(self._logged_sets())}
        self.outline = replace(outline, constants=constants, notes=[*outline.notes, *self._notes()])

    def files(self, folder: Path, steps: Sequence[Taken]) -> dict[Path, str]:
        """Return the text of the manifest and its modules, by path. `steps` shows the types of the spec's variables."""
        nodes = _values(self._records, self._node)
        observed, sets = {}, []
        for name, path in self._variables.items():
            value, logged = steps[-1].after[name], _values(self._records, path)
            entries = _entries(value)
            is_whole = all(_entries(each).keys() == entries.keys() for each in logged)
            is_own = nodes and all(str(node) in entries for node in nodes) and not is_whole
            observed[field_name(name)] = f"{name}[e.node]" if is_own else name
            value = entries[str(nodes[0])] if is_own else value
            if isinstance(value, dict) and "#set" in value and isinstance(logged[0], list):
                sets.append(field_name(name))
        return mapping_files(
            self.outline,
            folder,
            "log_manifest.toml.j2",
            {kind.action: kind.fields for kind in self._kinds},
            log={"event": self._event, "node": self._node},
            kinds=self._kinds,
            variables={field_name(name): path for name, path in self._variables.items()},
            observed=observed,
            sets=sets,
            canaries=list(self._canaries()),
        )

    def _name(self, record: _Record) -> str:
        return str(record.get(self._event or "event", ""))

    def _find_kinds(self) -> Iterator[_Kind]:
        """Yield the kinds of events in the order of their first records, and then the actions that have no record."""
        outline = self.outline
        formula = ex.any_of([outline.next, ex.built_in(ex.UNCHANGED, outline.source.all_variables)])
        actions = {_plain(action.name): action for action in outline.actions}
        records: dict[Action, list[_Record]] = {}
        for record in self._records:
            action = actions.get(_plain(self._name(record)), Action(ANY_STEP, (), formula, outline.source.printer))
            records.setdefault(action, []).append(record)
        for action in dict.fromkeys([*records, *outline.actions]):
            own = records.get(action, [])
            yield _Kind(action, sorted(set(map(self._name, own))), own, dict(self._parameters(action, own)))

    def _parameters(self, action: Action, records: Sequence[_Record]) -> Iterator[tuple[str, str]]:
        """Yield (name, path) for each parameter that is logged by name, in a list of arguments, or as the node."""
        paths = _common_paths(records) if records else list(filter(None, [self._node]))
        called = [(name, action.printer.text(each)) for name, each in arguments(self.outline.source, action.formula)]
        listed = _find(_ARGUMENTS_KEYS, paths)
        firsts = Counter(each.bounds[0][1] for each in self.outline.actions if each.bounds)
        actor = next((name for name, members in action.bounds if members in dict(firsts.most_common(1))), None)
        for name, _ in action.bounds:
            named = _find([name, *(parameter for parameter, argument in called if argument == name)], paths)
            placed = (f"{listed}.{at}" for at, (_, argument) in enumerate(called) if argument == name)
            candidates = [named, *placed, self._node if name == actor else None]
            if path := next((each for each in candidates if each in paths), None):
                yield name, path

    def _logged_sets(self) -> Iterator[tuple[str, str]]:
        """Yield (name, TLA+ set) for each guessed constant over which logged parameters range."""
        for constant in self.outline.guessed:
            values = {
                literal(value)
                for kind in self._kinds
                for name, members in kind.action.bounds
                if members == constant
                for value in _values(kind.records, kind.paths.get(name))
                if isinstance(value, str) or (isinstance(value, int) and abs(value) <= INTEGER_MAX)
            }
            if values:
                yield constant, "{" + ", ".join(sorted(values)) + "}"

    def _canaries(self) -> Iterator[tuple[str, str]]:
        """Yield (kind, field) for one number or string in each kind's first record, preferably a variable."""
        for kind in self._kinds:
            for name, path in {**self._variables, **kind.paths}.items() if kind.records else ():
                if type(kind.records[0].get(path)) in (int, str):
                    yield kind.action.name, field_name(name)
                    break

    def _notes(self) -> Iterator[str]:
        for kind in self._kinds:
            if kind.action.name == ANY_STEP:
                if kind.unmatched:
                    names = ", ".join(map(repr, kind.unmatched))
                    yield f"no action matches {names}; there is no verdict until `names` or `ignored` lists each"
                if "" in kind.names:
                    yield f"a record with no name may be any step of the spec, or none; see event.{ANY_STEP}"
            elif missing := [name for name, _ in kind.action.bounds if name not in kind.paths]:
                yield f"no field was found for {', '.join(missing)} of {kind.action.name}, so any value is allowed"


def _flattened(value: object, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, item in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield f"{prefix}{key}", item
        yield from _flattened(item, f"{prefix}{key}.")


def _plain(name: str) -> str:
    return re.sub(r"[\W_]", "", name).lower()


def _find(names: Iterable[str], paths: Iterable[str]) -> str | None:
    """Return the least nested path whose last key matches one of the names, or None."""
    wanted = set(map(_plain, names))
    found = (path for path in paths if _plain(path.rpartition(".")[2]) in wanted)
    return min(found, key=lambda path: path.count("."), default=None)


def _event_path(records: Sequence[_Record], actions: Sequence[Action]) -> str | None:
    """Return the path at which most records have the name of an action, or None if no record has one."""
    names = {_plain(action.name) for action in actions}
    texts = ((path, value) for record in records for path, value in record.items() if isinstance(value, str))
    counts = Counter(path for path, text in texts if _plain(text) in names)
    return max(counts, key=counts.__getitem__, default=None)


def _common_paths(records: Sequence[_Record]) -> list[str]:
    return [path for first in records[:1] for path in first if all(path in record for record in records)]


def _values(records: Sequence[_Record], path: str | None) -> list[Any]:
    return [record[path] for record in records if path is not None and path in record]


def _entries(value: object) -> dict[str, Any]:
    """Return the values of a TLA+ function in JSON, by the text of their arguments. Other values have no entries."""
    match value:
        case {"#map": list(pairs)}:
            return {str(key): item for key, item in pairs}
        case list():
            return {str(key): item for key, item in enumerate(value, start=1)}
    return value if isinstance(value, dict) else {}
