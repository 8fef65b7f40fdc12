"""Proposes a manifest for an existing log, by matching the names in its records with those in the spec.

Names match regardless of case and punctuation, so `request_vote` is the action `RequestVote`. Every match is a guess,
which the user reviews in the manifest.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.specs.new_spec.conventions import (
    NODE_KEYS,
    Flat,
    action_path,
    common_paths,
    find,
    flattened,
    name_path,
    sample_of,
    time_path,
)
from checker.specs.new_spec.inventory import shortened
from checker.specs.new_spec.outline import Action, Outline, arguments
from checker.specs.new_spec.raw_log import RawLog
from checker.specs.new_spec.skeleton import field_name, mapping_files
from checker.specs.new_spec.walk import Taken
from checker.tla import expression as ex
from checker.tla.literals import INTEGER_MAX, literal
from checker.trace.log_section import Log
from checker.trace.logs import PLACE_FIELDS
from checker.trace.mapping import lookup, matches
from checker.trace.omissions import plain
from checker.verdict.scope import NAMED_MAX, listed

ANY_STEP: Final = "AnyStep"
"""The kind of event for records that have no name.

The proposal does not give it the names that match no action, because they could then be any step. The user must decide
what they are.
"""

UNMATCHED_MAX: Final = 10
"""The number of names without an action that the manifest lists. A real log has hundreds."""
_ARGUMENTS_KEYS: Final = ("args", "event_args", "arguments", "params")


@dataclass(frozen=True, slots=True)
class _Kind:
    """An action, its names and records in the log, and the path of each parameter that all those records have."""

    action: Action
    names: Sequence[str]
    records: Sequence[Flat]
    paths: Mapping[str, str]

    @property
    def fields(self) -> dict[str, str]:
        return {name: field_name(name) for name in self.paths}


class Proposal:
    """A guess at how a log maps onto a spec. Raises CannotCheck if its records have neither names nor variables.

    `outline` is the spec's outline with notes on the log. Its guessed sets have the members that the log shows.
    """

    def __init__(self, outline: Outline, raw: RawLog) -> None:
        self.outline, self._raw = outline, raw
        selected = [record for record in raw.records if matches(record, raw.log.where)]
        sample = sample_of(selected)
        self._node = raw.log.node if raw.log.node is not None else self._node_path(sample)
        self._time = time_path(sample) if len(raw.files) > 1 else None
        self._event = raw.log.event or action_path(sample, (action.name for action in outline.actions))
        # A program that logs its state in most records needs no names. Elsewhere, such a field is a coincidence.
        variables = self._variable_paths(sample).values()
        logs_state = 2 * sum(not record.keys().isdisjoint(variables) for record in sample) > len(sample)
        self._event = self._event or (None if logs_state else name_path(sample))
        self._unmatched: Counter[str] = Counter()
        self._records = list(self._possible_events(selected))
        self._variables = self._variable_paths([*self._records, *(sample if logs_state else ())])
        if self._event is None and not self._variables:
            raise CannotCheck(
                f"{raw.files[0].path}: no record names an action or a variable of {outline.module}; give the path of "
                "the records' names as --set log.event=PATH, or leave out --log to see a sample"
            )
        self._sample = sample
        self._kinds = list(self._find_kinds())
        constants = {**outline.constants, **dict(self._logged_sets())}
        self.outline = replace(outline, constants=constants, notes=[*outline.notes, *self._notes()])

    def files(self, folder: Path, steps: Sequence[Taken]) -> dict[Path, str]:
        """Return the text of the manifest and its modules, by path. `steps` shows the types of the spec's variables."""
        records = self._records or self._sample
        nodes = _values(records, self._node)
        observed, sets = {}, []
        for name, path in self._variables.items():
            value, logged = steps[-1].after[name], _values(records, path) or _values(self._sample, path)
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
            log=self._settings(),
            time=self._time,
            has_numeric_time=self._time and not isinstance(self._sample[0][self._time], str),
            unmatched=[name for name, _ in self._unmatched.most_common(UNMATCHED_MAX)],
            unmatched_count=len(self._unmatched),
            any_step=ANY_STEP,
            kinds=self._kinds,
            variables={field_name(name): path for name, path in self._variables.items()},
            observed=observed,
            sets=sets,
            canaries=list(self._canaries()),
        )

    def _settings(self) -> dict[str, object]:
        """Return the keys of [log] that differ from their defaults."""
        log = msgspec.structs.replace(self._raw.log, event=self._event, node=self._node)
        defaults = msgspec.structs.asdict(Log())
        return {key: value for key, value in msgspec.structs.asdict(log).items() if value != defaults[key]}

    def _node_path(self, sample: Sequence[Flat]) -> str | None:
        """Return the usual field for the node or, among several logs, the part of their paths that tells them apart."""
        files = [file.fields() for file in self._raw.files]
        of_files = (key for key in files[0] if len({each[key] for each in files}) == len(files) > 1)
        return find(NODE_KEYS, common_paths(sample)) or next(of_files, None)

    def _variable_paths(self, records: Sequence[Flat]) -> dict[str, str]:
        paths = dict.fromkeys(path for record in records for path in record)
        logged = [path for path in paths if path != self._event and path not in PLACE_FIELDS]
        return {name: path for name in self.outline.source.variables if (path := find([name], logged))}

    def _possible_events(self, records: Iterable[Mapping[str, Any]]) -> Iterator[Flat]:
        """Yield the records that have the name of an action, or none. Count the others in `_unmatched`."""
        names = {plain(action.name) for action in self.outline.actions}
        for record in records:
            if (name := self._name(record)) and plain(name) not in names:
                self._unmatched[name] += 1
            else:
                yield {path: item for path, item in flattened(record) if path not in PLACE_FIELDS - {self._node}}

    def _name(self, record: Mapping[str, Any]) -> str:
        name = lookup(record, self._event or "event")
        return str(name) if isinstance(name, str | int) else ""

    def _find_kinds(self) -> Iterator[_Kind]:
        """Yield the kinds of events in the order of their first records, and then the actions that have no record."""
        outline = self.outline
        formula = ex.any_of([outline.next, ex.built_in(ex.UNCHANGED, outline.source.all_variables)])
        actions = {plain(action.name): action for action in outline.actions}
        any_step = Action(ANY_STEP, (), formula, outline.source.printer)
        records: dict[Action, list[Flat]] = {}
        for record in self._records:
            action = actions.get(plain(self._name(record)), any_step)
            records.setdefault(action, []).append(record)
        for action in dict.fromkeys([*records, *outline.actions, *([any_step] if self._unmatched else [])]):
            own = records.get(action, [])
            yield _Kind(action, sorted(set(map(self._name, own))), own, dict(self._parameters(action, own)))

    def _parameters(self, action: Action, records: Sequence[Flat]) -> Iterator[tuple[str, str]]:
        """Yield (name, path) for each parameter that is logged by name, in a list of arguments, or as the node."""
        paths = common_paths(records) if records else list(filter(None, [self._node]))
        called = [(name, action.printer.text(each)) for name, each in arguments(self.outline.source, action.formula)]
        of_arguments = find(_ARGUMENTS_KEYS, paths)
        firsts = Counter(each.bounds[0][1] for each in self.outline.actions if each.bounds)
        actor = next((name for name, members in action.bounds if members in dict(firsts.most_common(1))), None)
        for name, _ in action.bounds:
            named = find([name, *(parameter for parameter, argument in called if argument == name)], paths)
            placed = (f"{of_arguments}.{at}" for at, (_, argument) in enumerate(called) if argument == name)
            candidates = [named, *placed, self._node if name == actor else None]
            if path := next((each for each in candidates if each in paths), None):
                yield name, path

    def _logged_sets(self) -> Iterator[tuple[str, str]]:
        """Yield (name, TLA+ set) for each guessed constant over which logged parameters range."""
        without_events = [] if self._records else self._sample  # which shows only the nodes
        for constant in self.outline.guessed:
            values = {
                literal(value)
                for kind in self._kinds
                for name, members in kind.action.bounds
                if members == constant
                for value in _values(kind.records or without_events, kind.paths.get(name))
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
        if self._unmatched:
            names = listed([repr(shortened(name)) for name, _ in self._unmatched.most_common()], NAMED_MAX)
            yield f"no action matches {names}; there is no verdict until `names` or `ignored` lists each"
        if self._raw.log.skip_text:
            yield "some lines are plain text, and log.skip_text leaves them out"
        if len(self._raw.files) > 1 and not self._time:
            yield "no time was found by which to merge the logs; set [order]"
        for kind in self._kinds:
            if kind.action.name == ANY_STEP:
                if kind.records:
                    yield f"a record with no name may be any step of the spec, or none; see event.{ANY_STEP}"
            elif missing := [name for name, _ in kind.action.bounds if name not in kind.paths]:
                yield f"no field was found for {', '.join(missing)} of {kind.action.name}, so any value is allowed"


def _values(records: Sequence[Flat], path: str | None) -> list[Any]:
    return [record[path] for record in records if path is not None and path in record]


def _entries(value: object) -> dict[str, Any]:
    """Return the values of a TLA+ function in JSON, by the text of their arguments. Other values have no entries."""
    match value:
        case {"#map": list(pairs)}:
            return {str(key): item for key, item in pairs}
        case list():
            return {str(key): item for key, item in enumerate(value, start=1)}
    return value if isinstance(value, dict) else {}
